// How far a fetch may read a transactional partition, and which aborted transactions its response lists
// (KIP-98). Those lists are charged to the `responses` pool from before a read until its end.

import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import type { Environment, Partitions, StableRange } from "../../partition/partition.ts";
import type { FetchJob } from "./fetch_job.ts";
import type { FetchPartition } from "./fetch_partition.ts";
import { IsolationLevel } from "../../../wire/markers.ts";

interface RangeHost extends Environment {
  readonly partitions: Partitions;
}

/** The charge for an entry in a list of aborted transactions. The lists share the entries. */
const abortedEntryBytes = 16;
/** A list of this length is covered by the request's charge for the partition. */
const unchargedAbortedMax = 16;

/** The offset below which a valid partition may be read. */
export function limitOf(broker: RangeHost, part: FetchPartition, job: FetchJob): number {
  const { partitions, image } = broker;
  const slot = part.slot as Slot; // proof: a validated partition
  if (!image.isTransactional(slot)) return part.highWatermark;
  const { transactions, followerFetch } = partitions;
  const from = part.fetchOffset;
  const isCommitted = job.call.request.isolationLevel === IsolationLevel.read_committed;
  const lastStable = transactions.lastStableOf(slot);
  // A read by index looks up the aborted transactions of the few batches that it returns.
  const range =
    isCommitted && (job.keyFetch === null || lastStable < 0)
      ? transactions.stableRange(slot, from, undefined, ownerOf(job.call))
      : { from, to: isCommitted ? lastStable : part.highWatermark, lastStable, aborted: [] };
  // As during epoch recovery, the fetch waits and reads its other partitions meanwhile.
  if (
    range === null ||
    (from >= range.to && !partitions.isOpen(slot) && !followerFetch.follow(slot))
  ) {
    part.code = ErrorCode.OFFSET_NOT_AVAILABLE;
    part.highWatermark = -1;
    return 0;
  }
  (job.ranges ??= new Map()).set(part, range);
  return range.to;
}

/**
 * Charges the partition's aborted transactions until the read ends. Returns false if they do not
 * fit. The fetch then leaves the partition to the client's next fetch, and does not wait long. The
 * first list always fits, so that a consumer makes progress.
 */
export function chargeAborted(
  broker: RangeHost,
  job: FetchJob,
  ranges: Map<FetchPartition, StableRange>,
  part: FetchPartition,
): boolean {
  const range = ranges.get(part);
  if (range === undefined || range.aborted.length <= unchargedAbortedMax) return true;
  const { budgets, now } = broker;
  const owner = ownerOf(job.call);
  const bytes = range.aborted.length * abortedEntryBytes;
  if (job.abortedBytes > 0 && !budgets.responses.canCharge(owner, bytes)) {
    ranges.set(part, { ...range, aborted: [] });
    job.deadline = Math.min(job.deadline, now + retryIntervalMs);
    return false;
  }
  budgets.responses.charge(owner, bytes);
  job.abortedBytes += bytes;
  return true;
}

export function releaseAborted(broker: RangeHost, job: FetchJob): void {
  if (job.abortedBytes === 0) return;
  broker.budgets.responses.charge(ownerOf(job.call), -job.abortedBytes);
  job.abortedBytes = 0;
}

/**
 * Keeps only the aborted transactions that overlap what was read. Returns false if one was compacted
 * during the read: without its marker, the client would skip the producer's later records too.
 */
export function narrowRanges(
  broker: RangeHost,
  ranges: Map<FetchPartition, StableRange>,
  parts: readonly FetchPartition[],
  outcomes: readonly ReadOutcome[],
): boolean {
  for (const [i, part] of parts.entries()) {
    const range = ranges.get(part);
    if (range?.aborted[0] === undefined) continue;
    const slot = part.slot as Slot; // proof: read from it
    if (range.aborted[0].lastOffset < broker.image.prefixOf(slot).end) return false;
    const to = elementAt(outcomes, i).nextOffset;
    ranges.set(part, {
      ...range,
      aborted: range.aborted.filter(({ firstOffset }) => firstOffset < to),
    });
  }
  return true;
}
