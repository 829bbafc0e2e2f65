// Decides which of the queues that this node coordinates stand still (ADR 450). Health, the metrics and the
// list of queues all apply `observeQueue`. Nothing runs in the background: a check starts when one of them
// asks, and surveys only the queues that have been without a worker for long enough.

import { run, Signal, type Steps } from "../../base/steps.ts";
import type { Standstill } from "../../text/queue_standstill.ts";
import type { Shard } from "../coordinator/coordinator.ts";
import type { ShareRules, Topic } from "../metadata/metadata.ts";
import type { Declarations } from "./declaration/declarations.ts";
import { type PartitionProgress, queuePartitions, queueTopicsOf, surveyAll } from "./progress.ts";
import type { ShareHost } from "./share_host.ts";

/** `shard` is null in a cluster that has no groups yet. */
export interface WatchedQueue {
  readonly shard: Shard | null;
  readonly group: string;
  readonly topic: Topic;
}

export interface Observation {
  /** The members that subscribe to the topic. */
  readonly memberCount: number;
  readonly hasHttpWorker: boolean;
  /** At most the time since the load of the shard. */
  readonly workerIdleMs: number;
  /** -1 without a job, or if the survey has not found it. */
  readonly oldestJobAgeMs: number;
  /** The jobs that have died in a row. */
  readonly deathCount: number;
  readonly standstill: Standstill | "";
}

/** Fewer deaths are the fault of single jobs. */
const deathsMin = 5;
const deathShownMs = 3_600_000;
/** Longer than the longest poll. */
const httpWorkerMs = 70_000;
/** Health must respond although a leader does not. It then uses the previous check. */
const checkWaitMsMax = 600;
/** The result of a check is reused for a time that grows with its cost. */
const freshMs = { min: 1000, perQueue: 10 };

/** A group that only Kafka's clients have used may be an experiment, and would be reported forever. */
function isWatched({ group, topic }: WatchedQueue, rules: ShareRules): boolean {
  return (rules.isDeclared || topic.holds.has(group)) && !rules.isPaused && !topic.isMirrored;
}

function isUnattended(workerIdleMs: number, { unattendedMs }: ShareRules): boolean {
  return unattendedMs >= 0 && workerIdleMs > unattendedMs;
}

/** `progress` has the queue's partitions, from a survey with ages. */
export function observeQueue(
  { image, now }: ShareHost,
  queue: WatchedQueue,
  progress: readonly PartitionProgress[],
): Observation {
  const { shard, topic } = queue;
  const rules = image.configs.shareRules(queue.group);
  const group = shard?.shares.byId.get(queue.group);
  const activity = group?.activities.get(topic.id);
  let memberCount = 0;
  for (const { subscribedTopicNames } of group?.members.values() ?? [])
    memberCount += Number(subscribedTopicNames.includes(topic.name));
  const httpWorkerSeenAt = activity?.httpWorkerSeenAt ?? -Infinity;
  const loadedAt = shard?.shares.loadedAt ?? now;
  const seenAt = Math.max(loadedAt, group?.changedAt ?? -Infinity, httpWorkerSeenAt);
  const hasWorker = memberCount > 0 || progress.some(({ inFlight }) => inFlight > 0);
  const workerIdleMs = hasWorker ? 0 : Math.max(0, Math.floor(now - seenAt));
  const oldestJobAgeMs = progress.reduce((most, { ageMs }) => Math.max(most, ageMs), -1);
  const hasOldJob = progress.some(
    ({ lag, archiving, ageMs }) => lag > archiving && ageMs >= rules.unattendedMs,
  );
  const deathCount = activity && now < activity.diedAt + deathShownMs ? activity.deathCount : 0;
  let standstill: Observation["standstill"] = "";
  if (isWatched(queue, rules) && deathCount >= deathsMin) standstill = "failing";
  if (isWatched(queue, rules) && hasOldJob && isUnattended(workerIdleMs, rules))
    standstill = "no-worker";
  const hasHttpWorker = now < httpWorkerSeenAt + httpWorkerMs;
  return { memberCount, hasHttpWorker, workerIdleMs, oldestJobAgeMs, deathCount, standstill };
}

export class Standstills {
  readonly #host: ShareHost;
  readonly #declarations: Declarations;
  /** From the last check, by group. */
  #progress: ReadonlyMap<string, readonly PartitionProgress[]> = new Map();
  #freshUntil = -Infinity;
  #isChecking = false;
  readonly #changed = new Signal();

  constructor(host: ShareHost, declarations: Declarations) {
    this.#host = host;
    this.#declarations = declarations;
  }

  tick(): void {
    this.#changed.notify();
  }

  get hasQueues(): boolean {
    const hasGroups = this.#host.groups.loadedShards.some(({ shares }) => shares.byId.size > 0);
    return hasGroups || [...this.#declarations.holders()].length > 0;
  }

  /** Calls `done` once `list` is current, or after `checkWaitMsMax`. */
  refresh(done: () => void): void {
    if (!this.#isChecking && this.#host.now >= this.#freshUntil) this.#check();
    run(this.#awaitCheck(), done);
  }

  /** The queues that stand still. Only the counts of their jobs are those of the last check. */
  *list(): Iterable<WatchedQueue & Observation & { readonly standstill: Standstill }> {
    for (const queue of this.#queues()) {
      const surveyed = this.#progress.get(queue.group) ?? [];
      const progress = surveyed.filter(({ topicId }) => topicId === queue.topic.id);
      const { standstill, ...observation } = observeQueue(this.#host, queue, progress);
      if (standstill !== "") yield { ...queue, ...observation, standstill };
    }
  }

  *#awaitCheck(): Steps {
    const deadline = this.#host.now + checkWaitMsMax;
    while (this.#isChecking && this.#host.now < deadline) yield* this.#changed.wait();
  }

  #check(): void {
    const host = this.#host;
    const unattended = [...this.#queues()].filter((queue) => {
      const rules = host.image.configs.shareRules(queue.group);
      if (!isWatched(queue, rules)) return false;
      return isUnattended(observeQueue(host, queue, []).workerIdleMs, rules);
    });
    const byGroup = Map.groupBy(unattended, ({ group }) => group);
    const stored = Array.from(byGroup, ([group, queues]) => {
      const ids = new Set(queues.map(({ topic }) => topic.id));
      const shard = queues[0]?.shard ?? null;
      const all = queuePartitions(host, shard, group, this.#declarations.heldBy(group));
      return all.filter(({ topicId }) => ids.has(topicId));
    });
    this.#isChecking = true;
    run(surveyAll(host, stored, true), (progress) => {
      this.#progress = progress;
      this.#isChecking = false;
      const count = unattended.length;
      this.#freshUntil = host.now + (count && Math.max(freshMs.min, freshMs.perQueue * count));
      this.#changed.notify();
    });
  }

  *#queues(): Iterable<WatchedQueue> {
    const { groups, image } = this.#host;
    const owned = [...this.#declarations.managedGroups()].flatMap((group) => {
      const shard = groups.logOf(group)?.shard;
      return shard?.shares.byId.has(group) ? { shard, group } : [];
    });
    const holders = this.#declarations.holders();
    for (const { shard, group } of [...owned, ...findGroupless(this.#host, holders)]) {
      const states = shard?.shares.byId.get(group)?.partitions;
      const held = this.#declarations.heldBy(group);
      for (const topic of queueTopicsOf(image, group, states, held).keys())
        yield { shard, group, topic };
    }
  }
}

/**
 * Selects the holders that this node would coordinate, but that have no group. A mirror copies the hold and
 * the configs of a queue, but creates its group only with the first offset.
 */
export function findGroupless(
  { groups }: ShareHost,
  holders: Iterable<string>,
): Omit<WatchedQueue, "topic">[] {
  return [...holders].flatMap((group): Omit<WatchedQueue, "topic">[] => {
    const log = groups.logOf(group);
    if (log === undefined) return [{ shard: null, group }];
    const { shard } = log;
    return !shard || shard.shares.byId.has(group) || shard.byId.has(group)
      ? []
      : [{ shard, group }];
  });
}
