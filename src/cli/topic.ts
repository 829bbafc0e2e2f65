// `pyralog topic ...`: list, create, describe, add-partitions, move, trim, delete.

import { findDeletionProblem } from "../contracts/log/internal_topics.ts";
import {
  type Client,
  KafkaError,
  type PartitionId,
  type Reassignment,
  type PartitionSize,
  Time,
  type TopicMetadata,
  type TopicStorage,
  UnreachableError,
} from "../client/client.ts";
import { largestBatchOf, memoryLimitMin, planMemory } from "../limits/memory_plan.ts";
import { largestBatchesOf } from "../contracts/operations/batch_limits.ts";
import {
  sizeWarning,
  strategyConfig,
  strategyWarning,
  topicConfigWarning,
} from "../contracts/operations/ineffective_configs.ts";
import { plural } from "../text/plural.ts";
import { bytesOf } from "../text/units.ts";
import { describeWaiting } from "../text/waiting.ts";
import { type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { bytes, formatPartitions, parseCount, parsePair } from "./format.ts";
import { confirm, type Format, show, printMessage } from "./terminal.ts";
import { printLoss, showDryRun } from "./topic_loss.ts";
import { countWaiting } from "./waiting.ts";
import { countUsed } from "../contracts/operations/offset_gaps.ts";
import { gapsOf } from "../client/internal.ts";

interface Summary {
  readonly name: string;
  readonly partitions: number;
  readonly replicas: number;
  /** Null if a partition is unavailable. */
  readonly records: number | null;
  /** Delayed records and schedules. Null if their leader is unavailable. */
  readonly waiting: number | null;
  readonly bytes: number;
  /** Total size of all replicas on reachable nodes. */
  readonly totalBytes: number;
  readonly id: string;
  readonly internal: boolean;
}

function key({ topic, partition }: PartitionId): string {
  return `${topic}/${partition}`;
}

/** For details that need more ACLs than describing the topic does. */
async function unlessDenied<T>(
  what: string,
  request: Promise<readonly T[]>,
): Promise<readonly T[]> {
  try {
    return await request;
  } catch (error) {
    if (!(error instanceof KafkaError) || !error.codeName.endsWith("_AUTHORIZATION_FAILED"))
      throw error;
    printMessage(`not authorized to show ${what}`);
    return [];
  }
}

/** Fetches the start and end offset of every partition whose leader responds. */
async function fetchOffsetRanges(
  client: Client,
  topics: readonly TopicMetadata[],
): Promise<ReadonlyMap<string, { readonly start: number; readonly end: number }>> {
  const ids = topics.flatMap(({ name, partitions }) =>
    partitions.flatMap(({ partition, leader }) => (leader < 0 ? [] : [{ topic: name, partition }])),
  );
  const at = (timestamp: number) =>
    client.admin.availableOffsets(ids.map((id) => ({ ...id, timestamp })));
  const [starts, ends] = await Promise.all([at(Time.earliest), at(Time.latest)]);
  return new Map(
    ids.flatMap((id, index) => {
      const start = starts[index];
      const end = ends[index];
      return start && end ? [[key(id), { start: start.offset, end: end.offset }]] : [];
    }),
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
    const [offsets, sizes, factors, widths, waiting] = await Promise.all([
      fetchOffsetRanges(client, chosen),
      unlessDenied("sizes", client.admin.sizes()),
      client.admin.replicationFactors(chosen),
      client.admin.stripeWidths(chosen),
      countWaiting(
        client,
        chosen.map(({ name }) => name),
      ),
    ]);
    const sizesOf = Map.groupBy(sizes, ({ topic }) => topic);
    const rows = chosen.map(({ name, partitions, topicId, internal: isInternal }, i): Summary => {
      const own = sizesOf.get(name) ?? [];
      const replicasOf = Map.groupBy(own, ({ partition }) => partition);
      const counted = partitions.map(({ partition }) =>
        offsets.get(key({ topic: name, partition })),
      );
      return {
        name,
        partitions: partitions.length,
        replicas: factors[i] ?? 0,
        records: counted.reduce<number | null>(
          (sum, range, partition) =>
            range && sum !== null
              ? sum + countUsed(gapsOf(chosen[i], partition), range.start, range.end)
              : null,
          0,
        ),
        waiting: waiting(name),
        bytes: partitions.reduce(
          (sum, { partition }) =>
            sum + partitionBytes(replicasOf.get(partition), widths[i]?.[partition]),
          0,
        ),
        totalBytes: own.reduce((sum, each) => sum + each.bytes, 0),
        id: topicId,
        internal: isInternal,
      };
    });
    await show(format, rows, rows, [
      { header: "TOPIC", value: ({ name }) => name },
      { header: "PARTITIONS", value: ({ partitions }) => partitions },
      { header: "REPLICAS", value: ({ replicas }) => replicas },
      { header: "RECORDS", value: ({ records }) => records ?? "unknown" },
      { header: "SIZE", value: (row) => (sizes.length === 0 ? "-" : bytes(row.bytes)) },
      {
        header: "WAITING",
        value: (row) => row.waiting ?? "unknown",
        wide: rows.every((row) => row.waiting === 0),
      },
      {
        header: "TOTAL SIZE",
        value: (row) => (sizes.length === 0 ? "-" : bytes(row.totalBytes)),
        wide: true,
      },
      { header: "ID", value: ({ id }) => id, wide: true },
      { header: "INTERNAL", value: (row) => String(row.internal), wide: true },
    ]);
  });
}

/** The size of one full replica. No node has that if the partition is striped. */
function partitionBytes(replicas: readonly PartitionSize[] = [], stripeWidth = 0): number {
  const sizes = replicas.map((replica) => replica.bytes);
  const total = sizes.reduce((sum, size) => sum + size, 0);
  return Math.max(0, ...sizes, stripeWidth === 0 ? 0 : Math.round(total / stripeWidth));
}

/**
 * Warns about configs that are accepted but do not work as in Kafka, or have no effect on this topic.
 * `tiering` is its `remote.storage.enable`.
 */
export async function warnIneffective(
  client: Client,
  settings: Readonly<Record<string, string | null>>,
  factor: number,
  tiering: string | null | undefined,
): Promise<void> {
  if (Object.keys(settings).length === 0) return;
  const { nodes } = await client.admin.cluster();
  for (const [name, value] of Object.entries(settings)) {
    const warning = topicConfigWarning(name, value ?? "", nodes.length, factor);
    if (warning !== null) printMessage(warning);
    const isLimit = name.startsWith("local.retention.") && value !== null && value.trim() !== "-2";
    if (isLimit && tiering?.trim().toLowerCase() !== "true")
      printMessage(`${name} has no effect until remote.storage.enable is true`);
    if (name === "max.message.bytes") await warnBatchSize(client, name, value);
  }
}

/** Warns if a node has too little memory for a batch of this size. Null `node` checks the smallest. */
export async function warnBatchSize(
  client: Client,
  name: string,
  value: string | null,
  node: number | null = null,
): Promise<void> {
  const size = bytesOf(value ?? "") ?? 0;
  if (size <= largestBatchOf(planMemory(memoryLimitMin))) return;
  // The change has succeeded. Kafka has no health report, and a user may lack the ACL for it.
  const report = await client.admin.health().catch((error: unknown) => {
    if (error instanceof KafkaError || error instanceof UnreachableError) return null;
    throw error;
  });
  for (const each of largestBatchesOf(report?.nodes ?? [])) {
    const warning = sizeWarning(name, size, `node ${each.node}`, each.memory);
    if (warning !== null && (node ?? each.node) === each.node) return printMessage(warning);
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
  const requested = {
    configs,
    dryRun: options.dryRun ?? false,
    ...(partitions === undefined ? {} : { partitions: parseCount(partitions, "-p", 1) }),
    ...(replicas === undefined ? {} : { replicas: parseCount(replicas, "-r", 1) }),
  };
  await withClient(target, async (client) => {
    const rows = [];
    const rejections: KafkaError[] = [];
    for (const name of names) {
      try {
        const created = await client.admin.createTopic({ name, ...requested });
        rows.push({ ...created, status: requested.dryRun ? "would be created" : "created" });
      } catch (error) {
        if (!(error instanceof KafkaError)) throw error;
        if (options.ifNotExists === true && error.codeName === "TOPIC_ALREADY_EXISTS")
          rows.push(await describeExisting(client, name, requested.partitions));
        else rejections.push(error);
      }
    }
    // The last error determines the exit code, and is thrown after the created topics are shown.
    const last = rejections.pop();
    for (const rejection of rejections) printMessage(`pyralog: ${rejection.message}`);
    if (last !== undefined && rows.length === 0) throw last;
    // A user without DescribeConfigs on the topic gets -1 for both counts (KIP-525).
    const known = (value = -1) => (value < 0 ? undefined : value);
    const factor = known(rows[0]?.replicas) ?? requested.replicas ?? Number.NaN;
    const created = rows.find(({ status }) => status === "created");
    const inherited = created === undefined ? {} : await strategyOf(client, created.name);
    await warnIneffective(
      client,
      { ...inherited, ...configs },
      factor,
      configs["remote.storage.enable"],
    );
    await show(format, rows, rows, [
      { header: "TOPIC", value: ({ name }) => name },
      { header: "PARTITIONS", value: (row) => known(row.partitions) ?? "-" },
      { header: "REPLICAS", value: (row) => known(row.replicas) ?? "-" },
      { header: "STATUS", value: ({ status }) => status },
      { header: "ID", value: ({ topicId }) => topicId, wide: true },
    ]);
    if (last !== undefined) throw last;
  });
}

/** Returns the topic's copyset strategy as a config, also if it is the cluster's default. */
async function strategyOf(client: Client, topic: string): Promise<Record<string, string | null>> {
  // The topic has been created, and a user may lack the ACL for its configs.
  const configs = await client.admin.topicConfigs(topic).catch((error: unknown) => {
    if (error instanceof KafkaError || error instanceof UnreachableError) return [];
    throw error;
  });
  const strategy = configs.find(({ name }) => name === strategyConfig);
  return strategy === undefined ? {} : { [strategyConfig]: strategy.value };
}

/**
 * Describes a topic that already exists, and warns if its partition count differs from the request.
 */
async function describeExisting(client: Client, name: string, requested?: number) {
  // It may have just been created through another node.
  await client.admin.waitForTopic(name);
  const topic = await client.admin.topic(name);
  const { topicId, partitions } = topic;
  const { length: count } = partitions;
  const isDifferent = requested !== undefined && requested !== count;
  const message = isDifferent ? ` with ${plural(count, "partition")}, not ${requested}` : "";
  printMessage(`topic ${name} already exists${message}; left unchanged`);
  const [replicas = 0] = await client.admin.replicationFactors([topic]);
  return { name, topicId, partitions: count, replicas, status: "exists" };
}

export async function describe(target: Target, format: Format, name: string): Promise<void> {
  await withClient(target, async (client) => {
    // This moves on from a node that is cut off. If the topic is missing, `topic` throws the reason.
    const { topics, nodes } = await client.admin.cluster([name]);
    const topic = topics[0] ?? (await client.admin.topic(name));
    const [offsets, sizes, configs, moves, storage, [widths], [factor = 0], waiting] =
      await Promise.all([
        fetchOffsetRanges(client, [topic]),
        unlessDenied("sizes", client.admin.sizes(name)),
        unlessDenied("configs", client.admin.topicConfigs(name)),
        unlessDenied("reassignments", client.admin.reassignments(topic)),
        client.admin.storage(name),
        client.admin.stripeWidths([topic]),
        client.admin.replicationFactors([topic]),
        countWaiting(client, [name]),
      ]);
    const sizeOf = Map.groupBy(sizes, key);
    const unknown = { start: null, end: null };
    const partitions = topic.partitions.map((each) => ({
      ...each,
      ...(offsets.get(key({ topic: name, partition: each.partition })) ?? unknown),
      bytes: partitionBytes(
        sizeOf.get(key({ topic: name, partition: each.partition })),
        widths?.[each.partition],
      ),
    }));
    const set = configs.filter(({ source }) => source === "topic");
    const data = {
      name,
      id: topic.topicId,
      internal: topic.internal,
      partitions,
      waiting: waiting(name),
      moves: moves.map(({ partition, from, to }) => ({ partition, from, to })),
      configs: Object.fromEntries(set.map((each) => [each.name, each.value])),
      ...storage,
    };
    if (format === "table" || format === "wide") {
      printMessage(`${name} · id ${topic.topicId} · ${plural(partitions.length, "partition")}`);
      for (const each of set) printMessage(`  ${each.name} = ${each.value ?? ""}`);
      for (const each of moves) printMessage(`  ${key(each)} is moving${formatMove(each)}`);
      if (data.waiting !== 0)
        printMessage(`  ${describeWaiting(data.waiting)}: pyralog delayed describe ${name}`);
      printStorage(name, storage);
    }
    // Internal topics are never striped.
    const strategy = topic.internal
      ? null
      : configs.find((each) => each.name === strategyConfig)?.value;
    const warning = strategyWarning(strategy ?? "", nodes.length, factor);
    if (warning !== null) printMessage(`  ${warning}`);
    const isCompacted = storage.compaction.length > 0;
    const isUnreplicated = partitions.every(({ replicas }) => replicas.length < 2);
    await show(format, data, partitions, [
      { header: "PARTITION", value: ({ partition }) => partition },
      { header: "LEADER", value: ({ leader }) => (leader < 0 ? "none" : leader) },
      { header: "START", value: ({ start }) => start ?? "-" },
      { header: "END", value: ({ end }) => end ?? "-" },
      {
        header: isCompacted ? "OFFSETS" : "RECORDS",
        value: ({ partition, start, end }) =>
          end === null ? "-" : countUsed(gapsOf(topic, partition), start, end),
      },
      { header: "SIZE", value: (row) => (sizes.length === 0 ? "-" : bytes(row.bytes)) },
      ...(isCompacted ? compactionColumns(storage) : []),
      ...(storage.remote.length > 0 ? remoteColumns(storage) : []),
      ...(storage.keyIndex.length > 0 ? keyIndexColumns(storage) : []),
      { header: "EPOCH", value: ({ leaderEpoch }) => leaderEpoch, wide: true },
      { header: "REPLICAS", value: ({ replicas }) => replicas.join(","), wide: isUnreplicated },
      { header: "IN SYNC", value: ({ inSync }) => inSync.join(","), wide: isUnreplicated },
    ]);
  });
}

function printStorage(
  topic: string,
  { nodes, compaction, remote, keyIndex, problems }: TopicStorage,
): void {
  for (const { partitions, reason, remedy } of problems) {
    const names = formatPartitions(partitions.map((partition) => key({ topic, partition })));
    printMessage(`  ${names} ${reason}\n    next: ${remedy}`);
  }
  for (const { node, topicBytes, liveBytes, reclaimableBytes } of nodes) {
    const segments = `${bytes(liveBytes)} live, ${bytes(reclaimableBytes)} reclaimable`;
    if (topicBytes > 0)
      printMessage(
        `  node ${node} stores ${bytes(topicBytes)} · segments of all topics: ${segments}`,
      );
  }
  for (const { partition, error } of compaction)
    if (error !== null) printMessage(`  compaction of ${topic}/${partition} failed: ${error}`);
  for (const { partition, error } of keyIndex)
    if (error !== null) printMessage(`  indexing of ${topic}/${partition} failed: ${error}`);
  for (const { partition, error } of remote)
    if (error !== null) printMessage(`  upload of ${topic}/${partition} failed: ${error}`);
}

/** Returns a function that defines a column over the statuses that the leaders reported. */
function columnsOf<S extends { readonly partition: number }>(statuses: readonly S[]) {
  const byPartition = new Map(statuses.map((status) => [status.partition, status]));
  return (header: string, format: (status: S) => string) => ({
    header,
    value({ partition }: { readonly partition: number }): string {
      const status = byPartition.get(partition);
      return status === undefined ? "-" : format(status);
    },
  });
}

function remoteColumns({ remote }: TopicStorage) {
  const column = columnsOf(remote);
  return [
    column("LOCAL START", ({ localStartOffset }) => String(localStartOffset)),
    column("REMOTE", ({ remoteBytes }) => bytes(remoteBytes)),
    column("BACKLOG", ({ backlogBytes }) => bytes(backlogBytes)),
  ];
}

function keyIndexColumns({ keyIndex }: TopicStorage) {
  const column = columnsOf(keyIndex);
  return [
    column("KEY INDEX", (status) => bytes(status.bytes)),
    column("UNINDEXED", ({ unindexedOffsets }) => String(unindexedOffsets)),
  ];
}

function compactionColumns({ compaction }: TopicStorage) {
  const column = columnsOf(compaction);
  return [
    column("CLEAN", ({ cleanBytes }) => bytes(cleanBytes)),
    column("DIRTY", ({ dirtyBytes }) => bytes(dirtyBytes)),
    column("CLEANER", ({ progressPercent, error }) => {
      if (progressPercent !== null) return `${progressPercent}%`;
      return error === null ? "idle" : "failed";
    }),
  ];
}

function formatMove({ from, to }: Reassignment): string {
  const left = from.length === 0 ? "" : ` from ${from.join(",")}`;
  return to.length === 0 ? left : `${left} to ${to.join(",")}`;
}

export async function addPartitions(target: Target, name: string, text: string): Promise<void> {
  const requested = parseCount(text, "the number of partitions", 1);
  await withClient(target, async (client) => {
    const before = (await client.admin.topic(name)).partitions.length;
    if (requested <= before) {
      throw usageError(
        `topic "${name}" already has ${plural(before, "partition")}; the new count must be higher`,
        `specify the new total: pyralog topic add-partitions ${name} ${before + 1}`,
      );
    }
    await client.admin.addPartitions(name, requested);
    printMessage(
      `${name}: ${before} -> ${requested} partitions; keys may now map to different partitions`,
    );
  });
}

export interface TrimOptions {
  readonly partition?: string;
  readonly before: string;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

/** Deletes the records before an offset, or all records. */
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
    for (const each of chosen) requirePartition(name, partitions.length, each);
    const what = before < 0 ? "every record" : `every record below offset ${before}`;
    const where = options.partition === undefined ? name : `${name}/${options.partition}`;
    const selection = { partitions: chosen, before };
    if (options.dryRun === true) return showDryRun(client, format, [name], selection);
    await printLoss(client, name, selection);
    await confirm(`Delete ${what} of ${where}?`, options.yes ?? false);
    const rows = [];
    for (const partition of chosen) {
      const start = await client.admin.deleteRecords(name, partition, before);
      rows.push({ topic: name, partition, start });
    }
    await show(format, rows, rows, [
      { header: "TOPIC", value: ({ topic }) => topic },
      { header: "PARTITION", value: ({ partition }) => partition },
      { header: "START", value: ({ start }) => start },
    ]);
  });
}

/** Parses "orders" or "orders/3". */
export function parseTopicPartition(
  text: string,
  partition: number | null = null,
): { readonly topic: string; readonly partition?: number } {
  const [, topic = text, one] = /^([^/]+)\/(\d+)$/.exec(text) ?? [];
  if (one !== undefined) return { topic, partition: Number(one) };
  return partition === null ? { topic } : { topic, partition };
}

export function requirePartition(topic: string, count: number, partition: number): void {
  if (partition < count) return;
  throw new CommandError(
    CommandExit.notFound,
    `topic "${topic}" has partitions 0 to ${count - 1}, not ${partition}`,
    `list them: pyralog topic describe ${topic}`,
  );
}

/** Reassigns a partition to other nodes. */
export async function move(
  target: Target,
  spec: string,
  { to, yes }: { readonly to: string; readonly yes?: boolean },
): Promise<void> {
  const { topic, partition } = parseTopicPartition(spec);
  if (partition === undefined)
    throw usageError(
      `expected TOPIC/PARTITION, got "${spec}"`,
      `for example: pyralog topic move ${spec}/0`,
    );
  if (!/^\d+(,\d+)*$/.test(to))
    throw usageError(
      `--to must be a list of node ids, got "${to}"`,
      "list the nodes: pyralog cluster",
    );
  const nodes = to.split(",").map((node) => parseCount(node, "--to"));
  await withClient(target, async (client) => {
    const known = await client.admin.topic(topic);
    const { partitions } = known;
    requirePartition(topic, partitions.length, partition);
    const before = partitions[partition]?.replicas ?? [];
    // The partition's nodeset may be larger than its replication factor.
    const [factor = before.length] = await client.admin.replicationFactors([known]);
    if (nodes.length < factor) {
      const question = `Reduce the replication factor of ${spec} from ${factor} to ${nodes.length}?`;
      await confirm(question, yes ?? false);
    }
    // Reassign even if the nodes are unchanged, because older records may still be stored
    // elsewhere.
    await client.admin.reassignPartition(topic, partition, nodes);
    const isUnchanged =
      nodes.length === factor && nodes.toSorted().join() === before.toSorted().join();
    printMessage(
      isUnchanged
        ? `${spec} is already on these nodes; node ${nodes[0]} is the preferred leader`
        : `moving ${spec} from nodes ${before.join(",")} to ${nodes.join(",")}\n` +
            `  check progress: pyralog topic describe ${topic}`,
    );
  });
}

/** A topic name cannot contain "*" or "?". A pattern never matches an internal topic. */
async function expandPatterns(client: Client, patterns: readonly string[], allowsNone: boolean) {
  const isPattern = (text: string): boolean => /[*?]/.test(text);
  const { topics } = patterns.some(isPattern) ? await client.admin.cluster() : { topics: [] };
  const all = topics.flatMap(({ name, internal }) => (internal ? [] : name));
  const names = patterns.flatMap((pattern) => {
    if (!isPattern(pattern)) return pattern;
    const glob = new Bun.Glob(pattern.replace(/[^\w.*?-]/g, "\\$&"));
    const matches = all.filter((name) => glob.match(name)).sort();
    if (matches.length > 0 || allowsNone) return matches;
    const next = "list the topics: pyralog topic list";
    throw new CommandError(CommandExit.notFound, `no topic matches "${pattern}"`, next);
  });
  return [...new Set(names)];
}

export interface RemoveOptions {
  readonly ifExists?: boolean;
  readonly force?: boolean;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

export async function remove(
  target: Target,
  format: Format,
  patterns: readonly string[],
  { ifExists = false, force = false, dryRun = false, yes = false }: RemoveOptions,
): Promise<void> {
  await withClient(target, async (client) => {
    const names = await expandPatterns(client, patterns, ifExists);
    if (names.length === 0) return printMessage("no topic matches");
    if (!ifExists) for (const name of names) await client.admin.topic(name);
    for (const problem of names.flatMap((name) => findDeletionProblem(name) ?? [])) {
      if (!force)
        throw new CommandError(CommandExit.rejected, problem, "to accept that, add --force");
      printMessage(`pyralog: warning: ${problem}`);
    }
    const existing = yes && !dryRun ? [] : (await client.admin.cluster(names)).topics;
    if (dryRun)
      return showDryRun(
        client,
        format,
        existing.map(({ name }) => name),
        null,
      );
    for (const { name } of existing) await printLoss(client, name, null);
    const waiting = await countWaiting(client, names);
    const labelOf = (name: string): string =>
      waiting(name) === 0 ? name : `${name} (with ${describeWaiting(waiting(name))})`;
    await confirm(`Delete ${names.map(labelOf).join(", ")} and all records?`, yes);
    for (const name of names) {
      try {
        await client.admin.deleteTopic(name, { force });
        printMessage(`deleted topic ${labelOf(name)}`);
      } catch (error) {
        const isUnknown =
          error instanceof KafkaError && error.codeName === "UNKNOWN_TOPIC_OR_PARTITION";
        if (!ifExists || !isUnknown) throw error;
        printMessage(`topic ${name} does not exist`);
      }
    }
  });
}
