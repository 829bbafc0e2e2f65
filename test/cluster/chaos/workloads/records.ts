// An idempotent producer records what it sends and what is acknowledged, while a consumer verifies what
// it reads. Every acknowledged record must be readable exactly once and in order (history.ts).

import { ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Client, type ConsumedRecord } from "../../../../src/client/client.ts";
import type { Header, StoredRecord } from "../../../harness/kafka/batch.ts";
import { PartitionHistory, Verdict } from "../../../harness/history.ts";
import { recordOf } from "../payload.ts";
import { deadlineMs, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

/** Unacknowledged records per partition. */
const inFlightMax = 64;
const partitions = 4;

/** Each checkpoint verifies and deletes the topic, so that the disks do not fill. */
export async function startRecords(fixture: Fixture): Promise<Workload> {
  let topicCount = 1;
  let verifiedCount = 0;
  let load = await startLoad(fixture, "records-1");
  const verify = async (): Promise<number> => {
    verifiedCount += (await load.finish()).length;
    await fixture.access.admin.deleteTopic(load.topic);
    return verifiedCount;
  };
  return {
    get topics() {
      return [load.topic];
    },
    waitForProgress: () => waitForGrowth("every partition accepts records", load.acked),
    async duringFault(fault, victims) {
      if (fault !== "split") return;
      const isInMajority = (id: number) => !victims.includes(fixture.members.of(id));
      const available = (await fixture.access.admin.topic(load.topic)).partitions.filter(
        ({ replicas }) => replicas.filter(isInMajority).length >= 2,
      );
      ok(available.length > 0, "no partition has a quorum on the larger side");
      const acked = () => available.map(({ partition }) => elementAt(load.acked(), partition));
      await waitForGrowth("the majority accepts records", acked, 1, fixture.plan.recoveryMsMax);
    },
    async checkpoint() {
      await verify();
      topicCount += 1;
      load = await startLoad(fixture, `records-${topicCount}`);
    },
    finish: async () => `${await verify()} records read back in order`,
  };
}

interface LoadOptions {
  readonly configs?: Readonly<Record<string, string>>;
  /** For each partition. By default, each step fills the window. */
  readonly recordsPerStep?: number;
  readonly largeInterval?: number;
}

export async function startLoad(
  { access, plan, seed, tasks }: Fixture,
  topic: string,
  { configs = {}, recordsPerStep = inFlightMax, largeInterval }: LoadOptions = {},
) {
  const { restMs = 300, replicas } = plan.sizes;
  // Unsynced records may then be lost (docs/concepts/durability.md), so only the order is checked.
  const mayLose =
    plan.settings["replication.durability"] === "os" && plan.faults.includes("blackout");
  const client = new Client({ ...access.optionsOf("load"), connectTimeoutMs: 1000 });
  await client.admin.createTopic({
    name: topic,
    partitions,
    configs,
    ...(replicas && { replicas }),
  });
  const verdict = new Verdict();
  const check = () => ok(mayLose || verdict.clean, verdict.messages.join("\n"));
  const histories = Array.from(
    { length: partitions },
    (_, partition) => new PartitionHistory({ seed, topic, partition, largeInterval }, verdict),
  );
  const producer = client.producer({ lingerMs: 2, deliveryTimeoutMs: deadlineMs });
  const send = (history: PartitionHistory): void => {
    const batch = history.recordSend(1);
    const record = {
      topic,
      partition: history.source.partition,
      ...recordOf(history.source, batch.first),
    };
    producer.enqueue(record, (error, delivered) => {
      if (delivered === null) history.recordRejection(batch, String(error));
      else history.recordAck(batch, delivered.offset);
    });
  };
  const stop = tasks.repeat(`the history of ${topic}`, restMs, () => {
    check();
    for (const history of histories) {
      const count = Math.min(recordsPerStep, inFlightMax - history.pending.length);
      for (let i = 0; i < count; i += 1) send(history);
    }
    return producer.waitForCapacity();
  });
  const consumer = client.consumer([{ topic }], { maxWaitMs: 100, retryMs: deadlineMs });
  if (!mayLose)
    tasks.spawn(`the consumer of ${topic}`, async () => {
      for await (const { partition, records } of consumer)
        for (const record of records) histories[partition]?.recordRead(copyRecord(record));
    });

  /** Returns the size of each value that it has read. */
  async function finish(): Promise<number[]> {
    await stop();
    await producer.close();
    consumer.close();
    const found = histories.map(() => ({
      logStart: 0,
      highWatermark: 0,
      records: [] as StoredRecord[],
    }));
    for await (const batch of client.consumer([{ topic }], { untilEnd: true })) {
      const contents = elementAt(found, batch.partition);
      contents.highWatermark = batch.highWatermark;
      for (const record of batch.records) {
        const last = contents.records.at(-1)?.offset ?? -1;
        ok(record.offset > last, `${topic}/${batch.partition}: ${record.offset} follows ${last}`);
        contents.records.push(copyRecord(record));
      }
    }
    for (const [i, history] of histories.entries()) history.check(elementAt(found, i));
    check();
    await client.close();
    return found.flatMap(({ records }) => records.map(({ value }) => value?.length ?? 0));
  }
  return { topic, acked: () => histories.map(({ acked }) => acked), finish };
}

/** Copies a record, because its fields are views into the Fetch response. */
function copyRecord(record: ConsumedRecord): StoredRecord {
  const copy = (bytes: Uint8Array | null) => (bytes === null ? null : new Uint8Array(bytes));
  const { offset, timestamp, key, value, headers } = record;
  const pairs = headers.map((header): Header => [header.key, copy(header.value)]);
  return { offset, timestamp, key: copy(key), value: copy(value), headers: pairs };
}
