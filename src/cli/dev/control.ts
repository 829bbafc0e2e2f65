// Both ends of subcommands such as `pyralog dev kill 2`, which send requests to the running
// `pyralog dev` over HTTP. A file in the cluster's directory has the URL.

import { rmSync, writeFileSync } from "node:fs";
import type { ControlResponse, NodeView } from "../../contracts/operations/dev_cluster.ts";
import { type Client, KafkaError, UnreachableError } from "../../client/client.ts";
import { withClient } from "../connect.ts";
import { act, type Action, actions, type DevNodes } from "./nodes.ts";
import { type ControlAddress, controlPath, savedLogin, sendControl } from "./control_client.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import { milliseconds } from "../format.ts";
import { type Format, colorize, show, printMessage } from "../terminal.ts";

const failoverMsMax = 15_000;
const pollIntervalMs = 20;

/** Serves the subcommands. `stop` shuts down the whole cluster. */
export function serveControl(
  directory: string,
  nodes: DevNodes,
  stop: () => void,
): { stop(): Promise<void> } {
  const prefix = `/${crypto.randomUUID()}`;
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    // Stopping a node can take longer than the default.
    idleTimeout: 0,
    fetch: (request) => {
      const pathname = URL.parse(request.url)?.pathname ?? "";
      if (!pathname.startsWith(prefix)) return new Response(null, { status: 404 });
      if (pathname === `${prefix}/stop`) stop();
      return handleControl(nodes, pathname.slice(prefix.length));
    },
  });
  const address: ControlAddress = { pid: process.pid, url: server.url.origin + prefix };
  writeFileSync(controlPath(directory), JSON.stringify(address), { mode: 0o600 });
  return {
    async stop() {
      await server.stop();
      rmSync(controlPath(directory), { force: true });
    },
  };
}

/** Executes a path such as `/kill/2` or `/partition/1/2,3`. The body is a `ControlResponse`. */
export async function handleControl(nodes: DevNodes, path: string): Promise<Response> {
  const [, name, node, others] = path.split("/");
  if (name === "heal") nodes.heal();
  if (name === "partition") nodes.partition(Number(node), (others ?? "").split(",").map(Number));
  const action = actions.find((each) => each === name);
  const problem = action && node ? await act(nodes, action, Number(node)) : null;
  return Response.json({ nodes: nodes.view(), problem });
}

async function requireControl(directory: string, path: string): Promise<ControlResponse> {
  const reply = await sendControl(directory, path);
  if (reply === null) {
    const message = `no dev cluster is running in ${directory}`;
    throw new CommandError(CommandExit.notFound, message, "start one: pyralog dev");
  }
  if (reply.problem !== null)
    throw new CommandError(CommandExit.failed, reply.problem, "pyralog dev status");
  return reply;
}

export async function status(directory: string, format: Format): Promise<void> {
  const { nodes } = await requireControl(directory, "status");
  await show(format, nodes, nodes, [
    { header: "NODE", value: ({ node }) => node },
    {
      header: "STATE",
      value: ({ state, isolatedFrom }) =>
        isolatedFrom.length > 0 && state === "running"
          ? colorize("yellow", `isolated from ${isolatedFrom.join(", ")}`)
          : colorize(
              state === "running" ? "green" : "yellow",
              state === "killed" ? "offline" : state,
            ),
    },
    { header: "KAFKA", value: ({ kafka }) => kafka },
    { header: "HTTP", value: ({ http }) => http },
    { header: "PID", value: ({ pid }) => pid ?? "" },
    { header: "LOG", value: ({ log }) => log, wide: true },
  ]);
}

function parseNodeId(text: string): number {
  if (/^[1-9]$/.test(text)) return Number(text);
  throw usageError(`invalid node id "${text}"; ids start at 1`);
}

export async function partition(directory: string, text: string, from?: string): Promise<void> {
  const node = parseNodeId(text);
  const { nodes } = await requireControl(directory, "status");
  const ids = nodes.map((each) => each.node);
  const others = from?.split(",").map(parseNodeId) ?? ids.filter((each) => each !== node);
  const unknown = [node, ...others].find((each) => !ids.includes(each));
  if (unknown !== undefined)
    throw new CommandError(
      CommandExit.notFound,
      `node ${unknown} does not exist`,
      "pyralog dev status",
    );
  if (others.includes(node))
    throw usageError(`node ${node} cannot be isolated from itself`, "list other nodes: --from 1,2");
  if (others.length === 0)
    throw usageError("a network partition needs at least two nodes", "pyralog dev --nodes 3");
  const done = `isolated from ${others.join(" and ")}`;
  const undo = "pyralog dev heal";
  const act = (): Promise<ControlResponse> =>
    requireControl(directory, `partition/${node}/${others.join(",")}`);
  if (others.length === ids.length - 1)
    return runAndAwaitFailover(directory, nodes, node, done, undo, act);
  // After a partial partition the node may keep its leaderships, so there is no failover to wait
  // for.
  await act();
  printMessage(`node ${node} is ${done}\n  undo it: ${undo}`);
}

export async function heal(directory: string): Promise<void> {
  await requireControl(directory, "heal");
  printMessage("network restored between all nodes");
}

const pastTense: Readonly<Record<Action, string>> = {
  kill: "killed",
  start: "started",
  pause: "paused",
  resume: "resumed",
  stop: "stopped",
};

export async function runAction(
  directory: string,
  verb: Action,
  text: string | undefined,
): Promise<void> {
  if (text === undefined) {
    if (verb !== "stop") throw usageError(`missing node id, for example: pyralog dev ${verb} 1`);
    await requireControl(directory, "stop");
    return printMessage("stopping all nodes");
  }
  const node = parseNodeId(text);
  const act = (): Promise<ControlResponse> => requireControl(directory, `${verb}/${node}`);
  if (verb === "start" || verb === "resume") {
    await act();
    return printMessage(`node ${node} is ${pastTense[verb]}`);
  }
  const { nodes } = await requireControl(directory, "status");
  const undo = `pyralog dev ${verb === "pause" ? "resume" : "start"} ${node}`;
  await runAndAwaitFailover(directory, nodes, node, pastTense[verb], undo, act);
}

/** Runs the action, then waits until the node's partitions have new leaders. */
async function runAndAwaitFailover(
  directory: string,
  nodes: readonly NodeView[],
  node: number,
  done: string,
  undo: string,
  act: () => Promise<ControlResponse>,
): Promise<void> {
  const others = nodes.filter((each) => each.node !== node && each.state === "running");
  const next = `\n  undo it: ${undo}`;
  if (others.length === 0) {
    await act();
    return printMessage(`node ${node} is ${done}${next}`);
  }
  const bootstrap = others.map(({ kafka }) => kafka).join(",");
  await withClient({ bootstrap, ...savedLogin(directory) }, async (client) => {
    const led = await countLedPartitions(client, node).catch(nullIfUnreachable);
    await act();
    if (led === null)
      return printMessage(`node ${node} is ${done}. The other nodes are not responding${next}`);
    const startMs = performance.now();
    let left = led;
    while (left > 0 && performance.now() - startMs < failoverMsMax) {
      await Bun.sleep(pollIntervalMs);
      left = await countLedPartitions(client, node);
    }
    const ms = milliseconds(performance.now() - startMs);
    const moved = led - left;
    const progress =
      moved === 1 ? "1 partition has a new leader" : `${moved} partitions have new leaders`;
    const message = left > 0 ? `${progress}, ${left} still waiting` : `${progress} after ${ms} ms`;
    printMessage(`node ${node} is ${done}. ${led > 0 ? message : "It led no partition"}${next}`);
  });
}

/** The action goes ahead even if the cluster cannot be queried first. */
function nullIfUnreachable(error: unknown): null {
  if (error instanceof UnreachableError || error instanceof KafkaError) return null;
  throw error;
}

/** Counts the partitions that the node leads, plus leaderless ones. */
async function countLedPartitions(client: Client, node: number): Promise<number> {
  const { topics } = await client.admin.cluster();
  return topics
    .flatMap(({ partitions }) => partitions)
    .filter(({ leader }) => leader === node || leader < 0).length;
}
