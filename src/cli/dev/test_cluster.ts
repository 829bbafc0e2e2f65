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
import { Client } from "../../client/client.ts";
import { CommandError, CommandExit } from "../command_error.ts";
import { act, actions } from "./control.ts";
import { awaitReady } from "./dev.ts";
import { DevNodes, isFree, type NodePorts, nodesMax, tryListen } from "./nodes.ts";

/** Below the ports that Linux and macOS give to outgoing connections. */
const firstPort = 12_000;
const portBlocks = 600;
const portsPerBlock = 32;
/** Kafka, HTTP, peer and replication. */
const portsPerNode = 4;
const requestTimeoutMs = 60_000;
const ownedSetting = /^server\.(node_id|data_dir|(bind|advertised|http|peer)_addr)=/;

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
  "kafka.offsets_topic_num_partitions=3",
  "kafka.transaction_state_log_num_partitions=3",
];

/**
 * Takes a block of ports. Listening on its first port keeps other test clusters out of the block,
 * also before the nodes have started and while one is down.
 */
function reservePorts(count: number): readonly NodePorts[] {
  const start = Math.floor(Math.random() * portBlocks);
  for (let i = 0; i < portBlocks; i += 1) {
    const base = firstPort + ((start + i) % portBlocks) * portsPerBlock;
    const reservation = tryListen(base);
    if (reservation === null) continue;
    const ports = Array.from({ length: count * portsPerNode }, (_, at) => base + 1 + at);
    if (ports.every(isFree))
      return Array.from({ length: count }, (_, at) => {
        const kafka = base + 1 + at * portsPerNode;
        return { node: at + 1, kafka, http: kafka + 1, peer: count === 1 ? 0 : kafka + 2 };
      });
    reservation.stop(true);
  }
  const lastPort = firstPort + portBlocks * portsPerBlock;
  throw new Error(`no block of ports is free between ${firstPort} and ${lastPort}`);
}

function respond(...fields: readonly string[]): void {
  console.log(fields.map((field) => field.replace(/\s+/g, " ")).join("\t"));
}

function respondError(error: unknown): void {
  respond("error", error instanceof Error ? error.message : String(error));
}

class TestCluster {
  readonly nodes: DevNodes;
  /** Rejects when a node next exits by itself. */
  #exit = Promise.withResolvers<never>();

  constructor(nodes: DevNodes) {
    this.nodes = nodes;
    nodes.onUnexpectedExit = (node, message) => {
      const error = new Error(`node ${node} ${message}`);
      console.error(`pyralog: ${error.message}`);
      this.#exit.promise.catch(() => {});
      this.#exit.reject(error);
      this.#exit = Promise.withResolvers();
    };
  }

  /** Waits until the nodes accept clients, and every running node lists the others. */
  async awaitNodes(): Promise<void> {
    const running = this.nodes.view().filter(({ state }) => state === "running");
    // Without a majority no node becomes ready, until the test starts another one.
    if (running.length * 2 <= this.nodes.ports.length) return;
    const ready = running.map(async ({ node, kafka }) => {
      await awaitReady(kafka, AbortSignal.timeout(requestTimeoutMs), (brokers) =>
        running.every((each) => brokers.includes(each.node)),
      ).catch((error: unknown) => {
        throw new Error(`node ${node} did not become ready: ${String(error)}`);
      });
    });
    await Promise.race([Promise.all(ready), this.#exit.promise]);
  }

  /** `create-topic NAME PARTITIONS [CONFIG=VALUE]...`, or an action and a node, as in `kill 2`. */
  async execute(line: string): Promise<void> {
    const [verb, ...words] = line.split(line.includes("\t") ? "\t" : " ");
    if (verb === "create-topic") return this.#createTopic(words);
    const action = actions.find((each) => each === verb);
    if (action === undefined)
      throw new Error(`unknown command "${verb}"; use create-topic, ${actions.join(", ")}`);
    const problem = await act(this.nodes, action, Number(words[0]));
    if (problem !== null) throw new Error(problem);
    if (action === "start" || action === "resume") await this.awaitNodes();
  }

  async #createTopic([name = "", count = "1", ...pairs]: readonly string[]): Promise<void> {
    if (!/^[1-9]\d{0,5}$/.test(count)) throw new Error(`invalid partition count "${count}"`);
    const configs = Object.fromEntries(
      pairs.map((pair) => [pair.replace(/=.*/, ""), pair.replace(/^[^=]*=?/, "")]),
    );
    const running = this.nodes.view().filter(({ state }) => state === "running");
    if (running.length === 0) throw new Error(`no node is running to create topic ${name}`);
    for (const [i, { kafka }] of running.entries()) {
      await using client = new Client({ bootstrap: [kafka], retryMs: requestTimeoutMs });
      if (i > 0) await client.admin.waitForTopic(name);
      else await client.admin.createTopic({ name, partitions: Number(count), configs });
    }
  }
}

/** `command` is the command line that runs this program. */
export async function testCluster(
  command: readonly string[],
  options: { readonly nodes: string; readonly set: readonly string[] },
): Promise<never> {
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
    const count = Number(options.nodes);
    if (!Number.isInteger(count) || count < 1 || count > nodesMax)
      throw new CommandError(CommandExit.usage, `a test cluster has 1 to ${nodesMax} nodes`);
    const owned = options.set.find((each) => ownedSetting.test(each));
    if (owned !== undefined)
      throw new CommandError(
        CommandExit.usage,
        `a test cluster chooses its addresses and directory; remove ${owned}`,
      );
    const ports = reservePorts(count);
    const directory = mkdtempSync(join(tmpdir(), "pyralog-test-"));
    cleanUps.push(() => rmSync(directory, { recursive: true, force: true }));
    const settings = [...testSettings, ...options.set];
    // The variables of a developer's shell may name a real cluster or bucket.
    const env = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => !name.startsWith("PYRALOG_")),
    );
    const nodes = new DevNodes(directory, command, count, { ports, settings, env });
    cleanUps.push(() => Promise.all(ports.map(({ node }) => nodes.kill(node))));
    const cluster = new TestCluster(nodes);
    for (const { node } of ports) nodes.start(node);
    await cluster.awaitNodes();
    const registry = nodes.view().map(({ http }) => `${http}/registry`);
    respond("ok", nodes.bootstrap, nodes.http, registry.join(","), directory);
    for await (const line of lines)
      if (exiting === undefined)
        await cluster.execute(line).then(() => respond("ok"), respondError);
    return await exit(0);
  } catch (error) {
    if (exiting === undefined) respondError(error);
    return exit(CommandExit.failed);
  }
}
