// The RPC methods. They use the same Session, limits and problem types as the HTTP API.

import {
  create,
  fromBinary,
  type DescMessage,
  isMessage,
  type Message,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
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
import { confirmTopicTag, positionsFrom, type Selection } from "../gateway/positions.ts";
import { Problem, problemOf } from "../gateway/problems.ts";
import { Subscription } from "../records/subscription.ts";
import { erase, getErasure } from "./erasure_methods.ts";
import { errorOf } from "./errors.ts";
import {
  Acks,
  type ConsumeRequest,
  ConsumeRequestSchema,
  type ConsumeResponse,
  ConsumeResponseSchema,
  EraseRequestSchema,
  GetErasureRequestSchema,
  type GetMetadataRequest,
  GetMetadataRequestSchema,
  type GetMetadataResponse,
  GetMetadataResponseSchema,
  ProduceRequestSchema,
  type ProduceResponse,
  ProduceResponseSchema,
  type PyralogService,
} from "./pyralog.gen.ts";
import { KeyRead } from "../gateway/key_reads.ts";
import { writeRecords } from "../gateway/writes.ts";
import { type DecodedProduce, encodeResults } from "./produce_messages.ts";
import { writeDelayed } from "../gateway/delayed_writes.ts";
import { delayedResponseOf, delayOptionsOf } from "./delay_messages.ts";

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
  /** In place of `request`, for Produce. */
  produce: DecodedProduce | null;
  /**
   * Connect would serialize a page on the data thread. A method therefore queues each rendered envelope
   * here and returns an empty message, which the listener replaces.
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
  produce: (_, context) => produce(begin(context), context).catch(rethrow),
  async *consume(_, context) {
    try {
      yield* consume(begin(context), requestOf(context, ConsumeRequestSchema), context);
    } catch (error) {
      // The deadline stops the poll, which then reports a shutdown.
      context.signal.throwIfAborted();
      rethrow(error);
    }
  },
  erase(_, context) {
    const { session, disableTimeout } = begin(context);
    disableTimeout();
    const request = requestOf(context, EraseRequestSchema);
    return erase(session, request, context.requestHeader).catch(rethrow);
  },
  getErasure: (_, context) =>
    getErasure(begin(context).session, requestOf(context, GetErasureRequestSchema)).catch(rethrow),
  getMetadata: (_, context) =>
    metadata(begin(context).session, requestOf(context, GetMetadataRequestSchema)).catch(rethrow),
};

async function produce(call: RpcCall, context: HandlerContext): Promise<ProduceResponse> {
  const { session } = call;
  assert(call.produce !== null, "a method starts after its request has been decoded");
  const { request, records, message } = call.produce;
  call.produce = null;
  // With acks=none, the result of the append is not reported.
  session.authorize("Write", "Topic", request.topic);
  session.reportsChange = true;
  session.throttle.admit("producer_byte_rate");
  if (records.count === 0)
    throw new Problem("validation", "the request has no records. Send at least one.");
  if (records.count > jsonRecordsMax)
    throw new Problem(
      "body-too-large",
      `the request has more than ${jsonRecordsMax} records. Split it into several calls.`,
    );
  const isAcksAll = request.acks === Acks.ALL || request.acks === Acks.UNSPECIFIED;
  // A retry may order the fields of its message differently.
  const payload = () => [
    toBinary(
      ProduceRequestSchema,
      fromBinary(ProduceRequestSchema, message, { readUnknownFields: false }),
    ),
  ];
  const conditions = conditionsOf(session.caller, { headers: context.requestHeader }, payload);
  const { partition, ifVersion } = request;
  if (ifVersion !== undefined && request.acks === Acks.NONE)
    throw new Problem("validation", "if_version does not apply to ACKS_NONE. Wait for the result.");
  const options = { acks: isAcksAll ? -1 : 1, partition, ifVersion, ...conditions };
  if (request.delay !== undefined)
    return delayedResponseOf(
      await writeDelayed(session, request.topic, records, delayOptionsOf(request.delay), options),
    );
  const topic =
    session.findTopic(request.topic) ??
    (ifVersion === undefined
      ? await session.createTopicForWrite(request.topic)
      : session.topic(request.topic));
  const pending = writeRecords(session, topic, records, options);
  if (request.acks === Acks.NONE) return create(ProduceResponseSchema);
  const results = await pending;
  const first = results.problems.get(0);
  if (first !== undefined && results.problems.size === results.offsets.length) throw first;
  // With an Idempotency-Key, timestamps are omitted: a retry does not know the original ones.
  const response = encodeResults(results, conditions.idempotency === undefined);
  const type = context.requestHeader.get("content-type") ?? "";
  if (context.protocolName === "connect" || /json/i.test(type))
    return fromBinary(ProduceResponseSchema, response);
  call.rendered.push(encodeEnvelope(0, response));
  return create(ProduceResponseSchema);
}

/** Yields an empty response for each one that it adds to `rendered`. */
async function* consume(
  { session, signal, rendered, disableTimeout }: RpcCall,
  request: ConsumeRequest,
  context: HandlerContext,
): AsyncGenerator<ConsumeResponse> {
  await confirmTopicTag(session, request.topic, request.from);
  const topic = session.topic(request.topic);
  session.throttle.admit("consumer_byte_rate");
  if (request.limit < 0n)
    throw new Problem("validation", "limit is negative. Omit it for no limit.");
  const { from, partition } = request;
  if (request.readCommitted && request.readUncommitted)
    throw new Problem(
      "validation",
      "read_committed and read_uncommitted exclude each other. Set one of them.",
    );
  const isolation = request.readUncommitted ? "read_uncommitted" : undefined;
  const { key } = request;
  const selection: Selection = { partition, key, isolation };
  const keyRead = key === undefined ? null : new KeyRead(session, { ...selection, key }, request);
  const start = from === "" ? "earliest" : from;
  const positions = await (keyRead?.start(topic, start) ??
    positionsFrom(session, topic, selection, start));
  context.signal.throwIfAborted();
  const isJson = /json/i.test(context.requestHeader.get("content-type") ?? "");
  const subscription = new Subscription(session, topic, positions, {
    ...selection,
    bytesMax: responseBytesMax,
    clamp: false,
    format: {
      id: keyRead === null ? `rpc ${isJson}` : null,
      layoutOf({ page, next, end }) {
        keyRead?.onPage(page);
        return {
          kind: "rpc",
          next,
          version: keyRead?.versionAt(end),
          isPartial: keyRead?.isPartial,
          isUnordered: keyRead?.isUnordered,
          isJson,
        };
      },
    },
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
    includeOffsetHistory: false,
    skipsLeaderPings: false,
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
      node: nodeId,
      host,
      port,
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
