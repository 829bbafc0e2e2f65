// Kafka requests for tests and benchmarks, in old non-flexible versions that current brokers still
// accept. There is one function per API. Error codes are returned, not thrown.

import { BodyWriter, type Connection, type Reader } from "./connection.ts";

export const code = {
  none: 0,
  offsetOutOfRange: 1,
  corruptMessage: 2,
  unknownTopicOrPartition: 3,
  messageTooLarge: 10,
  offsetMetadataTooLarge: 12,
  illegalGeneration: 22,
  unknownMemberId: 25,
  rebalanceInProgress: 27,
  topicAlreadyExists: 36,
  invalidConfig: 40,
  invalidRequest: 42,
  invalidRecord: 87,
} as const;

const timeoutMs = 30_000;

function strings(body: BodyWriter, values: readonly string[]): BodyWriter {
  body.int32(values.length);
  for (const value of values) body.string(value);
  return body;
}

/** ElectLeaders v1: moves the partition to its preferred leader. */
export async function electPreferred(
  connection: Connection,
  topic: string,
  partition: number,
): Promise<void> {
  const preferred = new BodyWriter().int8(0).int32(1).string(topic).int32(1).int32(partition);
  await connection.request(43, 1, preferred.int32(timeoutMs));
}

export interface TopicOptions {
  readonly partitions?: number;
  /** -1 selects the broker's default. Defaults to 1. */
  readonly replicationFactor?: number;
  /** The replicas of each partition, with the leader first. Replaces the two options above. */
  readonly assignment?: readonly (readonly number[])[];
  readonly configs?: Readonly<Record<string, string>>;
}

/** CreateTopics v2, one topic. */
export async function createTopic(
  connection: Connection,
  name: string,
  options: TopicOptions = {},
): Promise<{ error: number; message: string | null }> {
  const body = new BodyWriter()
    .int32(1)
    .string(name)
    .int32(options.assignment ? -1 : (options.partitions ?? 1))
    .int16(options.assignment ? -1 : (options.replicationFactor ?? 1))
    .int32(options.assignment?.length ?? 0);
  for (const [index, replicas] of options.assignment?.entries() ?? []) {
    body.int32(index).int32(replicas.length);
    for (const id of replicas) body.int32(id);
  }
  const configs = Object.entries(options.configs ?? {});
  body.int32(configs.length);
  for (const [key, value] of configs) body.string(key).string(value);
  const response = await connection.request(19, 2, body.int32(timeoutMs).int8(0));
  response.int32();
  const [created] = response.array(() => {
    response.string();
    return { error: response.int16(), message: response.nullableString() };
  });
  if (created === undefined) throw new Error("CreateTopics returned no topic");
  return created;
}

/** DeleteTopics v1, one topic. */
export async function deleteTopic(connection: Connection, name: string): Promise<number> {
  const body = strings(new BodyWriter(), [name]).int32(timeoutMs);
  const response = await connection.request(20, 1, body);
  response.int32();
  return response.array(() => [response.string(), response.int16()] as const)[0]?.[1] ?? -1;
}

export interface TopicState {
  readonly error: number;
  readonly name: string;
  readonly partitions: readonly PartitionState[];
}

export interface PartitionState {
  readonly error: number;
  readonly leader: number;
  readonly replicas: readonly number[];
  readonly isr: readonly number[];
}

/** Returns only the topics of `clusterMetadata`. */
export async function metadata(
  connection: Connection,
  topics: readonly string[],
  autoCreate = false,
): Promise<TopicState[]> {
  return (await clusterMetadata(connection, topics, autoCreate)).topics;
}

/** Metadata v4. `nodes` maps each broker ID to host:port. An empty topic list returns no topics. */
export async function clusterMetadata(
  connection: Connection,
  topics: readonly string[],
  autoCreate = false,
): Promise<{ nodes: ReadonlyMap<number, string>; topics: TopicState[] }> {
  const body = strings(new BodyWriter(), topics).int8(autoCreate ? 1 : 0);
  const response = await connection.request(3, 4, body);
  response.int32();
  const nodes = new Map<number, string>();
  response.array(() => {
    nodes.set(response.int32(), `${response.string()}:${response.int32()}`);
    response.nullableString(); // rack
  });
  response.nullableString(); // cluster id
  response.int32(); // controller
  const states = response.array(() => {
    const error = response.int16();
    const name = response.string();
    response.boolean(); // internal
    const partitions: PartitionState[] = [];
    response.array(() => {
      const partitionError = response.int16();
      const index = response.int32();
      const leader = response.int32();
      const replicas = response.array(() => response.int32());
      const isr = response.array(() => response.int32());
      partitions[index] = { error: partitionError, leader, replicas, isr };
    });
    return { error, name, partitions };
  });
  return { nodes, topics: states };
}

/** CreatePartitions v0 for one topic. Returns all results so that tests can check their count. */
export async function createPartitions(
  connection: Connection,
  name: string,
  count: number,
): Promise<{ name: string; error: number; message: string | null }[]> {
  const body = new BodyWriter().int32(1).string(name).int32(count).int32(-1);
  const response = await connection.request(37, 0, body.int32(timeoutMs).int8(0));
  response.int32();
  return response.array(() => ({
    name: response.string(),
    error: response.int16(),
    message: response.nullableString(),
  }));
}

export const topicResource = 2;
export const brokerResource = 4;

export interface ConfigEntry {
  readonly value: string | null;
  /** 1 = topic, 2 = dynamic broker, 4 = static broker, 5 = default. */
  readonly source: number;
}

/** DescribeConfigs v1 for one resource. Null `keys` selects all configs. */
export async function describeConfigs(
  connection: Connection,
  type: number,
  name: string,
  keys: readonly string[] | null,
): Promise<{ error: number; configs: Map<string, ConfigEntry> }> {
  const body = new BodyWriter().int32(1).int8(type).string(name);
  if (keys === null) body.int32(-1);
  else strings(body, keys);
  const response = await connection.request(32, 1, body.int8(0));
  response.int32();
  const [result] = response.array(() => {
    const error = response.int16();
    response.nullableString();
    response.int8();
    response.string();
    const configs = new Map<string, ConfigEntry>();
    response.array(() => {
      const key = response.string();
      const value = response.nullableString();
      response.boolean(); // read-only
      configs.set(key, { value, source: response.int8() });
      response.boolean(); // sensitive
      response.array(() => [response.string(), response.nullableString(), response.int8()]);
    });
    return { error, configs };
  });
  if (result === undefined) throw new Error("DescribeConfigs returned no resource");
  return result;
}

export type ConfigChange = readonly [
  key: string,
  operation: "set" | "delete" | "append" | "subtract",
  value: string | null,
];

/** IncrementalAlterConfigs v0 of one resource. */
export async function alterConfigs(
  connection: Connection,
  type: number,
  name: string,
  changes: readonly ConfigChange[],
): Promise<{ error: number; message: string | null }> {
  const body = new BodyWriter().int32(1).int8(type).string(name).int32(changes.length);
  for (const [key, operation, value] of changes) {
    body.string(key).int8(["set", "delete", "append", "subtract"].indexOf(operation)).string(value);
  }
  const response = await connection.request(44, 0, body.int8(0));
  response.int32();
  const [result] = response.array(() => {
    const found = { error: response.int16(), message: response.nullableString() };
    response.int8();
    response.string();
    return found;
  });
  if (result === undefined) throw new Error("IncrementalAlterConfigs returned no resource");
  return result;
}

export interface ProduceResult {
  readonly error: number;
  readonly baseOffset: number;
}

/** Reads a one-topic response into a map by partition. `read` decodes what follows the index. */
function readPartitions<T>(response: Reader, read: () => T): Map<number, T> {
  const results = new Map<number, T>();
  response.array(() => {
    response.string(); // topic
    response.array(() => results.set(response.int32(), read()));
  });
  return results;
}

/** Returns the result for `partition`, and throws if the response omitted it. */
export function resultFor<T>(results: ReadonlyMap<number, T>, partition: number): T {
  const result = results.get(partition);
  if (result === undefined) throw new Error(`the response omits partition ${partition}`);
  return result;
}

/** Encodes a Produce v7 request that sends the same batch to one or more partitions. */
export function produceBody(
  topic: string,
  partitions: number | readonly number[],
  batch: Uint8Array,
  acks: number,
  waitMs = timeoutMs,
): BodyWriter {
  const indexes = [partitions].flat();
  const body = new BodyWriter().string(null).int16(acks).int32(waitMs);
  body.int32(1).string(topic).int32(indexes.length);
  for (const index of indexes) body.int32(index).bytes(batch);
  return body;
}

/** Sends a `produceBody` with acks=all or 1. */
export async function sendProduce(
  connection: Connection,
  body: BodyWriter,
): Promise<Map<number, ProduceResult>> {
  const response = await connection.request(0, 7, body);
  return readPartitions(response, () => {
    const result = { error: response.int16(), baseOffset: response.int64() };
    response.int64(); // log append time
    response.int64(); // log start offset
    return result;
  });
}

/** Produces one batch to one partition. */
export async function produce(
  connection: Connection,
  topic: string,
  partition: number,
  batch: Uint8Array,
  acks: -1 | 1 = -1,
  waitMs = timeoutMs,
): Promise<ProduceResult> {
  const body = produceBody(topic, partition, batch, acks, waitMs);
  return resultFor(await sendProduce(connection, body), partition);
}

export interface FetchResult {
  readonly error: number;
  readonly highWatermark: number;
  readonly logStart: number;
  readonly bytes: Buffer;
}

export interface FetchOptions {
  readonly maxWaitMs?: number;
  readonly minBytes?: number;
  readonly partitionMaxBytes?: number;
  /** Uses v11 with a rack that no node is in, so that every replica serves the fetch (KIP-392). */
  readonly allowFollower?: boolean;
}

/** Fetches from one partition. */
export async function fetchPartition(
  connection: Connection,
  topic: string,
  partition: number,
  offset: number,
  options: FetchOptions = {},
): Promise<FetchResult> {
  const offsets = new Map([[partition, offset]]);
  return resultFor(await fetchPartitions(connection, topic, offsets, options), partition);
}

/** Fetch v5 without a session. `offsets` maps each partition to its fetch offset. */
export async function fetchPartitions(
  connection: Connection,
  topic: string,
  offsets: ReadonlyMap<number, number>,
  options: FetchOptions = {},
): Promise<Map<number, FetchResult>> {
  const body = new BodyWriter().int32(-1).int32(options.maxWaitMs ?? 0);
  body
    .int32(options.minBytes ?? 0)
    .int32(50 * 1024 * 1024)
    .int8(0);
  const { allowFollower = false } = options;
  if (allowFollower) body.int32(0).int32(-1); // no session
  body.int32(1).string(topic).int32(offsets.size);
  const { partitionMaxBytes = 4 * 1024 * 1024 } = options;
  for (const [partition, offset] of offsets) {
    body.int32(partition);
    if (allowFollower) body.int32(-1); // leader epoch
    body.int64(offset).int64(-1).int32(partitionMaxBytes);
  }
  if (allowFollower) body.int32(0).string("elsewhere"); // forgotten topics, rack
  const response = await connection.request(1, allowFollower ? 11 : 5, body);
  response.int32(); // throttle time
  if (allowFollower) response.take(6); // session error and ID
  return readPartitions(response, () => {
    const error = response.int16();
    const highWatermark = response.int64();
    response.int64(); // last stable offset
    const logStart = response.int64();
    response.array(() => [response.int64(), response.int64()]); // aborted transactions
    if (allowFollower) response.int32(); // preferred read replica
    return { error, highWatermark, logStart, bytes: response.nullableBytes() ?? Buffer.alloc(0) };
  });
}

export const latest = -1;
export const earliest = -2;

/** ListOffsets v1. */
export async function listOffsets(
  connection: Connection,
  topic: string,
  partitions: readonly number[],
  timestamp: number,
): Promise<Map<number, { error: number; timestamp: number; offset: number }>> {
  const body = new BodyWriter().int32(-1).int32(1).string(topic).int32(partitions.length);
  for (const partition of partitions) body.int32(partition).int64(timestamp);
  const response = await connection.request(2, 1, body);
  return readPartitions(response, () => ({
    error: response.int16(),
    timestamp: response.int64(),
    offset: response.int64(),
  }));
}

/** Looks up an offset in one partition. */
export async function listOffset(
  connection: Connection,
  topic: string,
  partition: number,
  timestamp: number,
): Promise<{ error: number; timestamp: number; offset: number }> {
  return resultFor(await listOffsets(connection, topic, [partition], timestamp), partition);
}

/** DeleteRecords v0 of one partition: raises the log start offset. */
export async function deleteRecords(
  connection: Connection,
  topic: string,
  partition: number,
  offset: number,
): Promise<{ error: number; logStart: number }> {
  const body = new BodyWriter().int32(1).string(topic).int32(1).int32(partition).int64(offset);
  const response = await connection.request(21, 0, body.int32(timeoutMs));
  response.int32();
  const results = readPartitions(response, () => ({
    logStart: response.int64(),
    error: response.int16(),
  }));
  return resultFor(results, partition);
}

/** InitProducerId v0 without a transactional id. */
export async function initProducerId(
  connection: Connection,
): Promise<{ error: number; id: number; epoch: number }> {
  const response = await connection.request(22, 0, new BodyWriter().string(null).int32(timeoutMs));
  response.int32();
  return { error: response.int16(), id: response.int64(), epoch: response.int16() };
}

/** ApiVersions v0: maps each API key to its lowest and highest version. */
export async function apiVersions(
  connection: Connection,
): Promise<Map<number, readonly [number, number]>> {
  const response = await connection.request(18, 0, new BodyWriter());
  const error = response.int16();
  if (error !== code.none) throw new Error(`ApiVersions returned error ${error}`);
  return new Map(
    response.array(
      () => [response.int16(), [response.int16(), response.int16()] as const] as const,
    ),
  );
}
