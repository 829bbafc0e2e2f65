// Mirrors three Kafka brokers to three nodes, with TLS and SCRAM on both sides. While producers write
// with every codec and in interleaved transactions, it kills the mirror, a source leader and a
// destination leader. `verify` and kcat must then find the same records, and `verify` a planted difference.
//
//   bun test/chaos/mirror.ts [--megabytes 2000] [--strategy NAME]

import { deepStrictEqual, match, strictEqual } from "node:assert";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { viewOf } from "../../src/base/arrays.ts";
import { Client, Time } from "../../src/client/client.ts";
import { leaderOf } from "../../src/client/internal.ts";
import { Attribute } from "../../src/contracts/log/batch_summary.ts";
import { fetchBatches, Cluster as Side } from "../../src/mirror/cluster.ts";
import { batchAttributes } from "../../src/wire/batch.ts";
import { openNetwork, TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { Child, exitOnSignals, freePort, output, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { KafkaCluster } from "../harness/servers/kafka_cluster.ts";
import { Pki } from "../harness/servers/pki.ts";
import { nodeCommand } from "../harness/servers/pyralog.ts";
import { admin } from "../harness/servers/secured.ts";
import { kcat, kcatCommand } from "../harness/tools/kcat.ts";
import { until } from "../harness/until.ts";

const { values: flags } = parseArgs({
  options: {
    megabytes: { type: "string", default: "2000" },
    strategy: { type: "string", default: "per_partition" },
  },
});
const rounds = 10;
const deadlineMs = 900_000;
const codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
const topics = {
  events: {},
  stamped: { "message.timestamp.type": "LogAppendTime" },
  table: { "cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0.01 },
  payments: {},
};
/** Of each of the four topics in each round. */
const roundBytes = (Number(flags.megabytes) * 1e6) / rounds / 4;
const noise = Buffer.from(crypto.getRandomValues(new Uint8Array(60_000)).toBase64());

exitOnSignals();
await using stack = new AsyncDisposableStack();
const folder = scratchDir("mirror");
const pki = await Pki.create(folder);
const saslPorts = [freePort(), freePort(), freePort()];
const kafka = await KafkaCluster.start(3, (id) => ({
  saslPort: saslPorts[id - 1] ?? 0,
  broker: {
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_SSL",
    "ssl.keystore.type": "PEM",
    "ssl.keystore.location": pki.path("node.pem"),
    "log.cleaner.backoff.ms": 1000,
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 3,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.replication.factor": 3,
  },
}));
stack.defer(() => kafka.dispose());
const pyralog = await Cluster.start(3, { node: pki.settings });
stack.defer(() => pyralog.dispose());

const plaintext = [1, 2, 3].map((id) => kafka.server(id).address);
const secured = [1, 2, 3].map((id) => pyralog.server(id).address);
const sasl = { mechanism: "SCRAM-SHA-256", ...admin } as const;
const source = stack.use(new Client({ bootstrap: plaintext, retryMs: deadlineMs }));
const destination = stack.use(
  new Client({ bootstrap: secured, sasl, tls: { ca: pki.ca }, retryMs: deadlineMs }),
);
await source.admin.users.setPassword(admin.username, admin.password);
for (const [name, configs] of Object.entries(topics))
  await source.admin.createTopic({ name, partitions: 3, replicas: 3, configs });

const env = { XDG_CONFIG_HOME: folder };
writeFileSync(join(folder, "password"), admin.password);
const login = [
  "--tls-ca",
  pki.path("trust.crt"),
  "--username",
  admin.username,
  "--password-file",
  join(folder, "password"),
];
for (const [name, addresses] of [
  ["kafka", saslPorts.map((port) => `127.0.0.1:${port}`)],
  ["new", secured],
] as const)
  await cli(["profile", "create", name, "-b", addresses.join(), ...login], { env });

const startMirror = () =>
  new Child({
    command: [
      ...nodeCommand(),
      "mirror",
      "--from",
      "kafka",
      "-c",
      `pyralog.copyset.strategy=${flags.strategy}`,
    ],
    logPath: join(folder, "mirror.log"),
    env,
  });

/** Lines of about 1 KB. A line without a value is a tombstone. */
function lines(round: number, bytes: number, keyCount: number): string {
  return Array.from({ length: Math.ceil(bytes / 1000) }, (_, i) => {
    const key = (round * 7919 + i) % keyCount;
    const from = Math.floor(Math.random() * 79_000);
    return `${key}:${(key + round) % 11 === 0 ? "" : noise.subarray(from, from + 990).toString()}\n`;
  }).join("");
}

const network = openNetwork(plaintext, deadlineMs);
stack.defer(() => network.close());
const producers = [0, 1, 2].map((id) => new TransactionalProducer(network, `payments-${id}`));
for (const producer of producers) await producer.init();

/** The first offset of each round in stamped/0. */
const roundStarts: number[] = [];

async function write(round: number): Promise<void> {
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

async function offsetsOf({ admin }: Client, timestamp: number, names = Object.keys(topics)) {
  const queries = names.flatMap((topic) =>
    [0, 1, 2].map((partition) => ({ topic, partition, timestamp })),
  );
  return (await admin.offsets(queries)).map(({ offset }) => offset);
}

async function untilCopied(): Promise<void> {
  for (const timestamp of [Time.latest, Time.earliest])
    await until(
      "the destination has the source's offsets",
      async () =>
        Bun.deepEquals(
          await offsetsOf(source, timestamp),
          await offsetsOf(destination, timestamp).catch(String),
        ),
      deadlineMs,
    );
}

/** Deletes about a third of `events`, which ends inside a batch. */
async function deleteRecords(): Promise<void> {
  for (const [partition, end] of (await offsetsOf(source, Time.latest, ["events"])).entries())
    await source.admin.deleteRecords("events", partition, Math.floor(end / 3));
}

/** librdkafka silently stops compressing if it doubts that a broker has the codec. */
async function copiedCodecs(): Promise<Set<string | undefined>> {
  await using side = new Side({ bootstrap: secured, sasl, tls: { ca: pki.ca } });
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

async function killLeader(client: Client, cluster: Cluster | KafkaCluster): Promise<void> {
  const { partitions } = await client.admin.topic("events");
  // Node 1 is the only controller of the source.
  const server = cluster.server(partitions.find(({ leader }) => leader > 1)?.leader ?? 2);
  await server.kill9();
  await Bun.sleep(3000);
  await server.start();
}

await write(0);
await write(1);
await deleteRecords();
let mirror = startMirror();
try {
  await untilCopied();
  for (let round = 2; round < rounds; round += 1) {
    const fault = async () => {
      await Bun.sleep(Math.random() * 1000);
      if (round === 3) return killLeader(source, kafka);
      if (round === 5 || round === 8) return killLeader(destination, pyralog);
      mirror.kill("SIGKILL");
      mirror = startMirror();
    };
    await Promise.all([write(round), fault()]);
    console.log(`round ${round + 1} of ${rounds}`);
  }
  await untilCopied();
  await deleteRecords();
  await untilCopied();
} finally {
  console.log(mirror.log());
}

/** Returns the output. Reading gigabytes takes longer than `cli` allows. */
const run = (expectedCode: number, ...args: string[]) =>
  output([...nodeCommand(), "mirror", ...args, "--from", "kafka"], {
    env,
    codes: [expectedCode],
    timeoutMs: deadlineMs,
  });

console.log(await run(0, "verify"));
deepStrictEqual(await copiedCodecs(), new Set(codecs));
const kcatLogin = Object.entries({
  "security.protocol": "SASL_SSL",
  "ssl.ca.location": pki.path("trust.crt"),
  "sasl.mechanism": sasl.mechanism,
  "sasl.username": admin.username,
  "sasl.password": admin.password,
}).flatMap(([name, value]) => ["-X", `${name}=${value}`]);
for (const topic of ["events", "stamped", "payments"]) {
  const digest = (address: string, ...more: string[]) => {
    const consume = kcatCommand(address, [
      "-C",
      "-eq",
      "-t",
      topic,
      "-X",
      "check.crcs=true",
      "-f",
      "%p %o %T %k %h %s\\n",
      ...more,
    ]);
    return output([
      "bash",
      "-o",
      "pipefail",
      "-c",
      '"$@" | LC_ALL=C sort | cksum',
      "-",
      ...consume,
    ]);
  };
  strictEqual(await digest(secured.join(), ...kcatLogin), await digest(plaintext.join()), topic);
}

await run(0, "promote", "--topics", ".*");
for (const topic of ["events", "table"])
  for (const [client, value] of [
    [source, "original"],
    [destination, "planted"],
  ] as const)
    await client.producer().send({ topic, partition: 0, key: "k", value, timestamp: Date.now() });
// Without the record of the promotion, verify compares the later offsets too.
for (const topic of ["events", "table"])
  await destination.admin.configureTopic(topic, { "pyralog.mirror.promotion": null });
match(
  await run(1, "verify", "--topics", "events,table"),
  /events +0 .*differs in its value[^]*table +0 .*differs in its value/,
);
strictEqual(await mirror.stop(), 0);
console.log(`passed with ${flags.megabytes} MB`);
