// Reads the records of one key. The leader leaves out the other keys of uncompressed batches, so little
// more than the key's records crosses the network (ADR 246).

import { ErrorCode } from "../base/error_code.ts";
import { type TopicId, topicId as asTopicId } from "../base/ids.ts";
import { apis } from "../wire/apis.ts";
import { buildFetchRequest } from "../wire/fetch_request.ts";
import { BatchFilter, defaultIsolation, type Isolation } from "../wire/markers.ts";
import { partitionOfKey } from "../wire/murmur2.ts";
import type { Connection } from "./connection.ts";
import { KafkaError } from "./errors.ts";
import { recordsOf } from "./fetched_batch.ts";
import { FetchedPartition } from "./fetched_partition.ts";
import type { Network } from "./network.ts";
import { atLeader } from "./offsets.ts";
import type { ConsumedRecord } from "./records.ts";
import { check } from "./responses.ts";

export interface KeyScanOptions {
  /** An offset of the key's partition. Only that partition is then read. */
  readonly from?: number | undefined;
  readonly isolation?: Isolation | undefined;
  /** The scan of a partition ends with this many records. */
  readonly limit?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface ScannedKey {
  /** In offset order. Those that other partitions got before the topic was keyed come first. */
  readonly records: readonly { readonly partition: number; readonly record: ConsumedRecord }[];
  /** Where murmur2 puts the key. */
  readonly partition: number;
  /** The offset of that partition up to which it was read. */
  readonly next: number;
  /** Of that partition. If it is above `from`, retention may have deleted records of the key. */
  readonly logStart: number;
  readonly topicId: TopicId;
  /** Of the last batch that was read from that partition, or -1. */
  readonly leaderEpoch: number;
}

/** What one request reads on the node. */
const scanBytes = 8 * 1024 * 1024;

/** The topic has grown, or its name belongs to another topic by now. */
class TopicReplaced extends Error {}

/** @throws KafkaError OFFSET_OUT_OF_RANGE if `from` is beyond the end of the log. */
export async function scanKey(
  network: Network,
  name: string,
  key: Uint8Array,
  options: KeyScanOptions = {},
): Promise<ScannedKey> {
  const { partitions, ...topic } = await network.topic(name);
  const topicId = asTopicId(topic.topicId);
  const scan = async (partition: number): Promise<PartitionScan> => {
    const id = { topic: name, topicId, partition };
    return new PartitionScan(network, new FetchedPartition(id, "earliest", 0), key, options).run();
  };
  try {
    const partition = partitionOfKey(key, partitions.length);
    const own = await scan(partition);
    const others: PartitionScan[] = [];
    if (options.from === undefined && !own.wasAlwaysKeyed) {
      // Cached metadata could lack partitions that have the key.
      const [current] = (await network.cluster([name])).topics;
      if (current?.partitions.length !== partitions.length) {
        network.invalidate(name);
        throw new TopicReplaced();
      }
      for (const other of partitions.keys())
        if (other !== partition) others.push(await scan(other));
    }
    const { position: next, logStart } = own.source;
    const records = [...others, own].flatMap((each) => each.records);
    return { records, partition, next, logStart, topicId, leaderEpoch: own.leaderEpoch };
  } catch (error) {
    if (error instanceof TopicReplaced) return scanKey(network, name, key, options);
    throw error;
  }
}

class PartitionScan {
  readonly records: ScannedKey["records"][number][] = [];
  readonly source: FetchedPartition;
  /** Whether the node has said that no other partition can have the key. */
  wasAlwaysKeyed = false;
  leaderEpoch = -1;
  readonly #network: Network;
  readonly #key: Uint8Array;
  readonly #options: KeyScanOptions;

  constructor(
    network: Network,
    source: FetchedPartition,
    key: Uint8Array,
    options: KeyScanOptions,
  ) {
    this.#network = network;
    this.source = source;
    this.#key = key;
    this.#options = options;
    source.position = options.from ?? 0;
  }

  /** Reads up to the end that the partition has at the first response. */
  async run(): Promise<this> {
    const { source, records } = this;
    const { limit = Infinity, signal } = this.#options;
    while (!source.hasEnded) {
      signal?.throwIfAborted();
      await atLeader(this.#network, source, (leader) => this.#fetch(leader), "fetch");
      for (const batch of source.batches.splice(0)) {
        for (const record of recordsOf(batch, this.#key)) {
          if (records.push({ partition: source.partition, record }) < limit) continue;
          source.position = record.offset + 1;
          return this;
        }
      }
    }
    return this;
  }

  async #fetch(leader: Connection): Promise<void> {
    const { source } = this;
    const { topic: name, position, key: subject } = source;
    const { isolation = defaultIsolation } = this.#options;
    const id = asTopicId((await this.#network.topic(name)).topicId);
    if (id !== source.topicId) throw new TopicReplaced();
    const request = buildFetchRequest([{ name, id, partitions: [source] }], {
      ...{ maxWaitMs: 0, maxBytes: scanBytes },
      ...{ isolation, key: this.#key },
    });
    const response = await leader.request(apis.Fetch, leader.versionOf(apis.Fetch, 13), request);
    check(response.errorCode, subject);
    const result = response.responses[0]?.partitions[0];
    const { errorCode = ErrorCode.NONE, logStartOffset = -1 } = result ?? {};
    source.logStart = logStartOffset;
    if (errorCode === ErrorCode.OFFSET_OUT_OF_RANGE && position < logStartOffset)
      return void (source.position = logStartOffset);
    if (errorCode === ErrorCode.CORRUPT_MESSAGE)
      throw new KafkaError(errorCode, subject, `offset ${position} cannot be read`, false);
    check(errorCode, subject);
    const end = result?.[isolation === "read_committed" ? "lastStableOffset" : "highWatermark"];
    if (result !== undefined && end !== undefined && end >= 0) {
      source.end ??= end;
      this.wasAlwaysKeyed = response.wasAlwaysKeyed;
      const filter = new BatchFilter(result.abortedTransactions);
      if (result.records !== null)
        this.leaderEpoch = Math.max(this.leaderEpoch, source.append(result.records, filter));
    }
    // The leader is recovering the partition, has no memory left, or has applied a quota.
    if (source.position === position && !source.hasEnded)
      throw new KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, subject);
  }
}
