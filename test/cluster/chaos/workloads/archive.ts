// A topic with many partitions and much old data. An idempotent producer keeps writing to every
// partition, and a consumer replays them one after another. Each record holds its partition and offset,
// so a lost or repeated one shows. Reports the slowest write during each fault.

import { deepEqual, equal, ok } from "node:assert/strict";
import { viewOf } from "../../../../src/base/arrays.ts";
import { deadlineMs, report, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const topic = "archive";
const oldRecordBytes = 10_000;
const newRecordBytes = 8;
/** Between two writes. A pause can be this much longer than the slowest write. */
const restMs = 250;
/** The time of a slower write helps to find its cause in the logs. */
const reportedMsMin = 1500;

export async function startArchive({ access, plan, tasks }: Fixture): Promise<Workload> {
  const { archivePartitions: partitions = 12, megabytes = 20, megabytesPerSecond = 1 } = plan.sizes;
  const indexes = [...Array(partitions).keys()];
  const client = access.client("admin");
  await client.admin.createTopic({ name: topic, partitions, replicas: 3 });
  const producer = client.producer({ deliveryTimeoutMs: deadlineMs, compression: "none" });
  let end = 0;
  let slowestMs = 0;
  let replayCount = 0;

  async function write(bytes: number): Promise<void> {
    const startMs = performance.now();
    const sends = indexes.map(async (partition) => {
      const value = Buffer.alloc(bytes, "x");
      value.writeUInt32BE(partition, 0);
      value.writeUInt32BE(end, 4);
      const { offset } = await producer.send({ topic, partition, value });
      equal(offset, end, `${topic}/${partition}: record ${end} got offset ${offset}`);
    });
    await Promise.all(sends);
    end += 1;
    const ms = performance.now() - startMs;
    slowestMs = Math.max(slowestMs, ms);
    if (ms > reportedMsMin && bytes === newRecordBytes)
      report(`  a write took ${Math.round(ms)} ms`);
  }

  /** Returns the number of records. */
  async function replay(partition: number): Promise<number> {
    const options = { untilEnd: true, retryMs: deadlineMs };
    let next = 0;
    for await (const { records } of client.consumer([{ topic, partition }], options))
      for (const { offset, value } of records) {
        ok(value !== null, `${topic}/${partition}: offset ${offset} has no value`);
        const view = viewOf(value);
        deepEqual([view.getUint32(0), view.getUint32(4), offset], [partition, next, next]);
        next += 1;
      }
    return next;
  }

  while (end * partitions * oldRecordBytes < megabytes * 1e6) await write(oldRecordBytes);
  report(`${topic} has ${megabytes} MB in ${partitions} partitions`);
  const stops = [
    tasks.repeat("the archive's producer", restMs, () => write(newRecordBytes)),
    tasks.repeat("the replay", (1000 * megabytes) / partitions / megabytesPerSecond, async () => {
      const partition = replayCount % partitions;
      const acknowledged = end;
      const count = await replay(partition);
      ok(count >= acknowledged, `${topic}/${partition} has ${count} of ${acknowledged} records`);
      replayCount += 1;
    }),
  ];
  return {
    topics: [topic],
    waitForProgress: () =>
      waitForGrowth("the archive is written and read", () => [end, replayCount]),
    measureFault() {
      slowestMs = 0;
      return () => `longest pause of a partition ${Math.round(slowestMs)} ms`;
    },
    async finish() {
      await Promise.all(stops.map((stop) => stop()));
      for (const partition of indexes)
        equal(await replay(partition), end, `${topic}/${partition} does not end at offset ${end}`);
      return `the archive has each of its ${end * partitions} records once, after ${replayCount} replays of a partition`;
    },
  };
}
