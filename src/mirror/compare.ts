// Compares the committed records of a partition in both clusters: offsets, timestamps, keys, values
// and headers. Both may be running.

import { keyOf, type PartitionId } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { NameMap } from "../base/name_map.ts";
import { type ConsumedRecord, KafkaError } from "../client/client.ts";
import { Consumer } from "../client/internal.ts";
import type { Cluster, Clusters, OffsetRange } from "./cluster.ts";

export interface Comparison extends PartitionId, OffsetRange {
  /** Records that both clusters have in the range. */
  readonly records: number;
  /** The first one that was found. */
  readonly difference: string | null;
}

/** Each attempt starts at the current log start, which retention can move during a comparison. */
const attemptsMax = 5;

/** Compares the offsets that both clusters have. A compacted topic must have the same latest values. */
export async function verifyPartition(
  clusters: Clusters,
  id: PartitionId,
  isCompacted: boolean,
): Promise<Comparison> {
  for (let attempts = 1; ; attempts += 1) {
    const copy = await clusters.destination.range(id);
    const original = await clusters.source.range(id);
    const range = {
      start: Math.min(copy.end, Math.max(original.start, copy.start)),
      end: copy.end,
    };
    const differing = (difference: string) => ({ ...id, ...range, records: 0, difference });
    if (copy.end > original.end) return differing(`the source ends at offset ${original.end}`);
    if (copy.start > original.start)
      return differing(`the destination has deleted the offsets below ${copy.start}`);
    try {
      const latest = isCompacted ? new LatestValues() : null;
      const result = await compareRecords(clusters, id, range, latest?.add ?? null);
      result.difference ??= (await latest?.findDifference(clusters.source, id, range.end)) ?? null;
      return { ...id, ...range, ...result };
    } catch (error) {
      const isDeleted = error instanceof KafkaError && error.code === ErrorCode.OFFSET_OUT_OF_RANGE;
      if (!isDeleted || attempts === attemptsMax) throw error;
    }
  }
}

/** Receives the records of one offset. The one that is undefined was removed by compaction. */
type OnCompacted = (original?: ConsumedRecord, copy?: ConsumedRecord) => void;

/** Without `onCompacted`, a record that only one cluster has is a difference. */
export async function compareRecords(
  { source, destination }: Clusters,
  id: PartitionId,
  range: OffsetRange,
  onCompacted: OnCompacted | null,
): Promise<{ records: number; difference: string | null }> {
  await using originals = new RecordReader(source, id, range);
  await using copies = new RecordReader(destination, id, range);
  for (let records = 0; ; ) {
    if (originals.next === undefined) await originals.fill();
    if (copies.next === undefined) await copies.fill();
    const offset = Math.min(originals.next?.offset ?? Infinity, copies.next?.offset ?? Infinity);
    if (offset === Infinity) return { records, difference: null };
    const [original, copy] = [originals.take(offset), copies.take(offset)];
    onCompacted?.(original, copy);
    if (original !== undefined && copy !== undefined) {
      const field = differingField(original, copy);
      if (field !== null)
        return { records, difference: `offset ${offset} differs in its ${field}` };
      records += 1;
    } else if (onCompacted === null) {
      const side = copy === undefined ? "source" : "destination";
      return { records, difference: `only the ${side} has a record at offset ${offset}` };
    }
  }
}

/**
 * Compares the records from each `start` on, with a few requests for all partitions. Neither cluster may
 * be growing. Returns the first difference.
 */
export async function compareTails(
  { source, destination }: Clusters,
  tails: readonly (PartitionId & { readonly start: number; readonly isCompacted: boolean })[],
): Promise<string | null> {
  const readHashes = async ({ network }: Cluster) => {
    const hashes = new NameMap<string, Map<number, string>>();
    const assignments = tails.map((each) => ({ ...each, from: { offset: each.start } }));
    const options = { untilEnd: true, isolation: "read_committed" } as const;
    for await (const batch of new Consumer(network, assignments, options)) {
      const byOffset = hashes.get(keyOf(batch)) ?? new NameMap<number, string>();
      hashes.set(keyOf(batch), byOffset);
      for (const record of batch.records) byOffset.set(record.offset, hashOf(record));
    }
    return hashes;
  };
  if (tails.length === 0) return null;
  const [theirs, ours] = await Promise.all([readHashes(source), readHashes(destination)]);
  for (const tail of tails) {
    const [originals, copies] = [theirs.get(keyOf(tail)), ours.get(keyOf(tail))];
    for (const offset of [...(originals?.keys() ?? []), ...(copies?.keys() ?? [])]) {
      const [original, copy] = [originals?.get(offset), copies?.get(offset)];
      if (
        original !== copy &&
        !(tail.isCompacted && (original === undefined || copy === undefined))
      )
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
  return Bun.deepEquals(a.headers, b.headers) ? null : "headers";
}

function isSame(a: Uint8Array | null, b: Uint8Array | null): boolean {
  return a === null || b === null ? a === b : Buffer.compare(a, b) === 0;
}

/** The offset of each key's latest value in each cluster, by a 64-bit hash of the key. */
class LatestValues {
  readonly #originals = new NameMap<number | bigint, number>();
  readonly #copies = new NameMap<number | bigint, number>();

  readonly add: OnCompacted = (original, copy) => {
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
    const differing = new NameMap<number | bigint, string>();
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
    await using later = new RecordReader(source, id, { start: end, end: Infinity });
    for (await later.fill(); later.next !== undefined; await later.fill()) {
      const key = later.take(later.next.offset)?.key;
      if (key) differing.delete(Bun.hash(key));
    }
    return differing.values().next().value ?? null;
  }
}

/** Reads a range one record at a time, and waits only between batches. */
class RecordReader implements AsyncDisposable {
  readonly #consumer: Consumer;
  readonly #batches;
  readonly #end: number;
  #records: readonly ConsumedRecord[] = [];
  #index = 0;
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
    this.#batches = this.#consumer[Symbol.asyncIterator]();
    this.#end = end;
    this.#isDone = start >= end;
  }

  /** Undefined at the end of the range, and until `fill` has read the next batch. */
  get next(): ConsumedRecord | undefined {
    const record = this.#records[this.#index];
    return record !== undefined && record.offset < this.#end ? record : undefined;
  }

  take(offset: number): ConsumedRecord | undefined {
    const { next } = this;
    if (next?.offset !== offset) return undefined;
    this.#index += 1;
    return next;
  }

  async fill(): Promise<void> {
    if (this.#isDone || this.#index < this.#records.length) return;
    const { value } = await this.#batches.next();
    this.#records = value?.records ?? [];
    this.#index = 0;
    this.#isDone = (this.#records.at(-1)?.offset ?? Infinity) >= this.#end - 1;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#consumer.close();
    await this.#batches.return();
  }
}
