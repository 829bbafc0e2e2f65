import { expect, spyOn, test } from "bun:test";
import { deflateSync, Inflate } from "node:zlib";
import { receiveTimeoutMs, jsonDepthMax } from "../../../limits/limits.ts";
import { Budget } from "../../../limits/budget.ts";
import { type BodyOwner, expireBodies } from "../../gateway/bodies.ts";
import { parseJson } from "./json.ts";
import { BodyReader, withBody } from "./body.ts";
import { Problem } from "../../gateway/problems.ts";

function post(body: ReadableStream | string, headers: Record<string, string> = {}): Request {
  return new Request("http://localhost/", { method: "POST", body, headers });
}

async function slugOf(run: Promise<unknown>): Promise<string> {
  return run.then(
    () => "no problem",
    (error) => (error instanceof Problem ? error.slug : String(error)),
  );
}

function sessionsOf(capacity: number): (owner: string) => BodyOwner {
  const gateway: BodyOwner["gateway"] = {
    budgets: { requests: new Budget(capacity) },
    bodies: new Set(),
    now: () => 0,
    checkMemory() {},
    sliceFor: () => null,
  };
  return (owner) => ({ owner, gateway, retain() {} });
}

/** Announces 1 GB and sends `bytes`. */
function stall(session: BodyOwner, bytes: number): Promise<string> {
  const body = new ReadableStream({ start: (to) => to.enqueue(new Uint8Array(bytes)) });
  return slugOf(withBody(session, post(body, { "content-length": "1000000000" }), 1e9, () => {}));
}

test("http: a large body waits for its owner's time slice before it is parsed", async () => {
  const session = sessionsOf(1e6)("a");
  const events: string[] = [];
  session.gateway.sliceFor = () => Bun.sleep(1).then(() => void events.push("slice"));
  await withBody(session, post("x".repeat(100_000)), 1e6, () => events.push("parse"));
  expect(events).toEqual(["slice", "parse"]);
});

test("http: a body of many tiny chunks waits for time slices while it is read", async () => {
  const session = sessionsOf(1e6)("a");
  let slices = 0;
  session.gateway.sliceFor = () => ((slices += 1), null);
  const chunks = Array.from({ length: 640 }, () => new Uint8Array(1));
  const body = new ReadableStream({
    pull: (to) => (chunks.length > 0 ? to.enqueue(chunks.pop()) : to.close()),
  });
  expect(await withBody(session, post(body), 1e6, ({ length }) => length)).toBe(640);
  expect(slices).toBe(11);
});

test("http: a small body is charged and sliced too", async () => {
  const session = sessionsOf(1e6)("a");
  const counts = { bytes: 0, slices: 0 };
  session.retain = (bytes) => void (counts.bytes += bytes);
  session.gateway.sliceFor = () => ((counts.slices += 1), null);
  await withBody(session, post("x".repeat(8000), { "content-length": "8000" }), 1e6, () => {});
  expect([counts.bytes > 12_000, counts.slices]).toEqual([true, 1]);
});

test("http: a tiny body takes a time slice when it ends", async () => {
  const session = sessionsOf(1e6)("a");
  const events: string[] = [];
  session.gateway.sliceFor = () => Bun.sleep(1).then(() => void events.push("slice"));
  await withBody(session, post("{}", { "content-length": "2" }), 1e6, () => events.push("parse"));
  expect(events).toEqual(["slice", "parse"]);
});

test("http: a slow body is charged what has arrived, and times out", async () => {
  const session = sessionsOf(1e6)("a");
  const { budgets, bodies } = session.gateway;
  const reading = stall(session, 100_000);
  expireBodies(bodies, receiveTimeoutMs);
  expect(await Promise.race([reading, Bun.sleep(0)])).toBeUndefined();
  expect(budgets.requests.used).toBeWithin(360_000, 370_000);
  expireBodies(bodies, receiveTimeoutMs + 1);
  expect(await reading).toBe("slow-body");
  expect([budgets.requests.used, bodies.size]).toEqual([0, 0]);
});

test("http: an owner over its share is rejected, and gives way to a smaller one", async () => {
  const sessionOf = sessionsOf(10e6);
  const first = stall(sessionOf("a"), 7_000_000);
  await Bun.sleep(0);
  expect(await stall(sessionOf("a"), 1_000_000)).toBe("busy");
  const body = post("x".repeat(3_000_000));
  expect(await slugOf(withBody(sessionOf("b"), body, 10e6, () => {}))).toBe("no problem");
  expect(await first).toBe("busy");
});

test("http: a body that cannot fit on an idle node gets an error that is not retriable", async () => {
  const session = sessionsOf(1e6)("a");
  const body = post("x".repeat(800_000));
  expect(await slugOf(withBody(session, body, 10e6, () => {}))).toBe("too-expensive");
  expect(session.gateway.budgets.requests.used).toBe(0);
});

test("http: an evicted stream fails instead of ending (unencoded)", async () => {
  const session = sessionsOf(1e6)("a");
  const reading = new BodyReader(session, post(new ReadableStream())).read();
  session.gateway.budgets.requests.evictTo(0);
  expect(await slugOf(reading)).toBe("busy");
});

test("http: the size limit applies with and without Content-Length", async () => {
  const session = sessionsOf(1e6)("a");
  for (const [length, slug] of [
    [100, "no problem"],
    [101, "body-too-large"],
    [100_000, "body-too-large"],
  ] as const) {
    const text = "x".repeat(length);
    const sized = post(text, { "content-length": String(length) });
    const chunked = post(new Blob([text]).stream());
    for (const request of [sized, chunked])
      expect([length, await slugOf(withBody(session, request, 100, () => {}))]).toEqual([
        length,
        slug,
      ]);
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

test("http: owners take turns to decompress, and their waiting input is charged", async () => {
  const sessionOf = sessionsOf(100e6);
  const { requests } = sessionOf("a").gateway.budgets;
  using write = spyOn(Inflate.prototype, "write");
  const decode = (owner: string, blockCount: number) =>
    withBody(sessionOf(owner), emptyBlocks(blockCount), 1e6, ({ length }) => length);
  const flood = Array.from({ length: 20 }, () => decode("a", 200_000));
  expect(await decode("b", 1)).toBe(0);
  const sizes = write.mock.calls.map(([chunk]) => (chunk as Uint8Array).length);
  expect(Math.max(...sizes)).toBe(64 * 1024);
  expect(sizes.length).toBeLessThan(20);
  expect(requests.heldBy("a")).toBeGreaterThan(20e6);
  expect(await Promise.all(flood)).toEqual(new Array(20).fill(0));
  expect(requests.used).toBe(0);
});

test("http: a compressed body that is not being read keeps no turn", async () => {
  const session = sessionsOf(100e6)("a");
  const bytes = deflateSync("0123456789".repeat(100_000), { level: 0 });
  const bomb = deflateSync(new Uint8Array(50e6));
  const readers = [bytes, bytes, bomb, bomb, bomb].map(
    (each) => new BodyReader(session, deflated(each)),
  );
  for (const reader of readers) expect((await reader.read())?.length).toBeWithin(1, 65_537);
  expect(await withBody(session, deflated(bytes), 1e6, ({ length }) => length)).toBe(1e6);
  for (const reader of readers) reader.close();
  expect(session.gateway.budgets.requests.used).toBe(0);
});

test("http: JSON depth is checked before parsing, ignoring brackets in strings", () => {
  const nested = (depth: number) => Buffer.from("[".repeat(depth) + "]".repeat(depth));
  expect(parseJson(nested(jsonDepthMax))).toBeArray();
  expect(() => parseJson(nested(jsonDepthMax + 1))).toThrow(Problem);
  expect(parseJson(Buffer.from(`["${"[".repeat(1000)}\\"["]`))).toBeArray();
});

test("http: a 503 says whether the client's own requests or those of others are the cause", async () => {
  const sessionOf = sessionsOf(1e6);
  sessionOf("hog").gateway.budgets.requests.charge("hog", 750_000);
  const detailOf = (owner: string) =>
    withBody(sessionOf(owner), post("x".repeat(300_000)), 1e6, () => "").catch(String);
  expect(await detailOf("hog")).toContain("hog has used its share");
  expect(await detailOf("other")).toContain("the node is overloaded");
});
