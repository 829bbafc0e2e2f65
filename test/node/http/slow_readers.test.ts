// A node frees the body of a page as soon as Bun has taken its last piece. That is safe only as long as
// Bun copies what it cannot send at once, which these tests check.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { get as getHttp } from "node:http";
import { connect } from "node:http2";
import type { Readable } from "node:stream";
import { json } from "node:stream/consumers";
import { get, type HttpServer, send, startHttp } from "./http.ts";

let node: HttpServer;
/** Pages of one piece, and of more pieces than the kernel buffers. */
const topics = { small: 1, large: 30 };
const valuesOf = (topic: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${topic} ${i} `.repeat(30_000));
const pathOf = (topic: string): string => `/v1/topics/${topic}/records?maxBytes=16000000`;

beforeAll(async () => {
  node = await startHttp();
  for (const [name, count] of Object.entries({ ...topics, other: 1 })) {
    await send(`${node.base()}/v1/topics`, "POST", { name, partitions: 1 });
    for (const value of valuesOf(name, count))
      await send(`${node.base()}/v1/topics/${name}/records`, "POST", { value });
  }
});
afterAll(() => node.server.dispose());

const clients: Record<string, (path: string) => Promise<Readable>> = {
  "HTTP/1.1": (path) => new Promise((resolve) => getHttp(node.base() + path, resolve)),
  async "HTTP/2"(path) {
    const session = connect(node.base());
    const stream = session.request({ ":path": path }).on("close", () => session.close());
    await once(stream, "response");
    return stream;
  },
};

test.each(Object.entries(clients))("a slow %s client gets its own page", async (_, open) => {
  for (const [topic, count] of Object.entries(topics)) {
    const unread = await open(pathOf(topic));
    // These would reuse the memory of the unread page.
    for (let i = 0; i < 20; i += 1) await get(node.base() + pathOf("other"));
    const { records } = (await json(unread)) as { records: { value: string }[] };
    const values = records.map(({ value }) => value);
    expect(Bun.deepEquals(values, valuesOf(topic, count))).toBe(true);
  }
});
