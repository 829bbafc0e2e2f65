// Requests of the classic consumer group protocol.

import { BodyWriter, type Connection } from "./connection.ts";
import { code } from "./apis.ts";

/** FindCoordinator v0. The first call creates the offsets topic. Returns the error code. */
export async function findCoordinator(connection: Connection, group: string): Promise<number> {
  const response = await connection.request(10, 0, new BodyWriter().string(group));
  return response.int16();
}

export interface JoinResult {
  readonly error: number;
  readonly generation: number;
  readonly leader: string;
  readonly memberId: string;
  readonly members: readonly { readonly id: string; readonly subscription: Buffer | null }[];
}

export interface JoinOptions {
  readonly memberId?: string;
  readonly sessionTimeoutMs?: number;
  readonly rebalanceTimeoutMs?: number;
  readonly protocol?: string;
  readonly topics?: readonly string[];
}

/** Kafka's consumer subscription, version 0. */
function subscription(topics: readonly string[]): Buffer {
  const body = new BodyWriter().int16(0).int32(topics.length);
  for (const topic of topics) body.string(topic);
  return Buffer.from(body.int32(-1).done());
}

/** JoinGroup v2. Resolves when the rebalance completes. */
export async function joinGroup(
  connection: Connection,
  group: string,
  options: JoinOptions = {},
): Promise<JoinResult> {
  const body = new BodyWriter().string(group).int32(options.sessionTimeoutMs ?? 10_000);
  body.int32(options.rebalanceTimeoutMs ?? 10_000).string(options.memberId ?? "");
  body
    .string("consumer")
    .int32(1)
    .string(options.protocol ?? "range");
  const response = await connection.request(11, 2, body.bytes(subscription(options.topics ?? [])));
  response.int32();
  const error = response.int16();
  const generation = response.int32();
  response.nullableString(); // protocol
  const leader = response.string();
  const memberId = response.string();
  const members = response.array(() => ({
    id: response.string(),
    subscription: response.nullableBytes(),
  }));
  return { error, generation, leader, memberId, members };
}

/** SyncGroup v1. Distinguishes a null assignment from an empty one. */
export async function syncGroup(
  connection: Connection,
  group: string,
  generation: number,
  memberId: string,
  assignments: ReadonlyMap<string, Uint8Array> = new Map(),
): Promise<{ error: number; assignment: Buffer | null }> {
  const body = new BodyWriter().string(group).int32(generation).string(memberId);
  body.int32(assignments.size);
  for (const [id, bytes] of assignments) body.string(id).bytes(bytes);
  const response = await connection.request(14, 1, body);
  response.int32();
  return { error: response.int16(), assignment: response.nullableBytes() };
}

/** Heartbeat v1. */
export async function heartbeat(
  connection: Connection,
  group: string,
  generation: number,
  memberId: string,
): Promise<number> {
  const body = new BodyWriter().string(group).int32(generation).string(memberId);
  const response = await connection.request(12, 1, body);
  response.int32();
  return response.int16();
}

/** LeaveGroup v1. */
export async function leaveGroup(
  connection: Connection,
  group: string,
  memberId: string,
): Promise<number> {
  const response = await connection.request(13, 1, new BodyWriter().string(group).string(memberId));
  response.int32();
  return response.int16();
}

export interface Commit {
  readonly partition: number;
  readonly offset: number;
  readonly metadata: string | null;
}

/** The identity used in OffsetCommit. Committing without a member ID requires an empty group. */
export interface Committer {
  readonly group: string;
  readonly generation: number;
  readonly memberId: string;
}

export function standaloneCommitter(group: string): Committer {
  return { group, generation: -1, memberId: "" };
}

/** OffsetCommit v2 for partitions of one topic; error codes by partition. */
export async function offsetCommit(
  connection: Connection,
  committer: Committer,
  topic: string,
  commits: readonly Commit[],
): Promise<Map<number, number>> {
  const body = new BodyWriter().string(committer.group).int32(committer.generation);
  body.string(committer.memberId).int64(-1).int32(1).string(topic).int32(commits.length);
  for (const commit of commits) {
    body.int32(commit.partition).int64(commit.offset).string(commit.metadata);
  }
  const response = await connection.request(8, 2, body);
  const codes = new Map<number, number>();
  response.array(() => {
    response.string();
    response.array(() => codes.set(response.int32(), response.int16()));
  });
  return codes;
}

/** OffsetFetch v2 for partitions of one topic. The offset is -1 if nothing was committed. */
export async function offsetFetch(
  connection: Connection,
  group: string,
  topic: string,
  partitions: readonly number[],
): Promise<{ error: number; commits: Commit[] }> {
  const body = new BodyWriter().string(group).int32(1).string(topic).int32(partitions.length);
  for (const partition of partitions) body.int32(partition);
  const response = await connection.request(9, 2, body);
  let error: number = code.none;
  const commits = response
    .array(() => {
      response.string();
      return response.array(() => {
        const partition = response.int32();
        const offset = response.int64();
        const metadata = response.nullableString();
        error ||= response.int16();
        return { partition, offset, metadata };
      });
    })
    .flat();
  return { error: response.int16() || error, commits };
}
