// Node processes run a queue worker and a group worker each. Their handlers take from nothing to longer
// than a lock, and some throw. Processes are added, stopped and killed throughout.
//
// Every record must be handled, or have a dead letter if it always throws. Each partition of the group
// must stay in order, with one handler at a time.
// A handler may succeed twice only if its process was killed soon after the first time,
// or if the leader of its partition or the coordinator changed meanwhile.

import { equal, ok } from "node:assert/strict";
import { join } from "node:path";
import { bundleForNode } from "../../../../release/archive/node_bundle.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Child } from "../../../harness/process/child.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import {
  type Change,
  checkOrder,
  checkOutcomes,
  offsetsTopic,
  type Process,
  type Run,
  runsOf,
  watchLeaders,
} from "./handler_runs.ts";
import type { Task } from "./slow_handlers_service.ts";

/** Each is also the name of its topic and its group. */
const roles = ["queue", "group"] as const;
const partitions = 4;
const lockMs = 3000;
/** An outcome is sent within a second. The rest allows for a busy machine. */
const storeMs = 3000;

const needNode = () => needTool("node", "nodejs");

export const handlers: WorkloadKind = {
  start,
  install: needNode,
  needs: ["plaintext"],
  settings: () => ({
    "kafka.offsets_topic_num_partitions": 1,
    "kafka.group_share_min_record_lock_duration_ms": lockMs,
    "kafka.group_share_record_lock_duration_ms": lockMs,
    "kafka.group_consumer_min_heartbeat_interval_ms": 500,
    "kafka.group_consumer_heartbeat_interval_ms": 500,
    "kafka.group_consumer_min_session_timeout_ms": 6000,
    "kafka.group_consumer_session_timeout_ms": 6000,
  }),
};

function taskOf(number: number): Task {
  if (number % 151 === 20) return { ms: lockMs + 1000, failures: 0 };
  if (number % 47 === 7) return { ms: 5, failures: 1000 };
  return { ms: number % 3 === 0 ? 0 : number % 100, failures: number % 13 === 3 ? 1 : 0 };
}

async function start(fixture: Fixture): Promise<Workload> {
  const { access, members, tasks, logFolder } = fixture;
  const client = access.client("admin");
  await client
    .queue("queue")
    .declare({ partitions, attempts: 10, backoffMs: 20, maxBackoffMs: 100 });
  await client.topic("group").declare({ partitions });
  await client.topic("dlq.group").declare();
  const program = join(logFolder, "handlers.mjs");
  await bundleForNode(join(import.meta.dir, "slow_handlers_service.ts"), program);

  const all: Process[] = [];
  const running: Process[] = [];
  const add = async (): Promise<void> => {
    const logPath = join(logFolder, `handlers-${all.length}.log`);
    const child = new Child({
      command: [needNode(), program, "steady", ...members.addresses],
      logPath,
    });
    const process = { child, killedAt: Infinity };
    for (const list of [all, running]) list.push(process);
    await waitFor("a worker has started", () => child.log() !== "");
  };
  const stop = async ({ child }: Process) =>
    equal(await child.stop(deadlineMs), 0, `a worker failed:\n${child.log().slice(-2000)}`);
  for (let i = 0; i < 2; i += 1) await add();
  const stopChurn = tasks.repeat("the deployment", 2500, async () => {
    await add();
    const oldest = elementAt(running.splice(0, 1), 0);
    if (all.length % 4 !== 0) return stop(oldest);
    ok(oldest.child.running, `a worker exited:\n${oldest.child.log().slice(-2000)}`);
    oldest.killedAt = Date.now();
    oldest.child.kill("SIGKILL");
  });

  const sent = { queue: new Map<string, Task>(), group: new Map<string, Task>() };
  const producer = client.producer({ deliveryTimeoutMs: deadlineMs });
  let count = 0;
  const stopProducer = tasks.repeat("the producer of tasks", 200, async () => {
    const numbers = Array.from({ length: 2 * partitions }, () => count++);
    const sends = roles.flatMap((topic) =>
      numbers.map(async (number) => {
        const partition = number % partitions;
        const task = taskOf(number);
        const { offset } = await producer.send({ topic, partition, value: JSON.stringify(task) });
        sent[topic].set(`${partition}/${offset}`, task);
      }),
    );
    await Promise.all(sends);
  });
  const changes = watchLeaders(fixture, client, roles);
  const doneCounts = () =>
    roles.flatMap((role) => {
      const done = runsOf(all, role).filter(({ doneAt }) => doneAt !== null);
      return Array.from(
        { length: partitions },
        (_, i) => done.filter(({ partition }) => partition === i).length,
      );
    });

  return {
    topics: [offsetsTopic, ...roles],
    waitForProgress: () => waitForGrowth("every partition is handled", doneCounts, 3),
    async finish() {
      await Promise.all([stopProducer(), stopChurn()]);
      for (const role of roles)
        await waitFor(`the ${role} has no lag`, async () => {
          const lags = await client.admin.groups.lag(role);
          return lags.filter(({ lag }) => lag === 0).length === partitions || lags;
        });
      await Promise.all(running.map(stop));
      const summaries = [];
      for (const role of roles) {
        const runs = runsOf(all, role);
        const dead = await checkOutcomes(client, role, runs, sent[role]);
        if (role === "group") checkOrder(runs, sent[role]);
        const repeats = checkRepeats(role, runs, changes);
        summaries.push(`${role}: ${sent[role].size} records, ${dead} dead letters, ${repeats}`);
      }
      const killed = all.filter(({ killedAt }) => killedAt < Infinity);
      return `${all.length} processes, ${killed.length} killed; ${summaries.join("; ")}`;
    },
  };
}

function checkRepeats(role: string, runs: readonly Run[], changes: readonly Change[]): string {
  const counts = { kill: 0, change: 0 };
  const successes = runs.filter(({ doneAt }) => doneAt !== null);
  for (const all of Map.groupBy(successes, ({ id }) => id).values())
    for (const [i, second] of all.slice(1).entries()) {
      const { id, partition, process, startedAt, doneAt } = elementAt(all, i);
      const isRelevant = ({ of, from, to }: Change): boolean =>
        [`${role}/${partition}`, `${offsetsTopic}/0`].includes(of) &&
        to >= startedAt - storeMs &&
        from <= second.startedAt + storeMs;
      if (process.killedAt <= (doneAt ?? 0) + storeMs) counts.kill += 1;
      else if (changes.some(isRelevant)) counts.change += 1;
      else
        ok(false, `the ${role} handled ${id} at ${new Date(startedAt).toISOString()}, and again`);
    }
  return `${counts.kill} repeated after a kill and ${counts.change} after a change of leader`;
}
