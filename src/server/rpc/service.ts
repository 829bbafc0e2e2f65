// What the methods of the service do: the same calls to the node as requests over HTTP, by the same
// bridge, with the same limits and the same problems.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { createContextKey, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import { noTopicId } from "../../base/ids.ts";
import { eventPingMs, httpRecordsMax, httpStreamsMax } from "../../base/limits.ts";
import type { NewRecord, StoredRecord } from "../../wire/records.ts";
import type { Bridge } from "../gateway/gateway.ts";
import { conditionsOf } from "../http/ingest/conditions.ts";
import { followTopic } from "../http/routes/events.ts";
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

/** Called when a stream has begun: its client may be silent for as long as it wants. */
export const patience = createContextKey<() => void>(() => {});

export function serviceOf(bridge: Bridge): ServiceImpl<typeof PyralogService> {
  return {
    produce: (request, context) =>
      produce(bridge, request, context).catch((error: unknown) => {
        throw errorOf(error);
      }),
    async *consume(request, context) {
      try {
        yield* consume(bridge, request, context);
      } catch (error) {
        throw errorOf(error);
      }
    },
    getMetadata: (request) =>
      metadata(bridge, request).catch((error: unknown) => {
        throw errorOf(error);
      }),
  };
}

async function produce(
  bridge: Bridge,
  request: ProduceRequest,
  context: HandlerContext,
): Promise<ProduceResponse> {
  const topic = bridge.knownTopic(request.topic);
  if (request.records.length === 0)
    throw new Problem("validation", "there are no records. Send at least one.");
  const isForAll = request.acks === Acks.ALL || request.acks === Acks.UNSPECIFIED;
  const payload = (): readonly Uint8Array[] => [toBinary(ProduceRequestSchema, request)];
  const conditions = conditionsOf({ headers: context.requestHeader }, payload);
  const spread = new Spread(bridge, topic, isForAll ? -1 : 1, conditions);
  const records = request.records.map((each) => recordOf(each, bridge.host.node.broker.wall));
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
  bridge: Bridge,
  request: ConsumeRequest,
  context: HandlerContext,
): AsyncGenerator<ConsumeResponse> {
  const topic = bridge.knownTopic(request.topic);
  if (request.limit < 0n)
    throw new Problem("validation", "limit is below 0. Leave it out for no limit.");
  const { from, partition } = request;
  const positions = await positionsFrom(bridge, topic, partition, from === "" ? "earliest" : from);
  if (context.signal.aborted) return;
  if (bridge.streams.size >= httpStreamsMax) throw busy();
  const poll = new Poll(bridge, topic, positions, answerBytesMax, false);
  // Answers without records find out whether the client is there.
  const running = { end: () => poll.stop(), lastActive: null, giveUp: () => poll.stop() };
  bridge.streams.add(running);
  context.signal.addEventListener("abort", running.end);
  context.values.get(patience)();
  let next = "";
  let left = request.limit === 0n ? Number.POSITIVE_INFINITY : Number(request.limit);
  try {
    while (left > 0) {
      if (partition === undefined) followTopic(bridge, topic, positions);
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
    bridge.streams.delete(running);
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
  bridge: Bridge,
  { topics }: GetMetadataRequest,
): Promise<GetMetadataResponse> {
  const answer = await bridge.ask("Metadata", {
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
