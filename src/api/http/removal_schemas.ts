// What clearing or deleting a queue, a trim and the deletion of a topic remove.

import { Type } from "@sinclair/typebox";
import { model, nullable } from "./schemas.ts";

const count = (description: string) =>
  nullable(Type.Integer(), `${description} null if it cannot be counted now, or by this caller.`);
const summary = Type.Array(Type.String(), {
  description: "The same in sentences, for the user who must confirm.",
});
const delayed = count("Those that are not due yet, without schedules.");
const schedules = count("The topic's schedules.");

const jobCounts = model("RemovalCounts", {
  waiting: count("Includes the jobs that wait for a retry."),
  running: count("Includes prefetched jobs."),
  delayed,
  schedules,
  dead: count("The queue's own dead letters that have not been sent back."),
});

export const queueRemoval = model("QueueRemoval", {
  topic: Type.String(),
  group: Type.String(),
  lost: jobCounts,
  kept: jobCounts,
  deletedTopics: Type.Array(Type.String()),
  keptTopics: Type.Array(Type.String()),
  otherQueueCount: Type.Integer({ description: "The other queues of the topic." }),
  summary,
});

const recordCounts = model("RecordCounts", {
  records: count("Offsets, which include transaction markers and compacted records."),
  delayed,
  schedules,
});

export const topicLoss = model("TopicLoss", {
  topic: Type.String(),
  lost: recordCounts,
  kept: recordCounts,
  queues: Type.Array(
    model("QueueLoss", {
      group: Type.String(),
      lostJobs: count("Its unfinished jobs among the deleted records."),
      isUpperBound: Type.Boolean({ description: "`lostJobs` may be too high." }),
      keptDead: count("Its dead letters, which are in another topic."),
    }),
  ),
  summary,
});

export const previewParameter = Type.Optional(
  Type.Boolean({
    description: "Change nothing, and only count what would be lost and what would stay.",
  }),
);
