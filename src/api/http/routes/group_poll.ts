// Routes for consuming in a group: poll leases records, and ack commits them.

import { Type } from "@sinclair/typebox";
import { httpLeaseMsMax, httpRecordsMax, httpWaitMsMax } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { acknowledge, encodeLease } from "../../gateway/groups/lease.ts";
import { GroupPolls, type PollOptions, topicToPoll } from "../../gateway/groups/group_polls.ts";
import { defaultIsolation } from "../../../wire/markers.ts";
import { jsonParser } from "../json.ts";
import { MediaType } from "../media_types.ts";
import { renderPage } from "../../records/record_workers.ts";
import { formatQuery, recordViewSchema } from "../record_schemas.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  isolationSchema,
  isoTime,
  model,
  noQuery,
  nullable,
  problems,
  responseSchema,
  strictModel,
  timeSchema,
  topicNameSchema,
} from "../schemas.ts";

const defaults: PollOptions = {
  maxRecords: 100,
  leaseMs: 30_000,
  waitMs: 0,
  from: "earliest",
  isolation: defaultIsolation,
};

const pollBody = strictModel("PollRequest", {
  topic: topicNameSchema,
  maxRecords: Type.Optional(
    Type.Integer({ minimum: 1, maximum: httpRecordsMax, description: "Default 100." }),
  ),
  leaseMs: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: httpLeaseMsMax,
      description: "Time until unacknowledged records are delivered again (default 30000).",
    }),
  ),
  waitMs: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: httpWaitMsMax,
      description: "How long to wait for the first record (default 0).",
    }),
  ),
  from: Type.Optional(
    Type.Union([Type.Literal("earliest"), Type.Literal("latest")], {
      description:
        "Where a new group starts: earliest (default), or latest to skip the records that exist at its first poll.",
    }),
  ),
  isolation: Type.Optional(isolationSchema),
});

const pollResponse = model("PollResponse", {
  records: Type.Array(recordViewSchema),
  lease: nullable(Type.String(), "Acknowledges all of the records; null if there are none."),
  expiresAt: nullable(timeSchema),
});

export function groupPollRoutes(gateway: Gateway) {
  const polls = new GroupPolls();
  return routeGroup(gateway, { tags: ["Groups"] })
    .post(
      "/v1/groups/:group/poll",
      async ({ session, request, params, query, body, disableTimeout }) => {
        disableTimeout();
        session.authorize("Read", "Topic", body.topic);
        const options = { ...defaults, ...body };
        const { group } = params;
        const topic = await topicToPoll(session, group, body.topic, options.from);
        const client = request.signal;
        const delivery = await polls.poll({ ...options, session, group, topic, client });
        if (delivery === null) return Response.json({ records: [], lease: null, expiresAt: null });
        const { lease, page } = delivery;
        const fields = { lease: encodeLease(lease), expiresAt: isoTime(lease.expiresAt) };
        return respond(
          session,
          await renderPage(session, page, { kind: "object", fields }, query),
          {
            headers: { "content-type": MediaType.json },
          },
        );
      },
      {
        detail: {
          operationId: "poll",
          summary: "Lease the group's next records",
          description:
            "Any node returns records of any partition that no Kafka consumer in the group owns. No other poll reads their partitions until the lease is acknowledged or expires. If the next records were deleted or cannot be decoded, the 422 problem has a `skipLease`, whose acknowledgment skips them.",
        },
        query: formatQuery,
        parse: jsonParser(gateway),
        body: pollBody,
        response: {
          200: responseSchema(pollResponse, "The records and their lease."),
          ...problems(...bodyErrors, 404),
        },
      },
    )
    .post(
      "/v1/groups/:group/ack",
      async ({ session, params, body, status }) => {
        await acknowledge(session, params.group, body.lease);
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "acknowledge",
          summary: "Acknowledge a lease",
          description:
            "Commits the offsets of the leased records. Any node accepts the request, and it is safe to repeat.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictModel("AcknowledgeRequest", { lease: Type.String({ maxLength: 1_000_000 }) }),
        response: {
          204: emptyResponse("The offsets are committed."),
          ...problems(...bodyErrors, 404, 409),
        },
      },
    );
}
