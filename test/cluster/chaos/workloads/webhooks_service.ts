// A worker process of webhooks.ts. It takes BOOTSTRAP..., and logs "start|done|fail|lost CUSTOMER NUMBER
// TIME" around each call of a customer's server. SIGUSR2 brings the dead customers back, and SIGTERM
// stops the process.

import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../../../src/client/client.ts";

export interface Event {
  /** Counts the customer's events from 0. */
  readonly number: number;
  readonly ms: number;
  readonly fails: "never" | "once" | "while-dead";
}

const client = new Client({ bootstrap: process.argv.slice(2) });
let areDeadBack = false;
process.once("SIGTERM", () => void client.close());
process.on("SIGUSR2", () => (areDeadBack = true));

writeSync(1, "ready\n");
await client.queue<Event>("webhooks").work(
  async ({ key, value: { number, ms, fails }, attempt, signal }) => {
    const log = (event: string) => writeSync(1, `${event} ${key} ${number} ${Date.now()}\n`);
    log("start");
    await sleep(ms, undefined, { signal }).catch((error: unknown) => {
      log("lost");
      throw error;
    });
    const hasFailed = fails === "once" ? attempt === 1 : fails === "while-dead" && !areDeadBack;
    log(hasFailed ? "fail" : "done");
    if (hasFailed) throw new Error("the customer's server returned 503");
  },
  { concurrency: 50, onError() {}, onRetry() {} },
);
