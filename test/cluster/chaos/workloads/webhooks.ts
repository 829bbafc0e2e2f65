// A webhook service on Node sends the events of 1,000 customers from a queue that is ordered by key. Some
// customers are dead until the end, and some are slow, at times for longer than a lock.
//
// Each customer's events must arrive in order and one at a time, and only a dead customer's may become
// dead letters. No event may arrive twice because of a rolling restart.

import { equal, ok } from "node:assert/strict";
import { join } from "node:path";
import { bundleForNode } from "../../../../release/archive/node_bundle.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Child } from "../../../harness/process/child.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import { offsetsTopic, type Process } from "./handler_runs.ts";
import type { Event } from "./webhooks_service.ts";

const name = "webhooks";
const customerCount = 1000;
const partitions = 3;
const lockMs = 6000;
/** An outcome is stored within this time, also on a busy machine. */
const storeMs = 3000;

/** One call of a customer's server. Times are Unix ms. */
interface Call {
  readonly customer: number;
  readonly number: number;
  readonly process: Process;
  readonly startedAt: number;
  /** Without an outcome, when its process was killed. */
  endedAt: number;
  outcome: string;
}

const needNode = () => needTool("node", "nodejs");

export const webhooks: WorkloadKind = {
  start,
  install: needNode,
  needs: ["plaintext"],
  settings: () => ({
    "kafka.group_share_min_record_lock_duration_ms": lockMs,
    "kafka.group_share_record_lock_duration_ms": lockMs,
  }),
};

const isDead = (customer: number): boolean => customer % 50 === 0;

function eventOf(customer: number, number: number): Event {
  if (isDead(customer)) return { number, ms: 5, fails: "while-dead" };
  const turn = customer + number;
  if (customer % 50 === 1)
    return { number, ms: turn % 7 === 0 ? lockMs + 500 : 2000, fails: "never" };
  return { number, ms: turn % 20, fails: turn % 13 === 0 ? "once" : "never" };
}

async function start({ access, members, tasks, logFolder }: Fixture): Promise<Workload> {
  const client = access.client("admin");
  const queue = client.queue<Event>(name);
  await queue.declare({ orderBy: "key", partitions, attempts: 6, backoffMs: 300 });
  const program = join(logFolder, "webhooks.mjs");
  await bundleForNode(join(import.meta.dir, "webhooks_service.ts"), program);

  const all: Process[] = [];
  const launch = async (): Promise<Process> => {
    const logPath = join(logFolder, `webhooks-${all.length}.log`);
    const child = new Child({ command: [needNode(), program, ...members.addresses], logPath });
    const process = { child, killedAt: Infinity };
    all.push(process);
    await waitFor("a worker has started", () => child.log() !== "");
    return process;
  };
  const running = [await launch(), await launch()];

  // A customer gets three events at once, so that they could overtake each other.
  const sentCounts = new Array<number>(customerCount).fill(0);
  const producer = client.producer({ deliveryTimeoutMs: deadlineMs });
  let turn = 0;
  const stopProducer = tasks.repeat("the producer of events", 200, async () => {
    const sends = Array.from({ length: 60 }, () => {
      const customer = Math.floor(turn++ / 3) % customerCount;
      const number = elementAt(sentCounts, customer);
      sentCounts[customer] = number + 1;
      const value = JSON.stringify(eventOf(customer, number));
      return producer.send({ topic: name, key: `c${customer}`, value });
    });
    await Promise.all(sends);
  });

  /** The rounds with a rolling restart. */
  const rolls: { readonly from: number; to: number }[] = [];
  const doneCount = () => [callsOf(all).filter(({ outcome }) => outcome === "done").length];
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
    waitForProgress: () => waitForGrowth("events arrive", doneCount, 300),
    async beforeFault(_, fault) {
      if (["roll", "shutdown", "upgrade", "rollback"].includes(fault))
        rolls.push({ from: Date.now(), to: Infinity });
    },
    async afterFault() {
      const roll = rolls.at(-1);
      if (roll?.to !== Infinity) return;
      // A lock that the restart has lost must run out before another fault can explain the repeat.
      await Bun.sleep(lockMs + storeMs);
      roll.to = Date.now();
    },
    async finish() {
      await waitFor("every customer has events", () => turn >= 3 * customerCount);
      await stopProducer();
      for (const { child } of running) child.kill("SIGUSR2");
      await waitFor("the queue has no lag", async () => {
        const lags = await client.admin.groups.lag(name);
        return lags.filter(({ lag }) => lag === 0).length === partitions || lags;
      });
      for (const { child } of running)
        equal(await child.stop(deadlineMs), 0, `a worker failed:\n${child.log().slice(-2000)}`);
      const dead = new Set<string>();
      await client
        .topic<Event>(`dlq.${name}`)
        .consume("webhook-auditor", ({ key, value }) => dead.add(`${key} ${value.number}`), {
          untilEnd: true,
        });
      const byCustomer = Map.groupBy(callsOf(all), ({ customer }) => customer);
      let repeatCount = 0;
      for (const [customer, sentCount] of sentCounts.entries()) {
        const calls = byCustomer.get(customer) ?? [];
        checkOrder(customer, calls, sentCount, dead);
        repeatCount += checkRepeats(calls, rolls);
      }
      return `webhooks: ${turn} events of ${customerCount} customers arrived in order, with ${dead.size} dead letters; ${repeatCount} repeated after a kill, and none in ${rolls.length} rolling restarts`;
    },
  };
}

/** In the order of their starts, and of their events if those are equal. */
function callsOf(processes: readonly Process[]): Call[] {
  const calls: Call[] = [];
  for (const process of processes) {
    const open = new Map<string, Call>();
    const lines = process.child.log().matchAll(/^(start|done|fail|lost) c((\d+) (\d+)) (\d+)\n/gm);
    for (const [, event = "", id = "", ...fields] of lines) {
      const [customer = -1, number = -1, at = -1] = fields.map(Number);
      const call = event === "start" ? undefined : open.get(id);
      if (call !== undefined) [call.endedAt, call.outcome] = [at, event];
      if (event !== "start") continue;
      const started = { customer, number, process, startedAt: at, endedAt: process.killedAt };
      open.set(id, elementAt(calls, calls.push({ ...started, outcome: "killed" }) - 1));
    }
  }
  return calls.sort((a, b) => a.startedAt - b.startedAt || a.number - b.number);
}

function checkOrder(
  customer: number,
  calls: readonly Call[],
  sentCount: number,
  dead: ReadonlySet<string>,
): void {
  for (const [i, { number, startedAt }] of calls.slice(1).entries()) {
    const previous = elementAt(calls, i);
    const what = `event ${number} of customer ${customer} started`;
    ok(previous.number <= number, `${what} after event ${previous.number}`);
    // A worker learns of a lost lock only after the lock has ended.
    const hasEnded = previous.endedAt <= startedAt || previous.outcome === "lost";
    ok(hasEnded, `${what} while event ${previous.number} was running`);
  }
  const arrived = new Set(
    calls.filter((each) => each.outcome === "done").map((each) => each.number),
  );
  for (let number = 0; number < sentCount; number += 1) {
    const isGivenUp = dead.has(`c${customer} ${number}`);
    ok(
      isGivenUp ? isDead(customer) : arrived.has(number),
      `event ${number} of customer ${customer} did not arrive`,
    );
  }
}

/** Returns the number of calls that followed a call of the same event that had not failed. */
function checkRepeats(
  calls: readonly Call[],
  rolls: readonly { readonly from: number; readonly to: number }[],
): number {
  let count = 0;
  for (const [i, { customer, number, startedAt }] of calls.slice(1).entries()) {
    const first = elementAt(calls, i);
    if (first.number !== number || first.outcome === "fail") continue;
    count += 1;
    const isInRoll = rolls.some(({ from, to }) => from <= first.endedAt && startedAt <= to);
    ok(
      !isInRoll || first.process.killedAt <= first.endedAt + storeMs,
      `a rolling restart repeated event ${number} of customer ${customer} at ${new Date(startedAt).toISOString()}`,
    );
  }
  return count;
}
