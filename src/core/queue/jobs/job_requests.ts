// Serves the requests about single jobs on a partition's leader. Each takes the same steps:
//
//   load the state -> wait for the scan of a tracked queue -> read or change jobs -> save -> respond
//
// The save fences earlier leaders, so a response never reports what a failover could take back.

import { noBytes } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { all, run, Signal, type Steps, waitFor } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { PageReader } from "../select/page_reader.ts";
import type { Selector } from "../select/selector.ts";
import type { Supplies } from "../select/supplier.ts";
import { checkTrackedTopic } from "../select/topic_checks.ts";
import type { TrackedJobs } from "../select/tracked_jobs.ts";
import { timeoutMs } from "../share_host.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import type { LoadedPartitions } from "../store/loaded_partitions.ts";

export interface JobsError {
  readonly errorCode: number;
  readonly errorMessage: string | null;
}

export interface JobsTarget {
  readonly groupId: string;
  readonly topic: string;
  readonly partition: number;
  readonly ids: readonly Uint8Array[];
  readonly offsets: readonly number[];
  /** The request changes or selects jobs in a way that only a tracked queue has. */
  readonly needsTracking: boolean;
  /** Set if the request clears the queue: up to this offset, or with 0 up to the end of the log. */
  readonly clearsTo?: number | undefined;
}

/** A request fails as soon as the partition has another selector than `state`. */
export interface OpenedQueue {
  readonly loaded: LoadedPartition;
  readonly state: Selector;
  readonly tracked: TrackedJobs | null;
  readonly reader: PageReader;
  readonly supplies: Supplies;
  /** The end of the log when the request arrived. */
  readonly end: number;
  readonly owner: string;
  /** Waits for the scan once more, and returns the queue with the end that the log has now. */
  awaitScan(): Steps<OpenedQueue | JobsError>;
}

/** One pass over the outcomes or the backoffs, in the units of `WorkQueue`. */
const requestCost = 500;
/** A listing does not need the scan, but would show duplicates as waiting without it. */
const listingWaitMs = 2000;
/** Workers can make room in a full table within this time, unless the backlog is far too long. */
const fullWaitMs = 500;
const notLeader: JobsError = { errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER, errorMessage: null };

export function isJobsError(value: object): value is JobsError {
  return "errorCode" in value;
}

export class JobRequests {
  readonly #supplies: Supplies;
  readonly #loaded: LoadedPartitions;
  /** The partitions for whose scans requests wait. */
  readonly #awaited = new Map<LoadedPartition, Signal>();

  constructor(supplies: Supplies, loaded: LoadedPartitions) {
    this.#supplies = supplies;
    this.#loaded = loaded;
  }

  get isWaiting(): boolean {
    return this.#awaited.size > 0;
  }

  onChange(loaded: LoadedPartition): void {
    const signal = this.#awaited.get(loaded);
    this.#awaited.delete(loaded);
    signal?.notify();
  }

  tick(): void {
    for (const loaded of this.#awaited.keys()) loaded.markChanged();
  }

  /** `done` gets the result of `work`, or null if the group has never read the partition. */
  serve<T extends object>(
    call: Call,
    target: JobsTarget,
    work: (queue: OpenedQueue) => Steps<T | JobsError>,
    done: (result: T | JobsError | null) => void,
  ): void {
    const slot = this.#locate(target);
    if (typeof slot !== "number") return done(slot);
    run(this.#serve(ownerOf(call), target, slot, work), done);
  }

  /** Waits until the topic's tracked queues know the IDs of their jobs, or have failed to read them. */
  *index(owner: string, { name, holds }: Topic): Steps {
    const { configs } = this.#supplies.host.image;
    const work = () => waitFor<object>((done) => done({}));
    const query = { topic: name, partition: 0, ids: [noBytes], offsets: [], needsTracking: true };
    const scans = [...holds.keys()].flatMap((groupId) => {
      const target = { ...query, groupId };
      const slot = configs.shareRules(groupId).isTracked ? this.#locate(target) : null;
      return typeof slot === "number" ? [this.#serve(owner, target, slot, work)] : [];
    });
    yield* all(scans);
  }

  #locate({ topic: name, partition, ids, offsets, ...target }: JobsTarget): Slot | JobsError {
    const { image, partitions } = this.#supplies.host;
    const fail = (errorCode: number, errorMessage: string) => ({ errorCode, errorMessage });
    const topic = image.topicByName(name);
    const slot = topic?.slotOf(partition);
    if (topic === undefined || slot === undefined)
      return { errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, errorMessage: null };
    // A load would change the state that the mirror has copied, and the mirror would stop copying it.
    if (topic.isMirrored)
      return fail(
        ErrorCode.POLICY_VIOLATION,
        `topic ${name} is a mirror; use the source cluster, or promote the topic`,
      );
    if (ids.length + offsets.length > jobsPerRequestMax)
      return fail(ErrorCode.INVALID_REQUEST, `a request may name up to ${jobsPerRequestMax} jobs`);
    if (!partitions.isLeader(slot)) return notLeader;
    const isTracked = image.configs.shareRules(target.groupId).isTracked;
    const rejection = isTracked ? checkTrackedTopic(target.groupId, topic) : null;
    return rejection === null ? slot : fail(rejection.code, rejection.message);
  }

  *#serve<T extends object>(
    owner: string,
    target: JobsTarget,
    slot: Slot,
    work: (queue: OpenedQueue) => Steps<T | JobsError>,
  ): Steps<T | JobsError | null> {
    const supplies = this.#supplies;
    const { host } = supplies;
    const { groupId } = target;
    // Only a queue of this topic gets a state before its first worker. A clear must leave one behind.
    const { clearsTo } = target;
    const creates =
      clearsTo !== undefined || host.image.slotTopic(slot)?.holds.has(groupId) === true;
    const loaded = yield* waitFor<LoadedPartition | number>((done) =>
      this.#loaded.whenLoaded(groupId, slot, owner, done, creates),
    );
    // The configs of a group outlast its deletion, and that of its topic.
    if (loaded === ErrorCode.FENCED_STATE_EPOCH && !creates)
      return target.needsTracking ? untracked(groupId) : null;
    if (loaded === ErrorCode.GROUP_ID_NOT_FOUND) return { errorCode: loaded, errorMessage: null };
    if (typeof loaded === "number") return notLeader;
    const end = host.partitions.highWatermarkOf(slot);
    loaded.usedAt = host.now;
    const clearedEnd = Math.min(clearsTo || end, end);
    const problem =
      (clearsTo === undefined ? null : yield* this.#awaitStable(loaded, clearedEnd)) ??
      (yield* this.#awaitScan(loaded, target, clearedEnd));
    if (problem !== null) return problem;
    yield (resume) => host.work.run(owner, this, requestCost, resume);
    const { state } = loaded;
    if (state === null) return notLeader;
    const { tracked } = state;
    const isStale = (): boolean => loaded.state !== state;
    const reader = new PageReader(supplies, loaded, owner, () => !isStale());
    const awaitEnd = (at: number) => this.#awaitScan(loaded, target, at);
    function* awaitScan(): Steps<OpenedQueue | JobsError> {
      const later = host.partitions.highWatermarkOf(slot);
      return (yield* awaitEnd(later)) ?? (isStale() ? notLeader : { ...queue, end: later });
    }
    const queue: OpenedQueue = { loaded, state, tracked, reader, supplies, end, owner, awaitScan };
    const result = yield* waitFor<T | JobsError>((done) =>
      run(work(queue), done, () => (isStale() ? notLeader : undefined)),
    );
    if (loaded.isDropped) return notLeader;
    tracked?.storeScan();
    const code = yield* waitFor<number>((done) => void loaded.sync(done));
    return code === ErrorCode.NONE ? result : notLeader;
  }

  /** The jobs of an open transaction enter the queue when it commits, so a clear must not pass them. */
  *#awaitStable(loaded: LoadedPartition, end: number): Steps<JobsError | null> {
    const { host } = this.#supplies;
    const deadline = host.now + timeoutMs;
    for (; ; yield* this.#awaited.getOrInsertComputed(loaded, () => new Signal()).wait()) {
      if (loaded.state === null) return notLeader;
      if (!loaded.rules.isReadCommitted) return null;
      if (host.partitions.transactions.lastStableOf(loaded.slot) >= end) return null;
      if (host.now < deadline) continue;
      const errorMessage = `queue ${truncateGroupId(loaded.group)} cannot be cleared now, because an open transaction holds back its jobs; "pyralog txn list" shows it`;
      return { errorCode: ErrorCode.REQUEST_TIMED_OUT, errorMessage };
    }
  }

  /** Waits until the scan has seen every job that the request is about (rule 4). */
  *#awaitScan(loaded: LoadedPartition, target: JobsTarget, end: number): Steps<JobsError | null> {
    const { host } = this.#supplies;
    const { ids, offsets, needsTracking } = target;
    const isByOffset = ids.length === 0 && offsets.length > 0;
    const isOptional = !needsTracking && !isByOffset;
    const needed = isByOffset ? Math.min(end, Math.max(...offsets) + 1) : end;
    const fullDeadline = host.now + fullWaitMs;
    const deadline = host.now + (isOptional ? listingWaitMs : timeoutMs);
    for (; ; yield* this.#awaited.getOrInsertComputed(loaded, () => new Signal()).wait()) {
      loaded.advance();
      const { state, rules, group, slot } = loaded;
      if (state === null) return notLeader;
      let cause = "it is not tracked until the jobs that are running have ended";
      const { tracked } = state;
      if (tracked !== null) {
        const needsIds = ids.length > 0 || target.clearsTo !== undefined;
        const position = needsIds ? tracked.readOffset : tracked.scanOffset;
        if (position >= needed) return null;
        const isBlocked =
          rules.isReadCommitted && position >= host.partitions.transactions.lastStableOf(slot);
        if (isOptional && (isBlocked || tracked.isTableFull)) return null;
        if (tracked.isTableFull && host.now >= fullDeadline) return full(group);
        if (isBlocked) cause = `an open transaction at offset ${position} holds back its jobs`;
        else if (tracked.order.stalledSince < Infinity) cause = describeStall(tracked);
        else cause = `its leader has read its jobs only up to offset ${position} of ${needed}`;
      } else if (!needsTracking) return null;
      else if (!rules.isTracked) return untracked(group);
      if (host.now < deadline) continue;
      const errorMessage = `queue ${truncateGroupId(group)} cannot find a job now: ${cause}`;
      return isOptional ? null : { errorCode: ErrorCode.REQUEST_TIMED_OUT, errorMessage };
    }
  }
}

/** Why the scan waits for the leader of the delay topic. */
export function describeStall({ order }: TrackedJobs): string {
  return order.isBlocked
    ? "a job waits for an open transaction that has written its ID to the delay topic"
    : "the leader of its delayed jobs is not available";
}

/** A client does not retry this code. */
function full(group: string): JobsError {
  const errorMessage = `queue ${truncateGroupId(group)} cannot find a job now: more jobs wait than fit in memory; add workers or raise server.memory_limit`;
  return { errorCode: ErrorCode.POLICY_VIOLATION, errorMessage };
}

function untracked(group: string): JobsError {
  const errorMessage = `queue ${truncateGroupId(group)} does not track its jobs, so they have no IDs and cannot be canceled; declare it with trackJobs (--track-jobs)`;
  return { errorCode: ErrorCode.INVALID_REQUEST, errorMessage };
}
