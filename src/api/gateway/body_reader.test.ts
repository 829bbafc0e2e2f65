import { expect, spyOn, test } from "bun:test";
import { deflateSync, Inflate } from "node:zlib";
import { receiveTimeoutMs, jsonDepthMax } from "../../limits/limits.ts";
import { expireBodies } from "./bodies.ts";
import { BodyReader, readBody } from "./body_reader.ts";
import { Problem } from "./problems.ts";
import { RequestScope } from "./scope.ts";
import { createBudgets } from "../../limits/memory_plan.ts";
import { parseJson } from "../../record_codec/record_codec.ts";

function post(body: ReadableStream | string, headers: Record<string, string> = {}): Request {
  return new Request("http://localhost/", { method: "POST", body, headers });
}

async function slugOf(run: Promise<unknown>): Promise<string> {
  return run.then(
    () => "no problem",
    (error) => (error instanceof Problem ? error.slug : String(error)),
  );
}

function sessionOf(owner: string) {
  const budgets = createBudgets({});
  const gateway = { budgets, bodies: new Set(), now: () => 0, sliceFor: () => null };
  return new RequestScope(gateway as never, { principal: owner, clientAddress: "" });
}

/** Announces 10 MB and sends `bytes`. */
function stall(session: ReturnType<typeof sessionOf>, bytes: number): Promise<string> {
  const body = new ReadableStream({ start: (to) => to.enqueue(new Uint8Array(bytes)) });
  return slugOf(readBody(session, post(body, { "content-length": "10000000" }), 1e9));
}

test("http: a large body waits for its owner's time slice before it is parsed", async () => {
  const session = sessionOf("a");
  const events: string[] = [];
  session.gateway.sliceFor = () => Bun.sleep(1).then(() => void events.push("slice"));
  await readBody(session, post("x".repeat(100_000)), 1e6);
  events.push("parse");
  expect(events).toEqual(["slice", "parse"]);
});

test("http: a tiny body takes a time slice when it ends", async () => {
  const session = sessionOf("a");
  const events: string[] = [];
  session.gateway.sliceFor = () => Bun.sleep(1).then(() => void events.push("slice"));
  await readBody(session, post("{}", { "content-length": "2" }), 1e6);
  events.push("parse");
  expect(events).toEqual(["slice", "parse"]);
});

test("http: a slow body times out", async () => {
  const session = sessionOf("a");
  const { bodies } = session.gateway;
  const reading = stall(session, 100_000);
  await new Promise(setImmediate);
  expireBodies(bodies, receiveTimeoutMs);
  expect(await Promise.race([reading, Bun.sleep(0)])).toBeUndefined();
  expireBodies(bodies, receiveTimeoutMs + 1);
  expect(await reading).toBe("slow-body");
  expect(bodies.size).toBe(0);
});

test("http: the size limit applies with and without Content-Length", async () => {
  const session = sessionOf("a");
  for (const [length, slug] of [
    [100, "no problem"],
    [101, "body-too-large"],
    [100_000, "body-too-large"],
  ] as const) {
    const text = "x".repeat(length);
    const sized = post(text, { "content-length": String(length) });
    const chunked = post(new Blob([text]).stream());
    for (const request of [sized, chunked])
      expect([length, await slugOf(readBody(session, request, 100))]).toEqual([length, slug]);
  }
});

/** A deflate body that arrives as one chunk, and has `blockCount` empty blocks of five bytes. */
function emptyBlocks(blockCount: number): Request {
  const blocks = Buffer.alloc(5 * blockCount, "000000ffff", "hex");
  const bytes = Buffer.concat([
    Buffer.from("789c", "hex"),
    blocks,
    Buffer.from("030000000001", "hex"),
  ]);
  return deflated(bytes);
}

function deflated(bytes: Uint8Array): Request {
  const body = new ReadableStream({ start: (to) => (to.enqueue(bytes), to.close()) });
  return post(body, { "content-encoding": "deflate" });
}

test("http: owners decompress in round robin", async () => {
  using write = spyOn(Inflate.prototype, "write");
  const decode = (owner: string, blockCount: number) =>
    readBody(sessionOf(owner), emptyBlocks(blockCount), 1e6).then(({ length }) => length);
  const flood = Array.from({ length: 20 }, () => decode("a", 200_000));
  expect(await decode("b", 1)).toBe(0);
  const sizes = write.mock.calls.map(([chunk]) => (chunk as Uint8Array).length);
  expect(Math.max(...sizes)).toBe(64 * 1024);
  expect(sizes.length).toBeLessThan(20);
  expect(await Promise.all(flood)).toEqual(new Array(20).fill(0));
});

test("http: a compressed body that is not being read does not delay others", async () => {
  const session = sessionOf("a");
  const bytes = deflateSync("0123456789".repeat(100_000), { level: 0 });
  const bomb = deflateSync(new Uint8Array(50e6));
  const readers = [bytes, bytes, bomb, bomb, bomb].map(
    (each) => new BodyReader(session.owner, deflated(each)),
  );
  for (const reader of readers) expect((await reader.read())?.length).toBeWithin(1, 65_537);
  expect(await readBody(session, deflated(bytes), 1e6).then(({ length }) => length)).toBe(1e6);
  for (const reader of readers) reader.close();
});

test("http: JSON depth is checked before parsing, ignoring brackets in strings", () => {
  const nested = (depth: number) => Buffer.from("[".repeat(depth) + "]".repeat(depth));
  expect(parseJson(nested(jsonDepthMax))).toBeArray();
  expect(() => parseJson(nested(jsonDepthMax + 1))).toThrow("nested deeper");
  expect(parseJson(Buffer.from(`["${"[".repeat(1000)}\\"["]`))).toBeArray();
});
