// Two supervised Node processes share a consumer group with the default timeouts, and one record after
// another kills the process that handles it.
//
// Exactly those records must become dead letters, and every other one must be handled, in order and with
// one handler at a time in each partition. A dead process's partitions must continue within ten seconds,
// unless the coordinator changed meanwhile.

import { equal, ok } from "node:assert/strict";
import { join } from "node:path";
import { bundleForNode } from "../../../../release/archive/node_bundle.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Child } from "../../../harness/process/child.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import { deadlineMs, waitFor } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import {
  type Change,
  checkOrder,
  checkOutcomes,
  offsetsTopic,
  type Process,
  runsOf,
  watchLeaders,
} from "./handler_runs.ts";
import type { Task } from "./slow_handlers_service.ts";

/** The name of the topic and the group. */
const role = "fragile";
const partitions = 4;
const takeoverMsMax = 10_000;

const needNode = () => needTool("node", "nodejs");

export const crashingHandlers: WorkloadKind = {
  start,
  install: needNode,
  needs: ["plaintext"],
  settings: () => ({ "kafka.offsets_topic_num_partitions": 1 }),
};

async function start(fixture: Fixture): Promise<Workload> {
  const { access, members, tasks, logFolder } = fixture;
  const client = access.client("admin");
  await client.topic(role).declare({ partitions });
  await client.topic(`dlq.${role}`).declare();
  // Another workload may have shortened the cluster's defaults.
  const timeouts = {
    "consumer.session.timeout.ms": 45_000,
    "consumer.heartbeat.interval.ms": 5000,
  };
  await client.admin.configure({ group: role }, timeouts);
  const program = join(logFolder, `${role}.mjs`);
  await bundleForNode(join(import.meta.dir, "slow_handlers_service.ts"), program);

  const all: Process[] = [];
  const stopSupervisor = tasks.repeat("the supervisor", 200, () => {
    for (const process of all) {
      if (process.child.running || process.killedAt < Infinity) continue;
      const log = process.child.log();
      process.killedAt = Number(/^killed (\d+)$/m.exec(log)?.[1]);
      ok(process.killedAt > 0, `a consumer exited:\n${log.slice(-2000)}`);
    }
    if (all.filter(({ killedAt }) => killedAt === Infinity).length >= 2) return;
    const logPath = join(logFolder, `${role}-${all.length}.log`);
    const child = new Child({
      command: [needNode(), program, role, ...members.addresses],
      logPath,
    });
    all.push({ child, killedAt: Infinity });
  });

  const sent = new Map<string, Task>();
  const producer = client.producer({ deliveryTimeoutMs: deadlineMs });
  const send = async (partition: number, task: Task): Promise<number> => {
    const { offset } = await producer.send({ topic: role, partition, value: JSON.stringify(task) });
    sent.set(`${partition}/${offset}`, task);
    return offset;
  };
  let count = 0;
  const stopProducer = tasks.repeat("the producer of healthy records", 200, async () => {
    const numbers = Array.from({ length: 2 * partitions }, () => count++);
    const taskOf = (number: number) => ({
      ms: number % 61 === 0 ? 400 : number % 3,
      failures: Number(number % 13 === 3),
    });
    await Promise.all(numbers.map((number) => send(number % partitions, taskOf(number))));
  });
  const committedAt = async (partition: number): Promise<number> =>
    (await client.admin.groups.offsets(role)).find((each) => each.partition === partition)
      ?.offset ?? 0;
  let killerCount = 0;
  const stopKillers = tasks.repeat("the producer of records that kill", 2000, async () => {
    const partition = killerCount++ % partitions;
    const offset = await send(partition, { ms: 20, failures: 0, kills: true });
    await waitFor(
      "the group has passed the record that kills",
      async () => (await committedAt(partition)) > offset,
    );
  });
  const changes = watchLeaders(fixture, client, []);

  return {
    topics: [offsetsTopic, role],
    async waitForProgress() {
      const doneCount = () => runsOf(all, role).filter(({ doneAt }) => doneAt !== null).length;
      const before = doneCount();
      await waitFor("the crashing group handles records", () => doneCount() > before);
    },
    async finish() {
      // In a short run, every crash can have coincided with a fault.
      await waitFor("a process has crashed without a failover", () =>
        all.some(
          ({ killedAt }) => killedAt + takeoverMsMax < Date.now() && !isNear(changes, killedAt),
        ),
      );
      await Promise.all([stopProducer(), stopKillers()]);
      await waitFor("the crashing group has no lag", async () => {
        const lags = await client.admin.groups.lag(role);
        return lags.filter(({ lag }) => lag === 0).length === partitions || lags;
      });
      await stopSupervisor();
      for (const { child } of all.filter(({ killedAt }) => killedAt === Infinity))
        equal(await child.stop(deadlineMs), 0, `a consumer failed:\n${child.log().slice(-2000)}`);
      const runs = runsOf(all, role);
      const dead = await checkOutcomes(client, role, runs, sent);
      checkOrder(runs, sent);
      return `${sent.size} records, ${dead} dead letters; ${checkTakeovers(all, changes)}`;
    },
  };
}

function eventsOf({ child }: Process) {
  return Array.from(child.log().matchAll(/^(assigned|revoked) (\d+) (\d+)$/gm), (match) => ({
    isAssigned: match[1] === "assigned",
    partition: Number(match[2]),
    at: Number(match[3]),
  }));
}

/** A member needs a moment to reach a new coordinator. */
function isNear(changes: readonly Change[], killedAt: number): boolean {
  return changes.some(({ from, to }) => to >= killedAt - 3000 && from <= killedAt + takeoverMsMax);
}

function checkTakeovers(all: readonly Process[], changes: readonly Change[]): string {
  const assignments = all.flatMap(eventsOf).filter(({ isAssigned }) => isAssigned);
  const crashed = all.filter(({ killedAt }) => killedAt < Infinity);
  const waitsMs: number[] = [];
  for (const process of crashed) {
    const { killedAt } = process;
    if (isNear(changes, killedAt)) continue;
    const held = [...Map.groupBy(eventsOf(process), ({ partition }) => partition).values()]
      .map((events) => elementAt(events, events.length - 1))
      .filter(({ isAssigned }) => isAssigned);
    const waitMs = Math.max(
      ...held.map(({ partition }) => {
        const later = assignments.filter(
          (each) => each.partition === partition && each.at > killedAt,
        );
        return Math.min(...later.map(({ at }) => at)) - killedAt;
      }),
    );
    ok(
      waitMs <= takeoverMsMax,
      `partitions waited ${waitMs} ms after the crash at ${new Date(killedAt).toISOString()}`,
    );
    waitsMs.push(waitMs);
  }
  ok(waitsMs.length > 0, "every crash coincided with a change of the coordinator");
  return `${crashed.length} crashes, ${waitsMs.length} without a failover, which cost at most ${Math.max(...waitsMs)} ms`;
}
