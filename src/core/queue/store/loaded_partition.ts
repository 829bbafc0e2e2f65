// One share group's state in one partition that this node leads, and its link to the group's
// coordinator, which stores it (ADR 91).
//
// Changes apply at once, and whatever depends on them waits in `sync`. One request to the coordinator
// is in flight, and the changes made meanwhile share the next. If a request fails, the state is dropped
// with its locks, and is loaded again for the next fetch or for its dead letters.
//
// A leader that steps down drops the state too, but hands its locks to the next leader in a last save
// (ADR 234).

import type { ShareMessage } from "../../../../proto/records/share_messages.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { isCoordinatorUnavailable } from "../../../base/retriable.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import {
  anyStateId,
  coveredEnd,
  type DeliveryState,
  packRuns,
  runsOf,
  type StoredLock,
  truncateState,
} from "../../../contracts/log/share.ts";
import { batchEndOffset } from "../../../wire/batch.ts";
import { noBytes, viewOf } from "../../../base/arrays.ts";
import { findRecord } from "../../../wire/records.ts";
import { isRejected } from "../../../wire/rejection.ts";
import { shareEnvelope } from "../../coordinator/groups.ts";
import type { ShareRules } from "../../metadata/metadata.ts";
import type { StoredPage } from "./backoff_page.ts";
import { Backoffs } from "./backoffs.ts";
import { isBackedUp, ResultWriter } from "./result_writer.ts";
import type { AwaitedResults } from "../select/tracked_jobs.ts";
import { logPartition } from "../../partition/partition.ts";
import { isLastSuspect } from "../attempt.ts";
import { type Selector, selectorKindOf, storesLocks } from "../select/selector.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import { select } from "../select/selectors.ts";
import type { Supplier, Supplies } from "../select/supplier.ts";
import { resendMs, type ShareHost, timeoutMs } from "../share_host.ts";

type Response = Omit<
  ShareMessage<"share-state">,
  "kind" | "request" | "configsIndex" | "isPending"
>;
/** The fields that loads and saves have in common. */
type Header = Omit<ShareMessage<"share-load">, "kind" | "bootId" | "awaitsLastSave">;
type Changes = Pick<ShareMessage<"share-save">, "state" | "pages" | "acceptedCount">;

const noChanges: Changes = { state: null, pages: [], acceptedCount: -1 };

const noConnection = -1;
/** The cost of a load or save, including the coordinator's work if that is on this node. */
const requestCost = 200;
/** Before a request is sent again to a coordinator that is loading or busy. */
const retryBackoffMs = 100;
/** How long a load waits for the last save of the previous leader, which may be frozen or cut off. */
const lastSaveWaitMs = 3000;

/** A request to the coordinator that follows an HTTP worker's within this time was made for that worker. */
const httpWorkerMs = 2000;

function latestOf(pages: readonly StoredPage[]): StoredPage[] {
  return [...new Map(pages.map((page) => [page.id, page])).values()];
}

export class LoadedPartition {
  readonly group: string;
  readonly slot: Slot;
  /** The client whose request loaded it, which is charged for its memory. */
  readonly owner: string;
  /** Null until it is loaded, and after it is dropped. */
  state: Selector | null = null;
  /** The error for clients once it is dropped, and NONE until then. */
  dropCode: number = ErrorCode.NONE;
  /** It was dropped because the coordinator has no such state. */
  isMissing = false;
  /** When a request last used it, in monotonic ms. */
  usedAt: number;
  /** When a fetch last had the coordinator confirm it, in monotonic ms. */
  confirmingSince = -Infinity;
  /** When an HTTP worker last used it, in monotonic ms. */
  httpWorkerSeenAt = -Infinity;
  /** The jobs that workers have accepted since the last save. */
  acceptedCount = 0;
  readonly #host: ShareHost;
  readonly #supplies: Supplies;
  /** Set together with `state`. */
  #supplier: Supplier | null = null;
  readonly #onChange: (partition: LoadedPartition) => void;
  #rules: { readonly index: number; readonly value: ShareRules } | null = null;
  /** From the load. The epoch stays the same when this node bumps it. */
  #leaderEpoch = -1;
  /** Empty until the load, unless the coordinator has named the state to load. */
  #stateId: string;
  /** Wait for the request in flight, which is null if there is none, and for the one after it. */
  #saving: Set<(code: number) => void> | null = null;
  #waiting = new Set<(code: number) => void>();
  /** What the save in flight carries. */
  #savingChanges = noChanges;
  /** While that save is not sent yet, because its large results have no addresses. */
  #awaited: AwaitedResults | null = null;
  /** Null until the partition is tracked. */
  #results: ResultWriter | null = null;
  /** The pages of an earlier selector, which the next save removes. */
  #stalePageIds: readonly number[] = [];
  /** When the coordinator first made the load wait for the previous leader, in monotonic ms. */
  #awaitingSince = Infinity;
  /** Stays set if a wait is canceled, so that the next fetch can trust the state. */
  #needsSync = false;
  /** The request in flight, which would keep a dropped partition in memory. */
  #inFlight: { end(): void } | null = null;

  /** `onChange` must lead to a call of `flush` before the step ends. */
  constructor(
    supplies: Supplies,
    key: { readonly slot: Slot } & Omit<ShareMessage<"share-resume">, "kind">,
    onChange: (partition: LoadedPartition) => void,
  ) {
    const { host } = supplies;
    this.#host = host;
    this.#supplies = supplies;
    this.group = key.group;
    this.slot = key.slot;
    this.owner = key.owner;
    this.#stateId = key.stateId;
    this.usedAt = host.now;
    this.#onChange = onChange;
  }

  get isDropped(): boolean {
    return this.dropCode !== ErrorCode.NONE;
  }

  get rules(): ShareRules {
    const { index, configs } = this.#host.image;
    if (this.#rules?.index !== index)
      this.#rules = { index, value: configs.shareRules(this.group) };
    return this.#rules.value;
  }

  /** Whether dropping it would lose nothing. */
  get isIdle(): boolean {
    const { state } = this;
    if (state === null || state.isDirty || this.#saving !== null) return false;
    return state.nextDeadline === Infinity && state.archivingCount === 0;
  }

  /** Whether its selector stores locks, or the one that it is about to switch to. */
  get storesLocks(): boolean {
    return (
      storesLocks(selectorKindOf(this.rules), this.rules) ||
      (this.state !== null && storesLocks(this.state.kind, this.rules))
    );
  }

  /** Whether it is tracked, or is meant to be. It must then see every commit. */
  get isTracked(): boolean {
    return this.rules.isTracked || this.state?.kind === "tracked";
  }

  /** When a failed write of results is repeated, in monotonic ms, or Infinity. */
  get retryAt(): number {
    return this.state?.tracked ? (this.#results?.retryAt ?? Infinity) : Infinity;
  }

  /** Null while the queue is paused, or cannot store the results of further jobs. */
  currentSupplier(): Supplier | null {
    this.#switch();
    const tracked = this.state?.tracked;
    return this.rules.isPaused || (tracked && isBackedUp(tracked.outcomes)) ? null : this.#supplier;
  }

  /** Does the work that no fetch asks for. */
  advance(): void {
    this.#switch();
    this.#supplier?.advance?.();
  }

  /** Replaces the selector, if the group's configs select another and that is safe now. */
  #switch(): void {
    const { state } = this;
    if (state === null || state.kind === selectorKindOf(this.rules)) return;
    const stored = state.canSwitch ? state.toStored() : this.#supplier?.handOver?.();
    if (!stored) return;
    const selector = this.#select({ ...stored, errors: state.storedErrors() }, state.backoffs, []);
    assert(selector.kind !== state.kind, "a stored state can switch if its selector can");
    selector.isDirty = true;
    this.markChanged();
  }

  #select(stored: DeliveryState, backoffs: Backoffs, pages: readonly StoredPage[]): Selector {
    this.#supplier?.close();
    backoffs.onDue = null;
    const [selector, supplier] = select(this.#supplies, this, stored, backoffs, pages);
    if (selector.kind !== "tracked" || !stored.tracked) {
      const loaded = pages.map(({ id }) => id).filter((id) => id < 0);
      this.#stalePageIds = [...this.#stalePageIds, ...loaded, ...(this.state?.pageIds ?? [])];
    }
    selector.loadErrors(stored);
    [this.state, this.#supplier] = [selector, supplier];
    return selector;
  }

  /** Call after changing `state`. */
  markChanged(): void {
    this.#onChange(this);
  }

  /**
   * Calls `done` with NONE once the state is loaded, its changes so far are stored, and the coordinator
   * has confirmed that it was not reset. Otherwise calls it with `dropCode`. Returns the function that
   * cancels the wait, because a load can take many seconds.
   */
  sync(done: (code: number) => void): () => void {
    assert(!this.isDropped, "a dropped partition is not used");
    // A caller may pass the same function twice.
    const waiter = (code: number): void => done(code);
    const waiting = this.#waiting.add(waiter);
    this.#needsSync = true;
    this.markChanged();
    return () => void waiting.delete(waiter);
  }

  load(): void {
    const onLoaded = (code: number): void => {
      if (code !== ErrorCode.NONE) this.drop(code);
      this.markChanged();
    };
    run(this.#load(), onLoaded, () => (this.isDropped ? this.dropCode : undefined));
  }

  /** Call before `flush`. */
  moveResults(): void {
    const outcomes = this.state?.tracked?.outcomes;
    if (outcomes === undefined) return;
    this.#results ??= new ResultWriter(this.#host, this, (hasMoved) => {
      // A save that waits for the addresses stores them itself.
      if (hasMoved && this.state !== null && this.#awaited === null) this.state.isDirty = true;
      this.markChanged();
    });
    this.#results.advance(outcomes);
  }

  /** Starts the next save if one is needed. */
  flush(): void {
    const { state } = this;
    const outcomes = state?.tracked?.outcomes;
    const isMoving = outcomes?.resultFlow === "moving";
    if (this.#awaited !== null && (!isMoving || this.#awaited.isStored())) {
      const pages = this.#awaited.withAddresses(this.#savingChanges.pages);
      this.#savingChanges = { ...this.#savingChanges, pages };
      this.#awaited = null;
      this.#save();
    }
    if (state === null || this.#saving !== null) return;
    if (!state.isDirty && !this.#needsSync) return;
    this.#savingChanges = state.isDirty
      ? this.#encode(state, this.#locksOf(state, null))
      : noChanges;
    if (state.isDirty && isMoving && outcomes.held.largeCount > 0)
      this.#awaited = outcomes.held.awaitLarge();
    state.isDirty = false;
    [this.#saving, this.#waiting, this.#needsSync] = [this.#waiting, new Set(), false];
    if (this.#awaited === null) this.#save();
  }

  #save(): void {
    const { bootId } = this.#host.settings;
    const save = { kind: "share-save", ...this.#savingChanges, isLast: false, bootId } as const;
    const saving = this.#saving ?? [];
    this.#request(
      (header) => ({ ...header, ...save }),
      ({ code }) => {
        if (code !== ErrorCode.NONE) return this.drop(this.#failureOf(code));
        [this.#saving, this.#savingChanges] = [null, noChanges];
        this.markChanged();
        for (const done of saving) done(code);
      },
    );
  }

  /** A queue that repeats no job stores all of its locks with each save. */
  #locksOf(state: Selector, isKept: ((holder: string) => boolean) | null): readonly StoredLock[] {
    if (!this.rules.repeatsAfterCrash) return state.locksOf(() => true);
    return isKept === null ? [] : state.locksOf(isKept);
  }

  #encode(state: Selector, locks: readonly StoredLock[]): Changes {
    const { now, partitions, image } = this.#host;
    const { backoffs } = state;
    const errors = state.storedErrors();
    const stored = {
      ordered: null,
      tracked: null,
      ...state.toStored(),
      logEpoch: partitions.epochOf(this.slot),
      locks,
      errors: image.featureLevel >= release11Level ? errors : [],
    };
    const summary = { count: backoffs.size, end: backoffs.endOffset };
    const changed = state.takePages(now, partitions.clock.stamp);
    const removed = this.#stalePageIds.map((id) => ({ id, bytes: noBytes }));
    this.#stalePageIds = [];
    const { acceptedCount } = this;
    this.acceptedCount = 0;
    return {
      acceptedCount,
      state: { ...stored, runs: [], packedRuns: packRuns(stored.runs), backoffs: summary },
      pages: removed.length === 0 ? changed : latestOf([...removed, ...changed]),
    };
  }

  /**
   * Drops the state after sending a last save, which has the locks of the holders that `isKept` selects.
   * The callers that wait in `sync` get the outcome of that save, and then `done` is called.
   */
  retire(isKept: (holder: string) => boolean, done: () => void): void {
    const { state } = this;
    if (this.#leaderEpoch < 0) {
      this.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
      return done();
    }
    const locks = state === null ? [] : this.#locksOf(state, isKept);
    // This save can overtake the one in flight, so it repeats that one's pages.
    const earlier = this.#savingChanges;
    const isSaved = state === null || (!state.isDirty && !earlier.state && locks.length === 0);
    const changes = isSaved ? noChanges : this.#encode(state, locks);
    const save = {
      kind: "share-save",
      ...changes,
      pages: latestOf([...earlier.pages, ...changes.pages]),
      isLast: true,
      bootId: 0,
    } as const;
    const waiting = state === null ? [] : this.#takeWaiting();
    if (state === null) this.#stateId = anyStateId;
    this.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    this.#request(
      (header) => ({ ...header, ...save }),
      ({ code }) => {
        for (const each of waiting) each(code === ErrorCode.NONE ? code : this.dropCode);
        done();
      },
    );
  }

  #takeWaiting(): ((code: number) => void)[] {
    const waiting = [...(this.#saving ?? []), ...this.#waiting];
    [this.#saving, this.#waiting] = [null, new Set()];
    return waiting;
  }

  drop(code: number): void {
    if (this.isDropped) return;
    const waiting = this.#takeWaiting();
    [this.dropCode, this.state, this.#savingChanges] = [code, null, noChanges];
    this.#supplier?.close();
    this.#supplier = null;
    this.#awaited = null;
    this.#endRequest();
    this.#host.work.cancel(this);
    this.markChanged();
    for (const done of waiting) done(code);
  }

  *#load(): Steps<number> {
    const { partitions, groups, image } = this.#host;
    const { slot } = this;
    const opened = yield* waitFor<number>((done) => partitions.whenOpen(slot, done));
    if (opened !== ErrorCode.NONE) return opened;
    this.#leaderEpoch = partitions.epochOf(slot);
    yield* waitFor<number>((done) => groups.whenTopicExists(done));
    const { bootId } = this.#host.settings;
    const { code, stateId, state, pages } = yield* waitFor<Response>((done) =>
      this.#request((header) => {
        const awaitsLastSave = this.#host.now < this.#awaitingSince + lastSaveWaitMs;
        return { ...header, kind: "share-load", bootId, awaitsLastSave };
      }, done),
    );
    this.isMissing = code === ErrorCode.FENCED_STATE_EPOCH;
    if (state === null) return this.#failureOf(code);
    this.#stateId = stateId;
    // The pages are views of the response, and the search for the start offset can take several steps.
    const copies = pages.map(({ id, bytes }) => ({ id, bytes: new Uint8Array(bytes) }));
    const startOffset = state.startOffset < 0 ? yield* this.#findStart() : state.startOffset;
    if (startOffset === null) return ErrorCode.KAFKA_STORAGE_ERROR;
    // An unclean election, a loss of unsynced data or a recovery can end an epoch below the state.
    const logEnd = partitions.highWatermarkOf(slot);
    const epochEnd = image.epochEnd(slot, state.logEpoch, logEnd).end;
    const end = epochEnd < 0 ? logEnd : epochEnd;
    const initial = truncateState({ ...state, startOffset, runs: runsOf(state) }, end);
    const { now } = this.#host;
    const from = initial.startOffset;
    const to = coveredEnd(initial);
    const own = copies.filter(({ id }) => id >= 0);
    const backoffs = Backoffs.load(own, from, to, now, partitions.clock.time, (entry) =>
      isLastSuspect(entry, this.rules),
    );
    this.#select(initial, backoffs, copies).isDirty ||= state.logEpoch !== partitions.epochOf(slot);
    return ErrorCode.NONE;
  }

  /** Applies share.auto.offset.reset. Returns null if the log cannot be searched now. */
  *#findStart(): Steps<number | null> {
    const { partitions, wall } = this.#host;
    const { slot, rules } = this;
    const end = partitions.highWatermarkOf(slot);
    let from = partitions.logStartOf(slot);
    if (typeof rules.offsetReset === "string") return rules.offsetReset === "latest" ? end : from;
    // The later of two clocks that disagree would skip jobs.
    const time = Math.max(0, (partitions.clock.time || wall) - rules.offsetReset);
    while (from < end) {
      const outcome = yield* waitFor<ReadOutcome | null>((done) =>
        this.#lookUp(time, from, end, done),
      );
      if (outcome?.status !== "ok") return null;
      const { records } = outcome;
      if (records.byteLength === 0) break;
      const found = findRecord(records, "timestamp", time, from);
      if (found !== null) return isRejected(found) ? null : found.offset;
      from = offset(batchEndOffset(viewOf(records), 0));
    }
    return end;
  }

  /** Waits in the owner's window. Other clients may wait for the load too, so a disconnect keeps it. */
  #lookUp(
    time: number,
    from: Offset,
    end: Offset,
    done: (found: ReadOutcome | null) => void,
  ): void {
    const { clientLookups, partitions } = this.#host;
    clientLookups.addFor(this.owner, noConnection, {
      fail: () => done(null),
      start: (release) => {
        const finish = (outcome: ReadOutcome | null): void => {
          release();
          done(outcome);
        };
        if (this.isDropped) return finish(null);
        partitions.timeLookups.find(this.slot, "timestamp", time, from, end, this.owner, finish);
      },
    });
  }

  /** Logs why the coordinator did not load or save the state, and returns the error for clients. */
  #failureOf(code: number): number {
    const isRoutine =
      code === ErrorCode.FENCED_STATE_EPOCH || code === ErrorCode.GROUP_ID_NOT_FOUND;
    const fields = { group: this.group, code };
    logPartition(
      this.#host,
      this.slot,
      isRoutine ? "debug" : "warn",
      "share-state-dropped",
      fields,
    );
    return code === ErrorCode.GROUP_ID_NOT_FOUND ? code : ErrorCode.NOT_LEADER_OR_FOLLOWER;
  }

  /** `done` is not called if the partition is dropped first. */
  #request(messageOf: (header: Header) => ShareMessage, done: (response: Response) => void): void {
    this.#host.work.run(this.owner, this, requestCost, () => this.#send(messageOf, done));
  }

  #send(messageOf: (header: Header) => ShareMessage, done: (response: Response) => void): void {
    const { image, groups, partitions } = this.#host;
    const { group, owner, slot } = this;
    const hasHttpWorker = this.#host.now < this.httpWorkerSeenAt + httpWorkerMs;
    const finish = (response: Response): void => {
      this.#endRequest();
      done(response);
    };
    const request = partitions.peers.requests.open({
      responses: ["share-state"],
      resendMs,
      timeoutMs,
      route: () => {
        const shard = groups.slotOf(group);
        return shard === undefined ? -1 : image.epochOf(shard);
      },
      send: () => {
        const shard = groups.slotOf(group);
        if (shard === undefined) return;
        const fence = { leaderEpoch: this.#leaderEpoch, request: request.id };
        const header = { group, owner, stateId: this.#stateId, hasHttpWorker, ...fence };
        partitions.peers.send(image.leaderOf(shard), shareEnvelope(slot, messageOf(header)));
        request.watch(image.leaderOf(shard));
      },
      onResponse: (_, response: ShareMessage<"share-state">) => {
        if (response.isPending) {
          request.deadline = Math.max(request.deadline, this.#host.now + timeoutMs);
          return;
        }
        // Stale configs could make a queue that was just declared skip or drop its jobs.
        const isEarly = response.configsIndex > image.index;
        if (response.code === ErrorCode.REBALANCE_IN_PROGRESS && this.#awaitingSince === Infinity) {
          this.#awaitingSince = this.#host.now;
          request.deadline += lastSaveWaitMs;
        }
        if (
          isEarly ||
          isCoordinatorUnavailable(response.code) ||
          response.code === ErrorCode.REBALANCE_IN_PROGRESS
        )
          request.resendAt = this.#host.now + retryBackoffMs;
        else finish(response);
      },
      onFailure: () => finish({ code: ErrorCode.REQUEST_TIMED_OUT, stateId: "", ...noChanges }),
    });
    this.#inFlight = request;
    request.send();
  }

  #endRequest(): void {
    this.#inFlight?.end();
    this.#inFlight = null;
  }
}
