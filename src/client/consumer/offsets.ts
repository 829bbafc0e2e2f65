// Looks up offsets at the leaders: one request per leader, retried if a leader moves.

import { ErrorCode } from "../../base/error_code.ts";
import { leaderEpoch as toEpoch, none, partitionIndex } from "../../base/ids.ts";
import type { Connection } from "../network/connection.ts";
import { isStale, isTransient, KafkaError, UsageError } from "../errors.ts";
import type { Network, Purpose, TopicMetadata } from "../network/network.ts";
import { type Isolation, IsolationLevel } from "../../wire/markers.ts";
import { keyOf, type PartitionId, Time } from "../../admin/admin.ts";

export { keyOf, type PartitionId, Time };

export interface PartitionOffset extends PartitionId {
  /** The next offset to read. */
  readonly offset: number;
}

export interface TimeQuery extends PartitionId {
  /** Unix time in milliseconds, or one of `Time`. */
  readonly timestamp: number;
}

export interface FoundOffset {
  /** -1 if no record has this timestamp or a later one. */
  readonly offset: number;
  /** The record's timestamp; -1 for a special timestamp. */
  readonly timestamp: number;
}

/** For `Time.latest`, `leaderEpoch` is the leader's current one. It is -1 if the broker has none. */
export type ListedOffset = FoundOffset & { readonly leaderEpoch: number };

/** Returns the results in query order. */
export async function listOffsets(
  network: Network,
  queries: readonly TimeQuery[],
  isolation: Isolation = "read_uncommitted",
): Promise<readonly FoundOffset[]> {
  const found = new Array<FoundOffset | null>(queries.length).fill(null);
  await fillOffsets(network, queries, isolation, found);
  return found.map((each) => each ?? { offset: -1, timestamp: -1 });
}

/** Like `listOffsets`, but the result is null for a partition that stays unavailable. */
export async function listAvailableOffsets(
  network: Network,
  queries: readonly TimeQuery[],
  isolation: Isolation = "read_uncommitted",
): Promise<readonly (FoundOffset | null)[]> {
  const found = new Array<FoundOffset | null>(queries.length).fill(null);
  await fillOffsets(network, queries, isolation, found).catch((error: unknown) => {
    if (!isTransient(error)) throw error;
  });
  return found;
}

async function fillOffsets(
  network: Network,
  queries: readonly TimeQuery[],
  isolation: Isolation,
  found: (FoundOffset | null)[],
): Promise<void> {
  await network.withRetries(async () => {
    const pending = queries
      .map((query, index) => ({ query, index }))
      .filter(({ index }) => found[index] === null);
    const byLeader = new Map<number, typeof pending>();
    let leaderless: KafkaError | null = null;
    // `leaderOf` would request the metadata again after each leaderless partition.
    const topics = new Map<string, TopicMetadata>();
    for (const each of pending) {
      const { topic, partition } = each.query;
      const metadata = topics.get(topic) ?? (await network.topic(topic));
      topics.set(topic, metadata);
      const leader =
        metadata.partitions[partition]?.leader ?? (await leaderOf(network, each.query));
      if (leader < 0) {
        leaderless ??= new KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, keyOf(each.query));
        continue;
      }
      const group = byLeader.get(leader);
      if (group === undefined) byLeader.set(leader, [each]);
      else group.push(each);
    }
    const requests = [...byLeader].map(async ([leader, each]) => {
      const responses = await listOffsetsAt(
        network,
        leader,
        each.map(({ query }) => query),
        isolation,
      );
      let failed: KafkaError | null = null;
      for (const { query, index } of each) {
        const response = responses.get(keyOf(query));
        if (response === undefined) continue;
        if (response instanceof KafkaError) failed = response;
        else found[index] = { offset: response.offset, timestamp: response.timestamp };
        if (response instanceof KafkaError && isStale(response.code))
          network.invalidate(query.topic);
      }
      if (failed !== null) throw failed;
    });
    const outcomes = await Promise.allSettled(requests);
    const failure = outcomes.find((each) => each.status === "rejected");
    if (failure === undefined && leaderless === null) return;
    for (const topic of topics.keys()) network.invalidate(topic);
    throw failure?.reason ?? leaderless;
  });
}

/** @throws KafkaError LEADER_NOT_AVAILABLE, or UsageError if the partition does not exist. */
export async function leaderOf(network: Network, id: PartitionId): Promise<number> {
  let metadata = await network.topic(id.topic);
  if (id.partition >= metadata.partitions.length) {
    // The partition may have been added since the metadata was cached.
    network.invalidate(id.topic);
    metadata = await network.topic(id.topic);
  }
  const partition = metadata.partitions[id.partition];
  if (partition === undefined) {
    const last = metadata.partitions.length - 1;
    throw new UsageError(`topic ${id.topic} has partitions 0 to ${last}, not ${id.partition}`);
  }
  if (partition.leader < 0) {
    network.invalidate(id.topic);
    throw new KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, keyOf(id));
  }
  return partition.leader;
}

/** Runs `use` against the partition's leader, and retries if it moves. */
export function atLeader<T>(
  network: Network,
  id: PartitionId,
  use: (connection: Connection) => Promise<T>,
  purpose?: Purpose,
  retryMs?: number,
): Promise<T> {
  return network.withRetries(async () => {
    try {
      return await use(await network.node(await leaderOf(network, id), purpose));
    } catch (error) {
      network.invalidate(id.topic);
      throw error;
    }
  }, retryMs);
}

/** Sends one request. Returns the results by `keyOf`. */
export async function listOffsetsAt(
  network: Network,
  leader: number,
  queries: readonly TimeQuery[],
  isolation: Isolation,
): Promise<ReadonlyMap<string, ListedOffset | KafkaError>> {
  const connection = await network.node(leader);
  const byTopic = Map.groupBy(queries, ({ topic }) => topic);
  const response = await connection.call("ListOffsets", {
    replicaId: none,
    isolationLevel: IsolationLevel[isolation],
    topics: [...byTopic].map(([name, each]) => ({
      name,
      partitions: each.map(({ partition, timestamp }) => ({
        partitionIndex: partitionIndex(partition),
        currentLeaderEpoch: none,
        timestamp,
      })),
    })),
    timeoutMs: network.options.requestTimeoutMs,
  });
  const found = new Map<string, ListedOffset | KafkaError>();
  for (const { name, partitions } of response.topics) {
    for (const {
      partitionIndex: partition,
      errorCode,
      offset,
      timestamp,
      leaderEpoch,
    } of partitions) {
      const key = keyOf({ topic: name, partition });
      const isError = errorCode !== ErrorCode.NONE;
      found.set(key, isError ? new KafkaError(errorCode, key) : { offset, timestamp, leaderEpoch });
    }
  }
  return found;
}

/**
 * Returns the offset at which a leader epoch has ended, or -1 if the leader does not know it. Sends one
 * request. Source: KIP-320.
 */
export async function epochEndOf(
  network: Network,
  id: PartitionId,
  epoch: number,
): Promise<number> {
  const connection = await network.node(await leaderOf(network, id));
  const partition = partitionIndex(id.partition);
  const partitions = [{ partition, currentLeaderEpoch: none, leaderEpoch: toEpoch(epoch) }];
  const { topics } = await connection.call("OffsetForLeaderEpoch", {
    replicaId: none,
    topics: [{ topic: id.topic, partitions }],
  });
  const { errorCode = ErrorCode.OFFSET_NOT_AVAILABLE, endOffset = -1 } =
    topics[0]?.partitions[0] ?? {};
  if (errorCode !== ErrorCode.NONE) throw new KafkaError(errorCode, keyOf(id));
  return endOffset;
}
