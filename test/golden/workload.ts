// Makes a cluster write each of its persistent formats. When you add a format, use it here.

import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { blockShift } from "../../src/base/limits.ts";
import type { Acl } from "../../src/client/client.ts";
import { check } from "../../src/client/responses.ts";
import { apis } from "../../src/wire/apis.ts";
import { initProducerId } from "../harness/kafka/apis.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { joinGroup, syncGroup } from "../harness/kafka/groups.ts";
import { TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { until } from "../harness/until.ts";
import { type GoldenCluster, sessionTimeoutMs, user } from "./golden_cluster.ts";

const codecs = ["uncompressed", "gzip", "snappy", "lz4", "zstd"];
const plainTopics = [...copysetStrategies, ...codecs];

/** Two replicas on three nodes, so that the striped strategies have a choice of nodes. */
export async function createTopics({ client: { admin } }: GoldenCluster): Promise<void> {
  const create = (name: string, configs = {}) => admin.createTopic({ name, replicas: 2, configs });
  for (const name of copysetStrategies) await create(name, { "pyralog.copyset.strategy": name });
  for (const name of codecs) await create(name, { "compression.type": name });
  for (const name of ["transactions", "trimmed", "http", "deleted"]) await create(name);
  await create("compacted", { "cleanup.policy": "compact", "max.compaction.lag.ms": "1" });
  await create("tiered", { "remote.storage.enable": "true", "local.retention.ms": "1" });
}

/** Writes five batches, with tombstones and headers, to each topic. */
export async function writeRecords(cluster: GoldenCluster, topics = plainTopics): Promise<void> {
  const producer = cluster.client.producer();
  for (let batch = 0; batch < 5; batch += 1) {
    const records = topics.flatMap((topic) =>
      Array.from({ length: 8 }, (_, i) => ({
        topic,
        key: `key-${batch + i}`,
        value: i === 3 ? null : `${topic}-${batch}-${i}`,
        headers: Object.entries({ batch: `${batch}`, empty: null }),
      })),
    );
    await Promise.all(records.map((record) => producer.send(record)));
  }
}

/** Fills several offset blocks, so that a reader must choose the same copysets as the writer. */
export async function writeStripes({ client }: GoldenCluster): Promise<void> {
  const producer = client.producer();
  for (const topic of copysetStrategies)
    for (let count = 0; count < 5 << blockShift; count += 500) {
      const send = () => producer.send({ topic, value: "", timestamp: count });
      await Promise.all(Array.from({ length: 500 }, send));
    }
}

/** Writes compacted chunks with a dirty tail, and transactions in the log and in the bucket. */
export async function writeChunks(cluster: GoldenCluster): Promise<void> {
  const { admin } = cluster.client;
  for (const outcome of ["abort", "commit"] as const) {
    const producer = new TransactionalProducer(cluster.network, outcome);
    await producer.init();
    for (const topic of ["transactions", "tiered"])
      await producer.write(topic, Buffer.from(outcome), 2);
    await producer.end(outcome);
  }
  await writeRecords(cluster, ["compacted", "tiered"]);
  await until("the log is compacted", async () => (await cluster.read("compacted")).length === 12);
  await until("the records are only in the bucket", async () => {
    const [status] = (await admin.storage("tiered")).remote;
    return status?.backlogRecords === 0 && status.localStartOffset === status.remoteEndOffset;
  });
  await admin.configureTopic("compacted", { "max.compaction.lag.ms": null });
  await writeRecords(cluster, ["compacted"]);
}

/**
 * Fills and trims a topic, which seals and merges segments. Returns the ID of a producer whose only
 * batch was deleted, so that its state exists only in a producer snapshot.
 */
export async function rollSegments(cluster: GoldenCluster): Promise<number> {
  const connection = await Connection.open(cluster.nodes.server(1).address);
  const [first, filler] = [await initProducerId(connection), await initProducerId(connection)];
  connection.close();
  await cluster.produceAs(first.id, 0, "trimmed");
  for (let sequence = 0; sequence < 20; sequence += 1)
    await cluster.produceAs(filler.id, sequence, "trimmed", "x".repeat(1_000_000));
  await writeRecords(cluster, ["trimmed"]);
  // This offset is inside a batch.
  await cluster.client.admin.deleteRecords("trimmed", 0, 23);
  await until("a segment is merged", async () => {
    const metrics = await Promise.all([1, 2, 3].map((id) => cluster.nodes.metrics(id)));
    return metrics.some((each) => (each.get("pyralog_merges_total") ?? 0) > 0);
  });
  return first.id;
}

function readAcl(principal: string, resourceName: string): Acl {
  const rule = { host: "*", operation: "Read", permission: "Allow" } as const;
  return { ...rule, principal, resourceName, resourceType: "Topic", patternType: "Prefixed" };
}

export async function addUser({ client: { admin } }: GoldenCluster, name: string): Promise<void> {
  await admin.users.setPassword(name, user.password);
  await admin.acls.create([readAcl(`User:${name}`, "per_")]);
  await admin.quotas.alter({ user: name }, { producer_byte_rate: 1e6, request_percentage: 62.5 });
}

/** Adds about 1 MB to the metadata log without changing the metadata. */
export async function growMetadataLog({ client: { admin } }: GoldenCluster): Promise<void> {
  const principal = `User:${"x".repeat(1000)}`;
  const names = Array.from({ length: 250 }, (_, i) => `${i}`.padEnd(1000, "x"));
  await admin.acls.create(names.map((name) => readAcl(principal, name)));
  await admin.acls.delete([{ principal }]);
}

export async function changeTopics({ client: { admin } }: GoldenCluster): Promise<void> {
  await admin.deleteTopic("deleted");
  await admin.addPartitions("per_partition", 3);
  await admin.configureTopic("gzip", { "pyralog.copyset.strategy": "per_record_hybrid" });
  const topic = await admin.topic("zstd");
  const followers = [1, 2, 3].filter((id) => id !== topic.partitions[0]?.leader);
  await admin.reassignPartition("zstd", 0, followers);
  await until("the partition has moved", async () => !(await admin.reassignments(topic)).length);
}

/** Leaves a classic and a KIP-848 group, each with a member and a committed offset. */
export async function joinGroups({ client, network }: GoldenCluster): Promise<void> {
  for (const group of ["classic", "consumer"])
    await client.admin.groups.commit(group, [{ topic: "lz4", partition: 0, offset: 7 }]);
  await network.atCoordinator("classic", async ({ address }) => {
    const connection = await Connection.open(address);
    const member = await joinGroup(connection, "classic", { sessionTimeoutMs, topics: ["lz4"] });
    check((await syncGroup(connection, "classic", member.generation, member.memberId)).error, "");
    connection.close();
  });
  let memberEpoch = 0;
  await until("the member has the topics of its regex", async () => {
    const response = await network.atCoordinator("consumer", (connection) =>
      connection.request(apis.ConsumerGroupHeartbeat, 1, {
        groupId: "consumer",
        memberId: "member",
        memberEpoch,
        instanceId: "instance",
        rackId: "r1",
        rebalanceTimeoutMs: sessionTimeoutMs,
        subscribedTopicNames: ["lz4"],
        subscribedTopicRegex: "sna.*",
        serverAssignor: "range",
        topicPartitions: memberEpoch === 0 ? [] : null,
      }),
    );
    check(response.errorCode, "", response.errorMessage);
    memberEpoch = response.memberEpoch;
    return response.assignment?.topicPartitions.length === 2;
  });
}

export async function registerSchemas(cluster: GoldenCluster): Promise<void> {
  const schemas = {
    AVRO: '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}',
    PROTOBUF: 'syntax = "proto3"; message Order { int64 id = 1; }',
    JSON: '{"type":"object"}',
  };
  for (const [schemaType, schema] of Object.entries(schemas))
    await cluster.http("POST", `/registry/subjects/${schemaType}/versions`, { schemaType, schema });
  await cluster.http("DELETE", "/registry/subjects/JSON");
  await cluster.http("PUT", "/registry/config", { compatibility: "FULL" });
}

export async function openTransaction({ network }: GoldenCluster): Promise<void> {
  const producer = new TransactionalProducer(network, "open");
  await producer.init();
  await producer.write("transactions", Buffer.from("open"), 2);
}
