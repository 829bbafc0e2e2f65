// A worker process of slow_handlers.ts. It takes BOOTSTRAP..., and logs "start|done ROLE PARTITION OFFSET TIME"
// around each run of a handler. SIGTERM stops it, after which it must exit by itself.

import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Received } from "../../../../src/client/client.ts";

export interface Task {
  readonly ms: number;
  /** How many attempts throw. */
  readonly failures: number;
}

const client = new Client({ bootstrap: process.argv.slice(2) });
process.once("SIGTERM", () => void client.close());

// The handler ignores its signal, so that a lost lock shows as a second success.
const handlerOf =
  (role: string) =>
  async ({ partition, offset, value, attempt }: Received<Task>) => {
    const log = (event: string) =>
      writeSync(1, `${event} ${role} ${partition} ${offset} ${Date.now()}\n`);
    log("start");
    if (value.ms > 0) await sleep(value.ms);
    if (attempt <= value.failures) throw new Error(`attempt ${attempt} of offset ${offset}`);
    log("done");
  };

const options = { concurrency: 4, onError() {}, onRetry() {} };
const retries = { attempts: 3, backoffMs: 20, deadLetterTopic: "dlq.group" };
writeSync(1, "ready\n");
await Promise.all([
  client.queue<Task>("queue").work(handlerOf("queue"), options),
  client.topic<Task>("group").consume("group", handlerOf("group"), { ...options, ...retries }),
]);
