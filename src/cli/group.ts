// `pyralog group ...`: list, describe with lag, reset, delete.

import {
  type Client,
  type GroupDescription,
  type GroupLag,
  type GroupSummary,
  IncompleteListError,
  type Position,
  type StartAt,
  Time,
} from "../client/client.ts";
import { parseStartPosition } from "./start_position.ts";
import { type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { count } from "./format.ts";
import { requirePartition, parseTopicPartition } from "./topic.ts";
import { confirm, type Format, show, printMessage } from "./terminal.ts";

/** Null if the lag of any partition is unknown, or the group has no partitions. */
function totalLag(lag: readonly GroupLag[]): number | null {
  let sum = 0;
  for (const each of lag) {
    if (each.lag === null) return null;
    sum += each.lag;
  }
  return lag.length === 0 ? null : sum;
}

export async function list(target: Target, format: Format): Promise<void> {
  await withClient(target, async (client) => {
    const { groups } = client.admin;
    try {
      const rows = [];
      for (const summary of await groups.list())
        rows.push({ ...summary, lag: totalLag(await groups.lag(summary.group)) });
      await showGroups(format, rows);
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
    const members = group.members.map(({ assigned, memberId, clientId, host }) => ({
      assigned,
      member: { memberId, clientId, host },
    }));
    const memberOf = new Map(
      members.flatMap(({ assigned, member }) =>
        assigned.map(({ topic, partition }) => [`${topic}/${partition}`, member] as const),
      ),
    );
    const lag = await groups.lag(name);
    const partitions = lag.map((each) => ({
      ...each,
      ...(memberOf.get(`${each.topic}/${each.partition}`) ?? noMember),
    }));
    const total = totalLag(lag);
    if (format === "table" || format === "wide") {
      const lagText = total === null ? "unknown" : count(total);
      const epochText =
        group.epoch === undefined ? "" : ` · ${group.assignor} · epoch ${group.epoch}`;
      printMessage(
        `${name} · ${group.state} · ${members.length} members · lag ${lagText}${epochText}`,
      );
      for (const { memberId, epoch } of group.members)
        if (epoch !== group.epoch)
          printMessage(
            epoch === staticLeaveEpoch
              ? `${memberId} has stopped; its partitions are reserved`
              : `${memberId} is still in epoch ${epoch}`,
          );
    }
    const none = { topic: null, partition: null, offset: null, end: null, lag: null };
    const idle = members.filter(({ assigned }) => assigned.length === 0);
    const rows = [...partitions, ...idle.map(({ member }) => ({ ...none, ...member }))];
    await show(format, { ...group, lag: total, partitions }, rows, [
      { header: "TOPIC", value: ({ topic }) => topic ?? "-" },
      { header: "PARTITION", value: ({ partition }) => partition ?? "-" },
      { header: "OFFSET", value: ({ offset }) => offset ?? "-" },
      { header: "END", value: ({ end }) => end ?? "-" },
      { header: "LAG", value: (row) => row.lag ?? "-" },
      { header: "CLIENT", value: ({ clientId }) => clientId },
      { header: "MEMBER", value: ({ memberId }) => memberId },
      { header: "HOST", value: ({ host }) => host, wide: true },
    ]);
  });
}

export interface ResetOptions {
  readonly topic: readonly string[];
  readonly to: string;
  readonly dryRun?: boolean;
}

/** Commits new offsets for an empty group. */
export async function reset(
  target: Target,
  format: Format,
  name: string,
  { topic: topics, to, dryRun = false }: ResetOptions,
): Promise<void> {
  if (topics.length === 0)
    throw usageError("no topic given", "use --topic TOPIC or TOPIC/PARTITION");
  const from = parseStartPosition(to, "--to");
  if (typeof from === "object" && "positions" in from)
    throw usageError(
      "--to takes a single position",
      "run once per partition: --topic TOPIC/PARTITION --to offset:N",
    );
  await withClient(target, async (client) => {
    const { groups } = client.admin;
    const known = (await groups.list()).some(({ group }) => group === name);
    if (known) requireEmpty(await groups.describe(name));
    else printMessage(`group ${name} does not exist yet; it will start at these offsets`);
    const selections = topics.map((each) => parseTopicPartition(each));
    for (const { topic, partition = 0 } of selections)
      requirePartition(topic, (await client.admin.topic(topic)).partitions.length, partition);
    const committed = new Map(
      (await groups.offsets(name)).map((each) => [`${each.topic}/${each.partition}`, each.offset]),
    );
    const rows = (await resolveOffsets(client, selections, from)).map(
      ({ topic, partition, offset, end }) => ({
        topic,
        partition,
        before: committed.get(`${topic}/${partition}`) ?? null,
        after: offset,
        lag: end - offset,
      }),
    );
    if (!dryRun)
      await groups.commit(
        name,
        rows.map(({ after, ...id }) => ({ ...id, offset: after })),
      );
    await show(format, rows, rows, [
      { header: "TOPIC", value: ({ topic }) => topic },
      { header: "PARTITION", value: ({ partition }) => partition },
      { header: "BEFORE", value: ({ before }) => before ?? "-" },
      { header: "AFTER", value: ({ after }) => after },
      { header: "LAG", value: ({ lag }) => lag },
    ]);
    if (dryRun) printMessage("nothing was changed (--dry-run)");
  });
}

function requireEmpty({ group, members }: GroupDescription): void {
  if (members.length === 0) return;
  const memberText = members.length === 1 ? "an active member" : `${members.length} active members`;
  const message = `cannot reset offsets: group ${group} has ${memberText}`;
  const next = `stop its members first: pyralog group describe ${group}`;
  throw new CommandError(CommandExit.rejected, message, next);
}

/** Resolves the start position to offsets. An out-of-range offset is clamped, with a warning. */
async function resolveOffsets(
  client: Client,
  selections: readonly { readonly topic: string; readonly partition?: number }[],
  from: StartAt,
): Promise<readonly Position[]> {
  const consumer = client.consumer(selections.map((selection) => ({ ...selection, from })));
  await consumer.start();
  const { positions } = consumer;
  const starts = await client.admin.offsets(
    positions.map(({ topic, partition }) => ({ topic, partition, timestamp: Time.earliest })),
  );
  return positions.map((each, i) => {
    const { topic, partition, offset: requested, end } = each;
    const start = starts[i]?.offset ?? 0;
    const offset = Math.min(Math.max(requested, start), end);
    if (offset !== requested)
      printMessage(`${topic}/${partition}: offset ${requested} is out of range; using ${offset}`);
    return { ...each, offset };
  });
}

export async function remove(
  target: Target,
  names: readonly string[],
  { yes }: { readonly yes?: boolean },
): Promise<void> {
  await withClient(target, async (client) => {
    for (const name of names) await client.admin.groups.describe(name);
    await confirm(`Delete ${names.join(", ")} and all committed offsets?`, yes ?? false);
    for (const name of names) {
      await client.admin.groups.delete(name);
      printMessage(`deleted group ${name}`);
    }
  });
}
