import { expect, jest, spyOn, test } from "bun:test";
import { run, type Steps } from "../../../base/steps.ts";
import * as stores from "../../../object_store/object_store.ts";
import { RetryingBucket } from "./retrying_bucket.ts";

const timeoutMs = 10_000;
const mebibytes = (count: number) => ({ length: count * 2 ** 20 }) as Uint8Array;

/** A bucket on a simulated clock, whose transfers make progress only when the test says so. */
function stalledBucket() {
  const attempts: { signal: AbortSignal; onProgress: () => void; finish: () => void }[] = [];
  const requests: Promise<unknown>[] = [];
  let isStalled = true;
  const transfer = async (signal: AbortSignal, onProgress: () => void): Promise<void> => {
    if (isStalled)
      await new Promise<void>((finish) => attempts.push({ signal, onProgress, finish }));
  };
  const store = {
    put: (_key: string, _bytes: Uint8Array, ...rest: [AbortSignal, () => void]) =>
      transfer(...rest),
    get: (_key: string, start: number, end: number, ...rest: [AbortSignal, () => void]) =>
      transfer(...rest).then(() => ({ length: end - start })),
  };
  const spy = spyOn(stores, "openStore").mockResolvedValue(store as unknown as stores.ObjectStore);
  jest.useFakeTimers();
  const settle = async (): Promise<void> => {
    for (let turn = 0; turn < 20; turn += 1) await Promise.resolve();
  };
  return {
    bucket: new RetryingBucket({ url: "s3://tier", endpoint: null, region: null }, timeoutMs),
    attempts,
    async start(steps: Steps<unknown>): Promise<void> {
      requests.push(new Promise((done) => run(steps, done)));
      await settle();
    },
    /** Returns how many attempts have timed out by then. */
    async advance(ms: number): Promise<number> {
      await settle();
      jest.advanceTimersByTime(ms);
      return attempts.filter(({ signal }) => signal.aborted).length;
    },
    /** A request that is left to its retries would fail half a minute later, in another test. */
    async [Symbol.asyncDispose](): Promise<void> {
      isStalled = false;
      for (const { finish } of attempts) finish();
      await settle();
      jest.runAllTimers();
      jest.useRealTimers();
      spy.mockRestore();
      await Promise.all(requests);
    },
  };
}

test("retrying bucket: an upload times out only without progress", async () => {
  await using link = stalledBucket();
  await link.start(link.bucket.put("key", mebibytes(1)));
  for (let part = 0; part < 100; part += 1) {
    expect(await link.advance(timeoutMs - 1)).toBe(0);
    link.attempts[0]?.onProgress();
  }
  expect(await link.advance(timeoutMs + 1)).toBe(1);
});

test("retrying bucket: reads that have a response share the link, and others time out", async () => {
  await using link = stalledBucket();
  for (let count = 0; count < 10; count += 1) await link.start(link.bucket.get("key", 0, 2 ** 21));
  const responded = link.attempts.slice(1);
  for (const { onProgress } of responded) onProgress();
  expect(await link.advance(timeoutMs + 1)).toBe(1);
  await link.advance(2 * timeoutMs - 2);
  expect(responded.some(({ signal }) => signal.aborted)).toBe(false);
  await link.advance(2);
  expect(responded.every(({ signal }) => signal.aborted)).toBe(true);
});

test("retrying bucket: an upload waits for what the sockets of the others have buffered", async () => {
  await using link = stalledBucket();
  for (let count = 0; count < 10; count += 1)
    await link.start(link.bucket.put("key", mebibytes(6)));
  for (const { finish } of link.attempts.slice(1)) finish();
  expect(await link.advance(8 * timeoutMs - 1)).toBe(0);
  expect(await link.advance(2)).toBe(1);
});
