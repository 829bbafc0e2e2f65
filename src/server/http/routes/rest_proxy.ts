// The part of the REST Proxy API v2 that programs use without a consumer of their own: topics,
// partitions, produce and records, under its media types. Its errors are `{ error_code, message }`.
//
// Redpanda's proxy and Confluent's differ in places. Requests are taken as either of them takes them.
// A produce is answered as by Confluent's, with an entry for each record, where Redpanda's has one for
// each partition; records are answered as by Redpanda's, because Confluent's has no such route.

import { endsOf } from "../../gateway/positions.ts";
import { Type } from "@sinclair/typebox";
import { httpRecordsMax, httpWaitMsMax, jsonBytesMax, jsonDepthMax } from "../../../base/limits.ts";
import type { StoredRecord } from "../../../wire/records.ts";
import { mediaTypeOf, parseJson, withBody } from "../body.ts";
import { type Session, partitionOf } from "../../gateway/session.ts";
import { describeCluster } from "./cluster.ts";
import { JsonScan, known } from "../../../base/json_text.ts";
import { Poll } from "../../gateway/poll.ts";
import { Problem, type Slug } from "../../gateway/problems.ts";
import { type Exchange, exactly, type Method, param, type Route, route } from "../routes.ts";
import { partitionSchema } from "./schemas.ts";
import { Shape } from "../shape.ts";
import { Outcomes, Spread } from "../../gateway/record_batcher.ts";
import { describeSettings, metadataOf } from "./topics.ts";

const control = "application/vnd.kafka.v2+json";
const binary = "application/vnd.kafka.binary.v2+json";
const json = "application/vnd.kafka.json.v2+json";

/** Statuses by their own numbers, or `status * 100 + n`. */
const codes = {
  badRequest: 40002,
  topicNotFound: 40401,
  partitionNotFound: 40402,
  kafkaError: 50002,
  retriable: 50003,
  unavailable: 50302,
} as const;

const part = Type.Optional(Type.Unknown());
const produceShape = new Shape(
  exactly({
    records: Type.Array(
      exactly({
        key: part,
        value: part,
        partition: Type.Optional(Type.Union([partitionSchema, Type.Null()])),
      }),
      { minItems: 1 },
    ),
  }),
);
const anyQuery = new Shape(Type.Object({}));
const bodyNames = known(["records"]);
const recordNames = known(["value", "key", "partition"]);

class ProxyError extends Error {
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

const ofSlug: ReadonlyMap<Slug, readonly [code: number, message: string]> = new Map([
  ["unknown-topic", [codes.topicNotFound, "Topic not found."]],
  ["unknown-partition", [codes.partitionNotFound, "Partition not found."]],
  ["malformed-json", [422, "the body is no JSON. Correct it and send it again."]],
  ["offset-out-of-range", [codes.badRequest, "offset_out_of_range"]],
]);

function errorOf(error: unknown): ProxyError {
  if (error instanceof ProxyError) return error;
  if (!(error instanceof Problem)) throw error;
  const named = ofSlug.get(error.slug);
  if (named !== undefined) return new ProxyError(...named);
  const { status } = error;
  const code = status < 500 ? status : status === 503 ? codes.unavailable : codes.kafkaError;
  return new ProxyError(code, error.message);
}

function answer(value: unknown, media: string): Response {
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return new Response(text, { headers: { "content-type": media } });
}

function proxyRoute(
  method: Method,
  path: string,
  run: (exchange: Exchange) => Promise<Response>,
): Route {
  const document = { tag: null, summary: "REST Proxy API v2", answers: {} };
  return route(method, path, anyQuery, document, async (exchange) => {
    try {
      return await run(exchange);
    } catch (error) {
      const { code, message } = errorOf(error);
      const status = code < 1000 ? code : Math.floor(code / 100);
      return Response.json(
        { error_code: code, message },
        { status, headers: { "content-type": "application/json" } },
      );
    }
  });
}

/** The first of `offered` that the client accepts; `any`: one will do for a client that says nothing. */
function accepted(exchange: Exchange, offered: readonly string[], any: boolean): string {
  const accept = exchange.request.headers.get("accept") ?? "*/*";
  for (const each of accept.split(",")) {
    const media = (each.split(";")[0] ?? "").trim().toLowerCase();
    if (offered.includes(media)) return media;
    if (any && media === "*/*") return offered[0] ?? "";
  }
  throw new ProxyError(406, `HTTP 406 Not Acceptable. Accept ${offered.join(" or ")}.`);
}

function partitionParam(session: Session, exchange: Exchange) {
  const topic = session.topic(param(exchange, "topic"));
  const text = param(exchange, "partition");
  const index = /^\d{1,10}$/.test(text) ? Number(text) : -1;
  return { topic, partition: partitionOf(topic, index) };
}

async function partitionsOf(session: Session, name: string) {
  const { partitions } = await metadataOf(session, name);
  return partitions.map(({ partitionIndex, leaderId, replicaNodes, isrNodes }) => ({
    partition: partitionIndex,
    leader: leaderId,
    replicas: replicaNodes.map((broker) => ({
      ...{ broker, leader: broker === leaderId, in_sync: isrNodes.includes(broker) },
    })),
  }));
}

/** What a value or key is stored as: bytes behind base64, or JSON as it is written. */
function stored(
  media: string,
  value: unknown,
  body: Uint8Array,
  [start, end]: Place,
): Uint8Array | null {
  if (value === undefined || value === null) return null;
  if (media === json) return body.subarray(start, end);
  const isBase64 = typeof value === "string" && /^[A-Za-z0-9+/]*={0,2}$/.test(value);
  if (isBase64 && value.length % 4 === 0) return Buffer.from(value, "base64");
  throw new ProxyError(422, `keys and values are base64 under ${binary}. Or send ${json}.`);
}

async function produce(
  session: Session,
  exchange: Exchange,
  partition: number | null,
): Promise<Response> {
  const media = mediaTypeOf(exchange.request);
  if (media !== binary && media !== json) {
    const next = `Send it as ${binary} or ${json}.`;
    throw new ProxyError(415, `HTTP 415 Unsupported Media Type. ${next}`);
  }
  const answered = accepted(exchange, [control], true);
  const topic = session.topic(param(exchange, "topic"));
  return withBody(session.gateway.bodies, exchange.request, jsonBytesMax, async (body) => {
    const { records } = produceShape.read(parseJson(body), "the body");
    const places = placesOf(body);
    const spread = new Spread(session, topic, -1);
    const outcomes = new Outcomes();
    const sent: Promise<void>[] = [];
    const timestamp = session.gateway.wallMs();
    const whole = records.map((each, i) => ({
      key: stored(media, each.key, body, places[i]?.key ?? nowhere),
      value: stored(media, each.value, body, places[i]?.value ?? nowhere),
      partition: partition ?? each.partition ?? null,
      timestamp,
    }));
    // All are judged before the first is stored.
    const targets = whole.map((each) => spread.place(each));
    for (const [i, record] of whole.entries()) {
      const target = targets[i];
      if (target !== undefined) spread.add(record, target, outcomes, sent);
    }
    spread.flush(outcomes, sent);
    await Promise.all(sent);
    const offsets = outcomes.offsets.map((offset, i) => {
      const problem = outcomes.problems.get(i);
      const code = problem?.extra["retryable"] === true ? codes.retriable : codes.kafkaError;
      return {
        partition: outcomes.partitions[i],
        offset,
        error_code: problem === undefined ? null : code,
        error: problem?.message ?? null,
      };
    });
    return answer({ offsets, key_schema_id: null, value_schema_id: null }, answered);
  });
}

type Place = readonly [start: number, end: number];
const nowhere: Place = [0, 0];

/** Where key and value of each record lie in the body. */
function placesOf(body: Uint8Array) {
  const places: { key: Place; value: Place }[] = [];
  let [start, end] = nowhere;
  new JsonScan(bodyNames).reset(body).members((name, from, to) => {
    if (name === "records") [start, end] = [from, to];
  });
  const inner = new JsonScan(recordNames);
  new JsonScan().reset(body, start, end).elements((from, to) => {
    const found = { key: nowhere, value: nowhere };
    inner.reset(body, from, to).members((name, at, behind) => {
      if (name === "key" || name === "value") found[name] = [at, behind];
    });
    places.push(found);
  });
  return places;
}

function numberOf(query: URLSearchParams, name: string): number {
  const text = query.get(name) ?? "";
  if (text === "") throw new ProxyError(codes.badRequest, `Missing mandatory parameter '${name}'`);
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new ProxyError(codes.badRequest, `Invalid parameter '${name}' got '${text}'`);
}

async function records(session: Session, exchange: Exchange): Promise<Response> {
  const media = accepted(exchange, [binary, json], false);
  const query = new URL(exchange.request.url).searchParams;
  const offset = numberOf(query, "offset");
  const waitMs = Math.min(numberOf(query, "timeout"), httpWaitMsMax);
  const bytesMax = Math.max(1, Math.min(numberOf(query, "max_bytes"), jsonBytesMax));
  const { topic, partition } = partitionKnown(session, exchange);
  const poll = new Poll(session, topic, new Map([[partition, offset]]), bytesMax, false);
  const stop = (): void => poll.stop();
  exchange.request.signal.addEventListener("abort", stop);
  const shown: string[] = [];
  try {
    if (waitMs > 0) exchange.patient();
    await poll.next(httpRecordsMax, waitMs, (_partition, record) => {
      const where = `${topic.name}:${partition}`;
      const key = embedded(media, record.key, "key", record, where);
      const value = embedded(media, record.value, "value", record, where);
      shown.push(
        `{"topic":${JSON.stringify(topic.name)},"key":${key},"value":${value},"partition":${partition},"offset":${record.offset}}`,
      );
    });
  } finally {
    exchange.request.signal.removeEventListener("abort", stop);
    poll.stop();
  }
  return answer(`[${shown.join(",")}]`, media);
}

/** Redpanda's words, whichever of the two is missing. */
function partitionKnown(session: Session, exchange: Exchange) {
  try {
    return partitionParam(session, exchange);
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
    throw new ProxyError(codes.partitionNotFound, "unknown_topic_or_partition");
  }
}

function embedded(
  media: string,
  bytes: Uint8Array | null,
  what: string,
  { offset }: StoredRecord,
  where: string,
): string {
  if (bytes === null) return "null";
  if (media === binary) return `"${Buffer.from(bytes).toString("base64")}"`;
  try {
    if (new JsonScan().reset(bytes).nesting() <= jsonDepthMax) {
      parseJson(bytes);
      return Buffer.from(bytes).toString();
    }
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
  }
  const next = `Accept ${binary} instead.`;
  const which = `${what} of record at offset ${offset} in topic:partition ${where}`;
  throw new ProxyError(406, `Unable to serialize ${which}. ${next}`);
}

export function proxyRoutes(session: Session): readonly Route[] {
  return [
    proxyRoute("GET", "/brokers", async (exchange) => {
      const media = accepted(exchange, [control], true);
      const { brokers } = await describeCluster(session);
      return answer({ brokers: brokers.map(({ brokerId }) => brokerId) }, media);
    }),
    proxyRoute("GET", "/topics", async (exchange) => {
      const media = accepted(exchange, [control], true);
      return answer(
        (await session.request("ListTopics", {})).map(({ name }) => name).sort(),
        media,
      );
    }),
    proxyRoute("GET", "/topics/:topic", async (exchange) => {
      const media = accepted(exchange, [control], true);
      const { name } = session.topic(param(exchange, "topic"));
      const [settings, partitions] = await Promise.all([
        describeSettings(session, name),
        partitionsOf(session, name),
      ]);
      const configs = Object.fromEntries(settings.map((each) => [each.name, each.value]));
      return answer({ name, configs, partitions }, media);
    }),
    proxyRoute("GET", "/topics/:topic/partitions", async (exchange) => {
      const media = accepted(exchange, [control], true);
      return answer(await partitionsOf(session, param(exchange, "topic")), media);
    }),
    proxyRoute("GET", "/topics/:topic/partitions/:partition", async (exchange) => {
      const media = accepted(exchange, [control], true);
      const { topic, partition } = partitionParam(session, exchange);
      return answer((await partitionsOf(session, topic.name))[partition], media);
    }),
    proxyRoute("GET", "/topics/:topic/partitions/:partition/offsets", async (exchange) => {
      const media = accepted(exchange, [control], true);
      const { topic, partition } = partitionParam(session, exchange);
      const { start = 0, end = 0 } = (await endsOf(session, topic))[partition] ?? {};
      return answer({ beginning_offset: start, end_offset: end }, media);
    }),
    proxyRoute("GET", "/topics/:topic/partitions/:partition/records", (exchange) =>
      records(session, exchange),
    ),
    proxyRoute("POST", "/topics/:topic", (exchange) => produce(session, exchange, null)),
    proxyRoute("POST", "/topics/:topic/partitions/:partition", (exchange) => {
      return produce(session, exchange, partitionParam(session, exchange).partition);
    }),
  ];
}
