// Routes for consuming in a group: poll leases records, and ack commits them.

import { Type } from "@sinclair/typebox";
import { httpLeaseMsMax, httpRecordsMax, httpWaitMsMax } from "../../../../limits/limits.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { acknowledge, encodeLease } from "../../../gateway/groups/lease.ts";
import {
  LeaseMember,
  memberBytesOf,
  type PollOptions,
} from "../../../gateway/groups/lease_member.ts";
import { awaitCoordinator } from "../../../gateway/groups/requests.ts";
import type { Session } from "../../../gateway/session.ts";
import { jsonParser } from "../json.ts";
import { MediaType } from "../media_types.ts";
import { renderPage } from "../../../records/record_workers.ts";
import { formatQuery, recordViewSchema } from "../record_view.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  isolationSchema,
  isoTime,
  noQuery,
  nullable,
  problems,
  responseSchema,
  strictObject,
  timeSchema,
  topicNameSchema,
} from "../schemas.ts";

const defaults: PollOptions = {
  maxRecords: 100,
  leaseMs: 30_000,
  waitMs: 0,
  from: "earliest",
  isolation: "read_uncommitted",
};

const pollBody = strictObject({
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
      description: "Use earliest (default) or latest for partitions without a committed offset.",
    }),
  ),
  isolation: Type.Optional(isolationSchema),
});

const pollResponse = Type.Object({
  records: Type.Array(recordViewSchema),
  lease: nullable(Type.String(), "Acknowledges all of the records; null if there are none."),
  expiresAt: nullable(timeSchema),
});

export function groupPollRoutes(gateway: Gateway) {
  const members = new Map<string, LeaseMember>();
  /** A closure inside `memberFor` would keep the session of the first poll alive. */
  const forgetterOf = (key: string) => () => void members.delete(key);

  async function memberFor(session: Session, group: string, name: string): Promise<LeaseMember> {
    // Joining needs only Describe, and would take partitions that this caller cannot read.
    session.authorize("Read", "Topic", name);
    const topic = session.topic(name);
    // Unhashed, the key could take 12 bytes per character of the group ID.
    const { principal } = session.caller;
    const key = Bun.SHA256.hash(JSON.stringify([principal, group, topic.id]), "base64");
    if (!members.has(key)) await awaitCoordinator(session, group);
    const existing = members.get(key);
    if (existing !== undefined) return existing;
    gateway.admitStream(session.owner, memberBytesOf(group, topic));
    const member = new LeaseMember(session, group, topic, forgetterOf(key));
    members.set(key, member);
    return member;
  }

  return routeGroup(gateway, { tags: ["Groups"] })
    .post(
      "/v1/groups/:group/poll",
      async ({ session, request, params, query, body, disableTimeout }) => {
        disableTimeout();
        const member = await memberFor(session, params.group, body.topic);
        const delivery = await member.poll(session, { ...defaults, ...body }, request.signal);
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
          summary: "Lease the group's next records",
          description:
            "The node joins the group and returns records from its share of the partitions. No other poll reads those partitions until the lease is acknowledged or expires.",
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
          summary: "Acknowledge a lease",
          description:
            "Commits the offsets of the leased records. Any node accepts the request, and it is safe to repeat.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictObject({ lease: Type.String({ maxLength: 1_000_000 }) }),
        response: {
          204: emptyResponse("The offsets are committed."),
          ...problems(...bodyErrors, 404, 409),
        },
      },
    );
}
