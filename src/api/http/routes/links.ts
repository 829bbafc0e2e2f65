// Routes to make signed links, to end them all, and to read through one (ADR 170).

import { Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import { lookUpAtQueue, lookUpJob } from "../../../admin/admin.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { keyCharsMax, linkLifetimeMs } from "../../../limits/limits.ts";
import type { Link, Links, LinkScope } from "../../../server/access/auth/links.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { jobHostOf, queueOf } from "../../gateway/jobs.ts";
import { loginEnded, Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { setIdentity, waitCharged } from "../authentication.ts";
import { jobIdSchema, jobProgressSchema, renderProgress, topicField } from "../job_schemas.ts";
import { jsonParser } from "../json.ts";
import { addLinkHeaders, jobLinkPath, linkPath } from "../link_path.ts";
import { MediaType } from "../media_types.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  isoTime,
  model,
  noQuery,
  nullable,
  parseIntegers,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "../schemas.ts";
import {
  checkKeyText,
  consumeQuery,
  consumeResponses,
  lastEventIdHeader,
  readRecords,
} from "./consume.ts";
import { streamJob } from "./job_events.ts";
import { unknownJob } from "./jobs.ts";

const linkRequest = strictModel("CreateLinkRequest", {
  key: Type.Optional(
    Type.String({
      maxLength: keyCharsMax,
      description: "Allow only the records with exactly this key.",
    }),
  ),
  allKeys: Type.Optional(
    Type.Boolean({ description: "Set this instead of `key` to allow all records of the topic." }),
  ),
  lifetimeMs: Type.Optional(
    Type.Integer({
      minimum: 1000,
      maximum: linkLifetimeMs.max,
      description: "Default: one hour. A link never outlasts the token with which it is made.",
    }),
  ),
});

const jobLinkRequest = strictModel("CreateJobLinkRequest", {
  ...topicField,
  id: jobIdSchema,
  lifetimeMs: linkRequest.properties.lifetimeMs,
});
const linkSchema = model("Link", {
  path: Type.String({ description: "Append this to the URL of a node or a proxy." }),
  expiresAt: nullable(timeSchema),
});

/** Without `maxBytes`, which would let the holder measure the records of other keys. */
const { maxBytes: _, ...readParameters } = consumeQuery.properties;
const linkQuery = strictObject({
  token: Type.String({ description: "Part of the `path` that createLink returns." }),
  ...readParameters,
});

function newSecret(): string {
  return crypto.getRandomValues(new Uint8Array(32)).toBase64();
}

function checkResult({ code, message }: CommandResult): void {
  if (code === ErrorCode.UNSUPPORTED_VERSION) throw new Problem("rejected", `${message}.`);
  if (code !== ErrorCode.NONE) throw problemOf(code, message ?? "");
}

/** Throws unless the token is a valid link. That is not a failed login, so it delays no other client. */
async function verify(links: Links, token: unknown, requiresLogin: boolean): Promise<Link> {
  const result = await links.verify(typeof token === "string" ? token : "", requiresLogin);
  if (result.kind === "link") return result;
  if (result.kind === "unavailable")
    throw new Problem("busy", `${result.reason}. Retry after a short delay.`, { retryable: true });
  throw new Problem("unauthenticated", `${result.reason}. Get a new link from your application.`);
}

/** Returns the key that the request may read, or undefined for all. */
function keyOf({ scope }: Link, request: Request, query: { key?: string; from?: string }) {
  if (scope.key === undefined) return query.key;
  if (query.key !== undefined && query.key !== scope.key)
    throw new Problem("forbidden", "this link is for another key. Omit the key parameter.");
  if ([query.from, request.headers.get("last-event-id")].some((from) => from?.startsWith("time:")))
    throw new Problem(
      "forbidden",
      "a link for one key cannot start at a time. Start at earliest, latest or a saved position.",
    );
  return scope.key;
}

function wrongKind(): Problem {
  return new Problem("forbidden", "this link is for another path. Use the link as it was made.");
}

export function linkRoutes(gateway: Gateway, links: Links) {
  const sign = async (session: Session, scope: LinkScope, lifetimeMs?: number) => {
    const { topic, job } = scope;
    if (!links.hasKey)
      checkResult(await session.request("CreateLinkKey", { topic, secret: newSecret() }));
    const link = await links.sign(session.identity, scope, lifetimeMs ?? linkLifetimeMs.default);
    if (link === null) throw loginEnded();
    const path = `${job === undefined ? linkPath : jobLinkPath}?token=${link.token}`;
    return { path, expiresAt: isoTime(link.expiresAt) };
  };
  const createJobLink = async (
    session: Session,
    group: string,
    { topic, id, lifetimeMs }: typeof jobLinkRequest.static,
  ) => {
    const queue = queueOf(session, "Read", group, topic);
    // This fails unless the queue is tracked. So no node is old enough to take it for a link to all records.
    await lookUpAtQueue(jobHostOf(session), queue, [id], false);
    return sign(session, { topic: queue.topic, job: { group, id } }, lifetimeMs);
  };
  const createLink = async (session: Session, topic: string, body: typeof linkRequest.static) => {
    const { key, allKeys = false, lifetimeMs } = body;
    // A key that is missing by mistake must not open the whole topic.
    if (allKeys === (key !== undefined))
      throw new Problem(
        "validation",
        'a link needs exactly one of "key" and "allKeys". Send a key, or "allKeys": true for the whole topic.',
        { pointer: "/key" },
      );
    checkKeyText(key);
    return sign(session, { topic, key }, lifetimeMs);
  };
  return routeGroup(gateway, { tags: ["Records"] })
    .post(
      "/v1/topics/:topic/links",
      async ({ session, params, body, status }) =>
        status(201, await createLink(session, params.topic, body)),
      {
        detail: {
          operationId: "createLink",
          summary: "Make a signed link to a topic, or to one key of it",
          description:
            "Anyone who has the link can read and follow those records without a login, from a page of any origin, until the link ends. The topic need not exist yet.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: linkRequest,
        response: {
          201: responseSchema(linkSchema, "The link."),
          ...problems(...bodyErrors),
        },
      },
    )
    .post(
      "/v1/groups/:group/links",
      async ({ session, params, body, status }) =>
        status(201, await createJobLink(session, params.group, body)),
      {
        detail: {
          operationId: "createJobLink",
          summary: "Make a signed link to one job",
          description:
            "Anyone who has the link can follow the state, progress and result of this ID without a login, until the link ends. The queue must be tracked, and the job need not exist yet.",
          tags: ["Groups"],
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: jobLinkRequest,
        response: {
          201: responseSchema(linkSchema, "The link."),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    )
    .delete(
      "/v1/links",
      async ({ session, status }) => {
        session.checkAuditBacklog();
        session.reportsChange = true;
        // Until the controller responds, the outcome is unknown.
        let code: number = ErrorCode.REQUEST_TIMED_OUT;
        try {
          const result = await session.request("ReplaceLinkKey", { secret: newSecret() });
          code = result.code;
          checkResult(result);
        } finally {
          session.audit("EndLinks", {}, code);
        }
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "endLinks",
          summary: "End all signed links",
          description: "Replaces the key that signs links. Their open streams end too.",
        },
        query: noQuery,
        parse: "none",
        response: { 204: emptyResponse("All links have ended."), ...problems() },
      },
    );
}

/** The routes that take a link in place of a login. */
export function linkReadRoutes(gateway: Gateway, links: Links, requiresLogin: boolean) {
  return new Elysia()
    .derive(async ({ request, server, query }) => {
      const check = verify(links, query["token"], requiresLogin);
      const link = await waitCharged(gateway.budgets.logins, request, server, check);
      setIdentity(request, link);
      return { link };
    })
    .use(routeGroup(gateway, {}).as("scoped"))
    .onTransform(parseIntegers("partition", "limit", "last"))
    .get(
      linkPath,
      async ({ session, request, query, link, disableTimeout }) => {
        const { topic, job } = link.scope;
        if (job !== undefined) throw wrongKind();
        session.authorize("Read", "Topic", topic);
        if (query.isolation === "read_uncommitted")
          throw new Problem(
            "forbidden",
            "a link reads only committed records. Omit the isolation parameter.",
          );
        const key = keyOf(link, request, query);
        const read = { session, request, disableTimeout, isLink: true };
        return addLinkHeaders(await readRecords(read, topic, { ...query, key }));
      },
      {
        detail: {
          ...lastEventIdHeader,
          operationId: "consumeLink",
          summary: "Consume records through a signed link",
          description:
            "Works like consume, for the committed records of the link's topic and key. It needs no login.",
          tags: ["Records"],
          security: [{}],
        },
        query: linkQuery,
        response: consumeResponses,
      },
    )
    .get(
      jobLinkPath,
      async ({ session, request, link: { scope }, disableTimeout }) => {
        if (scope.job === undefined) throw wrongKind();
        const { group, id } = scope.job;
        session.authorize("Read", "Group", group);
        const queue = queueOf(session, "Read", group, scope.topic);
        if (request.headers.get("accept")?.startsWith(MediaType.events)) {
          disableTimeout();
          return addLinkHeaders(streamJob(session, request, queue, id));
        }
        const job = await lookUpJob(jobHostOf(session), queue, { id }, false);
        if (job === null) throw unknownJob();
        const headers = { "content-type": MediaType.json };
        return addLinkHeaders(respond(session, `{${renderProgress(job)}}`, { headers }));
      },
      {
        detail: {
          operationId: "followJob",
          summary: "Follow a job through a signed link",
          description:
            "Returns the job's state, progress and result. If the client accepts text/event-stream, it gets an event for each change, until the job has finished. It needs no login.",
          tags: ["Groups"],
          security: [{}],
        },
        query: strictObject({ token: linkQuery.properties.token }),
        response: {
          200: responseSchema(jobProgressSchema, "The job.", [MediaType.json, MediaType.events]),
          ...problems(404, 504),
        },
      },
    );
}
