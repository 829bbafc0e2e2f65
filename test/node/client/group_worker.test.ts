// `Topic.consume` against a real node, and what it shares with queues: values, arguments and traces.

import { expect, spyOn, test } from "bun:test";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type Context, context, propagation, ROOT_CONTEXT, trace } from "@opentelemetry/api";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import {
  InMemorySpanExporter,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import {
  Client,
  type ConsumeOptions,
  Postpone,
  type Received,
  RecordError,
  UsageError,
} from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { numbers, range, sorted, start, useNode } from "./handlers_fixture.ts";

const node = useNode();
const timeoutMs = 20_000;

/** Each test uses one name for its topic and its group. */
async function fill(name: string, count: number, partitions = 1) {
  const topic = node.client.topic(name, { schema: numbers });
  await topic.declare({ partitions });
  await Promise.all(range(count).map((i) => topic.send(i, { partition: i % partitions })));
  return topic;
}

const committed = async (group: string): Promise<number[]> =>
  (await node.client.admin.groups.offsets(group)).map(({ offset }) => offset);

test(
  "consume: a stop inside a batch commits exactly the handled records, and leaves",
  async () => {
    const topic = await fill("stopped", 2000);
    const stopping = new AbortController();
    let handled = 0;
    await topic.consume(
      "stopped",
      async ({ offset }) => {
        if (offset === 49) stopping.abort();
        await Bun.sleep(1);
        handled += 1;
      },
      { signal: stopping.signal },
    );
    expect([handled, await committed("stopped")]).toEqual([50, [50]]);
    expect((await node.client.admin.groups.describe("stopped")).members).toEqual([]);
  },
  timeoutMs,
);

test(
  "consume: handlers that never wait for I/O do not starve a stop",
  async () => {
    const topic = await fill("busy", 2000);
    const stopping = new AbortController();
    let handled = 0;
    await topic.consume(
      "busy",
      () => {
        if (handled++ === 0) setTimeout(() => stopping.abort(), 0);
        Bun.sleepSync(2);
      },
      { signal: stopping.signal },
    );
    expect(handled).toBeLessThan(50);
    expect(await committed("busy")).toEqual([handled]);
  },
  timeoutMs,
);

test(
  "consume: a blocked partition is committed up to its record, and delays no other",
  async () => {
    const topic = await fill("blocked", 300, 3);
    const blocked = Promise.withResolvers<void>();
    const seen: number[][] = [[], [], []];
    const worker = start((signal) =>
      topic.consume(
        "blocked",
        async ({ partition, offset }) => {
          await (partition === 1 && offset === 7 ? blocked.promise : Bun.sleep(offset % 2));
          seen[partition]?.push(offset);
        },
        { signal, concurrency: 2 },
      ),
    );
    await until("the commit", async () => (await committed("blocked")).join() === "100,7,100");
    blocked.resolve();
    await until("the rest is handled", () => seen.flat().length === 300);
    await worker.stop();
    expect(seen).toEqual(range(3).map(() => range(100)));
  },
  timeoutMs,
);

test(
  "consume: a blocked partition's backlog is not fetched without bound",
  async () => {
    const topic = node.client.topic("bounded", { format: "bytes" });
    await topic.declare({ partitions: 2 });
    const value = new Uint8Array(900_000);
    await Promise.all(range(30).map((i) => topic.send(value, { partition: i % 2 })));
    const blocked = Promise.withResolvers<void>();
    let handled = 0;
    const stopping = new AbortController();
    const { done, positions } = node.client.consumeInGroup(
      "bounded",
      ["bounded"],
      async ({ partition }) => {
        if (partition === 0) await blocked.promise;
        handled += 1;
      },
      { signal: stopping.signal, concurrency: 2 },
    );
    await until("the other partition is handled", () => handled === 15);
    expect(positions().find(({ partition }) => partition === 0)?.offset).toBeLessThan(5);
    blocked.resolve();
    await until("both partitions are handled", () => handled === 30);
    stopping.abort();
    await done;
  },
  timeoutMs,
);

test(
  "consume: a revoked partition moves after its running handler, and the others continue",
  async () => {
    const topic = await fill("moved", 200, 2);
    const blocked = Promise.withResolvers<void>();
    const seen: number[] = [];
    const second: Received<number>[] = [];
    let running = 0;
    const first = start((signal) =>
      topic.consume(
        "moved",
        async ({ offset, value }) => {
          if (offset === 10 && ++running) await blocked.promise;
          seen.push(value);
        },
        { signal, concurrency: 2 },
      ),
    );
    await until("both partitions are blocked", () => running === 2);
    const joined = start((signal) =>
      topic.consume("moved", (record) => (second.push(record), seen.push(record.value)), {
        signal,
      }),
    );
    const { groups } = node.client.admin;
    await until(
      "the member has joined",
      async () => (await groups.describe("moved")).members.length === 2,
    );
    // Five heartbeats, after which a member that did not wait would have released the partition.
    await Bun.sleep(1000);
    expect(second).toEqual([]);
    blocked.resolve();
    await until("everything is handled", () => seen.length >= 200);
    await Promise.all([first.stop(), joined.stop()]);
    expect(sorted(seen)).toEqual(range(200));
    expect(second.map(({ offset }) => offset)).toEqual(range(100).slice(11));
  },
  timeoutMs,
);

test(
  "consume: revoked partitions continue while a slow handler keeps them from moving",
  async () => {
    const topic = await fill("delayed", 8, 8);
    const seen: number[] = [];
    const holds = range(8).map(() => Promise.withResolvers<void>());
    let runningCount = 0;
    let movedCount = 0;
    const handle = async ({ offset, partition, value }: Received<number>) => {
      if (offset === 0 && ++runningCount) await holds[partition]?.promise;
      seen.push(value);
    };
    const first = start((signal) => topic.consume("delayed", handle, { signal, concurrency: 8 }));
    await until("every partition is blocked", () => runningCount === 8);
    const joined = start((signal) =>
      topic.consume("delayed", ({ value }) => (movedCount++, seen.push(value)), { signal }),
    );
    let kept: number[] = [];
    await until("four partitions are revoked", async () => {
      const { members } = await node.client.admin.groups.describe("delayed");
      const { target = [] } = members.find(({ assigned }) => assigned.length === 8) ?? {};
      kept = target.map(({ partition }) => partition);
      return kept.length === 4;
    });
    // Five heartbeats, after which the first member knows of the revocation.
    await Bun.sleep(1000);
    const slow = range(8).findIndex((partition) => !kept.includes(partition));
    const others = range(8).filter((partition) => partition !== slow);
    for (const partition of others) holds[partition]?.resolve();
    await Promise.all(others.map((partition, i) => topic.send(8 + i, { partition })));
    await until("the other partitions have caught up", () => seen.length === 14);
    expect(movedCount).toBe(0);

    for (const { resolve } of holds) resolve();
    let count = 15;
    await until("the new member has records", async () => {
      await topic.send(count++, { partition: slow });
      return movedCount > 0;
    });
    await until("everything is handled", () => seen.length >= count);
    await Promise.all([first.stop(), joined.stop()]);
    expect(sorted(seen)).toEqual(range(count));
  },
  timeoutMs,
);

test(
  "consume: a member that loses its partition aborts the handler, and does not overtake it",
  async () => {
    const topic = await fill("lost", 2);
    await node.client.admin.configure({ group: "lost" }, { "consumer.session.timeout.ms": 1000 });
    const events: string[] = [];
    const worker = start((signal) =>
      topic.consume(
        "lost",
        async (record) => {
          if (events.push(`start ${record.offset}`) > 1) return;
          // The session times out while the event loop is blocked.
          Bun.sleepSync(1500);
          await once(record.signal, "abort");
          await Bun.sleep(500);
          events.push("end");
        },
        {
          signal,
          concurrency: 2,
          onError: ({ kind }) => events.push(kind),
          onRevoked: (_, { isLost }) => events.push(isLost ? "revoked as lost" : "revoked"),
        },
      ),
    );
    await until("both records are handled", () => events.includes("start 1"));
    await worker.stop();
    expect(events).toEqual([
      "start 0",
      "lost",
      "end",
      "revoked as lost",
      "start 0",
      "start 1",
      "revoked",
    ]);
  },
  timeoutMs,
);

test(
  "consume: a partition's handlers run between onAssigned and onRevoked, and one member at a time has it",
  async () => {
    const topic = await fill("stateful", 0, 4);
    /** Stands for the state that a service loads and saves, which takes time. */
    const holders = new Map<number, string>();
    const seen: number[] = [];
    const violations: string[] = [];
    const join = (name: string) => {
      const loaded = new Set<number>();
      const worker = start((signal) =>
        topic.consume(
          "stateful",
          async ({ partition, value }) => {
            await Bun.sleep(2);
            if (!loaded.has(partition)) violations.push(`${name} has no state for ${partition}`);
            seen.push(value);
          },
          {
            signal,
            concurrency: 4,
            async onAssigned(partitions) {
              for (const { partition } of partitions) {
                if (holders.has(partition)) violations.push(`${partition} has two holders`);
                holders.set(partition, name);
              }
              await Bun.sleep(100);
              for (const { partition } of partitions) loaded.add(partition);
            },
            async onRevoked(partitions) {
              for (const { partition } of partitions) loaded.delete(partition);
              await Bun.sleep(500);
              for (const { partition } of partitions) holders.delete(partition);
            },
          },
        ),
      );
      return { ...worker, loaded };
    };
    let count = 0;
    const sendUntil = (what: string, isDone: () => boolean) =>
      until(what, async () => {
        await Promise.all(range(8).map((i) => topic.send(count++, { partition: i % 4 })));
        return isDone();
      });
    const first = join("first");
    await sendUntil("the first member has everything", () => first.loaded.size === 4);
    const second = join("second");
    await sendUntil("the second member has half", () => second.loaded.size === 2);
    await first.stop();
    await sendUntil("the second member has everything", () => second.loaded.size === 4);
    await until("everything is handled", () => seen.length >= count);
    await second.stop();
    expect([violations, holders.size, sorted(seen)]).toEqual([[], 0, range(count)]);
  },
  timeoutMs,
);

test.each(["onAssigned", "onRevoked"])(
  "consume: an error of %s stops the consumer, which leaves its group",
  async (name) => {
    const topic = await fill(name, 1);
    const options = { untilEnd: true, [name]: () => Promise.reject(new Error("no database")) };
    expect((await rejectionOf(topic.consume(name, () => {}, options))).message).toBe("no database");
    expect((await node.client.admin.groups.describe(name)).members).toEqual([]);
    expect((await committed(name)).includes(1)).toBe(name === "onRevoked");
  },
  timeoutMs,
);

test(
  "consume: a record is retried in place, and then stops the consumer or becomes a dead letter",
  async () => {
    const topic = await fill("failing", 2);
    const headers = { tenant: "a", "__dlq.errors.topic": "other" };
    await topic.send(2, { key: "k", headers });
    await node.client.producer().send({ topic: "failing", value: "{" });
    await topic.send(4);
    const runs: string[] = [];
    const handle = ({ value, attempt }: Received<number>) => {
      runs.push(`${value}#${attempt}`);
      if (value === 2 || (value === 1 && attempt === 1)) throw new Error(`attempt ${attempt}`);
    };
    const options = { attempts: 2, backoffMs: 1, untilEnd: true, onError() {} };
    const error = await rejectionOf(topic.consume("failing", handle, options));
    expect(error).toBeInstanceOf(RecordError);
    expect(error.message).toBe("failing/0 at offset 2: attempt 2 failed: Error: attempt 2");
    expect([runs.splice(0).join(), await committed("failing")]).toEqual([
      "0#1,1#1,1#2,2#1,2#2",
      [2],
    ]);

    await node.client.topic("tiny").declare({ configs: { "max.message.bytes": 1 } });
    const unwritten = topic.consume("failing", handle, { ...options, deadLetterTopic: "tiny" });
    expect((await rejectionOf(unwritten)).message).toContain("its dead letter cannot be written");
    expect([runs.splice(0).length, await committed("failing")]).toEqual([2, [2]]);

    await topic.consume("failing", handle, { ...options, deadLetterTopic: "letters" });
    expect([runs.join(), await committed("failing")]).toEqual(["2#1,2#2,4#1", [5]]);
    const source = { "__dlq.errors.topic": "failing", "__dlq.errors.offset": "2" };
    expect(await node.read("letters")).toMatchObject([
      {
        key: "k",
        value: "2",
        headers: { ...source, tenant: "a", "__dlq.errors.message": "Error: attempt 2" },
      },
      { value: "{", headers: { "__dlq.errors.delivery.count": "1" } },
    ]);
    expect(await node.client.admin.topicConfigs("letters")).toContainEqual(
      expect.objectContaining({ name: "retention.ms", value: "-1" }),
    );
  },
  timeoutMs,
);

test(
  "consume: no record is too large for its dead letter",
  async () => {
    const { client } = node;
    const topic = client.topic("large", { format: "bytes" });
    await topic.declare({ configs: { "max.message.bytes": 2_000_000 } });
    const noise = (bytes: number) => new Uint8Array(randomBytes(bytes));
    const headers = { tenant: "a" };
    await topic.send(noise(1_999_800), { key: "k", headers });
    await client
      .producer({ compression: "gzip" })
      .send({ topic: "large", value: new Uint8Array(9_000_000), headers });
    await topic.send(noise(1), { headers: { ...headers, large: noise(1_500_000) } });
    await client.topic("small-letters").declare();
    const lettersIn = async (deadLetterTopic: string) => {
      const options = { attempts: 1, deadLetterTopic, untilEnd: true, onError() {} };
      await topic.consume(deadLetterTopic, () => Promise.reject(new Error("no")), options);
      const letters = await Array.fromAsync(
        client.consumer([{ topic: deadLetterTopic }], { untilEnd: true }),
      );
      return letters
        .flatMap(({ records }) => records)
        .map(({ key, value, headers: all }) => [
          key?.length,
          value?.length,
          all
            .slice(6)
            .map((each) => each.key)
            .join(),
        ]);
    };
    expect(await lettersIn("created-letters")).toEqual([
      [1, 1_999_800, "tenant"],
      [undefined, 9_000_000, "tenant"],
      [undefined, 1, "tenant,large"],
    ]);
    expect(await lettersIn("small-letters")).toEqual([
      [undefined, undefined, "__dlq.errors.value.dropped,tenant"],
      [undefined, 9_000_000, "tenant"],
      [undefined, undefined, "__dlq.errors.value.dropped,__dlq.errors.headers.dropped"],
    ]);
  },
  timeoutMs,
);

test(
  "consume: deleted records stop a group, or get a dead letter, unless it has chosen to skip them",
  async () => {
    const topic = await fill("gap", 10);
    const { admin } = node.client;
    await admin.deleteRecords("gap", 0, 8);
    const run = async (group: string, offset: number, options: ConsumeOptions = {}) => {
      await admin.groups.commit(group, [{ topic: "gap", partition: 0, offset }]);
      const events: unknown[] = [];
      const onError = ({ kind }: RecordError) => events.push(kind);
      await topic
        .consume(group, ({ value }) => events.push(value), { untilEnd: true, onError, ...options })
        .catch((error: Error) => events.push(error.message));
      return [events, await committed(group)];
    };
    const reason = (group: string) =>
      `offsets 2 to 7 were deleted before group ${group} had read them`;
    const command = "pyralog group reset stops --topic gap/0 --to earliest";
    expect(await run("stops", 2)).toEqual([
      [expect.stringMatching(new RegExp(`${reason("stops")}; .*${command}`))],
      [2],
    ]);
    const deadLetterTopic = "gap-letters";
    expect(await run("notes", 2, { deadLetterTopic })).toEqual([["deleted", 8, 9], [10]]);
    expect(await run("throws", 2, { deadLetterTopic, onOutOfRange: "throw" })).toEqual([
      [expect.stringContaining("OFFSET_OUT_OF_RANGE")],
      [2],
    ]);
    expect(await run("skips", 2, { deadLetterTopic, onOutOfRange: "earliest" })).toEqual([
      [8, 9],
      [10],
    ]);
    expect(await run("just-in-time", 8)).toEqual([[8, 9], [10]]);
    expect(await node.read(deadLetterTopic)).toMatchObject([
      {
        value: null,
        headers: { "__dlq.errors.offset": "2", "__dlq.errors.message": reason("notes") },
      },
    ]);

    // An offset beyond the end, as after a restore, is no gap.
    await admin.groups.commit("beyond", [{ topic: "gap", partition: 0, offset: 99 }]);
    const worker = start((signal) => topic.consume("beyond", () => {}, { signal }));
    await until("the group is at the end", async () => (await committed("beyond")).includes(10));
    await worker.stop();
  },
  timeoutMs,
);

test(
  "consume: a handler that exceeds its timeout is aborted, and is not overtaken",
  async () => {
    const topic = await fill("overdue", 2);
    const events: string[] = [];
    const handle = async ({ value, attempt, signal }: Received<number>) => {
      if (value === 0 && attempt === 1) await once(signal, "abort").then(() => Bun.sleep(200));
      events.push(`${value}#${attempt}`);
    };
    const onError = ({ kind }: RecordError) => events.push(kind);
    await topic.consume("overdue", handle, {
      timeoutMs: 100,
      backoffMs: 0,
      untilEnd: true,
      onError,
    });
    expect(events).toEqual(["timed-out", "0#1", "0#2", "1#1"]);
  },
  timeoutMs,
);

test(
  "consume: a stop ends the wait for a retry, and does not commit that record",
  async () => {
    const topic = await fill("waiting", 1);
    const stopping = new AbortController();
    const onError = () => void setTimeout(() => stopping.abort(), 10);
    const options = {
      signal: stopping.signal,
      backoffMs: 3_600_000,
      maxBackoffMs: 3_600_000,
      onError,
    };
    await topic.consume("waiting", () => Promise.reject(new Error("down")), options);
    expect(await committed("waiting")).toEqual([0]);
  },
  timeoutMs,
);

test(
  "values: a record that was read is sent again byte for byte",
  async () => {
    const { client } = node;
    const record = {
      key: Uint8Array.of(255),
      value: new TextEncoder().encode('{ "id": 12345678901234567890 }'),
      headers: [
        { key: "a", value: Uint8Array.of(254) },
        { key: "a", value: null },
      ],
    };
    const producer = client.producer();
    await producer.send({ ...record, topic: "original" });
    await client.topic("original").consume(
      "original",
      async (each) => {
        await client.topic("copy").forward(each);
        await producer.send({ ...each.raw, topic: "copy" });
      },
      { untilEnd: true },
    );
    expect((await node.read("copy")).map(({ raw }) => raw)).toMatchObject([record, record]);
  },
  timeoutMs,
);

test(
  "values: a schema may be asynchronous and transform, and null is a record without a value",
  async () => {
    const validate = async (value: unknown) => ({ value: `${JSON.stringify(value)}!` });
    const topic = node.client.topic("async", { schema: { "~standard": { version: 1, validate } } });
    for (const value of [1, null]) await topic.send(value);
    const seen: unknown[] = [];
    await topic.consume("async", ({ value, raw }) => seen.push([value, raw.value?.length]), {
      untilEnd: true,
    });
    expect(seen).toEqual([
      ["1!", 1],
      ["null!", undefined],
    ]);
  },
  timeoutMs,
);

test(
  "consume: a member that stops after its cluster says that it could not leave",
  async () => {
    await using cleanup = new AsyncDisposableStack();
    const server = cleanup.adopt(await Server.start(), (each) => each.dispose());
    const client = cleanup.use(new Client({ bootstrap: [server.address] }));
    const warn = cleanup.adopt(spyOn(console, "warn"), (spy) => spy.mockRestore());
    warn.mockImplementation(() => {});
    const topic = client.topic("late");
    await topic.send(1);
    const worker = start((signal) => topic.consume("late", () => {}, { signal, onRetry() {} }));
    await until("the record is committed", async () => {
      return (await client.admin.groups.offsets("late")).some(({ offset }) => offset === 1);
    });
    await server.stop();
    await worker.stop();
    expect(warn.mock.calls).toEqual([[expect.stringContaining("could not leave group late")]]);
  },
  2 * timeoutMs,
);

test("arguments: a wrong one throws a UsageError at the call", async () => {
  await using client = new Client({ bootstrap: ["127.0.0.1:1"] });
  const topic = client.topic("t", { schema: numbers });
  const queue = client.queue("q");
  const handle = () => {};
  const wrong = (value: unknown) => value as never;
  const calls = [
    () => new Client(wrong(undefined)),
    () => client.topic(wrong(["t"])),
    () => client.queue("q", wrong({ schema: {} })),
    () => client.consumer(wrong("t")),
    () => client.consumer(wrong(["t"])),
    () => client.producer(wrong({ compression: "lz4" })),
    () => topic.consume(wrong(handle), wrong({})),
    () => topic.consume("g", wrong({}), wrong(handle)),
    () => topic.consume("g", handle, { deadLetterTopic: "t" }),
    () => topic.consume("g", handle, { timeoutMs: 2 ** 31 }),
    () => queue.work(handle, { concurrency: 0 }),
    () => queue.work(handle, wrong({ attempts: 3 })),
    () => queue.work(handle, wrong({ signal: new AbortController() })),
    () => queue.declare({ attempts: 0 }),
  ];
  for (const call of calls) expect(() => void call()).toThrow(UsageError);
  const sends = [
    topic.send(wrong("1")),
    topic.send(Number.NaN),
    topic.send(1, wrong({ delay: 5 })),
    topic.forward(wrong({})),
    ...[undefined, 1n, Uint8Array.of(1)].map((value) => queue.send(value)),
  ];
  for (const error of await Promise.all(sends.map(rejectionOf)))
    expect(error).toBeInstanceOf(UsageError);
});

test(
  "tracing: the span of each attempt continues the sender's trace, and has the attempt's status",
  async () => {
    const storage = new AsyncLocalStorage<Context>();
    const exporter = new InMemorySpanExporter();
    const manager = {
      active: () => storage.getStore() ?? ROOT_CONTEXT,
      with: (active: Context, run: (span: unknown) => unknown, _: unknown, span: unknown) =>
        storage.run(active, run, span),
      disable() {},
    };
    context.setGlobalContextManager(manager as never);
    propagation.setGlobalPropagator(new W3CTraceContextPropagator());
    trace.setGlobalTracerProvider(
      new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
    );
    try {
      const orders = node.client.topic("traced");
      const emails = node.client.queue("traced-jobs");
      await emails.declare({ backoffMs: 0 });
      const tracer = trace.getTracer("test");
      await tracer.startActiveSpan("request", (span) => orders.send(1).finally(() => span.end()));
      await orders.consume("traced-group", () => emails.send(2), { untilEnd: true });
      const handle = ({ attempt }: Received<unknown>) =>
        attempt > 1 || Promise.reject(new Error("busy"));
      await emails.work(handle, { untilEmpty: true, onError() {} });
      const spans = exporter.getFinishedSpans();
      const nameOf = (id?: string) => spans.find((each) => each.spanContext().spanId === id)?.name;
      expect(
        spans.map((each) => [each.name, nameOf(each.parentSpanContext?.spanId), each.status.code]),
      ).toEqual([
        ["request", undefined, 0],
        ["process traced", "request", 0],
        ["process traced-jobs", "process traced", 2],
        ["process traced-jobs", "process traced", 0],
      ]);

      exporter.reset();
      const hooks = node.client.queue("traced-hooks", { schema: numbers });
      await hooks.declare({ attempts: 1 });
      for (const value of [0, 1, 2]) await hooks.send(value);
      await node.client.topic("traced-hooks").send("no number");
      const outcomes = [
        () => Promise.reject(new Postpone(60_000)),
        () => Promise.reject(new (class Declined extends Error {})()),
        (signal: AbortSignal) => once(signal, "abort"),
      ];
      const options = { timeoutMs: 200, untilEmpty: true, onError() {} };
      await hooks.work(({ value, signal }) => outcomes[value]?.(signal), options);
      const statuses = exporter
        .getFinishedSpans()
        .map(({ status, attributes, events }) => [
          status.code,
          attributes["error.type"],
          events.length,
        ]);
      expect(statuses).toEqual([
        [0, undefined, 0],
        [2, "Declined", 1],
        [2, "TimeoutError", 1],
        [2, "DecodeError", 1],
      ]);

      await tracer.startActiveSpan("request", () =>
        hooks.schedule(1, { id: "s", everyMs: 60_000 }),
      );
      expect((await hooks.lookUp({ id: "s" }))?.headers).not.toHaveProperty("traceparent");
    } finally {
      for (const api of [context, propagation, trace]) api.disable();
    }
  },
  timeoutMs,
);
