// `node jobs.mjs OPTIONS` runs one step of jobs.ts, with Pyralog's client or with BullMQ. OPTIONS is JSON. It
// prints the step's figure. Jobs have 100 bytes and an ID, and handlers are empty.

const { system, entry, address, name, step, load, jobs } = JSON.parse(process.argv[2]);
const library = await import(entry);
const value = { text: "x".repeat(89) };
const hasResults = load === "results" || load === "round-trip";
const priorityOf = (i) => (load === "priorities" ? { priority: 1 + (i % 3) } : {});
const concurrency = 100;

const systems = {
  pyralog() {
    const client = new library.Client({ bootstrap: [address] });
    const result = { "~standard": { version: 1, vendor: "bench", validate: (value) => ({ value }) } };
    const queue = client.queue(name, hasResults ? { result } : {});
    const send = (i) =>
      queue.send(value, { id: `job-${i}`, ...priorityOf(i), ...(load === "million" && { key: `key-${i}` }) });
    return {
      declare: () => queue.declare(load === "million" ? { fairBy: "key" } : { trackJobs: true }),
      add: (numbers) => Promise.all(numbers.map(send)),
      work: (handler) => void queue.work(handler, { concurrency, onRetry() {} }),
      call: (i) => send(i).then(() => queue.result({ id: `job-${i}` })),
      lookUp: (i) => queue.lookUp({ id: `job-${i}` }),
      close: () => client.close(),
    };
  },
  bullmq() {
    const [host, port] = address.split(":");
    const connection = { host, port: Number(port) };
    const queue = new library.Queue(name, { connection });
    const events = load === "round-trip" ? new library.QueueEvents(name, { connection }) : null;
    // Pyralog keeps every outcome. BullMQ keeps a job only where that is needed for its result.
    const optionsOf = (i) => ({ jobId: `job-${i}`, attempts: 5, removeOnComplete: !hasResults, ...priorityOf(i) });
    let worker = null;
    return {
      declare: () => Promise.all([queue.waitUntilReady(), events?.waitUntilReady()]),
      add: (numbers) => queue.addBulk(numbers.map((i) => ({ name, data: value, opts: optionsOf(i) }))),
      work: (handler) => void (worker = new library.Worker(name, handler, { connection, concurrency })),
      call: async (i) => (await queue.add(name, value, optionsOf(i))).waitUntilFinished(events),
      close: () => Promise.all([worker?.close(), events?.close(), queue.close()]),
    };
  },
};

const queue = systems[system]();
const outcome = hasResults ? value : undefined;
const secondsOf = async (work) => {
  const startedAt = performance.now();
  await work();
  return (performance.now() - startedAt) / 1000;
};

const steps = {
  /** Jobs per second, 1,000 at a time. A send to Pyralog also learns whether it was a duplicate. */
  async add() {
    await queue.declare();
    const seconds = await secondsOf(async () => {
      for (let from = 0; from < jobs; from += 1000)
        await queue.add(Array.from({ length: Math.min(1000, jobs - from) }, (_, i) => from + i));
    });
    return jobs / seconds;
  },
  /** Jobs per second, from the worker's start until every outcome is stored. */
  async work() {
    const { promise, resolve } = Promise.withResolvers();
    let left = jobs;
    const seconds = await secondsOf(async () => {
      queue.work(async () => (--left === 0 && resolve(), outcome));
      await promise;
      await queue.close();
    });
    return jobs / seconds;
  },
  /** The median ms from a send to its result, one job at a time. The first fifth only warms up. */
  async call() {
    await queue.declare();
    queue.work(async () => outcome);
    const times = [];
    for (let i = 0; i < jobs; i += 1)
      times.push(await secondsOf(async () => (await queue.call(i)).text === value.text || process.exit(1)));
    const warm = times.slice(jobs / 5).sort((a, b) => a - b);
    return 1000 * warm[warm.length >> 1];
  },
  /** Lookups per second from 64 callers, for five seconds. Known IDs are spread over the last 100,000 jobs. */
  async lookUp() {
    const isKnown = load === "known";
    await queue.lookUp("warm-up");
    const end = performance.now() + 5000;
    let count = 0;
    const caller = async () => {
      while (performance.now() < end) {
        const age = 1 + ((count++ * 7919) % Math.min(jobs, 100_000));
        const job = await queue.lookUp(isKnown ? jobs - age : `unknown-${count}`);
        if ((job !== null) !== isKnown) process.exit(1);
      }
    };
    const seconds = await secondsOf(() => Promise.all(Array.from({ length: 64 }, caller)));
    return count / seconds;
  },
  /** The Unix ms at which the first job starts, and at which the last job can be looked up. */
  async resume() {
    const { promise, resolve } = Promise.withResolvers();
    // The handlers never end, so that the backlog stays.
    queue.work(() => new Promise(() => resolve(Date.now())));
    const found = queue.lookUp(jobs - 1).then((job) => (job === null ? process.exit(1) : Date.now()));
    console.log(...(await Promise.all([promise, found])));
    process.exit(0);
  },
};

console.log(await steps[step]());
await queue.close();
