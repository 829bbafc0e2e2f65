// Reads the records of one key. The leader leaves out the other keys of uncompressed batches, so little
// more than the key's records crosses the network (ADR 246).

import { ErrorCode } from "../../base/error_code.ts";
import { type TopicId, topicId as asTopicId } from "../../base/ids.ts";
import { mergeByTime } from "../../contracts/operations/keys.ts";
import { apis } from "../../wire/apis.ts";
import { buildFetchRequest } from "../../wire/fetch_request.ts";
import { BatchFilter } from "../../wire/markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import type { Connection } from "../network/connection.ts";
import { KafkaError } from "../errors.ts";
import { recordsOf } from "../records/fetched_batch.ts";
import { FetchedPartition } from "../consumer/fetched_partition.ts";
import type { Network } from "../network/network.ts";
import { atLeader } from "../consumer/offsets.ts";
import { type ConsumedRecord, copyBytes, copyHeaders } from "../records/records.ts";
import { check } from "../network/responses.ts";

export interface ScannedKey {
  /** In offset order. Those of several partitions are merged by timestamp. */
  readonly records: readonly (ConsumedRecord & { readonly partition: number })[];
  /** Where murmur2 puts the key. */
  readonly partition: number;
  /** The offset of that partition up to which it was read. */
  readonly next: number;
  readonly topicId: TopicId;
  /** Of the last batch that was read from that partition, or -1. */
  readonly leaderEpoch: number;
  /** Whether a partition that can have the key has lost its oldest records. */
  readonly isTrimmed: boolean;
  readonly isKeyed: boolean;
}

/** What one request reads on the node. */
const scanBytes = 8 * 1024 * 1024;

/** The topic has grown, or its name belongs to another topic by now. */
class TopicReplaced extends Error {}

/** Returns the committed records of the key. */
export async function scanKey(
  network: Network,
  name: string,
  key: Uint8Array,
  signal?: AbortSignal,
): Promise<ScannedKey> {
  const { partitions, ...topic } = await network.topic(name);
  const topicId = asTopicId(topic.topicId);
  const scan = async (partition: number): Promise<PartitionScan> => {
    const id = { topic: name, topicId, partition };
    return new PartitionScan(network, new FetchedPartition(id, "earliest", 0), key).run(signal);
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
    const next = own.source.position;
    const all = [...others, own];
    const records = mergeByTime(all.map((each) => each.records));
    const isTrimmed = all.some((each) => each.isTrimmed);
    const { leaderEpoch, isKeyed } = own;
    return { records, partition, next, topicId, leaderEpoch, isTrimmed, isKeyed };
  } catch (error) {
    if (error instanceof TopicReplaced) return scanKey(network, name, key, signal);
    throw error;
  }
}

class PartitionScan {
  readonly records: ScannedKey["records"][number][] = [];
  readonly source: FetchedPartition;
  /** Whether the node has said that no other partition can have the key. */
  wasAlwaysKeyed = false;
  isKeyed = false;
  isTrimmed = false;
  leaderEpoch = -1;
  readonly #network: Network;
  readonly #key: Uint8Array;

  constructor(network: Network, source: FetchedPartition, key: Uint8Array) {
    this.#network = network;
    this.source = source;
    this.#key = key;
    source.position = 0;
  }

  /** Reads up to the end that the partition has at the first response. */
  async run(signal: AbortSignal | undefined): Promise<this> {
    const { source, records } = this;
    while (!source.hasEnded) {
      signal?.throwIfAborted();
      await atLeader(this.#network, source, (leader) => this.#fetch(leader), "fetch");
      for (const batch of source.batches.splice(0))
        for (const record of recordsOf(batch, this.#key))
          records.push({ ...detach(record), partition: source.partition });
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
      key: this.#key,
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
      this.wasAlwaysKeyed = response.wasAlwaysKeyed;
      this.isKeyed = response.isKeyed || response.wasAlwaysKeyed;
      const filter = new BatchFilter(result.abortedTransactions);
      if (result.records !== null)
        this.leaderEpoch = Math.max(this.leaderEpoch, source.append(result.records, filter));
    }
    // The leader is recovering the partition, has no memory left, or has applied a quota.
    if (source.position === position && !source.hasEnded)
      throw new KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, subject);
  }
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
