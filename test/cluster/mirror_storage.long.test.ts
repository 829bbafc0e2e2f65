// Mirrored topics in the storage engine. Their batches span unused offsets, up to billions, and must
// survive compaction, tiering and repair with each copyset strategy.

import { expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { mirrorSourceConfig } from "../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../src/mirror/cluster.ts";
import { failOver, verify } from "../../src/mirror/mirror.ts";
import { convertBatches } from "../../src/wire/mirrored_batches.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { ClusterFixture } from "../harness/servers/cluster_fixture.ts";
import { TestBucket } from "../harness/servers/object_stores.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";
import { get } from "../node/http/http.ts";

const compacted = { "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01" };
const kinds = {
  plain: {},
  table: { ...compacted, "segment.ms": "500" },
  tiered: { "remote.storage.enable": "true", "local.retention.ms": "0" },
};
const topics = copysetStrategies.flatMap((strategy) =>
  Object.entries(kinds).map(([kind, configs]) => ({
    name: `${kind}-${strategy}`,
    kind,
    configs: { ...configs, "pyralog.copyset.strategy": strategy },
  })),
);
const gapOffsets = 5e9;
const deadlineMs = 180_000;

const recordsOf = (count: number, value: string) =>
  Array.from({ length: count }, (_, key) => ({
    key: Buffer.from(`${key}`),
    value: Buffer.from(value),
    timestamp: Date.now(),
  }));

/** Creates the source's topics, each with one record and a gap after it. Returns their IDs. */
async function createSourceTopics(source: Cluster): Promise<string[]> {
  for (const { name, kind } of topics) {
    const configs = { ...(kind === "table" && kinds.table), [mirrorSourceConfig]: "a/b" };
    const { topicId } = await source.admin.createTopic({ name, configs });
    const records = buildBatch(recordsOf(1, "first"));
    const { batches } = convertBatches({ records, abortedTransactions: null }, 0);
    await appendBatches(
      await source.network.any(),
      batches.map((batch) => ({ topic: name, partition: 0, topicId, batch })),
    );
  }
  const { id, topics: created } = await source.topics(() => true);
  await failOver(source, await source.mirroredTopics(() => true), gapOffsets, () => {});
  return topics.map(({ name }) => `${id}/${created.get(name)?.topicId}`);
}

test("mirror: compaction, tiering and repair keep every offset, in any strategy", async () => {
  await using stack = new AsyncDisposableStack();
  const bucket = stack.use(await TestBucket.start("file"));
  const kafka = { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 };
  const origin = stack.adopt(await Server.start({ kafka }), (each) => each.dispose());
  const fixture = await ClusterFixture.start(4, 1, {
    ...bucket.settings(),
    "storage.remote.upload_interval_ms": 500,
    "replication.rebuild_delay_ms": 600_000,
    "kafka.offsets_topic_num_partitions": 1,
    "kafka.log_cleaner_backoff_ms": 500,
  });
  stack.defer(() => fixture.dispose());
  const { cluster } = fixture;
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  const source = stack.use(new Cluster({ bootstrap: [origin.address] }));
  const destination = stack.use(new Cluster({ bootstrap, retryMs: deadlineMs }));
  const sourceIds = await createSourceTopics(source);
  for (const [i, { name, configs }] of topics.entries()) {
    const all = { ...configs, [mirrorSourceConfig]: sourceIds[i] ?? "" };
    await destination.admin.createTopic({ name, replicas: 3, configs: all });
  }
  const sides = ["--from", origin.address, "-b", bootstrap.join()];
  const mirror = new RunningCli(["mirror", ...sides]);
  stack.defer(() => mirror.signal("SIGKILL"));

  const producer = new TransactionalProducer(source.network, "writer");
  await producer.init();
  const ids = topics.map(({ name }) => ({ topic: name, partition: 0 }));
  /** Commits 1,000 records to each topic, with 10 aborted ones after every 200. */
  const write = async (round: number) => {
    for (let i = 0; i < 10; i += 1) {
      const records = recordsOf(i % 2 === 0 ? 200 : 10, `${round}.${i}`);
      await Promise.all(topics.map(({ name }) => producer.writeRecords(name, () => records)));
      await producer.end(i % 2 === 0 ? "commit" : "abort");
    }
    await producer.init();
    const isCopied = async () =>
      Bun.deepEquals(await destination.ranges(ids), await source.ranges(ids));
    await until("the records are copied", isCopied, deadlineMs);
  };
  const compare = () =>
    verify(
      { source, destination },
      () => true,
      () => {},
    );

  await write(0);
  // Every disk is replaced, so the first records survive only through repair.
  for (const id of [1, 2, 3, 4]) {
    await cluster.wipe(id);
    await write(id);
    await cluster.whenReady();
    const isRepaired = async () =>
      (await fixture.statusOf(id))?.recovering === false &&
      (await destination.admin.cluster()).topics.every(({ partitions }) =>
        partitions.every(({ inSync, replicas }) => inSync.length === replicas.length),
      );
    await until(`node ${id} is repaired`, isRepaired, deadlineMs);
  }
  const { address } = cluster.server(1);
  const client = stack.use(new Client({ bootstrap: [address] }));
  const http = /HTTP\s+(http:\S+)/.exec(cluster.server(1).log())?.[1] ?? "";
  for (const { name } of topics.filter(({ kind }) => kind === "tiered"))
    await until(`most of ${name} is only in the bucket`, async () => {
      const { remote } = (await get(`${http}/v1/topics/${name}/storage`)).body;
      return remote[0]?.localStartOffset > gapOffsets + 4000;
    });
  for (const { name } of topics.filter(({ kind }) => kind === "table"))
    await until(`${name} is compacted`, async () => {
      const consumer = client.consumer([{ topic: name }], { untilEnd: true });
      return (await Array.fromAsync(consumer)).flatMap(({ records }) => records).length === 200;
    });
  const expected = topics
    .toSorted((a, b) => a.name.localeCompare(b.name))
    .map(({ name, kind }) => ({
      topic: name,
      records: kind === "table" ? 200 : 5001,
      difference: null,
    }));
  expect(await compare()).toMatchObject(expected);
  expect(mirror.err).not.toContain("stopped");

  const promote = ["promote", "--topics", ".*", "--from", origin.address, "-b", address];
  expect(await cli(["mirror", ...promote])).toMatchObject({ code: 0 });
  const writer = client.producer();
  for (const { name: topic } of topics)
    expect(await writer.send({ topic, key: "k", value: "v" })).toMatchObject({
      offset: 1 + gapOffsets + 5 * 1060,
    });
}, 900_000);
