// Decides whether a key has changed since a version, for conditional writes (ADR 237).
//
// A leader tracks a partition's keys from its first condition on, and until it has had none for a while.
// It never waits: if it must read the log or see a batch commit first, the writer sends its batch again.

import { assert } from "../../../base/assert.ts";
import type { Offset, Slot } from "../../../base/ids.ts";
import { Random } from "../../../base/random.ts";
import { run } from "../../../base/steps.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import { mayHaveMisplacedSince } from "../../../contracts/operations/key_boundaries.ts";
import type { KeyVersion } from "../../../contracts/operations/keys.ts";
import type { Holding } from "../../../limits/budget.ts";
import { keyLookupsMax } from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import { batchCodec } from "../../../wire/batch.ts";
import { keyDigestsOf } from "../../../wire/record_keys.ts";
import { type Environment, logPartition } from "../environment.ts";
import type {
  AppendExtras,
  AppendRejection,
  ClientAppend,
  Features,
  PartitionFeature,
} from "../features.ts";
import type { RecordScan, RecordScans } from "../record_scan.ts";
import { checkConditions, type Verdict } from "./conditions.ts";
import type { KeyIndexes } from "./key_indexes.ts";
import { scanKeys } from "./version_scan.ts";
import { KeyTable } from "./key_table.ts";
import { type LogBounds, RecentKeys } from "./recent_keys.ts";

interface Logs {
  readonly features: Features;
  readonly scans: RecordScans;
  readonly keyIndexes: KeyIndexes;
  isOpen(slot: Slot): boolean;
  logStartOf(slot: Slot): number;
  highWatermarkOf(slot: Slot): number;
  endOf(slot: Slot): Offset;
}

interface Tracked {
  readonly keys: RecentKeys;
  /** Of the first condition. It is charged for the table and the scans. */
  readonly owner: string;
  readonly memory: Holding;
  readonly scan: RecordScan;
  /** What the node's count includes. */
  lookupCount: number;
  isScanning: boolean;
  /** Monotonic ms. */
  usedAt: number;
  scanRetryAt: number;
}

const unchanged: Verdict = { kind: "unchanged" };
const undecided: Verdict = { kind: "undecided" };
const firstCapacity = 4;
const lookupBytes = 128;
/** The tables can be rebuilt, so they leave most of the `state` pool to state that cannot. */
const poolFractionMax = 0.25;
const tableIdleMs = 10 * 60_000;
/** A writer retries at least once a second. */
const lookupIdleMs = 10_000;
const sweepIntervalMs = 1000;

export class KeyVersions implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #tracked = new Map<Slot, Tracked>();
  #tableBytes = 0;
  #lookupCount = 0;
  #sweepAt = 0;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  checkAppend(append: ClientAppend): Uint8Array | AppendRejection {
    const { slot, owner, batch } = append;
    return checkConditions(append, (version) => this.#check(slot, version, owner)) ?? batch;
  }

  /** The verdict holds until the next append. */
  #check(slot: Slot, version: KeyVersion, owner: string): Verdict {
    const reason = this.#whyForeign(slot, version);
    if (reason !== null) return { kind: "lost", reason };
    const { now } = this.#env;
    const { keyDigest, position } = version;
    const tracked = this.#tracked.get(slot) ?? this.#track(slot, owner);
    const { keys } = tracked;
    tracked.usedAt = now;
    const finding = keys.find(keyDigest, position, this.#boundsOf(slot));
    if (finding === "unchanged") return unchanged;
    if (finding === "removed")
      return {
        kind: "lost",
        reason: "retention or compaction has removed records since the version",
      };
    // A failover can still discard an uncommitted record, and the writer could not read it either.
    if (finding !== "unknown")
      return finding < this.#logs.highWatermarkOf(slot)
        ? { kind: "changed", offset: finding }
        : undecided;
    if (keys.lookups.has(keyDigest) || this.#makeRoomForLookup(slot, tracked))
      keys.lookUp(keyDigest, position, now);
    this.#charge(tracked);
    if (!tracked.isScanning && now >= tracked.scanRetryAt) this.#scan(slot, tracked);
    return undecided;
  }

  onAppend(
    slot: Slot,
    batch: Uint8Array,
    base: number,
    end: number,
    extras: AppendExtras | null,
  ): void {
    const keys = this.#tracked.get(slot)?.keys;
    assert(keys !== undefined, "only a tracked partition has the hook");
    const known =
      batchCodec(batch) === Codec.none ? keyDigestsOf(batch)?.digests : extras?.keyDigests;
    if (known === undefined) keys.onOpaqueAppend(end);
    else keys.onAppend(base, known);
  }

  onLeadershipLost(slot: Slot): void {
    const tracked = this.#tracked.get(slot);
    if (tracked === undefined) return;
    this.#tracked.delete(slot);
    this.#tableBytes -= tracked.keys.table.bytes;
    this.#lookupCount -= tracked.lookupCount;
    tracked.memory.resize(0);
    this.#logs.features.detach(slot, this);
  }

  tick(): void {
    const { now } = this.#env;
    if (this.#tracked.size === 0 || now < this.#sweepAt) return;
    this.#sweepAt = now + sweepIntervalMs;
    for (const [slot, tracked] of this.#tracked) {
      const { lookups } = tracked.keys;
      for (const [digest, { usedAt }] of lookups)
        if (now - usedAt > lookupIdleMs) lookups.delete(digest);
      this.#charge(tracked);
      if (now - tracked.usedAt > tableIdleMs) this.onLeadershipLost(slot);
    }
  }

  /** Returns why the version does not describe this log, or null. */
  #whyForeign(slot: Slot, version: KeyVersion): string | null {
    const { topicId, partition, leaderEpoch, position } = version;
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    if (topicId !== topic?.id)
      return "the version is from another topic, or from a deleted one of this name";
    if (partition !== image.slotPartition(slot))
      return `the version is from partition ${partition}, where the key no longer belongs`;
    if (mayHaveMisplacedSince(topic.configs.keyBoundaries, version))
      return "the topic was not keyed for some time since the version, so another partition may have a newer record of the key";
    const end = this.#logs.endOf(slot);
    if (position <= image.epochEnd(slot, leaderEpoch, end).end) return null;
    // A client's metadata can lag, so an epoch that ends too early proves nothing without a loss.
    const mayHaveLost =
      position > end ||
      topic.isRecovered ||
      (image.uncleanElectionOf(slot)?.epoch ?? -1) >= leaderEpoch ||
      image.epochsOf(slot).ranges.some((range) => range.lossPossible && range.epoch >= leaderEpoch);
    return mayHaveLost ? "the partition has lost records that the version covers" : null;
  }

  #boundsOf(slot: Slot): LogBounds {
    const { image } = this.#env;
    const start = this.#logs.logStartOf(slot);
    const { end, cleanedAt } = image.prefixOf(slot);
    const configs = image.slotTopic(slot)?.configs;
    // An erasure leaves its marker, so a key's last record stays.
    const isCompacted = configs?.isErasable
      ? configs.wasCompacted
      : cleanedAt > 0 || configs?.compacts === true;
    return { start, intactFrom: Math.max(start, isCompacted ? end : 0) };
  }

  #track(slot: Slot, owner: string): Tracked {
    const { budgets, settings, now } = this.#env;
    const table = new KeyTable(firstCapacity, new Random(settings.seed, slot).uint32());
    const tryGrow = (): boolean => {
      const canGrow =
        table.capacity < portionOf(settings, "keyTableEntries", 2 * table.capacity) &&
        this.#tableBytes + table.bytes <= poolFractionMax * budgets.state.capacity &&
        budgets.state.canCharge(owner, table.bytes);
      if (!canGrow) return false;
      this.#tableBytes += table.bytes;
      tracked.memory.resize(tracked.memory.amount + table.bytes);
      return true;
    };
    const tracked: Tracked = {
      keys: new RecentKeys(table, this.#logs.endOf(slot), tryGrow),
      owner,
      memory: budgets.state.hold(owner),
      scan: this.#logs.scans.open(slot, owner, () => this.#tracked.get(slot) === tracked),
      lookupCount: 0,
      isScanning: false,
      usedAt: now,
      scanRetryAt: 0,
    };
    this.#tableBytes += table.bytes;
    this.#charge(tracked);
    this.#tracked.set(slot, tracked);
    this.#logs.features.attach(slot, this);
    return tracked;
  }

  #charge(tracked: Tracked): void {
    const { table, lookups } = tracked.keys;
    tracked.memory.resize(table.bytes + lookupBytes * lookups.size);
    this.#lookupCount += lookups.size - tracked.lookupCount;
    tracked.lookupCount = lookups.size;
  }

  /**
   * Without room, the condition gets its lookup once another one has finished. A batch needs all of its
   * lookups at once, so the node may have one partition's maximum even if the pool is exhausted.
   */
  #makeRoomForLookup(slot: Slot, { keys, owner }: Tracked): boolean {
    const { lookups } = keys;
    const hasMemory =
      lookups.size === 0 ||
      this.#lookupCount < keyLookupsMax ||
      this.#env.budgets.state.canCharge(owner, lookupBytes);
    if (hasMemory && lookups.size < keyLookupsMax) return true;
    // Unfinished lookups move to the end as they take turns.
    const [digest, oldest] = lookups.entries().next().value ?? [];
    assert(digest !== undefined && oldest !== undefined, "the first lookup always has room");
    return (
      keys.find(digest, oldest.position, this.#boundsOf(slot)) !== "unknown" &&
      lookups.delete(digest)
    );
  }

  #scan(slot: Slot, tracked: Tracked): void {
    const logs = this.#logs;
    const host = {
      env: this.#env,
      owner: tracked.owner,
      scan: tracked.scan,
      indexes: logs.keyIndexes,
      boundsOf: () => this.#boundsOf(slot),
      highWatermarkOf: () => logs.highWatermarkOf(slot),
    };
    tracked.isScanning = true;
    run(
      scanKeys(host, slot, tracked.keys),
      (outcome) => {
        tracked.isScanning = false;
        if (outcome === "done") return;
        tracked.scanRetryAt = this.#env.now + sweepIntervalMs;
        logPartition(this.#env, slot, "warn", "key-scan-failed", {
          advice: 'conditional writes with an old version wait; check "pyralog health"',
        });
      },
      () => (this.#tracked.get(slot) === tracked && logs.isOpen(slot) ? undefined : "done"),
    );
  }
}
