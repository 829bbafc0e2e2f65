// `pyralog health` checks that every partition has a leader and is fully replicated. `pyralog
// doctor` checks this machine and its connectivity to the nodes, and suggests a fix for each
// problem.

import { lookup } from "node:dns/promises";
import { accessSync, constants, readFileSync, statfsSync } from "node:fs";
import { Client, type ClusterMetadata } from "../client/client.ts";
import { type Target, type Endpoints, resolveEndpoints, withClient } from "./connect.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { bytes, formatPartitions, milliseconds } from "./format.ts";
import { toCommandError } from "./error_advice.ts";
import { type Format, colorize, show, showOne } from "./terminal.ts";

/** A node that takes longer to respond counts as unreachable. */
const probeTimeoutMs = 3000;

interface PartitionHealth {
  readonly leaderless: readonly string[];
  readonly underReplicated: readonly string[];
  /** Fewer in-sync replicas than min.insync.replicas. */
  readonly underMinIsr: readonly string[];
  /** Nodes with offline replicas. */
  readonly offlineNodes: readonly number[];
}

async function checkPartitions(
  client: Client,
  { topics }: ClusterMetadata,
): Promise<PartitionHealth> {
  const belowMinIsr = await client.admin.underMinIsr(topics);
  const all = topics.flatMap(({ name, partitions }) =>
    partitions.map((each) => ({ ...each, label: `${name}/${each.partition}` })),
  );
  return {
    offlineNodes: [...new Set(all.flatMap(({ offline }) => offline))].sort((a, b) => a - b),
    leaderless: all.filter(({ leader }) => leader < 0).map(({ label }) => label),
    underReplicated: all
      .filter(({ replicas, inSync }) => inSync.length < replicas.length)
      .map(({ label }) => label),
    underMinIsr: belowMinIsr.map(({ topic, partition }) => `${topic}/${partition}`),
  };
}

/** Null if all partitions are healthy. */
function summarize({ leaderless, underReplicated, underMinIsr }: PartitionHealth): string | null {
  if (leaderless.length + underReplicated.length + underMinIsr.length === 0) return null;
  const message = `${leaderless.length} partitions without a leader, ${underReplicated.length} under-replicated`;
  if (underMinIsr.length === 0) return message;
  return `${message}, ${underMinIsr.length} under min.insync.replicas`;
}

function offlineFinding(offlineNodes: readonly number[]): {
  readonly result: string;
  readonly next: string;
} {
  const which = `node${offlineNodes.length === 1 ? "" : "s"} ${offlineNodes.join(", ")}`;
  const next = `restart ${which}; pyralog cluster lists all nodes`;
  return { result: `${which} ${offlineNodes.length === 1 ? "is" : "are"} offline`, next };
}

/** Checks only that this node responds. A liveness probe must not fail because of another node. */
export async function nodeHealth(target: Target): Promise<void> {
  await withClient(target, (client) => client.admin.cluster());
}

/**
 * Probes each node directly, because without a quorum the metadata still lists dead nodes as live.
 */
async function probeNodes(
  endpoints: Endpoints,
  { nodes }: ClusterMetadata,
): Promise<readonly number[]> {
  const probes = nodes.map(async ({ id, address }) => {
    const { status } = await checkReachable(endpoints, address, "", "");
    return status === "ok" ? [] : [id];
  });
  const unreachableNodes = (await Promise.all(probes)).flat();
  // A bootstrap node just responded. If all probes fail, the advertised addresses are not routable
  // from here.
  return unreachableNodes.length === nodes.length ? [] : unreachableNodes;
}

export async function health(target: Target, format: Format): Promise<void> {
  const endpoints = await resolveEndpoints(target);
  await withClient(target, async (client) => {
    const startMs = performance.now();
    const cluster = await client.admin.cluster();
    const ms = performance.now() - startMs;
    const state = await checkPartitions(client, cluster);
    const { leaderless, underReplicated, underMinIsr } = state;
    const unreachableNodes = await probeNodes(endpoints, cluster);
    const offlineNodes = [...new Set([...state.offlineNodes, ...unreachableNodes])].sort(
      (a, b) => a - b,
    );
    const message = summarize(state);
    const diskFullNodes = await client.admin.fullNodes(probeTimeoutMs);
    const hasController = cluster.controller >= 0;
    const hasNoProblems =
      message === null && offlineNodes.length === 0 && diskFullNodes.length === 0;
    const healthy = hasNoProblems && hasController;
    const partitions = cluster.topics.reduce((sum, topic) => sum + topic.partitions.length, 0);
    /** Without a controller the partition state is stale, so it is reported as unknown. */
    const ifCurrent = <T>(value: T): T | null => (hasController ? value : null);
    const data = {
      healthy,
      clusterId: cluster.clusterId,
      controller: cluster.controller,
      nodes: cluster.nodes,
      topics: cluster.topics.length,
      partitions,
      offlineNodes,
      diskFullNodes,
      leaderless: ifCurrent(leaderless),
      underReplicated: ifCurrent(underReplicated),
      underMinIsr: ifCurrent(underMinIsr),
      responseMs: ms,
    };
    await showOne(format, data, [
      ["status", healthy ? colorize("green", "healthy") : colorize("red", "unhealthy")],
      ["cluster", cluster.clusterId ?? ""],
      ["nodes", cluster.nodes.map(({ id, address }) => `${id} at ${address}`).join(", ")],
      ["controller", hasController ? "active" : "none"],
      ["offline nodes", offlineNodes.length === 0 ? "none" : offlineNodes.join(", ")],
      ["nodes with full disks", diskFullNodes.length === 0 ? "none" : diskFullNodes.join(", ")],
      ["partitions", `${partitions} in ${cluster.topics.length} topics`],
      ["leaderless", formatList(ifCurrent(leaderless))],
      ["under-replicated", formatList(ifCurrent(underReplicated))],
      ["under min.insync.replicas", formatList(ifCurrent(underMinIsr))],
      ["response time", `${milliseconds(ms)} ms`],
    ]);
    if (healthy) return;
    if (!hasController)
      throw new CommandError(CommandExit.failed, noController, noControllerAdvice);
    if (offlineNodes.length > 0) {
      const finding = offlineFinding(offlineNodes);
      const what = message === null ? finding.result : `${finding.result}: ${message}`;
      throw new CommandError(CommandExit.failed, what, finding.next);
    }
    if (message === null) {
      const [first = -1] = diskFullNodes;
      const disk = fullDisk(first);
      throw new CommandError(CommandExit.failed, `node ${first}: ${disk.result}`, disk.next);
    }
    const next = leaderless.length + underReplicated.length === 0 ? minIsrAdvice : "pyralog doctor";
    throw new CommandError(CommandExit.failed, message, next);
  });
}

const noController =
  "no active controller: topics cannot be changed and partitions cannot fail over";
const noControllerAdvice =
  "start a majority of the nodes, or restore the network between them; pyralog doctor shows which are reachable";

function formatList(partitions: readonly string[] | null): string {
  if (partitions === null) return "unknown";
  return partitions.length === 0 ? "none" : formatPartitions(partitions);
}

/** The advice when all replicas are in sync but min.insync.replicas requires more. */
const minIsrAdvice =
  "start any offline nodes: pyralog cluster · or lower the minimum: pyralog topic config NAME --set min.insync.replicas=N";

function fullDisk(node: number): Finding {
  const next = "delete topics or records, reduce retention, or add disk space";
  return {
    check: `disk of node ${node}`,
    status: "bad",
    result: "disk full: produce requests are rejected",
    next,
  };
}

interface Finding {
  readonly check: string;
  readonly status: "ok" | "warn" | "bad";
  readonly result: string;
  readonly next: string;
}

function ok(check: string, result: string): Finding {
  return { check, status: "ok", result, next: "" };
}

const openFilesMin = 16_384;
const freeBytesMin = 1024 ** 3;

function checkOpenFiles(): Finding {
  const check = "open files";
  let limit = Number.NaN;
  try {
    limit = Number(/Max open files\s+(\d+)/.exec(readFileSync("/proc/self/limits", "utf8"))?.[1]);
  } catch (error) {
    // Only Linux has /proc/self/limits.
    return ok(check, `unknown (${error instanceof Error ? error.message : String(error)})`);
  }
  if (!(limit < openFilesMin)) return ok(check, `${limit} allowed`);
  const next = `raise it before starting a node: ulimit -n ${openFilesMin}`;
  return { check, status: "warn", result: `only ${limit} allowed`, next };
}

function isWritable(directory: string): boolean {
  try {
    accessSync(directory, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

function disk(directory: string): Finding {
  const check = "disk";
  try {
    const { bavail, bsize, type } = statfsSync(directory);
    const free = bavail * bsize;
    const result = `${bytes(free)} free at ${directory}`;
    // tmpfs does not survive a power failure, even after a sync.
    if (type === 0x01021994) {
      const next = "keep data on a disk: --set server.data_dir=DIR";
      return { check, status: "warn", result: `${directory} is in memory (tmpfs)`, next };
    }
    if (!isWritable(directory)) {
      const next =
        "run the node as another user, or choose another directory: --set server.data_dir=DIR";
      return { check, status: "warn", result: `${directory} cannot be written by this user`, next };
    }
    if (free >= freeBytesMin) return ok(check, result);
    return { check, status: "warn", result, next: "free up space before a node writes there" };
  } catch (error) {
    const result = error instanceof Error ? error.message : String(error);
    return {
      check,
      status: "bad",
      result,
      next: "specify the node's data directory: --data-dir DIR",
    };
  }
}

async function checkDns(address: string): Promise<Finding> {
  const host = address.replace(/:[0-9]+$/, "").replace(/^\[(.*)\]$/, "$1");
  const check = `DNS ${host}`;
  try {
    const result = await lookup(host, { all: true });
    return ok(check, result.map((each) => each.address).join(", "));
  } catch (error) {
    const result = error instanceof Error ? error.message : String(error);
    return {
      check,
      status: "bad",
      result,
      next: "check the host name and this machine's DNS settings",
    };
  }
}

async function checkReachable(
  { tls, sasl }: Endpoints,
  address: string,
  check: string,
  next: string,
): Promise<Finding> {
  const limits = { connectTimeoutMs: probeTimeoutMs, requestTimeoutMs: probeTimeoutMs, retryMs: 0 };
  const client = new Client({ bootstrap: [address], tls, sasl, ...limits });
  try {
    const startMs = performance.now();
    const { nodes } = await client.admin.cluster([]);
    const ms = milliseconds(performance.now() - startMs);
    return ok(check, `${nodes.length} node${nodes.length === 1 ? "" : "s"}, responded in ${ms} ms`);
  } catch (error) {
    const failure = toCommandError(error);
    if (failure === null) throw error;
    return { check, status: "bad", result: failure.message, next };
  } finally {
    await client.close();
  }
}

async function cluster(target: Target, endpoints: Endpoints): Promise<readonly Finding[]> {
  return withClient(target, async (client) => {
    const metadata = await client.admin.cluster();
    const state = await checkPartitions(client, metadata);
    const next =
      "start the node, or set its server.advertised_addr to an address that clients can reach";
    // A node stays in the metadata for a while after it goes offline.
    const running = metadata.nodes.filter(({ id }) => !state.offlineNodes.includes(id));
    const advertised = await Promise.all(
      running.map(({ id, address }) =>
        checkReachable(endpoints, address, `node ${id} as advertised`, next),
      ),
    );
    const message = summarize(state);
    const missing = state.offlineNodes.map((id): Finding => {
      const finding = offlineFinding([id]);
      return { check: `node ${id}`, status: "bad", ...finding };
    });
    const diskFullNodes = (await client.admin.fullNodes(probeTimeoutMs)).map(fullDisk);
    return [...advertised, ...missing, ...diskFullNodes, partitionsFinding(metadata, message)];
  });
}

function partitionsFinding({ controller }: ClusterMetadata, message: string | null): Finding {
  const check = "partitions";
  if (controller < 0)
    return { check, status: "bad", result: "unknown", next: "run pyralog health for details" };
  if (message === null) return ok(check, "all have a leader and are fully replicated");
  return { check, status: "bad", result: message, next: "run pyralog health to list them" };
}

export async function doctor(
  target: Target,
  format: Format,
  { dataDir }: { readonly dataDir: string },
): Promise<void> {
  const endpoints = await resolveEndpoints(target);
  const { bootstrap } = endpoints;
  const findings: Finding[] = [checkOpenFiles(), disk(dataDir)];
  findings.push(...(await Promise.all(bootstrap.map((address) => checkDns(address)))));
  const next = "start a node: pyralog serve · or give its address: -b HOST:PORT";
  const reached = await Promise.all(
    bootstrap.map((address) => checkReachable(endpoints, address, `node at ${address}`, next)),
  );
  findings.push(...reached);
  const isReachable = reached.some(({ status }) => status === "ok");
  if (isReachable) findings.push(...(await cluster(target, endpoints)));
  const colors = { ok: "green", warn: "yellow", bad: "red" } as const;
  await show(format, findings, findings, [
    { header: "CHECK", value: ({ check }) => check },
    { header: "STATUS", value: ({ status }) => colorize(colors[status], status) },
    { header: "RESULT", value: ({ result }) => result },
    { header: "NEXT", value: (row) => row.next },
  ]);
  const bad = findings.filter(({ status }) => status === "bad").length;
  if (bad === 0) return;
  const code = isReachable ? CommandExit.failed : CommandExit.unreachable;
  throw new CommandError(code, `${bad} of ${findings.length} checks failed`);
}
