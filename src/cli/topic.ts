// `pyralog topic ...`: list, create, describe, config, add-partitions, move, trim, delete.

import {
  type Client,
  KafkaError,
  type PartitionId,
  type PartitionMove,
  type PartitionSize,
  Time,
  type TopicMetadata,
} from "../client/client.ts";
import { topicConfigWarning } from "../base/ineffective_configs.ts";
import { nearest } from "../base/suggestion.ts";
import { type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./failure.ts";
import { bytes, parseCount, parsePair } from "./format.ts";
import { confirm, type Format, show, talk } from "./terminal.ts";

interface Summary {
  readonly name: string;
  readonly partitions: number;
  readonly replicas: number;
  /** Null: a partition has no leader that could say. */
  readonly records: number | null;
  readonly bytes: number;
  /** With all copies on nodes that answer. */
  readonly allBytes: number;
  readonly id: string;
  readonly internal: boolean;
}

function key({ topic, partition }: PartitionId): string {
  return `${topic}/${partition}`;
}

/** First and next offset of every partition of the topics; of those without a leader nobody knows. */
async function ranges(
  client: Client,
  topics: readonly TopicMetadata[],
): Promise<ReadonlyMap<string, { readonly start: number; readonly end: number }>> {
  const ids = topics.flatMap(({ name, partitions }) =>
    partitions.flatMap(({ partition, leader }) => (leader < 0 ? [] : [{ topic: name, partition }])),
  );
  const at = (timestamp: number) => client.admin.offsets(ids.map((id) => ({ ...id, timestamp })));
  const [starts, ends] = await Promise.all([at(Time.earliest), at(Time.latest)]);
  return new Map(
    ids.map((id, index) => [
      key(id),
      { start: starts[index]?.offset ?? 0, end: ends[index]?.offset ?? 0 },
    ]),
  );
}

export async function list(
  target: Target,
  format: Format,
  { internal }: { readonly internal?: boolean },
): Promise<void> {
  await withClient(target, async (client) => {
    const { topics } = await client.admin.cluster();
    const chosen = topics
      .filter((each) => internal === true || !each.internal)
      .toSorted((a, b) => (a.name < b.name ? -1 : 1));
    const [offsets, sizes, copies] = await Promise.all([
      ranges(client, chosen),
      client.admin.sizes(),
      client.admin.copies(chosen),
    ]);
    const sizeOf = Map.groupBy(sizes, key);
    const rows = chosen.map(({ name, partitions, topicId, internal: own }, i): Summary => {
      const counted = partitions.map(({ partition }) =>
        offsets.get(key({ topic: name, partition })),
      );
      return {
        name,
        partitions: partitions.length,
        replicas: copies[i] ?? 0,
        records: counted.reduce<number | null>(
          (sum, range) => (range && sum !== null ? sum + range.end - range.start : null),
          0,
        ),
        bytes: partitions.reduce(
          (sum, { partition }) => sum + largestBytes(sizeOf.get(key({ topic: name, partition }))),
          0,
        ),
        allBytes: sizes.reduce((sum, each) => sum + (each.topic === name ? each.bytes : 0), 0),
        id: topicId,
        internal: own,
      };
    });
    await show(format, rows, rows, [
      { head: "TOPIC", value: ({ name }) => name },
      { head: "PARTITIONS", value: ({ partitions }) => partitions },
      { head: "REPLICAS", value: ({ replicas }) => replicas },
      { head: "RECORDS", value: ({ records }) => records ?? "unknown" },
      { head: "SIZE", value: (row) => bytes(row.bytes) },
      { head: "ALL COPIES", value: (row) => bytes(row.allBytes), wide: true },
      { head: "ID", value: ({ id }) => id, wide: true },
      { head: "INTERNAL", value: (row) => String(row.internal), wide: true },
    ]);
  });
}

/** What the node that has most of a partition has of it: all of it, unless copies are spread. */
function largestBytes(copies: readonly PartitionSize[] = []): number {
  return Math.max(0, ...copies.map((copy) => copy.bytes));
}

/** Says which of the settings do not do what they say. */
async function warnOf(
  client: Client,
  settings: Readonly<Record<string, string | null>>,
  copies: number,
): Promise<void> {
  if (Object.keys(settings).length === 0) return;
  const { nodes } = await client.admin.cluster();
  for (const [name, value] of Object.entries(settings)) {
    const warning = topicConfigWarning(name, value ?? "", nodes.length, copies);
    if (warning !== null) talk(warning);
  }
}

export interface CreateOptions {
  readonly partitions?: string;
  readonly replicas?: string;
  readonly config: readonly string[];
  readonly ifNotExists?: boolean;
  readonly dryRun?: boolean;
}

export async function create(
  target: Target,
  format: Format,
  names: readonly string[],
  options: CreateOptions,
): Promise<void> {
  const partitions = options.partitions;
  const replicas = options.replicas;
  const configs = Object.fromEntries(options.config.map((text) => parsePair(text, "-c")));
  const wanted = {
    configs,
    dryRun: options.dryRun ?? false,
    ...(partitions === undefined ? {} : { partitions: parseCount(partitions, "-p", 1) }),
    ...(replicas === undefined ? {} : { replicas: parseCount(replicas, "-r", 1) }),
  };
  await withClient(target, async (client) => {
    const rows = [];
    const refusals: KafkaError[] = [];
    for (const name of names) {
      try {
        const made = await client.admin.createTopic({ name, ...wanted });
        rows.push({ ...made, status: wanted.dryRun ? "would be created" : "created" });
      } catch (error) {
        if (!(error instanceof KafkaError)) throw error;
        if (options.ifNotExists === true && error.codeName === "TOPIC_ALREADY_EXISTS")
          rows.push(await existing(client, name, wanted.partitions));
        else refusals.push(error);
      }
    }
    // The last one ends the command; what was made is shown before.
    const last = refusals.pop();
    for (const refusal of refusals) talk(`pyralog: ${refusal.message}`);
    if (last !== undefined && rows.length === 0) throw last;
    await warnOf(client, configs, rows[0]?.replicas ?? 0);
    await show(format, rows, rows, [
      { head: "TOPIC", value: ({ name }) => name },
      { head: "PARTITIONS", value: (row) => row.partitions },
      { head: "REPLICAS", value: (row) => row.replicas },
      { head: "STATUS", value: ({ status }) => status },
      { head: "ID", value: ({ topicId }) => topicId, wide: true },
    ]);
    if (last !== undefined) throw last;
  });
}

/** The topic as `create` shows it, and in words what it is not as it was asked for. */
async function existing(client: Client, name: string, wanted?: number) {
  // Whoever made it a moment ago may have asked another node.
  await client.admin.seen(name);
  const topic = await client.admin.topic(name);
  const { topicId, partitions } = topic;
  const { length: count } = partitions;
  const isOther = wanted !== undefined && wanted !== count;
  const words = isOther ? ` with ${count} partitions, not ${wanted}` : "";
  talk(`topic ${name} exists${words}, and stays as it is`);
  const [replicas = 0] = await client.admin.copies([topic]);
  return { name, topicId, partitions: count, replicas, status: "exists" };
}

export async function describe(target: Target, format: Format, name: string): Promise<void> {
  await withClient(target, async (client) => {
    const topic = await client.admin.topic(name);
    const [offsets, sizes, configs, moves] = await Promise.all([
      ranges(client, [topic]),
      client.admin.sizes(name),
      client.admin.topicConfigs(name),
      client.admin.moves(topic),
    ]);
    const sizeOf = Map.groupBy(sizes, key);
    const unknown = { start: null, end: null };
    const partitions = topic.partitions.map((each) => ({
      ...each,
      ...(offsets.get(key({ topic: name, partition: each.partition })) ?? unknown),
      bytes: largestBytes(sizeOf.get(key({ topic: name, partition: each.partition }))),
    }));
    const set = configs.filter(({ source }) => source === "topic");
    const data = {
      name,
      id: topic.topicId,
      internal: topic.internal,
      partitions,
      moves: moves.map(({ partition, from, to }) => ({ partition, from, to })),
      configs: Object.fromEntries(set.map((each) => [each.name, each.value])),
    };
    if (format === "table" || format === "wide") {
      talk(`${name} · id ${topic.topicId} · ${partitions.length} partitions`);
      for (const each of set) talk(`  ${each.name} = ${each.value ?? ""}`);
      for (const each of moves) talk(`  ${key(each)} is moving${routeOf(each)}`);
    }
    const isAlone = partitions.every(({ replicas }) => replicas.length < 2);
    await show(format, data, partitions, [
      { head: "PARTITION", value: ({ partition }) => partition },
      { head: "LEADER", value: ({ leader }) => (leader < 0 ? "none" : leader) },
      { head: "START", value: ({ start }) => start ?? "-" },
      { head: "END", value: ({ end }) => end ?? "-" },
      { head: "RECORDS", value: ({ start, end }) => (end === null ? "-" : end - start) },
      { head: "SIZE", value: (row) => bytes(row.bytes) },
      { head: "EPOCH", value: ({ leaderEpoch }) => leaderEpoch, wide: true },
      { head: "REPLICAS", value: ({ replicas }) => replicas.join(","), wide: isAlone },
      { head: "IN SYNC", value: ({ inSync }) => inSync.join(","), wide: isAlone },
    ]);
  });
}

function routeOf({ from, to }: PartitionMove): string {
  const left = from.length === 0 ? "" : ` from ${from.join(",")}`;
  return to.length === 0 ? left : `${left} to ${to.join(",")}`;
}

export interface ConfigOptions {
  readonly set: readonly string[];
  readonly unset: readonly string[];
  readonly all?: boolean;
}

export async function config(
  target: Target,
  format: Format,
  name: string,
  options: ConfigOptions,
): Promise<void> {
  const changes: Record<string, string | null> = Object.fromEntries(
    options.set.map((text) => parsePair(text, "--set")),
  );
  for (const each of options.unset) changes[each] = null;
  await withClient(target, async (client) => {
    // A broker takes back what nobody ever set without a word.
    const known = options.unset.length > 0 ? await client.admin.topicConfigs(name) : [];
    for (const each of options.unset) needSetting(each, known);
    if (Object.keys(changes).length > 0) {
      await client.admin.configureTopic(name, changes);
      const [copies = 0] = await client.admin.copies([await client.admin.topic(name)]);
      for (const [setting, value] of Object.entries(changes)) {
        talk(`${name}: ${setting} ${value === null ? "is the default again" : `= ${value}`}`);
      }
      await warnOf(client, changes, copies);
    }
    const settings = await client.admin.topicConfigs(name);
    const changed = Object.keys(changes);
    const shown = settings.filter(
      (each) => changed.length === 0 || options.all === true || changed.includes(each.name),
    );
    await show(format, shown, shown, [
      { head: "SETTING", value: (row) => row.name },
      { head: "VALUE", value: ({ value }) => value ?? "" },
      { head: "SOURCE", value: ({ source }) => source },
      { head: "MEANING", value: ({ documentation }) => documentation ?? "", wide: true },
    ]);
  });
}

function needSetting(name: string, known: readonly { readonly name: string }[]): void {
  const names = known.map((each) => each.name);
  if (names.includes(name)) return;
  const near = nearest(name, names);
  const hint = near === null ? "" : `; did you mean "${near}"?`;
  throw usageError(
    `there is not a known setting "${name}"${hint}`,
    "see them: pyralog topic config NAME",
  );
}

export async function addPartitions(target: Target, name: string, text: string): Promise<void> {
  const wanted = parseCount(text, "the number of partitions", 1);
  await withClient(target, async (client) => {
    const before = (await client.admin.topic(name)).partitions.length;
    if (wanted <= before) {
      throw usageError(
        `topic "${name}" has ${before} partitions; ${wanted} are not more`,
        `say the number afterwards: pyralog topic add-partitions ${name} ${before + 1}`,
      );
    }
    await client.admin.addPartitions(name, wanted);
    talk(
      `${name}: ${before} -> ${wanted} partitions; keys may lie in other partitions from here on`,
    );
  });
}

export interface TrimOptions {
  readonly partition?: string;
  readonly before: string;
  readonly yes?: boolean;
}

/** Deletes records below an offset, or all that are there. */
export async function trim(
  target: Target,
  format: Format,
  name: string,
  options: TrimOptions,
): Promise<void> {
  const before = options.before === "end" ? -1 : parseCount(options.before, "--before");
  await withClient(target, async (client) => {
    const { partitions } = await client.admin.topic(name);
    const chosen =
      options.partition === undefined
        ? partitions.map(({ partition }) => partition)
        : [parseCount(options.partition, "-p")];
    for (const each of chosen) needPartition(name, partitions.length, each);
    const what = before < 0 ? "every record" : `every record below offset ${before}`;
    const where = options.partition === undefined ? name : `${name}/${options.partition}`;
    await confirm(`Delete ${what} of ${where}?`, options.yes ?? false);
    const rows = [];
    for (const partition of chosen) {
      const start = await client.admin.deleteRecords(name, partition, before);
      rows.push({ topic: name, partition, start });
    }
    await show(format, rows, rows, [
      { head: "TOPIC", value: ({ topic }) => topic },
      { head: "PARTITION", value: ({ partition }) => partition },
      { head: "START", value: ({ start }) => start },
    ]);
  });
}

/** "orders", or "orders/3" as everything here names a partition. */
export function placeOf(
  text: string,
  partition: number | null = null,
): { readonly topic: string; readonly partition?: number } {
  const [, topic = text, one] = /^([^/]+)\/(\d+)$/.exec(text) ?? [];
  if (one !== undefined) return { topic, partition: Number(one) };
  return partition === null ? { topic } : { topic, partition };
}

export function needPartition(topic: string, count: number, partition: number): void {
  if (partition < count) return;
  throw new CommandError(
    CommandExit.notFound,
    `topic "${topic}" has partitions 0 to ${count - 1}, not ${partition}`,
    `see them: pyralog topic describe ${topic}`,
  );
}

/** Has a partition lie on other nodes. */
export async function move(
  target: Target,
  place: string,
  { to, yes }: { readonly to: string; readonly yes?: boolean },
): Promise<void> {
  const { topic, partition } = placeOf(place);
  if (partition === undefined)
    throw usageError(`"${place}" names no partition`, `say which: pyralog topic move ${place}/0`);
  if (!/^\d+(,\d+)*$/.test(to))
    throw usageError(`--to takes numbers of nodes, not "${to}"`, "say --to 1,2,3: pyralog cluster");
  const nodes = to.split(",").map((node) => parseCount(node, "--to"));
  await withClient(target, async (client) => {
    const known = await client.admin.topic(topic);
    const { partitions } = known;
    needPartition(topic, partitions.length, partition);
    const before = partitions[partition]?.replicas ?? [];
    // A row may be spread over more nodes than it has copies.
    const [copies = before.length] = await client.admin.copies([known]);
    if (nodes.length < copies) {
      const question = `Keep ${nodes.length} of the ${copies} copies of ${place}?`;
      await confirm(question, yes ?? false);
    }
    // Also where it lies there: older records may lie elsewhere, and follow.
    await client.admin.movePartition(topic, partition, nodes);
    const isThere = nodes.length === copies && nodes.toSorted().join() === before.toSorted().join();
    talk(
      isThere
        ? `${place} lies there already; node ${nodes[0]} is preferred to lead it`
        : `${place} moves from nodes ${before.join(",")} to ${nodes.join(",")}; older records follow\n` +
            `  watch it: pyralog topic describe ${topic}`,
    );
  });
}

export interface RemoveOptions {
  readonly ifExists?: boolean;
  readonly yes?: boolean;
}

export async function remove(
  target: Target,
  names: readonly string[],
  { ifExists = false, yes = false }: RemoveOptions,
): Promise<void> {
  await withClient(target, async (client) => {
    if (!ifExists) for (const name of names) await client.admin.topic(name);
    await confirm(`Delete ${names.join(", ")} with all records?`, yes);
    for (const name of names) {
      try {
        await client.admin.deleteTopic(name);
        talk(`topic ${name} is deleted`);
      } catch (error) {
        const isUnknown =
          error instanceof KafkaError && error.codeName === "UNKNOWN_TOPIC_OR_PARTITION";
        if (!ifExists || !isUnknown) throw error;
        talk(`there is no topic ${name}`);
      }
    }
  });
}
