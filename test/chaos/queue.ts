// Sends jobs through the workers of a share group on five nodes, in each strategy, while workers and nodes
// are killed. Every job must be handled, none may be delivered after its accept was confirmed, and exactly
// the jobs that crash their worker must end in the dead-letter topic.
//
//   bun test/chaos/queue.ts [--jobs 200000] [--workers 20] [--strategy NAME]

import { join } from "node:path";
import { parseArgs } from "node:util";
import { Client } from "../../src/client/client.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { DeadLetterHeader } from "../../src/contracts/log/share.ts";
import { Child, exitOnSignals, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

const { values: flags } = parseArgs({
  options: {
    jobs: { type: "string", default: "200000" },
    workers: { type: "string", default: "20" },
    strategy: { type: "string", multiple: true, default: [...copysetStrategies] },
  },
});
const [partitions, rounds, timeoutMs] = [3, 4, 240_000];
const jobsPerRound = Math.ceil(Number(flags.jobs) / rounds);

exitOnSignals();
const folder = scratchDir("queue");
const cluster = await Cluster.start(5, { node: { "kafka.offsets_topic_num_partitions": 1 } });
const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
const client = new Client({ bootstrap, retryMs: timeoutMs });

async function run(topic: string): Promise<string[]> {
  const { admin } = client;
  const letters = `dlq.${topic}`;
  await admin.createTopic({
    name: topic,
    partitions,
    replicas: 3,
    configs: { "pyralog.copyset.strategy": topic },
  });
  await admin.createTopic({
    name: letters,
    partitions: 1,
    replicas: 3,
    configs: { "errors.deadletterqueue.group.enable": "true" },
  });
  await admin.configure(
    { group: topic },
    { "share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": letters },
  );
  const children: Child[] = [];
  const spawn = (): Child => {
    const command = [
      process.execPath,
      join(import.meta.dir, "queue_worker.ts"),
      topic,
      ...bootstrap,
    ];
    const child = new Child({ command, logPath: join(folder, `${topic}-${children.length}`) });
    children.push(child);
    return child;
  };
  const workers = Array.from({ length: Number(flags.workers) }, spawn);
  const supervisor = setInterval(() => {
    for (const [i, worker] of workers.entries()) if (!worker.running) workers[i] = spawn();
  }, 200);
  await until(
    "all workers",
    async () =>
      (await admin.groups.describe(topic).catch(() => null))?.members.length === workers.length,
    timeoutMs,
  );
  const [jobs, crashing] = [new Set<string>(), new Set<string>()];
  const producer = client.producer();
  for (let round = 0; round < rounds; round += 1) {
    const sends = Array.from({ length: jobsPerRound }, async (_, i) => {
      const value = i === 1000 + round ? "crash" : "job";
      const { partition, offset } = await producer.send({
        topic,
        partition: i % partitions,
        value,
      });
      (value === "crash" ? crashing : jobs).add(`${partition}/${offset}`);
    });
    await sends[Math.floor(jobsPerRound / 2)];
    // The coordinator, then the leader of each partition.
    const target = await admin.topic(round === 0 ? "__consumer_offsets" : topic);
    const victim = cluster.server(target.partitions[Math.max(0, round - 1)]?.leader ?? 1);
    workers[round % workers.length]?.kill("SIGKILL");
    await victim.kill9();
    await Promise.all(sends);
    await victim.start();
    console.error(
      `${topic}: round ${round + 1} of ${rounds} ended after ${Math.round(process.uptime())} s`,
    );
  }
  await producer.close();
  const isEmpty = async () =>
    (await admin.groups.lag(topic)).filter(({ lag }) => lag === 0).length === partitions;
  await until("an empty queue", async () => Bun.sleep(500).then(isEmpty), timeoutMs);
  clearInterval(supervisor);
  for (const worker of workers) worker.kill("SIGKILL");

  const dead = new Set<string>();
  for await (const { records } of client.consumer([{ topic: letters }], { untilEnd: true }))
    for (const { headers } of records) {
      const text = (name: string) =>
        Buffer.from(headers.find(({ key }) => key === name)?.value ?? []).toString();
      dead.add(`${text(DeadLetterHeader.partition)}/${text(DeadLetterHeader.offset)}`);
    }
  const events = children
    .flatMap((child) => child.log().split("\n"))
    .filter(Boolean)
    .map((line) => line.split(" "));
  const acceptedAt = new Map<string, number>();
  for (const [kind, id = "", time] of events)
    if (kind === "accepted")
      acceptedAt.set(id, Math.min(Number(time), acceptedAt.get(id) ?? Infinity));
  const received = events.filter(([kind]) => kind === "received");
  const handled = new Set(received.map(([, id]) => id));
  const late = received.filter(
    ([, id = "", time]) => Number(time) > (acceptedAt.get(id) ?? Infinity),
  );
  console.log(
    `${topic}: ${handled.size} jobs in ${received.length} deliveries, ${acceptedAt.size} accepts confirmed, ${dead.size} dead letters, ${children.length - workers.length} workers and ${rounds} nodes killed`,
  );
  return Object.entries({
    "never handled": [...jobs.difference(handled)],
    "delivered after their accept": late.map(([, id]) => id),
    "dead without a crash": [...dead.difference(crashing)],
    "crashing but not dead": [...crashing.difference(dead)],
    "lines of errors": events
      .filter(([kind]) => kind !== "received" && kind !== "accepted")
      .map((words) => words.join(" ")),
  }).flatMap(([what, ids]) =>
    ids.length === 0 ? [] : `${topic}: ${ids.length} ${what}: ${ids.slice(0, 9).join()}`,
  );
}

let failureCount = 0;
try {
  for (const strategy of flags.strategy)
    for (const failure of await run(strategy)) {
      console.error(failure);
      failureCount += 1;
    }
} finally {
  await client.close();
  await cluster.dispose();
  removeScratchDir(folder);
}
process.exit(failureCount === 0 ? 0 : 1);
