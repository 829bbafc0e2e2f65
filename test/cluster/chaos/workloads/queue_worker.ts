// A worker of workers.ts. It logs "received PARTITION/OFFSET TIME" with a Unix time before its fetch was
// sent, and "accepted PARTITION/OFFSET TIME" once an accept is confirmed. The job "crash" kills it.

import { writeSync } from "node:fs";
import { Client, type PartitionId } from "../../../../src/client/client.ts";

const [group = "", ...bootstrap] = process.argv.slice(2);
const client = new Client({ bootstrap, retryMs: 120_000 });
const log = (event: string, job: PartitionId & { offset: number }, time: number) =>
  writeSync(1, `${event} ${job.partition}/${job.offset} ${time}\n`);
const fetchedAfter = new Map<string, number>();

await client.workInGroup(
  group,
  [group],
  (job) => {
    if (Buffer.from(job.value ?? []).toString() === "crash") process.kill(process.pid, "SIGKILL");
    log("received", job, fetchedAfter.get(`${job.partition}/${job.offset}`) ?? Infinity);
  },
  {
    onRetry() {},
    onError() {},
    onFetched: ({ partition, offset }, sentAt) =>
      fetchedAfter.set(`${partition}/${offset}`, Date.now() - (performance.now() - sentAt) - 1),
    onConfirmed: (job) => log("accepted", job, Date.now()),
  },
);
