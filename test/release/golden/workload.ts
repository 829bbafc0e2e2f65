// Makes a cluster write each of its persistent formats. When you add a format, use it here.

import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { assert } from "../../../src/base/assert.ts";
import { blockShift } from "../../../src/limits/limits.ts";
import { type Acl, Client } from "../../../src/client/client.ts";
import { check } from "../../../src/client/network/responses.ts";
import { apis } from "../../../src/wire/apis.ts";
import { initProducerId } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { joinGroup, syncGroup } from "../../harness/kafka/groups.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { freePortRange, scratchDir } from "../../harness/process/child.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import {
  type GoldenCluster,
  importedGuid,
  type Job,
  sessionTimeoutMs,
  user,
} from "./golden_cluster.ts";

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
export async function writeStripes(
  { client }: GoldenCluster,
  topics: readonly string[] = copysetStrategies,
): Promise<void> {
  const producer = client.producer();
  for (const topic of topics)
    for (let count = 0; count < 5 << blockShift; count += 500) {
      const send = () => producer.send({ topic, value: "", timestamp: count });
      await Promise.all(Array.from({ length: 500 }, send));
    }
}

/** Makes the leader resize the blocks of a striped partition, and save its counted bytes. */
export async function writeLargeStripes(cluster: GoldenCluster): Promise<void> {
  const configs = { "pyralog.copyset.strategy": "per_record_hybrid", "retention.bytes": 16e6 };
  await cluster.client.admin.createTopic({ name: "sized", replicas: 2, configs });
  const producer = cluster.client.producer({ compression: "none" });
  for (let i = 0; i < 10; i += 1) await producer.send({ topic: "sized", value: "x".repeat(5e5) });
  await until("the blocks are resized", async () =>
    (await cluster.epochs("sized")).some(({ blockOffsets }) => blockOffsets === 1),
  );
  await writeRecords(cluster, ["sized"]);
}

/** Moves a striped partition off node 2. Each node derives the new copysets from the Raft journal. */
export async function pinNodeset(cluster: GoldenCluster): Promise<void> {
  const { admin } = cluster.client;
  const configs = { "pyralog.copyset.strategy": "per_record_coordinator" };
  await admin.createTopic({ name: "pinned", replicas: 1, configs });
  await reassign(cluster, "pinned", [1, 2]);
  await writeStripes(cluster, ["pinned"]);
  await reassign(cluster, "pinned", [1, 3]);
}

function waitForOffload({ client: { admin } }: GoldenCluster): Promise<void> {
  return until("the records are only in the bucket", async () => {
    const [status] = (await admin.storage("tiered")).remote;
    return status?.backlogRecords === 0 && status.localStartOffset === status.remoteEndOffset;
  });
}

/** A leader that has more than nine chunks folds them into a manifest before its next upload. */
export async function writeManifest(cluster: GoldenCluster): Promise<void> {
  const producer = cluster.client.producer();
  for (let chunk = 0; chunk < 11; chunk += 1) {
    await producer.send({ topic: "tiered", value: `chunk-${chunk}` });
    await waitForOffload(cluster);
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
  await waitForOffload(cluster);
  await admin.configureTopic("compacted", { "max.compaction.lag.ms": null });
  await writeRecords(cluster, ["compacted"]);
}

/**
 * Fills and trims a topic, which seals and merges segments. Returns the ID of a producer whose only
 * batch was deleted, so that its state exists only in a producer snapshot.
 */
export async function rollSegments(cluster: GoldenCluster): Promise<number> {
  const connection = await Connection.open(cluster.nodes.server(1).address);
  const first = await initProducerId(connection);
  const filler = await initProducerId(connection);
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
  await admin.quotas.alter(
    { user: name },
    { producer_byte_rate: 1e6, request_percentage: 62.5, controller_mutation_rate: 50 },
  );
}

/** Adds about 1 MB to the metadata log without changing the metadata. */
export async function growMetadataLog({ client: { admin } }: GoldenCluster): Promise<void> {
  const principal = `User:${"x".repeat(1000)}`;
  const names = Array.from({ length: 250 }, (_, i) => `${i}`.padEnd(1000, "x"));
  await admin.acls.create(names.map((name) => readAcl(principal, name)));
  await admin.acls.delete([{ principal }]);
}

async function reassign(
  { client: { admin } }: GoldenCluster,
  name: string,
  nodes: readonly number[],
): Promise<void> {
  const topic = await admin.topic(name);
  await admin.reassignPartition(name, 0, nodes);
  await until(`${name} has moved`, async () => !(await admin.reassignments(topic)).length);
}

export async function changeTopics(cluster: GoldenCluster): Promise<void> {
  const { admin } = cluster.client;
  await admin.deleteTopic("deleted");
  await admin.addPartitions("per_partition", 3);
  await admin.configureTopic("gzip", { "pyralog.copyset.strategy": "per_record_hybrid" });
  const topic = await admin.topic("zstd");
  const followers = [1, 2, 3].filter((id) => id !== topic.partitions[0]?.leader);
  await reassign(cluster, "zstd", followers);
}

/** Kills and restarts node 2. Meanwhile, one partition needs a spare and one an unclean election. */
export async function failOver(cluster: GoldenCluster): Promise<void> {
  const { admin } = cluster.client;
  const configs = { "pyralog.write.quorum.floor": "none", "min.insync.replicas": 1 };
  await admin.createTopic({ name: "unclean", replicas: 2, configs });
  await admin.createTopic({ name: "spare", replicas: 2 });
  // A reassignment keeps the leader if it can. Node 2 must lead the first topic, and node 1 the second.
  await reassign(cluster, "unclean", [2, 3]);
  await reassign(cluster, "spare", [1, 3]);
  await reassign(cluster, "unclean", [2, 1]);
  await reassign(cluster, "spare", [1, 2]);
  await writeRecords(cluster, ["unclean"]);
  const producer = cluster.client.producer();
  await producer.send({ topic: "spare", value: "committed" });

  const server = cluster.nodes.server(2);
  // This batch reaches only its leader, and commits once recovery has stored it on node 3.
  process.kill(server.pid, "SIGSTOP");
  await producer.send({ topic: "spare", value: "in flight" });
  await server.kill9();
  const path = "/v1/topics/unclean/partitions/0/unclean-election";
  await until("the election is needed", async () => {
    return ((await cluster.http("POST", path)) as { isNeeded: boolean }).isNeeded;
  });
  await writeRecords(cluster, ["unclean", "spare"]);
  await server.start();
}

export const machineId = 4;

/** Two coordinator-only nodes. The golden directory has their registrations but not their files. */
export function machineSettings(peerHost: string) {
  // The second node adds 10 to each port.
  const port = freePortRange(14);
  return {
    "server.nodes": 2,
    "server.coordinator_only": true,
    "server.memory_limit": "3GB",
    "server.data_dir": scratchDir("machine"),
    "server.bind_addr": `127.0.0.1:${port}`,
    "listeners.sasl.bind_addr": `127.0.0.1:${port + 1}`,
    "server.peer_addr": `${peerHost}:${port + 2}`,
    "server.replication_addr": `${peerHost}:${port + 3}`,
  };
}

/** Leaves an epoch whose leader stored none of its records. */
export async function runCoordinators(cluster: GoldenCluster): Promise<void> {
  const { admin } = cluster.client;
  const machine = await cluster.nodes.add(machineId);
  await until("both nodes are online", async () => (await admin.cluster()).nodes.length === 5);
  const configs = { "pyralog.copyset.strategy": "per_record_coordinator" };
  await admin.createTopic({ name: "coordinated", replicas: 2, configs });
  const leader = (await admin.topic("coordinated")).partitions[0]?.leader ?? 0;
  assert(leader >= machineId, "a coordinator-only node leads the partition");
  await writeRecords(cluster, ["coordinated"]);
  await machine.stop();
}

/** Copies a topic whose first transaction was aborted, so that an empty batch spans its offsets, and promotes another. */
export async function mirrorTopic(cluster: GoldenCluster): Promise<void> {
  const source = await Server.start({ kafka: { "log.retention.ms": -1 } });
  const network = openNetwork([source.address]);
  await using client = new Client({ bootstrap: [source.address] });
  await client.admin.createTopic({ name: "mirrored" });
  await client.admin.createTopic({ name: "promoted" });
  await client.producer().send({ topic: "promoted", value: "v" });
  for (const outcome of ["abort", "commit"] as const) {
    const producer = new TransactionalProducer(network, outcome);
    await producer.init();
    await producer.write("mirrored", Buffer.from(outcome), 2);
    await producer.end(outcome);
  }
  const { address } = cluster.nodes.server(1);
  const clusters = ["--from", source.address, "--bootstrap", address];
  const mirror = new RunningCli(["mirror", ...clusters]);
  try {
    await until("the mirror has reported a complete copy", async () => {
      const { items } = (await cluster.http("GET", "/v1/mirrors")) as {
        items: { state: string }[];
      };
      const synced = items.filter(({ state }) => state === "synced");
      return synced.length === 2 && (await cluster.read("mirrored")).length === 2;
    });
    const promote = ["mirror", "promote", "--topics", "promoted", "--quiet-period", "1ms"];
    const { code, err } = await cli([...promote, ...clusters]);
    if (code !== 0) throw new Error(err);
  } finally {
    mirror.signal("SIGTERM");
    await Promise.all([mirror.waitForExit(), network.close(), source.dispose()]);
  }
}

/** Leaves a share group with a member. Of six jobs, 1 is dead, 2 was released and 5 is new. */
export async function useQueue(cluster: GoldenCluster): Promise<void> {
  const { client, network } = cluster;
  const configs = { "errors.deadletterqueue.group.enable": true };
  await client.admin.createTopic({ name: "dlq.jobs", configs });
  await client.admin.createTopic({ name: "jobs" });
  await client.admin.configure(
    { group: "workers" },
    {
      "share.auto.offset.reset": "earliest",
      "pyralog.share.retry.backoff.ms": 0,
      "share.session.timeout.ms": sessionTimeoutMs,
      "errors.deadletterqueue.topic.name": "dlq.jobs",
      "errors.deadletterqueue.copy.record.enable": true,
    },
  );
  const producer = client.producer();
  const send = (i: number) => producer.send({ topic: "jobs", value: `job-${i}` });
  await Promise.all([0, 1, 2, 3, 4].map(send));
  const jobs: Job[] = [];
  while (jobs.length < 5) jobs.push(...(await cluster.receiveJobs(5)));
  await cluster.settleJobs("reject", jobs.splice(1, 1));
  await cluster.settleJobs("release", jobs.splice(1, 1));
  await cluster.settleJobs("accept", jobs);
  await send(5);
  const response = await network.atCoordinator("workers", (connection) =>
    connection.request(apis.ShareGroupHeartbeat, 1, {
      groupId: "workers",
      memberId: "member",
      memberEpoch: 0,
      rackId: "r1",
      includeNodesDigest: false,
      subscribedTopicNames: ["jobs"],
    }),
  );
  check(response.errorCode, "", response.errorMessage);
  await until("job 1 is finished", async () => {
    return (await client.admin.groups.offsets("workers"))[0]?.offset === 2;
  });
}

/** Leaves an ordered and an unordered queue. In each, job 0 is in backoff, 1 is finished, and 2 has the key of 0. */
export async function useDeclaredQueues(cluster: GoldenCluster): Promise<void> {
  for (const [topic, order] of [
    ["ordered", { orderBy: "key" }],
    ["unordered", {}],
  ] as const) {
    const queue = cluster.client.queue(topic);
    await queue.declare({ ...order, partitions: 1, backoffMs: 3_600_000 });
    for (const key of ["a", "b"]) await queue.send("job", { key });
    for (const outcome of ["release", "accept"] as const)
      await cluster.settleJobs(outcome, await cluster.receiveJobs(1, topic), topic);
    await queue.send("job", { key: "a" });
  }
}

/** Leaves a paused, tracked queue with a job in each state. Each ID names its job's state. */
export async function useTrackedQueue(cluster: GoldenCluster): Promise<void> {
  const queue = cluster.client.queue("tracked");
  await queue.declare({ fairBy: "key", rateLimit: { max: 100, perMs: 3_600_000 } });
  const post = (route: string, body: object) =>
    cluster.http("POST", `/v1/groups/tracked/${route}`, body);
  const start = async (id: string) => {
    await queue.send(id, { id, key: id, backoffMs: 3_600_000 });
    return { receipts: (await cluster.receiveJobs(1, "tracked")).map(({ receipt }) => receipt) };
  };
  await post("accept", { ...(await start("done")), result: { url: "/report" } });
  await post("reject", { ...(await start("dead")), reason: "no such customer" });
  await post("release", { ...(await start("retrying")), reason: "timeout" });
  await post("postpone", { ...(await start("postponed")), delayMs: 3_600_000, scope: "key" });
  await start("running");
  for (const id of ["canceled", "waiting", "waiting"]) await queue.send(id, { id, key: "k" });
  await queue.send("urgent", { id: "urgent", key: "k", priority: 1 });
  await queue.cancel({ id: "canceled" });
  await queue.pause();
  await until(
    "the dead letter is written",
    async () => (await cluster.read("dlq.tracked")).length > 0,
  );
}

/** Writes enough for a run of the index, and then a record of the key `a` that no run has. */
export async function indexKeys({ client }: GoldenCluster): Promise<void> {
  const topic = client.topic("ledger");
  await topic.declare({ orderBy: "key", partitions: 1 });
  for (const amount of [1, 2]) await topic.send(amount, { key: "a" });
  const producer = client.producer({ compression: "none" });
  for (let i = 0; i < 34; i += 1)
    await producer.send({ topic: "ledger", key: `filler-${i}`, value: "x".repeat(5e5) });
  await until("the index has a run", async () =>
    (await client.admin.storage("ledger")).keyIndex.some(({ bytes }) => bytes > 0),
  );
  await topic.send(3, { key: "a" });
}

/** Leaves a delivered, a canceled and a waiting record, and a schedule. A checkpoint has moved the last two. */
export async function delayRecords(cluster: GoldenCluster): Promise<void> {
  const topic = cluster.client.topic("later");
  await topic.declare({ partitions: 1 });
  await topic.send("delivered", { id: "delivered", delayMs: 100 });
  for (const id of ["canceled", "waiting"])
    await topic.send(id, { id, key: "k", delayMs: 86_400_000 });
  await topic.cancel({ id: "canceled" });
  await topic.schedule("yearly", { id: "yearly", cron: "0 9 1 7 *", timeZone: "Europe/Berlin" });
  await until("a record is delivered", async () => (await topic.delays()).count === 2);
  await until("the waiting records are moved", async () => {
    await topic.send("x".repeat(5e5), { id: "filler", delayMs: 86_400_000 });
    await topic.cancel({ id: "filler" });
    return (await cluster.read("__delayed.later")).some((line) => line.includes("pyralog-order"));
  });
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
        isOwnClient: false,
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
  await cluster.http("PUT", "/registry/mode/imported", { mode: "IMPORT" });
  const imported = { schema: '"string"', id: 100, version: 1, guid: importedGuid };
  await cluster.http("POST", "/registry/subjects/imported/versions", imported);
  await cluster.http("PUT", "/registry/config", { compatibility: "FULL" });
}

export async function openTransaction({ network }: GoldenCluster): Promise<void> {
  const producer = new TransactionalProducer(network, "open");
  await producer.init();
  await producer.write("transactions", Buffer.from("open"), 2);
}
