// `pyralog dev`: runs a local development cluster, one process per node, until Ctrl-C. Its nodes
// can be killed, paused and restarted from another terminal.

import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type ClusterFlags,
  type ClusterOptions,
  parseClusterFlags,
  writeCertificates,
} from "./cluster_options.ts";
import { serveControl } from "./control.ts";
import { clean, DevNodes } from "./nodes.ts";
import { assignPorts } from "./ports.ts";
import { serveProxy } from "./proxy.ts";
import { sendControl, devDirectory, directoryError, loginPath } from "./control_client.ts";
import { followWarnings } from "./warnings.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import type { CredentialOptions } from "../credentials.ts";
import { milliseconds } from "../format.ts";
import { confirm, colorize, printMessage } from "../terminal.ts";

const logIntervalMs = 500;
/** How long to wait for a node that does not join, such as one that was removed. */
const joinTimeoutMs = 10_000;
/** The smallest cluster that survives a failure. */
const demoNodeCount = 3;
/** How long the demo's clients get to flush and leave their groups. */
const demoStopMs = 2000;

export interface DevOptions extends ClusterFlags {
  readonly dir: string;
  readonly fresh?: boolean;
  readonly demo?: boolean;
}

/** `command` is the command line that runs this program. */
export async function dev(
  command: readonly string[],
  version: string,
  { dir, fresh, demo, ...flags }: DevOptions,
): Promise<void> {
  const options = await parseClusterFlags(flags);
  if (demo && (options.hasTls || flags.user.length + flags.acl.length > 0))
    throw usageError("--demo cannot be combined with --tls, --user or --acl");
  if ((await sendControl(dir, "status")) !== null) {
    const next = "inspect it: pyralog dev status · stop it: pyralog dev stop";
    throw new CommandError(CommandExit.failed, `a dev cluster is already running in ${dir}`, next);
  }
  const startMs = performance.now();
  const isNew = fresh || !existsSync(join(dir, "dev.json"));
  const defaultCount = demo && isNew ? demoNodeCount : null;
  const count = options.count ?? defaultCount;
  const nodes = await openNodes(dir, fresh ?? false, command, { ...options, count });
  await writeCertificates(dir, options);
  const { promise: stopped, resolve: stop, reject: fail } = Promise.withResolvers<void>();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(signal, () => stop());
  const control = serveControl(dir, nodes, stop);
  const proxy = await serveProxy(nodes);
  let demoDone: Promise<void> | null = null;
  const shutdown = new AbortController();
  let isReady = false;
  nodes.onUnexpectedExit = (node, message) => {
    if (isReady) return printMessage(`node ${node} ${message}\n  next: pyralog dev start ${node}`);
    fail(new CommandError(CommandExit.failed, `node ${node} ${message}`));
  };
  const warningTimer = printWarnings(nodes);
  try {
    for (const { node } of nodes.ports) nodes.start(node);
    const unreadyNodes = await Promise.race([stopped, awaitNodes(nodes)]);
    if (unreadyNodes === undefined) return;
    await nodes.setUp(options.setup);
    saveLogin(nodes);
    isReady = true;
    printBanner(nodes, proxy.url.origin, version, performance.now() - startMs);
    for (const node of unreadyNodes)
      printMessage(`  node ${node} has not joined: see ${nodes.directory}/node-${node}.log`);
    if (demo) {
      const { runDemo } = await import("./demo.ts");
      printMessage("  the demo is running: open the console and kill a node");
      demoDone = runDemo(nodes.bootstrap.split(","), proxy.url.origin, shutdown.signal);
    }
    await stopped;
  } finally {
    isReady = true;
    clearInterval(warningTimer);
    shutdown.abort();
    await Promise.race([demoDone, sleep(demoStopMs, undefined, { ref: false })]);
    await proxy.stop(true);
    await nodes.stopAll();
    await control.stop();
  }
  // If the cluster was down, the demo's clients are still retrying.
  if (demo) process.exit(0);
}

function printWarnings(nodes: DevNodes): Timer {
  const logs = nodes.view().map(({ node, log }) => ({ node, take: followWarnings(log) }));
  return setInterval(() => {
    for (const { node, take } of logs)
      for (const warning of take()) printMessage(`node ${node}: ${warning}`);
  }, logIntervalMs);
}

async function openNodes(
  dir: string,
  fresh: boolean,
  command: readonly string[],
  options: ClusterOptions,
): Promise<DevNodes> {
  try {
    if (fresh) clean(dir);
    const { ports, notices } = await assignPorts(dir, options);
    for (const message of notices) printMessage(`pyralog: ${message}`);
    return new DevNodes(dir, command, options, { ports, env: process.env });
  } catch (error) {
    throw directoryError(dir, error);
  }
}

/** Deletes the data of a stopped dev cluster. */
export async function wipe(
  dir: string,
  { yes = false }: { readonly yes?: boolean },
): Promise<void> {
  if ((await sendControl(dir, "status")) !== null)
    throw new CommandError(
      CommandExit.failed,
      `a dev cluster is running in ${dir}`,
      "pyralog dev stop",
    );
  await confirm(`Delete all records of the cluster in ${dir}?`, yes);
  clean(dir);
  printMessage(`deleted the dev cluster in ${dir}`);
}

/**
 * Waits for the nodes to start. Returns those still not ready `joinTimeoutMs` after the first one.
 */
async function awaitNodes(nodes: DevNodes): Promise<readonly number[]> {
  const unreadyNodes = new Set(nodes.ports.map(({ node }) => node));
  const all = nodes.ports.map(({ node }) =>
    nodes.awaitReady(node).then(() => unreadyNodes.delete(node)),
  );
  await Promise.any(all).catch(({ errors }: AggregateError) => {
    throw errors[0];
  });
  await Promise.race([Promise.allSettled(all), sleep(joinTimeoutMs, undefined, { ref: false })]);
  return [...unreadyNodes];
}

/** Lets the commands that find this cluster log in as `admin`, or else as the first user. */
function saveLogin({ directory, logins, mechanism = "", caFile }: DevNodes): void {
  const login = logins.find(({ name }) => name === "admin") ?? logins[0];
  const passwordFile = resolve(directory, "dev-password");
  if (login !== undefined) writeFileSync(passwordFile, login.password, { mode: 0o600 });
  const saved: CredentialOptions = {
    ...(caFile !== null && { tlsCa: caFile }),
    ...(login && { username: login.name, passwordFile, saslMechanism: mechanism }),
  };
  if (Object.keys(saved).length === 0) rmSync(loginPath(directory), { force: true });
  else writeFileSync(loginPath(directory), JSON.stringify(saved));
}

function printBanner(nodes: DevNodes, proxyUrl: string, version: string, ms: number): void {
  const views = nodes.view();
  const [first] = views;
  const { security, caFile, forContainers } = nodes;
  const isOpen = security.protocol === "PLAINTEXT";
  const count = views.length;
  const what = count === 1 ? "1 node" : `${count} nodes`;
  printMessage(
    `  Pyralog ${version} · dev · ${what} · data in ${nodes.directory} (kept; --fresh to clear)\n`,
  );
  if (count === 1) {
    printMessage(`  Kafka     ${first?.kafka}        any Kafka client${isOpen ? ", no auth" : ""}`);
    printMessage(`  HTTP      ${first?.http}/v1`);
    printMessage(`  API docs  ${first?.http}/docs`);
  }
  for (const { node, kafka, http, pid } of count === 1 ? [] : views)
    printMessage(
      `  node ${node}  Kafka ${kafka}  HTTP ${http}  pid ${pid}  ${colorize("green", "●")}`,
    );
  printMessage(`  Console   ${proxyUrl}/console`);
  if (!isOpen)
    printMessage(`  Security  ${[security.protocol, ...security.mechanisms].join(", ")}`);
  if (caFile !== null) printMessage(`  CA        ${caFile}`);
  if (forContainers !== null)
    printMessage(
      `  In containers: Kafka ${forContainers.bootstrap}  registry ${forContainers.registry}`,
    );
  if (nodes.directory === devDirectory)
    printMessage("\n  commands run in this directory use this cluster; elsewhere, set:");
  else printMessage("\n  to use this cluster in other commands, set:");
  printMessage(`    export PYRALOG_BOOTSTRAP=${nodes.bootstrap}`);
  printMessage(`    export PYRALOG_HTTP=${nodes.http}`);
  printMessage(
    `  ready in ${milliseconds(ms)} ms · press Ctrl-C to stop · try:  pyralog dev kill ${count}`,
  );
}
