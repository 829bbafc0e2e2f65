// What the methods of the service do: the same calls to the node as requests over HTTP, by the same
// session, with the same limits and the same problems.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { createContextKey, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import { assert } from "../../base/assert.ts";
import { noTopicId } from "../../base/ids.ts";
import { eventPingMs, httpRecordsMax, httpStreamsMax } from "../../base/limits.ts";
import type { NewRecord, StoredRecord } from "../../wire/records.ts";
import { type Session } from "../gateway/session.ts";
import { conditionsOf } from "../gateway/conditions.ts";
import { Poll, textOfPositions } from "../gateway/poll.ts";
import { positionsFrom } from "../gateway/positions.ts";
import { busy, Problem, problemOf } from "../gateway/problems.ts";
import { Outcomes, Spread } from "../gateway/record_batcher.ts";
import { errorOf, messageOf } from "./errors.ts";
import {
  Acks,
  type ConsumeRequest,
  type ConsumeResponse,
  ConsumeResponseSchema,
  type GetMetadataRequest,
  type GetMetadataResponse,
  GetMetadataResponseSchema,
  type ProduceRequest,
  ProduceRequestSchema,
  type ProduceResponse,
  ProduceResponseSchema,
  type PyralogService,
  type Record,
  StoredRecordSchema,
  StoredSchema,
} from "./pyralog.gen.ts";

/** Bytes of stored batches that one answer of a stream may bring. */
const answerBytesMax = 1024 * 1024;

export interface RpcClient {
  readonly session: Session;
  /** Turns off the listener's idle timeout once a stream has started. */
  readonly disableTimeout: () => void;
}

export const clientKey = createContextKey<RpcClient | null>(null);

function clientOf(context: HandlerContext): RpcClient {
  const client = context.values.get(clientKey);
  assert(client !== null, "every RPC call has a client");
  return client;
}

function rethrow(error: unknown): never {
  throw errorOf(error);
}

export const service: ServiceImpl<typeof PyralogService> = {
  produce: (request, context) =>
    produce(clientOf(context).session, request, context).catch(rethrow),
  async *consume(request, context) {
    try {
      yield* consume(clientOf(context).session, request, context);
    } catch (error) {
      rethrow(error);
    }
  },
  getMetadata: (request, context) => metadata(clientOf(context).session, request).catch(rethrow),
};

async function produce(
  session: Session,
  request: ProduceRequest,
  context: HandlerContext,
): Promise<ProduceResponse> {
  const topic = session.topic(request.topic);
  if (request.records.length === 0)
    throw new Problem("validation", "there are no records. Send at least one.");
  const isForAll = request.acks === Acks.ALL || request.acks === Acks.UNSPECIFIED;
  const payload = (): readonly Uint8Array[] => [toBinary(ProduceRequestSchema, request)];
  const conditions = conditionsOf({ headers: context.requestHeader }, payload);
  const spread = new Spread(session, topic, isForAll ? -1 : 1, conditions);
  const records = request.records.map((each) => recordOf(each, session.gateway.wallMs()));
  const places = records.map(({ key }) =>
    spread.place({ key, partition: request.partition ?? null }),
  );
  const outcomes = new Outcomes();
  const sent: Promise<void>[] = [];
  for (const [i, record] of records.entries()) {
    const place = places[i];
    if (place !== undefined) spread.add(record, place, outcomes, sent);
  }
  spread.flush(outcomes, sent);
  // They lie in batches now; the message outlives the wait for the disk.
  request.records.length = 0;
  records.length = 0;
  if (request.acks === Acks.NONE) return create(ProduceResponseSchema);
  await Promise.all(sent);
  return storedOf(outcomes, conditions.once !== undefined);
}

function recordOf({ key, value, headers, timestamp }: Record, wall: number): NewRecord {
  return {
    key: key ?? null,
    value: value ?? null,
    headers: headers.map((header) => ({ key: header.key, value: header.value ?? null })),
    timestamp: timestamp === undefined ? wall : msOf(timestamp),
  };
}

function msOf(timestamp: Timestamp): number {
  const ms = timestampMs(timestamp);
  if (Number.isSafeInteger(ms) && ms >= 0) return ms;
  throw new Problem(
    "validation",
    "a timestamp lies before 1970. Leave it out, or send a later one.",
  );
}

/** `isKeyed`: of a repeat the first time is not known here. */
function storedOf(outcomes: Outcomes, isKeyed: boolean): ProduceResponse {
  const { problems } = outcomes;
  const first = problems.values().next().value;
  if (first !== undefined && problems.size === outcomes.count) throw first;
  const stored = outcomes.offsets.map((offset, i) => {
    const partition = outcomes.partitions[i] ?? 0;
    const problem = problems.get(i);
    if (problem !== undefined)
      return create(StoredSchema, { partition, offset: -1n, problem: messageOf(problem) });
    const timestamp = isKeyed ? undefined : timeOf(outcomes.timestamps[i] ?? -1);
    return create(StoredSchema, { partition, offset: BigInt(offset), timestamp });
  });
  return create(ProduceResponseSchema, { stored });
}

function timeOf(ms: number): Timestamp | undefined {
  return ms < 0 ? undefined : timestampFromMs(ms);
}

async function* consume(
  session: Session,
  request: ConsumeRequest,
  context: HandlerContext,
): AsyncGenerator<ConsumeResponse> {
  const topic = session.topic(request.topic);
  if (request.limit < 0n)
    throw new Problem("validation", "limit is below 0. Leave it out for no limit.");
  const { from, partition } = request;
  const positions = await positionsFrom(session, topic, partition, from === "" ? "earliest" : from);
  if (context.signal.aborted) return;
  if (session.gateway.streams.size >= httpStreamsMax) throw busy();
  const poll = new Poll(session, topic, positions, answerBytesMax, false);
  // Answers without records find out whether the client is there.
  const running = { end: () => poll.stop(), lastActive: null, expire: () => poll.stop() };
  session.gateway.streams.add(running);
  context.signal.addEventListener("abort", running.end);
  clientOf(context).disableTimeout();
  let next = "";
  let left = request.limit === 0n ? Number.POSITIVE_INFINITY : Number(request.limit);
  try {
    while (left > 0) {
      if (partition === undefined) poll.addNewPartitions();
      const response = create(ConsumeResponseSchema);
      const waitMs = request.untilEnd ? 0 : eventPingMs;
      const count = await poll.next(Math.min(left, httpRecordsMax), waitMs, (at, record) =>
        response.records.push(viewOf(at, record)),
      );
      response.next = textOfPositions(positions);
      if (request.untilEnd && response.next === next) return;
      next = response.next;
      left -= count;
      yield response;
    }
  } finally {
    context.signal.removeEventListener("abort", running.end);
    session.gateway.streams.delete(running);
    poll.stop();
  }
}

function viewOf(partition: number, record: StoredRecord) {
  const { key, value, headers, timestamp } = record;
  return create(StoredRecordSchema, {
    partition,
    offset: BigInt(record.offset),
    timestamp: timeOf(timestamp),
    ...(key !== null && { key }),
    ...(value !== null && { value }),
    headers: headers.map((header) => ({
      key: header.key,
      ...(header.value !== null && { value: header.value }),
    })),
  });
}

async function metadata(
  session: Session,
  { topics }: GetMetadataRequest,
): Promise<GetMetadataResponse> {
  const answer = await session.request("Metadata", {
    topics: topics.length === 0 ? null : topics.map((name) => ({ topicId: noTopicId, name })),
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
  });
  const wrong = answer.topics.find(({ errorCode }) => errorCode !== 0);
  if (wrong !== undefined)
    throw problemOf(
      wrong.errorCode,
      wrong.errorCode === 3 ? `there is no topic "${wrong.name}"` : "",
    );
  return create(GetMetadataResponseSchema, {
    clusterId: answer.clusterId ?? "",
    controller: answer.controllerId,
    nodes: answer.brokers.map(({ nodeId, host, port, rack }) => ({
      ...{ node: nodeId, host, port },
      rack: rack ?? "",
    })),
    topics: answer.topics.map(({ name, partitions }) => ({
      name: name ?? "",
      partitions: partitions.map((each) => ({
        partition: each.partitionIndex,
        leader: each.leaderId,
        leaderEpoch: each.leaderEpoch,
        replicas: [...each.replicaNodes],
        inSync: [...each.isrNodes],
      })),
    })),
  });
}
