// `pyralog test-cluster`: a temporary cluster that belongs to a test process. The packages for npm,
// PyPI and Maven are thin wrappers around it (ADR 93).
//
// It prints one line when it is ready, and one for each command on standard input. A line is either
// `ok` or `error`, followed by tab-separated fields. The kernel closes the input however the test
// process ends, and the cluster then deletes itself.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { CommandError, CommandExit } from "../command_error.ts";
import { type ClusterFlags, parseClusterFlags, writeCertificates } from "./cluster_options.ts";
import { DevNodes } from "./nodes.ts";
import {
  containerPortOffsets,
  isFree,
  type NodePorts,
  requireFixedPorts,
  tryListen,
} from "./ports.ts";
import { TestCommands } from "./test_commands.ts";

/** Below the ports that Linux and macOS give to outgoing connections. */
const firstPort = 12_000;
const portBlocks = 300;
const portsPerBlock = 64;

/** On Windows, a virus scanner may have a file open for a moment. */
const removeRetries = 5;

const testSettings = [
  "storage.segment_max_size=33554432",
  // The data does not outlive the test, and the disks of CI machines are slow to sync.
  "replication.durability=os",
  // A starved node must not pass for a failed one. A killed node is still noticed at once.
  "raft.heartbeat_interval_ms=400",
  "raft.election_timeout_ms=2000",
  "kafka.group_initial_rebalance_delay_ms=0",
  "kafka.group_consumer_assignment_interval_ms=0",
  "kafka.group_consumer_min_heartbeat_interval_ms=100",
  "kafka.group_consumer_heartbeat_interval_ms=200",
  "kafka.group_share_min_heartbeat_interval_ms=100",
  "kafka.group_share_heartbeat_interval_ms=200",
  "kafka.offsets_topic_num_partitions=3",
  "kafka.transaction_state_log_num_partitions=3",
];

/**
 * Takes a block of ports. Listening on its first port keeps other test clusters out of the block,
 * also before the nodes have started and while one is down.
 */
async function reservePorts(
  count: number,
  fixedPort: number | null,
): Promise<readonly NodePorts[]> {
  const start = Math.floor(Math.random() * portBlocks);
  for (let i = 0; i < portBlocks; i += 1) {
    const base = firstPort + ((start + i) % portBlocks) * portsPerBlock;
    if (fixedPort !== null && Math.abs(fixedPort - base) < portsPerBlock) continue;
    const reservation = tryListen(base);
    if (reservation === null) continue;
    const nodes = Array.from({ length: count }, (_, at) => {
      // The upper half of the block has each node's HTTP, peer and replication port.
      const http = base + portsPerBlock / 2 + at * 3;
      return { node: at + 1, kafka: base + 1 + at, http, peer: count === 1 ? 0 : http + 1 };
    });
    const ports = nodes.flatMap(({ kafka, http }) => [
      ...[0, ...Object.values(containerPortOffsets)].map((offset) => kafka + offset),
      ...[http, http + 1, http + 2],
    ]);
    if (!(await Promise.all(ports.map(isFree))).includes(false))
      return nodes.map((each, at) =>
        fixedPort === null ? each : { ...each, kafka: fixedPort + at },
      );
    reservation.stop(true);
  }
  const lastPort = firstPort + portBlocks * portsPerBlock;
  throw new Error(`no block of ports is free between ${firstPort} and ${lastPort}`);
}

function respond(...fields: readonly string[]): void {
  console.log(fields.map((field) => field.replace(/[\t\r\n]+/g, " ")).join("\t"));
}

function respondError(error: unknown): void {
  const next = error instanceof CommandError && error.next !== null ? `; ${error.next}` : "";
  respond("error", error instanceof Error ? error.message + next : String(error));
}

function respondReady(nodes: DevNodes): void {
  const { bootstrap, http, directory, caFile, forContainers } = nodes;
  const registry = nodes.view().map((each) => `${each.http}/registry`);
  const optional = [caFile, forContainers?.bootstrap, forContainers?.registry];
  respond(
    "ok",
    bootstrap,
    http,
    registry.join(","),
    directory,
    ...optional.map((each) => each ?? ""),
  );
}

/** `command` is the command line that runs this program. */
export async function testCluster(command: readonly string[], flags: ClusterFlags): Promise<never> {
  const cleanUps: (() => unknown)[] = [];
  let exiting: Promise<never> | undefined;
  const exit = (code: number): Promise<never> =>
    (exiting ??= (async () => {
      for (const cleanUp of cleanUps.toReversed()) await cleanUp();
      process.exit(code);
    })());
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.on(signal, () => void exit(0));
  // The test process may be gone before a response is written.
  process.stdout.on("error", () => void exit(0));
  const input = createInterface({ input: process.stdin });
  const lines = input[Symbol.asyncIterator]();
  // Closing the input also interrupts a startup or a command that is waiting.
  input.on("close", () => void exit(0));
  try {
    const options = await parseClusterFlags(flags);
    const ports = await reservePorts(options.count ?? 1, options.port);
    await requireFixedPorts(ports, options);
    const directory = mkdtempSync(join(tmpdir(), "pyralog-test-"));
    cleanUps.push(() =>
      rmSync(directory, { recursive: true, force: true, maxRetries: removeRetries }),
    );
    const settings = [...testSettings, ...options.settings];
    // The variables of a developer's shell may name a real cluster or bucket.
    const env = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => !name.startsWith("PYRALOG_")),
    );
    const nodes = new DevNodes(directory, command, { ...options, settings }, { ports, env });
    cleanUps.push(() => Promise.all(ports.map(({ node }) => nodes.kill(node))));
    await writeCertificates(directory, options);
    for (const { node } of ports) nodes.start(node);
    await nodes.awaitCluster();
    await nodes.setUp(options.setup);
    nodes.onUnexpectedExit = (node, message) => console.error(`pyralog: node ${node} ${message}`);
    respondReady(nodes);
    const commands = new TestCommands(nodes);
    for await (const line of lines)
      if (exiting === undefined)
        await commands.execute(line).then((fields) => respond("ok", ...fields), respondError);
    return await exit(0);
  } catch (error) {
    if (exiting === undefined) respondError(error);
    return exit(CommandExit.failed);
  }
}
