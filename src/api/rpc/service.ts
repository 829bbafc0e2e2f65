// The RPC methods. They use the same Session, limits and problem types as the HTTP API.

import {
  create,
  type DescMessage,
  isMessage,
  type Message,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import {
  createContextKey,
  type createHandlerContext,
  type HandlerContext,
  type ServiceImpl,
} from "@connectrpc/connect";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { assert } from "../../base/assert.ts";
import { noTopicId } from "../../base/ids.ts";
import { eventPingMs, jsonRecordsMax } from "../../limits/limits.ts";
import type { Session } from "../gateway/session.ts";
import { conditionsOf } from "../gateway/conditions.ts";
import { positionsFrom } from "../gateway/positions.ts";
import { Problem, problemOf } from "../gateway/problems.ts";
import { Subscription } from "../records/subscription.ts";
import { errorOf, messageOf } from "./errors.ts";
import {
  Acks,
  type ConsumeRequest,
  ConsumeRequestSchema,
  type ConsumeResponse,
  ConsumeResponseSchema,
  type GetMetadataRequest,
  GetMetadataRequestSchema,
  type GetMetadataResponse,
  GetMetadataResponseSchema,
  type ProduceRequest,
  ProduceRequestSchema,
  type ProduceResponse,
  ProduceResponseSchema,
  type PyralogService,
  type Record,
  StoredSchema,
} from "./pyralog.gen.ts";
import { RecordList } from "../../record_codec/record_codec.ts";
import { type WriteResults, writeRecords } from "../gateway/writes.ts";

/** Maximum bytes of stored batches per streamed response. */
const responseBytesMax = 1024 * 1024;

export interface RpcClient {
  readonly session: Session;
  /** Turns off the listener's idle timeout once a stream has started. */
  readonly disableTimeout: () => void;
}

export interface RpcCall extends RpcClient {
  /** Fires when the client disconnects. The signal of a `HandlerContext` also fires at its deadline. */
  readonly signal: AbortSignal;
  /** Null until the body has been decoded. Connect passes an empty message to the method. */
  request: Message | null;
  /**
   * Connect would serialize a page on the data thread. A stream therefore queues each rendered envelope
   * here and yields an empty message, which the listener replaces.
   */
  readonly rendered: Uint8Array[];
}

export const clientKey = createContextKey<RpcCall | null>(null);

function clientOf(context: HandlerContext): RpcCall {
  const client = context.values.get(clientKey);
  assert(client !== null, "every RPC call has a client");
  return client;
}

/**
 * Call at the start of a method. Connect clears the timer of the client's deadline when the response
 * ends, which never happens if the client resets the stream during a write.
 */
function begin(context: HandlerContext): RpcCall {
  const controller = context as ReturnType<typeof createHandlerContext>; // proof: Connect creates it
  const abort = (): void => controller.abort(context.signal.reason);
  if (context.signal.aborted) abort();
  else context.signal.addEventListener("abort", abort, { once: true });
  return clientOf(context);
}

function requestOf<Type extends DescMessage>(
  context: HandlerContext,
  type: Type,
): MessageShape<Type> {
  const { request } = clientOf(context);
  assert(isMessage(request, type), "a method starts after its request has been decoded");
  return request;
}

function rethrow(error: unknown): never {
  throw errorOf(error);
}

export const service: ServiceImpl<typeof PyralogService> = {
  produce: (_, context) =>
    produce(begin(context).session, requestOf(context, ProduceRequestSchema), context).catch(
      rethrow,
    ),
  async *consume(_, context) {
    try {
      yield* consume(begin(context), requestOf(context, ConsumeRequestSchema), context);
    } catch (error) {
      // The deadline stops the poll, which then reports a shutdown.
      context.signal.throwIfAborted();
      rethrow(error);
    }
  },
  getMetadata: (_, context) =>
    metadata(begin(context).session, requestOf(context, GetMetadataRequestSchema)).catch(rethrow),
};

async function produce(
  session: Session,
  request: ProduceRequest,
  context: HandlerContext,
): Promise<ProduceResponse> {
  // With acks=none, the result of the append is not reported.
  session.authorize("Write", "Topic", request.topic);
  session.reportsChange = true;
  session.throttle.admit("producer_byte_rate");
  if (request.records.length === 0)
    throw new Problem("validation", "the request has no records. Send at least one.");
  if (request.records.length > jsonRecordsMax)
    throw new Problem(
      "body-too-large",
      `the request has more than ${jsonRecordsMax} records. Split it into several calls.`,
    );
  const isAcksAll = request.acks === Acks.ALL || request.acks === Acks.UNSPECIFIED;
  const payload = (): readonly Uint8Array[] => [toBinary(ProduceRequestSchema, request)];
  const conditions = conditionsOf(session.caller, { headers: context.requestHeader }, payload);
  const records = listOf(request.records);
  // The list has a copy. Release the message while waiting for the acknowledgment.
  request.records.length = 0;
  const topic =
    session.findTopic(request.topic) ?? (await session.createTopicForWrite(request.topic));
  const { partition } = request;
  const pending = writeRecords(session, topic, records, {
    acks: isAcksAll ? -1 : 1,
    partition,
    ...conditions,
  });
  if (request.acks === Acks.NONE) return create(ProduceResponseSchema);
  return responseOf(await pending, conditions.idempotency !== undefined);
}

function listOf(records: readonly Record[]): RecordList {
  const list = new RecordList(
    records.reduce(
      (sum, { key, value }) => sum + (key?.length ?? 0) + (value?.length ?? 0) + 8,
      16,
    ),
  );
  for (const { key = null, value = null, headers, timestamp } of records)
    list.add({
      ...{ key, value },
      headers: headers.map((header) => ({ key: header.key, value: header.value ?? null })),
      timestamp: timestamp === undefined ? -1 : msOf(timestamp),
    });
  return list;
}

function msOf(timestamp: Timestamp): number {
  const ms = timestampMs(timestamp);
  if (Number.isSafeInteger(ms) && ms >= 0) return ms;
  throw new Problem("validation", "a timestamp is before 1970. Omit it, or send a later one.");
}

/** With an Idempotency-Key, timestamps are omitted: a retry does not know the original ones. */
function responseOf(results: WriteResults, isKeyed: boolean): ProduceResponse {
  const { problems } = results;
  const first = problems.values().next().value;
  if (first !== undefined && problems.size === results.offsets.length) throw first;
  const stored = results.offsets.map((offset, i) => {
    const partition = results.partitions[i] ?? 0;
    const problem = problems.get(i);
    if (problem !== undefined)
      return create(StoredSchema, { partition, offset: -1n, problem: messageOf(problem) });
    const timestamp = isKeyed ? undefined : timeOf(results.timestamps[i] ?? -1);
    return create(StoredSchema, { partition, offset: BigInt(offset), timestamp });
  });
  return create(ProduceResponseSchema, { stored });
}

function timeOf(ms: number): Timestamp | undefined {
  return ms < 0 ? undefined : timestampFromMs(ms);
}

/** Yields an empty response for each one that it adds to `rendered`. */
async function* consume(
  { session, signal, rendered, disableTimeout }: RpcCall,
  request: ConsumeRequest,
  context: HandlerContext,
): AsyncGenerator<ConsumeResponse> {
  const topic = session.topic(request.topic);
  session.throttle.admit("consumer_byte_rate");
  if (request.limit < 0n)
    throw new Problem("validation", "limit is negative. Omit it for no limit.");
  const { from, partition } = request;
  const isolation = request.readCommitted ? "read_committed" : "read_uncommitted";
  const positions = await positionsFrom(
    session,
    topic,
    partition,
    from === "" ? "earliest" : from,
    isolation,
  );
  context.signal.throwIfAborted();
  const isJson = /json/i.test(context.requestHeader.get("content-type") ?? "");
  const subscription = new Subscription(session, topic, positions, {
    ...{ partition, key: request.key, isolation, bytesMax: responseBytesMax, clamp: false },
    format: { id: `rpc ${isJson}`, layoutOf: ({ next }) => ({ kind: "rpc", next, isJson }) },
  });
  // Empty responses act as keep-alives and detect a dead client.
  const close = session.openStream({
    end: () => subscription.stop(),
    checkLogin: () => subscription.recheck(),
    lastActive: null,
  });
  // Connect does not end the generator of a client that disconnects while a write is pending.
  signal.addEventListener("abort", close);
  // A response that waits for the client stays in memory after the deadline, and so must its charge.
  let isWriting = false;
  const onDeadline = (): void => {
    if (!isWriting) close();
  };
  context.signal.addEventListener("abort", onDeadline);
  disableTimeout();
  let next = "";
  let remaining = request.limit === 0n ? Number.POSITIVE_INFINITY : Number(request.limit);
  let isFirst = !request.untilEnd;
  // The generator's own variables would keep the last page while it waits for the next one.
  const renderNext = async (): Promise<boolean> => {
    const waitMs = request.untilEnd ? 0 : eventPingMs;
    // The first response has only the position, so that a client can resume before the first record.
    const page = await (isFirst
      ? subscription.renderPosition()
      : subscription.nextPage(waitMs, remaining));
    isFirst = false;
    if (request.untilEnd && page.next === next) return false;
    next = page.next;
    remaining -= page.count;
    // The listener charges only its own copies.
    subscription.holdRendered(page.body.length);
    // A stopped subscription charges nothing.
    context.signal.throwIfAborted();
    rendered.push(encodeEnvelope(0, page.body));
    return true;
  };
  try {
    while (remaining > 0 && (await renderNext())) {
      isWriting = true;
      yield create(ConsumeResponseSchema);
      isWriting = false;
      if (context.signal.aborted) close();
    }
  } finally {
    signal.removeEventListener("abort", close);
    context.signal.removeEventListener("abort", onDeadline);
    close();
  }
}

async function metadata(
  session: Session,
  { topics }: GetMetadataRequest,
): Promise<GetMetadataResponse> {
  session.throttle.admit("request_percentage");
  const response = await session.request("Metadata", {
    topics: topics.length === 0 ? null : topics.map((name) => ({ topicId: noTopicId, name })),
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
  });
  const failed = response.topics.find(({ errorCode }) => errorCode !== 0);
  if (failed !== undefined)
    throw problemOf(
      failed.errorCode,
      failed.errorCode === 3 ? `topic "${failed.name}" does not exist` : "",
    );
  return create(GetMetadataResponseSchema, {
    clusterId: response.clusterId ?? "",
    controller: response.controllerId,
    nodes: response.brokers.map(({ nodeId, host, port, rack }) => ({
      ...{ node: nodeId, host, port },
      rack: rack ?? "",
    })),
    topics: response.topics.map(({ name, partitions }) => ({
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
