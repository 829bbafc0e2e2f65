// A service on Node renders the reports of 100 tenants from a tracked queue with a rate limit. A backlog of
// bulk jobs keeps it at that limit. Users send urgent jobs twice, cancel some jobs, and wait for results.
//
// Every job runs, unless it was reported as a duplicate or as canceled, and then it never starts again. Each
// result is that of its job, urgent jobs pass the backlog, and the limits hold.

import { equal, ok } from "node:assert/strict";
import { join } from "node:path";
import { bundleForNode } from "../../../../release/archive/node_bundle.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Child } from "../../../harness/process/child.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import { offsetsTopic, type Process } from "./handler_runs.ts";
import type { Report } from "./jobs_service.ts";

const name = "jobs";
const tenantCount = 100;
const workerCount = 2;
const workerConcurrency = 10;
const lockMs = 6000;
const rateLimit = { max: 100, perMs: 1000 };
const concurrencyPerKey = 2;
/** A fault can hold up a delivery for longer than the margin, and this many jobs can be in flight. */
const slotCount = workerCount * workerConcurrency;

/** Times are Unix ms. */
interface Job {
  readonly id: string;
  readonly key: string;
  readonly priority: number;
  /** When its `send` resolved. */
  sentAt: number;
  isDuplicate: boolean | null;
  /** When a lookup reported it as canceled. */
  canceledAt: number;
}

interface Run {
  readonly job: Job;
  readonly startedAt: number;
  /** Without an outcome, when its process was killed. */
  endedAt: number;
  outcome: string;
}

const needNode = () => needTool("node", "nodejs");

export const jobs: WorkloadKind = {
  start,
  install: needNode,
  needs: ["plaintext"],
  settings: () => ({
    "kafka.group_share_min_record_lock_duration_ms": lockMs,
    "kafka.group_share_record_lock_duration_ms": lockMs,
  }),
};

async function start({ access, members, tasks, logFolder }: Fixture): Promise<Workload> {
  const client = access.client("admin");
  const queue = client.queue<Report>(name);
  await queue.declare({
    fairBy: "key",
    concurrencyPerKey,
    rateLimit,
    attempts: 25,
    backoffMs: 200,
  });
  const program = join(logFolder, "jobs.mjs");
  await bundleForNode(join(import.meta.dir, "jobs_service.ts"), program);

  const all: Process[] = [];
  const launch = async (): Promise<Process> => {
    const command = [needNode(), program, `${workerConcurrency}`, ...members.addresses];
    const child = new Child({ command, logPath: join(logFolder, `jobs-${all.length}.log`) });
    const process = { child, killedAt: Infinity };
    all.push(process);
    await waitFor("a worker has started", () => child.log() !== "");
    return process;
  };

  /** By number. */
  const sent: Job[] = [];
  const send = async (id: string, tenant: number, priority: number): Promise<Job> => {
    const options = { id, key: `tenant-${tenant % tenantCount}`, priority };
    const job: Job = { ...options, sentAt: Infinity, isDuplicate: null, canceledAt: Infinity };
    const number = sent.push(job) - 1;
    const report = { number, ms: 10 + (number % 40), failsOnce: number % 11 === 0 };
    job.isDuplicate = (await queue.send(report, options)).isDuplicate;
    job.sentAt = Date.now();
    return job;
  };
  const sendBulk = (count: number) =>
    Promise.all(Array.from({ length: count }, () => send(`bulk-${sent.length}`, sent.length, 5)));
  await sendBulk(1000);
  const running: Process[] = [];
  while (running.length < workerCount) running.push(await launch());

  let resultCount = 0;
  const stops = [
    tasks.repeat("the sender of bulk jobs", 200, async () => {
      const job = elementAt(await sendBulk(18), 0);
      const wasWaiting = await queue.cancel({ id: job.id });
      const isCanceled = (await queue.lookUp({ id: job.id }))?.state === "canceled";
      ok(isCanceled || !wasWaiting, `the confirmed cancel of ${job.id} was lost`);
      if (isCanceled) job.canceledAt = Date.now();
    }),
    ...Array.from({ length: 4 }, () =>
      tasks.repeat("a user", 50, async () => {
        const id = `report-${sent.length}`;
        const number = sent.length;
        const [, second] = await Promise.all([send(id, number, 1), send(id, number, 1)]);
        const result = await queue.result({ id, timeoutMs: deadlineMs });
        const isRight =
          result === number + 1
            ? !second.isDuplicate
            : result === number && second.isDuplicate !== false;
        ok(
          isRight,
          `${id} has the result ${JSON.stringify(result)}, and isDuplicate was ${second.isDuplicate}`,
        );
        resultCount += 1;
      }),
    ),
  ];

  return {
    topics: [offsetsTopic, name],
    applications: running.map((_, i) => ({
      async killAndRestart() {
        const victim = elementAt(running, i);
        ok(victim.child.running, `a worker exited:\n${victim.child.log().slice(-2000)}`);
        victim.child.kill("SIGKILL");
        await victim.child.exited;
        victim.killedAt = Date.now();
        running[i] = await launch();
      },
    })),
    waitForProgress: () => waitForGrowth("users get results", () => [resultCount], 20),
    async finish() {
      await Promise.all(stops.map((stop) => stop()));
      const limitedUntil = Date.now();
      await queue.declare({ rateLimit: null });
      await waitFor("the queue has no lag", async () => {
        const lags = await client.admin.groups.lag(name);
        return lags[0]?.lag === 0 || lags;
      });
      for (const { child } of running)
        equal(await child.stop(deadlineMs), 0, `a worker failed:\n${child.log().slice(-2000)}`);
      const runs = runsOf(all, sent);
      const limited = runs.filter(({ startedAt }) => startedAt < limitedUntil);
      checkJobs(sent, runs);
      checkConcurrency(runs);
      const busiest = checkRate(limited);
      const passed = checkPriorities(limited);
      const duplicateCount = sent.filter(({ isDuplicate }) => isDuplicate).length;
      const cancelCount = sent.filter(({ canceledAt }) => canceledAt < Infinity).length;
      ok(duplicateCount > 0 && cancelCount > 0, "no job was dropped, or none was canceled");
      return `jobs: ${sent.length} jobs of ${tenantCount} tenants, with ${duplicateCount} duplicates, ${cancelCount} cancels and ${resultCount} results; the busiest period had ${busiest} starts, and 9 in 10 urgent jobs waited for at most ${passed} bulk jobs`;
    },
  };
}

/** In the order of their starts. */
function runsOf(processes: readonly Process[], sent: readonly Job[]): Run[] {
  const runs: Run[] = [];
  for (const { child, killedAt } of processes) {
    const open = new Map<Job, Run>();
    for (const [, event = "", number, at] of child.log().matchAll(/^(\w+) (\d+) (\d+)\n/gm)) {
      const job = elementAt(sent, Number(number));
      const run = event === "start" ? undefined : open.get(job);
      if (run !== undefined) [run.endedAt, run.outcome] = [Number(at), event];
      if (event !== "start") continue;
      const started = { job, startedAt: Number(at), endedAt: killedAt, outcome: "killed" };
      runs.push(started);
      open.set(job, started);
    }
  }
  return runs.sort((a, b) => a.startedAt - b.startedAt);
}

function checkJobs(sent: readonly Job[], runs: readonly Run[]): void {
  const byJob = Map.groupBy(runs, ({ job }) => job);
  for (const [id, [first, second]] of Map.groupBy(sent, (job) => job.id)) {
    ok(first !== undefined && !first.isDuplicate, `the first job of ${id} was dropped`);
    const own = byJob.get(first) ?? [];
    const repeated = (second && byJob.get(second)) ?? [];
    const doneAt = own.find(({ outcome }) => outcome === "done")?.endedAt ?? Infinity;
    ok(Math.min(doneAt, first.canceledAt) < Infinity, `${id} has not run`);
    ok(
      own.every(({ startedAt }) => startedAt <= first.canceledAt),
      `${id} started after its cancel`,
    );
    if (second === undefined || second.isDuplicate === null) continue;
    equal(repeated.length === 0, second.isDuplicate, `isDuplicate was wrong for ${id}`);
    ok(second.isDuplicate || doneAt <= second.sentAt, `the duplicate of ${id} was kept`);
  }
}

/** A worker learns of a lost lock only after the lock has ended. */
function checkConcurrency(runs: readonly Run[]): void {
  for (const [key, own] of Map.groupBy(runs, ({ job }) => job.key)) {
    let open: Run[] = [];
    for (const run of own.filter(({ outcome }) => outcome !== "lost")) {
      open = open.filter(({ endedAt }) => endedAt > run.startedAt);
      ok(
        open.every(({ job }) => job.id !== run.job.id),
        `two runs of ${run.job.id} overlap`,
      );
      ok(open.push(run) <= concurrencyPerKey, `${key} has run ${open.length} jobs at once`);
    }
  }
}

/** Returns the most starts within a period. */
function checkRate(runs: readonly Run[]): number {
  let from = 0;
  let busiest = 0;
  for (const [i, { startedAt }] of runs.entries()) {
    while (elementAt(runs, from).startedAt <= startedAt - rateLimit.perMs) from += 1;
    busiest = Math.max(busiest, i + 1 - from);
  }
  ok(busiest <= rateLimit.max + slotCount, `${busiest} jobs have started within one period`);
  ok(busiest >= 0.8 * rateLimit.max, `the busiest period had only ${busiest} starts`);
  return busiest;
}

/** A few urgent jobs wait for a lock to expire, because a fault has lost their delivery. */
function checkPriorities(runs: readonly Run[]): number {
  const bulk = runs.filter(({ job }) => job.priority > 1);
  const urgent = Map.groupBy(
    runs.filter(({ job }) => job.priority === 1),
    ({ job }) => job,
  );
  const counts = Array.from(urgent, ([{ sentAt }, own]) => {
    const to = elementAt(own, 0).startedAt;
    return bulk.filter(({ startedAt }) => sentAt < startedAt && startedAt < to).length;
  }).sort((a, b) => a - b);
  const count = elementAt(counts, Math.floor(0.9 * counts.length));
  ok(count <= slotCount, `1 in 10 urgent jobs has waited for ${count} bulk jobs or more`);
  return count;
}
