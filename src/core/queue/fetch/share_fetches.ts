// Share fetches in flight. Every fetch takes the same steps, whichever selectors its partitions have:
//
//   collect offers -> read, unless the records are cached -> lock -> save, if the locks are stored -> respond
//
// A fetch completes as soon as it has acquired anything. Without an offer, it waits in waiters.ts. It leaves
// out the partitions that its owner has no memory for. pending_fetch.ts lists its states.
//
// A fetch uses a partition's state only after the coordinator has confirmed it to that session. A group
// is reset only while it has no members, so no session acquires from a state that was reset.

import type { ShareFetchRequest } from "../../../../proto/kafka/78_share_fetch.ts";
import { elementAt, noBytes } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call, ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { parkLongPoll } from "../../../contracts/host/parked_requests.ts";
import { AcquireMode } from "../../../contracts/log/share.ts";
import { fetchBytesMax, retryIntervalMs } from "../../../limits/limits.ts";
import { partitionCost } from "../../../limits/work_queue.ts";
import { Delivery } from "../select/selector.ts";
import { type Acquisition, type Failure, type Offer, oversized } from "../select/supplier.ts";
import { locate, type ShareHost } from "../share_host.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import { type LoadedPartitions, removeFrom } from "../store/loaded_partitions.ts";
import type { SuspectTurns } from "../suspect_turns.ts";
import { type FetchDone, type FetchedPartition, PendingFetch } from "./pending_fetch.ts";
import type { SessionPartition, ShareSession } from "./share_sessions.ts";
import { UnsentLocks } from "./unsent_locks.ts";
import { Waiters } from "./waiters.ts";

interface Offered {
  readonly part: FetchedPartition;
  readonly loaded: LoadedPartition;
  readonly offer: Offer;
}

type Read = Offered & { readonly read: NonNullable<Offer["read"]> };

/** A state that was reset is loaded again once. */
const attemptsMax = 2;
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
  readonly waiters: Waiters;
  readonly #host: ShareHost;
  readonly #loaded: LoadedPartitions;
  readonly #turns: SuspectTurns;
  readonly #deadlines = new Deadlines<PendingFetch>();
  readonly #byConnection = new Map<number, Set<PendingFetch>>();
  /** Advancing a fetch visits all its partitions, and thousands can be dropped in one step. */
  readonly #outdated = new Set<PendingFetch>();
  readonly #bytesMax: number;

  constructor(host: ShareHost, loaded: LoadedPartitions, turns: SuspectTurns) {
    this.#host = host;
    this.#loaded = loaded;
    this.#turns = turns;
    this.waiters = new Waiters(host, (job) => this.#resume(job));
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
      if (job.unsent === null || session.isClosed) this.#complete(job);
    };
    session.resumeFetch = () => this.#resume(job);
    const jobs = this.#byConnection.get(call.connection) ?? new Set();
    this.#byConnection.set(call.connection, jobs.add(job));
    if (session.isClosed || job.bytesMax <= 0) this.#complete(job);
    else this.#advance(job);
  }

  tick(): void {
    this.#deadlines.advance(this.#host.now, (job) => this.#resume(job));
    this.waiters.tick();
  }

  onConnectionClosed(connection: number): void {
    for (const job of this.#byConnection.get(connection) ?? []) this.#complete(job);
  }

  /** Wakes the fetches that the partition's change concerns. */
  onChange(loaded: LoadedPartition): void {
    if (!loaded.isDropped) return this.waiters.wake(loaded);
    // The last pending load resumes a fetch anyway.
    const isUrgent = loaded.dropCode === ErrorCode.NOT_LEADER_OR_FOLLOWER;
    for (const job of this.waiters.drop(loaded))
      if (isUrgent || job.session.unconfirmedCount === 0) this.#outdated.add(job);
  }

  /** Advances the fetches that have lost a partition. Returns false if there were none. */
  flush(): boolean {
    if (this.#outdated.size === 0) return false;
    const jobs = [...this.#outdated];
    this.#outdated.clear();
    for (const job of jobs) this.#resume(job);
    return true;
  }

  /** Wakes a waiting fetch. In any other state, it will see the change by itself. */
  #resume(job: PendingFetch): void {
    if (job.isWaiting) this.#enqueue(job);
  }

  /** Advances the fetch now or in a later tick. */
  #enqueue(job: PendingFetch): void {
    job.enter("queued");
    const { call, parts } = job;
    this.#host.work.run(job.owner, call.connection, partitionCost * parts.length, () => {
      if (job.isCompleted) return;
      job.enter("running");
      this.#advance(job);
    });
  }

  /** A running fetch starts a read or a save, waits or completes. `canRead` is false if a read just gave nothing. */
  #advance(job: PendingFetch, canRead = true): void {
    if (!this.#isAuthorized(job)) return this.#complete(job);
    if (job.deniedBytes > 0 && !this.#reserve(job, job.deniedBytes)) return;
    const { maxRecords } = job.call.request;
    const wanted = canRead ? Math.max(1, maxRecords) : 0;
    const { cached, reads, isPending } = this.#collectOffers(job, wanted);
    const first = cached[0] ?? reads[0];
    if (job.isProbe && first !== undefined) {
      this.waiters.promise(first.loaded);
      return this.#complete(job);
    }
    // Cached records wait for a save, and the records of a read might not.
    if (cached.length > 0) return this.#lock(job, cached, []);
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
   * Opens and confirms the partitions, and collects offers for about `recordCount` records. `isPending`
   * means that something is in flight that may yield records, so an empty response would be premature.
   */
  #collectOffers(job: PendingFetch, recordCount: number) {
    const cached: Offered[] = [];
    const reads: Read[] = [];
    const mayWait = this.#host.now < job.roomDeadline;
    let isPending = false;
    let wanted = recordCount;
    for (const part of job.parts) {
      const loaded = this.#resolve(job, part);
      if (loaded === null) continue;
      const { source } = part;
      const supplier = loaded.currentSupplier();
      const isBusy = this.waiters.reading.has(loaded);
      const result = wanted > 0 && !isBusy ? (supplier?.offer(job, wanted) ?? null) : null;
      if (result?.kind === "failure") fail(part, result);
      const offer = result?.kind === "offer" ? result : null;
      if (source.confirmation === "none" && this.#mustConfirm(job, loaded, offer !== null, wanted))
        this.#confirm(job, source, loaded);
      isPending ||= isBusy || source.confirmation === "pending";
      isPending ||=
        mayWait &&
        result === null &&
        (supplier?.isPending === true || this.#turns.isPending(loaded));
      if (offer === null) continue;
      wanted -= offer.count;
      if (!loaded.storesLocks && source.confirmation !== "done") continue;
      if (offer.read === null) cached.push({ part, loaded, offer });
      else reads.push({ part, loaded, offer, read: offer.read });
    }
    return { cached, reads, isPending };
  }

  #mustConfirm(
    job: PendingFetch,
    loaded: LoadedPartition,
    hasOffer: boolean,
    wanted: number,
  ): boolean {
    // The save of stored locks confirms the state too.
    if (loaded.storesLocks) return !hasOffer && wanted > 0 && !this.#canTrust(job, loaded);
    return hasOffer || !this.#canTrust(job, loaded);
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
      if (!this.#loaded.canOpen(job.session.group, slot, job.owner)) return null;
      part.attempts += 1;
      loaded = this.#loaded.open(job.session.group, slot, job.owner);
      [source.loaded, source.confirmation] = [loaded, "none"];
      if (loaded.isDropped) return this.#resolve(job, part);
    }
    loaded.usedAt = this.#host.now;
    if (job.session.isTemporary) loaded.httpWorkerSeenAt = loaded.usedAt;
    if (!job.watched.has(loaded)) {
      job.watched.set(loaded, source);
      this.waiters.add(job, loaded);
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

  #read(job: PendingFetch, reads: readonly Read[]): void {
    const { reading } = this.waiters;
    job.enter("reading");
    job.missingBytes = 0;
    for (const { loaded } of reads) {
      assert(!reading.has(loaded), "a partition has one read in flight");
      reading.add(loaded);
    }
    const onRead = (outcomes: readonly ReadOutcome[]): void => {
      for (const { loaded } of reads) {
        reading.delete(loaded);
        loaded.markChanged();
      }
      if (job.isCompleted) return;
      job.enter("running");
      if (!this.#isAuthorized(job)) return this.#complete(job);
      this.#onRead(
        job,
        reads,
        reads.map((read, i) => this.#checkRead(job, read, elementAt(outcomes, i))),
      );
    };
    const parts = reads.map(({ read }) => read.part);
    this.#host.partitions.reads.read(parts, job.bytesMax, onRead, job.call);
  }

  /** Removes the records that cannot be sent. If they were acquired, they would use up their deliveries. */
  #checkRead(job: PendingFetch, { part, loaded, read }: Read, outcome: ReadOutcome): ReadOutcome {
    const { slot, offset } = read.part;
    const empty = { ...outcome, records: noBytes, nextOffset: offset };
    // The ACL on the topic may have changed during the read.
    if (loaded.isDropped || locate(this.#host, job.call, part.source).code !== ErrorCode.NONE)
      return { ...empty, status: "failed" };
    if (outcome.status !== "ok" && offset >= this.#host.partitions.logStartOf(slot))
      part.code =
        outcome.status === "corrupt" ? ErrorCode.CORRUPT_MESSAGE : ErrorCode.KAFKA_STORAGE_ERROR;
    const failure = oversized(offset, this.#host.oversized.detect(slot, offset, outcome.records));
    if (failure !== null) fail(part, failure);
    return failure === null ? outcome : empty;
  }

  #onRead(job: PendingFetch, reads: readonly Read[], outcomes: readonly ReadOutcome[]): void {
    const total = outcomes.reduce((sum, { records }) => sum + records.byteLength, 0);
    const missingBytes = Math.min(job.minBytes, job.bytesMax) - total;
    const isAll = reads.every(({ read }, i) => elementAt(outcomes, i).nextOffset >= read.end);
    if (isAll && missingBytes > 0 && this.#host.now < job.deadline) {
      job.missingBytes += missingBytes;
      this.#continue(job);
    } else if (this.#reserve(job, total)) this.#lock(job, reads, outcomes);
  }

  /** `outcomes` has the read of each offer, or is empty if their records are cached. */
  #lock(job: PendingFetch, offers: readonly Offered[], outcomes: readonly ReadOutcome[]): void {
    const { session, call } = job;
    const { maxRecords, shareAcquireMode, confirmsStarts } = call.request;
    const { rules } = elementAt(offers, 0).loaded;
    const isExact = shareAcquireMode === AcquireMode.recordLimit || rules.isExact;
    const delivery = new Delivery(
      session.member,
      maxRecords,
      isExact,
      confirmsStarts && rules.canRenew,
    );
    let unsent: UnsentLocks<FetchedPartition> | null = null;
    let room = job.bytesMax;
    for (const [i, { part, loaded, offer }] of offers.entries()) {
      const locked = offer.lock(delivery, room, outcomes[i] ?? null);
      if (locked === null) continue;
      room -= locked.records.byteLength;
      if (locked.unsent !== null) {
        (unsent ??= new UnsentLocks()).add({
          part,
          loaded,
          acquisition: locked,
          locks: locked.unsent,
        });
        continue;
      }
      // The first of several members that start together is assigned every partition, and would leave
      // the others nothing. So a session begins with one partition, as it usually does in Kafka.
      if (session.acquiredIn.size === 0 && !session.isTemporary) delivery.room = 0;
      this.#deliver(job, part, loaded, locked);
    }
    if (unsent !== null) return this.#save(job, unsent);
    job.skipCost += 100 + job.parts.length;
    if (delivery.count > 0 || job.skipCost > skipCostMax) return this.#complete(job);
    // An empty read was deferred or had no memory. The next is started by a wake-up or the next fetch.
    const isEmpty = outcomes.every(({ status, records }) => status === "ok" && !records.byteLength);
    if (isEmpty && outcomes.length > 0) job.missingBytes += 1;
    this.#continue(job);
  }

  #save(job: PendingFetch, unsent: UnsentLocks<FetchedPartition>): void {
    const { session, call } = job;
    assert(
      job.parts.every(({ acquisition }) => acquisition === null),
      "no read waits for a save",
    );
    job.unsent = unsent;
    if (!this.#reserve(job, unsent.bytes)) return job.cancelUnsent();
    job.enter("saving");
    // The ACL on the topic may have changed. A new leader has the locks, so that change does no harm.
    const isAllowed = ({ source }: FetchedPartition): boolean => {
      const { code } = locate(this.#host, call, source);
      return code === ErrorCode.NONE || code === ErrorCode.NOT_LEADER_OR_FOLLOWER;
    };
    unsent.whenStored(() => {
      job.enter("running");
      const isWanted = !session.isClosed && session.connection === call.connection;
      const sent = isWanted && this.#isAuthorized(job) ? unsent.send(isAllowed) : [];
      job.cancelUnsent();
      for (const { part, loaded, acquisition } of sent)
        this.#deliver(job, part, loaded, acquisition);
      if (sent.length > 0 || !isWanted || job.isSuperseded) this.#complete(job);
      else this.#enqueue(job);
    });
  }

  /** Adds the records to the response. */
  #deliver(
    job: PendingFetch,
    part: FetchedPartition,
    loaded: LoadedPartition,
    acquisition: Acquisition,
  ): void {
    assert(part.acquisition === null, "a response has one delivery of a partition");
    assert(acquisition.ranges.length > 0, "a delivery has a record");
    part.acquisition = acquisition;
    job.session.acquiredIn.add(loaded.slot);
    this.#host.topicCounts.addFetched(loaded.slot, acquisition.records.byteLength);
    for (const { firstOffset, lastOffset, deliveryCount } of acquisition.ranges) {
      const count = lastOffset + 1 - firstOffset;
      this.stats.delivered += count;
      if (deliveryCount > 1) this.stats.redelivered += count;
      this.waiters.onDelivered(loaded, count);
    }
  }

  /** Follows a read that delivered nothing. */
  #continue(job: PendingFetch): void {
    if (job.missingBytes > 0) this.#advance(job, false);
    else this.#enqueue(job);
  }

  #complete(job: PendingFetch): void {
    if (!job.isSuperseded) job.session.cancelFetch = job.session.resumeFetch = null;
    job.cancelUnsent();
    this.#deadlines.cancel(job);
    removeFrom(this.#byConnection, job.call.connection, job);
    this.waiters.remove(job);
    job.respond();
  }
}

function fail(part: FetchedPartition, { code, message }: Failure): void {
  [part.code, part.message] = [code, message];
}
