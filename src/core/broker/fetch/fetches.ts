// In-flight fetches and parked long polls.
//
// A fetch reads its partitions up to their high watermarks in one effect. It completes when
// min_bytes are available, a partition fails or max_wait_ms expires. Otherwise it parks until a
// high watermark advances. Records are valid only during the step that delivers them, so a parked
// fetch holds none. Each read starts with the checks of fetch_validation.ts. A read_committed fetch stops at
// the last stable offset (stable_ranges.ts). An incremental fetch skips the idle partitions of its session
// (fetch_sessions.ts).

import { partitionCost, type WorkQueue } from "../../../limits/work_queue.ts";
import { elementAt, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { parkLongPoll } from "../../../contracts/host/parked_requests.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { none, offset, type Slot, slot as slotOf, type TopicId } from "../../../base/ids.ts";
import {
  fetchBytesMax,
  fetchSessionsMax,
  fetchWaitMsMax,
  readBytesMin,
  retryIntervalMs,
} from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { ReadOutcome, ReadPart } from "../../../contracts/host/node_contract.ts";
import type { FetchResponse } from "../../../../proto/kafka/01_fetch.ts";
import type { Random } from "../../../base/random.ts";
import { type OversizedBatches, oversizedErrorCode } from "../../partition/partition.ts";
import type { TopicCounts } from "../topic_counts.ts";
import { endpointsOf } from "../api/leader_hints.ts";
import type { MetadataChange } from "../../metadata/metadata.ts";
import { type FetchCall, FetchJob } from "./fetch_job.ts";
import { type FetchPartition, hasChanged } from "./fetch_partition.ts";
import {
  isRecovering,
  isDenied,
  resolve,
  isBeyondEnd,
  validatePartition,
  rejectOldEpoch,
  isAhead,
  isFromReplica,
  type ValidationHost,
} from "./fetch_validation.ts";
import { type PartitionResponse, partitionResponse } from "./partition_response.ts";
import { type FetchSession, FetchSessions } from "./fetch_sessions.ts";
import {
  batchBytes,
  batchEndOffset,
  batchHeaderBytes,
  mayLackRecords,
} from "../../../wire/batch.ts";
import { run } from "../../../base/steps.ts";
import { keyFetchOf, selectKeys } from "./key_selection.ts";
import { IsolationLevel } from "../../../wire/markers.ts";
import { limitOf, chargeAborted, releaseAborted, narrowRanges } from "./stable_ranges.ts";

interface FetchHost extends ValidationHost {
  readonly work: WorkQueue;
  readonly oversized: OversizedBatches;
  readonly random: Random;
  readonly topicCounts: TopicCounts;
  readonly shares: { wake(slot: Slot, bytes: number): number };
}

/** A session that starts no fetch for this long no longer makes a follower probe the leader. */
const pollIntervalMsMax = 2_000;

/** A session does not keep a longer rack ID, because it is not charged for it. */
const rackIdCharsMax = 255;

/** Once a step has visited this many waiting fetches, its further wakes are merged by partition. */
export const immediateVisitsMax = 1000;

export class Fetches {
  readonly #broker: FetchHost;
  readonly #deadlines = new Deadlines<FetchJob>();
  /** The fetches that watch a partition, each with the bytes that it can still take from it. */
  readonly #waiters = new Map<Slot, Map<FetchJob, number>>();
  readonly #byConnection = new Map<number, FetchJob[]>();
  /** The waiting fetches that `wake` has visited since the last `flush`. */
  #visitCount = 0;
  /** The committed bytes that `flush` has yet to report. */
  readonly #unreported = new Map<Slot, number>();
  readonly sessions: FetchSessions;
  /** Record bytes served as the leader and as a follower. */
  leaderBytes = 0;
  followerBytes = 0;
  /** The broker's fetch.max.bytes. */
  readonly #bytesMax: number;
  /** Increases when a node changes, which can change preferred read replicas. */
  #nodesVersion = 0;

  constructor(broker: FetchHost) {
    this.#broker = broker;
    const { configs } = broker.image;
    this.#bytesMax = Math.min(fetchBytesMax, configs.brokerNumber("fetch.max.bytes"));
    const slots = configs.brokerNumber("max.incremental.fetch.session.cache.slots");
    this.sessions = new FetchSessions(
      broker.random,
      Math.min(fetchSessionsMax, slots),
      broker.budgets.state,
    );
  }

  /** Connections with a fetch in flight. */
  get busyConnections(): number {
    return this.#byConnection.size;
  }

  /** Long polls that are waiting for records. */
  get parkedCount(): number {
    return this.#deadlines.size;
  }

  start(
    call: FetchCall,
    parts: readonly FetchPartition[],
    session: FetchSession | null,
    incremental: boolean,
  ): void {
    const { maxWaitMs, maxBytes } = call.request;
    const job = new FetchJob(call, parts, session, incremental, {
      deadline: this.#broker.now + Math.min(Math.max(0, maxWaitMs), fetchWaitMsMax),
      bytesMax: Math.min(Math.max(0, maxBytes), this.#bytesMax, call.quotaBytes ?? Infinity),
    });
    if (session !== null)
      session.poll = {
        onActivated: (part) => {
          if (job.isWatching) this.#watchPartition(job, part);
        },
        // The session's partitions are no longer charged, so the fetch must not keep them.
        onClosed: () => {
          job.deadline = this.#broker.now;
          if (job.isParked) this.#deadlines.set(job, job.deadline);
        },
      };
    // Track it even when it is not parked, because the connection may close during a read.
    const jobs = this.#byConnection.get(call.connection);
    if (jobs === undefined) this.#byConnection.set(call.connection, [job]);
    else jobs.push(job);
    this.#whenAllOpen(job, () => this.#read(job));
  }

  tick(now: number): void {
    this.#deadlines.advance(now, this.#resume);
  }

  /** Whether a long poll or a session in use relies on `wake` for the partition. */
  hasWaiters(slot: Slot): boolean {
    return (
      this.#waiters.has(slot) || this.sessions.isPolled(slot, this.#broker.now - pollIntervalMsMax)
    );
  }

  /** Call before the partitions handle the change, because they may wake fetches. */
  onMetadataChange(change: MetadataChange): void {
    if (change.kind === "node-changed") this.#nodesVersion += 1;
    else if ("slot" in change) this.sessions.activate(change.slot);
    else for (const each of change.slots) this.sessions.activate(slotOf(each));
  }

  /** Reports newly committed bytes. Number.MAX_SAFE_INTEGER wakes every fetch of the partition. */
  wake(slot: Slot, bytes: number): void {
    this.sessions.activate(slot);
    if (this.#visitCount < immediateVisitsMax) return this.#visitWaiters(slot, bytes);
    const total = (this.#unreported.get(slot) ?? 0) + bytes;
    this.#unreported.set(slot, Math.min(total, Number.MAX_SAFE_INTEGER));
  }

  /** Runs the merged wakes at the end of a step. Returns false if there were none. */
  flush(): boolean {
    const hasWakes = this.#unreported.size > 0;
    if (hasWakes)
      for (const [slot, bytes] of this.#unreported) {
        this.#unreported.delete(slot);
        this.#visitWaiters(slot, bytes);
      }
    this.#visitCount = 0;
    return hasWakes;
  }

  #visitWaiters(slot: Slot, bytes: number): void {
    this.#visitCount += this.#broker.shares.wake(slot, bytes);
    const waiting = this.#waiters.get(slot);
    if (waiting === undefined) return;
    this.#visitCount += waiting.size;
    // A fetch that parks again adds itself to the map, so iterate over a copy.
    for (const [job, capacity] of [...waiting]) {
      job.newBytes += bytes === Number.MAX_SAFE_INTEGER ? bytes : Math.min(bytes, capacity);
      waiting.set(job, Math.max(0, capacity - bytes));
      if (job.isParked && job.availableBytes + job.newBytes >= job.bytesMin) this.#resume(job);
    }
  }

  onConnectionClosed(connection: number): void {
    const jobs = this.#byConnection.get(connection);
    if (jobs === undefined) return;
    this.#byConnection.delete(connection);
    for (const job of jobs) {
      job.isDone = true;
      if (job.session !== null) job.session.poll = null;
      this.#unpark(job);
      releaseAborted(this.#broker, job);
      // A read in flight keeps the job, for which nothing is charged any more.
      [job.ranges, job.preferred, job.session, job.parts] = [null, null, null, []];
    }
  }

  readonly #resume = (job: FetchJob): void => {
    const count = job.session?.active.size ?? job.parts.length;
    this.#unpark(job);
    const { call } = job;
    const read = (): void => this.#read(job);
    this.#broker.work.run(ownerOf(call), call.connection, partitionCost * count, read);
  };

  /** Partitions open lazily. The fetch continues once all of its partitions are open. */
  #whenAllOpen(job: FetchJob, then: () => void): void {
    const broker = this.#broker;
    let pending = 1;
    const opened = (): void => {
      pending -= 1;
      if (pending === 0) then();
    };
    for (const part of this.#select(job)) {
      resolve(broker, part, job.call);
      const slot = part.slot as Slot; // proof: set by resolve
      if (slot < 0 || broker.partitions.isOpen(slot) || isRecovering(broker, slot)) continue;
      pending += 1;
      broker.partitions.whenOpen(slot, opened);
    }
    opened();
  }

  /** The offset may be one of a successor, and OFFSET_OUT_OF_RANGE would make the consumer reset. */
  #confirmLeadership(job: FetchJob): void {
    this.#broker.metadataBarrier.wait((isCurrent) => {
      job.isMetadataCurrent = isCurrent;
      this.#read(job);
    });
  }

  #read(job: FetchJob): void {
    if (job.isDone) return;
    const broker = this.#broker;
    this.#unpark(job);
    job.newBytes = 0;
    job.availableBytes = 0;
    releaseAborted(broker, job);
    job.ranges = null;
    const requested: FetchPartition[] = [];
    const reads: ReadPart[] = [];
    let failed = false;
    job.parts = this.#select(job);
    job.keyFetch = keyFetchOf(broker, job);
    for (const part of job.parts) {
      validatePartition(broker, part, job);
      if (part.slot >= 0 && isRecovering(broker, part.slot as Slot)) continue; // proof: not negative
      if (isBeyondEnd(broker, part)) {
        if (job.isMetadataCurrent === null) return this.#confirmLeadership(job);
        if (!job.isMetadataCurrent) part.code = ErrorCode.NOT_LEADER_OR_FOLLOWER;
      }
      const isRedirected = job.preferred?.has(part) === true;
      if (part.code !== ErrorCode.NONE || part.divergence !== null || isRedirected) {
        failed = true;
        continue;
      }
      const limit = limitOf(broker, part, job);
      if (part.fetchOffset >= limit && this.#isIdle(part, job)) job.session?.markIdle(part);
      if (job.ranges !== null && !chargeAborted(broker, job, job.ranges, part)) continue;
      if (part.fetchOffset >= limit) continue;
      const slot = part.slot as Slot; // proof: a validated partition
      // The fetch still waits for its other partitions, or the client would repeat it at once.
      if (
        job.call.isKafkaConnection === true &&
        broker.oversized.recall(slot, part.fetchOffset) !== null
      ) {
        part.code = oversizedErrorCode;
        continue;
      }
      requested.push(part);
      reads.push({
        slot,
        offset: offset(part.fetchOffset),
        limit: offset(limit),
        bytesMax: part.bytesMax,
        canDefer: job.partitionCount > 1 && job.call.request.maxWaitMs > 0,
        skipsAborted: job.call.request.isolationLevel === IsolationLevel.read_committed,
      });
    }
    if (reads.length === 0) return this.#completeOrPark(job, failed);
    // The read may find too little, and batches that commit while it runs count toward min_bytes.
    if (job.bytesMin > 1 && !failed) this.#watch(job);
    const { authorizer } = broker.image;
    const aclVersion = authorizer.version;
    const found = (outcomes: readonly ReadOutcome[]): void => {
      // The session's partitions may already belong to another fetch.
      if (job.isDone) return;
      // A read from a peer or the bucket can take many seconds. The partitions that were not read
      // return their offsets, so they are checked too.
      if (
        authorizer.version !== aclVersion &&
        job.parts.some((part) => part.slot >= 0 && isDenied(broker, part, job.call))
      )
        return this.#read(job);
      for (const [i, part] of requested.entries())
        failed = this.#onRead(job, part, outcomes[i]) || failed;
      if (job.ranges !== null && !narrowRanges(broker, job.ranges, requested, outcomes)) {
        for (const part of requested) part.records = null;
        return this.#read(job);
      }
      releaseAborted(broker, job);
      job.availableBytes = availableBytes(job, requested, outcomes, reads);
      // A first batch is returned whatever its size, so shrinking the reads does not bound the pool.
      if (limitRecords(requested, job.bytesMax) > readBytesMin && this.#hasUnreadResponses(job)) {
        for (const part of requested) part.records = null;
        job.availableBytes = 0;
        job.deadline = Math.min(job.deadline, broker.now + retryIntervalMs);
      }
      this.#completeOrPark(job, failed);
    };
    if (job.keyFetch !== null) return run(job.keyFetch.read(reads), found);
    broker.partitions.reads.readRecords(reads, job.bytesMax, found, job.call, job.deliversMarkers);
  }

  /** The gateway waits for response memory by itself. */
  #hasUnreadResponses({ call }: FetchJob): boolean {
    return (
      call.isKafkaConnection === true && this.#broker.budgets.responses.isExhausted(ownerOf(call))
    );
  }

  /** The partitions that the fetch has to evaluate now. */
  #select({ call, session, incremental, parts }: FetchJob): readonly FetchPartition[] {
    if (session === null || !incremental) return parts;
    const { rackId, isolationLevel } = call.request;
    return session.select([
      this.#broker.image.authorizer.version,
      call.clientAddress,
      isFromReplica(call),
      isolationLevel,
      rackId.length > rackIdCharsMax ? rackId.length : rackId,
      rackId === "" ? 0 : this.#nodesVersion,
    ]);
  }

  /** Whether a partition without readable records has nothing to report until it is activated. */
  #isIdle(part: FetchPartition, job: FetchJob): boolean {
    if (!job.incremental || hasChanged(part)) return false;
    const { partitions } = this.#broker;
    const slot = part.slot as Slot; // proof: a validated partition
    // Below its high watermark a follower polls the leader for the LSO. Above it, the fetch times out.
    if (!partitions.isOpen(slot)) return part.fetchOffset === part.highWatermark;
    // No event reports that a lagging replica has caught up and is preferred again.
    const { rackId } = job.call.request;
    return rackId === "" || partitions.followerFetch.nearerReplicas(slot, rackId).length === 0;
  }

  /** Stores the outcome of a read. Returns true if it is an error. */
  #onRead(job: FetchJob, part: FetchPartition, outcome: ReadOutcome | undefined): boolean {
    assert(outcome !== undefined, "a read returns an outcome for each part");
    // A read from a peer or the bucket can outlast the epoch.
    if (rejectOldEpoch(this.#broker, part)) return true;
    switch (outcome.status) {
      case "ok":
        if (job.acceptsLoneEmptyBatch || outcome.records.byteLength !== batchHeaderBytes)
          part.records = outcome.records;
        return this.#rejectOversized(job, part, outcome.records);
      case "out-of-range":
        part.code = ErrorCode.OFFSET_OUT_OF_RANGE;
        return true;
      // Fatal for consumers, which would repeat a retriable error forever.
      case "corrupt":
        part.code = ErrorCode.CORRUPT_MESSAGE;
        return true;
      default:
        part.code = ErrorCode.KAFKA_STORAGE_ERROR;
        return true;
    }
  }

  /** Returns true if the first batch is larger than `responses`. HTTP reports that by itself. */
  #rejectOversized({ call }: FetchJob, part: FetchPartition, records: Uint8Array): boolean {
    const { oversized } = this.#broker;
    if (records.byteLength <= oversized.servedBytesMax) return false;
    const slot = part.slot as Slot; // proof: read from it
    const isOversized = oversized.detect(slot, part.fetchOffset, records) !== null;
    if (call.isKafkaConnection !== true) return false;
    if (isOversized) {
      [part.code, part.records] = [oversizedErrorCode, null];
      return true;
    }
    // A read continues past a compacted batch, and the next one may be the large one. A client that
    // advances only by records never requests its offset, so it is reported here.
    const view = viewOf(records);
    part.records = records.subarray(0, batchBytes(view, 0));
    oversized.detect(slot, batchEndOffset(view, 0), records.subarray(part.records.byteLength));
    return false;
  }

  #completeOrPark(job: FetchJob, failed: boolean): void {
    releaseAborted(this.#broker, job);
    const isLate = this.#broker.now >= job.deadline;
    if (isLate)
      for (const part of job.parts)
        if (isAhead(this.#broker, part)) part.code = ErrorCode.OFFSET_NOT_AVAILABLE;
    if (failed || isLate || job.availableBytes >= job.bytesMin || job.partitionCount === 0)
      this.#respond(job);
    else this.#park(job);
    for (const part of job.parts) part.records = null;
    if (job.isParked && job.availableBytes + job.newBytes >= job.bytesMin) this.#read(job);
  }

  #park(job: FetchJob): void {
    job.isParked = true;
    job.hasWaited = true;
    job.ranges = null;
    job.deadline = parkLongPoll(job.call, job.deadline, this.#broker.now);
    this.#deadlines.set(job, job.deadline);
    this.#watch(job);
  }

  #watch(job: FetchJob): void {
    job.isWatching = true;
    for (const part of job.watched) this.#watchPartition(job, part);
  }

  #watchPartition(job: FetchJob, part: FetchPartition): void {
    const slot = part.slot as Slot; // proof: a fetch of an unknown partition completes at once
    const capacity = Math.max(0, Math.max(1, part.bytesMax) - (part.records?.byteLength ?? 0));
    const waiting = this.#waiters.get(slot) ?? new Map<FetchJob, number>();
    this.#waiters.set(slot, waiting.set(job, capacity));
  }

  #unpark(job: FetchJob): void {
    if (!job.isWatching) return;
    job.isParked = false;
    job.isWatching = false;
    this.#deadlines.cancel(job);
    for (const part of job.watched) {
      const slot = part.slot as Slot; // proof: watched above
      const waiting = this.#waiters.get(slot);
      if (waiting?.delete(job) === true && waiting.size === 0) this.#waiters.delete(slot);
    }
  }

  #recordMetrics({ slot, records }: FetchPartition): void {
    if (records === null) return;
    this.#broker.topicCounts.addFetched(slot as Slot, records.byteLength); // proof: read from it
    if (this.#broker.partitions.isOpen(slot as Slot))
      this.leaderBytes += records.byteLength; // proof: read from it
    else this.followerBytes += records.byteLength;
  }

  #respond(job: FetchJob): void {
    job.isDone = true;
    this.#unpark(job);
    removeFrom(this.#byConnection, job.call.connection, job);
    const session = job.session;
    const responses: { topic: string; topicId: TopicId; partitions: PartitionResponse[] }[] = [];
    const hints: PartitionResponse["currentLeader"][] = [];
    let last: (typeof responses)[number] | undefined;
    const scan = selectKeys(this.#broker, job);
    for (const part of job.parts) {
      const preferred = job.preferred?.get(part) ?? none;
      if (job.incremental && preferred === none && !hasChanged(part)) continue;
      if (last === undefined || last.topic !== part.name || last.topicId !== part.id) {
        last = { topic: part.name, topicId: part.id, partitions: [] };
        responses.push(last);
      }
      const partition = partitionResponse(job, part, preferred, this.#broker);
      last.partitions.push(partition);
      if (partition.errorCode !== ErrorCode.NONE) hints.push(partition.currentLeader);
      this.#recordMetrics(part);
      if (session === null) continue;
      // After an error, the next incremental response includes the partition again.
      part.lastSentHighWatermark = part.code === ErrorCode.NONE ? part.highWatermark : -1;
      part.lastSentLogStart = part.logStart;
      if ((part.records?.byteLength ?? 0) > 0) session.moveToEnd(part);
    }
    if (session !== null) session.poll = null;
    const response: FetchResponse = {
      throttleTimeMs: 0,
      errorCode: ErrorCode.NONE,
      sessionId: session?.id ?? 0,
      responses,
      nodeEndpoints: hints.length === 0 ? [] : endpointsOf(this.#broker, job.call, hints),
      skippedBytes: scan.skippedBytes,
      wasAlwaysKeyed: scan.wasAlwaysKeyed,
      isKeyed: scan.isKeyed,
      keyStarts: scan.keyStarts,
      keyHistory: scan.keyHistory,
    };
    this.#broker.effects.reply(job.call, response, job.hasWaited);
  }
}

/**
 * Bytes that count toward min_bytes: what each partition has, up to its partition_max_bytes (Kafka's
 * DelayedFetch). A read that stops below its limit does not reveal how much is left, and neither does
 * a stable range that ends below the LSO, so its partition counts as full.
 */
function availableBytes(
  job: FetchJob,
  parts: readonly FetchPartition[],
  outcomes: readonly ReadOutcome[],
  reads: readonly ReadPart[],
): number {
  if (outcomes.every(({ records }) => records.byteLength === 0)) return 0;
  return parts.reduce((sum, part, i) => {
    const { records, bytesMax, fetchOffset } = part;
    const batches = records ?? elementAt(outcomes, i).records;
    if (!job.skipsUnusedOffsets && mayLackRecords(batches, fetchOffset)) return sum;
    const { limit } = elementAt(reads, i);
    const end = Math.max(limit, job.ranges?.get(part)?.lastStable ?? limit);
    const isComplete = elementAt(outcomes, i).nextOffset === end;
    return sum + Math.max(records?.byteLength ?? 0, isComplete ? 0 : bytesMax);
  }, 0);
}

/**
 * Each read from a peer or a chunk returns a batch, but only the first may exceed max_bytes (KIP-74).
 * Returns the bytes that remain.
 */
function limitRecords(parts: readonly FetchPartition[], bytesMax: number): number {
  let total = 0;
  for (const part of parts) {
    const bytes = part.records?.byteLength ?? 0;
    if (total > 0 && total + bytes > bytesMax) part.records = null;
    else total += bytes;
  }
  return total;
}

function removeFrom<K>(lists: Map<K, FetchJob[]>, key: K, job: FetchJob): void {
  const list = lists.get(key);
  if (list === undefined) return;
  const at = list.indexOf(job);
  if (at < 0) return;
  const moved = list.pop();
  if (moved !== undefined && at < list.length) list[at] = moved;
  if (list.length === 0) lists.delete(key);
}
