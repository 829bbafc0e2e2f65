// Compares the committed records of a partition in both clusters: offsets, timestamps, keys, values
// and headers. Both may be running.
//
// Many partitions are compared at once, and a producer can make a tiny batch decompress to 128 MiB.
// So no comparison keeps decompressed records while it waits, and those of resuming partitions take
// turns to keep large batches.

import { keyOf, type PartitionId } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { type ConsumedRecord, KafkaError } from "../client/client.ts";
import { Consumer, type FetchedBatch, recordsOf } from "../client/internal.ts";
import { hashRecords, hasSameRecords } from "../wire/mirrored_batches.ts";
import type { Cluster, Clusters, OffsetRange } from "./cluster.ts";
import { MissingRecords } from "./erasures.ts";

export interface Comparison extends PartitionId, OffsetRange {
  /** Records that both clusters have in the range. */
  readonly records: number;
  /** The first one that was found. */
  readonly difference: string | null;
}

/** Each attempt starts at the current log start, which retention can move during a comparison. */
const attemptsMax = 5;
/** Twice Kafka's default message.max.bytes. */
const largeBatchBytes = 2 * 1024 * 1024;
/** Settles once the comparisons of large batches that have been queued so far have ended. */
let largeComparisons: Promise<unknown> = Promise.resolve();

/**
 * Compares the offsets that both clusters have, below `promotedAt`. Until the promotion, the destination
 * must have deleted nothing by itself, and a compacted topic must have the same latest values. In a
 * topic that erases keys, a cluster may lack only the records that a later marker of their key explains.
 */
export async function verifyPartition(
  clusters: Clusters,
  id: PartitionId,
  { isCompacted, erases }: { readonly isCompacted: boolean; readonly erases: boolean },
  promotedAt = Infinity,
): Promise<Comparison> {
  const isMirrored = promotedAt === Infinity;
  for (let attempts = 1; ; attempts += 1) {
    const copy = await clusters.destination.range(id);
    const original = await clusters.source.range(id);
    const end = Math.min(copy.end, promotedAt);
    const range = { start: Math.min(end, Math.max(original.start, copy.start)), end };
    const differing = (difference: string) => ({ ...id, ...range, records: 0, difference });
    if (end > original.end) return differing(`the source ends at offset ${original.end}`);
    if (isMirrored && copy.start > original.start)
      return differing(`the destination has deleted the offsets below ${copy.start}`);
    try {
      const latest = isCompacted && isMirrored ? new LatestValues() : null;
      const missing = { source: new MissingRecords(), destination: new MissingRecords() };
      let records = 0;
      const onRecord: OnRecord = (theirs, ours) => {
        latest?.add(theirs, ours);
        if (erases) {
          missing.source.add(theirs, ours);
          missing.destination.add(ours, theirs);
        }
        if (theirs !== undefined && ours !== undefined) records += 1;
      };
      let difference = await compareRecords(clusters, id, range, isCompacted || erases, onRecord);
      difference ??= await findUnexplained(clusters, id, range.end, missing);
      difference ??= (await latest?.findDifference(clusters.source, id, range.end)) ?? null;
      return { ...id, ...range, records, difference };
    } catch (error) {
      const isDeleted = error instanceof KafkaError && error.code === ErrorCode.OFFSET_OUT_OF_RANGE;
      if (!isDeleted || attempts === attemptsMax) throw error;
    }
  }
}

/** The marker that explains a missing record can be at `end` or later. */
async function findUnexplained(
  clusters: Clusters,
  id: PartitionId,
  end: number,
  missing: Readonly<Record<keyof Clusters, MissingRecords>>,
): Promise<string | null> {
  for (const side of ["source", "destination"] as const) {
    const records = missing[side];
    if (records.firstOffset === undefined) continue;
    await using later = new BatchReader(clusters[side], id, { start: end, end: Infinity });
    while (records.firstOffset !== undefined && (await later.peek()) !== undefined)
      for (const record of later.take(Infinity)) records.add(record);
    if (records.firstOffset !== undefined)
      return `the ${side} lacks the record at offset ${records.firstOffset}, and has no erasure of its key`;
  }
  return null;
}

/** Receives the records of one offset. The one that is undefined was removed by the cleaner. */
type OnRecord = (original?: ConsumedRecord, copy?: ConsumedRecord) => void;

/**
 * Returns the first difference. Unless the topic `isCleaned` by compaction or erasures, a record that only
 * one cluster has is one. Without `onRecord`, batches with the same bytes are not decompressed.
 */
export async function compareRecords(
  { source, destination }: Clusters,
  id: PartitionId,
  range: OffsetRange,
  isCleaned: boolean,
  onRecord?: OnRecord,
): Promise<string | null> {
  await using originals = new BatchReader(source, id, range);
  await using copies = new BatchReader(destination, id, range);
  for (;;) {
    const original = await originals.peek();
    const copy = await copies.peek();
    if (original === undefined && copy === undefined) return null;
    if (onRecord === undefined && original && copy && hasSameRecords(original.batch, copy.batch)) {
      originals.skip();
      copies.skip();
      continue;
    }
    const to = Math.min(original?.to ?? Infinity, copy?.to ?? Infinity);
    const difference = findDifference(originals.take(to), copies.take(to), isCleaned, onRecord);
    if (difference !== null) return difference;
  }
}

/**
 * Like `compareRecords`, for many partitions at once. The batches are usually the same, which their
 * hashes show without keeping one cluster's batch while the other responds.
 */
export async function compareHashesFirst(
  clusters: Clusters,
  id: PartitionId,
  range: OffsetRange,
  isCleaned: boolean,
): Promise<string | null> {
  const originals = await hashBatches(clusters.source, id, range);
  const copies = await hashBatches(clusters.destination, id, range);
  if (originals.hash === copies.hash) return null;
  const compare = () => compareRecords(clusters, id, range, isCleaned);
  if (!originals.hasLarge && !copies.hasLarge) return compare();
  const difference = largeComparisons.then(compare);
  largeComparisons = Promise.allSettled([difference]);
  return difference;
}

async function hashBatches(cluster: Cluster, id: PartitionId, range: OffsetRange) {
  await using reader = new BatchReader(cluster, id, range);
  const hasher = new Bun.CryptoHasher("sha256");
  let hasLarge = false;
  for (let next = await reader.peek(); next !== undefined; next = await reader.peek()) {
    hashRecords(hasher, next.batch);
    hasLarge ||= next.batch.length > largeBatchBytes;
    reader.skip();
  }
  return { hash: hasher.digest("base64"), hasLarge };
}

function findDifference(
  originals: readonly ConsumedRecord[],
  copies: readonly ConsumedRecord[],
  isCleaned: boolean,
  onRecord?: OnRecord,
): string | null {
  for (let i = 0, j = 0; i < originals.length || j < copies.length;) {
    const offset = Math.min(originals[i]?.offset ?? Infinity, copies[j]?.offset ?? Infinity);
    const original = originals[i]?.offset === offset ? originals[i++] : undefined;
    const copy = copies[j]?.offset === offset ? copies[j++] : undefined;
    if (original !== undefined && copy !== undefined) {
      const field = differingField(original, copy);
      if (field !== null) return `offset ${offset} differs in its ${field}`;
    } else if (!isCleaned) {
      const side = copy === undefined ? "source" : "destination";
      return `only the ${side} has a record at offset ${offset}`;
    }
    onRecord?.(original, copy);
  }
  return null;
}

/**
 * Compares the records from each `start` on, with a few requests for all partitions. Neither cluster may
 * be growing. Returns the first difference.
 */
export async function compareTails(
  { source, destination }: Clusters,
  tails: readonly (PartitionId & { readonly start: number; readonly isCleaned: boolean })[],
): Promise<string | null> {
  const readHashes = async ({ network }: Cluster) => {
    const hashes = new Map<string, Map<number, string>>();
    const assignments = tails.map(({ topic, partition, start }) => ({
      topic,
      partition,
      from: { offset: start },
    }));
    const options = { untilEnd: true, isolation: "read_committed" } as const;
    for await (const batch of new Consumer(network, assignments, options)) {
      const byOffset = hashes.get(keyOf(batch)) ?? new Map<number, string>();
      hashes.set(keyOf(batch), byOffset);
      for (const record of batch.records) byOffset.set(record.offset, hashOf(record));
    }
    return hashes;
  };
  if (tails.length === 0) return null;
  const [theirs, ours] = await Promise.all([readHashes(source), readHashes(destination)]);
  for (const tail of tails) {
    const originals = theirs.get(keyOf(tail));
    const copies = ours.get(keyOf(tail));
    for (const offset of [...(originals?.keys() ?? []), ...(copies?.keys() ?? [])]) {
      const original = originals?.get(offset);
      const copy = copies?.get(offset);
      if (original !== copy && !(tail.isCleaned && (original === undefined || copy === undefined)))
        return `${keyOf(tail)} has diverged: offset ${offset} differs`;
    }
  }
  return null;
}

function hashOf({ timestamp, key, value, headers }: ConsumedRecord): string {
  const fields = [key, value, ...headers.flatMap((header) => [header.key, header.value])];
  return [timestamp, ...fields.map((each) => (each === null ? "" : Bun.hash(each)))].join();
}

function differingField(a: ConsumedRecord, b: ConsumedRecord): string | null {
  if (!isSame(a.key, b.key)) return "key";
  if (!isSame(a.value, b.value)) return "value";
  if (a.timestamp !== b.timestamp) return "timestamp";
  if (a.erased !== b.erased) return "erasure of its key";
  return Bun.deepEquals(a.headers, b.headers) ? null : "headers";
}

function isSame(a: Uint8Array | null, b: Uint8Array | null): boolean {
  return a === null || b === null ? a === b : Buffer.compare(a, b) === 0;
}

/** The offset of each key's latest value in each cluster, by a 64-bit hash of the key. */
class LatestValues {
  readonly #originals = new Map<number | bigint, number>();
  readonly #copies = new Map<number | bigint, number>();

  readonly add: OnRecord = (original, copy) => {
    const key = (original ?? copy)?.key;
    if (!key) return;
    const hash = Bun.hash(key);
    if (original?.value) this.#originals.set(hash, original.offset);
    else if (original) this.#originals.delete(hash);
    if (copy?.value) this.#copies.set(hash, copy.offset);
    else if (copy) this.#copies.delete(hash);
  };

  /** Either cluster may have removed a value in favor of a record at `end` or later. */
  async findDifference(source: Cluster, id: PartitionId, end: number): Promise<string | null> {
    const differing = new Map<number | bigint, string>();
    for (const [side, values, others] of [
      ["source", this.#originals, this.#copies],
      ["destination", this.#copies, this.#originals],
    ] as const)
      for (const [hash, offset] of values)
        if (others.get(hash) !== offset)
          differing.set(
            hash,
            `offset ${offset} is the latest value of its key only in the ${side}`,
          );
    if (differing.size === 0) return null;
    await using later = new BatchReader(source, id, { start: end, end: Infinity });
    while ((await later.peek()) !== undefined)
      for (const { key } of later.take(Infinity)) if (key) differing.delete(Bun.hash(key));
    return differing.values().next().value ?? null;
  }
}

/** Reads a range one batch at a time. */
class BatchReader implements AsyncDisposable {
  readonly #consumer: Consumer;
  readonly #batches;
  readonly #end: number;
  /** The unread part of the current batch. */
  #current: FetchedBatch | undefined;
  #isDone: boolean;

  constructor(
    { network }: Cluster,
    { topic, partition }: PartitionId,
    { start, end }: OffsetRange,
  ) {
    const bytes = Math.min(4 * 1024 * 1024, Math.max(1, end - start) * 4096);
    this.#consumer = new Consumer(network, [{ topic, partition, from: { offset: start } }], {
      untilEnd: true,
      isolation: "read_committed",
      fetchBytes: bytes,
      partitionBytes: bytes,
    });
    this.#batches = this.#consumer.fetchedBatches();
    this.#end = end;
    this.#isDone = start >= end;
  }

  /** Undefined at the end of the range. */
  async peek(): Promise<FetchedBatch | undefined> {
    if (this.#current !== undefined || this.#isDone) return this.#current;
    const { value } = await this.#batches.next();
    this.#isDone = (value?.to ?? Infinity) >= this.#end;
    if (value && value.from < this.#end)
      this.#current = { ...value, to: Math.min(value.to, this.#end) };
    return this.#current;
  }

  /** Returns the unread records of the current batch below `to`. */
  take(to: number): readonly ConsumedRecord[] {
    const current = this.#current;
    if (current === undefined || current.from >= to) return [];
    const records = recordsOf(current);
    const next = records.find(({ offset }) => offset >= to);
    this.#current = next && { ...current, from: next.offset };
    return next === undefined ? records : records.slice(0, records.indexOf(next));
  }

  skip(): void {
    this.#current = undefined;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#consumer.close();
    await this.#batches.return();
  }
}
