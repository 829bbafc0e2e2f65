// Keeps the key indexes of the partitions that this node leads (ADR 281).
//
//   run_plan.ts     which runs to merge or build again     index_view.ts   lookups in runs and the tail
//   run_files.ts    reads, writes and merges runs          key_tail.ts     the keys after the last run
//   key_fetch.ts    a Fetch of some keys                   version_scan.ts the check of an old version
//
// A job writes one run, offers it to its replicas and commits it in the metadata. It reads the log like any
// consumer, so it works the same on every copyset strategy, in chunks and in the bucket.

import { exponentialBackoffMs } from "../../../base/backoff.ts";
import type { Slot } from "../../../base/ids.ts";
import { Signal, type Steps } from "../../../base/steps.ts";
import type { ChunkName } from "../../../contracts/host/chunk_tasks.ts";
import { type KeyRun, runOffsetsMax, toRunId } from "../../../contracts/log/key_index.ts";
import { compareIds, localEndOf } from "../../../contracts/log/prefix.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import type { Holding } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { portionOf } from "../../../limits/portions.ts";
import { assert } from "../../../base/assert.ts";
import { elementAt } from "../../../base/arrays.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { ChunkOffers } from "../compaction/chunk_offers.ts";
import type { ChunkReplicas } from "../compaction/chunk_replicas.ts";
import { type Environment, erasureIntervalOf, logPartition } from "../environment.ts";
import type { Features, MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { RecordScan, RecordScans } from "../record_scan.ts";
import { type JobError, type LedPartition, Scheduler } from "../scheduler.ts";
import { type IndexPart, IndexView } from "./index_view.ts";
import { KeyTail } from "./key_tail.ts";
import { withMarkerEntries } from "./marker_entries.ts";
import { mergeRuns, RunReads, RunWriter } from "./run_files.ts";
import { findStale, planMerge, withRun } from "./run_plan.ts";

interface Logs {
  readonly features: Features;
  readonly peers: PeerChannel;
  readonly chunks: ChunkReplicas;
  readonly scans: RecordScans;
  isOpen(slot: Slot): boolean;
  endOf(slot: Slot): number;
  highWatermarkOf(slot: Slot): number;
}

interface State {
  readonly scan: RecordScan;
  readonly reads: RunReads;
  /** Appended since this leader last started a run at the end of the index. */
  unindexedBytes: number;
  /** Builds take turns with merges, and those of old ranges with those of the tail. */
  hasBuilt: boolean;
  hasRebuilt: boolean;
  /** Runs from before the prefix's `expiredTo` had this value are built again. It rises once per erasure interval. */
  purgeTo: number;
  purgeInterval: number;
}

type Led = LedPartition & State;

/** Writes a run from `start` on. Returns the rest of its description, or an error. */
interface RunJob {
  readonly start: number;
  write(writer: RunWriter): Steps<Pick<KeyRun, "end" | "cleanedTo" | "expiredTo"> | string>;
}

interface KeyIndexStatus {
  /** The offsets that a read of a key must scan. */
  readonly unindexedOffsets: number;
  readonly bytes: number;
  readonly error: string | null;
}

const jobsMax = 2;
const runLogBytes = 16 * 1024 * 1024;
const smallTailOffsetsMax = 1024;
/** In multiples of `offsetsPerRun`: the entries of a run that is built, and the offsets of a tail. */
const builtRunFactor = 4;
const tailFactor = 8;
/** Several billion records. Later ones are scanned. */
const runsMax = 1024;
/** The tails can be read again, so they leave most of the `state` pool to state that cannot. */
const tailPoolFraction = 1 / 8;
/** What a job holds of its entries, in the `background` pool. */
const jobBytes = 8 * 1024 * 1024;
const backoffMsMax = 60_000;
/** With their backoffs, so many failures in a row take about half a minute, which outlasts a failover. */
const lastingFailuresMin = 7;
const purgeCheckMs = 1000;

export class KeyIndexes implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "chunk-request": (from, message) => this.#offers.get(message.slot)?.onMessage(from, message),
    "chunk-stored": (from, message) => this.#offers.get(message.slot)?.onMessage(from, message),
  };
  readonly ticked = new Signal();
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #scheduler: Scheduler<State>;
  readonly #offers = new Map<Slot, ChunkOffers<KeyRun>>();
  /** Least recently used first. */
  readonly #tails = new Map<Slot, { readonly tail: KeyTail; readonly memory: Holding }>();
  #tailBytes = 0;
  /** The partitions whose runs have digests of deleted keys until the next erasure interval. */
  readonly #awaitingPurge = new Set<Led>();
  #purgeCheckAt = 0;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
    this.#scheduler = new Scheduler(env, logs);
  }

  /** Whether this node leads the partition, and its topic has an index. That may still be empty. */
  has(slot: Slot): boolean {
    const led = this.#scheduler.led.get(slot);
    return led !== undefined && this.#isIndexed(led.topic) && this.#logs.isOpen(slot);
  }

  #isIndexed({ configs, internal, isCompanion }: Topic): boolean {
    const isWanted =
      configs.hasKeyIndex ?? (configs.isErasable || (configs.isKeyed && !configs.hasHolds));
    return isWanted && !internal && !isCompanion;
  }

  /** Returns the index, if possible with a tail up to the high watermark. Requires `has`. */
  *view(slot: Slot): Steps<IndexView> {
    const led = this.#scheduler.led.get(slot);
    assert(led !== undefined, "the partition has an index");
    const start = this.#endOf(slot);
    const end = this.#logs.highWatermarkOf(slot);
    const isShort = end - start <= tailFactor * this.#offsetsPerRun;
    const tail = isShort ? yield* this.#loadTail(led, start, end) : null;
    // The runs may have advanced meanwhile, and the tail with them.
    const parts: IndexPart[] = this.#runsOf(slot)
      .filter((run) => !led.reads.isLost(run))
      .map((run) => ({
        start: run.start,
        end: run.end,
        find: (query) => led.reads.read(run, query),
      }));
    if (tail !== null) parts.push(tail.partFrom(Math.max(tail.start, this.#endOf(slot))));
    return new IndexView(this.#scheduler.led.get(slot) === led ? parts : []);
  }

  *#loadTail(led: Led, start: number, end: number): Steps<KeyTail> {
    const { slot, scan } = led;
    const { state } = this.#env.budgets;
    const entry = this.#tails.get(slot) ?? {
      tail: new KeyTail(scan, start, () => (this.has(slot) ? this.#logs.highWatermarkOf(slot) : 0)),
      memory: state.hold(nodeOwner),
    };
    this.#tails.delete(slot);
    this.#tails.set(slot, entry);
    yield* entry.tail.load(start, end);
    if (this.#tails.get(slot) !== entry) return entry.tail;
    this.#tailBytes += entry.tail.bytes - entry.memory.amount;
    entry.memory.resize(entry.tail.bytes);
    for (const other of this.#tails.keys()) {
      if (this.#tailBytes <= tailPoolFraction * state.capacity || other === slot) break;
      this.#dropTail(other);
      this.#indexLargeTail(other);
    }
    return entry.tail;
  }

  #dropTail(slot: Slot): void {
    const memory = this.#tails.get(slot)?.memory;
    this.#tails.delete(slot);
    this.#tailBytes -= memory?.amount ?? 0;
    memory?.resize(0);
  }

  /** Null unless `has`. */
  describe(slot: Slot): KeyIndexStatus | null {
    const led = this.#scheduler.led.get(slot);
    if (led === undefined || !this.has(slot)) return null;
    const tail = this.#logs.highWatermarkOf(slot) - this.#endOf(slot);
    let unindexedOffsets = tail > tailFactor * this.#offsetsPerRun ? tail : 0;
    let bytes = 0;
    for (const run of this.#runsOf(slot))
      if (led.reads.isLost(run)) unindexedOffsets += run.end - run.start;
      else bytes += run.bytes;
    return { unindexedOffsets, bytes, error: led.error };
  }

  /** The indexes whose jobs keep failing, with their last errors. */
  failures(): { readonly slot: Slot; readonly error: string }[] {
    const { led, queue } = this.#scheduler;
    // A partition whose work is no longer due keeps its last error.
    return [...led.values()].flatMap((each) =>
      each.error !== null && each.failures >= lastingFailuresMin && (each.isBusy || queue.has(each))
        ? { slot: each.slot, error: each.error }
        : [],
    );
  }

  #runsOf(slot: Slot): readonly KeyRun[] {
    return this.#env.image.keyIndexOf(slot).runs;
  }

  /** The offset at which the tail starts. */
  #endOf(slot: Slot): number {
    return this.#runsOf(slot).at(-1)?.end ?? this.#env.image.logStartOf(slot);
  }

  get #offsetsPerRun(): number {
    return portionOf(this.#env.settings, "offsetsPerRun");
  }

  onLeadershipGained(slot: Slot): void {
    this.onChange(slot);
  }

  onChange(slot: Slot): void {
    const { led: all, queue } = this.#scheduler;
    const topic = this.#env.image.slotTopic(slot);
    if (topic === undefined || !this.#logs.isOpen(slot)) return;
    const hasFiles = this.#runsOf(slot).length > 0 || this.#hasGarbage(all.get(slot));
    if (!this.#isIndexed(topic) && !hasFiles) return this.onLeadershipLost(slot);
    if (!all.has(slot)) this.#add(slot, topic);
    const led = all.get(slot);
    if (led !== undefined) queue.add(led);
  }

  #add(slot: Slot, topic: Topic): void {
    const { chunks, features, scans } = this.#logs;
    const isCurrent = (): boolean =>
      this.#scheduler.led.get(slot)?.reads === reads && this.#logs.isOpen(slot);
    const reads: RunReads = new RunReads(this.#env, chunks, slot, isCurrent, () =>
      this.onChange(slot),
    );
    const scan = withMarkerEntries(scans.open(slot, nodeOwner, isCurrent), "all");
    this.#scheduler.add(slot, topic, {
      scan,
      reads,
      unindexedBytes: 0,
      hasBuilt: false,
      hasRebuilt: false,
      purgeTo: -1,
      purgeInterval: -1,
    });
    features.attach(slot, this);
    this.#indexLargeTail(slot);
  }

  /**
   * For a tail whose size is not known, and for one that has lost its memory to the tails of other
   * partitions. Otherwise every read of a node with many partitions would load a tail again.
   */
  #indexLargeTail(slot: Slot): void {
    const led = this.#scheduler.led.get(slot);
    assert(led !== undefined, "only a partition with an index has a tail");
    if (this.#logs.endOf(slot) - this.#endOf(slot) <= smallTailOffsetsMax) return;
    led.unindexedBytes = runLogBytes;
    this.#scheduler.queue.add(led);
  }

  onLeadershipLost(slot: Slot): void {
    if (!this.#scheduler.led.has(slot)) return;
    this.#scheduler.remove(slot);
    this.#dropTail(slot);
    this.#logs.features.detach(slot, this);
  }

  onAppend(slot: Slot, batch: Uint8Array): void {
    const led = this.#scheduler.led.get(slot);
    assert(led !== undefined, "only a partition with an index has the hook");
    led.unindexedBytes += batch.byteLength;
    if (this.#isTailDue(led)) this.#scheduler.queue.add(led);
  }

  #isTailDue({ slot, unindexedBytes }: Led): boolean {
    const count = this.#logs.endOf(slot) - this.#endOf(slot);
    const isLong = count >= portionOf(this.#env.settings, "offsetsPerRun", count + 1);
    return (
      (isLong || (count > 0 && unindexedBytes >= runLogBytes)) &&
      this.#runsOf(slot).length < runsMax
    );
  }

  tick(): void {
    const scheduler = this.#scheduler;
    this.ticked.notify();
    for (const offers of this.#offers.values()) offers.tick();
    if (this.#awaitingPurge.size > 0) this.#queuePurges();
    if (scheduler.queue.size === 0 || !this.#logs.chunks.isListed) return;
    scheduler.tick();
    for (let left = scheduler.queue.size; left > 0 && scheduler.jobCount < jobsMax; left -= 1) {
      const led = scheduler.next();
      if (led !== undefined) this.#visit(led);
    }
  }

  #queuePurges(): void {
    const { now } = this.#env;
    if (now < this.#purgeCheckAt) return;
    this.#purgeCheckAt = now + purgeCheckMs;
    for (const led of this.#awaitingPurge) {
      const isCurrent = this.#scheduler.led.get(led.slot) === led;
      if (isCurrent && this.#intervalOf(led) === led.purgeInterval) continue;
      this.#awaitingPurge.delete(led);
      if (isCurrent) this.#scheduler.queue.add(led);
    }
  }

  #intervalOf({ topic }: Led): number {
    return Math.floor(this.#env.wall / erasureIntervalOf(this.#env, topic));
  }

  /** Returns a run that is due to lose the digests of the keys whose tombstones have expired (ADR 417). */
  #findPurgeable(led: Led): KeyRun | undefined {
    const olderThan = (expiredTo: number) =>
      this.#runsOf(led.slot).find((run) => run.count > 0 && run.expiredTo < expiredTo);
    const expiredTo = this.#expiredTo(led);
    if (!this.#env.image.isCompacted(led.slot) || olderThan(expiredTo) === undefined)
      return undefined;
    if (this.#intervalOf(led) !== led.purgeInterval && expiredTo > led.purgeTo) {
      led.purgeInterval = this.#intervalOf(led);
      led.purgeTo = expiredTo;
    }
    const run = olderThan(led.purgeTo);
    if (run === undefined) this.#awaitingPurge.add(led);
    return run;
  }

  #expiredTo({ slot }: Led): number {
    const { image } = this.#env;
    return image.featureLevel >= release11Level ? image.prefixOf(slot).expiredTo : -1;
  }

  #visit(led: Led): void {
    if (this.#env.now < led.retryAt) return void this.#scheduler.queue.add(led);
    if (!this.#isIndexed(led.topic))
      return this.#start(
        led,
        this.#commit(led, () => []),
      );
    const job = this.#plan(led);
    if (job !== null) this.#startRun(led, job);
    else if (this.#hasGarbage(led))
      this.#start(
        led,
        this.#commit(led, (runs) => [...runs]),
      );
    // The tail is not committed yet.
    else if (this.#isTailDue(led)) this.#scheduler.queue.add(led);
  }

  /** Whether a failed job has left a run, which the replicas keep until the next commit. */
  #hasGarbage(led: Led | undefined): boolean {
    if (!led?.lastWritten) return false;
    return compareIds(led.lastWritten, toRunId(this.#env.image.keyIndexOf(led.slot).version)) > 0;
  }

  #plan(led: Led): RunJob | null {
    const { slot, reads } = led;
    const runs = this.#runsOf(slot);
    const logStart = this.#env.image.logStartOf(slot);
    const old =
      runs.find((run) => reads.isLost(run)) ??
      findStale(runs, this.#cleanedTo(led)) ??
      this.#findPurgeable(led);
    const start = this.#endOf(slot);
    const end = this.#logs.highWatermarkOf(slot);
    const isTailDue = this.#isTailDue(led) && start < end;
    const merged = planMerge(runs, (run) => !reads.isLost(run));
    led.hasBuilt = merged === null || (!led.hasBuilt && (isTailDue || old !== undefined));
    if (merged !== null && !led.hasBuilt) return this.#merge(led, merged, logStart);
    led.hasRebuilt = old !== undefined && !(isTailDue && led.hasRebuilt);
    if (old !== undefined && led.hasRebuilt)
      return this.#build(led, Math.max(logStart, old.start), old.end);
    if (!isTailDue) return null;
    led.unindexedBytes = 0;
    return this.#build(led, start, end);
  }

  #cleanedTo({ slot, topic }: Led): number {
    return topic.compacts ? localEndOf(this.#env.image.prefixOf(slot)) : 0;
  }

  #build(led: Led, start: number, limit: number): RunJob {
    const cleanedTo = this.#cleanedTo(led);
    const expiredTo = this.#expiredTo(led);
    const countMax = builtRunFactor * this.#offsetsPerRun;
    const target = Math.min(limit, start + runOffsetsMax);
    function* write(writer: RunWriter): ReturnType<RunJob["write"]> {
      const pairs: number[] = [];
      let end = start;
      while (end < target && pairs.length < 2 * countMax) {
        /** Of the first record that does not fit. */
        let fullAt = Infinity;
        const next = yield* led.scan.readKeys(end, target, (digest, offset) => {
          // All entries of an erasure marker go into one run.
          if (pairs.length < 2 * countMax || pairs.at(-1) === offset) pairs.push(digest, offset);
          else fullAt = Math.min(fullAt, offset);
        });
        if (next === null) return `offset ${end} cannot be read; check "pyralog health"`;
        end = Math.min(next, fullAt);
      }
      // The rest may have few records of any size.
      if (end < limit) led.unindexedBytes = runLogBytes;
      return (yield* writer.write(pairs, true)) ?? { end, cleanedTo, expiredTo };
    }
    return { start, write };
  }

  #merge({ reads }: Led, runs: readonly KeyRun[], logStart: number): RunJob {
    const start = Math.max(logStart, elementAt(runs, 0).start);
    const { end } = elementAt(runs, runs.length - 1);
    const cleanedTo = Math.min(...runs.map((run) => run.cleanedTo));
    const expiredTo = Math.min(...runs.map((run) => run.expiredTo));
    function* write(writer: RunWriter): ReturnType<RunJob["write"]> {
      return (yield* mergeRuns(reads, runs, start, writer)) ?? { end, cleanedTo, expiredTo };
    }
    return { start, write };
  }

  #startRun(led: Led, job: RunJob): void {
    const { slot, topic } = led;
    const { chunks, peers } = this.#logs;
    const name = {
      ...toRunId(chunks.nextId(slot)),
      topic: topic.id,
      partition: this.#env.image.slotPartition(slot),
    };
    const offers = new ChunkOffers<KeyRun>(
      { env: this.#env, peers, limits: { replicaTimeoutMs: 10_000 } },
      slot,
    );
    const memory = this.#env.budgets.background.hold(nodeOwner);
    memory.resize(jobBytes);
    this.#offers.set(slot, offers);
    led.lastWritten = name;
    this.#start(led, this.#addRun(led, job, name, offers), () => {
      memory.resize(0);
      if (this.#offers.get(slot) === offers) this.#offers.delete(slot);
    });
  }

  *#addRun(led: Led, job: RunJob, name: ChunkName, offers: ChunkOffers<KeyRun>): Steps<JobError> {
    const { chunks } = this.#logs;
    const writer = new RunWriter(chunks, led.slot, name, job.start);
    const written = yield* job.write(writer);
    if (typeof written === "string") return written;
    chunks.adopt(led.slot, name, true);
    const { epoch, sequence } = name;
    const { count, bytes } = writer;
    const run = { epoch, sequence, start: job.start, ...written, count, bytes };
    offers.chunks.push(run);
    const acks = yield* offers.replicate();
    return typeof acks === "string" ? acks : yield* this.#commit(led, (runs) => withRun(runs, run));
  }

  #commit(led: Led, change: (runs: readonly KeyRun[]) => KeyRun[]): Steps<JobError> {
    const current = () => this.#env.image.keyIndexOf(led.slot);
    return this.#scheduler.commit(
      led,
      (name, version) => {
        const { version: parent, runs } = current();
        return {
          kind: "commit-key-index",
          ...name,
          parent,
          index: { version, runs: change(runs) },
        };
      },
      () => current().version,
    );
  }

  #start(led: Led, steps: Steps<JobError>, onEnd = () => {}): void {
    this.#scheduler.start(led, {
      steps,
      backoffMs: (failures) => exponentialBackoffMs(250, failures, backoffMsMax),
      onFailure: (because) => {
        // The job may have been for a tail that was due by its size.
        led.unindexedBytes = runLogBytes;
        // A failover or a trim often fails one job.
        const level = led.failures < 3 ? "debug" : "warn";
        logPartition(this.#env, led.slot, level, "key-index-failed", { because });
      },
      onEnd: () => {
        onEnd();
        this.onChange(led.slot);
      },
    });
  }
}
