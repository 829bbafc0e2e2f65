// Node processes run a queue worker and a group worker each. Their handlers take from nothing to longer
// than a lock, and some throw. Processes are added, stopped and killed throughout.
//
// Every record must be handled, or have a dead letter if it always throws. Each partition of the group
// must stay in order. A handler may succeed twice only if its process was killed soon after the first time,
// or if the leader of its partition or the coordinator changed meanwhile.

import { deepEqual, equal, ok } from "node:assert/strict";
import { join } from "node:path";
import { bundleForNode } from "../../../../release/archive/node_bundle.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import type { Client } from "../../../../src/client/client.ts";
import { DeadLetterHeader } from "../../../../src/contracts/log/share.ts";
import { Child } from "../../../harness/process/child.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import type { Task } from "./slow_handlers_service.ts";

/** Each is also the name of its topic and its group. */
const roles = ["queue", "group"] as const;
const [partitions, lockMs, offsetsTopic] = [4, 3000, "__consumer_offsets"];
/** An outcome is sent within a second. The rest allows for a busy machine. */
const storeMs = 3000;

interface Process {
  readonly child: Child;
  killedAt: number;
}

/** `id` is PARTITION/OFFSET, and times are Unix milliseconds. */
interface Run {
  readonly id: string;
  readonly partition: number;
  readonly offset: number;
  readonly process: Process;
  readonly startedAt: number;
  doneAt: number | null;
}

/** The leader of TOPIC/PARTITION changed, or was down, at some time in [from, to]. */
interface Change {
  readonly of: string;
  readonly from: number;
  readonly to: number;
}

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

  const [all, running]: [Process[], Process[]] = [[], []];
  const add = async (): Promise<void> => {
    const logPath = join(logFolder, `handlers-${all.length}.log`);
    const child = new Child({ command: [needNode(), program, ...members.addresses], logPath });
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
        const [partition, task] = [number % partitions, taskOf(number)];
        const { offset } = await producer.send({ topic, partition, value: JSON.stringify(task) });
        sent[topic].set(`${partition}/${offset}`, task);
      }),
    );
    await Promise.all(sends);
  });
  const changes = watchLeaders(fixture, client);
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

function watchLeaders({ tasks, members }: Fixture, client: Client): readonly Change[] {
  const changes: Change[] = [];
  const last = new Map<string, { readonly leader: number; readonly at: number }>();
  tasks.repeat("the watcher of leaders", 100, async () => {
    const at = Date.now();
    for (const topic of (await client.admin.cluster([offsetsTopic, ...roles])).topics)
      for (const { partition, leader: listed } of topic.partitions) {
        const of = `${topic.name}/${partition}`;
        const leader = listed > 0 && members.of(listed).server.running ? listed : -1;
        const before = last.get(of) ?? { leader, at };
        if (leader < 0 || leader !== before.leader)
          changes.push({ of, from: before.at, to: Date.now() });
        last.set(of, { leader, at });
      }
  });
  return changes;
}

/** In the order of their starts. */
function runsOf(processes: readonly Process[], role: string): Run[] {
  const runs: Run[] = [];
  for (const process of processes) {
    const latest = new Map<string, Run>();
    const lines = process.child.log().matchAll(new RegExp(`^(start|done) ${role} (.*)\\n`, "gm"));
    for (const [, event, fields = ""] of lines) {
      const [partition = -1, offset = -1, at = -1] = fields.split(" ").map(Number);
      const id = `${partition}/${offset}`;
      // After a lost lock, a process can run a job twice at once.
      const open = latest.get(id);
      if (event === "done" && open?.doneAt === null) open.doneAt = at;
      else {
        const startedAt = event === "done" ? (open?.startedAt ?? at) : at;
        const run = {
          id,
          partition,
          offset,
          process,
          startedAt,
          doneAt: event === "done" ? at : null,
        };
        runs.push(run);
        latest.set(id, run);
      }
    }
  }
  return runs.sort((a, b) => a.startedAt - b.startedAt);
}

const isDoomed = (task: Task | undefined): boolean => (task?.failures ?? 0) > 1;

/** Returns the number of dead letters. */
async function checkOutcomes(
  client: Client,
  role: string,
  runs: readonly Run[],
  sent: ReadonlyMap<string, Task>,
): Promise<number> {
  const dead = new Set<string>();
  await client
    .topic<Task>(`dlq.${role}`)
    .consume(
      `auditor-${role}`,
      ({ headers }) =>
        dead.add(`${headers[DeadLetterHeader.partition]}/${headers[DeadLetterHeader.offset]}`),
      { untilEnd: true },
    );
  const done = new Set(runs.filter(({ doneAt }) => doneAt !== null).map(({ id }) => id));
  const doomed = new Set([...sent.keys()].filter((id) => isDoomed(sent.get(id))));
  deepEqual(dead, doomed, `the ${role}'s dead letters are not the records that always throw`);
  const missing = [...sent.keys()].filter((id) => !done.has(id) && !dead.has(id));
  deepEqual(missing, [], `the ${role} never handled ${missing.slice(0, 9).join()}`);
  return dead.size;
}

function checkOrder(runs: readonly Run[], sent: ReadonlyMap<string, Task>): void {
  const byId = Map.groupBy(runs, ({ id }) => id);
  for (const { id, partition, offset, startedAt } of runs.filter((each) => each.offset > 0)) {
    const previous = `${partition}/${offset - 1}`;
    const hasEnded = (run: Run): boolean =>
      (isDoomed(sent.get(previous)) ? run.startedAt : (run.doneAt ?? Infinity)) <= startedAt;
    ok(byId.get(previous)?.some(hasEnded), `the group started ${id} before ${previous} had ended`);
  }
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
