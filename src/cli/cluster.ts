// `pyralog cluster`: the nodes and what they have; `drain`, `undrain` and `remove` one. `pyralog explain`:
// which nodes hold a record, and why. No Kafka API says these, so they are asked over HTTP.

import { formatAddress } from "../base/address.ts";
import type { NodeDescription, RecordPlacement } from "../server/http/api.ts";
import { type Target, tlsOf, type Way, wayOf, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./failure.ts";
import { bytes } from "./format.ts";
import { confirm, type Format, paint, show, showOne, talk } from "./terminal.ts";

export interface ClusterTarget extends Target {
  /** HTTP address of any node. */
  readonly http?: string;
}

const httpPort = 8080;
const answerMsMax = 20_000;
/** The next node is asked when one stands still. */
const findMsMax = 2_000;
const notFound = 404;
const noContent = 204;

interface ClusterView {
  readonly clusterId: string;
  /** Null: the node hears no leader of the metadata, and knows what was. */
  readonly controller: number | null;
}

/**
 * What --http names, or the first node that answers of those that PYRALOG_HTTP names or that the client
 * knows, at the usual port; one that was left behind only when no other answers. Where -b or --profile
 * says which cluster is meant, and where nothing says an address, a node has to prove that it is of this
 * one: another may listen there.
 */
async function addressOf(target: ClusterTarget): Promise<string> {
  const { http, bootstrap: named, profile } = target;
  if (http !== undefined) return urlOf(http);
  const said = (process.env["PYRALOG_HTTP"] ?? "").split(",").filter((each) => each !== "");
  const isSaid = said.length > 0 && named === undefined && profile === undefined;
  const way = isSaid ? null : await wayOf(target);
  const wanted =
    way === null
      ? null
      : await withClient(target, async (client) => (await client.admin.cluster()).clusterId);
  let failure: Error | null = null;
  let leftBehind: string | null = null;
  for (const address of [...said.map(urlOf), ...(way === null ? [] : usualOf(way))]) {
    try {
      const msMax = findMsMax;
      const view = await ask<ClusterView>(target, address, "/v1/cluster", { msMax });
      if (wanted === null || view.clusterId === wanted) {
        if (view.controller !== null) return address;
        leftBehind ??= address;
        continue;
      }
      const words = `${address} is of another cluster than ${way?.bootstrap.join()}`;
      failure ??= new CommandError(CommandExit.unreachable, words, "say --http http://HOST:PORT");
    } catch (error) {
      failure ??= error instanceof Error ? error : new Error(String(error));
    }
  }
  if (leftBehind !== null) return leftBehind;
  throw failure ?? usageError("no address of a node is said", "say --http http://HOST:PORT");
}

function usualOf({ bootstrap, tls, http }: Way): readonly string[] {
  if (http !== null) return http;
  const scheme = tls === false ? "http" : "https";
  const hosts = new Set(bootstrap.map((address) => address.replace(/:\d+$/, "")));
  return [...hosts].map((host) => `${scheme}://${host}:${httpPort}`);
}

function urlOf(said: string): string {
  return (said.includes("://") ? said : `http://${said}`).replace(/\/+$/, "");
}

interface Asking {
  readonly method?: string;
  /** What to do when it is refused, in the words of the command line. */
  readonly next?: string | null;
  readonly msMax?: number;
}

async function ask<T>(
  target: ClusterTarget,
  address: string,
  path: string,
  { method = "GET", next = null, msMax = answerMsMax }: Asking = {},
): Promise<T> {
  const tls = tlsOf(target);
  let response: Response;
  let body: unknown;
  try {
    const signal = AbortSignal.timeout(msMax);
    const trust = typeof tls === "object" ? { tls } : {};
    response = await fetch(`${address}${path}`, { method, signal, ...trust });
    body = response.status === noContent ? null : await response.json();
  } catch (error) {
    const because = error instanceof Error ? error.message : String(error);
    const words = `no node answers over HTTP at ${address}: ${because}`;
    const next = "say --http http://HOST:PORT: the server.http_addr of a node that runs";
    throw new CommandError(CommandExit.unreachable, words, next);
  }
  if (response.ok) return body as T; // proof: the answer of that route
  const { detail = response.statusText } = body as { readonly detail?: string }; // proof: a problem
  const code = response.status === notFound ? CommandExit.notFound : CommandExit.refused;
  // Behind its first sentence it says what to do next, over HTTP.
  const [what] = next === null ? [detail] : detail.split(". ", 1);
  throw new CommandError(code, what ?? detail, next);
}

/** A node that leaves and has nothing left may be stopped and removed. */
function stateOf({ state, recovering, replicaCount }: NodeDescription): string {
  if (recovering) return paint("yellow", `${state}, rebuilding`);
  if (state === "active") return paint("green", state);
  const isEmpty = replicaCount === 0 && state !== "fenced";
  return isEmpty ? paint("green", `${state}, empty`) : paint("yellow", state);
}

export async function nodes(target: ClusterTarget, format: Format): Promise<void> {
  const address = await addressOf(target);
  await showNodes(target, address, format);
  const { controller } = await ask<ClusterView>(target, address, "/v1/cluster");
  if (controller !== null) return;
  const words = `this is what ${address} knew last: it hears no leader of the metadata`;
  throw new CommandError(CommandExit.failed, words, "see which nodes answer: pyralog doctor");
}

async function showNodes(target: ClusterTarget, address: string, format: Format): Promise<void> {
  const { items } = await ask<{ readonly items: readonly NodeDescription[] }>(
    target,
    address,
    "/v1/nodes",
  );
  await show(format, items, items, [
    { head: "NODE", value: ({ node }) => node },
    { head: "ADDRESS", value: ({ host, port }) => formatAddress({ host, port }) },
    { head: "RACK", value: ({ rack }) => rack ?? "", wide: true },
    { head: "STATE", value: stateOf },
    { head: "LEADS", value: ({ leaderCount }) => leaderCount },
    { head: "HOLDS", value: ({ assignedCount }) => assignedCount },
    { head: "COPIES", value: ({ replicaCount }) => replicaCount },
    {
      head: "TO MOVE",
      value: ({ replicaBytes }) => (replicaBytes === null ? "" : bytes(replicaBytes)),
      wide: true,
    },
  ]);
  for (const row of items) {
    const words = stuck(row, items);
    if (words !== null) talk(words);
  }
}

/** Of a node that is to give away what it has, while too few others are there to take it; else null. */
function stuck(row: NodeDescription, all: readonly NodeDescription[]): string | null {
  const { node, state, replicationFactorMax: replicas } = row;
  const others = all.filter((other) => other.node !== node && other.state === "active").length;
  const isLeaving = state === "draining" || state === "retired";
  if (!isLeaving || replicas <= others) return null;
  const copies = replicas === 1 ? "1 copy" : `${replicas} copies`;
  const left = others === 1 ? "1 other node is" : `${others} other nodes are`;
  return (
    `node ${node} cannot be emptied until another joins: partitions have ${copies}, and ${left} active\n` +
    `  next: start another node, or take it back: pyralog cluster undrain ${node}`
  );
}

export async function drain(
  target: ClusterTarget,
  format: Format,
  kind: "drain" | "undrain",
  node: string,
): Promise<void> {
  await change(target, format, "POST", `${numberOf(node)}/${kind}`);
}

export async function remove(
  target: ClusterTarget,
  format: Format,
  node: string,
  { force = false, yes = false }: { readonly force?: boolean; readonly yes?: boolean },
): Promise<void> {
  if (force) await confirm(`Forget node ${numberOf(node)}, and all records that only it has?`, yes);
  await change(target, format, "DELETE", `${numberOf(node)}${force ? "?force=true" : ""}`);
}

function numberOf(node: string): string {
  if (/^\d+$/.test(node)) return node;
  throw usageError(`"${node}" is no node`, "pyralog cluster");
}

async function change(
  target: ClusterTarget,
  format: Format,
  method: string,
  what: string,
): Promise<void> {
  const address = await addressOf(target);
  await ask(target, address, `/v1/nodes/${what}`, { method, next: "see them: pyralog cluster" });
  await showNodes(target, address, format);
}

export async function explain(target: ClusterTarget, format: Format, place: string): Promise<void> {
  const [, topic = "", partition = "", offset = ""] = /^(.+)\/(\d+)@(\d+)$/.exec(place) ?? [];
  if (topic === "")
    throw usageError(`"${place}" is no place of a record`, "pyralog explain orders/0@42");
  const records = `/v1/topics/${encodeURIComponent(topic)}/partitions/${partition}/records`;
  const copies = await ask<RecordPlacement>(
    target,
    await addressOf(target),
    `${records}/${offset}/copies`,
    {
      next: `see what there is: pyralog topic list · pyralog topic describe ${topic}`,
    },
  );
  const { firstOffset, lastOffset, copyset, copysetCount } = copies;
  const durable = `committed with ${copies.writeQuorum} of ${copies.nodes.length} copies durable`;
  await showOne(format, copies, [
    ["copies on nodes", copies.nodes.join(", ")],
    ["strategy", copies.strategy],
    ["write quorum", durable],
    ["epoch", `${copies.epoch}, led by node ${copies.epochLeader}`],
    ["batch", `offsets ${firstOffset} to ${lastOffset}`],
    ["row", `${copyset + 1} of ${copysetCount}, chosen by offset ${firstOffset}`],
  ]);
}
