// Export and import preserve everything about a record except its offset.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Client } from "../../../src/client/client.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { linesType, startHttp } from "../http/http.ts";

const folder = scratchDir("cli-transfer");
const count = 20_000;
const partitions = 4;
let server: Server;

beforeAll(async () => {
  server = await Server.start({ kafka: { "log.retention.ms": -1 } });
});

afterAll(async () => {
  await server.dispose();
  removeScratchDir(folder);
});

/** A mix of text, binary values, tombstones, null keys, headers and zero timestamps. */
function recordOf(i: number): Parameters<ReturnType<Client["producer"]>["enqueue"]>[0] {
  return {
    topic: "from",
    key: i % 3 === 0 ? null : `key-${i % 1000}`,
    value:
      i % 101 === 0
        ? null
        : i % 103 === 0
          ? new Uint8Array([0xff, i & 0xff, 0x00])
          : `{"n":${i},"text":"ü\\n\\u0000 ${"x".repeat(i % 50)}","big":12345678901234567890}`,
    ...(i % 7 === 0
      ? {
          headers: [
            ["trace", `${i}`],
            ["raw", new Uint8Array([0x80, i & 0xff])],
            ["none", null],
          ] as const,
        }
      : {}),
    timestamp: i % 1009 === 0 ? 0 : 1_700_000_000_000 + i,
  };
}

/** Every line without its topic and offset, by partition, in order. */
function contents(path: string): string[][] {
  const found: string[][] = Array.from({ length: partitions }, () => []);
  for (const line of readFileSync(path, "utf8").trimEnd().split("\n")) {
    const { topic: _, offset, ...rest } = JSON.parse(line);
    const lines = found[rest.partition];
    expect(offset).toBe(lines?.length ?? -1);
    lines?.push(JSON.stringify(rest));
  }
  return found;
}

async function runOk(args: readonly string[]): Promise<string> {
  const run = await cli([...args, "-b", server.address]);
  expect({ code: run.code, out: run.out }).toEqual({ code: 0, out: run.out });
  return run.err;
}

test("cli: 20,000 records are unchanged after export and import", async () => {
  await using client = new Client({ bootstrap: [server.address] });
  for (const name of ["from", "to"]) await client.admin.createTopic({ name, partitions });
  const producer = client.producer({ compression: "gzip" });
  for (let i = 0; i < count; i += 1) {
    producer.enqueue(recordOf(i), (error) => {
      if (error !== null) throw error;
    });
    await producer.waitForCapacity();
  }
  await producer.flush();

  const first = join(folder, "from.ndjson");
  const second = join(folder, "to.ndjson");
  expect(await runOk(["export", "from", "--file", first])).toContain("exported 20,000 records");
  const imported = await runOk(["import", "to", first, "-z", "zstd"]);
  expect(imported).toContain("imported 20,000 records");
  await runOk(["export", "to", "--file", second]);
  const before = contents(first);
  expect(before.reduce((sum, { length }) => sum + length, 0)).toBe(count);
  expect(contents(second)).toEqual(before);
}, 120_000);

test("cli: import can partition by key, and works through pipes", async () => {
  for (const name of ["keys", "moved"]) {
    await runOk(["topic", "create", name, "-p", name === "keys" ? "4" : "7"]);
  }
  const lines = Array.from({ length: 500 }, (_, i) => `key-${i % 20}:value-${i}`);
  await cli(["produce", "keys", "-K", ":", "-q", "-b", server.address], {
    input: lines.join("\n"),
  });
  const exported = await cli(["export", "keys", "-b", server.address]);
  expect(exported.code).toBe(0);
  expect(exported.out.trimEnd().split("\n")).toHaveLength(500);
  const back = await cli(["import", "moved", "--by-key", "-b", server.address], {
    input: exported.out,
  });
  expect(back.code).toBe(0);
  const read = await cli(["consume", "moved", "--format", "%k:%s\\n", "-b", server.address]);
  expect(read.out.trimEnd().split("\n").toSorted()).toEqual(lines.toSorted());
  const places = await cli(["consume", "moved", "--format", "%k %p\\n", "-b", server.address]);
  const pairs = new Set(places.out.trimEnd().split("\n"));
  expect(pairs.size).toBe(20);
});

test("cli: import reads the lines of the HTTP API, and stores what the API would", async () => {
  const { server: node, base } = await startHttp({ kafka: { "log.retention.ms": -1 } });
  try {
    const at = ["-b", node.address];
    await cli(["topic", "create", "web", "-p", "1", ...at]);
    const records = `${base()}/v1/topics/web/records`;
    const lines = [
      '{"key":1.50,"value":{"id":12345678901234567890, "x":1.0},"timestamp":"2026-01-02T03:04:05.678Z"}',
      '{"value":"text ü","headers":[{"key":"trace","value":"1"},{"key":"raw","valueBase64":"/w=="}]}',
      '{"key":"k","value":null}',
      '{"valueBase64":"//4="}',
      '{"value":[true,"\\u00fc"]}',
    ];
    const sent = await fetch(records, {
      method: "POST",
      headers: linesType,
      body: lines.join("\n"),
    });
    // The status arrives with the first acknowledgment. Only the last line covers every record.
    expect(await sent.text()).toEndWith('{"done":true,"lines":5,"failed":0}\n');
    const got = await fetch(records, { headers: linesType });
    const back = await cli(["import", "web", ...at], { input: await got.text() });
    expect(back).toMatchObject({ code: 0, out: "" });
    const exported = (await cli(["export", "web", ...at])).out.trimEnd().split("\n");
    const stored = exported.map((line) => ({ ...JSON.parse(line), offset: null }));
    expect(stored).toHaveLength(2 * lines.length);
    expect(stored.slice(lines.length)).toEqual(stored.slice(0, lines.length));
    expect(stored[0].value).toBe('{"id":12345678901234567890, "x":1.0}');
  } finally {
    await node.dispose();
  }
});

test("cli: a long import keeps each key in order, and stores nothing of a file with an invalid line", async () => {
  await using client = new Client({ bootstrap: [server.address] });
  // The leader rejects the first batches, which the producer then splits.
  const configs = { "max.message.bytes": "50000" };
  await client.admin.createTopic({ name: "long", partitions, configs });
  const total = 45_000;
  const keyOf = (i: number) => (i % 3 === 0 ? null : `key-${i % 100}`);
  const lines = Array.from({ length: total }, (_, i) =>
    JSON.stringify({ key: keyOf(i), value: i }),
  );
  const file = join(folder, "long.ndjson");
  writeFileSync(file, [...lines, '{"value":-1,"partition":"a"}', '{"value":-2}'].join("\n"));
  const { code, err } = await cli(["import", "long", file, "-b", server.address]);
  expect(code).toBe(1);
  for (const text of ["imported 0 records", "long.ndjson:45001"]) expect(err).toContain(text);
  writeFileSync(file, lines.join("\n"));
  expect(await cli(["import", "long", file, "-b", server.address])).toMatchObject({ code: 0 });
  const stored = Array.from({ length: partitions }, (): number[] => []);
  const all = client.consumer([{ topic: "long", from: "earliest" }], { untilEnd: true });
  for await (const { partition, records } of all)
    for (const { value } of records) stored[partition]?.push(Number(Buffer.from(value ?? [])));
  const sorted = (values: number[]) => values.toSorted((a, b) => a - b);
  expect(sorted(stored.flat())).toEqual([...lines.keys()]);
  for (const [partition, values] of stored.entries()) {
    expect(values).toEqual(sorted(values));
    const keys = new Set(values.flatMap((i) => keyOf(i) ?? []));
    for (const key of keys) expect(partitionOfKey(Buffer.from(key), partitions)).toBe(partition);
  }
}, 60_000);

test("cli: an import stores the lines of a pipe that pauses, and then stops at an invalid one", async () => {
  await using client = new Client({ bootstrap: [server.address] });
  await client.admin.createTopic({ name: "piped", partitions: 1 });
  const running = new RunningCli(["import", "piped", "-b", server.address]);
  await running.type('{"value":1}\n');
  const stored = async () => (await cli(["consume", "piped", "--raw", "-b", server.address])).out;
  await until("the first line is stored", async () => (await stored()) === "1\n");
  await running.type('{"value":2}\n{"value":3,"delayed":{}}\n{"value":4}\n');
  expect(await running.waitForExit()).toBe(4);
  for (const text of ["imported 2 records", "standard input:3"])
    expect(running.err).toContain(text);
  expect(await stored()).toBe("1\n2\n");
}, 60_000);
