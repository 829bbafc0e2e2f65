// Share fetches in flight, and those that wait for records.
//
// A fetch reads from the lowest available offset of its partitions, and completes as soon as it has
// acquired anything. A partition has one read in flight per group, because a second would return the same
// records. Whenever it may have records again, its waiting fetches run in arrival order.
//
// Each time a fetch runs, it does one of three things: start a read, wait or complete. It leaves out the
// partitions that its owner has no memory for. pending_fetch.ts lists its states.
//
// In an ordered group, key_scan.ts reads ahead of the fetches. A fetch locks records that are cached, and
// delivers them once their locks are stored.
//
// A fetch uses a partition's state only after the coordinator has confirmed it to that session. A group
// is reset only while it has no members, so no session acquires from a state that was reset.

import { partitionCost } from "../../../limits/work_queue.ts";
import { elementAt, noBytes, viewOf } from "../../../base/arrays.ts";
import { parkLongPoll } from "../../../contracts/host/parked_requests.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import { fetchBytesMax, retryIntervalMs } from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call, ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { AcquireMode } from "../../../contracts/log/share.ts";
import type { ShareFetchRequest } from "../../../../proto/kafka/78_share_fetch.ts";
import { batchBaseOffset } from "../../../wire/batch.ts";
import { oversizedErrorCode } from "../../partition/partition.ts";
import { acquireRead, type PlannedRead } from "./acquisition.ts";
import type { DeadLetters } from "../dead_letters.ts";
import { KeyScans } from "../select/key_scan.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import { type LoadedPartitions, removeFrom } from "../store/loaded_partitions.ts";
import { checkOrder, OrderedDelivery } from "../select/ordered_delivery.ts";
import {
  deliveryOf,
  type FetchDone,
  type FetchedPartition,
  PendingFetch,
} from "./pending_fetch.ts";
import { locate, type ShareHost } from "../share_host.ts";
import type { SessionPartition, ShareSession } from "./share_sessions.ts";

interface Plan extends PlannedRead {
  /** Where the readable records end. The read's limit is lower if its stable range ends earlier. */
  readonly end: number;
}

interface Read extends Plan {
  readonly part: FetchedPartition;
  readonly loaded: LoadedPartition;
}

/** A state that was reset is loaded again once. */
const attemptsMax = 2;
/** The size of a partition's first read. Later ones follow from the size of its records. */
const firstReadBytes = 256 * 1024;
const readBytesMin = 8 * 1024;
/** If a probe has returned and its client takes none, the next returns after this long. */
const handOverMs = 100;
/** Our own workers poll for long, and not every change wakes a fetch: free memory or a config does not. */
const recheckMs = 5000;
/** A fetch of more partitions than this may notice a reset of its group's offsets `trustMs` late. */
const alwaysConfirmedMax = 32;
const trustMs = 2000;
/**
 * A read of only markers or aborted records is followed by another, which visits all partitions again.
 * A fetch completes empty once it has visited this many. A read counts as 100.
 */
const skipCostMax = 200_000;

export class ShareFetches {
  /** Records acquired since this node started, and how many of those were redeliveries. */
  readonly stats = { delivered: 0, redelivered: 0 };
  readonly #scans: KeyScans;
  readonly #host: ShareHost;
  readonly #loaded: LoadedPartitions;
  readonly #deadLetters: DeadLetters;
  readonly #deadlines = new Deadlines<PendingFetch>();
  readonly #handOvers = new Deadlines<LoadedPartition>();
  readonly #waiters = new Map<LoadedPartition, Set<PendingFetch>>();
  /** The keys of `#waiters`. A commit must not visit the partition's idle groups. */
  readonly #awaited = new Map<Slot, Set<LoadedPartition>>();
  readonly #byConnection = new Map<number, Set<PendingFetch>>();
  /** Advancing a fetch visits all its partitions, and thousands can be dropped in one step. */
  readonly #outdated = new Set<PendingFetch>();
  /** The fetches that have seen all changes of this round of `onChange` calls. */
  readonly #advanced = new Set<PendingFetch>();
  readonly #reading = new Set<LoadedPartition>();
  /** From each partition's last read. */
  readonly #bytesPerOffset = new WeakMap<LoadedPartition, number>();
  readonly #bytesMax: number;

  constructor(host: ShareHost, loaded: LoadedPartitions, deadLetters: DeadLetters) {
    this.#host = host;
    this.#loaded = loaded;
    this.#deadLetters = deadLetters;
    this.#scans = new KeyScans(host, deadLetters.pages);
    this.#bytesMax = Math.min(fetchBytesMax, host.image.configs.brokerNumber("fetch.max.bytes"));
  }

  /** Fetches from the session's partitions. The records that `done` gets are valid only during that call. */
  start(call: Call<ShareFetchRequest>, session: ShareSession, done: FetchDone): void {
    const job = new PendingFetch(this.#host, call, session, this.#bytesMax, done);
    session.cancelFetch?.();
    // Records that are locked already would have to be read and stored again.
    session.cancelFetch = () => {
      job.isSuperseded = true;
      session.cancelFetch = session.resumeFetch = null;
      if (job.delivery === null || session.isClosed) this.#complete(job);
    };
    session.resumeFetch = () => this.#resume(job);
    const jobs = this.#byConnection.get(call.connection) ?? new Set();
    this.#byConnection.set(call.connection, jobs.add(job));
    if (session.isClosed || job.bytesMax <= 0) this.#complete(job);
    else this.#advance(job);
  }

  tick(): void {
    this.#deadlines.advance(this.#host.now, (job) => this.#resume(job));
    this.#handOvers.advance(this.#host.now, (loaded) => loaded.markChanged());
    this.#scans.tick();
  }

  onConnectionClosed(connection: number): void {
    for (const job of this.#byConnection.get(connection) ?? []) this.#complete(job);
  }

  /** The log has `bytes` more for readers. Returns how many fetches wait. They run at the end of the step. */
  onCommitted(slot: Slot, bytes: number): number {
    const awaited = this.#awaited.get(slot);
    if (awaited === undefined) return 0;
    let count = 0;
    for (const loaded of awaited) {
      const jobs = this.#waiters.get(loaded);
      for (const job of jobs ?? []) job.missingBytes -= bytes;
      count += jobs?.size ?? 0;
      loaded.markChanged();
    }
    return count;
  }

  /** Call after passing a set of partitions that changed together to `onChange`. */
  endRound(): void {
    if (this.#advanced.size > 0) this.#advanced.clear();
  }

  /** Wakes the fetches that the partition's change concerns. */
  onChange(loaded: LoadedPartition): void {
    if (!loaded.state?.isOrdered) this.#scans.forget(loaded);
    const jobs = this.#waiters.get(loaded);
    if (jobs === undefined) return;
    if (loaded.isDropped) this.#onDropped(loaded, jobs);
    else if (loaded.applyOrder()) this.#offerKeys(loaded, jobs);
    else this.#offerRecords(loaded, jobs);
  }

  #onDropped(loaded: LoadedPartition, jobs: ReadonlySet<PendingFetch>): void {
    this.#waiters.delete(loaded);
    removeFrom(this.#awaited, loaded.slot, loaded);
    // The last pending load resumes a fetch anyway.
    const isUrgent = loaded.dropCode === ErrorCode.NOT_LEADER_OR_FOLLOWER;
    for (const job of jobs)
      if (isUrgent || job.session.unconfirmedCount === 0) this.#outdated.add(job);
  }

  /**
   * Wakes the waiting fetches in arrival order, until one reads the partition or all of its records are
   * claimed. For example, 30 records arrive, and 100 new sessions wait for 10 records each:
   *
   * 1. The first three fetches run. Each must have the state confirmed first, and claims 10 records.
   * 2. The confirmation changes the partition, so this runs again, and the first fetch starts a read.
   * 3. The end of each read changes the partition too. The other 97 fetches are never woken.
   */
  #offerRecords(loaded: LoadedPartition, jobs: ReadonlySet<PendingFetch>): void {
    let unclaimed = this.#readableCount(loaded);
    for (const job of jobs) {
      if (this.#reading.has(loaded) || unclaimed <= 0) return;
      if (job.missingBytes > 0) continue;
      if (!job.isConfirming(loaded) && !this.#advanced.has(job)) {
        this.#advanced.add(job);
        this.#resume(job);
      }
      unclaimed -= this.#claim(job, loaded);
    }
  }

  /** Like `#offerRecords`. A woken fetch locks its records at once, unless it is a probe. */
  #offerKeys(loaded: LoadedPartition, jobs: ReadonlySet<PendingFetch>): void {
    let claimed = 0;
    for (const job of jobs) {
      if (!job.isWaiting) continue;
      if (checkOrder(this.#host, loaded) !== null) return;
      if (this.#scans.fill(loaded, claimed + 1) <= claimed) return;
      this.#resume(job);
      if (job.isProbe) claimed += this.#claim(job, loaded);
    }
  }

  /** Returns how many records a woken fetch is about to take, although it has not started a read. */
  #claim(job: PendingFetch, loaded: LoadedPartition): number {
    if (!job.isCompleted)
      return job.isConfirming(loaded) ? Math.max(1, job.call.request.maxRecords) : 0;
    if (!job.isProbe) return 0;
    // The client of a probe sends another fetch for the record, unless it has gone.
    this.#handOvers.set(loaded, this.#host.now + handOverMs);
    return 1;
  }

  /** Advances the fetches that have lost a partition. Returns false if there were none. */
  flush(): boolean {
    if (this.#outdated.size === 0) return false;
    const jobs = [...this.#outdated];
    this.#outdated.clear();
    for (const job of jobs) this.#resume(job);
    return true;
  }

  #readableCount({ state, rules, slot }: LoadedPartition): number {
    const { partitions } = this.#host;
    const end = rules.isReadCommitted
      ? partitions.transactions.lastStableOf(slot)
      : partitions.highWatermarkOf(slot);
    return state === null || state.isOrdered ? 0 : end - state.nextOffset(rules);
  }

  /** Wakes a waiting fetch. In any other state, it will see the change by itself. */
  #resume(job: PendingFetch): void {
    if (job.isWaiting) this.#enqueue(job);
  }

  /** Advances the fetch now or in a later tick. */
  #enqueue(job: PendingFetch): void {
    job.enter("queued");
    const { call, parts } = job;
    this.#host.work.run(ownerOf(call), call.connection, partitionCost * parts.length, () => {
      if (job.isCompleted) return;
      job.enter("running");
      this.#advance(job);
    });
  }

  /** A running fetch starts a read, waits or completes. `canRead` is false if a read just gave nothing. */
  #advance(job: PendingFetch, canRead = true): void {
    if (!this.#isAuthorized(job)) return this.#complete(job);
    if (job.deniedBytes > 0 && !this.#reserve(job, job.deniedBytes)) return;
    const { maxRecords } = job.call.request;
    const wanted = canRead ? Math.max(1, maxRecords) : 0;
    const { reads, ordered, isPending } = this.#planReads(job, wanted);
    if (job.isProbe && reads.length + ordered.length > 0) return this.#complete(job);
    if (ordered.length > 0) return this.#lockKeys(job, ordered);
    if (reads.length > 0) return this.#read(job, reads);
    const isOver = this.#host.now >= job.deadline && !isPending;
    if (isOver || this.#mustReroute(job)) return this.#complete(job);
    job.enter("awaiting-records");
    job.deadline = parkLongPoll(job.call, job.deadline, this.#host.now);
    const recheckAt = job.session.keepsLocks ? this.#host.now + recheckMs : Infinity;
    // A partition that has failed stays out of this fetch, and is tried again in the next.
    if (job.parts.some(({ code }) => code !== ErrorCode.NONE))
      job.deadline = Math.min(job.deadline, recheckAt);
    this.#deadlines.set(job, Math.min(job.deadline, recheckAt));
  }

  /**
   * Opens and confirms the partitions, and plans reads for about `recordCount` records. `isPending` means
   * that a confirmation or another fetch's read is in flight, so an empty response would be premature.
   * The partitions in `ordered` have records that need no read.
   */
  #planReads(job: PendingFetch, recordCount: number) {
    const reads: Read[] = [];
    const ordered: FetchedPartition[] = [];
    let isPending = false;
    let wanted = recordCount;
    for (const part of job.parts) {
      const loaded = this.#resolve(job, part);
      if (loaded === null) continue;
      const { source } = part;
      if (loaded.applyOrder()) {
        const readyCount = wanted > 0 ? this.#prepareKeys(part, loaded, wanted) : 0;
        wanted -= readyCount;
        // The save of the locks confirms the state too.
        if (readyCount > 0) ordered.push(part);
        else if (wanted > 0 && source.confirmation === "none" && !this.#canTrust(job, loaded))
          this.#confirm(job, source, loaded);
        const mayGetKeys = this.#mayGetKeys(loaded) && this.#host.now < job.roomDeadline;
        isPending ||= mayGetKeys || source.confirmation === "pending";
        continue;
      }
      const isBusy = this.#reading.has(loaded);
      const planned = wanted > 0 && !isBusy ? this.#plan(job, loaded, wanted) : null;
      if (source.confirmation === "none" && (planned !== null || !this.#canTrust(job, loaded)))
        this.#confirm(job, source, loaded);
      isPending ||= isBusy || source.confirmation === "pending";
      if (planned === null) continue;
      const reason = this.#host.oversized.recall(loaded.slot, planned.read.offset);
      if (reason !== null) {
        failOversized(part, planned.read.offset, reason);
        continue;
      }
      wanted -= planned.read.limit - planned.read.offset;
      if (source.confirmation === "done") reads.push({ ...planned, part, loaded });
    }
    return { reads, ordered, isPending };
  }

  /** Whether a read or the write of a dead letter is about to make further keys ready. */
  #mayGetKeys(loaded: LoadedPartition): boolean {
    const { state } = loaded;
    const isArchiving = state?.isOrdered === true && state.archivingCount > 0;
    return (
      this.#scans.isReading(loaded) || (isArchiving && !this.#deadLetters.failures.has(loaded))
    );
  }

  /** Returns how many records of an ordered partition can be locked now. */
  #prepareKeys(part: FetchedPartition, loaded: LoadedPartition, wanted: number): number {
    const rejection = checkOrder(this.#host, loaded);
    const readyCount = rejection === null ? this.#scans.fill(loaded, wanted) : 0;
    const failure = rejection ?? this.#scans.failureOf(loaded);
    if (readyCount === 0 && failure !== null)
      [part.code, part.message] = [failure.code, failure.message];
    return readyCount;
  }

  #lockKeys(job: PendingFetch, parts: readonly FetchedPartition[]): void {
    const delivery = new OrderedDelivery(this.#host, job, parts);
    job.delivery = delivery;
    if (!this.#reserve(job, delivery.bytes)) return job.cancelDelivery();
    job.enter("saving");
    delivery.whenStored(() => {
      job.enter("running");
      const { session, call } = job;
      const isWanted = !session.isClosed && session.connection === call.connection;
      const count = isWanted && this.#isAuthorized(job) ? delivery.finish() : 0;
      job.cancelDelivery();
      for (const part of parts) this.#count(job, part);
      if (count > 0 || !isWanted || job.isSuperseded) this.#complete(job);
      else this.#enqueue(job);
    });
  }

  /** Returns false if the fetch has no memory for `bytes` of records. It then waits, or has completed. */
  #reserve(job: PendingFetch, bytes: number): boolean {
    const { now } = this.#host;
    job.deniedBytes = job.call.reserveRecords?.(bytes) === false ? bytes : 0;
    if (job.deniedBytes === 0) return true;
    job.enter("awaiting-memory");
    if (now >= job.roomDeadline) this.#complete(job);
    else this.#deadlines.set(job, now + retryIntervalMs);
    return false;
  }

  /**
   * Whether a fetch may skip a partition without confirming its state. Every HTTP request is a session
   * of its own, so confirming all partitions of a large topic would take a round trip for each.
   */
  #canTrust({ parts }: PendingFetch, { state, confirmingSince }: LoadedPartition): boolean {
    const isRecent = this.#host.now - confirmingSince < trustMs;
    return parts.length > alwaysConfirmedMax && state !== null && isRecent;
  }

  /** A fetch can outlast its login and its ACL on the group. `#resolve` checks those on the topics. */
  #isAuthorized({ call, isLoggedIn, session }: PendingFetch): boolean {
    const { authorizer } = this.#host.image;
    if (!isLoggedIn()) return false;
    return !authorizer.isEnabled || authorizer.isAllowed(call, "Read", "Group", session.group);
  }

  /**
   * Whether the client has to change its request. Other errors wait, so that it does not spin. An HTTP
   * request backs off by itself, and would wait up to a minute without a partition that failed to load.
   */
  #mustReroute({ parts, session }: PendingFetch): boolean {
    return (
      parts.every(({ isRejected }) => isRejected) ||
      parts.some(
        ({ isRejected, code }) =>
          (isRejected || session.isTemporary) && code === ErrorCode.NOT_LEADER_OR_FOLLOWER,
      )
    );
  }

  /** Returns the partition's state, which may be loading, or null after an error or without memory. */
  #resolve(job: PendingFetch, part: FetchedPartition): LoadedPartition | null {
    const { source } = part;
    const { slot, code } = locate(this.#host, job.call, source);
    if (code !== ErrorCode.NONE) [part.code, part.isRejected] = [code, true];
    if (slot === undefined || part.code !== ErrorCode.NONE) return null;
    let { loaded } = source;
    if (loaded === null || loaded.isDropped) {
      if (loaded !== null && part.attempts >= attemptsMax) {
        part.code = loaded.dropCode;
        return null;
      }
      source.loaded = null;
      if (!this.#loaded.canOpen(job.session.group, slot, ownerOf(job.call))) return null;
      part.attempts += 1;
      loaded = this.#loaded.open(job.session.group, slot, ownerOf(job.call));
      [source.loaded, source.confirmation] = [loaded, "none"];
      if (loaded.isDropped) return this.#resolve(job, part);
    }
    loaded.usedAt = this.#host.now;
    if (!job.watched.has(loaded)) {
      job.watched.set(loaded, source);
      this.#waiters.set(loaded, (this.#waiters.get(loaded) ?? new Set<PendingFetch>()).add(job));
      this.#awaited.set(slot, (this.#awaited.get(slot) ?? new Set<LoadedPartition>()).add(loaded));
    }
    return loaded;
  }

  #confirm({ session }: PendingFetch, source: SessionPartition, loaded: LoadedPartition): void {
    session.unconfirmedCount += 1;
    source.confirmation = "pending";
    loaded.confirmingSince = this.#host.now;
    source.cancelConfirmation = loaded.sync((code) => {
      source.cancelConfirmation = null;
      session.unconfirmedCount -= 1;
      if (code === ErrorCode.NONE && source.loaded === loaded) source.confirmation = "done";
      // A fetch with records to read is woken by the partition. This ends one that has none.
      if (session.unconfirmedCount === 0) session.resumeFetch?.();
    });
  }

  /** Returns null if the partition has nothing to read now. */
  #plan(job: PendingFetch, loaded: LoadedPartition, wanted: number): Plan | null {
    const { partitions } = this.#host;
    const { state, rules, slot } = loaded;
    if (state === null || state.isOrdered) return null;
    // Locks take memory, so the members must first acknowledge the records that they hold.
    if (state.isMemoryShort && state.inFlightCount > 0) {
      this.#host.budgets.state.recordRejection(loaded.owner);
      return null;
    }
    const logStart = partitions.logStartOf(slot);
    if (state.startOffset < logStart) {
      const wasDirty = state.isDirty;
      state.trim(logStart);
      if (state.isDirty !== wasDirty) loaded.markChanged();
    }
    const from = state.nextOffset(rules);
    const highWatermark = partitions.highWatermarkOf(slot);
    if (from >= highWatermark) return null;
    const range = rules.isReadCommitted
      ? partitions.transactions.stableRange(slot, from, undefined, ownerOf(job.call))
      : { to: highWatermark, lastStable: highWatermark, aborted: [] };
    if (range === null || from >= range.to) return null;
    const estimate = (this.#bytesPerOffset.get(loaded) ?? firstReadBytes / wanted) * wanted;
    const bytes = Math.ceil(Math.max(1.125 * estimate, readBytesMin, job.call.request.minBytes));
    const read = {
      slot,
      offset: offset(from),
      limit: offset(range.to),
      bytesMax: Math.min(bytes, job.bytesMax),
      canDefer: job.parts.length > 1 && job.call.request.maxWaitMs > 0,
      skipsAborted: rules.isReadCommitted,
    };
    return { read, aborted: range.aborted, end: range.lastStable };
  }

  #read(job: PendingFetch, reads: readonly Read[]): void {
    job.enter("reading");
    job.missingBytes = 0;
    for (const { loaded } of reads) this.#reading.add(loaded);
    const onRead = (outcomes: readonly ReadOutcome[]): void => {
      for (const { loaded } of reads) {
        this.#reading.delete(loaded);
        loaded.markChanged();
      }
      if (job.isCompleted) return;
      job.enter("running");
      if (this.#isAuthorized(job)) this.#onRead(job, reads, this.#dropOversized(reads, outcomes));
      else this.#complete(job);
    };
    this.#host.partitions.reads.read(
      reads.map(({ read }) => read),
      job.bytesMax,
      onRead,
      job.call,
    );
  }

  /** Records that cannot be sent must not be acquired, or they would use up their deliveries. */
  #dropOversized(reads: readonly Read[], outcomes: readonly ReadOutcome[]): readonly ReadOutcome[] {
    return reads.map(({ part, read }, i) => {
      const outcome = elementAt(outcomes, i);
      const reason = this.#host.oversized.detect(read.slot, read.offset, outcome.records);
      if (reason === null) return outcome;
      failOversized(part, read.offset, reason);
      return { ...outcome, records: noBytes, nextOffset: read.offset };
    });
  }

  #onRead(job: PendingFetch, reads: readonly Read[], outcomes: readonly ReadOutcome[]): void {
    const { now, partitions } = this.#host;
    const { minBytes, shareAcquireMode } = job.call.request;
    const total = outcomes.reduce((sum, { records }) => sum + records.byteLength, 0);
    const isAll = reads.every(({ end }, i) => elementAt(outcomes, i).nextOffset >= end);
    if (isAll && total < Math.min(minBytes, job.bytesMax) && now < job.deadline) {
      job.missingBytes += Math.min(minBytes, job.bytesMax) - total;
      return this.#continue(job);
    }
    if (!this.#reserve(job, total)) return;
    const isExact =
      shareAcquireMode === AcquireMode.recordLimit ||
      reads.some(({ loaded }) => loaded.rules.isExact);
    const delivery = deliveryOf(this.#host, job, isExact);
    let room = job.bytesMax;
    for (const [i, planned] of reads.entries()) {
      const { part, loaded, read } = planned;
      const { slot } = read;
      const outcome = elementAt(outcomes, i);
      const bytes = outcome.records.byteLength;
      if (loaded.state === null || loaded.state.isOrdered || loaded.rules.isOrdered) continue;
      // The ACL on the topic may have changed during the read.
      if (locate(this.#host, job.call, part.source).code !== ErrorCode.NONE) continue;
      if (outcome.status !== "ok" && read.offset >= partitions.logStartOf(slot))
        part.code =
          outcome.status === "corrupt" ? ErrorCode.CORRUPT_MESSAGE : ErrorCode.KAFKA_STORAGE_ERROR;
      // Only the first batch may exceed max_bytes (KIP-74).
      if (bytes === 0 || (bytes > room && delivery.count > 0)) continue;
      this.#bytesPerOffset.set(loaded, bytesPerOffset(outcome));
      part.acquisition = acquireRead(loaded.state, planned, outcome, delivery, loaded.rules, now);
      // The first of several members that start together is assigned every partition, and would leave
      // the others nothing. So a session begins with one partition, as it usually does in Kafka.
      const isFirst = job.session.acquiredIn.size === 0 && !job.session.isTemporary;
      if (isFirst && part.acquisition.ranges.length > 0) delivery.room = 0;
      room -= part.acquisition.records.byteLength;
      this.#count(job, part);
    }
    job.skipCost += 100 + job.parts.length;
    if (delivery.count > 0 || job.skipCost > skipCostMax) return this.#complete(job);
    // An empty read was deferred or had no memory. The next is started by a wake-up or the next fetch.
    const isEmpty = outcomes.every(({ status, records }) => status === "ok" && !records.byteLength);
    if (isEmpty) job.missingBytes += 1;
    this.#continue(job);
  }

  /** Records what the fetch delivers from a partition. */
  #count({ session }: PendingFetch, { acquisition, source: { loaded } }: FetchedPartition): void {
    if (acquisition === null || acquisition.ranges.length === 0 || loaded === null) return;
    session.acquiredIn.add(loaded.slot);
    this.#host.topicCounts.addFetched(loaded.slot, acquisition.records.byteLength);
    for (const { firstOffset, lastOffset, deliveryCount } of acquisition.ranges) {
      this.stats.delivered += lastOffset + 1 - firstOffset;
      if (deliveryCount > 1) this.stats.redelivered += lastOffset + 1 - firstOffset;
    }
  }

  /** Follows a read that delivered nothing. */
  #continue(job: PendingFetch): void {
    if (job.missingBytes > 0) this.#advance(job, false);
    else this.#enqueue(job);
  }

  #complete(job: PendingFetch): void {
    if (!job.isSuperseded) job.session.cancelFetch = job.session.resumeFetch = null;
    job.cancelDelivery();
    this.#deadlines.cancel(job);
    removeFrom(this.#byConnection, job.call.connection, job);
    for (const loaded of job.watched.keys()) {
      removeFrom(this.#waiters, loaded, job);
      if (!this.#waiters.has(loaded)) removeFrom(this.#awaited, loaded.slot, loaded);
    }
    job.respond();
  }
}

function failOversized(part: FetchedPartition, at: number, reason: string): void {
  part.code = oversizedErrorCode;
  part.message = `offset ${at} cannot be read: ${reason}`;
}

function bytesPerOffset({ records, nextOffset }: ReadOutcome): number {
  return records.byteLength / Math.max(1, nextOffset - batchBaseOffset(viewOf(records), 0));
}
