// A producer, a group member and a queue worker use the Bun client with its defaults, and retry nothing
// themselves. A send may time out, but no consumer may throw. Every acknowledged record must be stored at
// its offset and reach both consumers, and the log must have no duplicate and keep the order of the sends.

import { equal, ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Client, UnreachableError } from "../../../../src/client/client.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { textOf } from "./topics.ts";

const [topic, partitions] = ["bun-client", 6];

/** The records that one application has completed. A record's value is its number. */
class Progress {
  readonly numbers = new Set<number>();
  readonly counts = new Array<number>(partitions).fill(0);
  /** The longest time between two records of one partition. */
  pauseMs = 0;
  readonly #lastAt = new Map<number, number>();

  add(partition: number, number: number): void {
    const now = performance.now();
    this.pauseMs = Math.max(this.pauseMs, now - (this.#lastAt.get(partition) ?? now));
    this.#lastAt.set(partition, now);
    this.numbers.add(number);
    this.counts[partition] = elementAt(this.counts, partition) + 1;
  }
}

export async function startBunClient({ access, members, tasks }: Fixture): Promise<Workload> {
  await access.admin.createTopic({ name: topic, partitions });
  await access.admin.configure({ group: "bun-queue" }, { "share.auto.offset.reset": "earliest" });
  await access.waitForMetadata();
  const connect = () => new Client({ bootstrap: members.addresses });
  const progress = { producer: new Progress(), group: new Progress(), queue: new Progress() };
  /** Of the acknowledged records, by number. */
  const offsets = new Map<number, number>();
  let sentCount = 0;

  const producer = connect().producer();
  const stop = tasks.repeat("the Bun producer", 100, () => {
    for (let partition = 0; partition < partitions; partition += 1) {
      const number = sentCount++;
      producer.send({ topic, partition, value: `${number}` }).then(
        ({ offset }) => {
          offsets.set(number, offset);
          progress.producer.add(partition, number);
        },
        (error: unknown) => error instanceof UnreachableError || tasks.fail("a send failed", error),
      );
    }
  });
  const group = connect().groupConsumer("bun-group", [topic]);
  tasks.spawn("the Bun group member", async () => {
    for await (const { partition, records } of group)
      for (const { value } of records) progress.group.add(partition, Number(textOf(value)));
  });
  const queue = connect().shareConsumer("bun-queue", [topic]);
  tasks.spawn("the Bun queue worker", async () => {
    for await (const { partition, value } of queue)
      progress.queue.add(partition, Number(textOf(value)));
  });

  const all = Object.entries(progress);
  return {
    topics: [topic],
    waitForProgress: () =>
      waitForGrowth("the Bun clients continue", () => all.flatMap(([, { counts }]) => counts), 3),
    measureFault() {
      for (const [, each] of all) each.pauseMs = 0;
      return () =>
        `pauses: ${all.map(([name, { pauseMs }]) => `${name} ${Math.round(pauseMs)} ms`).join(", ")}`;
    },
    async finish() {
      await stop();
      await producer.close();
      await verify(access.client("admin"), offsets);
      for (const [name, { numbers }] of all)
        await waitFor(`the ${name} has every acknowledged record`, () => {
          const missing = progress.producer.numbers.difference(numbers);
          return missing.size === 0 || [...missing].slice(0, 9);
        });
      await Promise.all([group.close(), queue.close()]);
      const totals = all.map(([name, { counts }]) => `${name} ${counts.reduce((a, b) => a + b)}`);
      return `${sentCount} sends, none stored twice; completed: ${totals.join(", ")}`;
    },
  };
}

async function verify(client: Client, offsets: ReadonlyMap<number, number>): Promise<void> {
  const stored = new Map<number, number>();
  const last = new Array<number>(partitions).fill(-1);
  for await (const { partition, records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { offset, value } of records) {
      const [before, number] = [elementAt(last, partition), Number(textOf(value))];
      ok(number > before, `${topic}/${partition}: record ${number} follows ${before}`);
      last[partition] = number;
      stored.set(number, offset);
    }
  for (const [number, offset] of offsets)
    equal(stored.get(number), offset, `record ${number} is not at its acknowledged offset`);
}
