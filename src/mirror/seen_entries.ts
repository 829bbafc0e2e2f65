// Which ACLs or quotas of the destination have come from a source (ADR 389). The destination stores a digest
// of each, so that a mirror also removes those that the source has lost while the mirror was down.

import { release11Level } from "../contracts/operations/features.ts";
import { type Clusters, messageOf } from "./cluster.ts";
import { readStored, store } from "./ownership.ts";
import type { Log } from "./partition_copy.ts";

/** 132 bits. An entry's own key can be hundreds of characters. */
export function digestOf(key: string): string {
  return Bun.SHA256.hash(key, "base64url").slice(0, 22);
}

export class SeenEntries {
  readonly #clusters: Clusters;
  readonly #noun: string;
  readonly #log: Log;
  /** The start of the keys for this source and kind of entry. */
  #prefix = "";
  #stored: ReadonlySet<string> = new Set();

  constructor(clusters: Clusters, noun: string, log: Log) {
    this.#clusters = clusters;
    this.#noun = noun;
    this.#log = log;
  }

  /** Returns the stored digests. Call it before `save`. */
  async load(): Promise<ReadonlySet<string>> {
    const { source, destination } = this.#clusters;
    const prefix = `${this.#noun}:${(await source.network.cluster([])).clusterId}:`;
    const digests = new Set<string>();
    for (const [key, value] of await readStored(destination))
      if (key.startsWith(prefix) && value !== "") digests.add(key.slice(prefix.length));
    this.#prefix = prefix;
    return (this.#stored = digests);
  }

  /** Replaces the stored digests. A failure is only logged, because it must not delay a revocation. */
  async save(digests: ReadonlySet<string>): Promise<void> {
    const { destination } = this.#clusters;
    const changes = Array.from(
      digests.symmetricDifference(this.#stored),
      (digest) => [this.#prefix + digest, digests.has(digest) ? "seen" : ""] as const,
    );
    if (changes.length === 0) return;
    try {
      if ((await destination.featureLevel()) < release11Level)
        throw new Error('run "pyralog cluster upgrade finalize" in the destination');
      await store(destination, changes);
      this.#stored = digests;
    } catch (error) {
      this.#log(
        `warning: cannot store the list of copied ${this.#noun}s, so one that is removed while the mirror is down stays in the destination: ${messageOf(error)}`,
      );
    }
  }
}
