// The throughput of kcat while a returning node copies the topic that it reads, compared with the same
// cluster just before. Single-record batches are the most expensive input for repair.

import { produceBody, sendProduce } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import { Operator } from "../../test/operations/operator.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, compare } from "../harness/rounds.ts";

const topic = "repair";
const partitions = 12;
const size = 500;
const requestsInFlight = 32;

async function fill({ client, cluster }: Operator, count: number): Promise<void> {
  const batch = singleRecordBatch(Buffer.alloc(size, "x"), Date.now());
  const byLeader = Map.groupBy(
    (await client.admin.topic(topic)).partitions,
    ({ leader }) => leader,
  );
  for (const [leader, led] of byLeader) {
    const connection = await Connection.open(cluster.server(leader).address);
    const indexes = led.map(({ partition }) => partition);
    let left = count / partitions;
    const send = async (): Promise<void> => {
      while (left-- > 0)
        for (const { error } of (
          await sendProduce(connection, produceBody(topic, indexes, batch, -1))
        ).values())
          if (error !== 0) throw new Error(`node ${leader} rejected a batch with error ${error}`);
    };
    await Promise.all(Array.from({ length: requestsInFlight }, send));
    connection.close();
  }
}

async function measure(operator: Operator, count: number): Promise<Figures> {
  const { cluster } = operator;
  const args = ["-C", "-q", "-t", topic, "-o", "beginning", "-c", String(count), "-f", ""];
  const queue = [
    "-X",
    "queued.min.messages=5000000",
    "-X",
    "queued.max.messages.kbytes=2000000",
    "-X",
    "fetch.wait.max.ms=10",
  ];
  const replayMs = async (): Promise<number> => {
    const startMs = performance.now();
    await kcat(cluster.server(1).address, [...args, ...queue]);
    return performance.now() - startMs;
  };
  const rateOf = (times: readonly number[]): number =>
    (1000 * count * times.length) / times.reduce((sum, ms) => sum + ms);
  await replayMs();
  const idle = rateOf([await replayMs(), await replayMs(), await replayMs()]);
  await cluster.server(3).start();
  const startMs = performance.now();
  const times: number[] = [];
  do times.push(await replayMs());
  while ((await operator.health()).partitions.underReplicated > 0);
  // The repair ended during the last replay.
  const repairing = rateOf(times.slice(0, Math.max(1, times.length - 1)));
  return {
    idle_records_per_s: idle,
    repair_records_per_s: repairing,
    throughput_ratio: repairing / idle,
    repaired_batches_per_s: (1000 * count) / (performance.now() - startMs),
  };
}

export async function benchRepair(options: Options): Promise<void> {
  const count =
    partitions * Math.ceil((options.count ?? (options.quick ? 12_000 : 144_000)) / partitions);
  await using operator = await Operator.start(3, {
    "kafka.pyralog_auto_rebalance_enable": false,
    "storage.segment_max_size": 256 * 1024 * 1024,
  });
  const { cluster, client } = operator;
  const prepare = async (): Promise<void> => {
    if ((await client.admin.cluster()).topics.length > 0) await client.admin.deleteTopic(topic);
    await client.admin.createTopic({ name: topic, partitions });
    await cluster.server(3).stop();
    await operator.until(
      "node 3 is offline",
      async () => (await operator.health()).nodes[2]?.state === "fenced",
    );
    await fill(operator, count);
  };
  const side = { name: "pyralog", prepare, measure: () => measure(operator, count) } as const;
  await compare([side], options, { partitions, size, count });
}
