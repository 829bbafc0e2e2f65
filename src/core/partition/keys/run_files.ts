// Reads a partition's runs from the first replica that has them, and writes new ones on its leader.

import { f64At } from "../../../base/arrays.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ChunkName, RunQuery } from "../../../contracts/host/chunk_tasks.ts";
import { type KeyRun, runPageBytes } from "../../../contracts/log/key_index.ts";
import type { ChunkReplicas } from "../compaction/chunk_replicas.ts";
import { type Environment, isOnline, logPartition } from "../environment.ts";
import type { JobError } from "../scheduler.ts";

const mergeReadBytes = 64 * runPageBytes;

export class RunReads {
  readonly #env: Environment;
  readonly #chunks: ChunkReplicas;
  readonly #slot: Slot;
  readonly #isCurrent: () => boolean;
  readonly #onLost: () => void;
  /** The sequence numbers of the listed runs that no online replica can read. */
  #lost: readonly number[] = [];

  constructor(
    env: Environment,
    chunks: ChunkReplicas,
    slot: Slot,
    isCurrent: () => boolean,
    onLost: () => void,
  ) {
    this.#env = env;
    this.#chunks = chunks;
    this.#slot = slot;
    this.#isCurrent = isCurrent;
    this.#onLost = onLost;
  }

  isLost({ sequence }: KeyRun): boolean {
    return this.#lost.includes(sequence);
  }

  /** Returns the pairs of the query's result, or null. */
  *read(run: KeyRun, query: RunQuery): Steps<Float64Array | null> {
    const env = this.#env;
    const slot = this.#slot;
    const isListed = (sequence: number): boolean =>
      this.#isCurrent() &&
      env.image.keyIndexOf(slot).runs.some((each) => each.sequence === sequence);
    if (!isListed(run.sequence)) return null;
    let isLost = true;
    for (const source of this.#chunks.sourcesOf(slot, run).filter((node) => isOnline(env, node))) {
      const { status, bytes } = yield* this.#chunks.io.read(source, slot, run, query);
      if (status === "ok") return new Float64Array(new Uint8Array(bytes).buffer);
      if (!isListed(run.sequence)) return null;
      // A peer may only be slow.
      isLost &&= status !== "failed" || source === env.settings.nodeId;
    }
    if (isLost && !this.isLost(run)) {
      this.#lost = [...this.#lost.filter(isListed), run.sequence];
      logPartition(env, slot, "warn", "key-run-lost", {
        fromOffset: run.start,
        toOffset: run.end,
        advice: "reads of a key scan these offsets until the leader has indexed them again",
      });
      this.#onLost();
    }
    return null;
  }
}

/** A run that is being written. Its parts must be in the order of their entries. */
export class RunWriter {
  count = 0;
  bytes = 0;
  readonly #chunks: ChunkReplicas;
  readonly #slot: Slot;
  readonly #name: ChunkName;
  readonly #baseOffset: number;

  constructor(chunks: ChunkReplicas, slot: Slot, name: ChunkName, baseOffset: number) {
    this.#chunks = chunks;
    this.#slot = slot;
    this.#name = name;
    this.#baseOffset = baseOffset;
  }

  /** `pairs` has digests and offsets, in any order. */
  *write(pairs: readonly number[], isLast: boolean): Steps<JobError> {
    const entries = new Uint8Array(Float64Array.from(pairs).buffer);
    const place = { chunk: this.#name, position: this.bytes, baseOffset: this.#baseOffset };
    const task = { kind: "write-run", ...place, entries, isLast } as const;
    const result = yield* this.#chunks.writeRun(this.#slot, task);
    if (result.kind === "error") return result.message;
    this.count += pairs.length / 2;
    this.bytes = result.bytes;
    return null;
  }
}

/** Writes the entries of `runs` from offset `start` on. It holds one read of each run at a time. */
export function* mergeRuns(
  reads: RunReads,
  runs: readonly KeyRun[],
  start: number,
  writer: RunWriter,
): Steps<JobError> {
  const inputs = runs.map((run) => ({
    run,
    position: 0,
    pairs: new Float64Array(0) as Float64Array,
  })); // proof: widens the buffer's type
  for (;;) {
    /** No entry that has yet to be read sorts at or before this one. */
    let digestMax = Infinity;
    let offsetMax = 0;
    for (const input of inputs) {
      if (input.pairs.length === 0 && input.position < input.run.bytes) {
        const query = { kind: "entries", from: input.position, bytesMax: mergeReadBytes } as const;
        const pairs = yield* reads.read(input.run, query);
        if (pairs === null) return "a run cannot be read";
        [input.pairs, input.position] = [pairs, input.position + mergeReadBytes];
      }
      const { pairs, position, run } = input;
      if (position >= run.bytes) continue;
      const digest = f64At(pairs, pairs.length - 2);
      const offset = f64At(pairs, pairs.length - 1);
      if ((digest - digestMax || offset - offsetMax) < 0) [digestMax, offsetMax] = [digest, offset];
    }
    const merged: number[] = [];
    for (const input of inputs) {
      const { pairs, run } = input;
      let at = 0;
      for (; at < pairs.length; at += 2) {
        const digest = f64At(pairs, at);
        const offset = f64At(pairs, at + 1);
        if ((digest - digestMax || offset - offsetMax) > 0) break;
        if (offset >= start && offset >= run.start) merged.push(digest, offset);
      }
      input.pairs = pairs.subarray(at);
    }
    const isLast = digestMax === Infinity;
    const error = yield* writer.write(merged, isLast);
    if (isLast || error !== null) return error;
  }
}
