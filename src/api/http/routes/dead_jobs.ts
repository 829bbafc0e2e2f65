// Routes to send the dead jobs of a queue back, and to delete them. The route for jobs lists them.

import { type Static, Type } from "@sinclair/typebox";
import {
  type DeadJobScope,
  type DeadJobSelection,
  deleteDeadJobs,
  redriveDeadJobs,
} from "../../../admin/admin.ts";
import { jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { httpRecordsMax } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { awaitCoordinator } from "../../gateway/groups/requests.ts";
import { jobHostOf } from "../../gateway/jobs.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { deadLetterSchema, selectionFields, selectionOf } from "../job_schemas.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  model,
  noQuery,
  problems,
  responseSchema,
  strictModel,
  topicNameSchema,
} from "../schemas.ts";

const deleteBody = strictModel("DeleteDeadJobsRequest", {
  topic: Type.Optional({
    ...topicNameSchema,
    description: "The queue's topic. Required unless the group has exactly one.",
  }),
  ...selectionFields,
  deadLetter: Type.Optional(deadLetterSchema),
  deadLetters: Type.Optional(
    Type.Array(deadLetterSchema, {
      maxItems: jobsPerRequestMax,
      description: "The `deadLetter` of listed jobs. Those that are no longer dead are skipped.",
    }),
  ),
  all: Type.Optional(Type.Boolean({ description: "Selects all dead jobs of the queue." })),
});
const redriveBody = strictModel("RedriveRequest", {
  ...deleteBody.properties,
  topics: Type.Optional(
    Type.Array(topicNameSchema, {
      maxItems: 1000,
      description:
        "Instead of `topic`: the topics that may get records back. A dead letter of another topic stops the redrive.",
    }),
  ),
  maxRecords: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: httpRecordsMax,
      description: "The most dead letters to examine (default 1000).",
    }),
  ),
});
const redriven = model("RedriveResponse", {
  sent: Type.Integer(),
  withoutHeaders: Type.Integer({
    description:
      "Of those, copies of deleted records whose headers did not fit into their dead letters.",
  }),
  superseded: Type.Integer({
    description:
      "Dead letters whose record was sent back before, or has a newer value in a compacted topic.",
  }),
  missing: Type.Integer({
    description: "Dead letters whose record was aborted, or is gone without a usable copy.",
  }),
  remaining: Type.Integer({
    description:
      "Dead letters that were not examined: the selected ones, or else those of any group.",
  }),
});

export type RedriveResult = Static<typeof redriven>;
type Body = Static<typeof redriveBody>;

/** Null if the body has no selection. `all: false` alone is an empty one, which is rejected. */
function deadSelectionOf(body: Body): DeadJobSelection | null {
  const { deadLetter, all } = body;
  if (deadLetter !== undefined && body.deadLetters !== undefined)
    throw new Problem("validation", "deadLetter and deadLetters exclude each other. Send one.");
  const deadLetters = deadLetter === undefined ? body.deadLetters : [deadLetter];
  const selection = selectionOf(body);
  return (selection ?? deadLetters ?? all) === undefined
    ? null
    : { ...selection, deadLetters, all };
}

async function scopeOf(session: Session, group: string, body: Body): Promise<DeadJobScope> {
  const { topic, topics = [] } = body;
  if (topic !== undefined && topics.length > 0)
    throw new Problem("validation", "topic and topics exclude each other. Send one of them.");
  await awaitCoordinator(session, group);
  return topic === undefined ? { group, topics } : { group, topic };
}

async function redrive(session: Session, group: string, body: Body, signal: AbortSignal) {
  const selection = deadSelectionOf(body) ?? { all: true };
  const scope = await scopeOf(session, group, body);
  const steps = { countMax: body.maxRecords ?? 1000, signal };
  const { unknown, ...result } = await redriveDeadJobs(jobHostOf(session), scope, selection, steps);
  if (body.deadLetter === undefined || unknown === 0) return result;
  const { partition, offset } = body.deadLetter;
  throw new Problem(
    "not-found",
    `group "${group}" has no dead letter at offset ${offset} of partition ${partition}. Use its position in the dead-letter topic.`,
  );
}

export function deadJobRoutes(gateway: Gateway) {
  const parse = jsonParser(gateway);
  return routeGroup(gateway, { tags: ["Groups"] })
    .post(
      "/v1/groups/:group/redrive",
      ({ session, request, params, body, disableTimeout }) => {
        disableTimeout();
        return redrive(session, params.group, body, request.signal);
      },
      {
        detail: {
          operationId: "redriveDeadLetters",
          summary: "Send a queue's dead jobs back",
          description:
            "Appends the jobs to their topic again, for this queue only. `id`, `key`, `offset`, `deadLetter` or `deadLetters` selects some of them, and the default is all.",
        },
        query: noQuery,
        parse,
        body: redriveBody,
        response: {
          200: responseSchema(redriven, "What was sent."),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    )
    .post(
      "/v1/groups/:group/delete-dead-jobs",
      async ({ session, request: { signal }, params, body, disableTimeout }) => {
        disableTimeout();
        const selection = deadSelectionOf(body) ?? {};
        const scope = await scopeOf(session, params.group, body);
        return { deleted: await deleteDeadJobs(jobHostOf(session), scope, selection, { signal }) };
      },
      {
        detail: {
          operationId: "deleteDeadJobs",
          summary: "Delete a queue's dead jobs",
          description:
            "Needs one of `id`, `key`, `keyBase64`, `offset`, `deadLetter`, `deadLetters` and `all`. A deleted job is never listed, counted or sent back. Its dead letter stays in the dead-letter topic until that is trimmed.",
        },
        query: noQuery,
        parse,
        body: deleteBody,
        response: {
          200: responseSchema(
            model("DeleteDeadJobsResponse", { deleted: Type.Integer() }),
            "The number of jobs that this request has deleted.",
          ),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    );
}
