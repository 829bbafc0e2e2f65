// The memory that each entry of the metadata can take, in bytes. A weight covers the images of the data
// thread and the control thread, a snapshot that is being built, and garbage.

import type { Settings } from "../../contracts/host/settings.ts";
import type { SealedEpochs } from "./image/sealed_epochs.ts";
import type { KeyIndex } from "../../contracts/log/key_index.ts";
import type { Prefix } from "../../contracts/log/prefix.ts";

/**
 * The part of `server.memory_limit` that the weights may add up to. The pools do not shrink for it, so it
 * must fit beside them under attack (`bench/endurance/hostile.ts --partitions`). With a bucket, the remote
 * worker has a further image, and loads another for each cleanup. The part falls below 1 GiB, to 45% of
 * its value at the lowest limit, most of which the runtime needs (ADR 78).
 */
export function metadataShareOf({ memory, remote }: Pick<Settings, "memory" | "remote">): number {
  const scale = 1.5 - (512 * 1024 * 1024) / (memory?.limit ?? Infinity);
  return (remote === undefined ? 0.2 : 0.125) * Math.min(1, Math.max(0.45, scale));
}

export function metadataWeightMaxOf(settings: Pick<Settings, "memory" | "remote">): number {
  return metadataShareOf(settings) * (settings.memory?.limit ?? Infinity);
}

/** A topic of one partition takes about 6.6 KB of resident memory once it has records. */
export const partitionWeight = 10_000;
/** A chunk of a compacted partition. `partitionWeight` covers the first few, and a folded remote log. */
const chunkWeight = 500;
const coveredChunksMax = 4;
/** A tombstone age or a range of epochs takes up to 84 bytes of heap in each image. */
const rangeWeight = 300;
/** `partitionWeight` covers this many. */
export const coveredAgesMax = 4;
/** A sealed epoch takes 12 or 24 bytes in each image, and 22 in each copy of a snapshot. */
const epochWeight = 120;
/** `partitionWeight` covers this much of a partition's sealed epochs and their ranges. */
const coveredEpochsWeight = 3000;
/** Assumes both mechanisms and the longest name and salts, so that a password change adds nothing. */
export const userWeight = 40_000;
/** An ACL, a quota entity or a resource with configs, apart from its text. */
export const entryWeight = 6000;
const configWeight = 600;
const byteWeight = 16;
/** Replacing a number with a longer one adds nothing. */
const valueWeightMin = 24 * byteWeight;

/** One character beyond ASCII can double the size of the whole string, and takes up to 3 in UTF-8. */
export function textWeightOf(text: string): number {
  return byteWeight * text.length * (/[\u0080-\uffff]/.test(text) ? 3 : 1);
}

export function chunksWeightOf({ chunks }: Prefix): number {
  return chunkWeight * Math.max(0, chunks.length - coveredChunksMax);
}

export function runsWeightOf({ runs }: KeyIndex): number {
  return chunkWeight * runs.length;
}

export function agesWeightOf({ tombstones }: Prefix): number {
  return rangeWeight * Math.max(0, tombstones.length - coveredAgesMax);
}

export function epochsWeightOf({ starts, ranges }: SealedEpochs): number {
  return Math.max(
    0,
    epochWeight * starts.count + rangeWeight * ranges.length - coveredEpochsWeight,
  );
}

export function configsWeightOf(resourceName: string, values: ReadonlyMap<string, string>): number {
  let weight = resourceWeightOf(resourceName, values);
  for (const [name, text] of values) weight += configWeightOf(name, text);
  return weight;
}

/** Excludes the configs themselves. */
export function resourceWeightOf(name: string, values: ReadonlyMap<string, string>): number {
  return values.size === 0 ? 0 : entryWeight + textWeightOf(name);
}

/** A null text means that the config is not set. */
export function configWeightOf(name: string, text: string | null): number {
  if (text === null) return 0;
  return configWeight + textWeightOf(name) + Math.max(valueWeightMin, textWeightOf(text));
}
