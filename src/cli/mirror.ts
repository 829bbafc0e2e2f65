// `pyralog mirror`: parses the options of src/mirror and prints its results. The global options select
// the destination, and --from the source.

import { NotKafkaError, partitionOfKey, UnreachableError } from "../client/client.ts";
import {
  isSkipped,
  type MirrorReport,
  type MirrorStatus,
  mirrorStatusOf,
} from "../contracts/operations/mirror.ts";
import * as mirror from "../mirror/mirror.ts";
import { plural } from "../text/plural.ts";
import type { ClusterTarget } from "./cluster.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { resolveEndpoints } from "./connect.ts";
import { resolveCredentials } from "./credentials.ts";
import {
  bytes,
  count,
  formatPartitions,
  parseCount,
  parseDuration,
  parsePair,
  parseSize,
} from "./format.ts";
import { profileNamed } from "./profiles.ts";
import { statusPrinter } from "./progress.ts";
import { findFailoverConflicts, MirroredSchemas } from "./schema/mirrored_schemas.ts";
import { confirm, escapeControls, type Format, printMessage, show } from "./terminal.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";

export interface MirrorFlags extends ClusterTarget {
  readonly from: string;
  /** The source, for a rollback. */
  readonly to: string;
  readonly topics?: string;
  readonly exclude?: string;
  /** False with --no-groups. */
  readonly groups?: string | false;
  readonly excludeGroups?: string;
  readonly acls?: boolean;
  readonly quotas?: boolean;
  /** False with --no-schemas. */
  readonly schemas?: string | false;
  readonly replicas?: string;
  readonly config: readonly string[];
  readonly rate?: string;
  readonly shard?: string;
  readonly allowGaps?: string;
  readonly recopy?: string;
  readonly quietPeriod: string;
  readonly timeout: string;
  readonly ignoreMembers?: boolean;
  readonly ignoreStrayRecords?: boolean;
  readonly skipOffsets: string;
  readonly yes?: boolean;
}

/** A running mirror retries by itself, and must not wait long for one partition. */
const retryMs = { running: 5000, command: 15_000 };
const noticeMs = 2000;
const exitMsMax = 3000;
const skippedOffsetsMax = 10 ** 12;

/** Says at once why a cluster cannot be reached, instead of after all retries. */
async function probe(cluster: mirror.Cluster, flag: string): Promise<void> {
  const timer = setTimeout(
    () => printMessage(`waiting: ${flag} ${cluster.network.options.bootstrap.join()}: no response`),
    noticeMs,
  );
  try {
    await cluster.network.any();
  } catch (error) {
    if (!(error instanceof UnreachableError)) throw error;
    const message = `${flag} ${error.message}`;
    if (error instanceof NotKafkaError)
      throw new CommandError(CommandExit.unreachable, message, "use the Kafka port, such as 9092");
    printMessage(`waiting: ${message}`);
  } finally {
    clearTimeout(timer);
  }
}

async function connectDestination(flags: MirrorFlags, ms = retryMs.command) {
  const { bootstrap, tls, sasl } = await resolveEndpoints(flags);
  const destination = new mirror.Cluster({ bootstrap, tls, sasl, retryMs: ms });
  await probe(destination, "--bootstrap");
  return destination;
}

/** The source gets only its profile's credentials, never those of the flags or the environment. */
async function connect(flags: MirrorFlags, ms = retryMs.command) {
  const profile = flags.from.includes(":") ? null : profileNamed(flags.from);
  const source = new mirror.Cluster({
    bootstrap: profile?.bootstrap ?? flags.from.split(","),
    ...resolveCredentials({}, profile ?? {}, {}),
    retryMs: ms,
  });
  await probe(source, flags.to ? "--to" : "--from");
  const destination = await connectDestination(flags, ms).catch(async (error: unknown) => {
    await source.network.close();
    throw error;
  });
  const close = async () => {
    await Promise.all([source.network.close(), destination.network.close()]);
  };
  const schemas = new MirroredSchemas(flags, { source, destination }, profile);
  return { source, destination, schemas, [Symbol.asyncDispose]: close };
}

/** Commas separate the patterns, except inside a repetition such as {1,3}. */
const splitPatterns = (patterns: string) => patterns.split(/\s*,\s*(?!\d*\})/).filter(Boolean);

function selector(patterns: string | undefined, flag: string, fallback: boolean): mirror.Selector {
  if (patterns === undefined) return () => fallback;
  try {
    const expression = new RegExp(`^(?:${splitPatterns(patterns).join("|")})$`);
    return (name) => expression.test(name);
  } catch {
    throw usageError(
      `${flag} "${patterns}" is not a list of regular expressions`,
      `use ${flag} 'orders,pay.*'`,
    );
  }
}

/** In the source, a name that starts with "__" is internal unless a pattern starts that way too. */
function topicsOf(
  { topics, exclude, shard = "1/1" }: MirrorFlags,
  side: "source" | "destination" = "source",
): mirror.Selector {
  const entries = splitPatterns(topics ?? ".*").map((pattern) => {
    const includes = selector(pattern, "--topics", true);
    const allowsInternal = side === "destination" || pattern.startsWith("__");
    return {
      pattern,
      matches: (name: string) => includes(name) && (allowsInternal || !name.startsWith("__")),
    };
  });
  const excludes = selector(exclude, "--exclude", false);
  const [index = 0, shards = 0] = /^(\d+)\/(\d+)$/.exec(shard)?.slice(1).map(Number) ?? [];
  if (index < 1 || index > shards)
    throw usageError(`invalid --shard "${shard}"`, "use 1/3, 2/3 and 3/3 for three processes");
  const selectsTopic = (name: string) =>
    entries.some(({ matches }) => matches(name)) &&
    !excludes(name) &&
    partitionOfKey(Buffer.from(name), shards) === index - 1;
  // A companion goes with its main topic, unless it is excluded.
  const selects = (name: string) => !excludes(name) && selectsTopic(mainTopicOf(name) ?? name);
  const required =
    topics === undefined || shards > 1 ? [] : entries.filter(({ pattern }) => !excludes(pattern));
  return Object.assign(selects, { entries: required });
}

function groupsOf({ groups, excludeGroups }: MirrorFlags): mirror.Selector {
  if (groups === false) return mirror.noGroups;
  const includes = selector(groups, "--groups", true);
  const excludes = selector(excludeGroups, "--exclude-groups", false);
  return (name) => includes(name) && !excludes(name);
}

function copyOptionsOf(flags: MirrorFlags) {
  return {
    topics: topicsOf(flags),
    groups: groupsOf(flags),
    configs: Object.fromEntries(flags.config.map((each) => parsePair(each, "--config"))),
    replicas:
      flags.replicas === undefined ? undefined : parseCount(flags.replicas, "--replicas", 1),
    copiesAcls: flags.acls === true,
    copiesQuotas: flags.quotas === true,
  };
}

export async function run(flags: MirrorFlags): Promise<void> {
  const { schemas, rate } = flags;
  const bytesPerSecond = rate === undefined ? Infinity : parseSize(rate);
  if (bytesPerSecond < 1) throw usageError("--rate must be at least one byte per second");
  const options = {
    ...copyOptionsOf(flags),
    allowsGaps: selector(flags.allowGaps, "--allow-gaps", false),
    recopies: selector(flags.recopy, "--recopy", false),
    bytesPerSecond,
    copySchemas:
      schemas === false
        ? undefined
        : (topics: ReadonlySet<string>) => clusters.schemas.copyIfDue(topics),
  };
  await using clusters = await connect(flags, retryMs.running);
  const stop = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stop.abort());
  // Closing the connections ends the requests in flight. Nothing is lost by not waiting for the rest.
  stop.signal.addEventListener("abort", () => {
    void clusters[Symbol.asyncDispose]();
    setTimeout(() => process.exit(0), exitMsMax).unref();
  });
  const log = (message: string) =>
    printMessage(`${new Date().toISOString()} ${escapeControls(message, true)}`);
  await new mirror.Mirror(clusters, options, log, stop.signal).run().catch((error: unknown) => {
    if (!stop.signal.aborted) throw error;
  });
}

export async function check(flags: MirrorFlags, format: Format): Promise<void> {
  await using clusters = await connect(flags);
  const result = await mirror.check(clusters, {
    ...copyOptionsOf(flags),
    checkSchemas: (selected) => clusters.schemas.check(selected),
  });
  const { topics, partitions, findings } = result;
  if (findings.length > 0 || format === "json" || format === "yaml")
    await show(format, result, findings, [
      { header: "LEVEL", value: ({ level }) => level },
      { header: "SUBJECT", value: ({ subject }) => escapeControls(subject) },
      { header: "FINDING", value: ({ message }) => escapeControls(message) },
    ]);
  const errors = findings.filter(({ level }) => level === "error").length;
  const size = result.bytes === null ? "" : `, ${bytes(result.bytes)} to copy`;
  const summary = `${plural(topics, "topic")}, ${plural(partitions, "partition")}${size}: ${plural(errors, "error")}, ${plural(findings.length - errors, "warning")}`;
  if (errors > 0) throw new CommandError(CommandExit.failed, summary);
  printMessage(summary);
}

function duration(ms: number | null): string {
  if (ms === null) return "-";
  if (ms < 100_000) return `${Math.round(ms / 1000)} s`;
  return ms < 6_000_000 ? `${Math.round(ms / 60_000)} min` : `${(ms / 3_600_000).toFixed(1)} h`;
}

/** Also lists the topics among `selects` that a mirror has to skip. */
async function statusesOf(
  destination: mirror.Cluster,
  topics: readonly { name: string; source: string }[],
  selects: mirror.Selector,
) {
  if (topics.length === 0) {
    const names = [...(await destination.topics(selects)).topics.keys()];
    if ((await destination.promotions(names)).size === 0) return [];
  }
  return describeReports(await destination.reports(), topics, selects);
}

function describeReports(
  reports: ReadonlyMap<string, MirrorReport>,
  topics: readonly { name: string; source: string }[],
  selects: mirror.Selector,
) {
  const now = Date.now();
  const sources = new Map(topics.map(({ name, source }) => [name, source]));
  for (const [name, report] of reports)
    if (isSkipped(report, now) && selects(name) && !sources.has(name)) sources.set(name, "");
  return Array.from(sources, ([name, source]) =>
    mirrorStatusOf(name, source, reports.get(name) ?? null, now),
  );
}

export async function status(flags: MirrorFlags, format: Format): Promise<void> {
  await using destination = await connectDestination(flags);
  const selects = topicsOf(flags, "destination");
  const rows = await statusesOf(destination, await destination.mirroredTopics(selects), selects);
  await show<MirrorStatus>(format, rows, rows, [
    { header: "TOPIC", value: ({ topic }) => topic },
    { header: "STATE", value: ({ state }) => state },
    {
      header: "COPIED",
      value: ({ progress }) => (progress === null ? "-" : `${Math.floor(100 * progress)}%`),
    },
    { header: "LAG", value: ({ lag }) => lag ?? "-" },
    { header: "BEHIND", value: ({ lagMs }) => duration(lagMs) },
    { header: "REMAINING", value: ({ remainingMs }) => duration(remainingMs) },
    { header: "SOURCE", value: ({ source }) => escapeControls(source), wide: true },
  ]);
  for (const error of new Set(rows.map((row) => row.error)))
    if (error !== null) printMessage(escapeControls(error, true));
}

export async function verify(flags: MirrorFlags, format: Format): Promise<void> {
  await using clusters = await connect(flags);
  const print = statusPrinter();
  const startedAt = performance.now();
  const onProgress = (done: number, total: number) => {
    if (performance.now() - startedAt > 5000)
      print(`compared ${count(done)} of ${plural(total, "partition")}`);
  };
  const rows = await mirror.verify(clusters, topicsOf(flags), onProgress, printMessage);
  if (rows.length === 0)
    throw new CommandError(CommandExit.notFound, "the source has no matching topic");
  await show(format, rows, rows, [
    { header: "TOPIC", value: ({ topic }) => topic },
    { header: "PARTITION", value: ({ partition }) => partition },
    { header: "START", value: ({ start }) => start },
    { header: "END", value: ({ end }) => end },
    { header: "RECORDS", value: ({ records }) => records },
    { header: "DIFFERENCE", value: ({ difference }) => difference ?? "none" },
  ]);
  const differing = rows.filter(({ difference }) => difference !== null).length;
  if (differing > 0)
    throw new CommandError(
      CommandExit.failed,
      `found a difference in ${plural(differing, "partition")}`,
      "pyralog mirror status",
    );
}

async function selectMirrored(
  destination: mirror.Cluster,
  flags: MirrorFlags,
  selects: mirror.Selector,
) {
  const topics = await destination.mirroredTopics(selects);
  if (topics.length > 0) return topics;
  throw new CommandError(
    CommandExit.notFound,
    `no mirrored topic matches "${flags.topics}"`,
    "pyralog mirror status",
  );
}

function showPromoted(format: Format, rows: readonly mirror.PromotedPartition[]): Promise<void> {
  return show(format, rows, rows, [
    { header: "TOPIC", value: ({ topic }) => topic },
    { header: "PARTITION", value: ({ partition }) => partition },
    { header: "END", value: ({ end }) => end },
  ]);
}

export async function promote(flags: MirrorFlags, format: Format): Promise<void> {
  await using clusters = await connect(flags);
  const topics = await selectMirrored(clusters.destination, flags, topicsOf(flags));
  const print = statusPrinter();
  const result = await mirror.promote(clusters, topics, {
    topics: topicsOf(flags),
    groups: groupsOf(flags),
    quietMs: parseDuration(flags.quietPeriod),
    timeoutMs: parseDuration(flags.timeout),
    ignoresMembers: flags.ignoreMembers === true,
    copySchemas: () => clusters.schemas.copyForPromotion(topics),
    onWait: (reason) => print(`waiting: ${reason}`),
    log: printMessage,
  });
  if (typeof result === "string")
    throw new CommandError(CommandExit.failed, `nothing was promoted: ${result}`);
  await showPromoted(format, result.partitions);
  printMessage(`promoted ${plural(topics.length, "topic")}`);
  if (result.overtaken.length === 0) return;
  const names = formatPartitions(
    result.overtaken.map(({ topic, partition }) => `${topic}/${partition}`),
  );
  throw new CommandError(
    CommandExit.failed,
    `a producer wrote to ${names} in the source during the promotion, and those records may be missing here`,
    "stop it, and move the records after the ends above with pyralog export and pyralog import",
  );
}

export async function rollback(flags: MirrorFlags, format: Format): Promise<void> {
  await using clusters = await connect({ ...flags, from: flags.to });
  const options = {
    topics: topicsOf(flags, "destination"),
    groups: groupsOf(flags),
    allowsGaps: selector(flags.allowGaps, "--allow-gaps", false),
    ignoresMembers: flags.ignoreMembers === true,
    ignoresStrays: flags.ignoreStrayRecords === true,
    copySchemas: (topics: ReadonlySet<string>) => clusters.schemas.copyBack(topics),
    onProgress: statusPrinter(),
    log: printMessage,
  };
  const result = await mirror.rollBack(clusters, options).catch((error: unknown) => {
    if (error instanceof CommandError || !(error instanceof Error)) throw error;
    return error.message;
  });
  if (typeof result !== "string") return showPromoted(format, result);
  throw new CommandError(
    CommandExit.failed,
    `the rollback is incomplete: ${result}`,
    "repeat the command before you start the applications; it continues where it stopped",
  );
}

export async function failover(flags: MirrorFlags, format: Format): Promise<void> {
  const skipped = parseCount(flags.skipOffsets, "--skip-offsets");
  if (skipped > skippedOffsetsMax)
    throw usageError(`--skip-offsets can be at most ${count(skippedOffsetsMax)}`);
  await using destination = await connectDestination(flags);
  const selects = topicsOf(flags, "destination");
  const topics = await selectMirrored(destination, flags, selects);
  for (const message of mirror.findUnmatched(
    selects,
    topics.map(({ name }) => name),
  ))
    printMessage(`warning: ${message}`);
  // An unavailable coordinator must not prevent a failover.
  const reports = await destination.reports().catch(() => undefined);
  const statuses = reports === undefined ? [] : describeReports(reports, topics, selects);
  for (const { topic, lag, lagMs, error } of statuses) {
    if (error !== null) printMessage(escapeControls(error, true));
    if (lagMs !== null)
      printMessage(
        `${topic} has the source's records up to ${new Date(Date.now() - lagMs).toISOString()}`,
      );
    else
      printMessage(
        `warning: ${topic} was never copied in full${lag === null ? "" : `, and lacks ${plural(lag, "offset")}`}`,
      );
  }
  const question = `Stop mirroring ${plural(topics.length, "topic")} for good, without the source's later records?`;
  await confirm(question, flags.yes === true);
  const { partitions, failures } = await mirror.failOver(
    destination,
    topics,
    skipped,
    printMessage,
    flags.schemas === false || reports === undefined
      ? undefined
      : await findFailoverConflicts(flags, destination, topics, reports),
  );
  await showPromoted(format, partitions);
  if (failures.size === 0) return;
  for (const [topic, message] of failures) printMessage(escapeControls(`${topic}: ${message}`));
  throw new CommandError(
    CommandExit.failed,
    `cannot fail over ${plural(failures.size, "topic")}, which producers still cannot write to`,
  );
}
