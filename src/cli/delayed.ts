// `pyralog delayed ...`: count, look up and cancel the records that wait for a topic.

import type { Schedule } from "../client/client.ts";
import { plural } from "../text/plural.ts";
import { roughDuration } from "../text/units.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { bytes, count } from "./format.ts";
import { toDisplayText } from "./record_printer.ts";
import { escapeControls, type Format, printMessage, show, showOne } from "./terminal.ts";

const timeOf = (ms: number): string => new Date(ms).toISOString();

function describeRule({ everyMs, cron, timeZone }: Omit<Schedule, "id" | "deliverAt">): string {
  return everyMs === null ? `${cron} (${timeZone})` : `every ${everyMs / 1000} s`;
}

function notWaiting(topic: string, id: string): CommandError {
  const message = `no record with the ID "${id}" is waiting for ${topic}`;
  return new CommandError(CommandExit.notFound, message, "it may have been delivered or canceled");
}

export async function describe(target: Target, format: Format, topic: string): Promise<void> {
  const found = await withClient(target, ({ admin }) => admin.delays.describe(topic));
  const { latenessMs, nextDeliverAt, problem } = found;
  await showOne(format, found, [
    ["Waiting", `${count(found.count)}, including ${plural(found.scheduleCount, "schedule")}`],
    ["Size", `${bytes(found.bytes)} of ${bytes(found.bytesMax)}`],
    ["Next", nextDeliverAt === null ? "-" : timeOf(nextDeliverAt)],
    ["Lateness", latenessMs < 1000 ? `${latenessMs} ms` : roughDuration(latenessMs)],
    ...(problem === null ? [] : [["Problem", problem] as const]),
  ]);
}

export async function get(target: Target, format: Format, topic: string, id: string) {
  const found = await withClient(target, ({ admin }) => admin.delays.lookUp(topic, id));
  if (found === null) throw notWaiting(topic, id);
  const key = found.key && toDisplayText(found.key);
  const value = toDisplayText(found.value);
  const headers = found.headers.map((each) => ({ ...each, value: toDisplayText(each.value) }));
  await showOne(format, { ...found, key, value, headers }, [
    ["Due", timeOf(found.deliverAt)],
    ...(found.schedule === null ? [] : [["Repeats", describeRule(found.schedule)] as const]),
    ["Key", escapeControls(key ?? "-")],
    ["Value", escapeControls(value)],
  ]);
}

export async function cancel(target: Target, topic: string, id: string): Promise<void> {
  if (!(await withClient(target, ({ admin }) => admin.delays.cancel(topic, id))))
    throw notWaiting(topic, id);
  printMessage(`canceled "${id}"`);
}

export async function schedules(target: Target, format: Format, topic: string): Promise<void> {
  const rows = await withClient(target, ({ admin }) => admin.delays.schedules(topic));
  await show(format, rows, rows, [
    { header: "ID", value: ({ id }) => id },
    { header: "REPEATS", value: describeRule },
    { header: "NEXT", value: ({ deliverAt }) => timeOf(deliverAt) },
  ]);
}
