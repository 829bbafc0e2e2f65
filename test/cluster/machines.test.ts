// Several nodes on each machine, as real processes (ADR 94). `bun run chaos machines` loses machines.

import { afterEach, expect, setDefaultTimeout, test } from "bun:test";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { Child, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { raftTimeoutsEnv } from "../harness/servers/cluster.ts";
import { nodeCommand } from "../harness/servers/pyralog.ts";
import { until } from "../harness/until.ts";

setDefaultTimeout(300_000);

const machines: Machine[] = [];
afterEach(async () => {
  for (const machine of machines.splice(0)) await machine.dispose();
});

/** Uses the default ports on a loopback address that no other test process has. */
class Machine {
  readonly folder = scratchDir("machine");
  readonly host =
    `127.${64 + (process.pid >> 16)}.${(process.pid >> 8) & 255}.${process.pid & 255}`;
  readonly #id: number;
  readonly #settings: readonly string[];
  #starts = 0;
  #child: Child | null = null;

  constructor(id: number, settings: readonly string[] = []) {
    this.#id = id;
    this.#settings = settings;
    machines.push(this);
  }

  get child(): Child {
    if (this.#child === null) throw new Error("the machine was not started");
    return this.#child;
  }

  address(port: number): string {
    return `${this.host}:${port + 10_000 + 100 * this.#id}`;
  }

  launch(nodes: number, ...settings: readonly string[]): void {
    const all = [
      ...[
        `server.node_id=${this.#id}`,
        `server.nodes=${nodes}`,
        `server.data_dir=${this.folder}/data`,
      ],
      ...[`server.bind_addr=${this.address(1000)}`, `server.http_addr=${this.address(2000)}`],
      ...["storage.segment_max_size=16777216", "server.memory_limit=3GB"],
      ...this.#settings,
      ...settings,
    ];
    this.#child = new Child({
      command: [...nodeCommand(), ...all.flatMap((each) => ["--set", each])],
      env: raftTimeoutsEnv,
      logPath: join(this.folder, `${++this.#starts}.log`),
    });
  }

  async get(path: string): Promise<string> {
    const response = await fetch(`http://${this.address(2000)}${path}`).catch(() => null);
    return (await response?.text()) ?? "";
  }

  ready(): Promise<void> {
    return until(`machine ${this.#id} is ready`, async () => {
      if (!this.child.running) throw new Error(this.child.log());
      return (await this.get("/readyz")) === '{"status":"ready"}';
    });
  }

  /** Runs a command that must succeed. */
  async run(command: string, input = ""): Promise<string> {
    const env = { PYRALOG_BOOTSTRAP: this.address(1000), PYRALOG_HTTP: this.address(2000) };
    const { code, out, err } = await cli(command.split(" "), { env, input });
    if (code !== 0) throw new Error(`${command}: ${err}`);
    return out;
  }

  async nodes(): Promise<{ node: number; machine: number; state: string; replicaCount: number }[]> {
    return JSON.parse(await this.get("/v1/nodes")).items;
  }

  /** The process ID of each start of a node, oldest first. */
  pidsOf(node: number): number[] {
    const starts = this.child.log().matchAll(new RegExp(`"node":${node},"pid":(\\d+)`, "g"));
    return Array.from(starts, ([, pid]) => Number(pid));
  }

  async dispose(): Promise<void> {
    await this.#child?.stop(60_000);
    removeScratchDir(this.folder);
  }
}

const lines = Array.from({ length: 300 }, (_, i) => `${i}\n`).join("");

async function expectRecords(machine: Machine): Promise<void> {
  const read = await machine.run("consume t --raw");
  expect(read.split("\n").sort()).toEqual(lines.split("\n").sort());
}

test("machine: a single node grows to three, which share one service and one HTTP address", async () => {
  const machine = new Machine(1);
  machine.launch(1);
  await machine.ready();
  await machine.run("topic create t -p 6");
  await machine.run("produce t --quiet", lines);
  expect(await machine.get("/metrics")).not.toContain("node_id");
  expect(await machine.child.stop(60_000)).toBe(0);

  const disk = join(machine.folder, "disk");
  machine.launch(3, `server.extra_data_dirs=${disk}`, `server.peer_addr=${machine.address(3000)}`);
  await machine.ready();
  for (const path of [disk, join(machine.folder, "data/node-2001")])
    expect(existsSync(join(path, "identity"))).toBe(true);
  await machine.run("cluster rebalance");
  expect(await machine.nodes()).toMatchObject(
    [1, 1001, 2001].map((node) => ({ node, machine: 1, leaderCount: 2 })),
  );
  expect(await machine.run("cluster -o table")).toContain("MACHINE");
  await expectRecords(machine);
  const metrics = await machine.get("/metrics");
  expect(metrics.match(/^.*pyralog_memory_limit_bytes.*/gm)?.slice(2)).toEqual(
    [1, 1001, 2001].map((node) => `pyralog_memory_limit_bytes{node_id="${node}"} 1000000000`),
  );

  const [pid = NaN] = machine.pidsOf(1001);
  process.kill(pid, "SIGKILL");
  await until("the node is restarted", () => machine.pidsOf(1001).length === 2);
  await machine.ready();
  await expectRecords(machine);

  machine.child.kill("SIGHUP");
  await until("all nodes reload", () => machine.child.log().match(/"reloaded"/g)?.length === 3);
  await machine.run("cluster shutdown 2001 --force");
  expect(await machine.child.exited).toBe(0);
  expect(machine.child.log().match(/"event":"stopped"/g)).toHaveLength(3);
});

test("machine: a port that is in use stops all nodes, and so does an early signal", async () => {
  const machine = new Machine(1);
  const peers = `server.peer_addr=${machine.address(3000)}`;
  const port = Number(machine.address(1010).split(":")[1]);
  const squatter = Bun.listen({ hostname: machine.host, port, socket: { data() {} } });
  machine.launch(2, peers);
  expect(await machine.child.exited).toBe(14);
  squatter.stop(true);

  // The other bootstrap server never starts, so neither node gets as far as its listeners.
  machine.launch(
    2,
    peers,
    `cluster.bootstrap_servers=${machine.address(3000)},${machine.address(4000)}`,
  );
  await until("the nodes are started", () => machine.pidsOf(1001).length > 0);
  expect(await machine.child.stop(60_000)).toBe(0);
});

test("[long] machine: three machines raise their count in turn, and one is drained and removed", async () => {
  const all = [1, 2, 3].map((id) => new Machine(id, ["replication.replication_factor=2"]));
  const [first, , third] = all;
  if (first === undefined || third === undefined) throw new Error("there are three machines");
  const servers = `cluster.bootstrap_servers=${all.map((each) => each.address(3000)).join()}`;
  const launch = (machine: Machine, nodes: number): void =>
    machine.launch(nodes, servers, `server.peer_addr=${machine.address(3000)}`);
  for (const machine of all) launch(machine, 1);
  for (const machine of all) await machine.ready();
  await first.run("topic create t -p 6");
  await first.run("produce t --quiet", lines);
  for (const [i, machine] of all.entries()) {
    await machine.run(`cluster restart-check ${i + 1} --wait 60s`);
    expect(await machine.child.stop(60_000)).toBe(0);
    launch(machine, 2);
    await machine.ready();
  }
  await first.run("cluster rebalance");
  expect((await first.nodes()).map(({ replicaCount }) => replicaCount)).toEqual(Array(6).fill(2));

  await first.run("cluster drain --machine 3");
  await until("machine 3 is empty", async () =>
    (await first.nodes()).every((node) => node.machine !== 3 || node.replicaCount === 0),
  );
  await first.run("cluster shutdown 3");
  expect(await third.child.exited).toBe(0);
  await until("machine 3 is offline", async () =>
    (await first.nodes()).every(({ machine, state }) => machine !== 3 || state === "retired"),
  );
  await first.run("cluster remove --machine 3");
  expect((await first.nodes()).map(({ node }) => node)).toEqual([1, 2, 1001, 1002]);
  await expectRecords(first);
});
