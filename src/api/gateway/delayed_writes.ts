// Writes the records of an HTTP or gRPC request to their topic's delay topic.

import { type DelayOptions, storedTimeOf, toDelayedRecord } from "../../admin/admin.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { numberAt, RecordList, unset } from "../../record_codec/record_codec.ts";
import type { Idempotency } from "./conditions.ts";
import { Problem } from "./problems.ts";
import type { WriteOptions } from "./record_write.ts";
import type { Session } from "./session.ts";
import { writeRecords } from "./writes.ts";

/** `deliverAt` is Unix ms. See `storedTimeOf`. With `isKept`, it is that of a record that `ifExists` has left waiting. */
export type DelayedResult =
  | { readonly id: string; readonly deliverAt: number | null; readonly isKept: boolean }
  | { readonly problem: Problem };

function invalid(reason: string): Problem {
  return new Problem("validation", `${reason}. Correct the request and send it again.`);
}

/** A retry stores nothing, so it must report the IDs of the first attempt. */
function idOf({ producerId, sequence }: Idempotency, index: number): string {
  return `${producerId.toString(36)}-${sequence.toString(36)}-${index}`;
}

/** Like `writeRecords`. It throws the first problem if no record was stored. */
export async function writeDelayed(
  session: Session,
  name: string,
  records: RecordList,
  delay: DelayOptions,
  { acks, idempotency, ...options }: WriteOptions,
): Promise<DelayedResult[]> {
  if ((options.expectedEnd ?? options.ifVersion) !== undefined)
    throw invalid("a delayed record cannot have an expected offset or version");
  if (delay.id !== undefined && records.count > 1)
    throw invalid("an id names one record, but the request has several");
  const now = session.gateway.wallMs();
  const isSchedule = (delay.everyMs ?? delay.cron) !== undefined;
  const wrapped = new RecordList();
  const ids = records.partitions.map((own, i) => {
    if (numberAt(records.timestamps, i) >= 0)
      throw invalid("a delayed record gets its timestamp when it is delivered");
    const id = delay.id ?? (idempotency && !isSchedule ? idOf(idempotency, i) : undefined);
    const isOwn = own !== unset && options.partitionChoice !== "by-key";
    const partition = isOwn ? own : options.partition;
    const delayed = toDelayedRecord(records.recordAt(i), { ...delay, id, partition }, now);
    if (typeof delayed === "string") throw invalid(delayed);
    wrapped.add({ ...delayed.record, timestamp: unset }, 0);
    return delayed.id;
  });
  records.free();
  if (session.findTopic(name) === undefined) await session.createTopicForWrite(name);
  const delayTopic = delayTopicOf(name);
  const topic = session.findTopic(delayTopic) ?? (await session.createTopicForWrite(delayTopic));
  const { problems, timestamps, scheduleTime } = await writeRecords(session, topic, wrapped, {
    acks,
    ...(idempotency && { idempotency }),
  });
  const first = problems.get(0);
  if (first !== undefined && problems.size === ids.length) throw first;
  return ids.map((id, i) => {
    const problem = problems.get(i);
    const stored = { timestamp: numberAt(timestamps, i), scheduleTime };
    if (problem !== undefined) return { problem };
    const isKept = !isSchedule && scheduleTime !== undefined;
    return { id, deliverAt: storedTimeOf(delay, stored), isKept };
  });
}
