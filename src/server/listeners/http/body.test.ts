import { expect, test } from "bun:test";
import { receiveTimeoutMs, httpBodiesBytesMax, jsonDepthMax } from "../../../base/limits.ts";
import { BodyBudget } from "../../gateway/bodies.ts";
import { parseJson } from "./json.ts";
import { withBody } from "./body.ts";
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

test("http: a slow body times out and releases its memory", async () => {
  const bodies = new BodyBudget(() => 0);
  const stalled = post(new ReadableStream({ start: (to) => to.enqueue(new Uint8Array(10)) }), {
    "content-length": String(httpBodiesBytesMax),
  });
  const reading = withBody(bodies, stalled, httpBodiesBytesMax, () => {});
  expect(await slugOf(withBody(bodies, post("more"), 100, () => {}))).toBe("busy");
  bodies.sweep(receiveTimeoutMs);
  expect(await Promise.race([slugOf(reading), Bun.sleep(0)])).toBeUndefined();
  bodies.sweep(receiveTimeoutMs + 1);
  expect(await slugOf(reading)).toBe("slow-body");
  expect(await slugOf(withBody(bodies, post("more"), 100, () => {}))).toBe("no problem");
});

test("http: the size limit applies with and without Content-Length", async () => {
  const bodies = new BodyBudget(() => 0);
  for (const [length, slug] of [
    [100, "no problem"],
    [101, "body-too-large"],
    [100_000, "body-too-large"],
  ] as const) {
    const text = "x".repeat(length);
    const sized = post(text, { "content-length": String(length) });
    const chunked = post(new Blob([text]).stream());
    for (const request of [sized, chunked])
      expect([length, await slugOf(withBody(bodies, request, 100, () => {}))]).toEqual([
        length,
        slug,
      ]);
  }
});

test("http: JSON depth is checked before parsing, ignoring brackets in strings", () => {
  const nested = (depth: number) => Buffer.from("[".repeat(depth) + "]".repeat(depth));
  expect(parseJson(nested(jsonDepthMax))).toBeArray();
  expect(() => parseJson(nested(jsonDepthMax + 1))).toThrow(Problem);
  expect(parseJson(Buffer.from(`["${"[".repeat(1000)}\\"["]`))).toBeArray();
});
