// `pyralog group ...`: list, describe with lag, reset, delete-offsets, delete, redrive.

import {
  type PartitionOffset,
  type GroupDescription,
  type GroupSummary,
  type Groups,
  IncompleteListError,
  KafkaError,
  type LagReport,
  UnreachableError,
} from "../client/client.ts";
import { parseResetTarget, resetTargetForms } from "../admin/admin.ts";
import { type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import type { RedriveResult } from "../api/http/app.ts";
import { callApi, type ClusterTarget, findHttpAddress } from "./cluster.ts";
import { count, parseCount } from "./format.ts";
import { parseDeadLetter } from "./job.ts";
import { parseTopicPartition } from "./topic.ts";
import { formatDeletionEffect, formatJobEffect } from "../text/job_effect.ts";
import { formatTrend } from "../text/lag_summary.ts";
import { formatPartitions } from "../text/partitions.ts";
import { plural } from "../text/plural.ts";
import { redriveNotes } from "../text/redrive_summary.ts";
import { shellWord } from "../text/group_commands.ts";
import { roughDuration } from "../text/units.ts";
import { colorize, confirm, escapeControls, type Format, show, printMessage } from "./terminal.ts";
import { countUsed } from "../contracts/operations/offset_gaps.ts";
import { gapsOf } from "../client/internal.ts";

export async function list(target: Target, format: Format): Promise<void> {
  await withClient(target, async (client) => {
    const { groups } = client.admin;
    try {
      await showGroups(format, await groups.listWithLags());
    } catch (error) {
      // Skip the lag, which would need the unreachable nodes.
      if (error instanceof IncompleteListError)
        await showGroups(
          format,
          error.found.map((summary) => ({ ...summary, lag: null })),
        );
      throw error;
    }
  });
}

function showGroups(
  format: Format,
  rows: readonly (GroupSummary & { readonly lag: number | null })[],
): Promise<void> {
  return show(format, rows, rows, [
    { header: "GROUP", value: ({ group }) => group },
    { header: "STATE", value: ({ state }) => state },
    { header: "LAG", value: ({ lag }) => lag ?? "unknown" },
    { header: "TYPE", value: ({ type }) => type, wide: true },
    { header: "PROTOCOL", value: ({ protocol }) => protocol, wide: true },
  ]);
}

/** The epoch of a static member that has left and is expected back (KIP-848). */
const staticLeaveEpoch = -2;
const noMember = { memberId: "", clientId: "", host: "" };

export async function describe(target: Target, format: Format, name: string): Promise<void> {
  await withClient(target, async (client) => {
    const { groups } = client.admin;
    const group = await groups.describe(name);
    if (group.type === "share") {
      const [report, letters] = await Promise.all([
        groups.explainLag(group),
        format === "table" || format === "wide" ? describeDeadLetters(groups, name) : null,
      ]);
      await showQueue(format, group, report);
      if (letters !== null) printMessage(letters);
      return;
    }
    const members = group.members.map(({ assigned, memberId, clientId, host }) => ({
      assigned,
      member: { memberId, clientId, host },
    }));
    const memberOf = new Map(
      members.flatMap(({ assigned, member }) =>
        assigned.map(({ topic, partition }) => [`${topic}/${partition}`, member] as const),
      ),
    );
    const report = await groups.explainLag(group);
    const partitions = report.partitions.map((each) => ({
      ...each,
      ...(memberOf.get(`${each.topic}/${each.partition}`) ?? noMember),
    }));
    const isTable = format === "table" || format === "wide";
    if (isTable) {
      const epochText =
        group.epoch === undefined ? "" : ` · ${group.assignor} · epoch ${group.epoch}`;
      printMessage(
        `${name} · ${group.state} · ${plural(members.length, "member")} · ${formatLag(report)}${epochText}`,
      );
      for (const { memberId, epoch } of group.members)
        if (epoch !== group.epoch)
          printMessage(
            epoch === staticLeaveEpoch
              ? `${memberId} has stopped; its partitions are reserved`
              : `${memberId} is still in epoch ${epoch}`,
          );
    }
    const none = {
      topic: null,
      partition: null,
      offset: null,
      end: null,
      lag: null,
      seconds: null,
    };
    const idle = members.filter(({ assigned }) => assigned.length === 0);
    const rows = [...partitions, ...idle.map(({ member }) => ({ ...none, ...member }))];
    await show(format, { ...group, ...report, partitions }, rows, [
      { header: "TOPIC", value: ({ topic }) => topic ?? "-" },
      { header: "PARTITION", value: ({ partition }) => partition ?? "-" },
      { header: "OFFSET", value: ({ offset }) => offset ?? "-" },
      { header: "END", value: ({ end }) => end ?? "-" },
      { header: "LAG", value: (row) => row.lag ?? "-" },
      { header: "SECONDS", value: ({ seconds }) => seconds ?? "-" },
      { header: "CLIENT", value: ({ clientId }) => clientId },
      { header: "MEMBER", value: ({ memberId }) => memberId },
      { header: "HOST", value: ({ host }) => host, wide: true },
    ]);
    // After the table, which may be longer than the screen.
    if (isTable) printFindings(report);
    printIncomplete(report);
  });
}

async function showQueue(
  format: Format,
  group: GroupDescription,
  report: LagReport,
): Promise<void> {
  const isTable = format === "table" || format === "wide";
  if (isTable)
    printMessage(
      `${group.group} · share group · ${plural(group.members.length, "member")} · ${formatLag(report)}`,
    );
  await show(format, { ...group, ...report }, report.partitions, [
    { header: "TOPIC", value: ({ topic }) => topic },
    { header: "PARTITION", value: ({ partition }) => partition },
    { header: "START", value: ({ offset }) => offset ?? "-" },
    { header: "END", value: ({ end }) => end ?? "-", wide: true },
    { header: "WAITING", value: ({ queue }) => queue?.waiting ?? "-" },
    { header: "IN FLIGHT", value: ({ queue }) => queue?.inFlight ?? "-" },
    { header: "RETRIED", value: ({ queue }) => queue?.retried ?? "-" },
    { header: "DEAD", value: ({ queue }) => queue?.dead ?? "-" },
    { header: "DELETED", value: ({ queue }) => queue?.deleted ?? "-" },
    { header: "SECONDS", value: ({ seconds }) => seconds ?? "-" },
  ]);
  if (isTable) printFindings(report);
  printIncomplete(report);
}

/** The rest of the description needs fewer permissions, and has named a missing topic. */
async function describeDeadLetters(groups: Groups, name: string): Promise<string | null> {
  const letters = await groups.countDeadLetters(name).catch((error: unknown) => {
    if (error instanceof KafkaError || error instanceof UnreachableError) return null;
    throw error;
  });
  if (!letters?.count) return null;
  return `${letters.topic} has ${plural(letters.count, "dead letter")} to send back: pyralog group redrive ${shellWord(name, "GROUP")}`;
}

/** Sending a record back waits for a read and a commit. */
const redriveTimeoutMs = 10 * 60_000;

export async function redrive(
  target: ClusterTarget,
  name: string,
  {
    number,
    topic,
    key,
    deadLetter,
    yes = false,
  }: {
    readonly number: string;
    readonly topic: readonly string[];
    readonly key?: string;
    readonly deadLetter?: string;
    readonly yes?: boolean;
  },
): Promise<void> {
  if (deadLetter !== undefined && key !== undefined)
    throw usageError("--key and --dead-letter exclude each other");
  const json = {
    maxRecords: parseCount(number, "-n", 1),
    topics: topic,
    key,
    deadLetter: deadLetter === undefined ? undefined : parseDeadLetter(deadLetter),
  };
  const letters =
    deadLetter === undefined
      ? `dead letters${key === undefined ? "" : ` with the key "${key}"`}`
      : `dead letter ${deadLetter}`;
  const address = await findHttpAddress(target);
  await confirm(`Append the ${letters} of ${name} to ${topic.join(", ") || "their topic"}?`, yes);
  const path = `/v1/groups/${encodeURIComponent(name)}/redrive`;
  const options = { method: "POST", json, timeoutMs: redriveTimeoutMs } as const;
  const { sent, remaining, ...rest } = await callApi<RedriveResult>(target, address, path, options);
  printMessage(`sent ${plural(sent, "record")} back`);
  for (const note of redriveNotes(rest)) printMessage(note);
  if (remaining > 0) printMessage(`${count(remaining)} more to examine; run the command again`);
}

function formatLag(report: LagReport): string {
  const { lag, seconds, trend } = report;
  return [
    lag === null ? "lag unknown" : `lag ${count(lag)}`,
    ...(seconds ? [`${roughDuration(1000 * seconds)} behind`] : []),
    ...(trend === null ? [] : [formatTrend(report)]),
  ].join(" · ");
}

/** Returns null if the end of every partition is known. */
export function describeIncomplete(
  partitions: readonly { topic: string; partition: number; end: number | null }[],
): string | null {
  const unknown = partitions.filter(({ end }) => end === null);
  if (unknown.length === 0) return null;
  const names = formatPartitions(unknown.map(({ topic, partition }) => `${topic}/${partition}`));
  return `the result is incomplete: no leader reported the end of ${names}; run "pyralog health"`;
}

function printIncomplete({ partitions }: LagReport): void {
  const message = describeIncomplete(partitions);
  if (message !== null) printMessage(message);
}

function printFindings({ causes, warnings }: LagReport): void {
  for (const [label, color, findings] of [
    ["cause", "yellow", causes],
    ["warning", "red", warnings],
  ] as const)
    for (const { reason, remedy } of findings)
      printMessage(
        `\n${colorize(color, `${label}:`)} ${escapeControls(`${reason}\n  next: ${remedy}`, true)}`,
      );
}

export interface ResetOptions {
  readonly topic: readonly string[];
  readonly allTopics?: boolean;
  readonly to: string;
  readonly dryRun?: boolean;
  readonly runCanceled?: boolean;
}

async function parseSource(to: string): Promise<string | PartitionOffset[]> {
  const [, path] = /^file:(.+)$/.exec(to) ?? [];
  if (path !== undefined) return (await import("./offsets_file.ts")).readOffsetsFile(path);
  if (parseResetTarget(to) !== null) return to;
  throw usageError(`invalid --to value "${to}"`, `use ${resetTargetForms}`);
}

/** The values of `--topic` that select the partition. */
function namesOf({ topic, partition }: PartitionOffset): string[] {
  return [topic, `${topic}/${partition}`];
}

/** Commits new offsets for an empty group. */
export async function reset(
  target: Target,
  format: Format,
  name: string,
  { topic: topics, allTopics = false, to, dryRun = false, runCanceled }: ResetOptions,
): Promise<void> {
  if (allTopics && topics.length > 0) throw usageError("give either --topic or --all-topics");
  const source = await parseSource(to);
  const isListed = typeof source !== "string" || source.startsWith("group:");
  if (!allTopics && !isListed && topics.length === 0)
    throw usageError("no topic given", "use --topic TOPIC or TOPIC/PARTITION, or --all-topics");
  await withClient(target, async (client) => {
    const { groups } = client.admin;
    const known = (await groups.list()).some(({ group }) => group === name);
    const found = known || (allTopics && !isListed) ? await groups.describe(name) : null;
    if (found === null)
      printMessage(`group ${name} does not exist yet; it will start at these offsets`);
    else if (!dryRun) requireEmpty(found);
    const request = {
      to: source,
      topics: topics.length > 0 ? topics : undefined,
      dryRun,
      runCanceled,
    };
    const { offsets, warnings, jobs } = await groups.reset(name, request);
    for (const warning of warnings) printMessage(warning);
    const names = [...new Set(offsets.map(({ topic }) => topic))];
    const byName = new Map(
      (await client.admin.cluster(names)).topics.map((each) => [each.name, each]),
    );
    const rows = offsets.map(({ offset, end, ...rest }) => ({
      ...rest,
      after: offset,
      lag: countUsed(gapsOf(byName.get(rest.topic), rest.partition), offset, end),
    }));
    type Row = (typeof rows)[number];
    const lagColumn = { header: "LAG", value: ({ lag }: Row) => lag };
    const jobColumns = [
      { header: "REPEATED", value: (row: Row) => row.jobs?.repeated ?? 0 },
      { header: "SKIPPED", value: (row: Row) => row.jobs?.skipped ?? 0 },
    ];
    await show(format, rows, rows, [
      { header: "TOPIC", value: ({ topic }) => topic },
      { header: "PARTITION", value: ({ partition }) => partition },
      { header: "BEFORE", value: ({ before }) => before ?? "-" },
      { header: "AFTER", value: ({ after }) => after },
      ...(jobs === undefined ? [lagColumn] : jobColumns),
    ]);
    if (jobs !== undefined) printMessage(`the reset ${formatJobEffect(jobs)}`);
    if (dryRun && jobs?.mayRunCanceled && !runCanceled)
      printMessage("to accept that, add --run-canceled");
    if (dryRun) printMessage("nothing was changed (--dry-run)");
  });
}

function noOffsets(group: string, what: string): CommandError {
  const message = `group ${group} has no committed offsets for ${what}`;
  return new CommandError(
    CommandExit.notFound,
    message,
    `list them: pyralog group describe ${group}`,
  );
}

export async function deleteOffsets(
  target: Target,
  name: string,
  { topic: topics, yes = false }: { readonly topic: readonly string[]; readonly yes?: boolean },
): Promise<void> {
  if (topics.length === 0)
    throw usageError("no topic given", "use --topic TOPIC or TOPIC/PARTITION");
  await withClient(target, async ({ admin: { groups } }, notice) => {
    await groups.describe(name);
    const offsets = await groups.offsets(name);
    const known = new Set(offsets.flatMap(namesOf));
    for (const each of topics) if (!known.has(each)) throw noOffsets(name, each);
    notice.stop();
    for (const each of topics)
      await printDeletionEffect(groups, name, parseTopicPartition(each).topic);
    await confirm(`Delete the offsets of group ${name} for ${topics.join(", ")}?`, yes);
    for (const each of topics) {
      const { length } = await groups.deleteOffsets(name, parseTopicPartition(each));
      printMessage(`deleted ${plural(length, "offset")} of group ${name} for ${each}`);
    }
  });
}

async function printDeletionEffect(groups: Groups, name: string, topic?: string): Promise<void> {
  const effect = await groups.previewDeletion(name, { topic });
  if (effect === null) return;
  printMessage(`${topic ?? name}: ${formatDeletionEffect(effect)}`);
  printMessage('its settings and dead letters stay; "pyralog queue delete" removes those too');
}

function requireEmpty({ group, members }: GroupDescription): void {
  if (members.length === 0) return;
  const memberText = members.length === 1 ? "an active member" : `${members.length} active members`;
  const message = `cannot reset offsets: group ${group} has ${memberText}`;
  const next = `stop its members first: pyralog group describe ${group}`;
  throw new CommandError(CommandExit.rejected, message, next);
}

export async function remove(
  target: Target,
  names: readonly string[],
  { yes }: { readonly yes?: boolean },
): Promise<void> {
  await withClient(target, async (client) => {
    for (const name of names) await client.admin.groups.describe(name);
    for (const name of names) await printDeletionEffect(client.admin.groups, name);
    await confirm(`Delete ${names.join(", ")} and all committed offsets?`, yes ?? false);
    for (const name of names) {
      await client.admin.groups.delete(name);
      printMessage(`deleted group ${name}`);
    }
  });
}
