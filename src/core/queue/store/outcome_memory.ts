// Keeps all outcomes of this node, as a leader and as a coordinator, within one share of the `state` pool
// (ADR 405). They are charged to the node, so they take nothing from the allowance of a queue's clients.

import type { Holding } from "../../../limits/budget.ts";
import { nodeOwner, outcomeBytesMaxOf } from "../../../limits/memory_plan.ts";
import type { TrackedJobs } from "../select/tracked_jobs.ts";
import type { ShareHost } from "../share_host.ts";
import type { LoadedPartition } from "./loaded_partition.ts";

/** However small the pool is, a job's outcome must last until its sender has looked it up. */
const bytesMin = 256 * 1024;
/** Shrinking visits every queue, so it leaves this much of the share in use. */
const usedFraction = 31 / 32;

/** Results that are about to leave count as live work instead. */
function bytesOf({ bytes, resultFlow, held }: TrackedJobs["outcomes"]): number {
  return resultFlow === "none" ? bytes + held.bytes : bytes;
}

/** The highest level such that the sizes, each cut to it, have at most `total`. */
function levelOf(sizes: readonly number[], total: number): number {
  let rest = total;
  for (const [i, size] of sizes.toSorted((a, b) => a - b).entries()) {
    const level = Math.floor(rest / (sizes.length - i));
    if (size > level) return level;
    rest -= size;
  }
  return Infinity;
}

export class OutcomeMemory {
  readonly #host: ShareHost;
  readonly #holding: Holding;
  /** Only the partitions that have outcomes. */
  readonly #sizes = new Map<LoadedPartition, number>();
  #leaderBytes = 0;

  constructor(host: ShareHost) {
    this.#host = host;
    this.#holding = host.budgets.state.hold(nodeOwner);
  }

  /** Returns the memory that the partition's outcomes take outside of the share. */
  update(partition: LoadedPartition): number {
    const outcomes = partition.state?.tracked?.outcomes;
    if (outcomes === undefined && this.#sizes.size === 0) return 0;
    const bytes = outcomes === undefined ? 0 : bytesOf(outcomes);
    this.#leaderBytes += bytes - (this.#sizes.get(partition) ?? 0);
    if (bytes === 0) this.#sizes.delete(partition);
    else this.#sizes.set(partition, bytes);
    return outcomes === undefined || outcomes.resultFlow === "none" ? 0 : outcomes.held.bytes;
  }

  tick(): void {
    const used = this.#leaderBytes + this.#host.groups.outcomeBytes;
    if (used === 0 && this.#holding.amount === 0) return;
    const { groups, budgets } = this.#host;
    const shareBytes = outcomeBytesMaxOf(budgets);
    const bytesMax = Math.max(shareBytes, bytesMin);
    this.#holding.resize(Math.min(used, shareBytes));
    if (used <= bytesMax) return;
    for (const partition of this.#sizes.keys()) this.update(partition);
    const stored = groups.loadedShards.map(({ shares }) => shares.outcomes);
    const sizes = [...this.#sizes.values(), ...stored.flatMap((each) => each.sizes())];
    const level = levelOf(sizes, usedFraction * bytesMax);
    for (const [partition, bytes] of this.#sizes) if (bytes > level) this.#shrink(partition, level);
    for (const each of stored) each.shrink(level);
  }

  #shrink(partition: LoadedPartition, bytesMax: number): void {
    const { state } = partition;
    const outcomes = state?.tracked?.outcomes;
    if (state === null || outcomes === undefined) return;
    // Old outcomes must not displace the results whose senders are still waiting.
    if (outcomes.resultFlow === "none")
      outcomes.held.shrink(Math.max(bytesMax - outcomes.bytes, bytesMax / 4));
    outcomes.shrink(bytesMax - (bytesOf(outcomes) - outcomes.bytes));
    state.isDirty = true;
    partition.markChanged();
  }
}
