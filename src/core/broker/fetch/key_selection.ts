// The part of a Fetch that selects keys (ADR 246). It uses the partitions' indexes if all have one, and
// otherwise filters what an ordinary read has returned.

import type { FetchResponse } from "../../../../proto/kafka/01_fetch.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset, slot } from "../../../base/ids.ts";
import { KeyFilter } from "../../../wire/key_filter.ts";
import { type Environment, KeyFetch, type Partitions } from "../../partition/partition.ts";
import type { FetchJob } from "./fetch_job.ts";
import type { FetchPartition } from "./fetch_partition.ts";

type Host = Environment & { readonly partitions: Partitions };
type KeyFields = Pick<
  FetchResponse,
  "skippedBytes" | "wasAlwaysKeyed" | "isKeyed" | "keyStarts" | "keyHistory"
>;

/** A scan examines about this many records, which takes a few milliseconds. */
const scannedRecordsMax = 100_000;

const noKeyFields: KeyFields = {
  skippedBytes: 0,
  wasAlwaysKeyed: false,
  isKeyed: false,
  keyStarts: [],
  keyHistory: null,
};

export function isErasable({ image }: Environment, part: FetchPartition): boolean {
  return image.slotTopic(slot(part.slot))?.configs.isErasable === true;
}

/** Returns null unless the fetch can use indexes. */
export function keyFetchOf(host: Host, { keys, parts, call, bytesMax }: FetchJob): KeyFetch | null {
  const { partitions } = host;
  if (keys === null) return null;
  // Only the leader reads an erasable partition, and it has an index. A part without a slot is not read.
  const canUseIndex = (part: FetchPartition): boolean =>
    part.slot < 0 || partitions.keyIndexes.has(slot(part.slot)) || isErasable(host, part);
  if (!parts.every(canUseIndex)) return null;
  return new KeyFetch(host, partitions, {
    keys,
    last: call.request.keyLast,
    bytesMax,
    client: call,
  });
}

/** Reduces the records of the job's partitions to its keys. */
export function selectKeys({ image }: Host, { keys, parts, keyFetch }: FetchJob): KeyFields {
  if (keys === null) return noKeyFields;
  const filter = new KeyFilter(keys, scannedRecordsMax);
  if (keyFetch === null) for (const part of parts) part.records &&= filter.apply(part.records);
  const topics = parts.map((part) =>
    part.code === ErrorCode.NONE ? image.slotTopic(slot(part.slot)) : undefined,
  );
  const isCompacted = parts.some(
    (part) => part.code === ErrorCode.NONE && image.isCompacted(slot(part.slot)),
  );
  const growths = topics[0]?.growths ?? [];
  const boundaries = topics[0]?.configs.keyBoundariesText ?? "";
  const hasHistory = isCompacted || growths.length > 0 || boundaries !== "";
  return {
    skippedBytes: Math.min(2 ** 31 - 1, (keyFetch ?? filter).skippedBytes),
    wasAlwaysKeyed: topics.every((topic) => topic?.wasAlwaysKeyed === true),
    isKeyed: topics.every((topic) => topic?.isKeyed === true),
    keyStarts: keyFetch?.keyStarts.map(offset) ?? [],
    keyHistory: hasHistory ? { isCompacted, boundaries, growths } : null,
  };
}
