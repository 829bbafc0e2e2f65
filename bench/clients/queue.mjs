// `node queue.mjs OPTIONS` fills a queue or works it off, with Pyralog's client or with BullMQ. OPTIONS is
// JSON. A worker prints its seconds and its CPU seconds, from its start until every outcome is stored.
// In the mode "idle", `workers` workers wait on an empty queue. It prints the CPU seconds of the process
// `pid` and of the workers, per second.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const { system, entry, mode, address, name, pid, ...load } = JSON.parse(process.argv[2]);
const { jobs, handlerMs, concurrency, workers, keys, stuckJobs = 0 } = load;
const library = await import(entry);
const value = { text: "x".repeat(89) };

let handled = 0;
const { promise: allHandled, resolve } = Promise.withResolvers();
async function handle({ text }) {
  if (text !== value.text) process.exit(1);
  if (handlerMs > 0) await sleep(handlerMs);
  if (++handled === jobs) resolve();
}

const systems = {
  async pyralog() {
    const client = new library.Client({ bootstrap: [address] });
    const queue = client.queue(name);
    if (mode === "fill") await queue.declare(keys ? { orderBy: "key", partitions: 1, backoffMs: 60_000 } : {});
    let sentCount = 0;
    const send = () => {
      for (let i = 0; i < stuckJobs / jobs; i += 1) void queue.send(value, { key: "stuck" });
      return keys ? queue.send(value, { key: `key-${sentCount++ % keys}` }) : queue.send(value);
    };
    const offsets = new Map();
    const handleInOrder = (job) => {
      if (job.key === "stuck") throw new Error("stuck");
      if (job.offset <= offsets.get(job.key)) process.exit(1);
      offsets.set(job.key, job.offset);
      return handle(job.value);
    };
    return {
      add: (count) => Promise.all(Array.from({ length: count }, send)),
      work: () => void queue.work(keys ? handleInOrder : (job) => handle(job.value), { concurrency, onError() {} }),
      close: () => client.close(),
    };
  },
  bullmq() {
    const [host, port] = address.split(":");
    const connection = { host, port: Number(port) };
    // Pyralog keeps no list of completed jobs either.
    const job = { name, data: value, opts: { attempts: 5, removeOnComplete: true } };
    const end =
      mode === "fill"
        ? new library.Queue(name, { connection })
        : new library.Worker(name, ({ data }) => handle(data), { connection, concurrency, autorun: false });
    return {
      add: (count) => end.addBulk(Array.from({ length: count }, () => job)),
      work: () => void end.run(),
      close: () => end.close(),
    };
  },
};

function cpuSeconds() {
  const { user, system: kernel } = process.cpuUsage();
  return (user + kernel) / 1e6;
}

async function measureIdle(seconds) {
  const queues = await Promise.all(Array.from({ length: workers }, systems[system]));
  for (const queue of queues) queue.work();
  await sleep(10_000);
  const ticks = () => readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1].split(" ").slice(11, 13);
  const read = () => [ticks().reduce((sum, each) => sum + each / 100, 0), cpuSeconds()];
  const before = read();
  await sleep(1000 * seconds);
  console.log(...read().map((each, i) => (each - before[i]) / seconds));
  await Promise.all(queues.map((queue) => queue.close()));
}

async function measureBacklog() {
  const startedAt = performance.now();
const before = cpuSeconds();
  const queue = await systems[system]();
  if (mode === "fill") for (let left = jobs; left > 0; left -= 1000) await queue.add(Math.min(left, 1000));
  else await Promise.all([queue.work(), allHandled]);
  await queue.close();
  console.log((performance.now() - startedAt) / 1e3, cpuSeconds() - before);
}

await (mode === "idle" ? measureIdle(15) : measureBacklog());
