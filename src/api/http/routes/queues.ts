// Routes for work queues: list them, declare one, receive its records, then acknowledge their receipts.

import { Type } from "@sinclair/typebox";
import {
  alterJobs,
  declareQueue,
  listQueues,
  postponeScopes,
  retryJobs,
  setPaused,
  trackingRemedy,
} from "../../../admin/admin.ts";
import {
  deadLetterMessageCharsMax,
  httpReceiptsMax,
  httpWaitMsMax,
} from "../../../limits/limits.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { queueStatuses, runningNote } from "../../../text/queue_summary.ts";
import { PostponeScope, progressBytesMax, resultBytesMax } from "../../../contracts/log/jobs.ts";
import { AcknowledgeType, postponeType, ratePeriodMsMax } from "../../../contracts/log/share.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { acknowledgeReceipts, type Details, receiptPattern } from "../../gateway/groups/receipt.ts";
import { Receive } from "../../gateway/groups/receive.ts";
import { jobHostOf, queueOf } from "../../gateway/jobs.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { renderPage } from "../../records/record_workers.ts";
import { selectionFields, selectionOf } from "../job_schemas.ts";
import { exactJsonParser, jsonParser } from "../json.ts";
import { MediaType } from "../media_types.ts";
import { formatQuery, recordViewSchema } from "../record_schemas.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  isoTime,
  model,
  noQuery,
  nullable,
  oneOf,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  timeSchema,
  topicNameSchema,
} from "../schemas.ts";
import { newTopic } from "./topics.ts";

const { partitions, replicationFactor, config } = newTopic.properties;
const delay = (description: string) =>
  Type.Optional(Type.Integer({ minimum: 0, maximum: 0x7fffffff, description }));
const option = (description: string) => Type.Optional(Type.Boolean({ description }));
const orderBy = Type.Union([Type.Literal("key"), Type.Literal("none")], {
  description:
    "With key, the jobs of each key run one at a time and in order, and the topic's partition count is fixed. A new queue has none.",
});
const limit = (description: string) =>
  Type.Integer({ minimum: 0, maximum: 0x7fffffff, description });
const fairBy = Type.Union([Type.Literal("key"), Type.Literal("none")], {
  description: "With key, the key with the fewest running jobs goes next, within each priority.",
});
const rateLimit = strictModel("RateLimit", {
  max: limit("The most jobs that start within any `perMs`, over all workers. 0 removes the limit."),
  perMs: Type.Integer({ minimum: 1, maximum: ratePeriodMsMax }),
});
const declareBody = strictModel("DeclareQueueRequest", {
  group: Type.Optional(
    Type.String({
      minLength: 1,
      maxLength: 255,
      description:
        "The share group of the workers. Default: the topic's name, unless only other queues hold the topic.",
    }),
  ),
  partitions,
  replicationFactor,
  config,
  orderBy: Type.Optional(orderBy),
  attempts: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: 0x7fffffff,
      description: "How often a job may run. Default 5.",
    }),
  ),
  backoffMs: delay(
    "The delay before the second attempt. It doubles for each further one. Default 1000.",
  ),
  maxBackoffMs: delay("The longest delay. Default 15 minutes, or backoffMs if that is longer."),
  deadLetterTopic: Type.Optional({
    ...topicNameSchema,
    examples: ["dlq.jobs"],
    description: 'Gets a job after its last attempt. Default: "dlq." and the group.',
  }),
  dropFailed: option(
    "With true, a job is dropped after its last attempt, until a declaration gives a deadLetterTopic.",
  ),
  allowCompaction: option(
    "Lets the topic be compacted, which deletes an unfinished job once its key has a newer one.",
  ),
  allowExpiry: option(
    "Lets this request succeed although retention may delete unfinished jobs. That is the case if the topic exists without the queue's hold, and the caller lacks AlterConfigs on it.",
  ),
  repeatAfterCrash: option(
    "With false, a job that was handed out and got no outcome becomes a dead letter instead of running again. A released job is still retried. Default true.",
  ),
  trackJobs: option(
    "Lets jobs have IDs, priorities, results and progress. The topic must have one partition. The four fields after this one turn it on.",
  ),
  fairBy: Type.Optional(fairBy),
  concurrency: Type.Optional(
    limit("The most jobs that run at once, over all workers. 0 removes the limit."),
  ),
  concurrencyPerKey: Type.Optional(limit("The same for each key.")),
  rateLimit: Type.Optional(rateLimit),
});
const declared = model("Queue", {
  topic: Type.String(),
  group: Type.String(),
  partitions: Type.Integer(),
  orderBy,
  attempts: Type.Integer(),
  backoffMs: Type.Integer(),
  maxBackoffMs: Type.Integer(),
  deadLetterTopic: nullable(Type.String(), "Null if the queue drops failed jobs."),
  allowCompaction: Type.Boolean(),
  isPaused: Type.Boolean(),
  repeatAfterCrash: Type.Boolean(),
  trackJobs: Type.Boolean(),
  fairBy,
  concurrency: nullable(Type.Integer(), "null if there is no limit."),
  concurrencyPerKey: nullable(Type.Integer()),
  rateLimit: nullable(model("QueueRateLimit", rateLimit.properties)),
  holdsJobs: Type.Boolean({
    description:
      "Whether the queue has a hold, which keeps the cluster's default retention from its unfinished jobs.",
  }),
});
const count = (description: string) =>
  nullable(Type.Integer(), `${description} null while a leader is unavailable.`);
const summary = model("QueueSummary", {
  ...declared.properties,
  status: oneOf(queueStatuses),
  problem: nullable(Type.String(), "Why the queue is unavailable, is blocked or stands still."),
  remedy: nullable(Type.String(), "What to do about the problem."),
  hold: nullable(
    oneOf(["declared", "first-use"]),
    "How the queue got its hold, or null if it has none.",
  ),
  retentionMs: nullable(Type.Integer(), "The age beyond which retention deletes unfinished jobs."),
  retentionBytes: nullable(Type.Integer(), "The size of a partition beyond which it does."),
  isCompacted: Type.Boolean(),
  members: Type.Integer({ description: "HTTP workers are not members." }),
  hasHttpWorker: Type.Boolean({
    description: "An HTTP worker has made a request within about the last minute.",
  }),
  workerIdleMs: Type.Integer({
    description:
      "How long the queue has had no worker of any kind. It starts again after a failover of the group's coordinator.",
  }),
  oldestJobAgeMs: nullable(
    Type.Integer(),
    "By the timestamp of the oldest unfinished job. null without such a job, or if its age is unknown.",
  ),
  waiting: count("Jobs that wait for a worker, for a retry, or for an earlier job of their key."),
  delayed: count("Jobs that are not due yet. A schedule counts as one."),
  running: Type.Integer({ description: runningNote }),
  retrying: Type.Integer({
    description: "Waiting or running jobs that have failed at least once.",
  }),
  dead: count(
    "Its dead letters that were neither sent back nor deleted, or the jobs that it has dropped since its last reset.",
  ),
  deleted: Type.Integer({ description: "Deleted while unfinished, since the last reset." }),
});
const receiveBody = strictModel("ReceiveRequest", {
  topic: topicNameSchema,
  maxRecords: Type.Optional(
    Type.Integer({ minimum: 1, maximum: httpReceiptsMax, description: "Default 1." }),
  ),
  waitMs: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: httpWaitMsMax,
      description: "How long to wait for the first record (default 0).",
    }),
  ),
  allowExpiry: option(
    "Lets this request succeed although retention may delete unfinished jobs. That is the case if the queue has no hold, and the caller lacks AlterConfigs on the topic.",
  ),
  accept: Type.Optional(
    Type.Array(Type.String({ pattern: receiptPattern }), {
      maxItems: httpReceiptsMax,
      description:
        "The receipts of finished jobs, which are accepted first. If that fails, the response is the error of an accept request, and no record is received.",
    }),
  ),
});
const received = model("ReceiveResponse", {
  records: Type.Array(
    model("QueueRecord", {
      ...recordViewSchema.properties,
      id: Type.Optional(
        Type.String({
          description:
            "This and the next four fields are the options that the job was sent with. `headers` lacks them.",
        }),
      ),
      ifExists: Type.Optional(Type.String({ description: "skip, rerun or replace." })),
      priority: Type.Optional(Type.Integer()),
      attempts: Type.Optional(Type.Integer()),
      backoffMs: Type.Optional(Type.Integer()),
      deliveryCount: Type.Integer({ description: "1 for the first delivery." }),
      receipt: Type.String({
        description: "Accepts, releases or rejects the record, or renews its lock.",
      }),
    }),
  ),
  expiresAt: nullable(timeSchema, "When the locks end; null if there are no records."),
});
const receiptsBody = strictModel("ReceiptList", {
  receipts: Type.Array(Type.String({ pattern: receiptPattern }), {
    minItems: 1,
    maxItems: httpReceiptsMax,
  }),
});
const failureBody = strictModel("FailureReport", {
  ...receiptsBody.properties,
  reason: Type.Optional(
    Type.String({
      description: `Why the jobs have failed. If they now become dead letters, it is in their header __dlq.errors.message, shortened to ${deadLetterMessageCharsMax} characters.`,
    }),
  ),
});
const releaseBody = strictModel("ReleaseRequest", {
  ...failureBody.properties,
  delayMs: delay("How long the jobs wait for their next delivery. Default: the queue's backoff."),
});
const postponeBody = strictModel("PostponeRequest", {
  ...receiptsBody.properties,
  delayMs: limit("How long the jobs wait for their next delivery."),
  scope: Type.Optional({
    ...oneOf(postponeScopes),
    description:
      "What else waits until then: with key, the other jobs of their keys, and with queue, all jobs. Both need a tracked queue. Default job.",
  }),
  reason: Type.Optional(Type.String({ description: "Listings show it as the job's error." })),
});
const acceptBody = strictModel("AcceptRequest", {
  ...receiptsBody.properties,
  result: Type.Optional(
    Type.Any({
      description: `With one receipt: any JSON of up to ${resultBytesMax} bytes, which a tracked queue stores as the job's result. A larger one is dropped, and the job is accepted.`,
    }),
  ),
});
const renewBody = strictModel("RenewRequest", {
  ...receiptsBody.properties,
  progress: Type.Optional(
    Type.Any({
      description: `With one receipt: any JSON of up to ${progressBytesMax} bytes, which a tracked queue shows for the job. A new leader lacks it, so send it with every renewal.`,
    }),
  ),
});
const retryBody = strictModel("RetryRequest", {
  topic: Type.Optional({
    ...topicNameSchema,
    description: "Default: all topics, or with an ID, a key or an offset, the group's name.",
  }),
  ...selectionFields,
});
const retried = model("RetryResponse", {
  retried: Type.Integer({ description: "The jobs whose wait has ended early." }),
});

/** A result and progress belong to one job of a tracked queue. */
function jsonOf(
  gateway: Gateway,
  group: string,
  name: string,
  value: unknown,
  receipts: readonly string[],
): Uint8Array | null {
  if (value === undefined) return null;
  if (!gateway.isTracked(group))
    throw new Problem(
      "validation",
      `${name} needs a tracked queue, and ${group} is not tracked. Send the request without it, or ${trackingRemedy}.`,
    );
  if (receipts.length === 1) return Buffer.from(JSON.stringify(value));
  throw new Problem("validation", `${name} belongs to one job. Send one request for each receipt.`);
}

export function queueRoutes(gateway: Gateway) {
  const parse = jsonParser(gateway);
  const acknowledgeProblems = problems(...bodyErrors, 404, 409);
  const settling = (operationId: string, summary: string, description: string) => ({
    detail: { operationId, summary, description },
    query: noQuery,
    parse,
    body: receiptsBody,
    response: { 204: emptyResponse("The outcome is stored."), ...acknowledgeProblems },
  });
  const settle = async (
    session: Session,
    group: string,
    { receipts, ...report }: Partial<Details> & { readonly receipts: readonly string[] },
    type: number,
  ) => void (await acknowledgeReceipts(session, group, receipts, type, report));
  const pausing = (operationId: string, summary: string, description: string) => ({
    detail: { operationId, summary, description },
    query: noQuery,
    parse: "none" as const,
    response: { 204: emptyResponse("The setting is stored."), ...problems(404, 504) },
  });

  return routeGroup(gateway, { tags: ["Groups"] })
    .get(
      "/v1/queues",
      async ({ session, query }) => {
        const { queues, isComplete } = await listQueues(session, query.name);
        if (!isComplete && (query.name === undefined || queues.length === 0))
          throw problemOf(
            ErrorCode.COORDINATOR_NOT_AVAILABLE,
            "some group coordinators are unavailable, so the list would be incomplete",
          );
        return paginate(queues, ({ topic, group }) => `${topic} ${group}`, query);
      },
      {
        detail: {
          operationId: "listQueues",
          summary: "List queues with their settings and jobs",
          description:
            "A queue is a topic and a share group. Only those whose topic and group the caller may describe are listed, by topic.",
        },
        transform: parseIntegers("limit"),
        query: strictObject({
          ...pageQuery.properties,
          name: Type.Optional(
            Type.String({
              maxLength: 255,
              description: "Only the queues whose topic or group has this name.",
            }),
          ),
        }),
        response: pageResponses(summary, "queues"),
      },
    )
    .put(
      "/v1/queues/:topic",
      async ({ session, params: { topic }, body }) => {
        const { group, replicationFactor: replicas, config: configs, ...rest } = body;
        if (body.dropFailed && body.deadLetterTopic !== undefined)
          throw new Problem(
            "validation",
            "dropFailed and deadLetterTopic exclude each other. Send one of them.",
          );
        const deadLetterTopic = body.dropFailed ? null : body.deadLetterTopic;
        const settings = { ...rest, replicas, configs, deadLetterTopic };
        return declareQueue(session, { topic, group }, settings);
      },
      {
        detail: {
          operationId: "declareQueue",
          summary: "Declare a queue",
          description:
            "Creates the topic, its share group and a dead-letter topic, or applies the settings to an existing queue, which keeps those that are left out. It is safe to repeat.",
        },
        query: noQuery,
        parse,
        body: declareBody,
        response: {
          200: responseSchema(declared, "The queue's settings."),
          ...problems(...bodyErrors, 504),
        },
      },
    )
    .post(
      "/v1/groups/:group/receive",
      async ({ session, request, params, query, body, disableTimeout }) => {
        disableTimeout();
        const receive = new Receive(session, params.group, body.topic, body.allowExpiry);
        if (request.signal.aborted) receive.stop();
        else request.signal.addEventListener("abort", () => receive.stop());
        try {
          if (body.accept?.length)
            await acknowledgeReceipts(session, params.group, body.accept, AcknowledgeType.accept);
          const result = await receive.next(body.maxRecords ?? 1, body.waitMs ?? 0);
          if (result === null) return Response.json({ records: [], expiresAt: null });
          const { page, receipts, expiresAt } = result;
          const layout = { kind: "receipts", receipts, expiresAt: isoTime(expiresAt) } as const;
          const headers = { "content-type": MediaType.json };
          return respond(session, await renderPage(session, page, layout, query), { headers });
        } finally {
          receive.stop();
        }
      },
      {
        detail: {
          operationId: "receiveRecords",
          summary: "Receive records from a share group",
          description:
            "Locks the records for share.record.lock.duration.ms. Any number of workers can receive from the same partition. A new group becomes a declared queue: it starts at the oldest record, and has a backoff and a dead-letter topic.",
        },
        query: formatQuery,
        parse,
        body: receiveBody,
        response: {
          200: responseSchema(received, "The records and their receipts."),
          ...acknowledgeProblems,
        },
      },
    )
    .post(
      "/v1/groups/:group/accept",
      async ({ session, params, body: { receipts, result }, status }) => {
        const report = {
          receipts,
          result: jsonOf(gateway, params.group, "a result", result, receipts),
        };
        return status(204, await settle(session, params.group, report, AcknowledgeType.accept));
      },
      {
        ...settling(
          "acceptRecords",
          "Accept received records",
          "They are not delivered again. Any node accepts the request.",
        ),
        parse: exactJsonParser(gateway),
        body: acceptBody,
      },
    )
    .post(
      "/v1/groups/:group/release",
      async ({ session, params, body, status }) =>
        status(204, await settle(session, params.group, body, AcknowledgeType.release)),
      {
        ...settling(
          "releaseRecords",
          "Release received records",
          "They are delivered again after `delayMs` or the queue's backoff, unless they have reached share.delivery.count.limit.",
        ),
        body: releaseBody,
      },
    )
    .post(
      "/v1/groups/:group/reject",
      async ({ session, params, body, status }) =>
        status(204, await settle(session, params.group, body, AcknowledgeType.reject)),
      {
        ...settling(
          "rejectRecords",
          "Reject received records",
          "They go to the group's dead-letter topic, unless the queue was declared to drop them.",
        ),
        body: failureBody,
      },
    )
    .post(
      "/v1/groups/:group/postpone",
      async ({ session, params, body: { scope = "job", ...body }, status }) => {
        const report = { ...body, postponeScope: PostponeScope[scope] };
        return status(204, await settle(session, params.group, report, postponeType));
      },
      {
        ...settling(
          "postponeRecords",
          "Postpone received records",
          "They are delivered again after `delayMs`, and this delivery does not count as an attempt.",
        ),
        body: postponeBody,
      },
    )
    .post(
      "/v1/groups/:group/renew",
      async ({ session, params, body }) => {
        const sentAt = Date.now();
        const lockMs = await acknowledgeReceipts(
          session,
          params.group,
          body.receipts,
          AcknowledgeType.renew,
          { progress: jsonOf(gateway, params.group, "progress", body.progress, body.receipts) },
        );
        return { expiresAt: new Date(sentAt + lockMs).toISOString() };
      },
      {
        detail: {
          operationId: "renewLocks",
          summary: "Renew the locks on received records",
          description:
            "Gives a worker more time to process records before they are delivered to another worker. Call it before `expiresAt`.",
        },
        query: noQuery,
        parse: exactJsonParser(gateway),
        body: renewBody,
        response: {
          200: responseSchema(
            model("RenewResponse", { expiresAt: timeSchema }),
            "When the locks end.",
          ),
          ...acknowledgeProblems,
        },
      },
    )
    .post(
      "/v1/groups/:group/retry",
      async ({ session, params: { group }, body }) => {
        const selection = selectionOf(body);
        if (selection === null) return { retried: await retryJobs(session, group, body.topic) };
        const queue = queueOf(session, "Read", group, body.topic);
        return { retried: await alterJobs(jobHostOf(session), queue, "retry", selection) };
      },
      {
        detail: {
          operationId: "retryWaitingJobs",
          summary: "Retry a share group's waiting jobs now",
          description:
            "Ends the backoff or the chosen delay of every job that waits for a retry, in one topic or in all, or only of those with an `id`, a `key` or an `offset`. No other group is affected.",
        },
        query: noQuery,
        parse,
        body: retryBody,
        response: {
          200: responseSchema(retried, "The jobs are available to workers."),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    )
    .post(
      "/v1/groups/:group/pause",
      async ({ session, params, status }) =>
        status(204, void (await setPaused(session, params.group, true))),
      pausing(
        "pauseQueue",
        "Pause a queue",
        "No worker gets a job until the queue is resumed. Running jobs finish, and new jobs can still be sent.",
      ),
    )
    .post(
      "/v1/groups/:group/resume",
      async ({ session, params, status }) =>
        status(204, void (await setPaused(session, params.group, false))),
      pausing("resumeQueue", "Resume a paused queue", "Waiting workers get its jobs at once."),
    );
}
