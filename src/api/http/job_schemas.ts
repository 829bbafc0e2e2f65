// The JSON of single jobs, and the fields that select them.

import { type Static, Type } from "@sinclair/typebox";
import { postponeScopes, type StoredJob } from "../../admin/admin.ts";
import { jobIdBytesMax } from "../../contracts/log/jobs.ts";
import type { JsonWriter } from "../../record_codec/record_codec.ts";
import { jobStates } from "../../text/job_summary.ts";
import { isJson } from "../../text/json_scanner.ts";
import { textOf } from "../../wire/delayed_records.ts";
import { keyOf, keyQuery } from "./key_query.ts";
import { recordViewSchema } from "./record_schemas.ts";
import {
  isoTime,
  model,
  nullable,
  offsetSchema,
  oneOf,
  partitionSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "./schemas.ts";

export const jobIdSchema = Type.String({ minLength: 1, maxLength: jobIdBytesMax });
export const topicField = {
  topic: Type.Optional(
    Type.String({
      minLength: 1,
      maxLength: 249,
      description: "The queue's topic. Default: the group's name.",
    }),
  ),
};
export const selectionFields = {
  id: Type.Optional({ ...jobIdSchema, description: "Only the job with this ID." }),
  ...keyQuery("Only the jobs with this key."),
  offset: Type.Optional({ ...offsetSchema, description: "Only the job at this offset." }),
  partition: Type.Optional({
    ...partitionSchema,
    description: "Of `offset`, if the topic has several.",
  }),
};
/** A position in the dead-letter topic. */
export const deadLetterSchema = strictModel("DeadLetterPosition", {
  partition: partitionSchema,
  offset: offsetSchema,
});
const selection = strictObject(selectionFields);

/** Null if the request has none of the fields. */
export function selectionOf(fields: Static<typeof selection>) {
  const { id, offset, partition } = fields;
  const key = keyOf(fields);
  return (id ?? key ?? offset ?? partition) === undefined ? null : { id, key, offset, partition };
}

/** All that a signed link shows. */
export const jobProgressSchema = model("JobProgress", {
  state: oneOf(jobStates),
  progress: Type.Optional(Type.Unknown({ description: "What a running job has reported last." })),
  result: Type.Optional(Type.Unknown({ description: "What the worker has stored for the job." })),
  isResultDropped: Type.Boolean({
    description:
      "The job is done, but its result was too large, or newer results have displaced it.",
  }),
});
const jobRunSchema = model("JobRun", {
  ...jobProgressSchema.properties,
  offset: nullable(offsetSchema),
  attempt: Type.Integer(),
  error: nullable(Type.String()),
  nextAttemptAt: nullable(timeSchema),
  finishedAt: nullable(timeSchema),
});
const { key, keyBase64, value, valueBase64, headers } = recordViewSchema.properties;
export const jobSchema = model("Job", {
  id: nullable(Type.String()),
  ...jobProgressSchema.properties,
  partition: nullable(partitionSchema, "null while the job is delayed."),
  offset: nullable(offsetSchema),
  deadLetter: nullable(
    model("DeadLetter", deadLetterSchema.properties),
    "Its position in the dead-letter topic, in a listing of dead jobs.",
  ),
  attempt: Type.Integer({ description: "The attempts that it has used, including a running one." }),
  attempts: nullable(Type.Integer(), "The attempts that an unfinished job may use."),
  priority: nullable(Type.Integer(), "Of an unfinished job in a tracked queue."),
  error: nullable(Type.String(), "The last error of a retrying or dead job."),
  nextAttemptAt: nullable(timeSchema),
  postponed: nullable(oneOf(postponeScopes), "What waits, if a worker has postponed the job."),
  behind: Type.Integer({
    description: "In an ordered queue, the later jobs of its key that are known to wait for it.",
  }),
  timestamp: nullable(timeSchema),
  finishedAt: nullable(timeSchema),
  deliverAt: nullable(timeSchema, "Of a delayed job."),
  isSchedule: Type.Boolean(),
  latestRun: Type.Optional(jobRunSchema),
  hasRecord: Type.Boolean({
    description: "False if retention has deleted the job's record, or the record exceeds 1 MiB.",
  }),
  key,
  keyBase64,
  value,
  valueBase64,
  headers,
});

const lineBreaks = /[\r\n]/g;

/** Returns the fields of `jobProgressSchema`, on one line and without braces. Numbers keep their digits. */
export function renderProgress(
  job: Pick<StoredJob, "state" | "isResultDropped" | "progress" | "result">,
): string {
  let text = `"state":"${job.state}","isResultDropped":${job.isResultDropped}`;
  for (const name of ["progress", "result"] as const) {
    const bytes = job[name];
    if (bytes === null) continue;
    const json = isJson(bytes) ? textOf(bytes) : JSON.stringify(textOf(bytes));
    text += `,"${name}":${json.replace(lineBreaks, " ")}`;
  }
  return text;
}

function renderRun(run: NonNullable<StoredJob["latestRun"]>): string {
  const { offset, attempt, error } = run;
  const nextAttemptAt = isoTime(run.nextAttemptAt ?? -1);
  const finishedAt = isoTime(run.finishedAt ?? -1);
  const fields = JSON.stringify({ offset, attempt, error, nextAttemptAt, finishedAt });
  return `{${renderProgress(run)},${fields.slice(1)}`;
}

export function writeJob(out: JsonWriter, job: StoredJob): JsonWriter {
  const { id, partition, offset, attempt, attempts, priority, error, postponed, record } = job;
  const fields = {
    partition,
    offset,
    deadLetter: job.deadLetter,
    attempt,
    attempts,
    priority,
    error,
    postponed,
    behind: job.behind,
    nextAttemptAt: isoTime(job.nextAttemptAt ?? -1),
    timestamp: isoTime(job.timestamp ?? -1),
    finishedAt: isoTime(job.finishedAt ?? -1),
    deliverAt: isoTime(job.deliverAt ?? -1),
    isSchedule: job.schedule !== null,
    hasRecord: record !== null,
  };
  out.writeText(
    `{"id":${JSON.stringify(id)},${renderProgress(job)},${JSON.stringify(fields).slice(1, -1)}`,
  );
  if (job.latestRun !== null) out.writeText(`,"latestRun":${renderRun(job.latestRun)}`);
  const contents = { key: job.key, value: record?.value ?? null, headers: record?.headers ?? [] };
  out.select({ ...contents, offset: 0, timestamp: 0 }).writeContents({});
  out.writeAscii("}");
  return out;
}
