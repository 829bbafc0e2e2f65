// The last check before a replica truncates (ADR 130). A seal can end an epoch below an offset that this
// node knows to be committed only if other disks have silently lost data. This disk may then be the only
// one with those batches. So the replica keeps them, and neither serves nor stores anything, until an
// unclean election, a trim or the deletion of the topic gives them up.

import type { Slot } from "../../base/ids.ts";
import type { OpenedPartition } from "../../contracts/host/node_contract.ts";
import {
  epochRecord,
  type PartitionEpochs,
  unsealedEpoch,
  epochAfter,
} from "../../contracts/log/epochs.ts";
import { replicaProblems } from "../../contracts/operations/partition_problems.ts";

import { type Environment, logPartition } from "./environment.ts";
import type { PartitionFeature } from "./features.ts";
import type { ReplicationHost } from "./replication_host.ts";
import type { Replicator } from "../replication/replication.ts";

/** This replica knows that `epoch` committed every offset below `end`. */
interface Committed {
  readonly epoch: number;
  readonly end: number;
}

const resignIntervalMs = 1000;

export class Conflicts implements PartitionFeature {
  readonly #env: Environment;
  readonly #host: Pick<ReplicationHost, "propose" | "reportGap">;
  readonly #held = new Map<Slot, Committed>();
  #resignAt = 0;

  constructor(env: Environment, host: Pick<ReplicationHost, "propose" | "reportGap">) {
    this.#env = env;
    this.#host = host;
  }

  has(slot: Slot): boolean {
    return this.#held.has(slot);
  }

  /** Returns true if the metadata would truncate committed batches. The caller closes the replica. */
  detectOpen(slot: Slot, replicator: Replicator): boolean {
    const { image } = this.#env;
    const known = replicator.member.epochsOf(slot);
    const epoch = known === undefined ? undefined : unsealedEpoch(known)?.epoch;
    if (epoch === undefined || epoch === image.targetOf(slot)) return false;
    const end = Math.max(
      replicator.member.highWatermarkOf(slot),
      replicator.leaderOf(slot)?.committedTo ?? 0,
    );
    return this.#detect(slot, image.epochsOf(slot), { epoch, end });
  }

  /** The same for a stream that has just been opened. */
  detectStored(
    slot: Slot,
    epochs: PartitionEpochs,
    { epoch, end, highWatermark }: OpenedPartition,
  ): boolean {
    const { image, settings } = this.#env;
    // The previous process may have known a higher high watermark than it stored, or an epoch's end that
    // compaction has since removed from the metadata.
    const gap = image.gaps.find(slot, settings.nodeId);
    if (gap !== undefined && epoch <= gap.conflictEpoch && end > gap.from)
      return this.#hold(slot, gap.from, { epoch, end });
    // Such a high watermark may be left from truncated batches; see `Member.dropDivergence`.
    if (highWatermark <= (epochs.divergedTo ?? 0)) return false;
    return this.#detect(slot, epochs, { epoch, end: Math.min(end, highWatermark) });
  }

  #detect(slot: Slot, epochs: PartitionEpochs, committed: Committed): boolean {
    const from = truncatedFrom(epochs, committed);
    return from !== null && this.#hold(slot, from, committed);
  }

  #hold(slot: Slot, from: number, committed: Committed): boolean {
    if (this.#isGivenUp(slot, committed)) return false;
    const { epoch, end } = committed;
    this.#held.set(slot, committed);
    logPartition(this.#env, slot, "error", "replica-conflict", {
      fromOffset: from,
      toOffset: end,
      reason:
        "the log has lost these committed records, so this replica keeps them and stops serving",
      remedy: replicaProblems.replicaConflict.remedy,
    });
    const node = this.#env.settings.nodeId;
    this.#host.reportGap(
      slot,
      { node, from, epoch, limboEpoch: epoch, conflictEpoch: epoch },
      "diverged",
    );
    return true;
  }

  /** Returns true if the metadata has given up the batches, so that the replica can open again. */
  release(slot: Slot): boolean {
    const committed = this.#held.get(slot);
    if (committed === undefined) return false;
    return this.#isGivenUp(slot, committed) && this.#held.delete(slot);
  }

  remove(slot: Slot): void {
    this.#held.delete(slot);
  }

  #isGivenUp(slot: Slot, { epoch, end }: Committed): boolean {
    const { image } = this.#env;
    return end <= image.logStartOf(slot) || epoch <= (image.uncleanElectionOf(slot)?.epoch ?? 0);
  }

  tick(): void {
    const { image, settings, now } = this.#env;
    if (this.#held.size === 0 || now < this.#resignAt) return;
    this.#resignAt = now + resignIntervalMs;
    for (const slot of this.#held.keys())
      if (image.isLedBy(slot, settings.nodeId))
        this.#host.propose({ kind: "resign", slot, epoch: image.epochOf(slot) });
  }
}

/** The first committed offset that the log has lost without a report, or null. */
function truncatedFrom(epochs: PartitionEpochs, { epoch, end }: Committed): number | null {
  const next = epochAfter(epochs, epoch);
  if (next === undefined || end <= Math.max(next.start, epochs.logStart)) return null;

  // An epoch that has lost all its batches is not listed.
  const isReported = epochRecord(epochs, epoch)?.lossPossible ?? epochs.durability === "os";
  return isReported ? null : next.start;
}
