// A worker process of jobs.ts. It takes CONCURRENCY BOOTSTRAP..., and logs "start|done|fail|lost NUMBER TIME"
// around each job. A job's result is its number. SIGTERM stops the process.

import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../../../src/client/client.ts";

export interface Report {
  /** Each send has its own, also a duplicate. */
  readonly number: number;
  readonly ms: number;
  readonly failsOnce: boolean;
}

const [concurrency, ...bootstrap] = process.argv.slice(2);
const client = new Client({ bootstrap });
process.once("SIGTERM", () => void client.close());
const result = {
  "~standard": { version: 1, vendor: "chaos", validate: (value: unknown) => ({ value }) },
} as const;

writeSync(1, "ready\n");
await client.queue("jobs", { result }).work(
  async ({ value, attempt, signal, progress }) => {
    const { number, ms, failsOnce } = value as Report;
    const log = (event: string) => writeSync(1, `${event} ${number} ${Date.now()}\n`);
    log("start");
    progress({ number });
    await sleep(ms, undefined, { signal }).catch((error: unknown) => {
      log("lost");
      throw error;
    });
    const hasFailed = failsOnce && attempt === 1;
    log(hasFailed ? "fail" : "done");
    if (hasFailed) throw new Error("the renderer is busy");
    return number;
  },
  { concurrency: Number(concurrency), onError() {}, onRetry() {} },
);
