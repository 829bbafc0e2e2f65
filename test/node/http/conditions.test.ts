// Idempotency-Key and Pyralog-Expected-Offset. The broker enforces both, so they hold across
// crashes and races.

import { afterAll, beforeAll, expect, test } from "bun:test";
import {
  type HttpServer,
  jsonType,
  linesType,
  send,
  slugOf,
  startHttp,
  type HttpResult,
} from "./http.ts";

type Page = { records: { value: string }[]; next: string };

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
});

afterAll(() => node.server.dispose());

async function topic(name: string, partitions = 1): Promise<void> {
  await send(`${base}/v1/topics`, "POST", { name, partitions });
}

function produce(
  name: string,
  body: unknown,
  headers: Record<string, string>,
): Promise<HttpResult | null> {
  const url = `${base}/v1/topics/${name}/records`;
  return send(url, "POST", body, { ...jsonType, ...headers }).catch(() => null);
}

async function values(name: string): Promise<readonly string[]> {
  const all: string[] = [];
  for (let from = "earliest"; ;) {
    const response = await fetch(`${base}/v1/topics/${name}/records?from=${from}&valueFormat=text`);
    const { records, next } = (await response.json()) as Page;
    if (records.length === 0) return all;
    all.push(...records.map(({ value }) => value));
    from = next;
  }
}

test("http: 1,000 idempotent requests are stored once despite concurrent retries and kill -9", async () => {
  await topic("once", 3);
  const count = 1000;
  const one = (n: number) => produce("once", { value: n }, { "idempotency-key": `key-${n}` });
  const first: (HttpResult | null)[] = [];
  for (let n = 0; n < count; n += 50) {
    const round = Array.from({ length: 50 }, (_, i) => one(n + i));
    // The interrupted round is retried below, whatever its outcome.
    if (n === 500) {
      await Promise.race(round);
      await node.server.kill9();
      await node.server.start();
      base = node.base();
    }
    first.push(...(await Promise.all(round)));
  }
  const again: (HttpResult | null)[] = [];
  for (let n = 0; n < count; n += 50) {
    const twice = Array.from({ length: 50 }, (_, i) => [one(n + i), one(n + i)]).flat();
    const both = await Promise.all(twice);
    for (let i = 0; i < both.length; i += 2) {
      expect(both[i]?.body.offsets).toEqual(both[i + 1]?.body.offsets);
      again.push(both[i] ?? null);
    }
  }
  for (const [n, result] of again.entries()) {
    expect(result?.status).toBe(200);
    // A request acknowledged before the kill gets an identical response.
    if (first[n]?.status === 200) expect(result?.body).toEqual(first[n]?.body);
  }
  const stored = await values("once");
  expect(stored).toHaveLength(count);
  expect(new Set(stored).size).toBe(count);
});

test("http: reusing a key with another payload is 422, and a new key stores the payload again", async () => {
  await topic("reused");
  const key = { "idempotency-key": "k" };
  expect((await produce("reused", { value: 1 }, key))?.status).toBe(200);
  const other = await produce("reused", { value: 2 }, key);
  expect([other?.status, other && slugOf(other)]).toEqual([422, "idempotency-reused"]);
  await produce("reused", { value: 1 }, { "idempotency-key": "l" });
  expect(await values("reused")).toEqual(["1", "1"]);
});

test("http: many records under one key are stored once in every partition", async () => {
  await topic("group", 4);
  const records = Array.from({ length: 100 }, (_, i) => ({ value: i, key: `k${i}` }));
  const key = { "idempotency-key": "all" };
  const first = await produce("group", { records }, key);
  const again = await produce("group", { records }, key);
  expect(again?.body).toEqual(first?.body);
  expect(await values("group")).toHaveLength(100);
});

test("http: exactly one of 100 writers with the same expected offset succeeds", async () => {
  await topic("race");
  for (const offset of [0, 1, 2]) {
    const writers = Array.from({ length: 100 }, (_, i) =>
      produce("race", { value: i }, { "pyralog-expected-offset": `${offset}` }),
    );
    const result = await Promise.all(writers);
    expect(result.filter((each) => each?.status === 200)).toHaveLength(1);
    const lost = result.filter((each) => each?.status === 409);
    expect(lost).toHaveLength(99);
    expect(lost[0] && slugOf(lost[0])).toBe("offset-mismatch");
  }
  expect(await values("race")).toHaveLength(3);
});

test("http: invalid conditions are rejected (NDJSON, several partitions, bad offset, empty key)", async () => {
  await topic("invalid", 2);
  const records = [
    { value: 1, partition: 0 },
    { value: 2, partition: 1 },
  ];
  for (const [body, headers] of [
    ['{"value":1}\n', { ...linesType, "idempotency-key": "k" }],
    [{ records }, { "pyralog-expected-offset": "0" }],
    [{ value: 1 }, { "pyralog-expected-offset": "last" }],
    [{ value: 1 }, { "idempotency-key": "" }],
  ] as const) {
    const result = await produce("invalid", body, { ...headers });
    expect([result?.status, result && slugOf(result)]).toEqual([422, "validation"]);
  }
  expect(await values("invalid")).toEqual([]);
});

test("http: with return=minimal, a write lists offsets only if a record has failed", async () => {
  const config = { "cleanup.policy": "compact" };
  await send(`${base}/v1/topics`, "POST", { name: "minimal", partitions: 1, config });
  const write = (prefer: string, ...records: object[]) =>
    fetch(`${base}/v1/topics/minimal/records`, {
      method: "POST",
      headers: { ...jsonType, prefer },
      body: JSON.stringify({ records }),
    });
  const valid = { key: "k", value: "v" };
  for (const prefer of ["return=minimal", 'wait=5, Return = "minimal"; x=1']) {
    const response = await write(prefer, valid);
    expect([response.status, await response.text()]).toEqual([200, '{"offsets":[]}']);
    expect(response.headers.get("preference-applied")).toBe("return=minimal");
  }
  expect(await values("minimal")).toEqual(["v", "v"]);
  for (const prefer of ["return=representation", "return=minimally", "x-return=minimal"])
    expect(await (await write(prefer, valid)).json()).toMatchObject({
      offsets: [{ partition: 0 }],
    });
  const partial = await write("return=minimal", valid, { value: "no key" });
  expect(partial.status).toBe(207);
  expect(await partial.json()).toMatchObject({ offsets: [{ offset: 5 }, { problem: {} }] });
  expect((await write("return=minimal", { value: "no key" })).status).toBe(422);
});

test("http: with return=minimal, a conditional write still returns the next version", async () => {
  const config = { "pyralog.key.partitioner": "murmur2" };
  await send(`${base}/v1/topics`, "POST", { name: "versions", partitions: 1, config });
  const url = `${base}/v1/topics/versions/records`;
  const versionOf = async (response: Response) =>
    ((await response.json()) as { version: string }).version;
  let version = await versionOf(await fetch(`${url}?key=k`));
  for (const value of ["first", "second"]) {
    const response = await fetch(`${url}?ifVersion=${version}`, {
      method: "POST",
      headers: { ...jsonType, prefer: "return=minimal" },
      body: JSON.stringify({ key: "k", value }),
    });
    version = await versionOf(response);
  }
  expect(await values("versions")).toEqual(["first", "second"]);
});

test("http: the REST Proxy routes honor both headers, and reject other conditions", async () => {
  await topic("proxied");
  const write = (value: string, headers: Record<string, string>, rest = "") =>
    send(
      `${base}/topics/proxied${rest}`,
      "POST",
      { records: [{ value }] },
      { "content-type": "application/vnd.kafka.json.v2+json", ...headers },
    );
  const key = { "idempotency-key": "payment-17" };
  const first = await write("a", key);
  expect(first.body.offsets).toMatchObject([{ offset: 0, error: null }]);
  expect((await write("a", key)).body).toEqual(first.body);
  const responses = [
    await write("other", key),
    await write("b", { "pyralog-expected-offset": "5" }, "/partitions/0"),
    await write("c", { "if-match": '"1"' }),
    await write("d", {}, "?ifVersion=1"),
    await write("e", { "pyralog-expected-offset": "1" }),
  ];
  expect(responses.map(({ status }) => status)).toEqual([422, 409, 412, 422, 200]);
  expect(await values("proxied")).toEqual(['"a"', '"e"']);
});

test("http: a change with a precondition, or with a name that its URL has lost, changes nothing", async () => {
  await topic("kept");
  const url = `${base}/v1/topics/kept`;
  const responses = [
    await send(`${url}/records`, "POST", { value: 1 }, { ...jsonType, "if-none-match": "*" }),
    await send(url, "DELETE", undefined, { "if-match": '"1"' }),
    await send(`${url}/delayed/${encodeURIComponent("..")}`, "DELETE"),
  ];
  expect(responses.map(slugOf)).toEqual([
    ...["precondition-unsupported", "precondition-unsupported", "bad-parameter"],
  ]);
  expect(await values("kept")).toEqual([]);
});
