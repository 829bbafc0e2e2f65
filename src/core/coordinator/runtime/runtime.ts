// The runtime of the group and transaction coordinators. It routes each request to the shard that
// owns its key (a group id or transactional id) and drives the shards' timers.
//
// The first FindCoordinator request creates the coordinator's topic. Shards load on first use, and
// one at a time in the background, so that timeouts and expiry also work without requests.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { coordinatorRequestsParkedMax } from "../../../limits/limits.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { coordinatorTopic } from "../../metadata/metadata.ts";
import { type CoordinatorHost, type Sender, ShardLog } from "./shard_log.ts";
import {
  type CoordinatorSpec,
  type Done,
  type Plan,
  type Reply,
  type ShardEvent,
  type StateMachine,
  Waiter,
} from "./state_machine.ts";

/** The partition that stores a key, from the absolute value of Java's String.hashCode. */
export function shardOf(key: string, partitions: number): number {
  assert(partitions > 0, "partition count must be positive");
  let hash = 0;
  for (let at = 0; at < key.length; at += 1) hash = (Math.imul(hash, 31) + key.charCodeAt(at)) | 0;
  // The smallest int32 has no absolute value, and Kafka maps it to 0.
  return (hash === -0x80000000 ? 0 : Math.abs(hash)) % partitions;
}

export class CoordinatorRuntime<S extends StateMachine<R, E>, R, E extends ShardEvent> {
  readonly #host: CoordinatorHost;
  readonly #spec: CoordinatorSpec<S, R>;
  /** Indexed by partition. */
  readonly #logs: ShardLog<S, R, E>[] = [];
  /** Requests waiting for the topic to be created; null unless that is in progress. */
  #creating: ((code: number) => void)[] | null = null;
  /** A Produce request looks up its transactional ID, of up to 32 KB, for each partition. */
  #last = { key: "", partitions: 0, shard: 0 };
  /** The shard that was last swept. */
  #sweptIndex = -1;

  constructor(host: CoordinatorHost, spec: CoordinatorSpec<S, R>) {
    this.#host = host;
    this.#spec = spec;
  }

  get topic(): string {
    return this.#spec.topic;
  }

  /** Estimated memory of the loaded shards. */
  get bytes(): number {
    return this.#logs.reduce((sum, log) => sum + log.bytes, 0);
  }

  /** Creates the topic if needed, then calls `then` with NONE or COORDINATOR_NOT_AVAILABLE. */
  whenTopicExists(then: (code: number) => void): void {
    const host = this.#host;
    if (host.image.topicByName(this.#spec.topic) !== undefined) return then(ErrorCode.NONE);
    if (this.#creating !== null) {
      if (this.#creating.length >= coordinatorRequestsParkedMax)
        return then(ErrorCode.COORDINATOR_NOT_AVAILABLE);
      this.#creating.push(then);
      return;
    }
    this.#creating = [then];
    const topic = coordinatorTopic(host.image, this.#spec.topic);
    host.propose({ kind: "create-topics", topics: [topic], validateOnly: false }, (outcome) => {
      const waiting = this.#creating ?? [];
      this.#creating = null;
      const exists = host.image.topicByName(this.#spec.topic) !== undefined;
      if (!exists) {
        const result = outcome.kind === "rejected" ? outcome.result : outcome.topics[0];
        host.effects.log("warn", "coordinator-topic-creation-failed", {
          topic: topic.name,
          code: result?.code ?? 0,
          reason: result?.message ?? "",
        });
      }
      for (const each of waiting)
        each(exists ? ErrorCode.NONE : ErrorCode.COORDINATOR_NOT_AVAILABLE);
    });
  }

  /** The partition that stores the key; undefined until the topic exists. */
  slotOf(key: string): Slot | undefined {
    const topic = this.#host.image.topicByName(this.#spec.topic);
    return topic?.slotOf(this.#shardOf(key, topic.slots.length));
  }

  /**
   * Runs `plan` on the key's shard. The waiter always completes exactly once. A request that can add
   * state, rewrite it or return much of it passes its `sender`, which is charged for that.
   */
  run(key: string, waiter: Reply, plan: Plan<S, R, E>, sender: Sender = null): void {
    const log = this.logOf(key);
    if (log?.isLeader) log.run({ waiter, plan, sender, key });
    else waiter.deliver(ErrorCode.NOT_COORDINATOR);
  }

  /** Like `run`, for a plan that returns its result directly. The result is null on an error. */
  execute<T>(key: string, plan: Plan<S, R, E, T>, done: Done<T>, sender: Sender = null): void {
    const waiter = new Waiter<T>(done);
    this.run(
      key,
      waiter,
      (shard, operation) => operation.reply(waiter, plan(shard, operation)),
      sender,
    );
  }

  /**
   * Runs `plan` on every shard that this node leads. `code` is the error of any shard that failed. A loaded
   * shard that is not in `wanted` only counts as served.
   */
  executeOnAll<T>(
    call: Call,
    plan: (shard: S) => T,
    done: (code: number, results: readonly T[], servedCount: number) => void,
    wanted: ReadonlySet<S> | null = null,
  ): void {
    const results: T[] = [];
    let failed: number = ErrorCode.NONE;
    const led = this.#allLogs().filter(({ isLeader }) => isLeader);
    const logs = led.filter(({ shard }) => wanted === null || !shard || wanted.has(shard));
    const skippedCount = led.length - logs.length;
    const finished = countdown(logs.length, () =>
      done(failed, results, results.length + skippedCount),
    );
    for (const log of logs) {
      const waiter = new Waiter<T>((code, result) => {
        if (result !== null) results.push(result);
        else if (code !== ErrorCode.NOT_COORDINATOR) failed = code;
        // A shard that has moved is covered by its new coordinator. One that is still here is not.
        else if (log.isLeader) failed = ErrorCode.COORDINATOR_NOT_AVAILABLE;
        finished();
      });
      log.run({
        waiter,
        plan: (shard, operation) => operation.reply(waiter, plan(shard)),
        sender: call,
        key: "",
      });
    }
  }

  resign(slot: Slot): void {
    this.logAt(slot)?.resign();
  }

  resignAll(): void {
    for (const log of this.#logs) log.resign();
  }

  tick(now: number): void {
    let loading = false;
    let next: ShardLog<S, R, E> | undefined;
    for (const log of this.#allLogs()) {
      if (log.isIdle || !log.isLeader) continue;
      log.tick();
      if (log.isLoading) loading = true;
      // A shard whose load failed does not block the others.
      else if (log.canLoad(now)) next ??= log;
    }
    this.#sweep();
    if (!loading) next?.loadInBackground();
  }

  /** Only one shard per tick writes tombstones, which cost far more than the scan. */
  #sweep(): void {
    const logs = this.#logs;
    for (let i = 0; i < logs.length; i += 1) {
      this.#sweptIndex = (this.#sweptIndex + 1) % logs.length;
      const log = elementAt(logs, this.#sweptIndex);
      if (log.sweep()) return;
    }
  }

  protected sumOverShards(valueOf: (shard: S) => number): number {
    return this.#logs.reduce((sum, { shard }) => (shard === null ? sum : sum + valueOf(shard)), 0);
  }

  get loadedShards(): S[] {
    return this.#logs.flatMap(({ shard }) => shard ?? []);
  }

  /** Returns undefined for a partition of another topic. */
  logAt(slot: Slot): ShardLog<S, R, E> | undefined {
    const { image } = this.#host;
    const topic = image.slotTopic(slot);
    if (topic === undefined) return this.#logs.find((log) => log.slot === slot);
    if (topic.name !== this.#spec.topic) return undefined;
    return this.#allLogs()[image.slotPartition(slot)];
  }

  logOf(key: string): ShardLog<S, R, E> | undefined {
    const logs = this.#allLogs();
    return logs.length === 0 ? undefined : logs[this.#shardOf(key, logs.length)];
  }

  #shardOf(key: string, partitions: number): number {
    if (key !== this.#last.key || partitions !== this.#last.partitions)
      this.#last = { key, partitions, shard: shardOf(key, partitions) };
    return this.#last.shard;
  }

  #allLogs(): readonly ShardLog<S, R, E>[] {
    const topic = this.#host.image.topicByName(this.#spec.topic);
    // A restore deletes the topic and creates it again, and other partitions may get the old slots.
    if (this.#logs[0]?.slot !== topic?.slotOf(0))
      for (const log of this.#logs.splice(0)) log.resign();
    if (topic === undefined) return [];
    while (this.#logs.length < topic.slots.length) {
      const slot = topic.slotOf(this.#logs.length);
      assert(slot !== undefined, "a partition of the topic has a slot");
      this.#logs.push(new ShardLog(this.#host, slot, this.#spec));
    }
    return this.#logs;
  }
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
