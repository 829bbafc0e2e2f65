// Runs the steps of one declaration of a queue (plan.ts), as its caller. Every step is safe to repeat, and
// reads the metadata again, because an earlier step or another client may have changed it.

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
  type ClusterImage,
  ConfigResource,
  formatHold,
  holdOperations,
  holdsConfig,
  loggedOut,
} from "../../metadata/metadata.ts";
import { sourcesOf } from "../dead_letter_topic.ts";
import {
  checkHold,
  type DeclaredQueue,
  type Failure,
  type Known,
  type Layout,
  type Plan,
  type Step,
} from "./plan.ts";
import { deadLetterDefaults, type Values } from "./queue_defaults.ts";
import { startTracking } from "../leader_commands.ts";
import type { ShareHost } from "../share_host.ts";

export class Executor implements DeclaredQueue {
  readonly group: string;
  readonly topic: string;
  readonly heldTopics: () => readonly string[];
  readonly #host: ShareHost;
  readonly #call: Call;
  readonly #isExplicit: boolean;
  readonly #isLoggedIn: () => boolean;

  constructor(
    host: ShareHost,
    call: Call<Pick<UseQueueRequest, "groupId" | "topic">>,
    isExplicit: boolean,
    heldBy: (group: string) => readonly string[],
  ) {
    this.heldTopics = () => heldBy(this.group);
    this.group = call.request.groupId;
    this.topic = call.request.topic;
    this.#host = host;
    this.#call = call;
    this.#isExplicit = isExplicit;
    this.#isLoggedIn = host.access.watchLogin(call);
  }

  get image(): ClusterImage {
    return this.#host.image;
  }

  /** Creates the share group, so that the queue can be listed and deleted before it has a worker. */
  *openGroup(): Steps<Known | CommandResult> {
    const { groups, image } = this.#host;
    const { group } = this;
    const created = yield* waitFor<number>((done) => groups.whenTopicExists(done));
    if (created !== ErrorCode.NONE) return { code: created, message: null };
    const topic = image.topicByName(this.topic);
    const outcome = yield* waitFor<Known | number>((done) =>
      groups.execute(
        group,
        ({ shares }, operation) => {
          const opened = shares.open(operation, group, 0);
          if (typeof opened === "number") return opened;
          const hasTopic = topic !== undefined && shares.hasTopic(group, topic.id);
          // A hold can be older than its group, which a recovery may have lost.
          groups.recordUse(shares, operation, group, topic?.holds.has(group));
          return { hasTopic, topicIds: [...opened.partitions.keys()] };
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

  /** Plans when its turn has come, so that it sees the changes of earlier declarations. */
  *run(planOf: () => Plan | CommandResult): Steps<Failure> {
    const plan = planOf();
    if ("code" in plan) return plan;
    for (const step of plan.steps) {
      const failure = yield* this.#runStep(step);
      if (failure !== null) return failure;
    }
    let retriable: Failure = null;
    for (const step of plan.optionalSteps) {
      const failure = yield* this.#runStep(step);
      if (failure !== null && isRetriable(failure.code)) retriable ??= failure;
    }
    return retriable;
  }

  *#runStep(step: Step): Steps<Failure> {
    switch (step.kind) {
      case "configure-group":
        return yield* this.#configureGroup(step.configs);
      case "declare-topic":
        return yield* this.#declareTopic(step.configs, step.layout);
      case "declare-dead-letter-topic": {
        const failure = yield* this.#declareDeadLetterTopic(
          step.name,
          step.recordBytes,
          step.layout,
        );
        return failure?.code === ErrorCode.TOPIC_AUTHORIZATION_FAILED ? null : failure;
      }
      case "check-hold":
        return checkHold(this, step);
      case "hold":
        return yield* this.#hold();
      case "start-tracking":
        return yield* this.#startTracking();
    }
  }

  /** Only a job that is sent after this step can be the reason to drop a duplicate. */
  *#startTracking(): Steps<Failure> {
    const topic = this.image.topicByName(this.topic);
    const slot = topic?.isMirrored === false ? topic.slotOf(0) : undefined;
    if (slot === undefined) return null;
    if (yield* startTracking(this.#host, this.group, ownerOf(this.#call), slot)) return null;
    const message = `the leader of topic ${this.topic} is unavailable, so tracking has not started; check "pyralog health", and declare the queue again`;
    return { code: ErrorCode.REQUEST_TIMED_OUT, message };
  }

  *#declareDeadLetterTopic(name: string, recordBytes: number, layout: Layout): Steps<Failure> {
    const { image } = this.#host;
    const configs = deadLetterDefaults(image, name, recordBytes);
    const topic = image.topicByName(name);
    if (topic === undefined) {
      const initial = new Map(configs).set(QueueConfig.acceptsDeadLetters, "true");
      initial.set(QueueConfig.deadLetterSources, sourcesOf(image, this.topic).join());
      return yield* this.#create(name, layout, initial);
    }
    if (!topic.configs.acceptsDeadLetters || !this.isAllowed(["AlterConfigs", "Topic", name]))
      return null;
    return yield* this.#configure("topic", name, configs);
  }

  /**
   * The topic grows before it gets its configs, one of which may fix the partition count. A new topic has
   * its hold from the start, which grants nothing, because its creator could turn off its retention.
   */
  *#declareTopic(configs: Values, layout: Layout): Steps<Failure> {
    const name = this.topic;
    const isNew = this.image.topicByName(name) === undefined;
    const initial = new Map([[holdsConfig, formatHold(this.group, "declared")], ...configs]);
    return (
      (isNew ? yield* this.#recordUse() : null) ??
      (isNew ? yield* this.#create(name, layout, initial) : null) ??
      (yield* this.#grow(layout.partitions)) ??
      (yield* this.#configureTopic(configs))
    );
  }

  /** A topic that became keyed before it had its hold would keep its finished jobs forever (ADR 378). */
  *#configureTopic(configs: Values): Steps<Failure> {
    const name = this.topic;
    const topic = this.image.topicByName(name);
    const becomesKeyed =
      configs.get(keyPartitionerConfig)?.trim() === "murmur2" && topic?.isKeyed === false;
    if (!becomesKeyed || topic.hasHolds || configs.has(holdsConfig))
      return yield* this.#configure("topic", name, configs);
    const hold = holdOperations("append", this.group, ["declared"]);
    return (yield* this.#recordUse()) ?? (yield* this.#configure("topic", name, configs, hold));
  }

  *#grow(count: number): Steps<Failure> {
    const name = this.topic;
    const hasEnough = (): boolean => (this.image.topicByName(name)?.slots.length ?? count) >= count;
    if (hasEnough()) return null;
    const topics = [{ name, count, assignments: null }];
    const { wall } = this.#host;
    const result =
      this.require(["Alter", "Topic", name]) ??
      (yield* this.#propose({ kind: "create-partitions", topics, validateOnly: false, wall }));
    // Another client may have been faster.
    return hasEnough() ? null : result;
  }

  /** Keeps the cluster's default retention from the queue's unfinished jobs (ADR 210). */
  *#hold(): Steps<Failure> {
    const group = this.group;
    const name = this.topic;
    const topic = this.image.topicByName(name);
    const held = topic?.holds.get(group);
    const kind = this.#isExplicit ? "declared" : "first-use";
    if (topic === undefined || held === "declared" || held === kind) return null;
    // A user with the permission has set the hold of a first use, so any declaration may make it last.
    if (held === undefined && !this.isAllowed(["AlterConfigs", "Topic", name]))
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
    if (!this.#isExplicit && !this.isAllowed(action)) return null;
    const { partitions, replicationFactor } = layout;
    const configs = Array.from(values, ([key, value]) => ({ name: key, value }));
    const topics = [
      { name, partitions, replicationFactor, assignments: [], configs, internal: false },
    ];
    const failure =
      this.require(action) ??
      (yield* this.#propose({ kind: "create-topics", topics, validateOnly: false }));
    if (failure?.code === ErrorCode.TOPIC_ALREADY_EXISTS) return null;
    this.#audit({ createdTopic: name }, failure);
    return failure;
  }

  /** Proposes only the values that differ, because a service declares its queues at every start. */
  *#configure(
    resource: "group" | "topic",
    name: string,
    values: Values,
    further: ConfigChange["operations"] = [],
  ): Steps<Failure> {
    const own = this.image.configs.of(ConfigResource[resource], name);
    const operations = [...values]
      .filter(([key, value]) => own.get(key) !== value)
      .map(([key, value]) => ({ name: key, operation: "set" as const, value }));
    if (operations.length === 0) return null;
    const denial = resource === "topic" ? this.require(["AlterConfigs", "Topic", name]) : null;
    return denial ?? (yield* this.#alter(resource, name, [...operations, ...further]));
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
      api: "UseQueue",
      group: this.group,
      ...change,
      ...(failure !== null && { result: errorNameOf(code), reason: failure.message ?? "" }),
    });
  }

  isAllowed(action: Action): boolean {
    const { access, image } = this.#host;
    const orCluster = action[0] === "Create" ? "Create" : undefined;
    return !image.authorizer.isEnabled || access.isAllowed(this.#call, action, orCluster);
  }

  require(action: Action): Failure {
    return this.isAllowed(action) ? null : this.#host.access.deny(this.#call, action);
  }
}
