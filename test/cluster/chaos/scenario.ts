// Starts a cluster and the workloads of a plan. Each round injects one fault and heals it. The cluster
// and the workloads must then recover by themselves before the next round starts.

import { ok } from "node:assert/strict";
import { elementAt } from "../../../src/base/arrays.ts";
import { freePort } from "../../harness/process/child.ts";
import { FaultProxy } from "../../harness/servers/fault_proxy.ts";
import { TestBucket } from "../../harness/servers/object_stores.ts";
import { previousExecutable } from "../../harness/tools/releases.ts";
import { Access } from "./cluster/access.ts";
import { Members } from "./cluster/members.ts";
import { type FaultName, faults, faultsOf, silencingFaults } from "./faults/faults.ts";
import { Monitor } from "./monitor.ts";
import { Random } from "./payload.ts";
import type { Plan } from "./presets.ts";
import { report, Tasks } from "./tasks.ts";
import { countReads } from "./volume.ts";
import type { Fixture, Workload } from "./workload.ts";
import { workloadsOf } from "./workloads/workloads.ts";

const roundsPerCheckpoint = 10;

const baseSettings = {
  "storage.segment_max_size": 16 * 1024 ** 2,
  "kafka.log_cleaner_backoff_ms": 1000,
  "kafka.log_retention_check_interval_ms": 1000,
  "kafka.group_initial_rebalance_delay_ms": 0,
  "kafka.offsets_topic_num_partitions": 2,
  "kafka.transaction_state_log_num_partitions": 2,
};
const bucketSettings = {
  "storage.remote.snapshot_interval_ms": 1000,
  "storage.remote.snapshot_retention_ms": 1000,
  "storage.remote.cleanup_interval_ms": 2000,
};

/** Prints its progress, and throws if a check fails. Clients stay open, so the caller must then exit. */
export async function runScenario(plan: Plan, seed: number, logFolder: string): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const kinds = workloadsOf(plan);
  const needs = new Set(kinds.flatMap((kind) => kind.needs ?? []));
  const isSecure = plan.isSecure === true || needs.has("security");
  ok(!(isSecure && needs.has("plaintext")), "one of the workloads cannot use a secured cluster");

  const bucket = cleanup.use(await TestBucket.start(plan.backend));
  const hasProxy = plan.backend !== "file" && faultsOf(plan.faults).includes("bucket");
  const port = hasProxy ? freePort() : bucket.port;
  const proxy = hasProxy ? cleanup.use(new FaultProxy(port, bucket.port)) : null;
  if (proxy !== null) proxy.faultInterval = 13;

  const settings = {
    ...baseSettings,
    ...(needs.has("bucket") && { ...bucketSettings, ...bucket.settings(port) }),
    ...(hasProxy && { "storage.remote.request_timeout_ms": 2000 }),
    ...Object.assign({}, ...kinds.map((kind) => kind.settings?.(plan))),
    ...plan.settings,
  };
  const members = cleanup.use(await Members.create({ ...plan, isSecure }, settings));
  using tasks = new Tasks();
  const access = new Access(members);
  const fixture = { plan, seed, logFolder, members, access, bucket, proxy, tasks, cleanup };
  await tasks.guard(new Scenario(fixture).run()).catch((error: unknown) => {
    members.printLogs();
    throw error;
  });
}

class Scenario {
  readonly #fixture: Fixture;
  readonly #random: Random;
  readonly #monitor: Monitor;
  readonly #workloads: Workload[] = [];
  readonly #faultCounts: Partial<Record<FaultName, number>> = {};

  constructor(fixture: Fixture) {
    this.#fixture = fixture;
    this.#monitor = new Monitor(fixture);
    this.#random = new Random(fixture.seed);
  }

  async run(): Promise<void> {
    const { plan, members, access, tasks } = this.#fixture;
    if (faultsOf(plan.faults).includes("upgrade"))
      for (const member of members.all) member.install([previousExecutable()]);
    if (plan.isThrottled)
      tasks.repeat("the page cache", 1000, async () => {
        for (const member of members.all) await member.limitCache();
      });
    await members.startAll();
    await access.waitForHealth();
    if (members.pki !== null) await access.createUsers();
    report("the cluster is up; starting the workloads");
    for (const kind of workloadsOf(plan)) this.#workloads.push(await kind.start(this.#fixture));
    await this.#waitForProgress();
    await this.#runRounds();
    for (const workload of this.#workloads) report(await workload.finish());
    members.checkRunning();
    tasks[Symbol.dispose]();
    await this.#each((workload) => workload.afterAll?.());
    report(await this.#monitor.finish());
  }

  async #runRounds(): Promise<void> {
    const { plan } = this.#fixture;
    const listed = faultsOf(plan.faults);
    const middle = faultsOf(plan.middleFaults ?? plan.faults);
    const start = performance.now();
    const minutes = () => (performance.now() - start) / 60_000;
    for (let round = 0; round < listed.length || minutes() < plan.minutes; round += 1) {
      const isMiddleThird = Math.floor((3 * minutes()) / plan.minutes) === 1;
      await this.#runRound(
        round,
        listed[round] ?? this.#random.pick(isMiddleThird ? middle : listed),
      );
      if ((round + 1) % roundsPerCheckpoint > 0) continue;
      await this.#each((workload) => workload.checkpoint?.());
      await this.#waitForProgress();
      report("the checkpoint passed");
    }
    report(`faults in ${minutes().toFixed(1)} minutes: ${JSON.stringify(this.#faultCounts)}`);
  }

  async #runRound(round: number, name: FaultName): Promise<void> {
    const { plan, members, access } = this.#fixture;
    const count = this.#faultCounts[name] ?? 0;
    this.#faultCounts[name] = count + 1;
    await this.#each((workload) => workload.beforeFault?.(round, name));
    await this.#sleep(plan.calmMs);
    members.checkRunning();
    report(`round ${round + 1}: ${name}`);
    const figures = this.#measureFault();
    const silenced = silencingFaults[name];
    const startedAt = Date.now();
    if (silenced === "all") this.#monitor.expectSilence(members.all, startedAt);
    await faults[name]({
      ...this.#fixture,
      random: this.#random,
      workloads: this.#workloads,
      victim: this.#random.pick(members.all),
      inTurn: (choices) => elementAt(choices, count % choices.length),
      announce: (victims) => {
        for (const workload of this.#workloads) workload.beforeHit?.(victims);
      },
      hold: async (victims) => {
        if (silenced === "victims") this.#monitor.expectSilence(victims ?? [], startedAt);
        if (victims?.length) report(`  of machine ${victims.map(({ id }) => id).join(" and ")}`);
        if (victims) await this.#each((workload) => workload.duringFault?.(name, victims));
        await this.#sleep(plan.faultMs);
      },
      waitForProgress: () => this.#expectProgress(`during ${name}`),
    });
    this.#monitor.onHealed();
    const healedAt = performance.now();
    await this.#expectProgress(`after ${name}`);
    report(`  recovered in ${Math.round(performance.now() - healedAt)} ms`);
    await this.#each((workload) => workload.afterFault?.(round));
    if (plan.waitsForHealth) await access.waitForHealth();
    report(`  ${name} took ${figures()}`);
  }

  /** The reads include those of the workloads. */
  #measureFault(): () => string {
    const { plan, members } = this.#fixture;
    const startMs = performance.now();
    const readsSince = countReads(() => members.all.map(({ volume }) => volume));
    const measures = this.#workloads.flatMap((workload) => workload.measureFault?.() ?? []);
    return () => {
      const { reads, read_mb } = readsSince();
      return [
        `${((performance.now() - startMs) / 1000).toFixed(1)} s`,
        ...measures.map((measure) => measure()),
        ...(plan.isThrottled ? [`${reads} reads of ${Math.round(read_mb)} MB`] : []),
      ].join("; ");
    };
  }

  async #expectProgress(when: string): Promise<void> {
    const { plan, tasks } = this.#fixture;
    const message = `a workload made no progress within ${plan.recoveryMsMax} ms ${when}`;
    const timer = setTimeout(() => tasks.fail(message), plan.recoveryMsMax);
    await this.#waitForProgress();
    clearTimeout(timer);
  }

  #sleep([min, max]: readonly [number, number]): Promise<void> {
    return Bun.sleep(min + this.#random.below(max - min));
  }

  #waitForProgress(): Promise<void> {
    return this.#each((workload) => workload.waitForProgress?.());
  }

  async #each(call: (workload: Workload) => Promise<void> | undefined): Promise<void> {
    await Promise.all(this.#workloads.map(async (workload) => call(workload)));
  }
}
