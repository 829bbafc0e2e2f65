// The console's static files, and the routes that exist mainly for it.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { get, type HttpServer, send, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
  for (const name of ["t", "other"])
    await send(`${base}/v1/topics`, "POST", { name, partitions: 2 });
  const records = [3, 2, 1].map((value) => ({
    value,
    partition: 1,
    timestamp: Date.now() - value * 3_600_000,
  }));
  await send(`${base}/v1/topics/t/records`, "POST", { records });
});

afterAll(() => node.server.dispose());

test("console: / redirects only browsers, and every page has a strict policy", async () => {
  expect((await fetch(base, { headers: { accept: "text/html" } })).url).toBe(`${base}/console`);
  expect((await get(base)).status).toBe(404);
  const policy = (await get(`${base}/console/topics/a.b`)).headers.get("content-security-policy");
  expect(policy).toStartWith("default-src 'none'; script-src 'self';");
  expect(policy).not.toContain("unsafe");
  expect((await get(`${base}/console/assets/constructor`)).status).toBe(404);
  expect((await send(`${base}/dev/kill/1`, "POST")).status).toBe(404);
});

test("console: the bundle is under 300 KB compressed, and is revalidated", async () => {
  let size = 0;
  for (const name of ["console.js", "console.css"]) {
    const url = `${base}/console/assets/${name}`;
    const response = await fetch(url, {
      headers: { "accept-encoding": "gzip" },
      decompress: false,
    });
    expect(response.headers.get("content-encoding")).toBe("gzip");
    size += (await response.bytes()).length;
    expect((await get(url, { "if-none-match": response.headers.get("etag") ?? "" })).status).toBe(
      304,
    );
  }
  expect(size).toBeLessThan(300_000);
});

test("http: traffic counts records and produce latency", async () => {
  const [counters] = (await get(`${base}/v1/cluster/traffic`)).body.items;
  expect(counters).toMatchObject({ node: 1, producedRecords: 3, produceCount: 1 });
  expect(counters.produceLatency.at(-1)).toEqual({ ms: 10_000, count: 1 });
});

test("http: a time resolves to one offset per partition", async () => {
  const time = new Date(Date.now() - 2.5 * 3_600_000).toISOString();
  expect((await get(`${base}/v1/topics/t/offsets?from=time:${time}`)).body.items).toEqual([
    { partition: 0, offset: 0 },
    { partition: 1, offset: 1 },
  ]);
});

test("http: a topic lists only its own groups", async () => {
  for (const topic of ["t", "other"])
    await send(`${base}/v1/groups/of-${topic}/offsets`, "PUT", {
      offsets: [{ topic, partition: 1, offset: 1 }],
    });
  expect((await get(`${base}/v1/topics/t/groups`)).body.items).toEqual([
    { group: "of-t", state: "Empty", partitions: 1, lag: 2 },
  ]);
});

test("http: the listings report the size and traffic of topics, and the lag of groups", async () => {
  const { items } = (await get(`${base}/v1/topics?stats=true`)).body;
  const whole = { leaders: 2, replicas: 2, uncountedPartitions: 0, missingNodes: [], waiting: 0 };
  expect(items).toMatchObject([
    { name: "other", stats: { ...whole, records: 0, localBytes: 0 } },
    { name: "t", stats: { ...whole, records: 3, unavailablePartitions: 0 } },
  ]);
  const { nodes } = (await get(`${base}/v1/topics/t/storage`)).body;
  expect(items[1].stats.localBytes).toBe(nodes[0].topicBytes);
  expect((await get(`${base}/v1/topics?stats=true&node=2`)).body.items[1].stats).toMatchObject({
    replicas: 0,
    localBytes: 0,
  });
  expect((await get(`${base}/v1/groups?lag=true`)).body.items).toMatchObject([
    { group: "of-other", lag: { topics: ["other"], records: 0 } },
    { group: "of-t", lag: { topics: ["t"], records: 2, uncountedPartitions: 0 } },
  ]);
});

test("http: placement lists the open epoch", async () => {
  const { body } = await get(`${base}/v1/topics/t/partitions/1/placement`);
  expect(body.epochs).toMatchObject([
    { state: "open", startOffset: 0, endOffset: null, copysets: [[1]] },
  ]);
  expect((await get(`${base}/v1/topics/t/partitions/2/placement`)).status).toBe(404);
});
