// Routes to count, look up and cancel the records that wait for a topic. The produce route sends them.

import { Type } from "@sinclair/typebox";
import {
  cancelDelayed,
  describeDelays,
  listSchedules,
  lookUpDelayed,
  validateId,
} from "../../../admin/admin.ts";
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
  describeHeaders,
  isoTime,
  model,
  noQuery,
  nullable,
  pageResponses,
  partitionSchema,
  problems,
  responseSchema,
  strictObject,
  timeSchema,
} from "../schemas.ts";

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
  ...{ key, keyBase64, value, valueBase64, headers },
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
  const { id, partition, schedule } = found;
  const fields = {
    id,
    deliverAt: isoTime(found.deliverAt),
    partition,
    ...(schedule && { schedule }),
  };
  const out = new JsonWriter(256 + (found.value?.length ?? 0));
  out.writeText(JSON.stringify(fields).slice(0, -1));
  out.select({ ...found, offset: 0, timestamp: 0 }).writeContents({});
  out.writeAscii("}");
  return respond(session, out.view(), { headers: { "content-type": MediaType.json } });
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
        query: strictObject({
          cursor: Type.Optional(Type.String({ description: "`nextCursor` of the previous page." })),
        }),
        response: pageResponses(scheduleSchema, "schedules", 404),
      },
    );
}
