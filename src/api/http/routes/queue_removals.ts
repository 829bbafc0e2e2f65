// Routes that clear a queue, delete it, or end its hold.

import { Type } from "@sinclair/typebox";
import { clearQueue, deleteQueue, endHold } from "../../../admin/admin.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { removalHostOf } from "../../gateway/removals.ts";
import { jsonParser } from "../json.ts";
import { previewParameter, queueRemoval } from "../removal_schemas.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  problems,
  responseSchema,
  strictModel,
  strictObject,
} from "../schemas.ts";

const group = Type.Optional(
  Type.String({
    minLength: 1,
    maxLength: 255,
    description: "The queue's share group. Default: the topic's name.",
  }),
);
const removed = responseSchema(queueRemoval, "What is lost, and what stays.");

export function queueRemovalRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Groups"] })
    .post(
      "/v1/queues/:topic/clear",
      async ({ session, params: { topic }, query: { dryRun }, body, disableTimeout }) => {
        disableTimeout();
        const id = { topic, group: body.group ?? topic };
        return clearQueue(removalHostOf(session), id, { delayed: body.delayed, dryRun });
      },
      {
        detail: {
          operationId: "clearQueue",
          summary: "Remove a queue's waiting jobs",
          description:
            "Removes the jobs that wait for a worker or for a retry, while the workers run. Running jobs, schedules and dead jobs stay, and other queues of the topic keep their jobs. A job that is sent during the request may be removed too.",
        },
        query: strictObject({ dryRun: previewParameter }),
        parse: jsonParser(gateway),
        body: strictModel("ClearQueueRequest", {
          group,
          delayed: Type.Optional(
            Type.Boolean({
              description:
                "Also cancel the delayed jobs. The request then fails if the topic has another queue.",
            }),
          ),
        }),
        response: { 200: removed, ...problems(...bodyErrors, 404, 504) },
      },
    )
    .delete(
      "/v1/queues/:topic",
      async ({ session, params: { topic }, query }) => {
        const options = { topic: query.deleteTopic, dryRun: query.dryRun };
        return deleteQueue(removalHostOf(session), { topic, group: query.group ?? topic }, options);
      },
      {
        detail: {
          operationId: "deleteQueue",
          summary: "Delete a queue",
          description:
            "Deletes the queue's group, its settings, its hold and its own dead letters. Its workers must have stopped. The topic stays, with its delayed jobs and schedules, unless `deleteTopic` is set.",
        },
        query: strictObject({
          group,
          deleteTopic: Type.Optional(
            Type.Boolean({
              description:
                "Also delete the topic. The request then fails if the topic has another queue.",
            }),
          ),
          dryRun: previewParameter,
        }),
        response: { 200: removed, ...problems(404, 409, 504) },
      },
    )
    .post(
      "/v1/queues/:topic/end-hold",
      async ({ session, params: { topic }, query, status }) => {
        await endHold(removalHostOf(session), { topic, group: query.group ?? topic });
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "endQueueHold",
          summary: "End a queue's hold",
          description:
            "Lets the cluster's default retention delete the queue's unfinished jobs, and changes nothing else. The next worker or declaration sets the hold again.",
        },
        query: strictObject({ group }),
        response: { 204: emptyResponse("The hold has ended."), ...problems(404, 504) },
      },
    );
}
