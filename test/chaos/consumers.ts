// librdkafka, Java and franz-go consumers follow a topic of each strategy on five nodes, while nodes are
// paused and drained and leaders move. Each is alone in its group, so it keeps its partitions while its
// coordinator moves. It must get every offset once and in order, and must not report a truncation.
//
//   bun test/chaos/consumers.ts [--faults 100]
//
// A consumer takes BOOTSTRAP GROUP PROTOCOL TOPIC..., and prints "record TOPIC/PARTITION OFFSET". The
// logs stay in .cache/consumers.

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { elementAt } from "../../src/base/arrays.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { compileJava } from "../conformance/clients/java_driver.ts";
import { Child, exitOnSignals, output } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { kafkaLibs } from "../harness/tools/kafka_jars.ts";
import { cacheDir, needJava, needTool, root, shortRunJavaFlags } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { Operator } from "../operations/operator.ts";
import { pythonPath } from "../registry/tools.ts";

const { values: flags } = parseArgs({ options: { faults: { type: "string", default: "100" } } });
const [nodeCount, partitionCount, faultsPerCheck] = [5, 4, 10];

exitOnSignals();
const folder = join(cacheDir, "consumers");
rmSync(folder, { recursive: true, force: true });
mkdirSync(folder, { recursive: true });

const franzGo = join(folder, "follow");
await output([needTool("go", "golang-go"), "build", "-buildvcs=false", "-o", franzGo, "./follow"], {
  cwd: join(root, "test/conformance/clients/go_readers"),
});
const libs = kafkaLibs();
const classes = await compileJava(join(import.meta.dir, "consumers/Follow.java"), libs);
const java = [needJava(17), ...shortRunJavaFlags, "-cp", `${classes}:${libs}/*`, "Follow"];
const librdkafka = [needTool("python3", "python3"), join(import.meta.dir, "consumers/follow.py")];
const env = { PYTHONPATH: pythonPath() };

const cluster = await Cluster.start(nodeCount, {
  node: { "server.http_addr": "127.0.0.1:0", "kafka.offsets_topic_num_partitions": 5 },
  hasDefaultTimeouts: true,
});
await using operator = new Operator(cluster);
const { admin } = operator.client;
for (const name of copysetStrategies) {
  const configs = { "pyralog.copyset.strategy": name };
  await admin.createTopic({ name, partitions: partitionCount, replicas: 3, configs });
  await cluster.waitForTopic(name);
}

const bootstrap = [...cluster.servers.values()].map(({ address }) => address).join();
const consumers = Object.entries({ librdkafka, java, franz: [franzGo] }).flatMap(
  ([name, program]) =>
    (name === "franz" ? ["classic"] : ["classic", "consumer"]).map((protocol) => {
      const group = `${name}-${protocol}`;
      const command = [...program, bootstrap, group, protocol, ...copysetStrategies];
      return { group, child: new Child({ command, env, logPath: join(folder, `${group}.log`) }) };
    }),
);

const producer = operator.client.producer();
/** The records that have been sent to each partition. A failed send ends the process. */
let sentCount = 0;
const load = setInterval(() => {
  sentCount += 1;
  for (const topic of copysetStrategies)
    for (let partition = 0; partition < partitionCount; partition += 1)
      void producer.send({ topic, partition, value: "x".repeat(1000) });
}, 100);

/** Returns the lowest position of a consumer. Throws if it went back or skipped a record. */
function checkOutput(group: string, log: string): number {
  const [truncation] = /^.*(truncat|ErrDataLoss).*$/im.exec(log) ?? [];
  if (truncation !== undefined) throw new Error(`${group}: ${truncation}`);
  const positions = new Map<string, number>();
  for (const [, partition = "", offset] of log.matchAll(/record (\S+) (\d+)\n/g)) {
    const expected = positions.get(partition) ?? 0;
    if (Number(offset) !== expected)
      throw new Error(`${group}: ${partition} returned offset ${offset} instead of ${expected}`);
    positions.set(partition, expected + 1);
  }
  const hasAll = positions.size === partitionCount * copysetStrategies.length;
  return hasAll ? Math.min(...positions.values()) : -1;
}

async function waitForConsumers(): Promise<void> {
  const end = sentCount;
  for (const { group, child } of consumers)
    await until(`${group} has reached offset ${end}`, () => checkOutput(group, child.log()) >= end);
}

async function pause(node: number): Promise<void> {
  process.kill(cluster.server(node).pid, "SIGSTOP");
  await Bun.sleep(1000 + 2500 * Math.random());
  process.kill(cluster.server(node).pid, "SIGCONT");
}

async function drain(node: number): Promise<void> {
  // A request fails if the controller changes meanwhile.
  const post = (verb: string) =>
    until(`the ${verb} of node ${node} is accepted`, async () => {
      return (await fetch(`${operator.url()}/v1/nodes/${node}/${verb}`, { method: "POST" })).ok;
    });
  await post("drain");
  await Bun.sleep(1000);
  await post("undrain");
}

/** Reassigns partitions, including a coordinator's, to nodes other than their leaders. */
async function moveLeaders(node: number): Promise<void> {
  for (const topic of ["per_partition", "__consumer_offsets"]) {
    const { partitions } = await admin.topic(topic);
    const { partition, leader } = elementAt(partitions, node % partitions.length);
    const replicas = [0, 1, 2].map((i) => ((Math.max(0, leader) + i) % nodeCount) + 1);
    await admin.reassignPartition(topic, partition, replicas);
  }
}

const faults = [pause, drain, pause, moveLeaders];
try {
  await waitForConsumers();
  for (let count = 1; count <= Number(flags.faults); count += 1) {
    await elementAt(faults, count % faults.length)((count % nodeCount) + 1);
    await Bun.sleep(1000);
    if (count % faultsPerCheck > 0) continue;
    await waitForConsumers();
    console.log(`${count} faults, ${sentCount} records per partition`);
  }
  clearInterval(load);
  await waitForConsumers();
  for (const topic of [...copysetStrategies, "__consumer_offsets"]) {
    const { partitions } = await admin.topic(topic);
    console.log(`${topic}: leader epochs ${partitions.map((each) => each.leaderEpoch).join(" ")}`);
  }
} finally {
  clearInterval(load);
  for (const { child } of consumers) child.kill("SIGKILL");
  for (const [id, server] of cluster.servers)
    writeFileSync(join(folder, `node-${id}.log`), server.log());
}
