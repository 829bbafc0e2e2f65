// What an operator does to a running cluster, through signals, the HTTP API and the command line.

import { equal, match, ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { featureLevelMax } from "../../../../src/core/metadata/metadata.ts";
import type { RebalanceDescription } from "../../../../src/api/http/app.ts";
import { nodeCommand } from "../../../harness/servers/pyralog.ts";
import { previousExecutable, previousRelease } from "../../../harness/tools/releases.ts";
import { report, waitFor } from "../tasks.ts";
import type { Fault, Round } from "../workload.ts";

const skewMax = 0.15;

export const operations = {
  /** A rolling restart with SIGTERM. */
  async roll({ members }) {
    for (const { server } of members.all) {
      await server.stop();
      await server.start();
    }
  },

  /** Restarts each machine in turn through the API, as soon as that is safe. */
  async shutdown({ access, members, inTurn }) {
    const member = inTurn(members.all);
    const request = `POST /v1/nodes/${member.id}/shutdown`;
    await waitFor("the restart is safe", async () => (await access.fetch(member, request)).ok);
    equal(await member.server.exited, 0);
    await member.server.start();
    await waitFor(
      "the machine is ready",
      async () => (await access.fetch(member, "GET /readyz")).ok,
    );
  },

  /** A plan with this fault starts on the previous release. */
  upgrade: (round) => rollTo(round, nodeCommand()),

  rollback: (round) => rollTo(round, [previousExecutable()]),

  async finalize({ access, members }) {
    const level = 'feature_level\\{kind="finalized"';
    equal(await access.metric(members.of(1), level), previousRelease.featureLevel);
    await access.http("admin", "POST /v1/cluster/upgrade/finalize");
    for (const member of members.all)
      await waitFor(
        `node ${member.id} has feature level ${featureLevelMax}`,
        async () => (await access.metric(member, level)) === featureLevelMax,
      );
  },

  /** Adds a machine, and waits for the automatic rebalance. */
  async add({ access, members }) {
    const id = members.all.length + 1;
    const addedAt = Date.now();
    members.all.push(await members.prepare(id));
    await members.startAll();
    await access.waitForHealth();
    await access.waitForNode(id, "in use", ({ replicaCount }) => replicaCount > 0);
    await waitFor("the rebalance has completed", async () => {
      // Until the new rebalance starts, the status is that of the previous one.
      const status = await access.get<RebalanceDescription>("/v1/cluster/rebalance");
      return (status.state === "completed" && (status.finishedAt ?? 0) > addedAt) || status;
    });
  },

  /** Drains machine 2 for the rest of the run. */
  async decommission({ access, members }) {
    await access.setDrained(members.of(2), true);
    await access.waitForNode(2, "empty", ({ replicaCount }) => replicaCount === 0);
  },

  /** Three of these replace the CA, the certificates and the cluster secret. Later ones renew. */
  async rotate({ members: { all, pki, rotationSteps } }) {
    ok(pki !== null, "the fault rotate needs a secured cluster");
    // A node may notice the files before the signal.
    const lengths = all.map(({ server }) => [server, server.log().length] as const);
    await (rotationSteps.shift()?.() ?? pki.issue("node", 1));
    for (const [server, length] of lengths) {
      process.kill(server.pid, "SIGHUP");
      await waitFor("the node has reloaded", () =>
        server.log().includes("peer certificates", length),
      );
    }
  },

  async drain({ access, victim, hold }) {
    await access.setDrained(victim, true);
    await hold([victim]);
    await access.waitForNode(victim.id, "empty", ({ replicaCount }) => replicaCount === 0);
    await access.setDrained(victim, false);
  },

  async "cancel-drain"({ access, victim }) {
    await access.setDrained(victim, true);
    await Bun.sleep(1000);
    await access.setDrained(victim, false);
  },

  /** Moves a partition of each of the workloads' topics to the three nodes after its leader. */
  async reassign({ access: { admin }, members: { all }, workloads, inTurn }) {
    const names = workloads.flatMap(({ topics }) => topics ?? []);
    ok(names.length > 0, "no workload names a topic for the fault reassign");
    for (const topic of names) {
      const { partition, leader } = inTurn((await admin.topic(topic)).partitions);
      const replicas = [0, 1, 2].map(
        (i) => elementAt(all, (Math.max(0, leader) + i) % all.length).id,
      );
      await admin.reassignPartition(topic, partition, replicas);
    }
  },

  "catch-up": catchUp,
  resize,
} satisfies Record<string, Fault>;

/** Replaces the executables as docs/operations/upgrades.md says. */
async function rollTo({ access, members }: Round, command: readonly string[]): Promise<void> {
  for (const member of members.all) {
    await access.http("admin", "GET /restartz", { member: () => member });
    await member.server.stop();
    member.install(command);
    await member.server.start();
  }
}

/** Node 3 of three misses some writes. Every signal must be bad until the data has arrived. */
async function catchUp({ access, members, plan, random }: Round): Promise<void> {
  const { admin } = access;
  const bytes = (plan.sizes.megabytes ?? 30) * 1e6;
  const topic = `missed-${random.below(1e9)}`;
  const partitions = 6;
  const { server } = members.of(3);
  const probe = async (id: number, request: string) =>
    (await access.fetch(members.of(id), request)).status;
  const throttle = (rate: number) =>
    admin.configure({ node: null }, { "pyralog.repair.rate": `${rate}` });
  await admin.createTopic({ name: topic, partitions });
  await waitFor("node 3 leads a partition", async () =>
    (await admin.topic(topic)).partitions.some(({ leader }) => leader === 3),
  );
  await access.cli("cluster shutdown 3");
  equal(await server.exited, 0);
  match(server.log(), /"partitions":[1-9]\d*,"remaining":0/);
  await access.fill(topic, bytes / 10_000, 10_000);

  // Nearly stops the repair, so that these checks do not race with it.
  await throttle(1000);
  await server.start();
  await waitFor("node 3 is out of sync", async () => (await probe(3, "GET /readyz")) === 503);
  match((await access.cli("health", 1)).err, /node 3: catching up on \d+ partitions?/);
  match((await access.cli("cluster restart-check 2", 1)).err, /fewer in-sync replicas/);
  equal(await probe(1, "POST /v1/nodes/2/shutdown"), 409);
  equal(await probe(2, "GET /restartz"), 503);
  const preStop = probe(2, "GET /restartz?waitSeconds=280").catch(String);

  await throttle(64_000_000);
  await waitFor("node 3 has caught up", async () => {
    const health = await access.health();
    const signals = {
      isHealthy: health.status === "healthy",
      isReplicated: health.partitions.underReplicated === 0,
      isReady: (await probe(3, "GET /readyz")) === 200,
      isIsrFull: (await admin.topic(topic)).partitions.every(({ inSync }) => inSync.length === 3),
    };
    // Measured last, so it was at most this when the signals were read.
    const stored = await access.metric(members.of(3), `topic_disk_bytes.*"${topic}"`);
    const state = `${stored} bytes on node 3: ${JSON.stringify(signals)}`;
    ok(stored >= bytes || !Object.values(signals).includes(true), state);
    return !Object.values(signals).includes(false) || state;
  });
  equal(await preStop, 200);
  ok((await access.metric(members.of(3), "repair_received_bytes_total")) > 0);
  ok((await access.metric(members.of(1), "node_fencings_total")) >= 1);
}

/** Grows one node to 3 and 5, and shrinks to 3. Leaders and unstriped bytes must be even each time. */
async function resize(round: Round): Promise<void> {
  const { access, members } = round;
  equal(members.all.length, 1, "the fault resize starts from one machine");
  const add = async (...ids: number[]): Promise<void> => {
    for (const id of ids) members.all.push(await members.prepare(id));
    await members.startAll();
  };
  await add(2, 3);
  for (const { name } of (await access.admin.cluster()).topics) {
    await access.cli(`topic set-replicas ${name} 3`);
    await access.cli(`topic config ${name} --set min.insync.replicas=2`);
  }
  await access.cli("cluster rebalance --dry-run");
  await access.cli("cluster rebalance");
  await waitForBalance(round);

  // From here on, the cluster rebalances by itself.
  await add(4, 5);
  await waitForBalance(round);

  for (const id of [2, 5]) await access.cli(`cluster drain ${id}`);
  for (const id of [2, 5]) {
    await access.waitForNode(id, "empty", ({ replicaCount }) => replicaCount === 0);
    await access.cli(`cluster shutdown ${id}`);
    await members.of(id).server.exited;
    await access.waitForNode(id, "offline", ({ state }) => state === "retired");
    await access.cli(`cluster remove ${id}`);
    members.remove(id);
  }
  await waitForBalance(round);
}

async function waitForBalance({ access, members: { all }, plan, waitForProgress }: Round) {
  // A rebalance leaves striped records where they are (ADR 97).
  const isStriped = `${plan.settings["replication.copyset_strategy"]}`.startsWith("per_record");
  let line = "";
  await waitFor(`${all.length} nodes are balanced`, async () => {
    const { state } = await access.get<RebalanceDescription>("/v1/cluster/rebalance");
    if (state !== "completed") return state;
    const leaders = (await access.nodes()).map(({ leaderCount }) => leaderCount);
    const bytes = await Promise.all(all.map((member) => access.metric(member, "topic_disk_bytes")));
    line = `  leaders ${leaders.join("/")}, bytes ${bytes.join("/")}`;
    return (
      (leaders.length === all.length && isEven(leaders) && (isStriped || isEven(bytes))) || line
    );
  });
  report(line);
  await access.waitForHealth();
  await waitForProgress();
}

function isEven(values: readonly number[]): boolean {
  const mean = values.reduce((sum, value) => sum + value) / values.length;
  return values.every((value) => Math.abs(value - mean) <= skewMax * mean);
}
