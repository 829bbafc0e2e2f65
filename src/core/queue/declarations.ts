// Declares queues, explicitly or at a worker's first use (ADR 209). It runs on the group's coordinator,
// which knows whether the group has read the topic, and makes one declaration of a group at a time, so
// that a default cannot overwrite a setting. Every step is safe to repeat.
//
// A first use needs only Read. It sets the group's defaults for any worker, but creates or changes a
// topic only if the worker may do that itself.

import type { DeclareQueueRequest } from "../../../proto/kafka/1031_declare_queue.ts";
import type { UseQueueRequest } from "../../../proto/kafka/1032_use_queue.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode, errorNameOf } from "../../base/error_code.ts";
import type { TopicId } from "../../base/ids.ts";
import { run, type Steps, waitFor } from "../../base/steps.ts";
import type { Action } from "../../contracts/access/acls.ts";
import type { CommandResult, ConfigChange } from "../../contracts/host/commands.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import { QueueConfig } from "../../contracts/log/share.ts";
import { keyPartitionerConfig } from "../../contracts/operations/keys.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import { truncateGroupId } from "../coordinator/groups.ts";
import {
  type BulkCommand,
  ConfigResource,
  holdOperations,
  isInternalTopic,
  loggedOut,
  validateConfigLevels,
  validateTopicName,
} from "../metadata/metadata.ts";
import { validateDeadLetterName, validateDeadLetterTopic } from "./dead_letters.ts";
import { checkOrderedTopic } from "./select/ordered_delivery.ts";
import {
  deadLetterDefaults,
  defaultDeadLetterTopic,
  groupDefaults,
  type Values,
} from "./queue_defaults.ts";
import type { ShareHost } from "./share_host.ts";

type Done = (result: CommandResult) => void;
/** Null on success. */
type Failure = CommandResult | null;
type Layout = Pick<DeclareQueueRequest, "partitions" | "replicationFactor">;
/** What the coordinator knew before the declaration. */
interface Known {
  readonly hasTopic: boolean;
  readonly wasHeld: boolean;
  /** The topics that the group has read. */
  readonly topicIds: readonly TopicId[];
}

const success: CommandResult = { code: ErrorCode.NONE, message: null };
const defaultLayout: Layout = { partitions: -1, replicationFactor: -1 };
const transientCodes: readonly number[] = [
  ErrorCode.REQUEST_TIMED_OUT,
  ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  ErrorCode.NOT_CONTROLLER,
];

export class Declarations {
  readonly #host: ShareHost;
  /** By group. The first is running. */
  readonly #pending = new Map<string, { readonly steps: Steps<Failure>; readonly done: Done }[]>();
  /** As of a metadata index, because one request can delete thousands of groups. */
  #held = { index: -1, byGroup: new Map<string, { readonly name: string }[]>() };

  constructor(host: ShareHost) {
    this.#host = host;
  }

  declare(call: Call<DeclareQueueRequest>, done: Done): void {
    const declaration = new Declaration(this.#host, call, true);
    // An invalid request must not leave a group behind.
    const plan = declaration.plan(call.request);
    if ("code" in plan) return done(plan);
    this.#start(declaration, (known) => declaration.declare(call.request, known), done);
  }

  use(call: Call<UseQueueRequest>, done: Done): void {
    const { image } = this.#host;
    const { topic, groupId } = call.request;
    const found = image.topicByName(topic);
    if (found === undefined)
      return done({
        code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        message: `topic ${topic} does not exist`,
      });
    const unordered = checkOrderedTopic(image, groupId, found);
    if (unordered !== null) return done(unordered);
    const declaration = new Declaration(this.#host, call, false);
    this.#start(declaration, (known) => declaration.use(known), done);
  }

  /** The topics in which the group has a hold. */
  heldBy(group: string): readonly string[] {
    const { image } = this.#host;
    if (this.#held.index !== image.index) {
      const holds = [...image.topics()]
        .filter((topic) => topic.hasHolds)
        .flatMap(({ name, holds }) => Array.from(holds.keys(), (holder) => ({ name, holder })));
      this.#held = { index: image.index, byGroup: Map.groupBy(holds, ({ holder }) => holder) };
    }
    return this.#held.byGroup.get(group)?.map(({ name }) => name) ?? [];
  }

  /** Ends the holds of a group whose state was deleted. Calls `done` with NONE, or a code to retry. */
  release(
    call: Call,
    group: string,
    topics: readonly string[],
    done: (code: number) => void,
  ): void {
    if (topics.length === 0) return done(ErrorCode.NONE);
    const operations = holdOperations("subtract", group, ["declared", "first-use"]);
    const changes = topics.map(
      (name) => ({ resource: "topic", name, replace: false, operations }) as const,
    );
    const command = { kind: "alter-configs", changes, validateOnly: false } as const;
    const steps = waitFor<Failure>((finish) =>
      this.#host.clientProposals.proposeFor(ownerOf(call), command, (outcome) =>
        finish(outcome.kind === "rejected" ? outcome.result : null),
      ),
    );
    this.#enqueue(group, steps, ({ code }) =>
      done(code === ErrorCode.NONE ? code : ErrorCode.COORDINATOR_NOT_AVAILABLE),
    );
  }

  #start(declaration: Declaration, stepsOf: (known: Known) => Steps<Failure>, done: Done): void {
    run(declaration.openGroup(), (known) =>
      "code" in known ? done(known) : this.#enqueue(declaration.group, stepsOf(known), done),
    );
  }

  #enqueue(group: string, steps: Steps<Failure>, done: Done): void {
    const pending = this.#pending.get(group);
    if (pending !== undefined) return void pending.push({ steps, done });
    this.#pending.set(group, [{ steps, done }]);
    run(this.#drain(group), () => this.#pending.delete(group));
  }

  *#drain(group: string): Steps {
    const pending = this.#pending.get(group) ?? [];
    while (pending.length > 0) {
      const failure = yield* elementAt(pending, 0).steps;
      // Without a controller, each of the others would wait for its own timeout.
      const count = failure?.code === ErrorCode.REQUEST_TIMED_OUT ? pending.length : 1;
      for (const { done } of pending.splice(0, count)) done(failure ?? success);
    }
  }
}

class Declaration {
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
    const denial = this.#checkTopicAccess(request);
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
    const name = changes.get(QueueConfig.deadLetterTopic)?.trim() ?? "";
    // A queue that was never ordered stores no config for it.
    if (changes.get(QueueConfig.order) === "none" && !own.has(QueueConfig.order))
      changes.delete(QueueConfig.order);
    const partitioner = valuesOf(request.topicConfigs).get(keyPartitionerConfig)?.trim();
    if (this.#isOrdered(request) && (partitioner ?? "murmur2") !== "murmur2")
      return invalid(`a queue that is ordered by key needs ${keyPartitionerConfig}=murmur2`);
    const problem =
      validateConfigLevels(image.featureLevel, changes) ??
      image.configs.validateGroupConfigs(new Map([...own, ...changes])) ??
      image.configs.validateTopicConfigs(this.#topicConfigsAfter(request)) ??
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
    const { maxMessageBytes } = image.configs.topicConfigs(this.#topicConfigsAfter(request));
    const layout = { ...defaultLayout, replicationFactor: request.replicationFactor };
    const name = after.get(QueueConfig.deadLetterTopic)?.trim() ?? "";
    const failure = yield* this.#declareDeadLetterTopic(name, maxMessageBytes, layout);
    // A caller that may not create the dead-letter topic gets a queue whose failed jobs wait for it.
    if (failure !== null && failure.code !== ErrorCode.TOPIC_AUTHORIZATION_FAILED) return failure;
    const isTopicFirst = this.#isOrdered(request) && image.topicByName(this.#topic) !== undefined;
    return (
      (isTopicFirst ? yield* this.#declareTopic(request) : null) ??
      (yield* this.#configureGroup(changes)) ??
      (yield* this.#declareTopic(request)) ??
      (yield* this.#hold())
    );
  }

  *use({ hasTopic, wasHeld, topicIds }: Known): Steps<Failure> {
    const { image } = this.#host;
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
    return optional.find((each) => each !== null && transientCodes.includes(each.code)) ?? null;
  }

  *#declareDeadLetterTopic(name: string, recordBytes: number, layout: Layout): Steps<Failure> {
    const { image } = this.#host;
    if (name === "") return null;
    const configs = deadLetterDefaults(image, name, recordBytes);
    const topic = image.topicByName(name);
    if (topic === undefined)
      return yield* this.#create(
        name,
        layout,
        new Map([...configs, [QueueConfig.acceptsDeadLetters, "true"]]),
      );
    if (!topic.configs.acceptsDeadLetters || !this.#isAllowed(["AlterConfigs", "Topic", name]))
      return null;
    return yield* this.#configure("topic", name, configs);
  }

  /** The topic grows before it gets its configs, one of which may fix the partition count. */
  *#declareTopic(request: DeclareQueueRequest): Steps<Failure> {
    const name = this.#topic;
    const configs = new Map(valuesOf(request.topicConfigs));
    if (this.#isOrdered(request)) configs.set(keyPartitionerConfig, "murmur2");
    const isNew = this.#host.image.topicByName(name) === undefined;
    return (
      (isNew ? yield* this.#create(name, request, configs) : null) ??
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
    const { groups, image } = this.#host;
    const [group, name] = [this.group, this.#topic];
    const held = image.topicByName(name)?.holds.get(group);
    const kind = this.#isExplicit ? "declared" : "first-use";
    if (held === "declared" || held === kind) return null;
    if (!this.#isAllowed(["AlterConfigs", "Topic", name])) return null;
    // A hold lapses unless its group has a time of last use.
    const code = yield* waitFor<number>((done) =>
      groups.execute(
        group,
        ({ shares }, operation) => groups.recordUse(shares, operation, group, true),
        done,
        this.#call,
      ),
    );
    if (code !== ErrorCode.NONE) return { code: ErrorCode.REQUEST_TIMED_OUT, message: null };
    return yield* this.#alter("topic", name, holdOperations("append", group, [kind]));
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
    return operations.length === 0 ? null : yield* this.#alter(resource, name, operations);
  }

  *#alter(
    resource: "group" | "topic",
    name: string,
    operations: ConfigChange["operations"],
  ): Steps<Failure> {
    const changes = [{ resource, name, replace: false, operations }];
    const failure =
      (resource === "topic" ? this.#require(["AlterConfigs", "Topic", name]) : null) ??
      (yield* this.#propose({ kind: "alter-configs", changes, validateOnly: false }));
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

function valuesOf(configs: DeclareQueueRequest["groupConfigs"]): Values {
  return new Map(configs.map(({ name, value }) => [name, value]));
}
