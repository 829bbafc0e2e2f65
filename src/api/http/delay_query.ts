// The parameters that delay a produce request's records, and its response.

import { type Static, Type } from "@sinclair/typebox";
import type { DelayOptions } from "../../admin/admin.ts";
import { deliverAtMax, everyMsMin } from "../../contracts/log/delays.ts";
import type { DelayedResult } from "../gateway/delayed_writes.ts";
import { timeOf } from "../gateway/positions.ts";
import { isoTime, model, nullable, problemSchema, timeParameter, timeSchema } from "./schemas.ts";

const optionalText = (description: string) => Type.Optional(Type.String({ description }));

export const delayQuery = Type.Object({
  delayMs: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: deliverAtMax,
      description: "Append the records this long after they were stored.",
    }),
  ),
  deliverAt: Type.Optional(
    timeParameter(
      "Append the records at this time, such as 2030-01-31T10:00:00Z. A schedule is not due before it, and starts over if it changes.",
    ),
  ),
  id: optionalText("The ID of one delayed record. It replaces a waiting record with that ID."),
  everyMs: Type.Optional(
    Type.Integer({
      minimum: everyMsMin,
      maximum: deliverAtMax,
      description: "Repeat the record with this interval.",
    }),
  ),
  cron: optionalText("Repeat the record by this cron expression."),
  timeZone: optionalText("The IANA time zone of `cron`. Default UTC."),
});

export const delayedResultSchema = model(
  "DelayedResult",
  {
    id: Type.Optional(Type.String()),
    deliverAt: Type.Optional(nullable(timeSchema)),
    problem: Type.Optional(problemSchema),
  },
  { description: "The ID and the due time of a delayed record, or else its problem." },
);

/** Null unless the request delays its records. */
export function delayOf(query: Static<typeof delayQuery>): DelayOptions | null {
  const { id, delayMs, deliverAt: time, everyMs, cron, timeZone } = query;
  if ((id ?? delayMs ?? time ?? everyMs ?? cron ?? timeZone) === undefined) return null;
  const deliverAt = time === undefined ? undefined : timeOf(time, "deliverAt");
  return { id, delayMs, deliverAt, everyMs, cron, timeZone };
}

export function renderDelayed(results: readonly DelayedResult[]): string {
  const delayed = results.map((each) =>
    "problem" in each
      ? { problem: each.problem.body() }
      : { id: each.id, deliverAt: isoTime(each.deliverAt ?? -1) },
  );
  return JSON.stringify({ delayed });
}
