// Reads the records of a key. The leader leaves out the other keys of uncompressed batches, so little more
// than the key's records crosses the network (ADR 246). Concurrent reads of one partition share their requests.

import { setImmediate as nextTurn } from "node:timers/promises";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt, noBytes, viewOf } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type TopicId, topicId as asTopicId } from "../../base/ids.ts";
import { parseKeyBoundaries, readGenerationOf } from "../../contracts/operations/key_boundaries.ts";
import {
  keyPathOf,
  mergeKeyRecords,
  needsOldest,
  needsSuperseded,
} from "../../contracts/operations/key_history.ts";
import { fetchKeyLastMax } from "../../contracts/operations/keys.ts";
import { apis } from "../../wire/apis.ts";
import { batchBytes, batchHeaderBytes } from "../../wire/batch.ts";
import { isErasureBatch } from "../../wire/erasure_markers.ts";
import { buildFetchRequest } from "../../wire/fetch_request.ts";
import { BatchFilter } from "../../wire/markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import type { Connection } from "../network/connection.ts";
import { KafkaError } from "../errors.ts";
import { recordsOf } from "../records/fetched_batch.ts";
import { FetchedPartition } from "../consumer/fetched_partition.ts";
import type { Network } from "../network/network.ts";
import { atLeader, type PartitionId } from "../consumer/offsets.ts";
import { type ConsumedRecord, copyBytes, copyHeaders } from "../records/records.ts";
import { check } from "../network/responses.ts";

export interface ScannedKey {
  /** Oldest first, and at most `last`. */
  readonly records: readonly (ConsumedRecord & { readonly partition: number })[];
  /** Where murmur2 puts the key. */
  readonly partition: number;
  /** The offset of that partition up to which it was read. */
  readonly next: number;
  readonly topicId: TopicId;
  /** Of the last batch that was read from that partition, or -1. */
  readonly leaderEpoch: number;
  /** For the version. */
  readonly generation: number;
  /** Whether the topic may have lost one of the wanted records. */
  readonly isPartial: boolean;
  readonly isUnordered: boolean;
  readonly isKeyed: boolean;
  /** Whether the wanted records reach back to an erasure. */
  readonly wasErased: boolean;
}

/** What one request reads on the node. */
const scanBytes = 8 * 1024 * 1024;

/** The topic has grown, or its name belongs to another topic by now. */
class TopicReplaced extends Error {}

/** Few enough that one long history does not hold up many other reads. */
const sharedKeysMax = 64;

interface ScanOptions {
  /** Selects the key's newest records, at most this many. */
  readonly last?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

type ScannedPartition = PartitionId & { readonly topicId: TopicId };

/** The scans that start in the next turn of the event loop, by partition and `last`. */
const plannedScans = new WeakMap<
  Network,
  Map<string, { readonly keys: Uint8Array[]; readonly done: Promise<PartitionScan> }>
>();

/** A read with a signal has a scan of its own, which it can end. */
function scanShared(
  network: Network,
  id: ScannedPartition,
  key: Uint8Array,
  { last = 0, signal }: ScanOptions,
): Promise<PartitionScan> {
  if (signal !== undefined) return new PartitionScan(network, id, [key], last).run(signal);
  const scans = plannedScans.getOrInsertComputed(network, () => new Map());
  const name = `${id.topicId} ${id.partition} ${last}`;
  let scan = scans.get(name);
  const keysMax = Math.min(sharedKeysMax, Math.floor(fetchKeyLastMax / last));
  if (scan === undefined || scan.keys.length >= keysMax) {
    const keys: Uint8Array[] = [];
    const done = nextTurn().then(() => {
      if (scans.get(name)?.keys === keys) scans.delete(name);
      return new PartitionScan(network, id, keys, last).run(undefined);
    });
    scans.set(name, (scan = { keys, done }));
  }
  scan.keys.push(key);
  return scan.done;
}

/** Returns the committed records of the key. */
export async function scanKey(
  network: Network,
  name: string,
  key: Uint8Array,
  options: ScanOptions = {},
): Promise<ScannedKey> {
  const { partitions, ...topic } = await network.topic(name);
  const topicId = asTopicId(topic.topicId);
  const scan = async (partition: number, last = options.last ?? 0): Promise<PartitionScan> => {
    const done = await scanShared(network, { topic: name, topicId, partition }, key, {
      ...options,
      last,
    });
    const { records, start, isErased } = done.resultOf(key);
    if (isErased) return done;
    // Some of the index's last entries were of aborted or compacted records.
    return start > 0 && records.length < (options.last ?? 0) ? scan(partition, 16 * last) : done;
  };
  try {
    const partition = partitionOfKey(key, partitions.length);
    const own = await scan(partition);
    const others: PartitionScan[] = [];
    if (!own.wasAlwaysKeyed) {
      // Cached metadata could lack partitions that have the key.
      const [current] = (await network.cluster([name])).topics;
      if (current?.partitions.length !== partitions.length) {
        network.invalidate(name);
        throw new TopicReplaced();
      }
      for (const other of partitions.keys())
        if (other !== partition) others.push(await scan(other));
    }
    const { leaderEpoch, isKeyed, keyHistory } = own;
    const growths = keyHistory?.growths ?? [];
    const boundaries = parseKeyBoundaries(keyHistory?.boundaries ?? "");
    const generation = readGenerationOf(isKeyed, boundaries);
    const path = keyPathOf({ isKeyed, growths, boundaries }, partitions.length, (count) =>
      partitionOfKey(key, count),
    );
    const all = [...others, own];
    const lists = new Map(all.map((each) => [each.source.partition, each.resultOf(key).records]));
    const { records: merged, isUnordered } = mergeKeyRecords(lists, path);
    const { last = Infinity } = options;
    const records = merged.slice(-last);
    const erased = all.filter((each) => each.resultOf(key).isErased);
    // The key's own partition gets its marker last, and has none if it was added after the erasure.
    const isUnfinished =
      !erased.includes(own) && growths.length === 0 && own.resultOf(key).records.length > 0;
    const wasErased = erased.length > 0 && !isUnfinished && merged.length < last;
    // What a partition has lost before a marker would be erased anyway.
    const isPartial = all.some(
      (each) =>
        !erased.includes(each) &&
        ((each.isTrimmed && needsOldest(each.source.partition, path, last, records)) ||
          (each.keyHistory?.isCompacted === true && needsSuperseded(last))),
    );
    const next = own.source.position;
    const log = { partition, next, topicId, leaderEpoch, generation, isKeyed };
    return { ...log, records, isPartial, isUnordered, wasErased };
  } catch (error) {
    if (error instanceof TopicReplaced) return scanKey(network, name, key, options);
    throw error;
  }
}

interface KeyResult {
  /** Those after the key's last erasure marker. */
  records: ScannedKey["records"][number][];
  /** The leader has left out the records below this offset. */
  start: number;
  /** The scan has met a marker. */
  isErased: boolean;
}

class PartitionScan {
  readonly source: FetchedPartition;
  /** Whether the node has said that no other partition can have the key. */
  wasAlwaysKeyed = false;
  isKeyed = false;
  isTrimmed = false;
  keyHistory: FetchResponse["keyHistory"] = null;
  leaderEpoch = -1;
  readonly #network: Network;
  readonly #keys: readonly Uint8Array[];
  /** By `textOf` the key. */
  readonly #results = new Map<string, KeyResult>();
  #last: number;

  constructor(network: Network, id: ScannedPartition, keys: readonly Uint8Array[], last: number) {
    this.#network = network;
    this.source = new FetchedPartition(id, "earliest", 0);
    this.source.position = 0;
    this.#keys = keys;
    this.#last = last;
    for (const key of keys)
      this.#results.set(textOf(key), { records: [], start: 0, isErased: false });
  }

  resultOf(key: Uint8Array): KeyResult {
    return this.#results.get(textOf(key)) ?? { records: [], start: 0, isErased: false };
  }

  /** Reads up to the end that the partition has at the first response. */
  async run(signal: AbortSignal | undefined): Promise<this> {
    const { source } = this;
    const only = this.#keys.length === 1 ? this.#keys[0] : undefined;
    while (!source.hasEnded) {
      signal?.throwIfAborted();
      await atLeader(this.#network, source, (leader) => this.#fetch(leader), "fetch");
      for (const batch of source.batches.splice(0))
        for (const record of recordsOf(batch, only)) {
          const result = record.key === null ? undefined : this.#results.get(textOf(record.key));
          if (result === undefined || record.offset < result.start) continue;
          if (record.erased) {
            result.records = [];
            result.isErased = true;
          } else result.records.push({ ...detach(record), partition: source.partition });
        }
    }
    return this;
  }

  async #fetch(leader: Connection): Promise<void> {
    const { source } = this;
    const { topic: name, position, key: subject } = source;
    const id = asTopicId((await this.#network.topic(name)).topicId);
    if (id !== source.topicId) throw new TopicReplaced();
    const request = buildFetchRequest([{ name, id, partitions: [source] }], {
      maxWaitMs: 0,
      maxBytes: scanBytes,
      isolation: "read_committed",
      keys: this.#keys,
      keyLast: this.#last,
    });
    const response = await leader.request(apis.Fetch, leader.versionOf(apis.Fetch, 13), request);
    check(response.errorCode, subject);
    const result = response.responses[0]?.partitions[0];
    const { errorCode = ErrorCode.NONE, logStartOffset = -1 } = result ?? {};
    if (errorCode === ErrorCode.OFFSET_OUT_OF_RANGE && position < logStartOffset)
      return void ([source.position, this.isTrimmed] = [logStartOffset, true]);
    if (errorCode === ErrorCode.CORRUPT_MESSAGE)
      throw new KafkaError(errorCode, subject, `offset ${position} cannot be read`, false);
    check(errorCode, subject);
    if (result !== undefined && result.lastStableOffset >= 0) {
      source.end ??= result.lastStableOffset;
      // If the key has been erased since the first response, the leader skips to a marker after that end.
      if (result.lastStableOffset > source.end && hasMarker(result.records))
        source.end = result.lastStableOffset;
      // A later response would count from a later end.
      this.#last = 0;
      for (const [i, start] of response.keyStarts.entries())
        this.resultOf(elementAt(this.#keys, i)).start = start;
      this.wasAlwaysKeyed = response.wasAlwaysKeyed;
      this.isKeyed = response.isKeyed || response.wasAlwaysKeyed;
      this.keyHistory = response.keyHistory;
      const filter = new BatchFilter(result.abortedTransactions);
      if (result.records !== null)
        this.leaderEpoch = Math.max(this.leaderEpoch, source.append(result.records, filter));
    }
    // The leader is recovering the partition, has no memory left, or has applied a quota.
    if (source.position === position && !source.hasEnded)
      throw new KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, subject);
  }
}

/** The last batch of a response can be incomplete. */
function hasMarker(records: Uint8Array | null): boolean {
  const view = viewOf(records ?? noBytes);
  for (let at = 0; at + batchHeaderBytes <= view.byteLength;) {
    if (isErasureBatch(view, at)) return true;
    at += Math.max(batchHeaderBytes, batchBytes(view, at));
  }
  return false;
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString("latin1");
}

/** A decoded record is a view of its whole batch, so a key's records would keep much of its partition in memory. */
function detach({ offset, timestamp, key, value, headers }: ConsumedRecord): ConsumedRecord {
  return {
    offset,
    timestamp,
    key: copyBytes(key),
    value: copyBytes(value),
    headers: copyHeaders(headers),
  };
}
