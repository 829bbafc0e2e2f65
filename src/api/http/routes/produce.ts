// The produce route. Content-Type selects the body format: JSON or MessagePack with one or many records,
// NDJSON with one record per line, raw bytes as a single value, or a Kafka record batch. The route reads
// the body itself, because JSON values are stored byte for byte and NDJSON is streamed.

import { isUtf8 } from "node:buffer";
import { type Static, Type } from "@sinclair/typebox";
import { freeBuffer, viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { keyedProducerIdMin, reservedProducerIdMessage } from "../../../base/ids.ts";
import { jsonBytesMax } from "../../../limits/limits.ts";
import { describeBatchLimit, isNodeLimit } from "../../../contracts/operations/batch_limits.ts";
import {
  conditionsOf,
  expectedHeader,
  keyHeader,
  rejectConditions,
} from "../../gateway/conditions.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { timeOf } from "../../gateway/positions.ts";
import { partitionOf, Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { headersOfText } from "../../../text/value_type.ts";
import { encodeRecords, type PartSchemas } from "../../schemas/serde.ts";
import { batchHeaderBytes, batchProducerId } from "../../../wire/batch.ts";
import { readBody, readTextBody } from "../../gateway/body_reader.ts";
import { produceNdjson } from "../ndjson.ts";
import { MediaType, requireContentType } from "../media_types.ts";
import { respond, respondFast } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  describeHeaders,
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
  timeParameter,
  timeSchema,
} from "../schemas.ts";
import {
  JsonWriter,
  numberAt,
  parseJsonBody,
  RecordList,
} from "../../../record_codec/record_codec.ts";
import { BatchSummary, summaryStride } from "../../../contracts/log/batch_summary.ts";
import { summarizeBatch } from "../../../storage/storage.ts";
import type { WriteOptions } from "../../gateway/record_write.ts";
import { type WriteResults, writeRecords } from "../../gateway/writes.ts";
import { recordListSchema, recordSchema } from "../record_schemas.ts";
import { delayedResultSchema, delayOf, delayQuery, renderDelayed } from "../delay_query.ts";
import { writeDelayed } from "../../gateway/delayed_writes.ts";

const { json, ndjson, binary, text, msgpack, msgpackAlias, batch } = MediaType;
const mediaTypes = [json, ndjson, binary, text, msgpack, msgpackAlias, batch];
const jsonHeaders = { "content-type": `${json};charset=utf-8` };
/** RFC 7240. A preference is not a demand, so any other is ignored. */
const minimalPreference = /(?:^|,)\s*return\s*=\s*("?)minimal\1\s*(?:[,;]|$)/i;
const minimalHeaders = { ...jsonHeaders, "preference-applied": "return=minimal" };
const recordHeaderPrefix = "x-record-header-";
/** With `none`, the broker still responds to us; we just do not wait for it. */
const kafkaAcks = { all: -1, leader: 1, none: 1 } as const;

const noSchemas: PartSchemas = [];

function schemaVersionOf(subject: string) {
  const description = `The version of \`${subject}\`. Default: the latest, which can stop matching your records when a new version is registered.`;
  return Type.Optional(Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1, description }));
}

const produceQuery = strictObject({
  createTopic: Type.Optional(
    Type.Boolean({ description: "With false, a topic that does not exist is never created." }),
  ),
  acks: Type.Optional(
    Type.Union([Type.Literal("all"), Type.Literal("leader"), Type.Literal("none")], {
      description:
        "Use all (default) or leader to wait for the topic's durability, or none to respond immediately.",
    }),
  ),
  key: Type.Optional(Type.String({ description: "The record key, if the body is a raw value." })),
  ifVersion: Type.Optional(
    Type.String({
      description:
        "Fail with 409 if the key of the records has got a record since this version, which a read or write of that key has returned.",
    }),
  ),
  keySubject: Type.Optional(
    Type.String({ description: "Encode keys with a schema of this subject." }),
  ),
  keySchemaVersion: schemaVersionOf("keySubject"),
  valueSubject: Type.Optional(
    Type.String({ description: "Encode values with a schema of this subject." }),
  ),
  valueSchemaVersion: schemaVersionOf("valueSubject"),
  partition: Type.Optional(partitionSchema),
  partitions: Type.Optional(
    Type.Union([Type.Literal("keep"), Type.Literal("by-key")], {
      description:
        "Whether records keep the partition that they name. Required for an export of a topic with another partition count.",
    }),
  ),
  timestamp: Type.Optional(timeParameter("The RFC 3339 timestamp, if the body is a raw value.")),
  dryRun: Type.Optional(
    Type.Boolean({
      description: "For NDJSON: report the lines that the topic would reject, and store nothing.",
    }),
  ),
  ...delayQuery.properties,
});
const produceHeaders = {
  [keyHeader]: Type.Optional(
    Type.String({
      description:
        "A retry with the same key returns the original offsets and stores nothing. Each partition remembers its last 10,000 keys.",
    }),
  ),
  [expectedHeader]: Type.Optional(
    Type.String({ description: "Fail with 409 unless the first record would get this offset." }),
  ),
  prefer: Type.Optional(
    Type.String({
      description: "With return=minimal, `offsets` is empty if all records were stored.",
    }),
  ),
};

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
    delayed: Type.Optional(Type.Array(delayedResultSchema)),
    version: Type.Optional(
      Type.String({ description: "With ifVersion: the version for the next write." }),
    ),
    done: Type.Optional(Type.Boolean()),
    lines: Type.Optional(Type.Integer()),
    failed: Type.Optional(Type.Integer()),
    partitionCount: Type.Optional(
      nullable(
        Type.Integer(),
        "After a dry run: the partition count that the lines state, or else their highest partition plus one.",
      ),
    ),
    problems: Type.Optional(
      Type.Array(model("LineProblem", { line: Type.Integer(), problem: problemSchema })),
    ),
  },
  {
    description:
      "Has `offsets`, for delayed records `delayed`, or for an NDJSON upload the other fields.",
  },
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
  readonly name: string;
  readonly query: Static<typeof produceQuery>;
  readonly schemas: PartSchemas;
  readonly mediaType: string;
  readonly acks: number;
}

function optionsOf({ acks, query }: Produce): WriteOptions {
  return {
    acks,
    partition: query.partition,
    partitionChoice: query.partitions,
    ifVersion: query.ifVersion,
  };
}

/** Covers the batch header, and a key and record headers, which come from the request's head. */
const rawOverheadBytes = 64 * 1024;

/** About the size of one record's result in JSON. */
const resultBytes = 72;

/** Reads a body that becomes one batch. */
function readRawBody({ session, request, name }: Produce): Promise<Uint8Array> {
  const { sizes, defaultMessageBytesMax } = session.gateway;
  const bytesMax = session.findTopic(name)?.maxMessageBytes ?? defaultMessageBytesMax;
  return readBody(session, request, bytesMax, (receivedBytes) => {
    const bytes = Math.max(receivedBytes, Number(request.headers.get("content-length")) || 0);
    const limit = describeBatchLimit(sizes, bytesMax, bytes + rawOverheadBytes);
    const remedy = isNodeLimit(limit)
      ? ""
      : " Send a smaller one, or raise that config of the topic.";
    return `the body is larger than ${limit}.${remedy}`;
  });
}

export function produceRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Records"] }).post(
    "/v1/topics/:topic/records",
    async ({ session, request, params: { topic: name }, query, disableTimeout }) => {
      const mediaType = requireContentType(request, mediaTypes);
      if (query.createTopic === false || query.dryRun === true) session.topic(name);
      const acks = kafkaAcks[query.acks ?? "all"];
      const schemas = schemasOf(query);
      const produce = { session, request, name, query, mediaType, acks, schemas };
      const isRaw = mediaType === binary || mediaType === text;
      const isUpload = mediaType === ndjson || mediaType === batch;
      if (schemas.length > 0 && mediaType !== json && mediaType !== ndjson)
        throw new Problem(
          "validation",
          `keySubject and valueSubject do not apply to ${mediaType}. Send ${json}.`,
        );
      if (query.dryRun === true && mediaType !== ndjson)
        throw new Problem("validation", `dryRun does not apply to ${mediaType}. Send ${ndjson}.`);
      if (!isRaw && (query.key !== undefined || query.timestamp !== undefined))
        throw new Problem(
          "validation",
          "the key and timestamp parameters apply only to a raw value. Set them in the record instead.",
        );
      if (query.ifVersion !== undefined && (query.acks === "none" || isUpload))
        throw new Problem(
          "validation",
          `ifVersion does not apply to acks=none, NDJSON or a record batch. Send ${json}, and wait for the result.`,
        );
      if (delayOf(query) !== null && (query.acks === "none" || isUpload))
        throw new Problem(
          "validation",
          `a delay does not apply to acks=none, NDJSON or a record batch. Send ${json}, and wait for the result.`,
        );
      if (!isUpload) return await produceRecords(produce, isRaw);
      rejectConditions(request, `${mediaType} bodies`);
      if (mediaType === batch) return await produceBatch(produce);
      disableTimeout();
      return await produceNdjson(session, request, name, {
        ...optionsOf(produce),
        schemas,
        isDryRun: query.dryRun === true,
      });
    },
    {
      detail: {
        operationId: "produce",
        summary: "Produce records",
        description:
          "Appends one record, or a list of `records`, and returns their offsets. Records with the same key go to the same partition. A topic that does not exist is created if auto.create.topics.enable is set.\n\nAn NDJSON upload is acknowledged line by line if the client accepts application/x-ndjson. MessagePack has the same fields as JSON, with keys and values as bytes. For a raw value, each X-Record-Header-NAME header becomes a record header. Any body can be compressed with Content-Encoding gzip or deflate.",
        ...describeHeaders(produceHeaders),
        requestBody: {
          required: true,
          content: {
            ...Object.fromEntries(mediaTypes.map((type) => [type, {}])),
            [json]: { schema: jsonBody },
          },
        },
      },
      parse: "none",
      transform: parseIntegers(
        "partition",
        "delayMs",
        "everyMs",
        "keySchemaVersion",
        "valueSchemaVersion",
      ),
      query: produceQuery,
      response: {
        200: responseSchema(resultSchema, "All records were stored.", [json, ndjson]),
        202: responseSchema(resultSchema, "Accepted with acks=none."),
        207: responseSchema(resultSchema, "Some records failed."),
        ...problems(...bodyErrors, 404, 406, 409, 504, 507),
      },
    },
  );
}

/** A body with one or more records. The topic is created only once they have been found valid. */
async function produceRecords(produce: Produce, isRaw: boolean): Promise<Response> {
  const { session, request, name, query, mediaType } = produce;
  const read = mediaType === json ? readTextBody : readBody;
  const body = await (isRaw ? readRawBody(produce) : read(session, request, jsonBytesMax));
  const isCopied = !isRaw && mediaType !== json;
  const records = new RecordList(isCopied ? undefined : body);
  /** With the body and the query, this distinguishes a retry from another request with the same key. */
  let variant: readonly (string | Uint8Array)[] = [];
  if (isRaw) variant = addRawValue(produce, body, records);
  else if (isCopied) (await import("../msgpack.ts")).parseMsgpackBody(body, records);
  else if (produce.schemas.length === 0) parseJsonBody(body, records);
  else {
    await parseWithSchemas(produce, body, records);
    // Without the versions, because a retry may pin the one that its first attempt has used.
    variant = [query.keySubject ?? "", query.valueSubject ?? ""];
  }
  const delay = delayOf(query);
  const conditions = conditionsOf(session.caller, request, () => [
    ...[mediaType, query.key, query.partition, query.timestamp].map((each) => String(each ?? "")),
    body,
    ...variant,
    ...(query.partitions === "by-key" ? [query.partitions] : []),
    ...(query.ifVersion === undefined ? [] : [query.ifVersion]),
    ...(delay === null ? [] : [JSON.stringify(delay)]),
  ]);
  if (isCopied) freeBuffer(body);
  const options = { ...optionsOf(produce), ...conditions };
  if (delay !== null) {
    const results = await writeDelayed(session, name, records, delay, options);
    const status = results.some((each) => "problem" in each) ? 207 : 200;
    return respond(session, renderDelayed(results), { status, headers: jsonHeaders });
  }
  const topic =
    session.findTopic(name) ??
    (query.ifVersion === undefined ? await session.createTopicForWrite(name) : session.topic(name));
  const pending = writeRecords(session, topic, records, options);
  if (query.acks === "none") return respondAccepted(session);
  // For a deduplicated retry the original timestamp is unknown, and both responses must be equal.
  return respondWithOffsets(produce, await pending, conditions.idempotency === undefined);
}

function schemasOf(query: Produce["query"]): PartSchemas {
  if (
    (query.keySubject ??
      query.valueSubject ??
      query.keySchemaVersion ??
      query.valueSchemaVersion) === undefined
  )
    return noSchemas;
  return (["key", "value"] as const).flatMap((part) => {
    const subject = query[`${part}Subject`];
    const version = query[`${part}SchemaVersion`];
    if (subject !== undefined) return [[part, { subject, version }] as const];
    if (version === undefined) return [];
    throw new Problem("validation", `${part}SchemaVersion needs ${part}Subject.`);
  });
}

/** Replaces the keys or values, which are JSON, with their encoding in a registered schema. */
async function parseWithSchemas({ session, schemas }: Produce, body: Uint8Array, into: RecordList) {
  parseJsonBody(body, into, Object.fromEntries(schemas.map(([part]) => [part, "json"])));
  for (const [part, target] of schemas) await encodeRecords(session, target, into, part);
}

/** The whole body is the value of one record. Returns the names and values of its headers. */
function addRawValue({ request, query, mediaType }: Produce, value: Uint8Array, into: RecordList) {
  const headers = [...request.headers]
    .filter(([name]) => name.startsWith(recordHeaderPrefix))
    .map(([name, content]) => ({
      key: name.slice(recordHeaderPrefix.length),
      value: Buffer.from(content),
    }));
  const key = query.key === undefined ? null : Buffer.from(query.key);
  const timestamp = query.timestamp === undefined ? -1 : timeOf(query.timestamp, "the query");
  const type = mediaType === text && isUtf8(value) ? headersOfText(value) : [];
  into.add({ key, value, headers: [...headers, ...type], timestamp });
  return headers.flatMap((header) => [header.key, header.value]);
}

/** The broker validates the batch exactly like one from a Kafka client. */
async function produceBatch(produce: Produce): Promise<Response> {
  const { session, name, query, acks } = produce;
  const body = await readRawBody(produce);
  if (query.partition === undefined)
    throw new Problem("validation", "a record batch needs a partition. Add ?partition=N.", {
      pointer: "/partition",
    });
  if (body.byteLength >= batchHeaderBytes && batchProducerId(viewOf(body), 0) >= keyedProducerIdMin)
    throw problemOf(ErrorCode.INVALID_RECORD, reservedProducerIdMessage);
  const topic = session.findTopic(name) ?? (await createTopicForBatch(session, name, body));
  const partition = partitionOf(topic, query.partition);
  const append = session.produce(topic, partition, body, acks);
  if (query.acks === "none") {
    append.catch(() => {}); // the client opted out of the result
    return respondAccepted(session);
  }
  const { baseOffset, logAppendTimeMs } = await append;
  const partitions = [partition];
  const offsets = [baseOffset];
  const timestamps = [logAppendTimeMs];
  return respondWithOffsets(
    produce,
    { partitions, offsets, timestamps, problems: new Map() },
    true,
  );
}

function createTopicForBatch(session: Session, name: string, batch: Uint8Array) {
  const summary = new Float64Array(summaryStride);
  summarizeBatch(batch, summary, 0);
  if (summary[BatchSummary.errors] === 0) return session.createTopicForWrite(name);
  throw problemOf(ErrorCode.CORRUPT_MESSAGE, "the body is not one valid record batch");
}

function respondAccepted(session: Session): Response {
  return respond(session, '{"offsets":[]}', { status: 202, headers: jsonHeaders });
}

function respondWithOffsets(
  { session, request }: Produce,
  { partitions, offsets, timestamps, problems: failed, version }: WriteResults,
  hasTimestamps: boolean,
): Response {
  const first = failed.get(0);
  if (first !== undefined && failed.size === offsets.length) throw first;
  const end = version === undefined ? "]}" : `],"version":"${version}"}`;
  if (failed.size === 0 && minimalPreference.test(request.headers.get("prefer") ?? ""))
    return new Response(`{"offsets":[${end}`, { headers: minimalHeaders });
  const out = new JsonWriter(32 + resultBytes * offsets.length);
  for (let i = 0; i < offsets.length; i += 1) {
    out.writeAscii(i === 0 ? '{"offsets":[' : "},");
    const problem = failed.size > 0 ? failed.get(i) : undefined;
    const timestamp = hasTimestamps ? numberAt(timestamps, i) : -1;
    if (problem !== undefined) out.writeText(`{"problem":${JSON.stringify(problem.body())}`);
    else out.writeOpenMetadata(numberAt(partitions, i), numberAt(offsets, i), timestamp);
  }
  out.writeAscii(`}${end}`);
  const init = { status: failed.size > 0 ? 207 : 200, headers: jsonHeaders };
  return respondFast(session, out.view(), init, true);
}
