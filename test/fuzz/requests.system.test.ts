// A short, repeatable run of the request fuzzer; `bun test/fuzz/requests.ts` runs it for longer.

import { expect, test } from "bun:test";
import { Finding, ResponseChecker } from "./response_checker.ts";
import { FuzzRun, type Step } from "./run.ts";
import { Vocabulary } from "./vocabulary.ts";
import { fuzzOnly, fuzzRequests } from "./requests.ts";
import { shrink } from "./shrink.ts";

const seed = 0x72657173;
const emptyStep = {
  connection: 0,
  window: 0,
  tickMs: 0,
  expiresTimeouts: false,
  disconnect: false,
  mutated: true,
  chunks: [],
} satisfies Step;

test("fuzz: mutated requests of every API and version get a response or a disconnect (5000 steps)", () => {
  const report = fuzzRequests(seed, 5000);
  expect(report).toMatchObject({ requests: 5000 });
  if ("message" in report) throw new Error(report.message);
  expect(report.responses).toBeGreaterThan(1100);
  expect(report.responses - report.errors).toBeGreaterThan(450);
  expect(report.closed).toBeGreaterThan(950);
}, 240_000);

test("fuzz: a request run is reproducible from its seed and step index", () => {
  const first = { ...fuzzRequests(3, 600), slow: 0 };
  expect({ ...fuzzRequests(3, 600), slow: 0 }).toEqual(first);
  expect(fuzzOnly(3, 599)).toBeNull();
}, 60_000);

/** Inputs that have crashed a node, as the bytes of one connection. */
const regressions: Readonly<Record<string, string>> = {
  "ApiVersions in a negative version": "0000000a0012ffffffffffff0000",
};

for (const [name, hex] of Object.entries(regressions)) {
  test(`fuzz: a node survives a known crashing input (${name})`, () => {
    const fuzzRun = new FuzzRun();
    const chunk = new Uint8Array(Buffer.from(hex, "hex"));
    fuzzRun.apply({ ...emptyStep, chunks: [chunk], expiresTimeouts: true });
    expect(fuzzRun.responses + fuzzRun.closed).toBeGreaterThan(1);
  });
}

/** ApiVersions v0 with correlation id 7, and a response with an error code and no API keys. */
const request = Uint8Array.from([0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 255, 255]);
const response = (id: number, code: number): Uint8Array =>
  Uint8Array.from([0, 0, 0, 10, 0, 0, 0, id, code >> 8, code & 0xff, 0, 0, 0, 0]);

test("fuzz: the checker detects invalid responses and disconnects", () => {
  const checker = (): ResponseChecker => new ResponseChecker(new Vocabulary());
  const valid = checker();
  valid.onSend(request);
  expect(valid.isIdle).toBe(false);
  valid.onReceive(response(7, 35));
  expect(valid.isIdle).toBe(true);
  expect(() => checker().onReceive(response(7, 0))).toThrow("unsolicited");
  for (const wrong of [
    response(8, 0),
    response(7, -1),
    response(7, 5000),
    response(7, 0).slice(0, 12),
  ]) {
    const found = checker();
    found.onSend(request);
    new DataView(wrong.buffer).setInt32(0, wrong.length - 4);
    expect(() => found.onReceive(wrong)).toThrow(Finding);
  }
  const disconnected = checker();
  disconnected.onSend(request);
  expect(() => disconnected.onClose(false)).toThrow("every request was valid");
});

test("fuzz: shrinking finds the minimal failing steps", () => {
  const step = (bytes: number[]): Step => ({
    ...emptyStep,
    chunks: [Uint8Array.from([0, 0, 0, bytes.length, ...bytes])],
  });
  const steps = Array.from({ length: 9 }, (_, i) => step([i, 7, 7, i === 5 ? 99 : 1, 7]));
  const failureOf = (candidate: readonly Step[]): string | null =>
    candidate.some(({ chunks }) => chunks.some((chunk) => chunk.includes(99))) ? "bang" : null;
  const minimal = shrink(steps, "bang", failureOf);
  expect(minimal.map(({ chunks }) => [...(chunks[0] ?? [])])).toEqual([[0, 0, 0, 1, 99]]);
});
