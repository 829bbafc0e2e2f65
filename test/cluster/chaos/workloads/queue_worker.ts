// A worker of workers.ts. It logs "received PARTITION/OFFSET TIME" with a Unix time before its fetch was
// sent, and "accepted PARTITION/OFFSET TIME" once an accept is confirmed. The job "crash" kills it.

import { writeSync } from "node:fs";
import { Client } from "../../../../src/client/client.ts";

const [group = "", ...bootstrap] = process.argv.slice(2);
const client = new Client({ bootstrap, retryMs: 120_000 });
const startedAt = Date.now();
/** By partition: when its last job was handled, and a time before its last fetch. */
const [handledAt, fetchedAfter] = [new Map<number, number>(), new Map<number, number>()];
const consumer = client.shareConsumer(group, [group], {
  maxRecords: 50,
  onRetry() {},
  onAcknowledgment({ partition, offsets, error }) {
    fetchedAfter.set(partition, handledAt.get(partition) ?? startedAt);
    const now = Date.now();
    if (error === null)
      writeSync(1, offsets.map((offset) => `accepted ${partition}/${offset} ${now}\n`).join(""));
  },
});
for await (const { partition, offset, value } of consumer) {
  if (Buffer.from(value ?? []).toString() === "crash") process.kill(process.pid, "SIGKILL");
  writeSync(1, `received ${partition}/${offset} ${fetchedAfter.get(partition) ?? startedAt}\n`);
  handledAt.set(partition, Date.now());
}
