// Routes to send, list, look up, reject and cancel the single jobs of a queue (ADR 305).

import { type Static, Type } from "@sinclair/typebox";
import {
  alterJobs,
  findJobs,
  type JobActionName,
  lookUpJob,
  type QueueId,
} from "../../../admin/admin.ts";
import {
  ifExistsValues,
  jobAttemptsMax,
  jobsPerRequestMax,
  priorityLast,
} from "../../../contracts/log/jobs.ts";
import { retryDelayMsMax } from "../../../contracts/log/share.ts";
import { httpWaitMsMax, jsonBytesMax } from "../../../limits/limits.ts";
import { JsonWriter, parseJsonRecord, RecordList } from "../../../record_codec/record_codec.ts";
import { jobFilters } from "../../../text/job_summary.ts";
import { readTextBody } from "../../gateway/body_reader.ts";
import { conditionsOf, keyHeader } from "../../gateway/conditions.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { waitForJob } from "../../gateway/job_waits.ts";
import { jobHostOf, queueOf, sendJob } from "../../gateway/jobs.ts";
import { timeOf } from "../../gateway/positions.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { delayQuery } from "../delay_query.ts";
import {
  jobIdSchema,
  jobSchema,
  selectionFields,
  selectionOf,
  topicField,
  writeJob,
} from "../job_schemas.ts";
import { jsonParser } from "../json.ts";
import { MediaType, requireContentType } from "../media_types.ts";
import { recordSchema } from "../record_schemas.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  describeHeaders,
  isoTime,
  model,
  noQuery,
  nullable,
  offsetSchema,
  oneOf,
  pageResponses,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  timeParameter,
  timeSchema,
} from "../schemas.ts";

const jsonInit = { headers: { "content-type": MediaType.json } };
const integer = (minimum: number, maximum: number, description: string) =>
  Type.Optional(Type.Integer({ minimum, maximum, description }));

const sendQuery = strictObject({
  ...topicField,
  id: Type.Optional({
    ...jobIdSchema,
    description:
      "Two jobs with one ID never overlap, and the ID is free once its job has finished.",
  }),
  ifExists: Type.Optional({
    ...oneOf(ifExistsValues),
    description:
      "What happens if the ID has an unfinished job. skip drops the new job. rerun drops it unless the existing job is running. replace cancels the existing job unless it is running. Default: replace for a delayed job, and otherwise skip.",
  }),
  priority: integer(1, priorityLast, "1 goes first. Default 3."),
  attempts: integer(1, jobAttemptsMax, "Default: the queue's."),
  backoffMs: integer(0, retryDelayMsMax, "Default: the queue's."),
  delayMs: delayQuery.properties.delayMs,
  deliverAt: Type.Optional(timeParameter("The job enters the queue at this time.")),
});
const sendHeaders = {
  [keyHeader]: Type.Optional(
    Type.String({ description: "A retry with the same key stores nothing." }),
  ),
};
const recordBody: object = recordSchema;
const sent = model("SentJob", {
  id: nullable(Type.String()),
  partition: nullable(partitionSchema, "null for a delayed job."),
  offset: nullable(offsetSchema),
  deliverAt: nullable(timeSchema),
  isDuplicate: nullable(
    Type.Boolean(),
    "Whether the job was dropped because of its ID. null if that is not known yet, as for a delayed job.",
  ),
});
const listQuery = strictObject({
  ...topicField,
  state: Type.Optional({
    ...oneOf(jobFilters),
    description:
      "Default: waiting, running and retrying. Dead jobs are the dead letters that were neither sent back nor deleted. Only a tracked queue has other finished jobs. With any, the delayed jobs come first, and the dead jobs last.",
  }),
  order: Type.Optional({
    ...oneOf(["oldest", "newest"]),
    description: "Only dead jobs can be listed from the newest. Default oldest.",
  }),
  ...selectionFields,
  limit: integer(1, jobsPerRequestMax, "Maximum jobs per page (default 100)."),
  cursor: Type.Optional(Type.String({ description: "`nextCursor` of the previous page." })),
});
const cancelBody = strictModel("CancelJobsRequest", { ...topicField, ...selectionFields });
const rejectBody = strictModel("RejectJobsRequest", {
  ...cancelBody.properties,
  reason: Type.Optional(
    Type.String({ description: "For the dead letters. Default: each job's last error." }),
  ),
});

async function send(
  session: Session,
  request: Request,
  group: string,
  query: Static<typeof sendQuery>,
) {
  const queue = queueOf(session, "Write", group, query.topic);
  requireContentType(request, [MediaType.json]);
  const body = await readTextBody(session, request, jsonBytesMax);
  const records = new RecordList(body);
  parseJsonRecord(body, records);
  const deliverAt =
    query.deliverAt === undefined ? undefined : timeOf(query.deliverAt, "deliverAt");
  const conditions = conditionsOf(session.caller, request, () => [
    JSON.stringify(query, Object.keys(sendQuery.properties)),
    body,
  ]);
  session.reportsChange = true;
  const options = { ...query, deliverAt };
  const job = await sendJob(session, queue, records, options, { acks: -1, ...conditions });
  return { ...job, deliverAt: isoTime(job.deliverAt ?? -1) };
}

async function list(session: Session, group: string, query: Static<typeof listQuery>) {
  const host = jobHostOf(session);
  const queue = queueOf(session, "Read", group, query.topic);
  const { state, order, limit, cursor: after } = query;
  const page = await findJobs(host, queue, { state, order, limit, after, ...selectionOf(query) });
  const out = new JsonWriter(512 * (page.jobs.length + 1));
  out.writeAscii('{"items":[');
  for (const [i, job] of page.jobs.entries()) {
    if (i > 0) out.writeAscii(",");
    writeJob(out, job);
  }
  out.writeAscii(`],"nextCursor":${JSON.stringify(page.next)}}`);
  return respond(session, out.view(), jsonInit);
}

/** It also ends when the client leaves or the node stops. */
async function wait(session: Session, request: Request, queue: QueueId, id: string, ms: number) {
  const stop = new AbortController();
  const end = (): void => stop.abort();
  const stream = { end, lastActive: null };
  session.gateway.admitStream(session.owner);
  session.gateway.addStream(session.owner, stream);
  session.park();
  const timer = setTimeout(end, ms);
  try {
    const signal = AbortSignal.any([stop.signal, request.signal]);
    await waitForJob(session, queue, id, signal);
  } finally {
    clearTimeout(timer);
    session.gateway.removeStream(stream);
  }
}

export function unknownJob(): Problem {
  return new Problem(
    "not-found",
    "the queue has no job with this ID. It was never sent, or its outcome has expired.",
  );
}

function alter(
  session: Session,
  group: string,
  action: JobActionName,
  body: Static<typeof rejectBody>,
): Promise<number> {
  const queue = queueOf(session, "Read", group, body.topic);
  session.reportsChange = true;
  return alterJobs(jobHostOf(session), queue, action, {
    ...selectionOf(body),
    reason: body.reason,
  });
}

export function jobRoutes(gateway: Gateway) {
  const parse = jsonParser(gateway);
  return routeGroup(gateway, { tags: ["Groups"] })
    .post(
      "/v1/groups/:group/jobs",
      ({ session, request, params, query }) => send(session, request, params.group, query),
      {
        detail: {
          operationId: "sendJob",
          summary: "Send a job with an ID, a priority or its own attempts",
          description:
            "The body is one record, as for produce. The job's options need a tracked queue, except for the ID of a delayed job. The caller needs Write on the topic.",
          ...describeHeaders(sendHeaders),
          requestBody: { required: true, content: { [MediaType.json]: { schema: recordBody } } },
        },
        parse: "none",
        transform: parseIntegers("priority", "attempts", "backoffMs", "delayMs"),
        query: sendQuery,
        response: {
          200: responseSchema(sent, "The job is stored."),
          ...problems(...bodyErrors, 404, 409, 504, 507),
        },
      },
    )
    .get(
      "/v1/groups/:group/jobs",
      ({ session, params, query }) => list(session, params.group, query),
      {
        detail: {
          operationId: "listJobs",
          summary: "List a queue's jobs by state and key",
          description:
            "Returns the jobs by partition and offset, with their attempt, last error and next time. With `id` or `offset`, it returns that job in any state. A page can be short or empty before the last one.",
        },
        transform: parseIntegers("limit", "offset", "partition"),
        query: listQuery,
        response: pageResponses(jobSchema, "jobs", 404),
      },
    )
    .get(
      "/v1/groups/:group/jobs/:id",
      async ({ session, request, params: { group, id }, query, disableTimeout }) => {
        const queue = queueOf(session, "Read", group, query.topic);
        disableTimeout();
        if (query.waitMs) await wait(session, request, queue, id, query.waitMs);
        const job = await lookUpJob(jobHostOf(session), queue, { id });
        if (job === null) throw unknownJob();
        return respond(session, writeJob(new JsonWriter(1024), job).view(), jsonInit);
      },
      {
        detail: {
          operationId: "getJob",
          summary: "Get a job by its ID, or wait for its outcome",
          description:
            "An ID names its delayed job, else its unfinished job, else its latest outcome. The status 404 does not mean that the job is done.",
        },
        transform: parseIntegers("waitMs"),
        query: strictObject({
          ...topicField,
          waitMs: integer(
            0,
            httpWaitMsMax,
            "How long to wait for the job to finish (default 0). After that, the response has its current state.",
          ),
        }),
        response: { 200: responseSchema(jobSchema, "The job."), ...problems(404, 504) },
      },
    )
    .delete(
      "/v1/groups/:group/jobs/:id",
      async ({ session, params: { group, id }, query }) => ({
        canceled: (await alter(session, group, "cancel", { ...query, id })) > 0,
      }),
      {
        detail: {
          operationId: "cancelJob",
          summary: "Cancel a job by its ID",
          description:
            "If `canceled` is true, the job was delayed, waiting or retrying, and never starts. A running job is not interrupted.",
        },
        query: strictObject(topicField),
        response: {
          200: responseSchema(model("CancelResult", { canceled: Type.Boolean() }), "The result."),
          ...problems(404, 504),
        },
      },
    )
    .post(
      "/v1/groups/:group/cancel-jobs",
      async ({ session, params, body }) => ({
        canceledCount: await alter(session, params.group, "cancel", body),
      }),
      {
        detail: {
          operationId: "cancelJobs",
          summary: "Cancel one job, or the jobs of a key",
          description:
            "Needs one of `id`, `key`, `keyBase64` and `offset`, and a tracked queue. It cancels schedules and delayed jobs too, and leaves running jobs alone.",
        },
        query: noQuery,
        parse,
        body: cancelBody,
        response: {
          200: responseSchema(
            model("CancelJobsResponse", { canceledCount: Type.Integer() }),
            "The number of jobs that this request has canceled.",
          ),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    )
    .post(
      "/v1/groups/:group/reject-jobs",
      async ({ session, params, body }) => ({
        rejectedCount: await alter(session, params.group, "reject", body),
      }),
      {
        detail: {
          operationId: "rejectJobs",
          summary: "Make dead letters of retrying jobs",
          description:
            "Needs one of `id`, `key`, `keyBase64` and `offset`. In an ordered queue, the key's next job can then start.",
        },
        query: noQuery,
        parse,
        body: rejectBody,
        response: {
          200: responseSchema(
            model("RejectJobsResponse", { rejectedCount: Type.Integer() }),
            "The number of jobs that this request has rejected.",
          ),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    );
}
