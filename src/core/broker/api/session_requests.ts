// What Fetch and ShareFetch check before they add a request's partitions to a session.

import { unknownSessionPartitionsMax } from "../../../limits/limits.ts";
import type { Broker } from "../broker.ts";

/** Indexing a partition takes far longer than decoding it, and needs no ACL. */
export function hasTooManyPartitions(
  { image }: Broker,
  { topics }: { readonly topics: readonly { readonly partitions: readonly unknown[] }[] },
): boolean {
  const count = topics.reduce((sum, { partitions }) => sum + partitions.length, 0);
  return count > image.partitionCount + unknownSessionPartitionsMax;
}
