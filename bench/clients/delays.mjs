// `node delays.mjs OPTIONS` runs one load of delays.ts with Pyralog's client or with BullMQ, and prints its
// figure. OPTIONS is JSON.

import { setTimeout as sleep } from "node:timers/promises";

const { system, entry, mode, address, name, jobs, dueAt } = JSON.parse(process.argv[2]);
const library = await import(entry);
const text = "x".repeat(67);

const systems = {
  async pyralog() {
    const client = new library.Client({ bootstrap: [address] });
    const queue = client.queue(name);
    await queue.declare();
    return {
      add: (count, deliverAt) =>
        Promise.all(Array.from({ length: count }, () => queue.send({ text, deliverAt }, { deliverAt }))),
      work: (handle) => void queue.work(async (job) => handle(job.value), { concurrency: 100 }),
      close: () => client.close(),
    };
  },
  bullmq() {
    const [host, port] = address.split(":");
    const connection = { host, port: Number(port) };
    const queue = new library.Queue(name, { connection });
    let worker;
    return {
      add(count, deliverAt) {
        const timestamp = Date.now();
        const opts = { timestamp, delay: deliverAt - timestamp, attempts: 5, removeOnComplete: true };
        return queue.addBulk(Array.from({ length: count }, () => ({ name, data: { text, deliverAt }, opts })));
      },
      work(handle) {
        worker = new library.Worker(name, async ({ data }) => handle(data), { connection, concurrency: 100 });
      },
      close: () => Promise.all([worker?.close(), queue.close()]),
    };
  },
};

const queue = await systems[system]();

/** Resolves to the lateness of each job, once all have run. */
function workOff() {
  const latenesses = [];
  return new Promise((resolve) =>
    queue.work(({ deliverAt }) => latenesses.push(Date.now() - deliverAt) === jobs && resolve(latenesses)),
  );
}

const modes = {
  /** Jobs per second. */
  async add() {
    const startedAt = performance.now();
    for (let left = jobs; left > 0; left -= 1000) await queue.add(Math.min(left, 1000), dueAt);
    return (1000 * jobs) / (performance.now() - startedAt);
  },
  /** Jobs per second, from their due time until the last has run. */
  async work() {
    if (Date.now() > dueAt) throw new Error("the jobs were due before the worker started");
    await workOff();
    return (1000 * jobs) / (Date.now() - dueAt);
  },
  /** The p99 in ms, with one job due in each millisecond. */
  async lateness() {
    const done = workOff();
    const startedAt = Date.now() + 1000;
    for (let i = 0; i < jobs; i += 1) {
      if (Date.now() < startedAt + i) await sleep(startedAt + i - Date.now());
      void queue.add(1, startedAt + i + 2000);
    }
    const sorted = (await done).sort((a, b) => a - b);
    if (sorted[0] < 0) throw new Error(`a job ran ${-sorted[0]} ms early`);
    return sorted[Math.floor(0.99 * jobs)];
  },
};

console.log(await modes[mode]());
await queue.close();
