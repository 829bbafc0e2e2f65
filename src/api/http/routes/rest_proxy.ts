// The stateless part of the Kafka REST Proxy API v2: topics, partitions, produce, and fetch by offset.
// Errors have the form `{ error_code, message }`.
//
// Confluent's and Redpanda's proxies differ, and we accept requests meant for either. Produce responses
// follow Confluent (one entry per record). Fetch follows Redpanda, because Confluent has no such route.

import { httpRecordsMax, jsonBytesMax } from "../../../limits/limits.ts";
import { conditionsOf } from "../../gateway/conditions.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Poll } from "../../gateway/poll.ts";
import { offsetRanges } from "../../gateway/positions.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { partitionOf, errorResponse, type Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { isUserTopic, listTopics } from "../../gateway/topic_list.ts";
import { renderPage } from "../../records/record_workers.ts";
import { readTextBody } from "../../gateway/body_reader.ts";
import { toProblem } from "../errors.ts";
import { negotiate, requireContentType } from "../media_types.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import { noQuery } from "../schemas.ts";
import { describeCluster } from "./cluster.ts";
import { fetchPage } from "./consume.ts";
import { describeConfigs, fetchMetadata } from "./topics.ts";
import {
  parseJsonBody,
  RecordError,
  RecordList,
  unset,
} from "../../../record_codec/record_codec.ts";
import { writeRecords } from "../../gateway/writes.ts";

const v2 = "application/vnd.kafka.v2+json";
const binary = "application/vnd.kafka.binary.v2+json";
const json = "application/vnd.kafka.json.v2+json";

/** An error code is either an HTTP status or `status * 100 + n`. */
const codes = {
  badRequest: 40002,
  topicNotFound: 40401,
  partitionNotFound: 40402,
  kafkaError: 50002,
  retriable: 50003,
  unavailable: 50302,
} as const;

class ProxyError extends Error {
  readonly errorCode: number;
  readonly headers: Problem["headers"];

  constructor(errorCode: number, message: string, headers: Problem["headers"] = {}) {
    super(abbreviate(message));
    this.errorCode = errorCode;
    this.headers = headers;
  }
}

function toProxyError({ slug, status, message, headers }: Problem): ProxyError {
  if (slug === "unknown-topic") return new ProxyError(codes.topicNotFound, "Topic not found.");
  if (slug === "unknown-partition")
    return new ProxyError(codes.partitionNotFound, "Partition not found.");
  if (slug === "offset-out-of-range")
    return new ProxyError(codes.badRequest, "offset_out_of_range");
  if (status < 500) return new ProxyError(status, message, headers);
  return new ProxyError(status === 503 ? codes.unavailable : codes.kafkaError, message);
}

function resolvePartition(session: Session, params: { topic: string; partition: string }) {
  const topic = session.topic(params.topic);
  const index = /^\d{1,10}$/.test(params.partition) ? Number(params.partition) : -1;
  return { topic, partition: partitionOf(topic, index) };
}

async function describePartitions(session: Session, topic: string) {
  const { partitions } = await fetchMetadata(session, topic);
  return partitions.map(({ partitionIndex, leaderId, replicaNodes, isrNodes }) => ({
    partition: partitionIndex,
    leader: leaderId,
    replicas: replicaNodes.map((broker) => ({
      broker,
      leader: broker === leaderId,
      in_sync: isrNodes.includes(broker),
    })),
  }));
}

function parseRecords(body: Uint8Array, mediaType: string): RecordList {
  const records = new RecordList(body);
  const encoding = mediaType === json ? "json" : "base64";
  try {
    parseJsonBody(body, records, { key: encoding, value: encoding, isRestProxy: true });
  } catch (error) {
    if (!(error instanceof RecordError)) throw error;
    const isPayload =
      mediaType === binary && ["/key", "/value"].includes(String(error.extra["pointer"]));
    const remedy = `Keys and values must be base64 in ${binary}. Use ${json} for JSON.`;
    throw new ProxyError(422, isPayload ? remedy : error.message);
  }
  return records;
}

async function produce(session: Session, request: Request, name: string, partition?: number) {
  const mediaType = requireContentType(request, [binary, json]);
  const body = await readTextBody(session, request, jsonBytesMax);
  const conditions = conditionsOf(session.caller, request, () => [
    mediaType,
    String(partition ?? ""),
    body,
  ]);
  const records = parseRecords(body, mediaType);
  // The partition in the path overrides that of a record.
  if (partition !== undefined) records.partitions.fill(unset);
  const topic = session.findTopic(name) ?? (await session.createTopicForWrite(name));
  const results = await writeRecords(session, topic, records, {
    acks: -1,
    partition,
    ...conditions,
  });
  // A client that sets a condition expects its status. Confluent reports other failures by record.
  const first = results.problems.get(0);
  if (first !== undefined && results.problems.size === results.offsets.length)
    if (first.slug === "offset-mismatch" || first.slug === "idempotency-reused") throw first;
  const offsets = results.offsets.map((offset, i) => {
    const problem = results.problems.get(i);
    const code = problem?.extra["retryable"] === true ? codes.retriable : codes.kafkaError;
    return {
      partition: results.partitions[i],
      offset,
      error_code: problem === undefined ? null : code,
      error: problem?.message ?? null,
    };
  });
  return { offsets, key_schema_id: null, value_schema_id: null };
}

/** The error messages are Redpanda's. */
function requireInteger(query: Record<string, string>, name: string): number {
  const text = query[name] ?? "";
  if (text === "") throw new ProxyError(codes.badRequest, `Missing mandatory parameter '${name}'`);
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new ProxyError(codes.badRequest, `Invalid parameter '${name}' got '${text}'`);
}

export function restProxyRoutes(gateway: Gateway) {
  return routeGroup(gateway, { hide: true })
    .onError(({ error }) => {
      const { errorCode, message, headers } =
        error instanceof ProxyError ? error : toProxyError(toProblem(error, gateway.log));
      const status = errorCode < 1000 ? errorCode : Math.floor(errorCode / 100);
      const body = JSON.stringify({ error_code: errorCode, message });
      return errorResponse(body, status, { ...headers, "content-type": "application/json" });
    })
    .get(
      "/topics/:topic/partitions/:partition/records",
      async ({ session, request, params, query, disableTimeout }) => {
        const mediaType = negotiate(request, [binary, json]);
        const start = requireInteger(query, "offset");
        const waitMs = requireInteger(query, "timeout");
        const bytesMax = Math.max(1, Math.min(requireInteger(query, "max_bytes"), jsonBytesMax));
        // Redpanda does not distinguish a missing topic from a missing partition here.
        if (session.findTopic(params.topic)?.slots[Number(params.partition)] === undefined)
          throw new ProxyError(codes.partitionNotFound, "unknown_topic_or_partition");
        const { topic, partition } = resolvePartition(session, params);
        if (waitMs > 0) disableTimeout();
        const poll = new Poll(session, topic, new Map([[partition, start]]), bytesMax, false);
        const page = await fetchPage(poll, request, httpRecordsMax, waitMs);
        const layout = {
          kind: "rest-proxy",
          topic: topic.name,
          isJson: mediaType === json,
        } as const;
        return respond(session, await renderPage(session, page, layout), {
          headers: { "content-type": mediaType, vary: "accept" },
        });
      },
    )
    .onBeforeHandle(({ request, set }) => {
      // Applies to all the routes below.
      set.headers["content-type"] = negotiate(request, [v2]);
    })
    .get("/brokers", async ({ session }) => {
      const { brokers } = await describeCluster(session);
      return { brokers: brokers.map(({ brokerId }) => brokerId) };
    })
    .get("/topics", async ({ session }) =>
      (await listTopics(session, { isWanted: isUserTopic })).map(({ name }) => name),
    )
    .get("/topics/:topic", async ({ session, params }) => {
      const entries = await describeConfigs(session, params.topic);
      const configs = Object.fromEntries(entries.map(({ name, value }) => [name, value]));
      return {
        name: params.topic,
        configs,
        partitions: await describePartitions(session, params.topic),
      };
    })
    .get("/topics/:topic/partitions", async ({ session, params }) =>
      describePartitions(session, params.topic),
    )
    .get("/topics/:topic/partitions/:partition", async ({ session, params }) => {
      const { topic, partition } = resolvePartition(session, params);
      return (await describePartitions(session, topic.name))[partition];
    })
    .get("/topics/:topic/partitions/:partition/offsets", async ({ session, params }) => {
      const { topic, partition } = resolvePartition(session, params);
      const ranges = await offsetRanges(session, topic, "read_uncommitted", [partition]);
      const { start = 0, end = 0 } = ranges[partition] ?? {};
      return { beginning_offset: start, end_offset: end };
    })
    .post(
      "/topics/:topic",
      async ({ session, request, params }) => produce(session, request, params.topic),
      { parse: "none", query: noQuery },
    )
    .post(
      "/topics/:topic/partitions/:partition",
      async ({ session, request, params }) =>
        produce(session, request, params.topic, resolvePartition(session, params).partition),
      { parse: "none", query: noQuery },
    );
}
