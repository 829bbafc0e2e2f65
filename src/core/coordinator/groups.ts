// The group coordinator of this node: routes each request to the shard that owns the group and
// drives the shards' timers.
//
// The first FindCoordinator request creates `__consumer_offsets`. Shards load on first use, and one
// at a time in the background, so that members and offsets of inactive groups still expire after a
// restart.

import { assert } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type PartitionIndex, partitionIndex, type Slot } from "../../base/ids.ts";
import {
  groupMemoryBytesMax,
  groupMetadataBytesMax,
  groupRequestsParkedMax,
} from "../../base/limits.ts";
import { Random } from "../../base/random.ts";
import type { Topic } from "../metadata/metadata.ts";
import {
  type GroupSettings,
  type Reply,
  type Shard,
  shardOf,
  type Operation,
  Waiter,
} from "./coordinator.ts";
import { type CoordinatorHost, GroupLog } from "./group_log.ts";

const offsetsTopic = "__consumer_offsets";

type Plan = (shard: Shard, operation: Operation) => void;

const textLengthMax = 255;
/** The random stream for member ids. */
const randomStream = 2;

export class Groups {
  readonly #host: CoordinatorHost;
  readonly #random: Random;
  /** Indexed by partition of `__consumer_offsets`. */
  #logs: GroupLog[] = [];
  /** Requests waiting for the topic to be created; null unless that is in progress. */
  #creating: ((code: number) => void)[] | null = null;

  constructor(host: CoordinatorHost) {
    this.#host = host;
    this.#random = new Random(host.settings.seed, randomStream);
  }

  /** Creates the topic if needed, then calls `then` with NONE or COORDINATOR_NOT_AVAILABLE. */
  whenTopicExists(then: (code: number) => void): void {
    const host = this.#host;
    if (host.image.topicByName(offsetsTopic) !== undefined) return then(ErrorCode.NONE);
    if (this.#creating !== null) {
      if (this.#creating.length >= groupRequestsParkedMax)
        return then(ErrorCode.COORDINATOR_NOT_AVAILABLE);
      this.#creating.push(then);
      return;
    }
    this.#creating = [then];
    const topic = {
      name: offsetsTopic,
      partitions: host.image.configs.brokerNumber("offsets.topic.num.partitions"),
      replicationFactor: host.image.configs.brokerNumber("offsets.topic.replication.factor"),
      assignments: [],
      configs: [
        { name: "cleanup.policy", value: "compact" },
        { name: "compression.type", value: "producer" },
      ],
      internal: true,
    };
    host.propose({ kind: "create-topics", topics: [topic], validateOnly: false }, (outcome) => {
      const waiting = this.#creating ?? [];
      this.#creating = null;
      const exists = host.image.topicByName(offsetsTopic) !== undefined;
      if (!exists) {
        const result = outcome.kind === "rejected" ? outcome.result : outcome.topics[0];
        host.effects.log("warn", "offsets-topic-creation-failed", {
          code: result?.code ?? 0,
          reason: result?.message ?? "",
        });
      }
      for (const each of waiting)
        each(exists ? ErrorCode.NONE : ErrorCode.COORDINATOR_NOT_AVAILABLE);
    });
  }

  /** The partition that stores the group; undefined until the topic exists. */
  slotOf(groupId: string): Slot | undefined {
    const topic = this.#host.image.topicByName(offsetsTopic);
    return topic?.slotOf(shardOf(groupId, topic.slots.length));
  }

  /** Runs `plan` on the group's shard. The waiter always completes exactly once. */
  run(groupId: string, waiter: Reply, plan: Plan): void {
    const log = this.#logOf(groupId);
    if (log === undefined || !log.isLeader) return waiter.deliver(ErrorCode.NOT_COORDINATOR);
    log.run(waiter, plan);
  }

  /** Like `run`, for a plan that returns its result directly. The result is null on an error. */
  execute<R>(
    groupId: string,
    plan: (shard: Shard, operation: Operation) => R,
    done: (code: number, result: R | null) => void,
  ): void {
    const waiter = new Waiter<R>(done);
    this.run(groupId, waiter, (shard, operation) =>
      operation.reply(waiter, plan(shard, operation)),
    );
  }

  /**
   * Runs `plan` on every shard that this node leads. `code` is the error of any shard that failed.
   */
  executeOnAll<R>(
    plan: (shard: Shard) => R,
    done: (code: number, results: readonly R[]) => void,
  ): void {
    const results: R[] = [];
    let failed: number = ErrorCode.NONE;
    const logs = this.#allLogs().filter(({ isLeader }) => isLeader);
    const finished = countdown(logs.length, () => done(failed, results));
    for (const log of logs) {
      const waiter = new Waiter<R>((code, result) => {
        if (result !== null) results.push(result);
        else if (code !== ErrorCode.NOT_COORDINATOR) failed = code;
        // A shard that has moved is covered by its new coordinator. One that is still here is not.
        else if (log.isLeader) failed = ErrorCode.COORDINATOR_NOT_AVAILABLE;
        finished();
      });
      log.run(waiter, (shard, operation) => operation.reply(waiter, plan(shard)));
    }
  }

  resign(slot: Slot): void {
    for (const log of this.#logs) if (log.slot === slot) log.resign();
  }

  tick(now: number): void {
    let loading = false;
    let next: GroupLog | undefined;
    for (const log of this.#allLogs()) {
      if (!log.isLeader) continue;
      log.tick();
      if (log.isLoading) loading = true;
      // A shard whose load failed does not block the others.
      else if (log.canLoad(now)) next ??= log;
    }
    if (!loading) next?.loadInBackground();
  }

  /** Deletes the committed offsets of the topic. */
  onTopicDeleted(topic: Topic): void {
    for (const log of this.#logs)
      log.runInternal((shard, operation) => shard.onTopicDeleted(operation, topic.name, topic.id));
  }

  #logOf(groupId: string): GroupLog | undefined {
    const logs = this.#allLogs();
    return logs.length === 0 ? undefined : logs[shardOf(groupId, logs.length)];
  }

  #allLogs(): readonly GroupLog[] {
    const topic = this.#host.image.topicByName(offsetsTopic);
    if (topic === undefined) return [];
    while (this.#logs.length < topic.slots.length) {
      const partition = partitionIndex(this.#logs.length);
      this.#logs.push(this.#newLog(topic, partition));
    }
    return this.#logs;
  }

  #newLog(topic: Topic, partition: PartitionIndex): GroupLog {
    const slot = topic.slotOf(partition);
    assert(slot !== undefined, "a partition of the topic has a slot");
    return new GroupLog(this.#host, { slot, partition }, () => this.#settings(), this.#random);
  }

  #settings(): GroupSettings {
    const configs = this.#host.image.configs;
    return {
      sessionTimeoutMsMin: configs.brokerNumber("group.min.session.timeout.ms"),
      sessionTimeoutMsMax: configs.brokerNumber("group.max.session.timeout.ms"),
      initialRebalanceDelayMs: Math.max(
        configs.brokerNumber("group.initial.rebalance.delay.ms"),
        0,
      ),
      groupMembersMax: configs.brokerNumber("group.max.size"),
      offsetMetadataMax: configs.brokerNumber("offset.metadata.max.bytes"),
      offsetsRetentionMs: configs.brokerNumber("offsets.retention.minutes") * 60_000,
      retentionCheckMs: configs.brokerNumber("offsets.retention.check.interval.ms"),
      recordBytesMax: groupMetadataBytesMax,
      freeBytes: () => this.#logs.reduce((free, log) => free - log.bytes, groupMemoryBytesMax),
    };
  }
}

/** Truncates a group id so that an error message containing it fits in a Kafka string. */
export function truncateGroupId(groupId: string): string {
  return groupId.length <= textLengthMax
    ? groupId
    : `${groupId.slice(0, textLengthMax).toWellFormed()}...`;
}

/** Truncates a join or leave reason for logging, to the 255 characters that Kafka clients use. */
export function truncateReason(reason: string | null): string {
  return (reason ?? "").slice(0, textLengthMax).toWellFormed();
}

/**
 * Returns a function that calls `done` on its `count`th call. If `count` is 0, calls `done` now.
 */
export function countdown(count: number, done: () => void): () => void {
  let left = count;
  if (left === 0) done();
  return () => {
    left -= 1;
    if (left === 0) done();
  };
}
