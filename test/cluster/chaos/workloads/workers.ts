// Jobs go through worker processes in a share group. Each fault also kills a worker, and adds a job that
// crashes its workers. Every job must be handled, none may be delivered after its accept was confirmed,
// and exactly the crashing jobs must end in the dead-letter topic.

import { ok } from "node:assert/strict";
import { join } from "node:path";
import type { Client } from "../../../../src/client/client.ts";
import { DeadLetterHeader } from "../../../../src/contracts/log/share.ts";
import { Child } from "../../../harness/process/child.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

/** The group has the name of the topic. */
const topic = "work";
const letters = "dlq.work";
const partitions = 3;

export async function startWorkers({
  access,
  members,
  plan,
  tasks,
  logFolder,
}: Fixture): Promise<Workload> {
  const { records = 6000, clients = 3 } = plan.sizes;
  const client = access.client("admin");
  const { admin } = client;
  await admin.createTopic({ name: topic, partitions });
  const configs = { "errors.deadletterqueue.group.enable": "true" };
  await admin.createTopic({ name: letters, partitions: 1, configs });
  await admin.configure(
    { group: topic },
    { "pyralog.share.retry.backoff.ms": "0", "errors.deadletterqueue.topic.name": letters },
  );
  const children: Child[] = [];
  const command = [
    process.execPath,
    join(import.meta.dir, "queue_worker.ts"),
    topic,
    ...members.addresses,
  ];
  const running = () => children.filter((child) => child.running);
  const stopSupervisor = tasks.repeat("the supervisor", 200, () => {
    while (running().length < clients)
      children.push(
        new Child({ command, logPath: join(logFolder, `worker-${children.length}.log`) }),
      );
  });
  await waitFor(
    "all workers have joined",
    async () => (await admin.groups.describe(topic).catch(() => null))?.members.length === clients,
  );

  const jobs = new Set<string>();
  const crashing = new Set<string>();
  const producer = client.producer();
  let isCrashDue = true;
  const stop = tasks.repeat("the producer of work", 200, async () => {
    const sends = Array.from({ length: Math.ceil(records / 40) }, async (_, i) => {
      const value = isCrashDue && i === 10 + (crashing.size % partitions) ? "crash" : "job";
      const { partition, offset } = await producer.send({
        topic,
        partition: i % partitions,
        value,
      });
      (value === "crash" ? crashing : jobs).add(`${partition}/${offset}`);
    });
    isCrashDue = false;
    await Promise.all(sends);
  });
  return {
    topics: ["__consumer_offsets", topic],
    waitForProgress: () => waitForGrowth("the queue accepts jobs", () => [jobs.size]),
    async duringFault() {
      running()[0]?.kill("SIGKILL");
      isCrashDue = true;
    },
    async finish() {
      await waitFor(`${records} jobs are sent`, () => jobs.size >= records);
      await stop();
      await waitFor("the queue is empty", async () => {
        const lags = await admin.groups.lag(topic);
        return lags.filter(({ lag }) => lag === 0).length === partitions || lags;
      });
      await stopSupervisor();
      for (const child of children) child.kill("SIGKILL");
      return verify(client, children, jobs, crashing);
    },
  };
}

/** Jobs are named PARTITION/OFFSET. Returns a summary. */
async function verify(client: Client, children: Child[], jobs: Set<string>, crashing: Set<string>) {
  const dead = new Set<string>();
  for await (const { records } of client.consumer([{ topic: letters }], { untilEnd: true }))
    for (const { headers } of records) {
      const text = (name: string) =>
        Buffer.from(headers.find(({ key }) => key === name)?.value ?? []).toString();
      dead.add(`${text(DeadLetterHeader.partition)}/${text(DeadLetterHeader.offset)}`);
    }
  const events = children
    .flatMap((child) => child.log().split("\n"))
    .filter(Boolean)
    .map((line) => line.split(" "));
  const acceptedAt = new Map<string, number>();
  for (const [kind, id = "", time] of events)
    if (kind === "accepted")
      acceptedAt.set(id, Math.min(Number(time), acceptedAt.get(id) ?? Infinity));
  const received = events.filter(([kind]) => kind === "received");
  const handled = new Set(received.map(([, id]) => id));
  const late = received.filter(
    ([, id = "", time]) => Number(time) > (acceptedAt.get(id) ?? Infinity),
  );
  const violations = {
    "never handled": [...jobs.difference(handled)],
    "delivered after their accept": late.map(([, id]) => id),
    "dead without a crash": [...dead.difference(crashing)],
    "crashing but not dead": [...crashing.difference(dead)],
    "lines of errors": events
      .filter(([kind]) => kind !== "received" && kind !== "accepted")
      .map((words) => words.join(" ")),
  };
  for (const [what, ids] of Object.entries(violations))
    ok(ids.length === 0, `${ids.length} ${what}: ${ids.slice(0, 9).join()}`);
  return `${handled.size} jobs in ${received.length} deliveries to ${children.length} processes, ${acceptedAt.size} accepts confirmed, ${dead.size} dead letters`;
}
