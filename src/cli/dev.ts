// `pyralog dev`: a cluster on this machine to try things with, one process per node, held until
// Ctrl-C. Another terminal can kill, pause and start its nodes.

import { existsSync, rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../client/client.ts";
import { serveControl } from "./dev_control.ts";
import { clean, DevNodes, nodesMax } from "./dev_nodes.ts";
import { ask, devFolder, folderError, socketOf } from "./dev_socket.ts";
import { CommandError, CommandExit, usageError } from "./failure.ts";
import { milliseconds } from "./format.ts";
import { confirm, paint, talk } from "./terminal.ts";

const readyMsMax = 60_000;
const lookMs = 10;
/** So long the others wait for a node that does not join, as one that was removed. */
const lateMsMax = 10_000;

export interface DevOptions {
  readonly dir: string;
  readonly nodes?: string;
  readonly fresh?: boolean;
}

/** `command` starts this program again. */
export async function dev(
  command: readonly string[],
  version: string,
  { dir, nodes: text, fresh }: DevOptions,
): Promise<void> {
  if (text !== undefined && !(Number(text) >= 1 && Number(text) <= nodesMax))
    throw usageError(`--nodes takes 1 to ${nodesMax}, not "${text}"`);
  if ((await ask(dir, "status")) !== null) {
    const next = "see it: pyralog dev status · end it: pyralog dev stop";
    throw new CommandError(CommandExit.failed, `a cluster runs in ${dir} already`, next);
  }
  const startMs = performance.now();
  const count = text === undefined ? null : Number(text);
  const nodes = nodesIn(dir, fresh ?? false, command, count);
  for (const words of nodes.moved) talk(`pyralog: ${words}`);
  const { promise: over, resolve: stop, reject: fail } = Promise.withResolvers<void>();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(signal, () => stop());
  // One that was killed has left it.
  if (existsSync(socketOf(dir))) rmSync(socketOf(dir));
  const control = serveControl(dir, nodes, stop);
  const ending = new AbortController();
  let isReady = false;
  nodes.ended = (node, words) => {
    if (isReady) return talk(`node ${node} ${words}\n  next: pyralog dev start ${node}`);
    fail(new CommandError(CommandExit.failed, `node ${node} ${words}`));
  };
  try {
    for (const { node } of nodes.made) nodes.start(node);
    const late = await Promise.race([over, lateNodes(nodes, ending.signal)]);
    if (late === undefined) return;
    isReady = true;
    greet(nodes, version, performance.now() - startMs);
    for (const node of late)
      talk(`  node ${node} has not joined: ${nodes.folder}/node-${node}.log says why`);
    await over;
  } finally {
    isReady = true;
    ending.abort();
    await nodes.stopAll();
    await control.stop();
    rmSync(socketOf(dir), { force: true });
  }
}

function nodesIn(
  dir: string,
  fresh: boolean,
  command: readonly string[],
  count: number | null,
): DevNodes {
  try {
    if (fresh) clean(dir);
    return new DevNodes(dir, command, count);
  } catch (error) {
    throw folderError(dir, error);
  }
}

/** Deletes everything of a cluster that does not run. */
export async function wipe(
  dir: string,
  { yes = false }: { readonly yes?: boolean },
): Promise<void> {
  if ((await ask(dir, "status")) !== null)
    throw new CommandError(CommandExit.failed, `a cluster runs in ${dir}`, "pyralog dev stop");
  await confirm(`Delete all records of the cluster in ${dir}?`, yes);
  clean(dir);
  talk(`${dir} is empty`);
}

/** Nodes that are not ready some time after the first one is. */
async function lateNodes({ made }: DevNodes, ending: AbortSignal): Promise<readonly number[]> {
  const late = new Set(made.map(({ node }) => node));
  const all = made.map(({ node, kafka }) => ready(kafka, ending).then(() => late.delete(node)));
  await Promise.any(all).catch(({ errors }: AggregateError) => {
    throw errors[0];
  });
  await Promise.race([Promise.allSettled(all), sleep(lateMsMax, undefined, { ref: false })]);
  return [...late];
}

async function ready(port: number, ending: AbortSignal): Promise<void> {
  const deadline = performance.now() + readyMsMax;
  const bootstrap = [`127.0.0.1:${port}`];
  for (;;) {
    const client = new Client({ bootstrap, connectTimeoutMs: 1000, retryMs: 0 });
    try {
      await client.admin.cluster();
      return;
    } catch (error) {
      if (ending.aborted || performance.now() > deadline) throw error;
      await Bun.sleep(lookMs);
    } finally {
      await client.close();
    }
  }
}

function greet(nodes: DevNodes, version: string, ms: number): void {
  const views = nodes.view();
  const [first] = views;
  const count = views.length;
  const what = count === 1 ? "1 node" : `${count} nodes`;
  talk(`  Pyralog ${version} · dev · ${what} · data in ${nodes.folder} (kept; --fresh to clear)\n`);
  if (count === 1) {
    talk(`  Kafka     ${first?.kafka}        any Kafka client, no auth`);
    talk(`  HTTP      ${first?.http}/v1`);
    talk(`  API docs  ${first?.http}/docs`);
  }
  for (const { node, kafka, http, pid } of count === 1 ? [] : views)
    talk(`  node ${node}  Kafka ${kafka}  HTTP ${http}  pid ${pid}  ${paint("green", "●")}`);
  if (nodes.folder === devFolder) talk("\n  other commands in this folder find it; elsewhere:");
  else talk("\n  for the other commands:");
  talk(`    export PYRALOG_BOOTSTRAP=${nodes.bootstrap}`);
  talk(`    export PYRALOG_HTTP=${nodes.http}`);
  talk(
    `  ready in ${milliseconds(ms)} ms · press Ctrl-C to stop · try:  pyralog dev kill ${count}`,
  );
}
