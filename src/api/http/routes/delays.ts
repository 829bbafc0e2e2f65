// Routes to count, list, look up and cancel the records that wait for a topic. The produce route sends them.

import { type Static, Type } from "@sinclair/typebox";
import {
  cancelDelayed,
  cancelDelayedByKey,
  describeDelays,
  listDelayed,
  listSchedules,
  lookUpDelayed,
  validateId,
  type WaitingRecord,
} from "../../../admin/admin.ts";
import { listedRecordsMax } from "../../../contracts/log/delays.ts";
import { JsonWriter } from "../../../record_codec/record_codec.ts";
import { keyHeader } from "../../gateway/conditions.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { MediaType } from "../media_types.ts";
import { recordViewSchema } from "../record_schemas.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  describeHeaders,
  isoTime,
  model,
  noQuery,
  nullable,
  pageResponses,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "../schemas.ts";
import { keyOf, keyQuery } from "../key_query.ts";
import { jsonParser } from "../json.ts";

const rule = {
  everyMs: nullable(Type.Integer()),
  cron: nullable(Type.String()),
  timeZone: nullable(Type.String()),
};
const waiting = { id: Type.String(), deliverAt: nullable(timeSchema) };
const scheduleSchema = model("Schedule", { ...waiting, ...rule });
const { key, keyBase64, value, valueBase64, headers } = recordViewSchema.properties;
const waitingSchema = model("WaitingRecord", {
  ...waiting,
  partition: nullable(partitionSchema, "null unless the sender has chosen one."),
  schedule: Type.Optional(model("ScheduleRule", rule)),
  key,
  keyBase64,
  value,
  valueBase64,
  headers,
});
const countsSchema = model("DelayCounts", {
  count: Type.Integer({ description: "The waiting records. A schedule counts as one." }),
  scheduleCount: Type.Integer(),
  bytes: Type.Integer(),
  bytesMax: Type.Integer({ description: "The topic's config pyralog.delay.max.bytes." }),
  nextDeliverAt: nullable(timeSchema),
  latenessMs: Type.Integer({ description: "For how long the next record has been due." }),
  problem: nullable(Type.String(), "Why due records are not delivered."),
});
const cancelHeaders = {
  [keyHeader]: Type.Optional(
    Type.String({ description: "A retry with the same key gets the first attempt's result." }),
  ),
};

const cursor = Type.Optional(Type.String({ description: "`nextCursor` of the previous page." }));
const keyFilter = keyQuery("The key with which the records are delivered.");
const listQuery = strictObject({
  ...keyFilter,
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: listedRecordsMax,
      description: "Maximum records per page (default 100). A page also ends at about 1 MiB.",
    }),
  ),
  cursor,
});

interface Params {
  readonly topic: string;
  readonly id: string;
}

function check(session: Session, { topic, id }: Params): void {
  session.topic(topic);
  const error = validateId(id);
  if (error !== null) throw new Problem("validation", `${error}. Correct the path.`);
}

async function lookUp(session: Session, params: Params): Promise<Response> {
  check(session, params);
  const found = await lookUpDelayed(session, params.topic, params.id);
  if (found === null)
    throw new Problem(
      "not-found",
      `no record with this ID is waiting for topic "${params.topic}". It may have been delivered or canceled.`,
    );
  const out = new JsonWriter(256 + (found.value?.length ?? 0));
  writeWaiting(out, found);
  return respond(session, out.view(), { headers: { "content-type": MediaType.json } });
}

function writeWaiting(out: JsonWriter, record: WaitingRecord): void {
  const { id, partition, schedule } = record;
  const deliverAt = isoTime(record.deliverAt);
  const fields = { id, deliverAt, partition, ...(schedule && { schedule }) };
  out.writeText(JSON.stringify(fields).slice(0, -1));
  out.select({ ...record, offset: 0, timestamp: 0 }).writeContents({});
  out.writeAscii("}");
}

async function list(session: Session, topic: string, query: Static<typeof listQuery>) {
  const options = { key: keyOf(query), limit: query.limit, after: query.cursor };
  const { records, next } = await listDelayed(session, session.topic(topic).name, options);
  const out = new JsonWriter(256 * (records.length + 1));
  out.writeAscii('{"items":[');
  for (const [i, record] of records.entries()) {
    if (i > 0) out.writeAscii(",");
    writeWaiting(out, record);
  }
  out.writeAscii(`],"nextCursor":${JSON.stringify(next)}}`);
  return respond(session, out.view(), { headers: { "content-type": MediaType.json } });
}

async function cancelByKey(session: Session, topic: string, key: Uint8Array | undefined) {
  const { name } = session.topic(topic);
  if (key === undefined)
    throw new Problem("validation", "the request has no key. Send key or keyBase64.");
  session.reportsChange = true;
  return { canceledCount: await cancelDelayedByKey(session, name, key) };
}

async function cancel(session: Session, params: Params, idempotencyKey: string | null) {
  check(session, params);
  session.reportsChange = true;
  const token =
    idempotencyKey === null
      ? undefined
      : new Bun.CryptoHasher("sha256")
          .update(JSON.stringify([session.caller.principal, params.id, idempotencyKey]))
          .digest()
          .toString("base64url", 0, 16);
  const [canceled = false] = await cancelDelayed(session, params.topic, [params.id], token);
  return { canceled };
}

export function delayRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Records"] })
    .get(
      "/v1/topics/:topic/delayed",
      async ({ session, params }) => {
        const counts = await describeDelays(session, session.topic(params.topic).name);
        return { ...counts, nextDeliverAt: isoTime(counts.nextDeliverAt ?? -1) };
      },
      {
        detail: {
          operationId: "describeDelays",
          summary: "Count the records that wait for a topic",
          description: "Also returns the next due time, and how late the delivery is.",
        },
        query: noQuery,
        response: { 200: responseSchema(countsSchema, "The counts."), ...problems(404) },
      },
    )
    .get("/v1/topics/:topic/delayed/:id", ({ session, params }) => lookUp(session, params), {
      detail: {
        operationId: "getDelayed",
        summary: "Get a delayed record or a schedule",
        description: "Returns 404 once the record has been delivered or canceled.",
      },
      query: noQuery,
      response: { 200: responseSchema(waitingSchema, "The record."), ...problems(404) },
    })
    .delete(
      "/v1/topics/:topic/delayed/:id",
      ({ session, params, request }) => cancel(session, params, request.headers.get(keyHeader)),
      {
        detail: {
          operationId: "cancelDelayed",
          summary: "Cancel a delayed record or a schedule",
          description:
            "If `canceled` is true, the record was waiting and is never delivered. Otherwise it was already delivered or canceled, or never existed.",
          ...describeHeaders(cancelHeaders),
        },
        query: noQuery,
        response: {
          200: responseSchema(model("CancelResult", { canceled: Type.Boolean() }), "The result."),
          ...problems(404, 504),
        },
      },
    )
    .get(
      "/v1/topics/:topic/delayed-records",
      ({ session, params, query }) => list(session, params.topic, query),
      {
        detail: {
          operationId: "listDelayed",
          summary: "List the records that wait for a topic",
          description:
            "Returns the delayed records and schedules by due time. A page with a key, or far from the first page, can read all waiting records.",
        },
        transform: parseIntegers("limit"),
        query: listQuery,
        response: pageResponses(waitingSchema, "waiting records", 404),
      },
    )
    .post(
      "/v1/topics/:topic/delayed-records/cancel",
      ({ session, params, body }) => cancelByKey(session, params.topic, keyOf(body)),
      {
        detail: {
          operationId: "cancelDelayedByKey",
          summary: "Cancel the delayed records and schedules of a key",
          description:
            "Needs `key` or `keyBase64`, and reads all waiting records. After an error, some records may be canceled; repeat the request.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictModel("CancelByKeyRequest", keyFilter),
        response: {
          200: responseSchema(
            model("CancelByKeyResult", { canceledCount: Type.Integer() }),
            "The number of records that this request has canceled.",
          ),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    )
    .get(
      "/v1/topics/:topic/schedules",
      async ({ session, params, query }) => {
        const page = await listSchedules(session, session.topic(params.topic).name, query.cursor);
        const items = page.schedules.map((each) => ({
          ...each,
          deliverAt: isoTime(each.deliverAt),
        }));
        return { items, nextCursor: page.next };
      },
      {
        detail: {
          operationId: "listSchedules",
          summary: "List a topic's schedules",
          description: "Returns the schedules by ID, with their next times.",
        },
        query: strictObject({ cursor }),
        response: pageResponses(scheduleSchema, "schedules", 404),
      },
    );
}
