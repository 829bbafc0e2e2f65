// A worker process of slow_handlers.ts ("steady") or crashing_handlers.ts ("fragile"). It takes that word
// and BOOTSTRAP..., and logs "start|done|fail ROLE PARTITION OFFSET TIME" around each run of a handler.
// SIGTERM stops it, after which it must exit by itself.

import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type PartitionId, type Received } from "../../../../src/client/client.ts";

export interface Task {
  readonly ms: number;
  /** How many attempts throw. */
  readonly failures: number;
  readonly kills?: boolean;
}

const [kind, ...bootstrap] = process.argv.slice(2);
const client = new Client({ bootstrap });
process.once("SIGTERM", () => void client.close());

// The handler ignores its signal, so that a lost lock shows as a second success.
const handlerOf =
  (role: string) =>
  async ({ partition, offset, value, attempt }: Received<Task>) => {
    const log = (event: string) =>
      writeSync(1, `${event} ${role} ${partition} ${offset} ${Date.now()}\n`);
    log("start");
    if (value.ms > 0) await sleep(value.ms);
    const fails = value.kills === true || attempt <= value.failures;
    log(fails ? "fail" : "done");
    if (value.kills) {
      writeSync(1, `killed ${Date.now()}\n`);
      process.kill(process.pid, "SIGKILL");
    }
    if (fails) throw new Error(`attempt ${attempt} of offset ${offset}`);
  };

const options = { concurrency: 4, onError() {}, onRetry() {} };
const retries = { attempts: 3, backoffMs: 20 };
const logEach = (event: string) => (partitions: readonly PartitionId[]) => {
  for (const { partition } of partitions) writeSync(1, `${event} ${partition} ${Date.now()}\n`);
};
const consume = (role: string) =>
  client.topic<Task>(role).consume(role, handlerOf(role), {
    ...options,
    ...retries,
    deadLetterTopic: `dlq.${role}`,
    onAssigned: logEach("assigned"),
    onRevoked: logEach("revoked"),
  });
writeSync(1, "ready\n");
if (kind === "fragile") await consume("fragile");
else
  await Promise.all([
    client.queue<Task>("queue").work(handlerOf("queue"), options),
    consume("group"),
  ]);
