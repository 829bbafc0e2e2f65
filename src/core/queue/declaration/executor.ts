// The steps of one declaration of a queue, which is explicit or a worker's first use (ADR 209). Every step
// is safe to repeat.
//
// A first use needs only Read. It sets the group's defaults for any worker, but creates or changes a
// topic only if the worker may do that itself.
//
// An explicit declaration fails unless the queue keeps its jobs, or the caller accepts their loss (ADR 265).

import type { DeclareQueueRequest } from "../../../../proto/kafka/1031_declare_queue.ts";
import type { UseQueueRequest } from "../../../../proto/kafka/1032_use_queue.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode, errorNameOf } from "../../../base/error_code.ts";
import { partitionIndex, type TopicId } from "../../../base/ids.ts";
import { isRetriable } from "../../../base/retriable.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import type { Action } from "../../../contracts/access/acls.ts";
import type { CommandResult, ConfigChange } from "../../../contracts/host/commands.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../contracts/operations/keys.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { type Operation, planReset, type Shard } from "../../coordinator/coordinator.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import {
  type BulkCommand,
  ConfigResource,
  formatHold,
  holdOperations,
  holdsConfig,
  isInternalTopic,
  loggedOut,
  needsTracking,
  validateTopicName,
} from "../../metadata/metadata.ts";
import {
  sourcesOf,
  validateDeadLetterName,
  validateDeadLetterTopic,
} from "../dead_letter_topic.ts";
import {
  deadLetterDefaults,
  defaultDeadLetterTopic,
  groupDefaults,
  type Values,
} from "./queue_defaults.ts";
import { startTracking } from "../leader_commands.ts";
import { checkTrackedTopic } from "../select/topic_checks.ts";
import type { ShareHost } from "../share_host.ts";

/** Null on success. */
export type Failure = CommandResult | null;
type Layout = Pick<DeclareQueueRequest, "partitions" | "replicationFactor">;
/** What the coordinator knew before the declaration. */
export interface Known {
  readonly hasTopic: boolean;
  readonly wasHeld: boolean;
  /** The topics that the group has read. */
  readonly topicIds: readonly TopicId[];
}

const defaultLayout: Layout = { partitions: -1, replicationFactor: -1 };

export class Declaration {
  readonly group: string;
  readonly #topic: string;
  readonly #host: ShareHost;
  readonly #call: Call;
  readonly #isExplicit: boolean;
  readonly #isLoggedIn: () => boolean;

  constructor(host: ShareHost, call: Call<UseQueueRequest>, isExplicit: boolean) {
    this.group = call.request.groupId;
    this.#topic = call.request.topic;
    this.#host = host;
    this.#call = call;
    this.#isExplicit = isExplicit;
    this.#isLoggedIn = host.access.watchLogin(call);
  }

  get #groupConfigs(): Values {
    return this.#host.image.configs.of(ConfigResource.group, this.group);
  }

  get #defaultDeadLetterTopic(): string {
    return defaultDeadLetterTopic(this.#host.image, this.group, this.#topic);
  }

  /** Creates the share group, so that the queue can be listed and deleted before it has a worker. */
  *openGroup(): Steps<Known | CommandResult> {
    const { groups, image } = this.#host;
    const { group } = this;
    const created = yield* waitFor<number>((done) => groups.whenTopicExists(done));
    if (created !== ErrorCode.NONE) return { code: created, message: null };
    const topic = image.topicByName(this.#topic);
    const outcome = yield* waitFor<Known | number>((done) =>
      groups.execute(
        group,
        ({ shares }, operation) => {
          const opened = shares.open(operation, group, 0);
          if (typeof opened === "number") return opened;
          const hasTopic = topic !== undefined && shares.hasTopic(group, topic.id);
          // A hold can be older than its group, which a recovery may have lost.
          groups.recordUse(shares, operation, group, topic?.holds.has(group));
          return { hasTopic, wasHeld: opened.usedAt > 0, topicIds: [...opened.partitions.keys()] };
        },
        (code, result) => done(result ?? code),
        this.#call,
      ),
    );
    if (typeof outcome !== "number") return outcome;
    if (outcome !== ErrorCode.GROUP_ID_NOT_FOUND) return { code: outcome, message: null };
    const message = `group "${truncateGroupId(group)}" is not a share group; give the queue another group`;
    return { code: ErrorCode.INVALID_REQUEST, message };
  }

  /** Returns the changes of the group's configs, or why the request cannot succeed. */
  plan(request: DeclareQueueRequest): Values | CommandResult {
    const { image } = this.#host;
    const invalid = (message: string) => ({ code: ErrorCode.INVALID_CONFIG, message });
    const misnamed = isInternalTopic(this.#topic)
      ? `${this.#topic} is an internal topic`
      : validateTopicName(this.#topic);
    if (misnamed !== null) return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message: misnamed };
    const denial =
      this.#checkTopicAccess(request) ?? this.#checkGroup(request) ?? this.#checkHold(request);
    if (denial !== null) return denial;
    const given = valuesOf(request.groupConfigs);
    const own = this.#groupConfigs;
    const changes = new Map([...groupDefaults(own, this.#defaultDeadLetterTopic, true), ...given]);
    const [first, longest] = [given.get(QueueConfig.backoffMs), QueueConfig.backoffMsMax];
    const longestMs = given.get(longest) ?? image.configs.shareRules(this.group).backoffMsMax;
    if (first !== undefined && Number(first) > Number(longestMs)) {
      if (given.has(longest))
        return invalid(`the backoff (${first} ms) exceeds the maximum backoff (${longestMs} ms)`);
      changes.set(longest, first);
    }
    if (!given.has(QueueConfig.tracksJobs) && needsTracking(given) !== null)
      changes.set(QueueConfig.tracksJobs, "true");
    const name = changes.get(QueueConfig.deadLetterTopic)?.trim() ?? "";
    // A queue that was never ordered stores no config for it.
    if (changes.get(QueueConfig.order) === "none" && !own.has(QueueConfig.order))
      changes.delete(QueueConfig.order);
    const allowed =
      given.get(QueueConfig.allowsCompaction) ?? own.get(QueueConfig.allowsCompaction);
    const partitioner = valuesOf(request.topicConfigs).get(keyPartitionerConfig)?.trim();
    if (this.#isOrdered(request) && (partitioner ?? "murmur2") !== "murmur2")
      return invalid(`a queue that is ordered by key needs ${keyPartitionerConfig}=murmur2`);
    const topicConfigs = this.#topicConfigsAfter(request);
    const problem =
      image.configs.validateGroupConfigs(new Map([...own, ...changes])) ??
      image.configs.validateTopicConfigs(topicConfigs) ??
      (isTracked(new Map([...own, ...changes])) ? this.#validateTracking(request) : null) ??
      (allowed?.trim().toLowerCase() === "true" ? null : this.#validateCleanup(topicConfigs)) ??
      (name === "" ? null : this.#validateDeadLetterTopic(name));
    return problem === null ? changes : invalid(problem);
  }

  #isOrdered({ groupConfigs }: DeclareQueueRequest): boolean {
    const order = valuesOf(groupConfigs).get(QueueConfig.order);
    return (order ?? this.#groupConfigs.get(QueueConfig.order))?.trim() === "key";
  }

  #checkTopicAccess(request: DeclareQueueRequest): Failure {
    const { partitions, topicConfigs } = request;
    const name = this.#topic;
    const topic = this.#host.image.topicByName(name);
    if (topic === undefined) return this.#require(["Create", "Topic", name]);
    // A caller that may neither create nor describe the topic must not learn that it exists.
    if (!this.#isAllowed(["Describe", "Topic", name]))
      return this.#require(["Create", "Topic", name]) ?? this.#require(["Describe", "Topic", name]);
    const isChanged = topicConfigs.length > 0 || (this.#isOrdered(request) && !topic.isKeyed);
    return (
      (isChanged ? this.#require(["AlterConfigs", "Topic", name]) : null) ??
      (partitions > topic.slots.length ? this.#require(["Alter", "Topic", name]) : null)
    );
  }

  #checkGroup({ isGroupImplied }: DeclareQueueRequest): Failure {
    const holds = this.#host.image.topicByName(this.#topic)?.holds;
    if (!isGroupImplied || holds === undefined || holds.size === 0 || holds.has(this.group))
      return null;
    const other = holds.keys().find((group) => this.#isAllowed(["Describe", "Group", group]));
    const which = other === undefined ? "another group" : `the group "${truncateGroupId(other)}"`;
    const message = `topic ${this.#topic} already has a queue with ${which}; give that group to change the queue, or another one to add a second queue, which gets every job too`;
    return { code: ErrorCode.INVALID_REQUEST, message };
  }

  /** Fails if retention would delete the jobs of an existing topic, and the caller cannot prevent that. */
  #checkHold({ allowsExpiry }: DeclareQueueRequest): Failure {
    const topic = this.#host.image.topicByName(this.#topic);
    if (topic === undefined || allowsExpiry || topic.holds.has(this.group)) return null;
    const { deletes, retentionMs, retentionBytes } = topic.configs;
    if (!deletes || (retentionMs < 0 && retentionBytes < 0)) return null;
    const denial = this.#require(["AlterConfigs", "Topic", topic.name]);
    if (denial === null) return null;
    const message = `${denial.message}, so retention would delete unfinished jobs; declare the queue once as a user who is, or accept that with allowExpiry (--allow-expiry)`;
    return { code: denial.code, message };
  }

  #validateTracking(request: DeclareQueueRequest): string | null {
    const { image } = this.#host;
    const count = Math.max(request.partitions, image.topicByName(this.#topic)?.slots.length ?? 1);
    if (count > 1)
      return `a tracked queue needs a topic with one partition, and ${this.#topic} would have ${count}; use a new topic, or several queues`;
    return image.configs.topicConfigs(this.#topicConfigsAfter(request)).compacts
      ? `the topic of a tracked queue cannot be compacted; to supersede a job, send it with ifExists "replace"`
      : null;
  }

  #validateCleanup(topicConfigs: Values): string | null {
    if (!this.#host.image.configs.topicConfigs(topicConfigs).compacts) return null;
    return `compaction of topic ${this.#topic} would delete an unfinished job once its key has a newer one; to accept that, declare the queue with allowCompaction (--allow-compaction)`;
  }

  #topicConfigsAfter({ topicConfigs }: DeclareQueueRequest): Values {
    const own = this.#host.image.configs.of(ConfigResource.topic, this.#topic);
    return new Map([...own, ...valuesOf(topicConfigs)]);
  }

  #validateDeadLetterTopic(name: string): string | null {
    const { image } = this.#host;
    if (name === this.#topic) return `queue ${name} cannot be its own dead-letter topic`;
    // The other reasons would describe the topic.
    const isVisible = this.#isAllowed(["Describe", "Topic", name]);
    return isVisible && image.topicByName(name) !== undefined
      ? validateDeadLetterTopic(image, name)
      : validateDeadLetterName(image, name);
  }

  /**
   * A new topic comes last, so that a worker that is already waiting for it finds the group's configs. An
   * existing one comes first, because the workers of an ordered group would fail without its config.
   */
  *declare(request: DeclareQueueRequest, { topicIds }: Known): Steps<Failure> {
    const { image } = this.#host;
    const denial = this.#require(["AlterConfigs", "Group", this.group]);
    const changes = denial ?? this.plan(request);
    if ("code" in changes) return changes;
    const isUnkeyed = (id: TopicId): boolean =>
      image.topicById(id)?.isKeyed === false && image.topicById(id)?.name !== this.#topic;
    if (changes.get(QueueConfig.order) === "key" && topicIds.some(isUnkeyed)) {
      const message = `group "${truncateGroupId(this.group)}" also reads a topic without ${keyPartitionerConfig}=murmur2, and its order applies to all of its topics; give the queue another group`;
      return { code: ErrorCode.INVALID_CONFIG, message };
    }
    const after = new Map([...this.#groupConfigs, ...changes]);
    for (const id of isTracked(after) ? topicIds : []) {
      const topic = image.topicById(id);
      const rejection = topic && checkTrackedTopic(this.group, topic);
      if (rejection) return rejection;
    }
    const topicRequest = isTracked(after) ? { ...request, partitions: 1 } : request;
    const { maxMessageBytes } = image.configs.topicConfigs(this.#topicConfigsAfter(request));
    const layout = { ...defaultLayout, replicationFactor: request.replicationFactor };
    const name = after.get(QueueConfig.deadLetterTopic)?.trim() ?? "";
    const failure = yield* this.#declareDeadLetterTopic(name, maxMessageBytes, layout);
    // A caller that may not create the dead-letter topic gets a queue whose failed jobs wait for it.
    if (failure !== null && failure.code !== ErrorCode.TOPIC_AUTHORIZATION_FAILED) return failure;
    const isTopicFirst = this.#isOrdered(request) && image.topicByName(this.#topic) !== undefined;
    const consent = new Map([...changes].filter(([key]) => key === QueueConfig.allowsCompaction));
    return (
      (isTopicFirst ? yield* this.#configureGroup(consent) : null) ??
      (isTopicFirst ? yield* this.#declareTopic(topicRequest) : null) ??
      (yield* this.#configureGroup(changes)) ??
      (yield* this.#declareTopic(topicRequest)) ??
      this.#checkHold(request) ??
      (yield* this.#hold()) ??
      (isTracked(after) ? yield* this.#startTracking() : null)
    );
  }

  /** Only a job that is sent after this step can be the reason to drop a duplicate. */
  *#startTracking(): Steps<Failure> {
    const topic = this.#host.image.topicByName(this.#topic);
    const slot = topic?.isMirrored === false ? topic.slotOf(0) : undefined;
    if (slot === undefined) return null;
    if (yield* startTracking(this.#host, this.group, ownerOf(this.#call), slot)) return null;
    const message = `the leader of topic ${this.#topic} is unavailable, so tracking has not started; check "pyralog health", and declare the queue again`;
    return { code: ErrorCode.REQUEST_TIMED_OUT, message };
  }

  *use({ hasTopic, wasHeld, topicIds }: Known): Steps<Failure> {
    const { image } = this.#host;
    const problem = hasTopic ? null : this.#validateFirstUse();
    if (problem !== null) return { code: ErrorCode.INVALID_CONFIG, message: problem };
    const name = this.#defaultDeadLetterTopic;
    const changes = new Map(groupDefaults(this.#groupConfigs, name, !hasTopic));
    // The config applies to all topics of the group, and the worker may be able to read the copies.
    if (changes.has(QueueConfig.copiesRecords) && !topicIds.every((id) => this.#canRead(id)))
      changes.delete(QueueConfig.copiesRecords);
    const failure = yield* this.#configureGroup(changes);
    if (failure !== null) return failure;
    const isMissing =
      image.configs.shareRules(this.group).deadLetterTopic === name &&
      image.topicByName(name) === undefined;
    const recordBytes = image.topicByName(this.#topic)?.maxMessageBytes ?? 0;
    const optional = [
      isMissing ? yield* this.#declareDeadLetterTopic(name, recordBytes, defaultLayout) : null,
      !hasTopic || wasHeld ? yield* this.#hold() : null,
    ];
    // The worker can run without either, but must retry what may succeed later.
    return optional.find((each) => each !== null && isRetriable(each.code)) ?? null;
  }

  /** A group that an operator has set up by hand keeps Kafka's behavior, and `doctor` names it. */
  #validateFirstUse(): string | null {
    if (this.#groupConfigs.has(QueueConfig.deadLetterTopic)) return null;
    const { configs } = this.#host.image;
    if (configs.shareRules(this.group).allowsCompaction) return null;
    return this.#validateCleanup(configs.of(ConfigResource.topic, this.#topic));
  }

  *#declareDeadLetterTopic(name: string, recordBytes: number, layout: Layout): Steps<Failure> {
    const { image } = this.#host;
    if (name === "") return null;
    const configs = deadLetterDefaults(image, name, recordBytes);
    const topic = image.topicByName(name);
    if (topic === undefined) {
      const initial = new Map(configs).set(QueueConfig.acceptsDeadLetters, "true");
      initial.set(QueueConfig.deadLetterSources, sourcesOf(image, this.#topic).join());
      return yield* this.#create(name, layout, initial);
    }
    if (!topic.configs.acceptsDeadLetters || !this.#isAllowed(["AlterConfigs", "Topic", name]))
      return null;
    return yield* this.#configure("topic", name, configs);
  }

  /**
   * The topic grows before it gets its configs, one of which may fix the partition count. A new topic has
   * its hold from the start, which grants nothing, because its creator could turn off its retention.
   */
  *#declareTopic(request: DeclareQueueRequest): Steps<Failure> {
    const name = this.#topic;
    const configs = new Map(valuesOf(request.topicConfigs));
    if (this.#isOrdered(request)) configs.set(keyPartitionerConfig, "murmur2");
    const isNew = this.#host.image.topicByName(name) === undefined;
    const initial = new Map([[holdsConfig, formatHold(this.group, "declared")], ...configs]);
    return (
      (isNew ? yield* this.#recordUse() : null) ??
      (isNew ? yield* this.#create(name, request, initial) : null) ??
      (yield* this.#grow(request.partitions)) ??
      (yield* this.#configure("topic", name, configs))
    );
  }

  *#grow(count: number): Steps<Failure> {
    const name = this.#topic;
    const hasEnough = (): boolean =>
      (this.#host.image.topicByName(name)?.slots.length ?? count) >= count;
    if (hasEnough()) return null;
    const topics = [{ name, count, assignments: null }];
    const { wall } = this.#host;
    const result =
      this.#require(["Alter", "Topic", name]) ??
      (yield* this.#propose({ kind: "create-partitions", topics, validateOnly: false, wall }));
    // Another client may have been faster.
    return hasEnough() ? null : result;
  }

  /** Keeps the cluster's default retention from the queue's unfinished jobs (ADR 210). */
  *#hold(): Steps<Failure> {
    const [group, name] = [this.group, this.#topic];
    const topic = this.#host.image.topicByName(name);
    const held = topic?.holds.get(group);
    const kind = this.#isExplicit ? "declared" : "first-use";
    if (topic === undefined || held === "declared" || held === kind) return null;
    // A user with the permission has set the hold of a first use, so any declaration may make it last.
    if (held === undefined && !this.#isAllowed(["AlterConfigs", "Topic", name]))
      return this.#isExplicit ? yield* this.#recordTopic(topic.id) : null;
    return (
      (yield* this.#recordUse()) ??
      (yield* this.#alter("topic", name, holdOperations("append", group, [kind])))
    );
  }

  /** A queue with a hold counts as abandoned unless its group has a time of last use. */
  #recordUse(): Steps<Failure> {
    const { groups } = this.#host;
    return this.#execute(({ shares }, operation) =>
      groups.recordUse(shares, operation, this.group, true),
    );
  }

  /** Without a hold or a worker, only this state would show a listing which topic the queue has. */
  #recordTopic(topicId: TopicId): Steps<Failure> {
    const unread = { topicId, partition: partitionIndex(0), startOffset: -1 };
    return this.#execute(({ shares }, operation) => {
      if (!shares.hasTopic(this.group, topicId)) planReset(shares, operation, this.group, [unread]);
    });
  }

  *#execute(plan: (shard: Shard, operation: Operation) => void): Steps<Failure> {
    const code = yield* waitFor<number>((done) =>
      this.#host.groups.execute(this.group, plan, done, this.#call),
    );
    return code === ErrorCode.NONE ? null : { code: ErrorCode.REQUEST_TIMED_OUT, message: null };
  }

  *#configureGroup(changes: Values): Steps<Failure> {
    const failure = yield* this.#configure("group", this.group, changes);
    if (changes.size > 0) this.#host.groups.onQueueConfigured(this.group);
    return failure;
  }

  *#create(name: string, layout: Layout, values: Values): Steps<Failure> {
    const action = ["Create", "Topic", name] as const;
    // Workers repeat their use, which would fill the audit log with denials.
    if (!this.#isExplicit && !this.#isAllowed(action)) return null;
    const { partitions, replicationFactor } = layout;
    const configs = Array.from(values, ([key, value]) => ({ name: key, value }));
    const topics = [
      { name, partitions, replicationFactor, assignments: [], configs, internal: false },
    ];
    const failure =
      this.#require(action) ??
      (yield* this.#propose({ kind: "create-topics", topics, validateOnly: false }));
    if (failure?.code === ErrorCode.TOPIC_ALREADY_EXISTS) return null;
    this.#audit({ createdTopic: name }, failure);
    return failure;
  }

  /** Proposes only the values that differ, because a service declares its queues at every start. */
  *#configure(resource: "group" | "topic", name: string, values: Values): Steps<Failure> {
    const own = this.#host.image.configs.of(ConfigResource[resource], name);
    const operations = [...values]
      .filter(([key, value]) => own.get(key) !== value)
      .map(([key, value]) => ({ name: key, operation: "set" as const, value }));
    if (operations.length === 0) return null;
    const denial = resource === "topic" ? this.#require(["AlterConfigs", "Topic", name]) : null;
    return denial ?? (yield* this.#alter(resource, name, operations));
  }

  *#alter(
    resource: "group" | "topic",
    name: string,
    operations: ConfigChange["operations"],
  ): Steps<Failure> {
    const changes = [{ resource, name, replace: false, operations }];
    const failure = yield* this.#propose({ kind: "alter-configs", changes, validateOnly: false });
    const configs = operations.map((each) => `${each.name}=${each.value}`).join();
    this.#audit({ [resource]: name, configs }, failure);
    return failure;
  }

  *#propose(command: BulkCommand): Steps<Failure> {
    if (!this.#isLoggedIn()) return loggedOut;
    const result = yield* waitFor<CommandResult>((done) =>
      this.#host.clientProposals.propose(this.#call, command, (outcome) => {
        if (outcome.kind === "rejected") done(outcome.result);
        else done(elementAt("changes" in outcome ? outcome.changes : outcome.topics, 0));
      }),
    );
    return result.code === ErrorCode.NONE ? null : result;
  }

  /** DeclareQueue is audited as a request. UseQueue is not, because it seldom changes anything. */
  #audit(change: Record<string, string>, failure: Failure): void {
    if (this.#isExplicit) return;
    const code = failure?.code ?? ErrorCode.NONE;
    // A change that timed out may still take effect.
    const mayApply = code === ErrorCode.NONE || code === ErrorCode.REQUEST_TIMED_OUT;
    this.#host.effects.recordAudit(mayApply ? "admin-change" : "admin-change-failed", this.#call, {
      ...{ api: "UseQueue", group: this.group, ...change },
      ...(failure !== null && { result: errorNameOf(code), reason: failure.message ?? "" }),
    });
  }

  #isAllowed(action: Action): boolean {
    const { access, image } = this.#host;
    const orCluster = action[0] === "Create" ? "Create" : undefined;
    return !image.authorizer.isEnabled || access.isAllowed(this.#call, action, orCluster);
  }

  #canRead(id: TopicId): boolean {
    const topic = this.#host.image.topicById(id);
    return topic === undefined || this.#isAllowed(["Read", "Topic", topic.name]);
  }

  #require(action: Action): Failure {
    return this.#isAllowed(action) ? null : this.#host.access.deny(this.#call, action);
  }
}

function isTracked(configs: Values): boolean {
  return configs.get(QueueConfig.tracksJobs)?.trim().toLowerCase() === "true";
}

function valuesOf(configs: DeclareQueueRequest["groupConfigs"]): Values {
  return new Map(configs.map(({ name, value }) => [name, value]));
}
