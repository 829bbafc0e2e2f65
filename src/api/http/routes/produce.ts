// The produce route. Content-Type selects the body format: JSON or MessagePack with one or many records,
// NDJSON with one record per line, raw bytes as a single value, or a Kafka record batch. The route reads
// the body itself, because JSON values are stored byte for byte and NDJSON is streamed.

import { type Static, Type } from "@sinclair/typebox";
import { viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { keyedProducerIdMin, reservedProducerIdMessage } from "../../../base/ids.ts";
import { jsonBytesMax } from "../../../limits/limits.ts";
import { describeBatchLimit, isNodeLimit } from "../../../contracts/operations/batch_limits.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import {
  conditionsOf,
  expectedHeader,
  keyHeader,
  rejectConditions,
} from "../../gateway/conditions.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { timeOf } from "../../gateway/positions.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import {
  type ProduceResults,
  sendRecords,
  sliceForResults,
  RecordBatcher,
} from "../../gateway/record_batcher.ts";
import { partitionOf, type Session } from "../../gateway/session.ts";
import { schemaHeaders } from "../../../contracts/log/schema_frame.ts";
import { encodeFramed } from "../../schemas/serde.ts";
import { batchHeaderBytes, batchProducerId } from "../../../wire/batch.ts";
import { bufferedBytesOf } from "../../gateway/bodies.ts";
import { withBody } from "../../gateway/body_reader.ts";
import { Coalescer } from "../ingest/coalescer.ts";
import { produceNdjson } from "../ingest/ndjson.ts";
import { MediaType, requireContentType } from "../media_types.ts";
import {
  type IncomingRecord,
  parseJsonRecords,
  recordListSchema,
  recordSchema,
} from "../record_json.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  isoTime,
  model,
  nullable,
  offsetSchema,
  parseIntegers,
  partitionSchema,
  problems,
  problemSchema,
  responseSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "../schemas.ts";

const { json, ndjson, binary, text, msgpack, msgpackAlias, batch } = MediaType;
const mediaTypes = [json, ndjson, binary, text, msgpack, msgpackAlias, batch];
const jsonHeaders = { "content-type": `${json};charset=utf-8` };
const recordHeaderPrefix = "x-record-header-";
/** With `none`, the broker still responds to us; we just do not wait for it. */
const kafkaAcks = { all: -1, leader: 1, none: 1 } as const;

const produceQuery = strictObject({
  acks: Type.Optional(
    Type.Union([Type.Literal("all"), Type.Literal("leader"), Type.Literal("none")], {
      description:
        "Use all (default) or leader to wait for the topic's durability, or none to respond immediately.",
    }),
  ),
  key: Type.Optional(Type.String({ description: "The record key, if the body is a raw value." })),
  keySubject: Type.Optional(
    Type.String({ description: "Encode keys with this subject's latest schema." }),
  ),
  valueSubject: Type.Optional(
    Type.String({ description: "Encode values with this subject's latest schema." }),
  ),
  partition: Type.Optional(partitionSchema),
  timestamp: Type.Optional(
    Type.String({ description: "The RFC 3339 timestamp, if the body is a raw value." }),
  ),
});
const produceHeaders = Type.Object({
  [keyHeader]: Type.Optional(
    Type.String({
      description:
        "A retry with the same key returns the original offsets and stores nothing. Each partition remembers its last 10,000 keys.",
    }),
  ),
  [expectedHeader]: Type.Optional(
    Type.String({ description: "Fail with 409 unless the first record would get this offset." }),
  ),
});

// These are not unions, for which generators make wrapper types that guess the alternative.
const recordResult = model(
  "RecordResult",
  {
    partition: Type.Optional(partitionSchema),
    offset: Type.Optional(offsetSchema),
    timestamp: Type.Optional(nullable(timeSchema)),
    problem: Type.Optional(problemSchema),
  },
  { description: "Where the record is stored, or else its problem." },
);
const resultSchema = model(
  "ProduceResponse",
  {
    offsets: Type.Optional(Type.Array(recordResult)),
    done: Type.Optional(Type.Boolean()),
    lines: Type.Optional(Type.Integer()),
    failed: Type.Optional(Type.Integer()),
    problems: Type.Optional(
      Type.Array(model("LineProblem", { line: Type.Integer(), problem: problemSchema })),
    ),
  },
  { description: "Has `offsets`, or for an NDJSON upload the other fields." },
);
const jsonBody: object = {
  ...strictModel("ProduceRequest", {
    ...Type.Partial(recordListSchema(recordSchema)).properties,
    ...recordSchema.properties,
  }),
  description: "Either `records`, or the fields of one record.",
};

interface Produce {
  readonly session: Session;
  readonly request: Request;
  readonly topic: Topic;
  readonly query: Static<typeof produceQuery>;
  readonly mediaType: string;
  readonly acks: number;
}

/** Covers the batch header, and a key and record headers, which come from the request's head. */
const rawOverheadBytes = 64 * 1024;

/** Reads a body that becomes one batch. */
function withRawBody<T>(
  { session, request, topic }: Produce,
  use: (body: Uint8Array<ArrayBuffer>) => Promise<T>,
): Promise<T> {
  const explain = (receivedBytes: number): string => {
    const bytes = Math.max(receivedBytes, Number(request.headers.get("content-length")) || 0);
    const limit = describeBatchLimit(
      session.gateway.sizes,
      topic.maxMessageBytes,
      bytes + rawOverheadBytes,
    );
    const remedy = isNodeLimit(limit)
      ? ""
      : " Send a smaller one, or raise that config of the topic.";
    return `the body is larger than ${limit}.${remedy}`;
  };
  return withBody(session, request, topic.maxMessageBytes, use, explain);
}

/** For a write to a topic that does not exist. Bun reads the body meanwhile, so this charges it. */
export async function createTopic(
  session: Session,
  request: Request,
  name: string,
): Promise<Topic> {
  const bufferedBytes = bufferedBytesOf(request);
  await session.admit(request, bufferedBytes, bufferedBytes);
  return session.createTopicForWrite(name);
}

export function produceRoutes(gateway: Gateway) {
  const coalescer = new Coalescer();
  return routeGroup(gateway, { tags: ["Records"] }).post(
    "/v1/topics/:topic/records",
    async ({ session, request, params, query, disableTimeout }) => {
      const mediaType = requireContentType(request, mediaTypes);
      const topic =
        session.findTopic(params.topic) ?? (await createTopic(session, request, params.topic));
      const acks = kafkaAcks[query.acks ?? "all"];
      const produce = { session, request, topic, query, mediaType, acks };
      const hasSubject = (query.keySubject ?? query.valueSubject) !== undefined;
      if (hasSubject && mediaType !== json)
        throw new Problem(
          "validation",
          `keySubject and valueSubject do not apply to ${mediaType}. Send ${json}.`,
        );
      if (mediaType === binary || mediaType === text)
        return withRawBody(produce, (bytes) => produceValue(produce, bytes));
      if (query.key !== undefined || query.timestamp !== undefined)
        throw new Problem(
          "validation",
          "the key and timestamp parameters apply only to a raw value. Set them in the record instead.",
        );
      if (mediaType !== ndjson && mediaType !== batch)
        return withBody(session, request, jsonBytesMax, (bytes) =>
          hasSubject ? produceEncoded(produce, bytes) : produceDocument(produce, bytes, coalescer),
        );
      rejectConditions(request, `${mediaType} bodies`);
      if (mediaType === batch) return withRawBody(produce, (bytes) => produceBatch(produce, bytes));
      disableTimeout();
      return produceNdjson(
        session,
        request,
        new RecordBatcher(session, topic, acks),
        query.partition ?? null,
      );
    },
    {
      detail: {
        operationId: "produce",
        summary: "Produce records",
        description:
          "Appends one record, or a list of `records`, and returns their offsets. Records with the same key go to the same partition. A topic that does not exist is created if auto.create.topics.enable is set.\n\nAn NDJSON upload is acknowledged line by line if the client accepts application/x-ndjson. MessagePack has the same fields as JSON, with keys and values as bytes. For a raw value, each X-Record-Header-NAME header becomes a record header. Any body can be compressed with Content-Encoding gzip or deflate.",
        requestBody: {
          required: true,
          content: {
            ...Object.fromEntries(mediaTypes.map((type) => [type, { schema: { type: "string" } }])),
            [json]: { schema: jsonBody },
          },
        },
      },
      parse: "none",
      transform: parseIntegers("partition"),
      query: produceQuery,
      headers: produceHeaders,
      response: {
        200: responseSchema(resultSchema, "All records were stored.", [json, ndjson]),
        202: responseSchema(resultSchema, "Accepted with acks=none."),
        207: responseSchema(resultSchema, "Some records failed."),
        ...problems(...bodyErrors, 404, 406, 409, 504, 507),
      },
    },
  );
}

/** A JSON or MessagePack body. */
async function produceDocument(
  produce: Produce,
  body: Uint8Array,
  coalescer: Coalescer,
): Promise<Response> {
  const { session, topic, mediaType } = produce;
  const parse =
    mediaType === json ? parseJsonRecords : (await import("../msgpack.ts")).parseMsgpackRecords;
  const nowMs = session.gateway.wallMs();
  const records = parse(body, nowMs);
  const [record] = records;
  // An out-of-range timestamp would fail the other requests in a shared batch.
  if (records.length > 1 || record?.timestamp !== nowMs || !canCoalesce(produce))
    return produceRecords(produce, records, [body]);
  const { results, index, done } = coalescer.add(session, topic, record, produce.acks);
  await done;
  const problem = results.problems.get(index);
  if (problem !== undefined) throw problem;
  return offsetsResponse(session, [metadataAt(results, index)]);
}

/** A JSON body whose keys or values are encoded with a registered schema. */
async function produceEncoded(produce: Produce, body: Uint8Array): Promise<Response> {
  const { session, query } = produce;
  const parts = (["key", "value"] as const).filter((part) => query[`${part}Subject`] !== undefined);
  let records = parseJsonRecords(body, session.gateway.wallMs(), parts);
  for (const part of parts) {
    const texts = records.map(({ [part]: bytes }) => bytes && Buffer.from(bytes).toString());
    const { values } = await encodeFramed(
      session,
      { subject: query[`${part}Subject`] ?? "" },
      texts,
    );
    records = records.map((record, i) => ({
      ...record,
      [part]: values[i],
      // The header of a consumed record would override the new prefix.
      headers: (record.headers ?? []).filter(({ key }) => key !== schemaHeaders[part]),
    }));
  }
  return produceRecords(produce, records, [body, query.keySubject ?? "", query.valueSubject ?? ""]);
}

/** Conditions apply to a whole batch, and one missing key or schema ID rejects a whole batch. */
function canCoalesce({ topic, query, request: { headers } }: Produce): boolean {
  if (topic.configs.validatesKeySchema || topic.configs.validatesValueSchema) return false;
  if (topic.compacts || query.acks === "none" || query.partition !== undefined) return false;
  return !headers.has(keyHeader) && !headers.has(expectedHeader);
}

/** The whole body is the value of one record. */
function produceValue(produce: Produce, value: Uint8Array): Promise<Response> {
  const { session, request, query } = produce;
  const headers = [...request.headers]
    .filter(([name]) => name.startsWith(recordHeaderPrefix))
    .map(([name, content]) => ({
      key: name.slice(recordHeaderPrefix.length),
      value: Buffer.from(content),
    }));
  const key = query.key === undefined ? null : Buffer.from(query.key);
  const timestamp =
    query.timestamp === undefined ? session.gateway.wallMs() : timeOf(query.timestamp, "the query");
  const payload = [value, ...headers.flatMap((header) => [header.key, header.value])];
  return produceRecords(produce, [{ key, value, headers, timestamp, partition: null }], payload);
}

/** The broker validates the batch exactly like one from a Kafka client. */
async function produceBatch(
  { session, topic, query, acks }: Produce,
  body: Uint8Array,
): Promise<Response> {
  if (query.partition === undefined)
    throw new Problem("validation", "a record batch needs a partition. Add ?partition=N.", {
      pointer: "/partition",
    });
  const partition = partitionOf(topic, query.partition);
  if (body.byteLength >= batchHeaderBytes && batchProducerId(viewOf(body), 0) >= keyedProducerIdMin)
    throw problemOf(ErrorCode.INVALID_RECORD, reservedProducerIdMessage);
  const append = session.produce(topic, partition, body, acks);
  if (query.acks === "none") {
    append.catch(() => {}); // the client opted out of the result
    return offsetsResponse(session, [], 202);
  }
  const { baseOffset, logAppendTimeMs } = await append;
  return offsetsResponse(session, [
    { partition, offset: baseOffset, timestamp: isoTime(logAppendTimeMs) },
  ]);
}

/** `payload` and the query distinguish a retry from another request with the same Idempotency-Key. */
async function produceRecords(
  { session, request, topic, query, mediaType, acks }: Produce,
  records: readonly IncomingRecord[],
  payload: readonly (string | Uint8Array)[],
): Promise<Response> {
  const parameters = [mediaType, query.key, query.partition, query.timestamp].map((value) =>
    String(value ?? ""),
  );
  const conditions = conditionsOf(session.caller, request, () => [...parameters, ...payload]);
  const pending = sendRecords(
    new RecordBatcher(session, topic, acks, conditions),
    records,
    query.partition,
  );
  if (query.acks === "none") return offsetsResponse(session, [], 202);
  const results = await pending;
  const [firstProblem] = results.problems.values();
  if (firstProblem !== undefined && results.problems.size === records.length) throw firstProblem;
  await sliceForResults(session, results);
  // For a deduplicated retry the original timestamp is unknown, and both responses must be equal.
  const override = request.headers.has(keyHeader) ? { timestamp: null } : {};
  const offsets = records.map((_, i) => {
    const problem = results.problems.get(i);
    return problem === undefined
      ? { ...metadataAt(results, i), ...override }
      : { problem: problem.body() };
  });
  return offsetsResponse(session, offsets, firstProblem === undefined ? 200 : 207);
}

function metadataAt({ partitions, offsets, timestamps }: ProduceResults, i: number) {
  return { partition: partitions[i], offset: offsets[i], timestamp: isoTime(timestamps[i] ?? -1) };
}

function offsetsResponse(session: Session, offsets: readonly object[], status = 200): Response {
  return respond(session, JSON.stringify({ offsets }), { status, headers: jsonHeaders });
}
