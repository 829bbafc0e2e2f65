import { expect, test } from "bun:test";
import { AsyncLocalStorage } from "node:async_hooks";
import { runInNewContext } from "node:vm";
import { deadLetterMessageCharsMax } from "../../limits/limits.ts";
import { Attempt, describeCause, HandlerRunner } from "./attempt.ts";
import { ValueCodec } from "../records/values.ts";

test("client: a failure's description follows cause and errors", () => {
  const refused = ["::1", "127.0.0.1"].map((host) => new Error(`connect ECONNREFUSED ${host}`));
  expect(describeCause(new TypeError("fetch failed", { cause: new AggregateError(refused) }))).toBe(
    "TypeError: fetch failed, caused by AggregateError, caused by Error: connect ECONNREFUSED ::1; Error: connect ECONNREFUSED 127.0.0.1",
  );
  const cause = new SyntaxError("bad");
  expect(describeCause(new Error(`no (${cause})`, { cause }))).toBe("Error: no (SyntaxError: bad)");
  const response = { status: 503, headers: { cookie: "secret" } };
  expect(describeCause(new Error("down", { cause: response }))).toBe(
    "Error: down, caused by { status: 503, headers: [Object] }",
  );
});

test("client: a failure's description is bounded, whatever was thrown", () => {
  const cyclic = new Error("a");
  cyclic.cause = new Error("b", { cause: cyclic });
  expect(describeCause(cyclic)).toBe("Error: a, caused by Error: b");
  let deep = new Error("x".repeat(500));
  for (let i = 0; i < 10_000; i += 1) deep = new AggregateError([deep, deep], "y".repeat(500));
  expect(describeCause(deep).length).toBeLessThanOrEqual(deadLetterMessageCharsMax);
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  expect(describeCause(proxy)).toContain("cannot be read");
  expect([undefined, "text", 7].map(describeCause)).toEqual(["undefined", "text", "7"]);
});

test.each([undefined, 1000])(
  "client: each handler and onError start in the worker's async context (timeoutMs %p)",
  async (timeoutMs) => {
    const storage = new AsyncLocalStorage<string>();
    const found: unknown[] = [];
    function enter(): void {
      found.push(storage.getStore());
      storage.enterWith("a job's");
    }
    function handler(): never {
      enter();
      throw new Error("failed");
    }
    const codec = new ValueCodec("", { format: "bytes" });
    const options = { timeoutMs, onError: enter };
    const runner = storage.run(
      "the worker's",
      () => new HandlerRunner("g", codec, handler, options),
    );
    const raw = { offset: 0, timestamp: 0, key: null, value: null, headers: [] };
    const run = (attempt = new Attempt({ topic: "t", partition: 0 }, raw, 1)) =>
      runner.run(attempt)?.catch((reason) => runner.report(runner.errorOf(attempt, reason)));
    await Promise.all([run(), run()]);
    expect(found).toEqual(Array(4).fill("the worker's"));
    expect(storage.getStore()).toBeUndefined();
  },
);

test("client: an attempt waits for a thenable, and needs no promise otherwise", async () => {
  const raw = { offset: 0, timestamp: 0, key: null, value: null, headers: [] };
  const codec = new ValueCodec("", { format: "bytes" });
  const run = (result: unknown) =>
    new HandlerRunner("g", codec, () => result, {}).run(
      new Attempt({ topic: "t", partition: 0 }, raw, 1),
    );
  expect([undefined, null, 7, {}].map(run)).toEqual([null, null, null, null]);
  // Like a query builder's result, a promise of another realm is no instance of Promise.
  const query: unknown = runInNewContext('Promise.reject("no table")');
  expect(query).not.toBeInstanceOf(Promise);
  expect(await run(query)?.catch(String)).toBe("no table");
});
