// Consuming over HTTP.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { httpPartitionsMax, httpRecordsMax } from "../../../src/limits/limits.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { curl, get, type HttpServer, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
});

afterAll(() => node.server.dispose());

async function topic(name: string, partitions = 1): Promise<string> {
  await send(`${base}/v1/topics`, "POST", { name, partitions });
  return `${base}/v1/topics/${name}/records`;
}

interface RecordView {
  readonly partition: number;
  readonly offset: number;
  readonly value: unknown;
}

for (const codec of ["none", "gzip", "snappy", "lz4", "zstd"]) {
  test(`[system] http: consuming can start anywhere inside a Kafka client's batch (${codec})`, async () => {
    const url = await topic(`codec-${codec}`);
    const lines = Array.from({ length: 100 }, (_, i) => `{"n": ${i}}\n`).join("");
    const args = ["-P", "-t", `codec-${codec}`, "-z", codec, "-X", "linger.ms=200"];
    await kcat(node.server.address, args, lines);
    const read = async (from: string) => {
      const page = await get(`${url}?from=${from}&limit=3`);
      return page.body.records.map(({ offset, value }: RecordView) => [offset, value]);
    };
    const rows = (...at: number[]) => at.map((n) => [n, { n }]);
    expect(await read("earliest")).toEqual(rows(0, 1, 2));
    expect(await read("offset:42")).toEqual(rows(42, 43, 44));
    expect(await read("-2")).toEqual(rows(98, 99));
    expect(await read("latest")).toEqual([]);
    expect(await read("time:2001-01-01T00:00:00Z")).toEqual(rows(0, 1, 2));
  });
}

test("[system] http: paging with `next` returns every record once", async () => {
  const url = await topic("pages", 3);
  const args = ["-P", "-t", "pages", "-K", ":"];
  const lines = Array.from({ length: 200 }, (_, i) => `k${i}:v${i}\n`).join("");
  await kcat(node.server.address, args, lines);
  const seen: unknown[] = [];
  let from = "earliest";
  for (;;) {
    const { body } = await get(`${url}?from=${from}&limit=7`);
    if (body.records.length === 0) break;
    seen.push(...body.records.map(({ value }: RecordView) => value));
    from = body.next;
  }
  expect(seen).toHaveLength(200);
  expect(new Set(seen).size).toBe(200);
});

test("[system] http: curl produces and consumes (HTTP/1.1 and HTTP/2)", async () => {
  const url = await topic("curl");
  const sent = ["-H", "content-type: application/json", "-d"];
  for (const [i, version] of ["1.1", "2"].entries()) {
    const flags = version === "2" ? "--http2-prior-knowledge" : "--http1.1";
    const [stored = "", , negotiated] = await curl([flags, ...sent, `{"value":${i}}`, url]);
    expect([JSON.parse(stored).offsets[0].offset, negotiated]).toEqual([i, version]);
    const [lines = ""] = await curl([flags, "-H", "accept: application/x-ndjson", url]);
    const values = lines
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line).value);
    expect(values).toEqual([0, 1].slice(0, i + 1));
  }
});

test("http: a long poll returns as soon as a record arrives", async () => {
  const url = await topic("poll");
  const waiting = get(`${url}?from=latest&wait=60s`);
  // If the poll ran to its deadline, the test would time out.
  let isDone = false;
  void waiting.then(() => {
    isDone = true;
  });
  while (!isDone) {
    await send(url, "POST", { value: "now" });
    await Bun.sleep(20);
  }
  expect((await waiting).body.records[0].value).toBe("now");
});

test("[system] http: an out-of-range offset is 416 with the valid range, unless clamp is set", async () => {
  const url = await topic("ends");
  await kcat(node.server.address, ["-P", "-t", "ends"], "a\nb\n");
  const beyond = await get(`${url}?from=offset:9`);
  expect([beyond.status, slugOf(beyond)]).toEqual([416, "offset-out-of-range"]);
  expect([beyond.body.start, beyond.body.end]).toEqual([0, 2]);
  expect((await get(`${url}?from=offset:9&clamp=true`)).body.next).toStartWith("0:2@");
  expect((await get(`${url}?from=9:0`)).body.detail).toContain("has no partition 9");
  const head = await fetch(url, { method: "HEAD" });
  expect(head.headers.get("pyralog-offsets")).toBe("0:0-2");
  expect(head.headers.get("content-length")).toBeNull();
});

test("http: a topic with too many partitions for one header must be read per partition", async () => {
  const wide = { name: "wide", partitions: httpPartitionsMax + 1 };
  await send(`${base}/v1/topics`, "POST", wide);
  const url = `${base}/v1/topics/wide/records`;
  expect(slugOf(await get(url))).toBe("validation");
  expect((await fetch(url, { method: "HEAD" })).status).toBe(422);
  const one = await fetch(`${url}?partition=${httpPartitionsMax}`, { method: "HEAD" });
  expect(one.headers.get("pyralog-offsets")).toBe(`${httpPartitionsMax}:0-0`);
});

test("http: values are detected as JSON, text or binary, and the format can be overridden", async () => {
  const url = await topic("kinds");
  const records = [
    { value: '{"a":\n1}', valueEncoding: "text" },
    { value: "plain" },
    { valueBase64: "/wA=" },
    { value: null },
    { value: `${"[".repeat(40)}${"]".repeat(40)}`, valueEncoding: "text" },
  ];
  await send(url, "POST", { records });
  const lines = await fetch(url, { headers: { accept: "application/x-ndjson" } });
  const shown = (await lines.text())
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  expect(shown.map(({ value, valueBase64 }) => value ?? valueBase64 ?? null)).toEqual([
    { a: 1 },
    "plain",
    "/wA=",
    null,
    `${"[".repeat(40)}${"]".repeat(40)}`,
  ]);
  const text = await get(`${url}?valueFormat=text&limit=1`);
  expect(text.body.records[0].value).toBe('{"a":\n1}');
  const bytes = await get(`${url}?valueFormat=base64&limit=2`);
  expect(bytes.body.records[1].valueBase64).toBe(Buffer.from("plain").toString("base64"));
  const joined = await fetch(`${url}?limit=2&delimiter=%00`, {
    headers: { accept: "application/octet-stream" },
  });
  expect(await joined.text()).toBe('{"a":\n1}\0plain\0');
});

test("http: no cache may store a page, a listing or a missing record", async () => {
  const url = await topic("uncached");
  for (const each of [
    url,
    `${base}/v1/topics`,
    `${base}/v1/topics/uncached/partitions/0/records/0`,
  ])
    expect((await get(each)).headers.get("cache-control")).toBe("no-store");
});

test("http: a single record has an ETag and supports If-None-Match", async () => {
  const url = `${base}/v1/topics/single/partitions/0/records`;
  await topic("single");
  await send(`${base}/v1/topics/single/records`, "POST", { value: { a: 1 } });
  const first = await get(`${url}/0`);
  expect([first.status, first.body.value]).toEqual([200, { a: 1 }]);
  const tag = { "if-none-match": first.headers.get("etag") ?? "" };
  const again = await get(`${url}/0`, tag);
  expect(again.status).toBe(304);
  for (const tags of [`"other",W/${tag["if-none-match"]}`, "*"])
    expect((await get(`${url}/0`, { "if-none-match": tags })).status).toBe(304);
  for (const { headers } of [first, again])
    expect([headers.get("cache-control"), headers.get("vary")]).toEqual(["no-cache", "accept"]);
  const missing = await get(`${url}/1`);
  expect([missing.status, slugOf(missing)]).toEqual([404, "not-found"]);
  await send(`${base}/v1/topics/single`, "DELETE");
  await topic("single");
  await send(`${base}/v1/topics/single/records`, "POST", { value: 2 });
  const other = await get(`${url}/0`, tag);
  expect([other.status, other.body.value]).toEqual([200, 2]);
});

test("http: server-sent events have no gaps or duplicates across 50 reconnects", async () => {
  const url = await topic("events", 6);
  const count = 2000;
  const producing = (async () => {
    for (let i = 0; i < count; i += 20) {
      const records = Array.from({ length: 20 }, (_, k) => ({ value: i + k, key: `k${i + k}` }));
      expect((await send(url, "POST", { records })).status).toBe(200);
    }
  })();
  const seen = new Map<unknown, number>();
  let id = "";
  let reconnects = 0;
  while (reconnects < 50 || seen.size < count) {
    const control = new AbortController();
    const headers = { accept: "text/event-stream", ...(id !== "" && { "last-event-id": id }) };
    const response = await fetch(`${url}?from=earliest`, { headers, signal: control.signal });
    let rest = "";
    let events = 0;
    // Disconnect at an arbitrary point, possibly in the middle of an event.
    const eventsMax = reconnects < 50 ? 1 + ((reconnects * 37) % 60) : Number.POSITIVE_INFINITY;
    const decoder = new TextDecoder();
    if (response.body === null) throw new Error("no body");
    for await (const chunk of response.body) {
      rest += decoder.decode(chunk, { stream: true });
      const parts = rest.split("\n\n");
      rest = parts.pop() ?? "";
      for (const part of parts) {
        if (events >= eventsMax) break;
        events += 1;
        id = /^id: (.*)$/m.exec(part)?.[1] ?? id;
        if (!part.startsWith("event: record")) continue;
        const { value } = JSON.parse(/^data: (.*)$/m.exec(part)?.[1] ?? "{}");
        seen.set(value, (seen.get(value) ?? 0) + 1);
      }
      if (events >= eventsMax || seen.size >= count) break;
    }
    control.abort();
    reconnects += 1;
  }
  await producing;
  expect(reconnects).toBeGreaterThanOrEqual(50);
  expect(seen.size).toBe(count);
  expect([...seen.values()].every((times) => times === 1)).toBe(true);
});

test("http: an event stream includes new partitions and ends at shutdown", async () => {
  const url = await topic("growing");
  const response = await fetch(url, { headers: { accept: "text/event-stream" } });
  const reader = response.body?.getReader();
  let text = "";
  const until = async (expected: string): Promise<void> => {
    while (!text.includes(expected)) {
      const next = await reader?.read();
      if (next === undefined || next.done) throw new Error(`ended before ${expected}: ${text}`);
      text += Buffer.from(next.value).toString();
    }
  };
  await until("event: position");
  await send(`${base}/v1/topics/growing/partitions`, "POST", { count: 2 });
  await send(url, "POST", { value: "old", partition: 0 });
  await until('"value":"old"');
  await send(url, "POST", { value: "new", partition: 1 });
  await send(url, "POST", { value: "last", partition: 0 });
  await until('"value":"new"');
  await node.server.stop();
  await reader?.read().catch(() => {});
  await node.server.start();
  base = node.base();
});

test("http: a backlog in one partition does not starve the others in a stream", async () => {
  const url = await topic("fair", 2);
  const records = Array.from({ length: httpRecordsMax }, () => ({ partition: 0, value: "a" }));
  for (let i = 0; i < 2; i += 1) expect((await send(url, "POST", { records })).status).toBe(200);
  await send(url, "POST", { partition: 1, value: "other" });
  const events = await fetch(`${url}?from=earliest`, { headers: { accept: "text/event-stream" } });
  let seen = "";
  for await (const chunk of events.body ?? []) {
    seen += Buffer.from(chunk).toString();
    if (seen.includes('"other"')) break;
  }
  const before = seen.slice(0, seen.indexOf('"other"')).match(/"value":"a"/g);
  expect(before?.length).toBeLessThanOrEqual(httpRecordsMax);
});

test("http: a position of a deleted topic is rejected, and one without a tag is not", async () => {
  const url = await topic("cart");
  const write = (count: number) => send(url, "POST", { records: Array(count).fill({ value: 1 }) });
  await write(3);
  const { next } = (await get(url)).body;
  const search = (body: object) => send(`${base}/v1/topics/cart/search`, "POST", body);
  const found = (await search({ limit: 1 })).body;
  expect([next, found.end, found.next]).toEqual([
    expect.stringMatching(/^0:3@[\w-]{6}$/),
    next,
    `0:1-3${next.slice(3)}`,
  ]);
  expect((await search({ ranges: found.next })).body.records).toHaveLength(2);
  await send(`${base}/v1/topics/cart`, "DELETE");
  await write(6);
  const stale = [
    await get(`${url}?from=${next}`),
    await get(`${url}?from=${next}&clamp=true`),
    await get(`${base}/v1/topics/cart/offsets?from=${next}`),
    await search({ from: next }),
    await search({ ranges: found.next }),
  ];
  expect(stale.map(({ status }) => status)).toEqual(Array(5).fill(410));
  expect(stale[0]?.body.detail).toContain('start again from "earliest"');
  expect((await get(`${url}?from=0:3`)).body.records).toHaveLength(3);
});

test("http: a page says whether it has reached the end of every partition", async () => {
  const url = await topic("two-ends", 2);
  const records = [0, 0, 1].map((partition) => ({ partition, value: 1 }));
  await send(url, "POST", { records });
  const ends: boolean[] = [];
  for (let from = "earliest"; ends.length < 4;) {
    const { body } = await get(`${url}?limit=1&wait=10ms&from=${from}`);
    ends.push(body.atEnd);
    from = body.next;
  }
  // The last full page may not know that nothing follows it.
  expect(ends).toEqual([false, false, expect.any(Boolean), true]);
  expect((await get(url)).body.atEnd).toBe(true);
  const lines = await fetch(`${url}?limit=2`, { headers: { accept: "application/x-ndjson" } });
  expect(lines.headers.get("pyralog-at-end")).toBe("false");
  // A page is still valid input.
  expect((await send(url, "POST", (await get(url)).body)).status).toBe(200);
});
