// Many records wait for a year, and 100 schedules fire, while short delays are sent and some canceled. Each
// short one must be appended once and not early, unless its cancel was confirmed. With `restores`, all data
// directories are deleted in the end, and a cluster that is restored from the bucket must have what was waiting.

import { deepStrictEqual, ok, strictEqual } from "node:assert";
import { elementAt } from "../../../../src/base/arrays.ts";
import type { Client } from "../../../../src/client/client.ts";
import { delayTopicOf } from "../../../../src/contracts/log/delays.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { textOf } from "./topics.ts";

const topic = "reminders";
const yearMs = 365 * 86_400_000;
const scheduleCount = 100;
const everyMs = 1000;
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

/** Returns, by ID, the due time and the timestamp of each record in the topic. */
async function readDeliveries(client: Client) {
  const found = new Map<string, { dueAt: number; timestamp: number }[]>();
  for await (const { records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { headers, timestamp } of records) {
      const header = (name: string) =>
        textOf(headers.find(({ key }) => key === name)?.value ?? null);
      const dueAt = Number(header("pyralog-deliver-at"));
      found.getOrInsert(header("pyralog-id"), []).push({ dueAt, timestamp });
    }
  return found;
}

function scheduleCountsOf(found: Awaited<ReturnType<typeof readDeliveries>>): number[] {
  return range(scheduleCount).map((i) => found.get(`schedule-${i}`)?.length ?? 0);
}

export async function startDelays(fixture: Fixture, restores = false): Promise<Workload> {
  const { access, members, tasks, plan, bucket, cleanup } = fixture;
  const waitingCount = plan.sizes.records ?? 10_000;
  const client = cleanup.use(access.client("admin"));
  const reminders = client.topic(topic);
  await reminders.declare({ partitions: 3, configs: { "remote.storage.enable": true } });
  await Promise.all(
    range(waitingCount).map((i) => reminders.send(i, { id: `long-${i}`, delayMs: yearMs })),
  );
  const declareSchedules = async (): Promise<void> => {
    const declare = (i: number) => reminders.schedule(i, { id: `schedule-${i}`, everyMs });
    await Promise.all(range(scheduleCount).map(declare));
  };
  await declareSchedules();

  /** By ID, the due time, or null after a confirmed cancel. */
  const sent = new Map<string, number | null>();
  const sendShort = async (n: number): Promise<void> => {
    const id = `short-${n}`;
    const { deliverAt } = await reminders.send(n, { id, key: id, delayMs: (n * 37) % 2000 });
    // A short delay races with its cancel.
    const isCanceled = n % 3 === 0 && (await reminders.cancel({ id }));
    sent.set(id, isCanceled ? null : deliverAt);
  };
  const stops = [
    tasks.repeat("the short delays", plan.sizes.restMs ?? 50, async () => {
      const first = sent.size;
      await Promise.all(range(20).map((i) => sendShort(first + i)));
    }),
    tasks.repeat("an instance that declares the schedules", 700, declareSchedules),
  ];
  let deliveredCount = 0;
  const watcher = client.consumer([{ topic }]);
  tasks.spawn("the reader", async () => {
    for await (const { records } of watcher) deliveredCount += records.length;
  });

  const waitUntilUploaded = (name: string) =>
    waitFor(`${name} is uploaded`, async () => {
      const { remote } = await access.admin.storage(name);
      return (remote.length > 0 && remote.every((each) => each.backlogRecords === 0)) || remote;
    });

  return {
    topics: [delayTopicOf(topic), topic],
    waitForProgress: () =>
      waitForGrowth("records are delivered", () => [sent.size, deliveredCount]),
    async finish() {
      await Promise.all(stops.map((stop) => stop()));
      await waitFor("only the long delays and the schedules wait", async () => {
        const { count } = await reminders.delays();
        return count === waitingCount + scheduleCount || count;
      });
      watcher.close();
      const found = await readDeliveries(client);
      for (const [id, deliveries] of found) {
        ok(!id.startsWith("long-"), `${id} was delivered a year early`);
        const dueTimes = deliveries.map(({ dueAt }) => dueAt);
        strictEqual(new Set(dueTimes).size, dueTimes.length, `${id} was appended twice`);
        for (const { dueAt, timestamp } of deliveries) ok(timestamp >= dueAt, `${id} was early`);
      }
      for (const [id, deliverAt] of sent) {
        const dueTimes = found.get(id)?.map(({ dueAt }) => dueAt) ?? [];
        deepStrictEqual([id, dueTimes], [id, deliverAt === null ? [] : [deliverAt]]);
      }
      const fired = scheduleCountsOf(found);
      ok(Math.min(...fired) > 0, "a schedule never fired");
      const canceled = [...sent.values()].filter((each) => each === null).length;
      return `${waitingCount} records wait; ${sent.size - canceled} were appended once, and ${canceled} canceled; each of ${scheduleCount} schedules fired at least ${Math.min(...fired)} times`;
    },

    async afterAll() {
      if (!restores) return;
      // The bucket catches up only while the schedules write nothing.
      await access.admin.configure({ topic }, { "pyralog.delay.paused": true });
      await access.waitForMetadata();
      for (const name of [topic, delayTopicOf(topic)]) await waitUntilUploaded(name);
      const before = await readDeliveries(client);
      const { metadataIndex } = await access.get<{ metadataIndex: number }>("/v1/cluster");
      await waitFor("a current snapshot is in the bucket", async () =>
        (await bucket.list("snapshots/")).some(
          ({ key }) => Number.parseInt(elementAt(key.split("/"), 2), 10) >= metadataIndex,
        ),
      );
      await Promise.all(members.all.map((member) => member.wipe()));
      await members.startAll();
      await access.cli("restore -o json");

      await using restored = access.client("admin");
      await restored.admin.waitForTopic(delayTopicOf(topic));
      const again = restored.topic(topic);
      strictEqual((await again.delays()).count, waitingCount + scheduleCount);
      strictEqual(
        (await again.lookUp({ id: `long-${waitingCount - 1}` }))?.value,
        waitingCount - 1,
      );
      await restored.admin.configure({ topic }, { "pyralog.delay.paused": false });
      const fired = scheduleCountsOf(before);
      await waitFor("every schedule fires again", async () =>
        scheduleCountsOf(await readDeliveries(restored)).every((n, i) => n > elementAt(fired, i)),
      );
      const after = await readDeliveries(restored);
      for (const id of sent.keys()) deepStrictEqual(after.get(id), before.get(id));
      const results = await Promise.all(
        range(waitingCount).map((i) => again.cancel({ id: `long-${i}` })),
      );
      ok(!results.includes(false), `long-${results.indexOf(false)} was not restored`);
    },
  };
}
