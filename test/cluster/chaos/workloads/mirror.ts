// Mirrors three Kafka brokers to the cluster, with TLS and SCRAM on both sides, while producers write with
// every codec and in interleaved transactions. Its applications are the mirror and a source leader.
// `verify` and kcat must find the same records on both sides, and `verify` a planted difference.

import { deepStrictEqual, match, ok, strictEqual } from "node:assert";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { viewOf } from "../../../../src/base/arrays.ts";
import { Client, Time } from "../../../../src/client/client.ts";
import { leaderOf } from "../../../../src/client/internal.ts";
import { Attribute } from "../../../../src/contracts/log/batch_summary.ts";
import { fetchBatches, Cluster as Side } from "../../../../src/mirror/cluster.ts";
import { batchAttributes } from "../../../../src/wire/batch.ts";
import {
  openNetwork,
  TransactionalProducer,
} from "../../../harness/kafka/transactional_producer.ts";
import { freePorts, output, scratchDir } from "../../../harness/process/child.ts";
import { KafkaCluster } from "../../../harness/servers/kafka_cluster.ts";
import { nodeCommand } from "../../../harness/servers/pyralog.ts";
import { admin } from "../../../harness/servers/secured.ts";
import { kcat, kcatCommand } from "../../../harness/tools/kcat.ts";
import { deadlineMs, waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { Application } from "./application.ts";

const codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
const topics = {
  events: {},
  stamped: { "message.timestamp.type": "LogAppendTime" },
  table: { "cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0.01 },
  payments: {},
};
const noise = Buffer.from(crypto.getRandomValues(new Uint8Array(60_000)).toBase64());

/** Lines of about 1 KB. A line without a value is a tombstone. */
function lines(round: number, bytes: number, keyCount: number): string {
  return Array.from({ length: Math.ceil(bytes / 1000) }, (_, i) => {
    const key = (round * 7919 + i) % keyCount;
    const from = Math.floor(Math.random() * 79_000);
    return `${key}:${(key + round) % 11 === 0 ? "" : noise.subarray(from, from + 990).toString()}\n`;
  }).join("");
}

async function offsetsOf({ admin }: Client, timestamp: number, names = Object.keys(topics)) {
  const queries = names.flatMap((topic) =>
    [0, 1, 2].map((partition) => ({ topic, partition, timestamp })),
  );
  return (await admin.offsets(queries)).map(({ offset }) => offset);
}

function startKafka(saslPorts: readonly number[], keystore: string): Promise<KafkaCluster> {
  return KafkaCluster.start(3, (id) => ({
    saslPort: saslPorts[id - 1] ?? 0,
    broker: {
      "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_SSL",
      "ssl.keystore.type": "PEM",
      "ssl.keystore.location": keystore,
      "log.cleaner.backoff.ms": 1000,
      "min.insync.replicas": 2,
      "offsets.topic.num.partitions": 1,
      "offsets.topic.replication.factor": 3,
      "transaction.state.log.num.partitions": 1,
      "transaction.state.log.replication.factor": 3,
    },
  }));
}

/** Returns a checksum of all records, as kcat reads them. */
function digest(
  addresses: readonly string[],
  topic: string,
  login: string[] = [],
): Promise<string> {
  const flags = ["-Ceq", "-t", topic, "-X", "check.crcs=true", "-f", "%p %o %T %k %h %s\\n"];
  const consume = kcatCommand(addresses.join(), [...flags, ...login]);
  return output(["bash", "-o", "pipefail", "-c", '"$@" | LC_ALL=C sort | cksum', "-", ...consume]);
}

export async function startMirror(fixture: Fixture): Promise<Workload> {
  const { access, members, plan, tasks, cleanup } = fixture;
  const { pki, addresses: secured } = members;
  ok(pki !== null);
  /** Of each of the four topics, in each of about ten rounds. */
  const roundBytes = ((plan.sizes.megabytes ?? 4) * 1e6) / 40;
  const saslPorts = freePorts(3);
  const ca = pki.path("trust.crt");
  const kafka = cleanup.adopt(await startKafka(saslPorts, pki.path("node.pem")), (each) =>
    each.dispose(),
  );
  const plaintext = [1, 2, 3].map((id) => kafka.server(id).address);
  const source = new Client({ bootstrap: plaintext, retryMs: deadlineMs });
  const destination = access.client("admin");
  await source.admin.users.setPassword(admin.username, admin.password);
  for (const [name, configs] of Object.entries(topics))
    await source.admin.createTopic({ name, partitions: 3, replicas: 3, configs });

  const folder = scratchDir("mirror");
  const password = join(folder, "password");
  writeFileSync(password, admin.password);
  const pyralog = ["env", `XDG_CONFIG_HOME=${folder}`, ...nodeCommand()];
  const login = ["--tls-ca", ca, "--username", admin.username, "--password-file", password];
  const profiles = { kafka: saslPorts.map((port) => `127.0.0.1:${port}`), new: secured };
  for (const [name, addresses] of Object.entries(profiles))
    await output([...pyralog, "profile", "create", name, "-b", addresses.join(), ...login]);
  const commandOf = (...args: string[]) => [...pyralog, "mirror", ...args, "--from", "kafka"];
  const run = (code: number, ...args: string[]) =>
    output(commandOf(...args), { codes: [code], timeoutMs: deadlineMs });

  const network = openNetwork(plaintext, deadlineMs);
  const producers = [0, 1, 2].map((id) => new TransactionalProducer(network, `payments-${id}`));
  for (const producer of producers) await producer.init();

  /** The first offset of each round in stamped/0. */
  const roundStarts: number[] = [];

  async function write(): Promise<void> {
    const round = roundStarts.length;
    roundStarts.push((await offsetsOf(source, Time.latest, ["stamped"]))[0] ?? 0);
    const options = ["-P", "-K:", "-Z", "-H", `round=${round}`, "-X", "enable.idempotence=true"];
    for (const [i, topic] of ["events", "stamped", "table"].entries()) {
      const codec = codecs[(round + i) % codecs.length] ?? "none";
      const input = lines(round, roundBytes, topic === "table" ? 500 : 1e9);
      await kcat(plaintext.join(), [...options, "-t", topic, "-z", codec], input);
    }
    const count = Math.min(200, Math.ceil(roundBytes / 9000));
    for (let bytes = 0, turn = round; bytes < roundBytes; bytes += 9000 * count, turn += 1) {
      for (const producer of producers)
        await producer.write("payments", noise.subarray(0, 1000), count);
      for (const [i, producer] of producers.entries())
        await producer.end((i + turn) % 3 === 0 ? "abort" : "commit");
    }
  }

  async function untilCopied(): Promise<void> {
    for (const timestamp of [Time.latest, Time.earliest])
      await waitFor("the destination has the source's offsets", async () =>
        Bun.deepEquals(
          await offsetsOf(source, timestamp),
          await offsetsOf(destination, timestamp).catch(String),
        ),
      );
  }

  /** Deletes about a third of `events`, which ends inside a batch. */
  async function deleteRecords(): Promise<void> {
    for (const [partition, end] of (await offsetsOf(source, Time.latest, ["events"])).entries())
      await source.admin.deleteRecords("events", partition, Math.floor(end / 3));
  }

  /** librdkafka silently stops compressing if it doubts that a broker has the codec. */
  async function copiedCodecs(): Promise<Set<string | undefined>> {
    await using side = new Side(access.optionsOf("admin"));
    const id = { topic: "stamped", partition: 0 };
    const { topicId } = await side.admin.topic(id.topic);
    const node = await side.network.node(await leaderOf(side.network, id));
    const limits = { maxWaitMs: 0, maxBytes: 1, partitionBytes: 1 };
    const found = new Set<string | undefined>();
    for (const offset of roundStarts) {
      const [first] = await fetchBatches(node, [{ ...id, topicId, offset, epoch: -1 }], limits);
      const batch = first?.response.records;
      if (batch?.length) found.add(codecs[batchAttributes(viewOf(batch), 0) & Attribute.codecMask]);
    }
    return found;
  }

  async function killSourceLeader(): Promise<void> {
    const { partitions } = await source.admin.topic("events");
    // Node 1 is the only controller of the source.
    const server = kafka.server(partitions.find(({ leader }) => leader > 1)?.leader ?? 2);
    await server.kill9();
    await Bun.sleep(3000);
    await server.start();
  }

  async function finish(): Promise<string> {
    while (roundStarts.length < codecs.length) await write();
    await untilCopied();
    await deleteRecords();
    await untilCopied();
    await run(0, "verify");
    deepStrictEqual(await copiedCodecs(), new Set(codecs));
    const kcatLogin = Object.entries({
      "security.protocol": "SASL_SSL",
      "ssl.ca.location": ca,
      "sasl.mechanism": "SCRAM-SHA-256",
      "sasl.username": admin.username,
      "sasl.password": admin.password,
    }).flatMap(([name, value]) => ["-X", `${name}=${value}`]);
    for (const topic of ["events", "stamped", "payments"])
      strictEqual(await digest(secured, topic, kcatLogin), await digest(plaintext, topic), topic);

    mirror.allowExit();
    await run(0, "promote", "--topics", ".*");
    for (const topic of ["events", "table"])
      for (const [client, value] of [
        [source, "original"],
        [destination, "planted"],
      ] as const)
        await client
          .producer()
          .send({ topic, partition: 0, key: "k", value, timestamp: Date.now() });
    // A running mirror would record the promotion again.
    strictEqual(await mirror.stop(), 0);
    // Without the records of the promotion, verify compares the later offsets too.
    await destination.admin.deleteTopic("__pyralog_promotions", { force: true });
    for (const topic of ["events", "table"])
      await destination.admin.configureTopic(topic, { "pyralog.mirror.promotion": null });
    match(
      await run(1, "verify", "--topics", "events,table"),
      /events +0 .*differs in its value[^]*table +0 .*differs in its value/,
    );
    return `${(4 * roundBytes * roundStarts.length) / 1e6} MB mirrored and verified`;
  }

  await write();
  await write();
  await deleteRecords();
  const strategy = plan.settings["replication.copyset_strategy"] ?? "per_partition";
  const mirror = new Application(
    fixture,
    "mirror",
    commandOf("-c", `pyralog.copyset.strategy=${strategy}`),
  );
  await untilCopied();
  let isWriting = false;
  return {
    topics: ["events"],
    applications: [mirror, { killAndRestart: killSourceLeader }, mirror],
    async beforeFault() {
      isWriting = true;
      tasks.spawn("a write to the source", () => write().then(() => void (isWriting = false)));
    },
    // The mirror may still be behind when the next fault starts.
    waitForProgress: () => waitFor("the source has the round's records", () => !isWriting),
    finish,
  };
}
