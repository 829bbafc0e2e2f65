// Divides what a Produce request has besides its batches among them, for the append hooks
// (partition/features.ts).

import type { ProduceRequest } from "../../../../proto/kafka/00_produce.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { requestElementBytes } from "../../../limits/limits.ts";
import type { AppendExtras } from "../../partition/partition.ts";

/** `entry` counts the request's partitions, and `summaryAt` is the position of the batch's summary. */
type ExtrasReader = (entry: number, summaryAt: number) => AppendExtras | null;

/** Returns null if no batch has extras. */
export function extrasReaderOf({ request, keyDigests }: Call<ProduceRequest>): ExtrasReader | null {
  if (request.conditions.length + request.trackedJobs.length === 0 && keyDigests === undefined)
    return null;
  const byEntry = Map.groupBy(request.conditions, ({ entry }) => entry);
  const jobsByEntry = Map.groupBy(request.trackedJobs, ({ entry }) => entry);
  return (entry, summaryAt) => {
    const jobs = jobsByEntry.get(entry);
    const conditions = byEntry.get(entry);
    const digests = keyDigests?.get(summaryAt);
    if (conditions === undefined && jobs === undefined && digests === undefined) return null;
    return { conditions: conditions ?? [], trackedJobs: jobs ?? [], keyDigests: digests };
  };
}

/** The memory that a waiting batch keeps for its extras. */
export function extrasBytes(extras: AppendExtras | null): number {
  if (extras === null) return 0;
  const { conditions, trackedJobs, keyDigests } = extras;
  const idBytes = trackedJobs.reduce((sum, { groupId }) => sum + 2 * groupId.length, 0);
  const count = conditions.length + trackedJobs.length;
  return (keyDigests?.byteLength ?? 0) + idBytes + requestElementBytes * count;
}
