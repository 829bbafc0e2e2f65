// The copies that a redrive appends, and the errors that outlast a leader (ADRs 437 and 438).

import { expect, test } from "bun:test";
import { noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { JobHeader } from "../../../src/contracts/log/jobs.ts";
import {
  AcknowledgeType,
  DeadLetterHeader,
  QueueConfig,
} from "../../../src/contracts/log/share.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { textHeader } from "../../../src/wire/delayed_records.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { buildRedrivenBatch, redriveHeadersOf } from "../../../src/wire/redriven_jobs.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { fetchRequest, record } from "./data_requests.ts";
import { describeJobs, lookUp, lowerLevel, send, startTracked, textOf } from "./job_requests.ts";
import { dropStates } from "./queue_fault_fixture.ts";
import {
  ask,
  configure,
  coordinatorOf,
  enqueue,
  enqueueUnchecked,
  progressOf,
  Worker,
} from "./share_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

const { NONE } = ErrorCode;
const untracked = { [QueueConfig.tracksJobs]: "false", [QueueConfig.backoffMs]: "0" };
const kinds = [
  ["plain", untracked],
  ["ordered", { ...untracked, [QueueConfig.order]: "key" }],
  ["tracked", { [QueueConfig.backoffMs]: "0" }],
] as const;

function copyOf(group: string, source: number | null = null, id?: string) {
  const own = id === undefined ? [] : [textHeader(JobHeader.id, id)];
  return {
    ...record("job", undefined, null),
    headers: [...own, ...redriveHeadersOf(group, source)],
  };
}

function redrive(cluster: ScriptedCluster, source: number, id: string): void {
  enqueue(cluster, buildRedrivenBatch(copyOf("g", source, id), {}));
}

function compress(batch: Uint8Array): Uint8Array {
  const records = Bun.gzipSync(new Uint8Array(batch.subarray(batchHeaderBytes)));
  return replaceRecords(batch, records, Codec.gzip);
}

/** Gives each job the outcome that `typeOf` selects, and returns their offsets. */
function drain(
  cluster: ScriptedCluster,
  typeOf: (offset: number) => "accept" | "reject" = () => "accept",
) {
  const worker = new Worker(cluster, "drain");
  const offsets: number[] = [];
  for (let emptyCount = 0; emptyCount < 4;) {
    const offset = Number.parseInt(worker.take(1) ?? "", 10);
    cluster.tick(50, 50);
    if (Number.isNaN(offset)) emptyCount += 1;
    else {
      offsets.push(offset);
      expect(worker.settle(offset, offset, typeOf(offset))).toBe(NONE);
    }
  }
  return offsets;
}

function fail(cluster: ScriptedCluster, type: "release" | "reject", failure: string): void {
  const worker = new Worker(cluster, failure);
  const offset = Number.parseInt(worker.take(1) ?? "", 10);
  const acknowledgeTypes = [AcknowledgeType[type]];
  const topics = worker.topics([
    { firstOffset: offset, lastOffset: offset, acknowledgeTypes, failure },
  ]);
  worker.await(worker.start("ShareAcknowledge", { topics }));
}

function reload(cluster: ScriptedCluster): void {
  cluster.tick(100, 50);
  dropStates(leaderOf(cluster, "t"));
  cluster.tick(50, 50);
}

test.each(kinds)("redrive: a queue passes over the copies for other queues (%s)", (_, configs) => {
  const cluster = startTracked(configs);
  const marked = (group: string) => buildRedrivenBatch(copyOf(group), {});
  enqueue(cluster, marked("other"));
  enqueue(cluster, marked("g"));
  enqueueUnchecked(cluster, compress(marked("other")));
  enqueueUnchecked(cluster, compress(marked("g")));
  // A worker has passed the headers on.
  enqueue(cluster, buildBatch([copyOf("other")]));
  enqueue(cluster, marked("other"));
  expect(drain(cluster)).toEqual([1, 3, 4]);
  expect(progressOf(cluster)).toMatchObject({ lag: 0, deleted: 0 });
});

test("redrive: a copy replaces the outcome of its own job, and of no newer one", () => {
  const cluster = startTracked();
  const offsets = () => lookUp(cluster, "a", "b", "c").map(({ offset }) => offset);
  send(cluster, { id: "a" }, { id: "b" }, { id: "b" }, { id: "c" }, { id: "c" });
  drain(cluster, (offset) => (offset === 2 ? "accept" : "reject"));
  redrive(cluster, 0, "a");
  redrive(cluster, 1, "b");
  redrive(cluster, 4, "c");
  redrive(cluster, 3, "c");
  reload(cluster);
  expect([drain(cluster).sort((a, b) => a - b), offsets()]).toEqual([
    [5, 6, 7, 8],
    [5, 2, 7],
  ]);

  // A reset runs each job, and then its copy.
  const worker = new Worker(cluster, "drain");
  worker.node.disconnect(worker.connection);
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset: 0 }] }];
  ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId: "g", topics });
  cluster.tick(100, 50);
  expect([drain(cluster).length, offsets()]).toEqual([9, [5, 2, 7]]);
});

test.each([false, true])(
  "redrive: of two dead jobs of an ID, the newer gives its outcome (load: %p)",
  (loads) => {
    const cluster = startTracked();
    send(cluster, { id: "a" }, { id: "a" });
    drain(cluster, () => "reject");
    redrive(cluster, 0, "a");
    redrive(cluster, 1, "a");
    if (loads) reload(cluster);
    expect(drain(cluster)).toEqual([2, 3]);
    expect(lookUp(cluster, "a")).toMatchObject([{ offset: 3 }]);
  },
);

test.each(kinds)("errors: a due job keeps its error through a load (%s)", (_, configs) => {
  const cluster = startTracked(configs);
  send(cluster, {});
  fail(cluster, "release", "first");
  fail(cluster, "release", "second");
  const errors = () => describeJobs(cluster).jobs.map(({ error }) => error);
  expect(errors()).toEqual(["second"]);
  reload(cluster);
  expect(errors()).toEqual(["second"]);
});

function letterErrorAfterLoad(cluster: ScriptedCluster): string | null | undefined {
  configure(cluster, { "max.message.bytes": "70" }, 2, "dlq.g");
  send(cluster, {});
  fail(cluster, "reject", "unknown codec");
  for (let i = 0; i < 2; i += 1) {
    reload(cluster);
    describeJobs(cluster);
  }
  configure(cluster, { "max.message.bytes": "100000" }, 2, "dlq.g");
  cluster.tick(2000, 100);
  const request = fetchRequest(0, { name: "dlq.g" });
  const { responses } = begin(leaderOf(cluster, "dlq.g"), "Fetch", 12, request)();
  const [letter] = readBatch(responses[0]?.partitions[0]?.records ?? noBytes) as StoredRecord[];
  return textOf(letter?.headers.find(({ key }) => key === DeadLetterHeader.message)?.value);
}

test.each(kinds)("errors: a dead letter keeps its error through a load (%s)", (_, configs) => {
  expect(letterErrorAfterLoad(startTracked(configs))).toBe("unknown codec");
});

test("errors: they are not stored below feature level 11", () => {
  const cluster = startTracked(untracked);
  lowerLevel(cluster);
  expect(letterErrorAfterLoad(cluster)).toBe("The consumer rejected the record.");
});

test("dead jobs: a node without its API layer tells the caller to retry", () => {
  const request = { groupId: "g", topic: "t", id: null, key: Uint8Array.of(1) };
  const { errorCode } = ask(startTracked().node(1), "DescribeDeadJobs", request);
  expect(errorCode).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
});
