// `pyralog delayed ...`: count, list, look up and cancel the records that wait for a topic.

import type { Schedule, WaitingRecord } from "../client/client.ts";
import { listedRecordsMax } from "../contracts/log/delays.ts";
import { plural } from "../text/plural.ts";
import { exactDuration, roughDuration } from "../text/units.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { bytes, count, parseCount } from "./format.ts";
import { toDisplayText } from "./record_printer.ts";
import { confirm, escapeControls, type Format, printMessage, show, showOne } from "./terminal.ts";

const timeOf = (ms: number): string => new Date(ms).toISOString();

function describeRule({ everyMs, cron, timeZone }: Omit<Schedule, "id" | "deliverAt">): string {
  return everyMs === null ? `${cron} (${timeZone})` : `every ${exactDuration(everyMs)}`;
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

function asText(record: WaitingRecord) {
  const key = record.key && toDisplayText(record.key);
  const headers = record.headers.map((each) => ({ ...each, value: toDisplayText(each.value) }));
  return { ...record, key, value: toDisplayText(record.value), headers };
}

export async function get(target: Target, format: Format, topic: string, id: string) {
  const stored = await withClient(target, ({ admin }) => admin.delays.lookUp(topic, id));
  if (stored === null) throw notWaiting(topic, id);
  const found = asText(stored);
  await showOne(format, found, [
    ["Due", timeOf(found.deliverAt)],
    ...(found.schedule === null ? [] : [["Repeats", describeRule(found.schedule)] as const]),
    ["Key", escapeControls(found.key ?? "-")],
    ["Value", escapeControls(found.value)],
  ]);
}

const shownValueCharsMax = 60;

export async function list(
  target: Target,
  format: Format,
  topic: string,
  { key, number }: { readonly key?: string; readonly number: string },
): Promise<void> {
  const countMax = parseCount(number, "-n", 1);
  const rows: ReturnType<typeof asText>[] = [];
  const hasMore = await withClient(target, async ({ admin }) => {
    for (let after: string | undefined; ;) {
      const limit = Math.min(listedRecordsMax, countMax - rows.length);
      const { records, next } = await admin.delays.list(topic, { key, limit, after });
      rows.push(...records.map(asText));
      if (next === null || rows.length === countMax) return next !== null;
      after = next;
    }
  });
  const shorten = (text: string) =>
    text.length > shownValueCharsMax
      ? `${text.slice(0, shownValueCharsMax).toWellFormed()}…`
      : text;
  await show(format, rows, rows, [
    { header: "DUE", value: ({ deliverAt }) => timeOf(deliverAt) },
    { header: "ID", value: ({ id }) => id },
    { header: "KEY", value: (row) => row.key ?? "-" },
    { header: "REPEATS", value: ({ schedule }) => (schedule ? describeRule(schedule) : "-") },
    { header: "VALUE", value: ({ value }) => shorten(value) },
  ]);
  if (hasMore) printMessage(`these are the first ${count(countMax)}; raise -n to list more`);
}

export async function cancel(
  target: Target,
  topic: string,
  id: string | undefined,
  { key, yes = false }: { readonly key?: string; readonly yes?: boolean },
): Promise<void> {
  if (id !== undefined && key === undefined) {
    if (!(await withClient(target, ({ admin }) => admin.delays.cancel(topic, id))))
      throw notWaiting(topic, id);
    return printMessage(`canceled "${id}"`);
  }
  if (id !== undefined || key === undefined) throw usageError("give either an ID or --key");
  const canceledCount = await withClient(target, async ({ admin }) => {
    await confirm(`Cancel all records and schedules with the key "${key}" in ${topic}?`, yes);
    return admin.delays.cancelByKey(topic, key);
  });
  printMessage(`canceled ${plural(canceledCount, "record")}`);
}

export async function schedules(target: Target, format: Format, topic: string): Promise<void> {
  const rows = await withClient(target, ({ admin }) => admin.delays.schedules(topic));
  await show(format, rows, rows, [
    { header: "ID", value: ({ id }) => id },
    { header: "REPEATS", value: describeRule },
    { header: "NEXT", value: ({ deliverAt }) => timeOf(deliverAt) },
  ]);
}
