// `Queue.work` against a real node, with handlers that are slow, fail, hang or are stopped.

import { expect, spyOn, test } from "bun:test";
import { once } from "node:events";
import {
  Client,
  CorruptBatchError,
  PermanentError,
  type Received,
  type RecordError,
  RetryAfter,
  UnreachableError,
  UsageError,
} from "../../../src/client/client.ts";
import type { ShareFetchRequest, ShareFetchResponse } from "../../../proto/kafka/78_share_fetch.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { networkOptionsOf } from "../../../src/client/network/network.ts";
import { ShareSession } from "../../../src/client/queue/share_session.ts";
import * as fetchedBatch from "../../../src/client/records/fetched_batch.ts";
import { DeadLetterHeader } from "../../../src/contracts/log/share.ts";
import { apis } from "../../../src/wire/apis.ts";
import { topicId } from "../../../src/base/ids.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { numbers, range, sorted, start, useNode } from "./handlers_fixture.ts";

const node = useNode();
const timeoutMs = 20_000;

async function fill(name: string, count: number, settings = {}, lockMs?: number) {
  const queue = node.client.queue(name, { schema: numbers });
  await queue.declare({ backoffMs: 0, ...settings });
  if (lockMs)
    await node.client.admin.configure({ group: name }, { "share.record.lock.duration.ms": lockMs });
  await Promise.all(range(count).map((value) => queue.send(value)));
  return queue;
}

async function countsOf(name: string) {
  const { groups } = node.client.admin;
  const { queue } = await groups.explainLag(await groups.describe(name));
  return { waiting: queue?.waiting, inFlight: queue?.inFlight ?? 0, dead: queue?.dead };
}

async function lettersOf(name: string, count: number) {
  await until("the dead letters", async () => (await countsOf(name)).dead === count);
  return node.read(`dlq.${name}`);
}

test(
  "queue: jobs that outlast their lock run once, `concurrency` at a time",
  async () => {
    const queue = await fill("slow", 6, { attempts: 2 }, 3000);
    const runs: number[] = [];
    const errors: RecordError[] = [];
    let running = 0;
    let runningMax = 0;
    const handle = async ({ value }: Received<number>) => {
      runningMax = Math.max(runningMax, ++running);
      await Bun.sleep(value < 2 ? 4000 : 100);
      running -= 1;
      runs.push(value);
    };
    await queue.work(handle, {
      concurrency: 3,
      untilEmpty: true,
      onError: (each) => errors.push(each),
    });
    expect([sorted(runs), runningMax, errors]).toEqual([range(6), 3, []]);
    expect(await countsOf("slow")).toEqual({ waiting: 0, inFlight: 0, dead: 0 });
  },
  timeoutMs,
);

test(
  "queue: RetryAfter replaces the backoff, also in a consumer group, and counts as an attempt",
  async () => {
    const queue = await fill("chosen", 1, { attempts: 3, backoffMs: 600_000 });
    const attempts: number[] = [];
    const handle = ({ attempt }: Received<unknown>) => {
      attempts.push(attempt);
      throw new RetryAfter(attempt === 1 ? -5 : 20.5, "busy");
    };
    const worker = start((signal) => queue.work(handle, { signal, onError() {} }));
    await lettersOf("chosen", 1);
    await worker.stop();
    const options = { attempts: 3, backoffMs: 600_000, onError() {} };
    await rejectionOf(node.client.topic("chosen").consume("chosen-too", handle, options));
    expect(attempts).toEqual([1, 2, 3, 1, 2, 3]);
    for (const delayMs of [Number.NaN, 2 ** 31, "90", undefined])
      expect(() => new RetryAfter(delayMs as number)).toThrow(UsageError);
  },
  timeoutMs,
);

test(
  "queue: the outcome of a key's job goes with the next fetch, and interrupts a poll",
  async () => {
    const queue = await fill("one-key", 0, { partitions: 1, orderBy: "key" });
    await Promise.all(range(60).map((value) => queue.send(value, { key: "k" })));
    using requests = spyOn(Connection.prototype, "request");
    using interrupts = spyOn(ShareSession.prototype, "interrupt");
    const values: number[] = [];
    const counts: number[] = [];
    const handle = ({ value }: Received<number>) => {
      values.push(value);
      if (value === 30) counts.push(requests.mock.calls.length, interrupts.mock.calls.length);
      return value < 30 ? undefined : Bun.sleep(5);
    };
    const worker = start((signal) => queue.work(handle, { signal, concurrency: 10 }));
    await until("all jobs have run", () => values.length === 60);
    await worker.stop();
    expect(values).toEqual(range(60));
    expect(counts[0]).toBeLessThan(50);
    expect(interrupts.mock.calls.length - (counts[1] ?? 0)).toBeGreaterThan(10);
  },
  timeoutMs,
);

test(
  "queue: fast jobs are fetched in bulk",
  async () => {
    const queue = await fill("fast", 5000);
    using requests = spyOn(Connection.prototype, "request");
    let count = 0;
    await queue.work(() => (count += 1), { untilEmpty: true });
    expect(count).toBe(5000);
    expect(requests.mock.calls.length).toBeLessThan(250);
  },
  timeoutMs,
);

test(
  "queue: a worker whose jobs turn slow gives the waiting ones to another, at no attempt's cost",
  async () => {
    // The backlog is in one of four partitions, which the group assigns to only one of the workers.
    const queue = await fill("shared", 200, { partitions: 4 });
    const blocked = Promise.withResolvers<void>();
    const attempts: number[] = [];
    const first = start((signal) =>
      queue.work((job) => (attempts.push(job.attempt) === 50 ? blocked.promise : null), { signal }),
    );
    await until("the first worker is blocked", () => attempts.length === 50);
    const second = start((signal) => queue.work((job) => attempts.push(job.attempt), { signal }));
    await until("only the blocked job is left", async () =>
      Bun.deepEquals(await countsOf("shared"), { waiting: 0, inFlight: 1, dead: 0 }),
    );
    blocked.resolve();
    await Promise.all([first.stop(), second.stop()]);
    expect(attempts).toEqual(range(200).map(() => 1));
  },
  timeoutMs,
);

test(
  "queue: a stop finishes the running job, gives the rest back uncounted, and leaves",
  async () => {
    await fill("stopped", 300);
    const own = new Client({ bootstrap: [node.server.address] });
    const jobs: Received<unknown>[] = [];
    await own.queue("stopped").work(async (job) => {
      if (jobs.push(job) < 100) return;
      void own.close();
      await until(
        "the other jobs are back",
        async () => (await countsOf("stopped")).inFlight === 1,
      );
      await own.topic("receipts").send("sent while closing");
    });
    await own.close();
    expect([jobs.length, jobs.at(-1)?.signal.aborted]).toEqual([100, false]);
    expect((await node.client.admin.groups.describe("stopped")).members).toEqual([]);
    await node.client.queue("stopped").work((job) => jobs.push(job), { untilEmpty: true });
    expect(jobs.map(({ value, attempt }) => [value, attempt])).toEqual(
      range(300).map((i) => [i, 1]),
    );
  },
  timeoutMs,
);

test(
  "queue: a dead letter has the job and its error, and only a thrown error is retried",
  async () => {
    const queue = await fill("failing", 0, { attempts: 3 });
    for (const value of range(4))
      await queue.send(value, { key: `k${value}`, headers: { tenant: "a" } });
    for (const value of ['"text"', "{"])
      await node.client.producer().send({ topic: "failing", value });
    const errors: string[] = [];
    const handle = async ({ value, attempt, signal }: Received<number>) => {
      if (value === 0 && attempt < 3) throw new Error("busy");
      if (value === 1) throw new RangeError(`attempt ${attempt}`);
      if (value === 2) throw new PermanentError("no such user");
      if (value === 3) await once(signal, "abort").then(() => new Promise(() => {}));
    };
    await queue.work(handle, {
      untilEmpty: true,
      timeoutMs: 300,
      onError: ({ offset, kind }) => errors.push(`${offset} ${kind}`),
    });
    const times = (count: number, text: string) => range(count).map(() => text);
    expect(errors.sort()).toEqual([
      ...[...times(2, "0 failed"), ...times(3, "1 failed"), "2 failed", ...times(3, "3 timed-out")],
      ...["4 undecodable", "5 undecodable"],
    ]);
    const letters = (await lettersOf("failing", 5)).map(({ key, value, headers }) =>
      [value, key, headers["tenant"], headers["__dlq.errors.message"]].join("|"),
    );
    expect(letters.sort()).toEqual([
      '"text"|||DecodeError: the value does not match the schema: expected a number',
      "1|k1|a|RangeError: attempt 3",
      "2|k2|a|PermanentError: no such user",
      "3|k3|a|TimeoutError: the handler exceeded timeoutMs (300 ms)",
      expect.stringContaining("{|||DecodeError: the value is not JSON"),
    ]);
  },
  timeoutMs,
);

test(
  "queue: a lock that expires while the event loop is blocked aborts its handler",
  async () => {
    const queue = await fill("expired", 1, {}, 1000);
    const events: string[] = [];
    const worker = start((signal) =>
      queue.work(
        async (job) => {
          events.push(`attempt ${job.attempt}`);
          if (job.attempt > 1) return;
          Bun.sleepSync(1200);
          await once(job.signal, "abort");
        },
        { signal, onError: ({ kind }) => events.push(kind) },
      ),
    );
    await until("the job runs again", () => events.length >= 3);
    await worker.stop();
    expect(events).toEqual(["attempt 1", "lost", "attempt 2"]);
  },
  timeoutMs,
);

test(
  "queue: an expired lock does not fail the outcome of another job in the same request",
  async () => {
    const queue = await fill("mixed", 1, {}, 60_000);
    const finish = Promise.withResolvers<void>();
    const runs: number[] = [];
    const lost: number[] = [];
    const worker = start((signal) =>
      queue.work(({ value }) => (runs.push(value), finish.promise), {
        signal,
        concurrency: 2,
        onError: ({ offset }) => lost.push(offset),
      }),
    );
    await until("the first job runs", () => runs.length === 1);
    await node.client.admin.configure(
      { group: "mixed" },
      { "share.record.lock.duration.ms": 1000 },
    );
    await queue.send(1);
    await until("the second job runs", () => runs.length === 2);
    finish.resolve();
    const stopped = Bun.sleep(0).then(worker.stop);
    // Both outcomes are recorded before this blocks, and are sent after it.
    await finish.promise.then(() =>
      range(20).reduce((each) => each.then(() => {}), Promise.resolve()),
    );
    Bun.sleepSync(1500);
    await stopped;
    expect(lost).not.toContain(0);
    expect((await node.client.admin.groups.offsets("mixed"))[0]?.offset).toBeGreaterThan(0);
  },
  timeoutMs,
);

test(
  "queue: a restart of the leader aborts the running job, which runs again",
  async () => {
    const queue = await fill("restarted", 1);
    const events: string[] = [];
    const worker = start((signal) =>
      queue.work(async (job) => events.push("run") === 1 && once(job.signal, "abort"), {
        signal,
        onRetry() {},
        onError: ({ kind }) => events.push(kind),
      }),
    );
    await until("the job runs", () => events.length === 1);
    await node.server.kill9();
    await node.server.start();
    await until("the job runs again", () => events.length === 3);
    await worker.stop();
    expect(events).toEqual(["run", "lost", "run"]);
  },
  timeoutMs,
);

test(
  "queue: jobs that were abandoned twice run alone, and jobs that failed twice do not",
  async () => {
    const inFlightAtThirdAttempt = async (name: string, lockMs?: number) => {
      const queue = await fill(name, 3, { attempts: 10 }, lockMs);
      const seen: number[] = [];
      let started = 0;
      const worker = start((signal) =>
        queue.work(
          async ({ attempt }) => {
            if (attempt < 3 && lockMs === undefined) throw new Error("failed");
            // The last job of each round blocks the worker until all three locks have expired.
            if (attempt < 3) return ++started % 3 === 0 ? Bun.sleepSync(2200) : Bun.sleep(100);
            await Bun.sleep(200);
            seen.push((await countsOf(name)).inFlight);
          },
          { signal, concurrency: 3, onError() {} },
        ),
      );
      await until("every job has succeeded", () => seen.length === 3);
      await worker.stop();
      return Math.max(...seen);
    };
    expect(await inFlightAtThirdAttempt("thrown")).toBeGreaterThan(1);
    expect(await inFlightAtThirdAttempt("crashed", 1500)).toBe(1);
  },
  timeoutMs,
);

test(
  "queue: a job that blocks its worker uses up its attempts, and the jobs that wait behind it do not",
  async () => {
    const queue = await fill("blocking", 4, { attempts: 3 }, 1000);
    const runs: string[] = [];
    const worker = start((signal) =>
      queue.work(
        ({ value, attempt }) => {
          runs.push(`${value}#${attempt}`);
          if (value === 0) Bun.sleepSync(1700);
        },
        { signal, concurrency: 4, onError() {} },
      ),
    );
    await until("every job has run", () => runs.length >= 6);
    expect((await lettersOf("blocking", 1)).map(({ value }) => value)).toEqual(["0"]);
    await worker.stop();
    expect(runs).toEqual(["0#1", "0#2", "0#3", "1#3", "2#3", "3#3"]);
  },
  timeoutMs,
);

test(
  "queue: a job that no worker can decode becomes a dead letter that names the error",
  async () => {
    const queue = await fill("undecodable", 1, { attempts: 4 });
    const request = Reflect.get(Connection.prototype, "request");
    using requests = spyOn(Connection.prototype, "request");
    requests.mockImplementation(async function (this: Connection, ...args) {
      const response: Partial<ShareFetchResponse> = await request.apply(this, args);
      for (const { partitions } of args[0] === apis.ShareFetch ? (response.responses ?? []) : [])
        for (const { records } of partitions) records?.fill(1, -1);
      return response;
    } as typeof request);
    for (const _ of range(4))
      expect(await rejectionOf(queue.work(() => {}))).toBeInstanceOf(CorruptBatchError);
    const [letter] = await lettersOf("undecodable", 1);
    expect(letter?.headers[DeadLetterHeader.message]).toContain("failed its CRC check");
  },
  timeoutMs,
);

test(
  "queue: declare can be repeated and raced, updates the settings, and starts at the oldest job",
  async () => {
    const { client } = node;
    await client.topic("declared").send("early");
    const queue = client.queue("declared");
    await Promise.all(range(3).map(() => queue.declare({ attempts: 3, partitions: 2 })));
    await queue.declare({ attempts: 7, deadLetterTopic: null, configs: { "retention.ms": "1d" } });
    await queue.declare();
    const configs = [
      ...(await client.admin.groups.configs("declared")),
      ...(await client.admin.topicConfigs("declared")),
    ];
    expect(Object.fromEntries(configs.map(({ name, value }) => [name, value]))).toMatchObject({
      "share.delivery.count.limit": "7",
      "errors.deadletterqueue.topic.name": "",
      "pyralog.share.retry.backoff.ms": "1000",
      "retention.ms": "86400000",
    });
    expect((await client.admin.topic("declared")).partitions).toHaveLength(2);
    const values: unknown[] = [];
    await queue.work(({ value }) => values.push(value), { untilEmpty: true });
    expect(values).toEqual(["early"]);
  },
  timeoutMs,
);

test(
  "queue: a batch that kills every worker that decodes it becomes a dead letter",
  async () => {
    const queue = await fill("deadly", 1, { attempts: 4, partitions: 1 });
    const request = Reflect.get(Connection.prototype, "request");
    const connections = new Set<Connection>();
    using requests = spyOn(Connection.prototype, "request");
    requests.mockImplementation(function (this: Connection, ...args) {
      if (args[0] === apis.ShareFetch) connections.add(this);
      return request.apply(this, args);
    } as typeof request);
    // To the leader, a killed process is a connection that closes before any outcome.
    using decodes = spyOn(fetchedBatch, "decodeBatch");
    decodes.mockImplementation(() => {
      for (const each of connections) each.close(new UnreachableError(each.address, "killed"));
      throw new UsageError("killed");
    });
    for (const _ of range(4))
      expect((await rejectionOf(queue.work(() => {}, { onError() {} }))).message).toBe("killed");
    decodes.mockRestore();
    const [letter] = await lettersOf("deadly", 1);
    expect(letter?.headers[DeadLetterHeader.deliveryCount]).toBe("4");
  },
  timeoutMs,
);

test(
  "queue: behind a proxy that hides Pyralog's APIs, a worker fails until its queue is declared",
  async () => {
    const queue = await fill("proxied", 3);
    const other = node.client.queue(queue.name, { group: "undeclared" });
    const supports = Reflect.get(Connection.prototype, "supports");
    using proxy = spyOn(Connection.prototype, "supports");
    proxy.mockImplementation(function (this: Connection, api) {
      return api.key < 1000 && supports.call(this, api);
    });
    const error = await rejectionOf(other.work(() => {}));
    expect(`${error}`).toMatch(
      /^UsageError.*proxy.*pyralog queue declare proxied --group undeclared/,
    );
    const values: number[] = [];
    await queue.work(({ value }) => values.push(value), { untilEmpty: true });
    expect(sorted(values)).toEqual([0, 1, 2]);
  },
  timeoutMs,
);

test(
  "queue: settings that the cluster rejects, and a missing topic, are explained",
  async () => {
    const { client } = node;
    const queue = client.queue("wrong");
    expect(`${await rejectionOf(queue.declare({ deadLetterTopic: "wrong-dlq" }))}`).toMatch(
      /^UsageError.*must start with "dlq."/,
    );
    expect(await rejectionOf(queue.declare({ attempts: 26 }))).toBeInstanceOf(UsageError);
    expect((await client.admin.cluster(["wrong", "wrong-dlq"])).topics).toEqual([]);
    expect((await rejectionOf(queue.send(1))).message).toContain("call declare() first");
  },
  timeoutMs,
);

test(
  "queue: a slow worker fetches its jobs, and not the rest of their batch",
  async () => {
    const queue = await fill("listed", 0, { partitions: 1 });
    const producer = node.client.producer({ lingerMs: 10_000 });
    for (const value of range(5000))
      producer.enqueue({ topic: "listed", value: `${value}`.padEnd(100) });
    await producer.close();
    using requests = spyOn(Connection.prototype, "request");
    const values: number[] = [];
    const worker = start((signal) =>
      queue.work(({ value }) => (values.push(value), Bun.sleep(110)), { signal }),
    );
    await until("five jobs have run", () => values.length >= 5);
    await worker.stop();
    const responses = await Promise.all(requests.mock.results.map(({ value }) => value));
    const bytes = (responses as Partial<ShareFetchResponse>[])
      .flatMap((each) => each.responses ?? [])
      .flatMap(({ partitions }) => partitions)
      .reduce((sum, { records }) => sum + (records?.byteLength ?? 0), 0);
    expect(values).toEqual(range(values.length));
    expect(bytes / values.length).toBeWithin(100, 1000);
  },
  timeoutMs,
);

test.each([true, false])(
  "queue: a worker finds the jobs of a member that takes none, in 200 partitions (untilEmpty %p)",
  async (untilEmpty) => {
    const queue = await fill(`wide-${untilEmpty}`, 1, { partitions: 200 });
    const blocked = Promise.withResolvers<void>();
    let isBlocked = false;
    const first = start((signal) =>
      queue.work(() => ((isBlocked = true), blocked.promise), { signal }),
    );
    await until("the first worker is blocked", () => isBlocked);
    await Promise.all(range(200).map((i) => queue.send(i, { partition: i })));
    const values: number[] = [];
    const stopping = new AbortController();
    await queue.work(({ value }) => values.push(value) === 200 && !untilEmpty && stopping.abort(), {
      untilEmpty,
      concurrency: 10,
      signal: stopping.signal,
    });
    blocked.resolve();
    await first.stop();
    expect(sorted(values)).toEqual(range(200));
  },
  2 * timeoutMs,
);

test(
  "queue: an idle worker waits in one long fetch, which a job or a stop ends",
  async () => {
    const queue = await fill("idle", 0);
    using requests = spyOn(Connection.prototype, "request");
    const waits = () =>
      requests.mock.calls
        .filter(([api]) => api.name === "ShareFetch")
        .map(([, , request]) => (request as ShareFetchRequest).maxWaitMs);
    const isIdle = () => (waits().at(-1) ?? 0) > 20_000;
    const attempts: number[] = [];
    const worker = start((signal) => queue.work((job) => attempts.push(job.attempt), { signal }));
    await until("the worker is idle", isIdle);
    await queue.send(1);
    await until("it is idle again", () => attempts.length === 1 && isIdle());
    const count = waits().length;
    // It notices a dead connection within the request timeout, as a consumer does.
    expect(requests.mock.calls.findLast(([api]) => api.name === "ShareFetch")?.[3]).toBe(30_000);
    await worker.stop();
    expect([waits().slice(count), attempts]).toEqual([[0], [1]]);
    expect(await countsOf("idle")).toEqual({ waiting: 0, inFlight: 0, dead: 0 });
  },
  timeoutMs,
);

test(
  "queue: a session's next fetch ends the one that waits on the same connection",
  async () => {
    const queue = await fill("interrupted", 0, { partitions: 1 });
    const id = topicId((await node.client.admin.topic(queue.name)).topicId);
    const partitions = [{ topic: queue.name, topicId: id, partition: 0 }];
    const { address } = node.server;
    const connection = await Connection.open(address, networkOptionsOf({ bootstrap: [address] }));
    try {
      const member = { groupId: queue.group, memberId: "member" };
      const session = new ShareSession(connection, { member, onLost() {}, onDisplaced() {} });
      const waiting = session.fetch(partitions, 1, 10 * timeoutMs);
      session.interrupt();
      expect(await waiting).toEqual({ jobs: [], error: null });
      await queue.send(1);
      const { jobs } = await session.fetch(partitions, 1, timeoutMs);
      expect(jobs).toMatchObject([{ offset: 0, deliveryCount: 1 }]);
    } finally {
      connection.close();
    }
  },
  timeoutMs,
);
