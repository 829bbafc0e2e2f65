// `pyralog cluster` lists, drains and removes nodes, and `pyralog explain` shows where a record is
// stored. No Kafka API covers these, so they use the HTTP API.

import { describeNodeState } from "../contracts/host/commands.ts";
import { formatAddress } from "../base/address.ts";
import { UnreachableError } from "../client/client.ts";
import { strategyWarning } from "../contracts/operations/ineffective_configs.ts";
import type { NodeDescription, RecordPlacement } from "../api/http/app.ts";
import { type Target, credentialsOf, resolveEndpoints, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { bytes } from "./format.ts";
import { statusPrinter } from "./progress.ts";
import {
  confirm,
  type Format,
  colorize,
  show,
  showOne,
  nameCluster,
  printMessage,
} from "./terminal.ts";
import { httpCredentials } from "./credentials.ts";

export interface ClusterTarget extends Target {
  /** HTTP address of any node. */
  readonly http?: string;
}

const httpAdvice = "set PYRALOG_HTTP or --http to the server.http_addr of a running node";
const requestTimeoutMs = 20_000;
/** After this long without a response, the other nodes are tried first. */
const probeTimeoutMs = 2_000;
const retryIntervalMs = 500;
const noticeDelayMs = 1_500;
const unauthorized = 401;
const notFound = 404;
const noContent = 204;
const tooManyRequests = 429;
const unavailable = 503;
const unknownOutcome = 504;
/** Outlasts a change of controller. A request that has waited in vain for a majority takes longer. */
const repeatMsMax = 10_000;

/** The node did not respond in time. */
class TimeoutError extends CommandError {}
/** The node cannot serve the request at the moment. */
class BusyError extends CommandError {}

interface ClusterView {
  readonly clusterId: string;
  /** Null if the node cannot reach the controller, so its metadata may be stale. */
  readonly controller: number | null;
}

/**
 * Returns the --http address, or the first reachable one from PYRALOG_HTTP, the profile and those that
 * the nodes advertise. Unless PYRALOG_HTTP alone selects the cluster, the node's cluster ID must match,
 * because another cluster may be using that port.
 */
export async function findHttpAddress(target: ClusterTarget): Promise<string> {
  const { http } = target;
  if (http !== undefined) {
    nameCluster(urlOf(http));
    return urlOf(http);
  }
  const configured = configuredHttpAddresses();
  if (isNamedByHttp(target)) {
    nameCluster(configured.join(","));
    return firstWorking(target, configured.map(urlOf), null);
  }
  const saved = (await resolveEndpoints(target)).http;
  return withClient(target, async ({ admin }, notice) => {
    const { clusterId } = await admin.cluster();
    notice.pause();
    async function* addresses() {
      yield* configured.map(urlOf);
      yield* saved ?? admin.httpUrls();
    }
    return firstWorking(target, addresses(), clusterId);
  });
}

function configuredHttpAddresses(): string[] {
  return (process.env["PYRALOG_HTTP"] ?? "").split(",").filter((each) => each !== "");
}

/** Whether the user has chosen the cluster by an HTTP address. The Kafka address may then lead to another. */
export function isNamedByHttp({ http, bootstrap, profile }: ClusterTarget): boolean {
  if (http !== undefined) return true;
  return configuredHttpAddresses().length > 0 && bootstrap === undefined && profile === undefined;
}

/** A slow node is tried after the others, and a node without a controller is the last resort. */
async function firstWorking(
  target: ClusterTarget,
  addresses: Iterable<string> | AsyncIterable<string>,
  clusterId: string | null,
): Promise<string> {
  const slow: string[] = [];
  const stale: string[] = [];
  const failures: Error[] = [];
  const isWorking = async (address: string, timeoutMs: number): Promise<boolean> => {
    try {
      const view = await probeNode(target, address, timeoutMs);
      if (clusterId !== null && view.clusterId !== clusterId) {
        const message = `${address} belongs to a different cluster than ${clusterId}`;
        throw new CommandError(CommandExit.unreachable, message, httpAdvice);
      }
      if (!view.isStale) return true;
      stale.push(address);
    } catch (error) {
      if (error instanceof TimeoutError && timeoutMs === probeTimeoutMs) slow.push(address);
      else failures.push(error instanceof Error ? error : new Error(String(error)));
    }
    return false;
  };
  for await (const address of addresses)
    if (await isWorking(address, probeTimeoutMs)) return address;
  for (const address of slow)
    if (stale.length === 0 && (await isWorking(address, requestTimeoutMs))) return address;
  if (stale[0] !== undefined) return stale[0];
  const message = "no node advertises an HTTP address for this machine";
  throw failures[0] ?? new CommandError(CommandExit.unreachable, message, httpAdvice);
}

/**
 * For commands that wait: repeats a read while the cluster is unreachable or busy, until `deadline`
 * on the clock of `performance.now()`.
 */
export async function keepTrying<T>(read: () => Promise<T>, deadline = Infinity): Promise<T> {
  const print = statusPrinter();
  for (;;) {
    try {
      return await read();
    } catch (error) {
      const isTemporary =
        error instanceof UnreachableError ||
        error instanceof BusyError ||
        (error instanceof CommandError && error.code === CommandExit.unreachable);
      if (!isTemporary || performance.now() >= deadline) throw error;
      print(`retrying: ${error.message}`);
      await Bun.sleep(retryIntervalMs);
    }
  }
}

/** Returns a function that reads `path` with `keepTrying`, and looks for another node after a failure. */
export function apiPoller<T>(
  target: ClusterTarget,
  path: string,
  options: { readonly address?: string; readonly deadline?: number; readonly next?: string },
): () => Promise<T> {
  let working = options.address;
  const read = async (): Promise<T> => {
    const address = working ?? (await findHttpAddress(target));
    working = undefined;
    const result = await callApi<T>(target, address, path, options);
    working = address;
    return result;
  };
  return () => keepTrying(read, options.deadline);
}

async function probeNode(target: ClusterTarget, address: string, timeoutMs: number) {
  const get = <T>(path: string) => callApi<T>(target, address, path, { timeoutMs });
  try {
    const { clusterId, controller } = await get<ClusterView>("/v1/cluster");
    return { clusterId, isStale: controller === null };
  } catch (error) {
    if (!(error instanceof CommandError && error.code === CommandExit.rejected)) throw error;
    // This route gives the cluster id to a user without Describe on the cluster.
    const { scope } = await get<{ scope: { clusters: Record<string, string> } }>(
      "/registry/v1/metadata/id",
    );
    return { clusterId: scope.clusters["kafka-cluster"], isStale: false };
  }
}

function urlOf(configured: string): string {
  return (configured.includes("://") ? configured : `http://${configured}`).replace(/\/+$/, "");
}

interface CallOptions {
  readonly method?: string;
  /** The request body. */
  readonly json?: unknown;
  /** Replaces the API's suggested next step with one for the CLI. */
  readonly next?: string | null;
  readonly timeoutMs?: number;
  /**
   * The request is idempotent. It is repeated while a quota or a busy node rejects it, and if its
   * outcome is unknown, as after a change of controller.
   */
  readonly isRepeatable?: boolean;
  /** The caller shows that it is waiting. */
  readonly hasStatusLine?: boolean;
}

/** For the errors that any route can return. */
function adviceFor(status: number, type: string): string | null {
  if (status === unauthorized)
    return "check --username and --password-file, --token-file, or the profile";
  return type.endsWith("unknown-topic") ? "list the topics: pyralog topic list" : null;
}

export async function callApi<T>(
  target: ClusterTarget,
  address: string,
  path: string,
  options: CallOptions = {},
  { deadline, isInDoubt } = { deadline: performance.now() + repeatMsMax, isInDoubt: false },
): Promise<T> {
  const { method = "GET", json, next = null, timeoutMs = requestTimeoutMs, isRepeatable } = options;
  const credentials = await httpCredentials(credentialsOf(target), address);
  let response: Response;
  let body: unknown;
  const hint = method === "GET" ? "" : "; a change needs a majority of the nodes";
  const notice = options.hasStatusLine
    ? undefined
    : setTimeout(() => printMessage(`waiting for ${address}${hint}`), noticeDelayMs);
  const signal = AbortSignal.timeout(timeoutMs);
  try {
    const content =
      json === undefined
        ? {}
        : { body: new Blob([JSON.stringify(json)], { type: "application/json" }) };
    response = await fetch(`${address}${path}`, { method, signal, ...content, ...credentials });
    body = response.status === noContent ? null : await response.json();
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    const message = `cannot reach the HTTP API at ${address}: ${reason}`;
    const Failure = signal.aborted ? TimeoutError : CommandError;
    throw new Failure(CommandExit.unreachable, message, httpAdvice);
  } finally {
    clearTimeout(notice);
  }
  const { status } = response;
  const wasDeleted = isInDoubt && method === "DELETE" && status === notFound;
  if (response.ok || wasDeleted) return body as T; // proof: the caller names the route's response type
  const isThrottled = status === tooManyRequests;
  const isTemporary = status === unavailable || status === unknownOutcome;
  if (isRepeatable && (isThrottled || (isTemporary && performance.now() < deadline))) {
    await Bun.sleep(1000 * Number(response.headers.get("retry-after") ?? 1));
    return callApi(target, address, path, options, {
      deadline: isThrottled ? performance.now() + repeatMsMax : deadline,
      isInDoubt: isInDoubt || status === unknownOutcome,
    });
  }
  const {
    type = "",
    message,
    detail = message ?? response.statusText,
  } = body as Record<string, string>; // proof: an RFC 9457 or registry error
  const code = status === notFound ? CommandExit.notFound : CommandExit.rejected;
  // The first sentence is the cause; the rest is advice for HTTP clients.
  const advice = adviceFor(status, type) ?? next;
  const [what] = advice === null ? [detail] : detail.split(". ", 1);
  const Failure = [unavailable, tooManyRequests].includes(status) ? BusyError : CommandError;
  throw new Failure(code, what ?? detail, advice);
}

/** An "empty" node is safe to stop and remove. */
function formatState(node: NodeDescription): string {
  const { recovering, replicaCount, coordinatorOnly } = node;
  const state = describeNodeState(node.state);
  if (recovering) return colorize("yellow", `${state}, rebuilding`);
  if (state === "active") return colorize("green", coordinatorOnly ? "active, coordinator" : state);
  const isEmpty = replicaCount === 0 && node.state !== "fenced";
  return isEmpty ? colorize("green", `${state}, empty`) : colorize("yellow", state);
}

export async function nodes(target: ClusterTarget, format: Format): Promise<void> {
  const address = await findHttpAddress(target);
  await showNodes(target, address, format);
  const { controller } = await callApi<ClusterView>(target, address, "/v1/cluster");
  if (controller !== null) return;
  const message = `${address} cannot reach the controller, so this list may be stale`;
  throw new CommandError(
    CommandExit.failed,
    message,
    "check which nodes are reachable: pyralog doctor",
  );
}

/** Empty unless some nodes share a machine. */
export function machineColumn(
  rows: readonly { readonly node: number; readonly machine: number }[],
) {
  const isShared = rows.some(({ node, machine }) => machine !== node);
  const value = ({ machine }: { readonly machine: number }): number => machine;
  return isShared ? [{ header: "MACHINE", value }] : [];
}

async function showNodes(target: ClusterTarget, address: string, format: Format): Promise<void> {
  const { items } = await callApi<{ readonly items: readonly NodeDescription[] }>(
    target,
    address,
    "/v1/nodes",
  );
  await show(format, items, items, [
    { header: "NODE", value: ({ node }) => node },
    ...machineColumn(items),
    { header: "ADDRESS", value: ({ host, port }) => formatAddress({ host, port }) },
    { header: "RACK", value: ({ rack }) => rack ?? "", wide: true },
    { header: "STATE", value: formatState },
    { header: "LEADERS", value: ({ leaderCount }) => leaderCount },
    { header: "ASSIGNED", value: ({ assignedCount }) => assignedCount },
    { header: "REPLICAS", value: ({ replicaCount }) => replicaCount },
    {
      header: "TO MOVE",
      value: ({ replicaBytes }) => (replicaBytes === null ? "" : bytes(replicaBytes)),
      wide: true,
    },
  ]);
  for (const { node, state, drainProblem } of items)
    if (drainProblem && (state === "draining" || state === "retired"))
      printMessage(
        `node ${node} cannot finish draining: ${drainProblem}\n` +
          `  next: add a node, or cancel the drain: pyralog cluster undrain ${node}`,
      );
}

export async function drain(
  target: ClusterTarget,
  format: Format,
  kind: "drain" | "undrain",
  node: string,
  { machine = false }: { readonly machine?: boolean },
): Promise<void> {
  await alterNode(target, format, "POST", `${checkNodeId(node)}/${kind}${queryOf({ machine })}`);
}

export async function remove(
  target: ClusterTarget,
  format: Format,
  node: string,
  {
    force = false,
    machine = false,
    yes = false,
  }: Partial<Record<"force" | "machine" | "yes", boolean>>,
): Promise<void> {
  const name = `${machine ? "the machine of " : ""}node ${checkNodeId(node)}`;
  if (force) await confirm(`Remove ${name} and lose all records stored only on it?`, yes);
  await alterNode(target, format, "DELETE", `${node}${queryOf({ force, machine })}`);
}

/** Leaves out the flags that are off. */
function queryOf(flags: Readonly<Record<string, boolean>>): string {
  const names = Object.keys(flags).filter((name) => flags[name]);
  return names.length === 0 ? "" : `?${names.map((name) => `${name}=true`).join("&")}`;
}

export function checkNodeId(node: string): string {
  if (/^\d+$/.test(node)) return node;
  throw usageError(`invalid node id "${node}"`, "pyralog cluster");
}

async function alterNode(
  target: ClusterTarget,
  format: Format,
  method: string,
  what: string,
): Promise<void> {
  const address = await findHttpAddress(target);
  await callApi(target, address, `/v1/nodes/${what}`, {
    method,
    isRepeatable: true,
    next: "list the nodes: pyralog cluster",
  });
  await showNodes(target, address, format);
}

/** Says why a leader that should only coordinate stores the record. Null if it does not. */
function strategyNoteOf({
  strategy,
  nodes,
  epochLeader,
  copysetCount,
}: RecordPlacement): string | null {
  if (strategy !== "per_record_coordinator" || !nodes.includes(epochLeader)) return null;
  // With one copyset, its nodes were all that the partition could use.
  if (copysetCount === 1) return strategyWarning(strategy, nodes.length, nodes.length);
  return "the leader stores this record, because a reassignment chose it, or because the replicas need its rack or machine";
}

export async function explain(
  target: ClusterTarget,
  format: Format,
  location: string,
): Promise<void> {
  const [, topic = "", partition = "", offset = ""] = /^(.+)\/(\d+)@(\d+)$/.exec(location) ?? [];
  if (topic === "")
    throw usageError(
      `expected TOPIC/PARTITION@OFFSET, got "${location}"`,
      "pyralog explain orders/0@42",
    );
  const records = `/v1/topics/${encodeURIComponent(topic)}/partitions/${partition}/records`;
  const placement = await callApi<RecordPlacement>(
    target,
    await findHttpAddress(target),
    `${records}/${offset}/copies`,
    {
      next: `list topics and offsets: pyralog topic list · pyralog topic describe ${topic}`,
    },
  );
  const { firstOffset, lastOffset, copyset, copysetCount } = placement;
  const durable = `committed with ${placement.writeQuorum} of ${placement.nodes.length} replicas durable`;
  const object = placement.object === null ? [] : [["object", placement.object] as const];
  const batch = ["batch", `offsets ${firstOffset} to ${lastOffset}`] as const;
  if (placement.nodes.length === 0)
    return showOne(format, placement, [
      ["replicas", "none, only in remote storage"],
      ...object,
      ["epoch", placement.epoch],
      batch,
    ]);
  const { offlineNodes: offline, recoveringNodes: recovering } = placement;
  const stored = placement.nodes.filter((node) => ![...offline, ...recovering].includes(node));
  const missing = Object.entries({ offline, recovering }).filter(([, nodes]) => nodes.length > 0);
  const note = strategyNoteOf(placement);
  await showOne(format, placement, [
    ["replicas", stored.join(", ") || "none"],
    ...missing.map(([state, nodes]) => [state, nodes.join(", ")] as const),
    ...object,
    ["strategy", placement.strategy],
    ...(note === null ? [] : [["note", note] as const]),
    ["write quorum", durable],
    ["epoch", `${placement.epoch}, led by node ${placement.epochLeader}`],
    batch,
    ["copyset", `${copyset + 1} of ${copysetCount}, chosen by offset ${placement.placementOffset}`],
  ]);
}
