// Users send a few IDs with every `ifExists`, with and without a delay, and cancel and look them up, while a worker
// runs the jobs and fails some. The history of each ID must be that of a single row.

import { ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { delayTopicOf } from "../../../../src/contracts/log/delays.ts";
import { ifExistsValues } from "../../../../src/contracts/log/jobs.ts";
import { IdHistory } from "../../../sim/checkers/id_history.ts";
import { SimRandom } from "../../../sim/random.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import { offsetsTopic } from "./handler_runs.ts";

const name = "ids";
const idCount = 4;
const usersPerId = 2;
const lockMs = 5000;

export const jobIds: WorkloadKind = {
  start,
  needs: ["plaintext"],
  settings: () => ({
    "kafka.group_share_min_record_lock_duration_ms": lockMs,
    "kafka.group_share_record_lock_duration_ms": lockMs,
  }),
};

async function start({ access, tasks, cleanup, seed }: Fixture): Promise<Workload> {
  const random = new SimRandom(seed);
  const queueOf = () => cleanup.use(access.client("admin")).queue<string>(name);
  const queue = queueOf();
  await queue.declare({ trackJobs: true, attempts: 25, backoffMs: 20, maxBackoffMs: 100 });
  await queue.send("first", { id: "first", delayMs: 3_600_000 });
  const ids = Array.from({ length: idCount }, (_, i) => {
    const history = new IdHistory(`${i}`, Date.now);
    // The worker's client takes jobs before it calls the handler, and can lose them in a fault.
    history.setLosesLocks(true);
    return { id: `${i}`, history, fetch: history.fetch(), dueTimes: new Set<number>() };
  });
  type Id = (typeof ids)[number];
  const counts = { calls: 0, runs: 0, duplicates: 0, canceled: 0 };

  /** A lookup can fail in a fault, and has no effect. */
  async function lookUp(from: typeof queue, { id, history }: Id): Promise<string | undefined> {
    const call = history.lookUp();
    const view = await from.lookUp({ id }).then(viewOf, () => undefined);
    history.respond(call, view);
    return view;
  }

  async function operate(from: typeof queue, target: Id): Promise<void> {
    const { id, history, dueTimes } = target;
    const job = { name: `j${(counts.calls += 1)}`, ifExists: random.pick(ifExistsValues) };
    const kind = random.pick(["send", "send", "delay", "delay", "cancel", "lookUp", "lookUp"]);
    if (kind === "lookUp") return void (await lookUp(from, target));
    if (kind === "cancel") {
      const call = history.cancel(true);
      const wasInTime = await from.cancel({ id });
      counts.canceled += Number(wasInTime);
      return history.respond(call, wasInTime || 0);
    }
    if (kind === "delay") {
      // Each has another due time, which tells whether the send has left an earlier job waiting.
      let dueAt = Date.now() + random.pick([0, 30, 200, 1500]);
      while (dueTimes.has(dueAt)) dueAt += 1;
      dueTimes.add(dueAt);
      const call = history.delay({ ...job, dueAt });
      const sent = await from.send(job.name, { id, ifExists: job.ifExists, deliverAt: dueAt });
      return history.respond(call, sent.deliverAt === dueAt ? "kept" : "duplicate");
    }
    const call = history.send(job);
    const { isDuplicate } = await from.send(job.name, { id, ifExists: job.ifExists });
    history.acknowledge(call);
    counts.duplicates += Number(isDuplicate);
    // The queue has decided on the job once a lookup has succeeded.
    while (isDuplicate === null && (await lookUp(from, target)) === undefined) await Bun.sleep(100);
    history.respond(call, isDuplicate === null ? undefined : isDuplicate ? "duplicate" : "kept");
  }

  const users = Array.from({ length: usersPerId }, queueOf);
  const stops = ids.flatMap((id) =>
    users.map((from) => tasks.repeat("a user", 40, () => operate(from, id))),
  );
  const stop = new AbortController();
  async function handle(job: {
    readonly id: string | null;
    readonly value: string;
  }): Promise<void> {
    const target = elementAt(ids, Number(job.id));
    const { history, fetch } = target;
    // Only a fault can end the delivery before its handler does.
    history.allowEnding(fetch, "release", Date.now() + lockMs / 4);
    history.respond(fetch, job.value);
    target.fetch = history.fetch();
    counts.runs += 1;
    await Bun.sleep(random.pick([0, 20, 100]));
    const fails = random.chance(250);
    history.allowEnding(fetch, fails ? "release" : "accept");
    if (fails) throw new Error("a failure of the test");
  }
  const options = { concurrency: idCount, signal: stop.signal, onError() {} };
  tasks.spawn("the worker", () => queueOf().work(handle, options));

  return {
    topics: [delayTopicOf(name), name, offsetsTopic],
    waitForProgress: () => waitForGrowth("jobs run", () => [counts.calls, counts.runs], 10),
    async finish() {
      await Promise.all(stops.map((each) => each()));
      for (const id of ids)
        await waitFor(`ID ${id.id} has finished`, async () => {
          const view = await lookUp(queue, id);
          return /^(done|canceled)/.test(view ?? "") || view;
        });
      stop.abort();
      for (const { history, fetch } of ids) {
        history.respond(fetch, "none");
        history.verify();
      }
      const { calls, runs, duplicates, canceled } = counts;
      ok(duplicates > 0 && canceled > 0, "no job was dropped or canceled");
      return `${calls} calls and ${runs} runs of ${idCount} IDs have one order each, with ${duplicates} duplicates and ${canceled} cancels`;
    },
  };
}

function viewOf(job: { readonly state: string; readonly value: unknown } | null): string {
  if (job === null || job.state === "canceled") return job?.state ?? "unknown";
  return `${["waiting", "retrying"].includes(job.state) ? "queued" : job.state} ${String(job.value)}`;
}
