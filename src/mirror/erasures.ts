// Keeps an erased key erased in both clusters (ADR 421). A marker is copied with its batch, and each
// cluster's cleaner applies it at a time of its own, so either cluster can lack records that the other has.

import type { ConsumedRecord } from "../client/client.ts";
import { keyErasureConfig } from "../contracts/operations/keys.ts";
import type { Clusters } from "./cluster.ts";
import { erasesKeys } from "./configs.ts";

/** `side` is what the user calls the cluster. */
export function describeUnerasableCopy(topic: string, side: "source" | "destination"): string {
  return `${topic} erases keys, but its copy in the ${side} does not, and would keep their records; finalize the ${side}'s upgrade to Pyralog 0.11.0 or later, and set ${keyErasureConfig}=true on the topic there`;
}

/** Returns why applications cannot move the topics from `source` to `destination`, or null. */
export async function findUnerasable(
  { source, destination }: Clusters,
  topics: readonly string[],
  side: "source" | "destination",
): Promise<string | null> {
  const before = await source.configs(topics);
  const erasing = topics.filter((topic) => erasesKeys(before.get(topic)));
  if (erasing.length === 0) return null;
  const after = await destination.configs(erasing);
  const lacking = erasing.filter((topic) => !erasesKeys(after.get(topic)));
  return lacking.map((topic) => describeUnerasableCopy(topic, side)).join("\n") || null;
}

/** The records that one cluster lacks, until a later marker of their key in that cluster explains that. */
export class MissingRecords {
  /** The first such offset of each key, by a 64-bit hash of the key. No marker explains the key null. */
  readonly #offsets = new Map<number | bigint | null, number>();

  /** Call in offset order with a record of this cluster, or else with the other cluster's. */
  add(own: ConsumedRecord | undefined, other?: ConsumedRecord): void {
    const hashOf = ({ key }: ConsumedRecord) => key && Bun.hash(key);
    if (own?.erased) this.#offsets.delete(hashOf(own));
    if (own === undefined && other !== undefined)
      this.#offsets.getOrInsert(hashOf(other), other.offset);
  }

  /** Undefined if markers explain all of them. */
  get firstOffset(): number | undefined {
    return this.#offsets.values().next().value;
  }
}
