// A topic as the image knows it. Its settings are one object, shared by all topics that set nothing
// themselves.

import { Codec } from "../../../base/batch_summary.ts";
import type { CopysetStrategy } from "../../../base/copyset.ts";
import type { Slot, TopicId } from "../../../base/ids.ts";
import type { TopicConfigs } from "../configs/configs.ts";

/** What a topic asks of its placements. */
export interface PlacementRules {
  readonly strategy: CopysetStrategy;
  /** Copies of each record. */
  readonly width: number;
  readonly writeQuorum: number;
}

/** Compaction needs all records of a key in one place. */
export function rulesOf(
  topic: Pick<Topic, "configs" | "internal" | "replicationFactor">,
): PlacementRules {
  const { configs, internal, replicationFactor: width } = topic;
  const isWhole = internal || configs.compacts;
  const writeQuorum = Math.min(configs.minInsyncReplicas, width);
  return { strategy: isWhole ? "per_partition" : configs.copysetStrategy, width, writeQuorum };
}

export class Topic {
  readonly id: TopicId;
  readonly name: string;
  /** Written by the nodes themselves. */
  readonly internal: boolean;
  /** Copies of its first partition, which others may differ from after they were reassigned. */
  replicationFactor: number;
  /** Slot of partition i. Another array after partitions were added. */
  slots: Int32Array;
  /** Another object after a change of the settings. */
  configs: TopicConfigs;
  /** Number within the image, for the partition table. */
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
    this.replicationFactor = replicationFactor;
    this.slots = new Int32Array(0);
    this.configs = configs;
    this.number = number;
  }

  slotOf(partition: number): Slot | undefined {
    return this.slots[partition] as Slot | undefined; // proof: filled from the partition table
  }

  get compacts(): boolean {
    return this.configs.compacts;
  }
  get deletes(): boolean {
    return this.configs.deletes;
  }
  /** The level at which the broker compresses with `codec`, or 0 if the codec has no levels. */
  compressionLevel(codec: number): number {
    if (codec === Codec.gzip) return this.configs.gzipLevel;
    if (codec === Codec.lz4) return this.configs.lz4Level;
    return codec === Codec.zstd ? this.configs.zstdLevel : 0;
  }
  get durability(): "fsync" | "os" {
    return this.configs.durability;
  }
  get logAppendTime(): boolean {
    return this.configs.logAppendTime;
  }
  get maxMessageBytes(): number {
    return this.configs.maxMessageBytes;
  }
  /** The default of the cluster is as high as `copies` allow; what a topic sets holds as it is. */
  minInsyncReplicas(copies: number): number {
    const { minInsyncReplicas, ownsMinInsyncReplicas } = this.configs;
    return ownsMinInsyncReplicas ? minInsyncReplicas : Math.min(minInsyncReplicas, copies);
  }
  get retentionBytes(): number {
    return this.configs.retentionBytes;
  }
  get retentionMs(): number {
    return this.configs.retentionMs;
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
