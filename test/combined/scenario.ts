// Runs the workloads of billing.ts, change_capture.ts, queue.ts, standby.ts and hostile.ts on the
// machines of topology.ts, with TLS, SCRAM, ACLs and a MinIO bucket. Each round injects one fault, often
// while replicas are moving. The cluster and the applications must then recover by themselves before
// the next round starts.

import { ok } from "node:assert/strict";
import { elementAt } from "../../src/base/arrays.ts";
import type { NodeDescription, RebalanceDescription } from "../../src/server/listeners/http/api.ts";
import { type FaultName, Faults } from "../chaos/cluster/faults.ts";
import { Members } from "../chaos/cluster/members.ts";
import { heal, isolate } from "../chaos/cluster/network.ts";
import { Random } from "../chaos/payload.ts";
import { TestBucket } from "../harness/servers/object_stores.ts";
import { Access, httpPort } from "./access.ts";
import { Billing } from "./billing.ts";
import { ChangeCapture } from "./change_capture.ts";
import { Hostile } from "./hostile.ts";
import { Monitor } from "./monitor.ts";
import { Queue } from "./queue.ts";
import { Standby } from "./standby.ts";
import { Tasks, waitFor } from "./tasks.ts";
import { machineOf, machines, memoryBytesMax } from "./topology.ts";
import type { Fixture, Workload } from "./workload.ts";

interface Options {
  readonly minutes: number;
  readonly restarts: boolean;
  readonly seed: number;
  readonly logFolder: string;
}

/** "application" kills the billing application, the Connect worker or the mirror. */
type Fault = FaultName | "rack" | "freeze" | "application";

/** Every run starts with these. */
const firstFaults: readonly Fault[] = ["rack", "network", "freeze", "blackout", "kill", "power"];
/** A restart would hide a memory leak, so the middle third of the run has only these faults. */
const faultsWithoutRestart: readonly Fault[] = [
  "network",
  "network",
  "network",
  "pause",
  "freeze",
  "application",
];
const allFaults: readonly Fault[] = [
  ...firstFaults,
  ...firstFaults,
  "pause",
  "roll",
  "application",
];
/** A move starts just before the fault of its first round, and must complete in its second. */
const moves = ["drain", "drain", "rebalance", "rebalance", null, null] as const;
const faultMsMax = 8000;
const roundsPerComparison = 10;

/** Short intervals fit days of background work into minutes. */
const settings = {
  "kafka.log_roll_ms": 30_000,
  "kafka.log_cleaner_backoff_ms": 1000,
  "kafka.log_retention_check_interval_ms": 2000,
  "kafka.pyralog_auto_rebalance_delay_ms": 5000,
  "kafka.connections_max_reauth_ms": 60_000,
  "kafka.group_initial_rebalance_delay_ms": 0,
  "kafka.group_consumer_min_session_timeout_ms": 20_000,
  "kafka.group_consumer_session_timeout_ms": 20_000,
  "kafka.offsets_topic_num_partitions": 2,
  "kafka.transaction_state_log_num_partitions": 2,
  "storage.remote.snapshot_interval_ms": 20_000,
  "storage.remote.snapshot_retention_ms": 40_000,
  "storage.remote.cleanup_interval_ms": 60_000,
  // The cache fills within minutes, so that it cannot hide a memory leak.
  "storage.remote.cache_size": 8 * 1024 ** 2,
  // A paused node must not report a bucket failure.
  "storage.remote.request_timeout_ms": 60_000,
  // The nodes share their cores. Most faults still outlast these timeouts.
  "raft.heartbeat_interval_ms": 400,
  "raft.election_timeout_ms": 2000,
};

function report(line: string): void {
  console.log(`${new Date().toISOString().slice(11, 19)} ${line}`);
}

/** Prints its progress, and returns whether all checks passed. The caller must then exit. */
export async function runCombined({
  minutes,
  restarts,
  seed,
  logFolder,
}: Options): Promise<boolean> {
  await using cleanup = new AsyncDisposableStack();
  const bucket = cleanup.use(await TestBucket.start("s3"));
  const settingsOf = (host: string, id: number) => ({
    ...settings,
    ...bucket.settings(),
    "server.http_addr": `${host}:${httpPort}`,
    "server.nodes": machineOf(id).nodes.length,
    "server.memory_limit": machineOf(id).nodes.length * memoryBytesMax,
    "kafka.broker_rack": machineOf(id).rack,
  });
  const members = cleanup.adopt(
    await Members.start(machines.length, settingsOf, { isSecure: true, volumeSize: "600M" }),
    (each) => each.dispose(),
  );
  using tasks = new Tasks();
  try {
    const fixture = { seed, logFolder, tasks, cleanup, access: new Access(members) };
    await tasks.guard(new Scenario(fixture).run(minutes, restarts));
    return true;
  } catch (error) {
    members.printLogs();
    report("a check failed:");
    console.error(error);
    return false;
  }
}

class Scenario {
  readonly #fixture: Fixture;
  readonly #random: Random;
  readonly #faults: Faults;
  readonly #monitor: Monitor;
  readonly #faultCounts: Partial<Record<Fault, number>> = {};
  #workloads: readonly Workload[] = [];
  /** The node that is drained, or that a rebalance is filling again. */
  #movingNode = 0;
  #rebalanceCount = 0;
  #recoveryMsMax = 0;

  constructor(fixture: Fixture) {
    this.#fixture = fixture;
    this.#random = new Random(fixture.seed);
    this.#faults = new Faults(fixture.access.members, this.#random, faultMsMax);
    this.#monitor = new Monitor(fixture);
  }

  async run(minutes: number, restarts: boolean): Promise<void> {
    const fixture = this.#fixture;
    report("the cluster is up; starting the workloads");
    await this.#waitForHealth();
    await fixture.access.createUsers();
    await fixture.access.waitForMetadata();
    const writers = await Promise.all([
      Billing.start(fixture),
      ChangeCapture.start(fixture),
      Queue.start(fixture),
    ]);
    const [standby, hostile] = await Promise.all([Standby.start(fixture), Hostile.start(fixture)]);
    this.#workloads = [...writers, standby, hostile];
    await this.#waitForProgress();

    const start = performance.now();
    const elapsedMinutes = () => (performance.now() - start) / 60_000;
    for (let round = 0; round < firstFaults.length || elapsedMinutes() < minutes; round += 1) {
      const isMiddleThird = Math.floor((3 * elapsedMinutes()) / minutes) === 1;
      await this.#runRound(
        round,
        firstFaults[round] ??
          this.#pick(isMiddleThird || !restarts ? faultsWithoutRestart : allFaults),
      );
      if ((round + 1) % roundsPerComparison > 0) continue;
      await Promise.all(this.#workloads.map(async (each) => each.compareTables?.()));
      await this.#waitForProgress();
      report(
        `minute ${elapsedMinutes().toFixed(1)} of ${minutes}: the compacted topics match their tables`,
      );
    }
    report(
      `faults in ${elapsedMinutes().toFixed(1)} minutes: ${JSON.stringify(this.#faultCounts)}`,
    );
    report(
      `${this.#rebalanceCount} drains and rebalances; slowest recovery ${secondsOf(this.#recoveryMsMax)}`,
    );
    report("reading all topics from the start");
    await Promise.all(writers.map(async (each) => report(await each.finish())));
    report(await standby.finish());
    report(await hostile.finish());
    report(await this.#checkPlacement());
    report(await this.#monitor.finish());
  }

  async #runRound(round: number, fault: Fault): Promise<void> {
    const { members } = this.#fixture.access;
    const move = elementAt(moves, round % moves.length);
    await this.#monitor.scrape();
    if (round % moves.length === 1)
      await members.security?.rotate(members.all.map(({ server }) => server));
    if (move !== null && round % 2 === 0) await this.#startMove(move);
    await Bun.sleep(this.#random.below(move === null ? 5000 : 1000));

    report(
      `round ${round + 1}: ${fault}${move === null ? "" : ` (${move} of node ${this.#movingNode})`}`,
    );
    await this.#inject(fault);
    this.#faultCounts[fault] = (this.#faultCounts[fault] ?? 0) + 1;

    const healedAt = performance.now();
    await this.#waitForProgress();
    const recoveryMs = performance.now() - healedAt;
    this.#recoveryMsMax = Math.max(this.#recoveryMsMax, recoveryMs);
    if (move !== null && round % 2 === 1) await this.#waitForMove(move);
    await this.#waitForHealth();
    for (const { id, server } of members.all) ok(server.running, `node ${id} exited`);
    const times = `caught up in ${secondsOf(recoveryMs)}, healthy in ${secondsOf(performance.now() - healedAt)}`;
    report(
      `  ${times}; ${this.#workloads.map(({ progress }) => progress).join(", ")}; ${this.#monitor.usage}`,
    );
  }

  #inject(fault: Fault): Promise<void> {
    if (fault === "rack") return this.#loseRack();
    if (fault === "freeze") return this.#freezeDisk();
    if (fault !== "application") return this.#faults.inject(fault);
    const applications = this.#workloads.flatMap(({ application }) => application ?? []);
    return this.#pick(applications).killAndRestart();
  }

  /** Cuts a rack's network and power. It returns only after every workload has continued without it. */
  async #loseRack(): Promise<void> {
    const { members } = this.#fixture.access;
    const rack = this.#pick([...new Set(machines.map((each) => each.rack))]);
    const lost = members.all.filter(({ id }) => machineOf(id).rack === rack);
    isolate(lost);
    await Promise.all(lost.map((member) => member.cutPower("everything")));
    await this.#continueWithout(`rack ${rack}`);
    heal();
    await members.startAll();
  }

  /** The disk thaws only after the controller has noticed, and every workload has continued. */
  async #freezeDisk(): Promise<void> {
    const { members, admin } = this.#fixture.access;
    // A drained node may have nothing to write.
    const { id, volume } = this.#pick(members.all.filter((each) => each.id !== this.#movingNode));
    volume.freeze();
    await waitFor(`the disk of machine ${id} is reported as impaired`, async () => {
      const { reasons } = await admin.health();
      const isImpaired = (node: number) =>
        reasons.some((each) => each.code === "disk-impaired" && each.node === node);
      return machineOf(id).nodes.some(isImpaired) || reasons;
    });
    await this.#continueWithout(`the disk of machine ${id}`);
    volume.thaw();
  }

  async #continueWithout(what: string): Promise<void> {
    const start = performance.now();
    await this.#waitForProgress();
    report(`  continued without ${what} after ${secondsOf(performance.now() - start)}`);
  }

  /** Healthy includes that no rack or machine holds a quorum of the voters or of any copyset. */
  #waitForHealth(): Promise<void> {
    const nodeCount = machines.flatMap(({ nodes }) => nodes).length;
    return waitFor(`the cluster is healthy with ${nodeCount} nodes`, async () => {
      const { status, reasons, nodes } = await this.#fixture.access.admin.health();
      return (status === "healthy" && nodes.length === nodeCount) || reasons;
    });
  }

  /** Checks that the further nodes of a machine took part. Returns a summary. */
  async #checkPlacement(): Promise<string> {
    const lines = [];
    for (const id of machines.flatMap(({ nodes }) => nodes.slice(1))) {
      const text = await this.#fixture.access.http("admin", `GET /v1/nodes/${id}`);
      const { replicaCount, leaderCount }: NodeDescription = JSON.parse(text);
      ok(replicaCount > 0, `node ${id} has no replicas`);
      lines.push(
        `node ${id} shares a machine, has ${replicaCount} replicas and leads ${leaderCount}`,
      );
    }
    return lines.join("\n");
  }

  async #startMove(move: "drain" | "rebalance"): Promise<void> {
    const { access } = this.#fixture;
    if (move === "drain") this.#movingNode = this.#pick(access.members.all).id;
    await access.http(
      "admin",
      `POST /v1/nodes/${this.#movingNode}/${move === "drain" ? "drain" : "undrain"}`,
    );
    if (move === "rebalance") await access.http("admin", "POST /v1/cluster/rebalance");
  }

  async #waitForMove(move: "drain" | "rebalance"): Promise<void> {
    const get = async (path: string) =>
      JSON.parse(await this.#fixture.access.http("admin", `GET ${path}`));
    await waitFor(`the ${move} of node ${this.#movingNode} completes`, async () => {
      const node: NodeDescription = await get(`/v1/nodes/${this.#movingNode}`);
      if (move === "drain") return node.replicaCount === 0 || node;
      const rebalance: RebalanceDescription = await get("/v1/cluster/rebalance");
      return (
        (rebalance.state === "completed" && node.replicaCount > 0 && node.leaderCount > 0) || {
          node,
          rebalance,
        }
      );
    });
    if (move === "rebalance") this.#rebalanceCount += 1;
  }

  async #waitForProgress(): Promise<void> {
    await Promise.all(this.#workloads.map(async (each) => each.waitForProgress?.()));
  }

  #pick<T extends {}>(choices: readonly T[]): T {
    return elementAt(choices, this.#random.below(choices.length));
  }
}

function secondsOf(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}
