// A topic in the metadata image.

import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import type { RetentionLimits } from "../../../contracts/host/commands.ts";
import type { Recovery } from "../../../contracts/operations/disaster_recovery.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import type { CopysetStrategy } from "../../../contracts/log/copyset.ts";
import { elementAt } from "../../../base/arrays.ts";
import type { Slot, TopicId } from "../../../base/ids.ts";
import type { TopicConfigs } from "../configs/configs.ts";
import { type Holds, parseHolds } from "../configs/queue_holds.ts";
import { type Backup, backupOf } from "./topic_names.ts";
import { targetOf } from "../../../contracts/log/delays.ts";
import { gapsIn, type OffsetGaps } from "../../../contracts/operations/offset_gaps.ts";
import type { Truncation } from "../../../contracts/operations/offset_marks.ts";
import { jobsTopicOf } from "../../../contracts/log/results.ts";
import { isInternal } from "../../../contracts/log/internal_topics.ts";

/** The constraints that a topic's configs put on its placements. */
export interface PlacementRules {
  readonly strategy: CopysetStrategy;
  /** The replication factor. */
  readonly width: number;
  readonly writeQuorum: number;
}

/** Internal topics are never striped, so that a coordinator loads them from its own disk. */
export function rulesOf(
  topic: Pick<Topic, "configs" | "internal" | "replicationFactor">,
): PlacementRules {
  const { configs, internal, replicationFactor: width } = topic;
  return {
    strategy: internal ? "per_partition" : configs.copysetStrategy,
    width,
    writeQuorum: writeQuorumOf(configs, width),
  };
}

/** A smaller quorum than a majority would make a failover wait for the failed leader (ADR 62). */
export function writeQuorumOf(configs: TopicConfigs, replicationFactor: number): number {
  const floor = configs.hasMajorityFloor ? Math.floor(replicationFactor / 2) + 1 : 1;
  return Math.min(Math.max(configs.minInsyncReplicas, floor), replicationFactor);
}

/** "default" means that the topic was created without a replication factor. Records store the index. */
export const singleReplicaOrigins = ["unknown", "default", "chosen"] as const;
type SingleReplicaOrigin = (typeof singleReplicaOrigins)[number];

export class Topic {
  readonly id: TopicId;
  readonly name: string;
  readonly internal: boolean;
  readonly backup: Backup | null;
  /** For a delay topic, the name of the topic that its records wait for (ADR 239). */
  readonly delayTarget: string | null;
  /** If this is a results topic, the topic of its jobs. */
  readonly jobsTopic: string | null;
  /** That of partition 0. Other partitions may differ after a reassignment. */
  replicationFactor: number;
  /** After a disaster recovery: the replication factor to restore when nodes join. Otherwise 0. */
  pendingReplicationFactor = 0;
  /** A recovery or a restore has brought the topic back. */
  isRecovered = false;
  /** The last of those that feature level 10 has recorded. */
  recovery: Recovery | null = null;
  /** The latest seals since then that may have given up committed records, from feature level 11. */
  truncations: readonly Truncation[] = [];
  /** Applies while the topic has one replica. */
  singleReplica: SingleReplicaOrigin = "unknown";
  /** Slots by partition index. Replaced when partitions are added. */
  slots: Int32Array;
  /**
   * Each time that partitions were added, oldest first: the count before, and the time in Unix ms. Their
   * number is the topic's generation, which decides where a write with an idempotency key goes (ADR 324).
   */
  growths: readonly { readonly fromCount: number; readonly wall: number }[] = [];
  /**
   * The topic has rejected misplaced keys since its creation, so one partition has all records of a key.
   * A mirror takes its records unchecked.
   */
  wasAlwaysKeyed = false;
  /** Pyralog depends on its records, so only compaction removes them, unless they are results (ADR 393). */
  readonly holdsOwnState: boolean;
  #configs: TopicConfigs;
  /** Identifies the topic in this image's partition table. */
  readonly number: number;

  constructor(
    id: TopicId,
    name: string,
    internal: boolean,
    replicationFactor: number,
    configs: TopicConfigs,
    number: number,
  ) {
    this.id = id;
    this.name = name;
    this.internal = internal;
    this.holdsOwnState = isInternal(name, internal);
    this.backup = backupOf(name);
    this.delayTarget = targetOf(name);
    this.jobsTopic = jobsTopicOf(name);
    this.replicationFactor = replicationFactor;
    this.slots = new Int32Array(0);
    this.#configs = this.#applicable(configs);
    this.number = number;
  }

  /** Replaced when a config changes. Topics without overrides share one object. */
  get configs(): TopicConfigs {
    return this.#configs;
  }
  set configs(configs: TopicConfigs) {
    this.#configs = this.#applicable(configs);
  }

  /** A delay counts from its record's append time, whatever the sender's clock says (ADR 276). */
  #applicable(configs: TopicConfigs): TopicConfigs {
    return this.delayTarget === null ? configs : { ...configs, logAppendTime: true };
  }

  setOrigin(record: MetadataRecordOf<"topic">): void {
    this.pendingReplicationFactor = record.pendingReplicationFactor;
    this.isRecovered = record.isRecovered;
    this.recovery = record.recovery;
    this.truncations = record.truncations;
    this.singleReplica = elementAt(singleReplicaOrigins, record.singleReplica);
  }

  slotOf(partition: number): Slot | undefined {
    return this.slots[partition] as Slot | undefined; // proof: filled from the partition table
  }

  /** The offsets that a failover has left unused, which lags and counts leave out. */
  offsetGapsOf(partition: number): OffsetGaps {
    return gapsIn(this.configs.offsetGaps, partition);
  }

  partitionSlots(): Iterable<Slot> {
    return this.slots as Iterable<number> as Iterable<Slot>; // proof: filled from the partition table
  }

  get hasHolds(): boolean {
    return this.configs.hasHolds;
  }
  /** The queues whose unfinished jobs the default retention must keep. Parsed for each call. */
  get holds(): Holds {
    return parseHolds(this.configs.holds);
  }
  /** Whether one of these limits is a default of the cluster that yields to the holds. */
  isHeldAgainst({ ms, bytes }: RetentionLimits): boolean {
    const { hasHolds, overridesRetentionMs, overridesRetentionBytes } = this.configs;
    return (
      hasHolds && ((ms >= 0 && !overridesRetentionMs) || (bytes >= 0 && !overridesRetentionBytes))
    );
  }
  get isHeld(): boolean {
    return (
      this.hasHolds &&
      this.deletes &&
      this.isHeldAgainst({ ms: this.retentionMs, bytes: this.retentionBytes })
    );
  }
  /** The limits that apply whatever a queue holds. */
  get unheldRetention(): RetentionLimits {
    const { retentionMs: ms, retentionBytes: bytes } = this;
    return {
      ms: this.isHeldAgainst({ ms, bytes: -1 }) ? -1 : ms,
      bytes: this.isHeldAgainst({ ms: -1, bytes }) ? -1 : bytes,
    };
  }
  /** The limits, split so that each part either yields to the holds or does not. */
  get retentionParts(): readonly RetentionLimits[] {
    const all = { ms: this.retentionMs, bytes: this.retentionBytes };
    const unheld = this.unheldRetention;
    return this.isHeldAgainst(all) && (unheld.ms >= 0 || unheld.bytes >= 0) ? [unheld, all] : [all];
  }
  /** How much of a tiered partition stays on the nodes. Negative means no limit. */
  get localRetention(): RetentionLimits {
    const { localRetentionMs: ms, localRetentionBytes: bytes } = this.configs;
    // A pause of retention does not stop the eviction, because the bucket keeps the records.
    const totalMs = this.isMirrored ? -1 : this.configs.retentionMs;
    return {
      ms: ms === -2 ? totalMs : ms,
      bytes: bytes === -2 ? this.retentionBytes : bytes,
    };
  }
  get isCompanion(): boolean {
    return this.delayTarget !== null || this.jobsTopic !== null;
  }
  /** Whether responses report it as internal, so that clients leave it out of their listings. */
  get isUnlisted(): boolean {
    return this.internal || this.isCompanion;
  }
  /** Whether each key has one partition, and the partition count is fixed (ADR 236). */
  get isKeyed(): boolean {
    return this.configs.isKeyed;
  }
  get compacts(): boolean {
    return this.configs.compacts;
  }
  /** Whether the cleaner's passes move the log into chunks, which then stay on the nodes. */
  get isCleaned(): boolean {
    return this.configs.compacts || this.configs.isErasable;
  }
  get deletes(): boolean {
    return this.configs.deletes && (!this.holdsOwnState || this.jobsTopic !== null);
  }
  /** No default applies to an internal topic. Only a companion can allow them, by following its main topic. */
  get allowsUncleanElection(): boolean {
    const { allowsUncleanElection, overridesUncleanElection } = this.configs;
    if (!this.holdsOwnState) return allowsUncleanElection;
    return this.isCompanion && allowsUncleanElection && overridesUncleanElection;
  }
  get allowsDeleteRecords(): boolean {
    return this.isMirrored || (!this.holdsOwnState && (this.deletes || !this.compacts));
  }
  /** The level at which the broker compresses with `codec`, or 0 if the codec has no levels. */
  compressionLevel(codec: number): number {
    if (codec === Codec.gzip) return this.configs.gzipLevel;
    if (codec === Codec.lz4) return this.configs.lz4Level;
    return codec === Codec.zstd ? this.configs.zstdLevel : 0;
  }
  /** Losing a coordinator's records could give a transaction two outcomes. */
  get durability(): "fsync" | "os" {
    return this.internal ? "fsync" : this.configs.durability;
  }
  get logAppendTime(): boolean {
    return this.configs.logAppendTime;
  }
  get maxMessageBytes(): number {
    return this.configs.maxMessageBytes;
  }
  /** A broker-level default is capped at the replication factor; a topic override is not. */
  minInsyncReplicas(replicas: number): number {
    const { minInsyncReplicas, overridesMinInsyncReplicas } = this.configs;
    return overridesMinInsyncReplicas ? minInsyncReplicas : Math.min(minInsyncReplicas, replicas);
  }
  /** A mirrored topic has no retention of its own. The mirror deletes what the source has deleted. */
  get isMirrored(): boolean {
    return this.configs.isMirrored;
  }
  get retentionBytes(): number {
    return this.isMirrored ? -1 : this.configs.retentionBytes;
  }
  get retentionMs(): number {
    return this.isMirrored ? -1 : this.retentionMsUnder(this.configs);
  }
  /** Negative while deletion by age spares this topic (ADR 45). */
  retentionMsUnder({ isRetentionPaused, retentionMs }: TopicConfigs): number {
    return this.isRecovered && isRetentionPaused ? -1 : retentionMs;
  }
  get segmentBytes(): number {
    return this.configs.segmentBytes;
  }
  get timestampAfterMaxMs(): number {
    return this.configs.timestampAfterMaxMs;
  }
  get timestampBeforeMaxMs(): number {
    return this.configs.timestampBeforeMaxMs;
  }
}
