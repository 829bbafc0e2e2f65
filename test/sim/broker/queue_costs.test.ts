// The requests, reads and bytes that queues need with many idle workers, slow jobs and outages.

import { expect, spyOn, test } from "bun:test";
import { gzipSync } from "node:zlib";
import { Random } from "../../../src/base/random.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import {
  AcknowledgeType,
  QueueConfig,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import { batchCodec, batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { record } from "./data_requests.ts";
import {
  acquiredIn,
  configure,
  declare,
  declareWith,
  enqueue,
  enqueueUnchecked,
  keyIn,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";

const { accept, release } = AcknowledgeType;
const sessionless = { shareSessionEpoch: ShareSessionEpoch.sessionless };

function rangesIn(response: ReturnType<Worker["fetch"]>) {
  return response.responses[0]?.partitions[0]?.acquiredRecords ?? [];
}

function countReads(cluster: ScriptedCluster): () => number {
  const reads = spyOn(cluster.node(1).node.broker.partitions.reads, "readOne");
  return () => reads.mock.calls.length;
}

test.each(["none", "key"])(
  "queue costs: one job wakes one of the probes that wait on 40 partitions (order %s)",
  (order) => {
    const cluster = startQueue({});
    const groupConfigs = [{ name: QueueConfig.order, value: order }];
    declare(cluster, { partitions: 40, groupConfigs });
    const all = Array.from({ length: 40 }, (_, i) => i);
    const workers = Array.from({ length: 20 }, (_, i) => new Worker(cluster, `${i}`));
    const probe = (worker: Worker, maxWaitMs: number) =>
      worker.startFetch({
        ...sessionless,
        maxRecords: 0,
        maxWaitMs,
        topics: worker.topics([], all),
      });
    const first = new Worker(cluster, "first");
    first.await(probe(first, 0));
    const polls = workers.map((worker) => probe(worker, 20_000));
    const wokenAfter = (ms: number): number => {
      cluster.tick(ms, 10);
      return polls.filter((poll) => poll() !== undefined).length;
    };
    enqueue(cluster, buildBatch([record("job", undefined, null)]));
    // The first probe's client has gone, so the job wakes another.
    expect([wokenAfter(40), wokenAfter(100)]).toEqual([1, 2]);
    expect([first.take(), wokenAfter(500)]).toEqual(["0-0", 2]);
  },
);

test("queue costs: a retry wakes one probe, however many finished jobs follow it", () => {
  const cluster = startQueue({});
  declareWith(cluster, { [QueueConfig.backoffMs]: "0" });
  enqueue(cluster, 100);
  const worker = new Worker(cluster, "a");
  expect([worker.take(), worker.settle(1, 99)]).toEqual(["0-99", 0]);
  const polls = Array.from({ length: 10 }, (_, i) =>
    new Worker(cluster, `${i}`).startFetch({ ...sessionless, maxRecords: 0, maxWaitMs: 20_000 }),
  );
  worker.settle(0, 0, "release");
  expect(polls.filter((poll) => poll() !== undefined)).toHaveLength(1);
});

test("queue costs: a fetch that takes one of two promised jobs leaves the other promised", () => {
  const cluster = startQueue();
  const polls = Array.from({ length: 5 }, (_, i) =>
    new Worker(cluster, `${i}`).startFetch({ ...sessionless, maxRecords: 0, maxWaitMs: 20_000 }),
  );
  enqueue(cluster, 2);
  expect(new Worker(cluster, "a").take(1)).toBe("0-0");
  expect(polls.filter((poll) => poll() !== undefined)).toHaveLength(2);
});

test("queue costs: after ordinary failures, only a group that was not declared needs a fetch for each last attempt", () => {
  const cluster = startQueue({});
  declareWith(cluster, { [QueueConfig.backoffMs]: "0" });
  configure(cluster, { [QueueConfig.offsetReset]: "earliest" }, 32, "plain");
  enqueue(cluster, 16);
  const fetchCounts = ["g", "plain"].map((group) => {
    const worker = new Worker(cluster, "a", 0, group);
    let count = 0;
    for (let ranges; (ranges = rangesIn(worker.fetch())).length > 0; count += 1)
      for (const { firstOffset, lastOffset } of ranges)
        worker.settle(firstOffset, lastOffset, "release");
    return count;
  });
  expect(fetchCounts).toEqual([5, 21]);
});

function startCompressed() {
  const cluster = startQueue({});
  declare(cluster);
  const random = new Random([1, 2, 3, 4], 0);
  const text = () => Array.from({ length: 100 }, () => random.below(1e9).toString(36)).join("");
  const plain = buildBatch(Array.from({ length: 2000 }, (_, i) => record(`${i} ${text()}`)));
  const batch = replaceRecords(plain, gzipSync(plain.subarray(batchHeaderBytes)), Codec.gzip);
  enqueueUnchecked(cluster, batch);
  const worker = new Worker(cluster, "a");
  const fetch = (maxRecords: number) => {
    const response = worker.fetch({ maxRecords });
    return {
      ranges: acquiredIn(response),
      records: response.responses[0]?.partitions[0]?.records ?? new Uint8Array(0),
    };
  };
  return { cluster, batch, worker, fetch };
}

test("queue costs: a worker gets only its own jobs of a compressed batch, which is expanded once in parts", () => {
  const { cluster, batch, worker, fetch } = startCompressed();
  const expansions = spyOn(cluster.node(1), "readPage");
  for (let offset = 0; offset < 3; offset += 1) {
    const { ranges, records } = fetch(1);
    expect([ranges, readBatch(records)]).toMatchObject([`${offset}-${offset}`, [{ offset }]]);
    expect(records.length).toBeLessThan(800);
  }
  worker.settle(0, 2);
  let next = 3;
  let bytes = 0;
  while (next < 2000) {
    const { ranges = "", records } = fetch(100);
    const [first = 0, last = 0] = ranges.split("-").map(Number);
    expect([first, worker.settle(first, last)]).toEqual([next, 0]);
    expect(readBatch(records)).toHaveLength(last + 1 - first);
    [next, bytes] = [last + 1, bytes + records.length];
  }
  expect([expansions.mock.calls.length, bytes < 2 * batch.length]).toEqual([2, true]);
});

test("queue costs: a compressed batch is sent as it is to a fetch of most of it, and when the cache has no room", () => {
  const { cluster, fetch } = startCompressed();
  expect([batchCodec(fetch(1000).records), batchCodec(fetch(1).records)]).toEqual([
    Codec.gzip,
    Codec.none,
  ]);
  cluster.node(1).node.broker.budgets.state.capacity = 4_000_000;
  configure(cluster, { [QueueConfig.offsetReset]: "earliest" }, 32, "other");
  expect(new Worker(cluster, "b", 0, "other").take(1)).toBe("0-0");
  const { ranges, records } = fetch(1);
  expect([ranges, batchCodec(records)]).toEqual(["1001-1001", Codec.gzip]);
});

/** An ordered queue with a batch for each list of keys. Returns a worker that fails the jobs below `failedEnd` once. */
function startOutage(
  batches: readonly (readonly string[])[],
  failedEnd: number,
  delayMsOf: (offset: number) => number,
) {
  const cluster = startQueue({});
  declareWith(cluster, { [QueueConfig.order]: "key" });
  const value = "x".repeat(2000);
  for (const keys of batches)
    enqueue(cluster, buildBatch(keys.map((key) => record(value, undefined, keyIn(0, key)))));
  const worker = new Worker(cluster, "a");
  const drain = (): void => {
    for (let ranges = rangesIn(worker.fetch()); ranges.length > 0;) {
      const outcomes = ranges.flatMap(({ firstOffset: first, lastOffset: last, deliveryCount }) =>
        Array.from({ length: last + 1 - first }, (_, i) => {
          const type = first + i < failedEnd && deliveryCount === 1 ? release : accept;
          return {
            firstOffset: first + i,
            lastOffset: first + i,
            acknowledgeTypes: [type],
            delayMs: delayMsOf(first + i),
          };
        }),
      );
      ranges = rangesIn(worker.fetch({ topics: worker.topics(outcomes) }));
    }
  };
  drain();
  return { cluster, drain };
}

test("queue costs: keys that recover one after another share one pass over their backlog", () => {
  const keys = Array.from({ length: 100 }, (_, i) => `key ${i}`);
  const batchCount = 10;
  const { cluster, drain } = startOutage(
    Array(batchCount).fill(keys),
    keys.length,
    (i) => 3000 + 50 * i,
  );
  const readCount = countReads(cluster);
  for (let ms = 0; ms < 8500; ms += 50) {
    cluster.tick(50, 50);
    drain();
  }
  expect(progressOf(cluster)).toMatchObject({ lag: 0, dead: 0 });
  expect(readCount()).toBeWithin(1, 2 * batchCount);
});

test("queue costs: a key that recovers reads only the batches that have its jobs", () => {
  const others = (name: string) => Array.from({ length: 150 }, (_, i) => `${name} ${i}`);
  const batches = Array.from({ length: 13 }, (_, i) => (i % 6 === 0 ? ["stuck"] : others(`${i}`)));
  const { cluster, drain } = startOutage(batches, 1, () => 60_000);
  const readCount = countReads(cluster);
  cluster.tick(61_000, 1000);
  drain();
  expect([progressOf(cluster)?.lag, readCount()]).toEqual([0, 3]);
});
