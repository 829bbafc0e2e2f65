// Finds the nodes whose disks are stalled, slow or full (ADR 66). Each node reports in its
// heartbeats the longest time that it recently waited for its disk, and every voter keeps the
// reports.
//
//   healthy -> impaired   the wait is at least `diskSlowMs`, and several times that of most nodes
//   impaired -> healthy   the node reports less than `diskSlowMs`
//
// A node repeats a slow report until its disk has been fast for a while, and for twice as long
// after each relapse. So the delay survives a change of controller.

import { exponentialBackoffMs } from "../../base/backoff.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  diskRecoveryMsMin,
  diskSlowFactor,
  diskSlowMs,
  flapWindowMs,
  leadershipBackoffMsMax,
} from "../../limits/limits.ts";
import { isOffline, type PartitionName } from "../../contracts/host/commands.ts";
import { minCopysetOverlap, nodesetOf } from "../../contracts/log/copyset.ts";
import type { ClusterImage } from "../metadata/metadata.ts";

/** A shorter wait changes no comparison, and is reported as 0. */
const reportedMsMin = diskSlowMs / diskSlowFactor;
const reportedMsMax = 2 ** 31 - 1;

/** Turns this node's disk waits into its report. */
export class DiskReport {
  #peakMs = 0;
  #peakUntil = 0;
  /** The report is at least `diskSlowMs` until then. */
  #slowUntil = -Infinity;
  #flaps = 0;

  /** `waitMs` is how long the oldest pending operation has waited so far. Returns the report. */
  sample(waitMs: number, now: number): number {
    if (waitMs >= this.#peakMs || now >= this.#peakUntil) {
      this.#peakMs = Math.min(Math.floor(waitMs), reportedMsMax);
      this.#peakUntil = now + diskRecoveryMsMin;
    }
    if (waitMs >= diskSlowMs) {
      if (now - this.#slowUntil >= flapWindowMs) this.#flaps = 0;
      else if (now >= this.#slowUntil) this.#flaps += 1;
      this.#slowUntil =
        now + exponentialBackoffMs(diskRecoveryMsMin, this.#flaps, leadershipBackoffMsMax);
    }
    if (now < this.#slowUntil) return Math.max(this.#peakMs, diskSlowMs);
    return this.#peakMs < reportedMsMin ? 0 : this.#peakMs;
  }
}

export class DiskMonitor {
  /** The last report of each node that has sent a heartbeat. */
  readonly #waits = new Map<NodeId, number>();
  /** The nodes whose last report is slow, or that the metadata marks as impaired. */
  readonly #suspects = new Set<NodeId>();

  onReport(node: NodeId, waitMs: number): void {
    this.#waits.set(node, waitMs);
    if (waitMs >= diskSlowMs) this.#suspects.add(node);
  }

  onImpaired(node: NodeId): void {
    this.#suspects.add(node);
  }

  forget(node: NodeId): void {
    this.#waits.delete(node);
  }

  waitMsOf(node: NodeId): number {
    return this.#waits.get(node) ?? 0;
  }

  /** Whether the node's disk is slow, and much slower than those of most other online nodes. */
  isOutlier(image: ClusterImage, node: NodeId): boolean {
    const waitMs = this.waitMsOf(node);
    if (waitMs < diskSlowMs) return false;
    let lead = 0;
    for (const other of image.nodes()) {
      if (other.node === node || isOffline(other.state)) continue;
      if (diskSlowFactor * this.waitMsOf(other.node) <= waitMs) lead += 1;
      // A slow node on the same machine may well be waiting for the same disk.
      else if (other.machine !== image.machineOf(node)) lead -= 1;
    }
    return lead > 0;
  }

  /**
   * Whether the partition's commits wait for slow disks. Its leader then resigns, but no other
   * leader could do better, and each failover would only add more syncs.
   */
  isWaitingForDisks(image: ClusterImage, { topic, partition }: PartitionName): boolean {
    const slot = image.topicById(topic)?.slotOf(partition);
    if (slot === undefined || image.epochStateOf(slot) !== "open") return false;
    const { table, writeQuorum } = image.placementOf(slot);
    const fast = nodesetOf(table).filter((node) => this.waitMsOf(node) < diskSlowMs / 2);
    return fast.length < nodesetOf(table).length && minCopysetOverlap(table, fast) < writeQuorum;
  }

  /** The online nodes whose `isDiskImpaired` the controller should invert. */
  *changes(image: ClusterImage): Iterable<NodeId> {
    for (const node of this.#suspects) {
      const record = image.nodeOf(node);
      const isFast = this.waitMsOf(node) < diskSlowMs;
      if (record === undefined || (isFast && !record.isDiskImpaired)) this.#suspects.delete(node);
      else if (isOffline(record.state)) continue;
      else if (
        record.isDiskImpaired ? isFast && this.#waits.has(node) : this.isOutlier(image, node)
      )
        yield node;
    }
  }
}
