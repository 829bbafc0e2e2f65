// `pyralog doctor` checks this machine, its connectivity to the nodes, their health and their bucket,
// and suggests a fix for each problem.

import { lookup } from "node:dns/promises";
import { accessSync, constants, statfsSync } from "node:fs";
import { openFileLimit } from "../platform/platform.ts";
import { shellWord } from "../text/group_commands.ts";
import { nodeList, plural } from "../text/plural.ts";
import { formatKeeping } from "../text/queue_summary.ts";
import {
  Client,
  ConnectionRejectedError,
  KafkaError,
  LoginRequiredError,
  TlsMismatchError,
} from "../client/client.ts";
import { type Target, type Endpoints, resolveEndpoints, withClient } from "./connect.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { bytes, milliseconds } from "./format.ts";
import { toCommandError } from "./error_advice.ts";
import { probeTimeoutMs } from "./health.ts";
import { formatEntity } from "./quota.ts";
import { type Format, colorize, show } from "./terminal.ts";

interface Finding {
  readonly check: string;
  readonly status: "ok" | "warn" | "bad";
  readonly result: string;
  readonly next: string;
}

function ok(check: string, result: string): Finding {
  return { check, status: "ok", result, next: "" };
}

function bad(check: string, result: string, next: string): Finding {
  return { check, status: "bad", result, next };
}

/** With the default settings, a node gives up on a silent bucket after about 30 s. */
const bucketTimeoutMs = 60_000;
const openFilesMin = 16_384;
const freeBytesMin = 1024 ** 3;

function checkOpenFiles(): Finding {
  const check = "open files";
  const limit = openFileLimit();
  if (limit >= openFilesMin)
    return ok(check, limit === Infinity ? "unlimited" : `${limit} allowed`);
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
    return ok(check, `${plural(nodes.length, "node")}, responded in ${ms} ms`);
  } catch (error) {
    const failure = toCommandError(error);
    if (failure === null) throw error;
    // A node that rejects the TLS settings, login or connection is running, so `next` does not apply.
    const isRunning = [
      TlsMismatchError,
      LoginRequiredError,
      ConnectionRejectedError,
      KafkaError,
    ].some((type) => error instanceof type);
    return {
      check,
      status: "bad",
      result: failure.message,
      next: isRunning ? (failure.next ?? next) : next,
    };
  } finally {
    await client.close();
  }
}

function isDenied(error: unknown): boolean {
  return error instanceof KafkaError && error.codeName === "CLUSTER_AUTHORIZATION_FAILED";
}

/** Has each node use its bucket. Returns nothing if no node has one. */
async function checkBuckets(client: Client, nodes: readonly number[]): Promise<readonly Finding[]> {
  const unchecked = (check: string, reason: string, next: string): Finding => ({
    check,
    status: "warn",
    result: `not checked, because ${reason}`,
    next,
  });
  const unset = new Set<Finding>();
  const checkNode = async (node: number): Promise<Finding> => {
    const check = `bucket of node ${node}`;
    const result = await client.admin.checkBucket(node, bucketTimeoutMs).catch((error: unknown) => {
      const failure = isDenied(error) ? null : toCommandError(error);
      if (failure === null) throw error;
      const remedy = "look for remote-storage-failed in the node's log";
      return { hasBucket: true, problem: { message: failure.message, remedy } };
    });
    if (result.problem !== null) return bad(check, result.problem.message, result.problem.remedy);
    if (result.hasBucket) return ok(check, "wrote, read, listed and deleted an object");
    const finding = unchecked(check, "storage.remote.url is not set", "set it on every node");
    unset.add(finding);
    return finding;
  };
  try {
    const findings = await Promise.all(nodes.map(checkNode));
    return unset.size === nodes.length ? [] : findings;
  } catch (error) {
    if (!isDenied(error)) throw error;
    return [unchecked("bucket", "this user may not alter the cluster", "ask an operator")];
  }
}

/** Reports the stored ACLs and quotas that can never match. */
async function checkRules({ admin }: Client): Promise<Finding[]> {
  const findings: Finding[] = [];
  // A controller that fails now must not hide the other findings.
  const orNone = (error: unknown): [] => {
    const failure = toCommandError(error);
    if (failure === null) throw error;
    const isOff = error instanceof KafkaError && error.codeName === "SECURITY_DISABLED";
    const result = `not checked: ${failure.message}`;
    if (!isOff && !isDenied(error))
      findings.push({ check: "ACLs and quotas", status: "warn", result, next: "" });
    return [];
  };
  for (const { problem, ...acl } of await admin.acls.review().catch(orNone))
    if (problem !== undefined)
      findings.push({
        check: `ACL ${acl.permission} ${acl.principal} to ${acl.operation}`,
        status: acl.permission === "Deny" ? "bad" : "warn",
        result: problem,
        next: "add the corrected ACL, and delete this one: pyralog acl --help",
      });
  for (const { problem, entity } of await admin.quotas.review().catch(orNone))
    if (problem !== undefined)
      findings.push({
        check: `quota ${formatEntity(entity)}`,
        status: "warn",
        result: problem,
        next: "delete this quota, and set the corrected one: pyralog quota --help",
      });
  return findings;
}

/** Reports the queues that can lose unfinished jobs although no setting of theirs says so. */
async function checkQueues({ admin }: Client): Promise<Finding[]> {
  const warn = (check: string, result: string, next: string): Finding => {
    return { check, status: "warn", result, next };
  };
  try {
    return (await admin.queues.list()).queues.flatMap((queue) => {
      const expires = !queue.holdsJobs && (queue.retentionMs ?? queue.retentionBytes) !== null;
      const isSuperseded = queue.isCompacted && !queue.allowCompaction;
      if (!expires && !isSuperseded) return [];
      const command = `pyralog queue declare ${queue.topic} -g ${shellWord(queue.group, "GROUP")}`;
      const next = isSuperseded
        ? `stop compacting the topic, or accept the loss: ${command} --allow-compaction`
        : `as a user with AlterConfigs on the topic: ${command}`;
      return warn(
        `queue ${queue.group}`,
        `unfinished jobs in ${queue.topic} are ${formatKeeping(queue)}`,
        next,
      );
    });
  } catch (error) {
    const failure = toCommandError(error);
    if (failure === null) throw error;
    return [warn("queues", `not checked: ${failure.message}`, "")];
  }
}

/** Reports the keyed topics whose histories the cluster's default retention shortens. */
async function checkKeyedTopics({ admin }: Client): Promise<Finding[]> {
  try {
    const { topics } = await admin.cluster();
    const expiring = await admin.keys.findExpiring(topics.map(({ name }) => name));
    return expiring.map((name) => ({
      check: `topic ${name}`,
      status: "warn",
      result: "is keyed, and loses its oldest records to the cluster's default retention",
      next: `keep them: pyralog topic config ${name} --set retention.ms=-1 --set retention.bytes=-1 · or set the retention that you want`,
    }));
  } catch (error) {
    const failure = toCommandError(error);
    if (failure === null) throw error;
    const result = `not checked: ${failure.message}`;
    return [{ check: "keyed topics", status: "warn", result, next: "" }];
  }
}

async function cluster(target: Target, endpoints: Endpoints): Promise<readonly Finding[]> {
  return withClient(target, async (client) => {
    const metadata = await client.admin.cluster([]);
    // An application's user may not see the cluster's health, but still needs the addresses checked.
    const report = await client.admin.health(probeTimeoutMs).catch((error: unknown) => {
      if (isDenied(error)) return null;
      throw error;
    });
    const { outage = null, reasons = [], warnings = [] } = report ?? {};
    const next =
      "start the node, or set its server.advertised_addr to an address that clients can reach";
    // A node stays in the metadata for a while after it goes offline.
    const running = metadata.nodes.filter(({ id }) => outage?.nodes.includes(id) !== true);
    const advertised = await Promise.all(
      running.map(({ id, address }) =>
        checkReachable(endpoints, address, `node ${id} as advertised`, next),
      ),
    );
    const check = "partitions";
    const findings: Finding[] = [];
    if (outage !== null)
      findings.push(
        bad(nodeList(outage.nodes), outage.message, outage.remedy),
        ...outage.consequences.map((each) => bad("  as a result", each, "")),
      );
    for (const { node, message, remedy, isPartOfOutage } of reasons)
      if (!isPartOfOutage)
        findings.push(bad(node === null ? check : `node ${node}`, message, remedy));
    if (report === null) {
      const result = "not checked, because this user may not describe the cluster";
      findings.push({ check, status: "warn", result, next: "ask an operator: pyralog health" });
    } else if (findings.length === 0)
      findings.push(ok(check, "all have a leader and are fully replicated"));
    for (const { message, remedy } of warnings)
      findings.push({ check: "nodes", status: "warn", result: message, next: remedy });
    const reachable = running.filter((_, index) => advertised[index]?.status === "ok");
    if (report !== null)
      findings.push(
        ...(await checkBuckets(
          client,
          reachable.map(({ id }) => id),
        )),
      );
    if (report !== null && report.controller !== null)
      findings.push(
        ...(await checkRules(client)),
        ...(await checkQueues(client)),
        ...(await checkKeyedTopics(client)),
      );
    return [...advertised, ...findings];
  });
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
  const badCount = findings.filter(({ status }) => status === "bad").length;
  if (badCount === 0) return;
  const code = isReachable ? CommandExit.failed : CommandExit.unreachable;
  throw new CommandError(code, `${badCount} of ${findings.length} checks failed`);
}
