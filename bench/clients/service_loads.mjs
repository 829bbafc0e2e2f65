// `node service_loads.mjs OPTIONS` runs one round of a load, and prints its figures as JSON. OPTIONS is JSON.
// The server's CPU time is that of all its threads, including those of its compiler.

import { fork } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { Agent, request } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const options = JSON.parse(process.argv[2]);
const { system, entry, address, httpAddress, pid, load, round } = options;
const library = await import(entry);
const name = `${load}-${round + 1}`;
const times = (count, make) => Array.from({ length: count }, (_, i) => make(i));
/** The monotonic clock is the same in all processes of a machine. */
const nowUs = () => Number(process.hrtime.bigint() / 1000n);
const failure = new Error("the mail service is down");

/** A queue with what both libraries have. */
const { openQueue, close } = {
  pyralog() {
    const client = new library.Client({ bootstrap: [address] });
    return {
      close: () => client.close(),
      async openQueue(queueName, settings = {}) {
        const queue = client.queue(queueName);
        await queue.declare({ partitions: 1, ...settings });
        return {
          client,
          send: (value, sendOptions) => queue.send(value, sendOptions),
          scheduleDaily: () => queue.schedule({}, { id: "daily", everyMs: 86_400_000 }),
          work: (handle, concurrency) => void queue.work(handle, { concurrency, onError() {} }),
        };
      },
    };
  },
  bullmq() {
    const [host, port] = address.split(":");
    const connection = { host, port: Number(port) };
    const opened = [];
    const keep = (each) => (opened.push(each), each);
    return {
      close: () => Promise.all(opened.map((each) => each.close())),
      async openQueue(queueName, { attempts = 5 } = {}) {
        const queue = keep(new library.Queue(queueName, { connection }));
        const jobOf = ({ data, attemptsMade }) => ({ value: data, attempt: attemptsMade + 1 });
        return {
          send: (value) => queue.add("job", value, { attempts, removeOnComplete: true }),
          scheduleDaily: () => queue.upsertJobScheduler("daily", { every: 86_400_000 }),
          work: (handle, concurrency) =>
            keep(new library.Worker(queueName, async (job) => handle(jobOf(job)), { connection, concurrency })),
        };
      },
    };
  },
}[system]();

function serverCpuUs() {
  const read = (task) => {
    try {
      return Number.parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, "utf8"), 10) / 1000;
    } catch {
      return 0; // The thread has exited.
    }
  };
  return new Map(readdirSync(`/proc/${pid}/task`).map((task) => [task, read(task)]));
}

/** Returns the CPU time of the server and of this process during `work`, divided by `count`. */
async function cpuPer(count, work) {
  const before = serverCpuUs();
const own = process.cpuUsage();
  await work();
  const { user, system: kernel } = process.cpuUsage(own);
  const server = [...serverCpuUs()].reduce((sum, [task, us]) => sum + us - (before.get(task) ?? 0), 0);
  return { server_us: server / count, client_us: (user + kernel) / count };
}

/** Resolves once `handle` has succeeded for `count` jobs. */
function workOff(queue, count, handle, concurrency = 100) {
  const { promise, resolve } = Promise.withResolvers();
  let left = count;
  queue.work(async (job) => {
    await handle(job);
    if (--left === 0) resolve();
  }, concurrency);
  return promise;
}

/** The time from a send to its handler, which runs in another process. */
async function measureLatency(perSecond) {
  const queue = await openQueue(name);
const warmUpCount = perSecond;
  const count = warmUpCount + 3 * perSecond;
  if (process.send !== undefined) {
    const waits = [];
    const done = workOff(queue, count + 1, ({ value }) => {
      if (waits.push(nowUs() - value.sentUs) === 1) process.send("ready");
    });
    await done;
    const sorted = waits.slice(1 + warmUpCount).sort((a, b) => a - b);
    return { p50_us: sorted[sorted.length >> 1], p99_us: sorted[Math.floor(0.99 * sorted.length)] };
  }
  const worker = fork(import.meta.filename, [process.argv[2]]);
  const exited = once(worker, "exit");
  await Promise.all([queue.send({ sentUs: 0 }), once(worker, "message")]);
  /** @type {Promise<unknown>[]} */
  const sends = [];
  const startMs = performance.now();
  for (let i = 0; i < count; i += 1) {
    const waitMs = startMs + (1000 * i) / perSecond - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    sends.push(queue.send({ sentUs: nowUs() }));
  }
  await Promise.all(sends);
  await exited;
  return null; // The worker has printed the figures.
}

const agent = new Agent({ keepAlive: true });
async function post(path, body, signal) {
  const headers = { "content-type": "application/json" };
  const sent = request(`http://${httpAddress}/v1/${path}`, { method: "POST", agent, headers, signal });
  const [response] = await once(sent.end(JSON.stringify(body)), "response");
  const result = response.statusCode === 204 ? response.resume() : await json(response);
  if (response.statusCode >= 300) throw new Error(JSON.stringify(result));
  return result;
}

async function runHttpJob(signal) {
  for (;;) {
    const { records } = await post(`groups/${name}/receive`, { topic: name, waitMs: 30_000 }, signal);
    if (records.length === 0) continue;
    return await post(`groups/${name}/accept`, { receipts: records.map(({ receipt }) => receipt) });
  }
}

const loads = {
  "send-50": () => measureLatency(50),
  "send-1000": () => measureLatency(1000),

  /** 1,000 queues, each with a worker and a daily schedule. The figures are per second. */
  async "idle-queues"() {
    for (let first = 0; first < 1000; first += 50)
      await Promise.all(
        times(50, async (i) => {
          const queue = await openQueue(`idle-${first + i}`);
          await queue.scheduleDaily();
          queue.work(() => {}, 1);
        }),
      );
    await sleep(10_000);
    return await cpuPer(10, () => sleep(10_000));
  },

  /** Every job fails four times, and succeeds on the last of its five attempts. */
  async "last-attempts"() {
    const queue = await openQueue(name, { attempts: 5, backoffMs: 0 });
    await Promise.all(times(2000, (id) => queue.send({ id })));
    const handle = ({ attempt }) => (attempt < 5 ? Promise.reject(failure) : null);
    return await cpuPer(2000, () => workOff(queue, 2000, handle));
  },

  /** Each of 32 connections sends a job, receives one and accepts it. */
  async "http-jobs"() {
    await openQueue(name);
    const loop = async () => {
      for (let i = 0; i < 150; i += 1) {
        await post(`topics/${name}/records`, { value: { id: i } });
        await runHttpJob();
      }
    };
    return await cpuPer(32 * 150, () => Promise.all(times(32, loop)));
  },

  /** The same, but each receive carries the receipt of the previous job. A baseline runs the plain load. */
  async "http-carried"() {
    if (options.label === "baseline") return await loads["http-jobs"]();
    await openQueue(name);
    const loop = async () => {
      let accept = [];
      for (let i = 0; i < 150; i += 1) {
        await post(`topics/${name}/records`, { value: { id: i } });
        const { records } = await post(`groups/${name}/receive`, { topic: name, waitMs: 30_000, accept });
        accept = records.map(({ receipt }) => receipt);
      }
      await post(`groups/${name}/accept`, { receipts: accept });
    };
    return await cpuPer(32 * 150, () => Promise.all(times(32, loop)));
  },

  /** 100 HTTP workers wait on 100 partitions, and jobs arrive one at a time. */
  async "http-wakeups"() {
    const queue = await openQueue(name, { partitions: 100 });
const stop = new AbortController();
    let accepted = Promise.withResolvers();
    const workers = times(100, async () => {
      for (;;) {
        await runHttpJob(AbortSignal.any([stop.signal]));
        accepted.resolve();
      }
    });
    await sleep(1000);
    const figures = await cpuPer(50, async () => {
      for (let id = 0; id < 50; id += 1) {
        accepted = Promise.withResolvers();
        await Promise.all([queue.send({ id }, { key: `${id}` }), accepted.promise, sleep(20)]);
      }
    });
    stop.abort();
    await Promise.allSettled(workers);
    return figures;
  },

  /** In an ordered queue, the first job of each of 2,000 keys fails once. The keys recover one by one. */
  async outage() {
    const queue = await openQueue(name, { orderBy: "key" });
const keys = 2000;
const count = 20_000;
    const text = "x".repeat(1000);
    for (let first = 0; first < count; first += keys)
      await Promise.all(times(keys, (key) => queue.send({ first, key, text }, { key: `${key}` })));
    const handle = ({ value, attempt }) => {
      if (value.first === 0 && attempt === 1) throw new library.RetryAfter(1000 + ((value.key * 7919) % 4000));
    };
    return await cpuPer(count, () => workOff(queue, count, handle));
  },

  /** A worker takes slow jobs one at a time, from one compressed batch of 5,000. */
  async compressed() {
    const queue = await openQueue(name);
    const producer = queue.client.producer({ compression: "zstd", lingerMs: 200, batchBytes: 1_000_000 });
    const send = (id) => producer.send({ topic: name, value: JSON.stringify({ id, token: crypto.randomUUID() }) });
    await Promise.all(times(5000, send));
    return await cpuPer(100, () => workOff(queue, 100, () => sleep(20), 1));
  },
};

const figures = await loads[load]();
if (figures !== null) console.log(JSON.stringify(figures));
await close();
process.exit(0);
