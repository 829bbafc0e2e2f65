// A receive on a session whose leader is a stub.

import { expect, mock, spyOn, test } from "bun:test";
import { until } from "../../../../test/harness/until.ts";
import * as arrays from "../../../base/arrays.ts";
import { Budget } from "../../../limits/budget.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId } from "../../../base/ids.ts";
import { AcknowledgeType, putBackType } from "../../../contracts/log/share.ts";
import { executeTask, type PageTask } from "../../../server/validation/batch_tasks.ts";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import { buildBatch } from "../../../wire/records.ts";
import { Receive } from "./receive.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

const rangeCount = 20;

/** Its leader responds to every share fetch with `partitions`. */
function sessionOf(responses: Budget, partitions: object[], nextSlice: () => Promise<void> | null) {
  const session = {
    owner: "a",
    gateway: {
      budgets: { responses },
      polls: new Set(),
      endOfTurn: Promise.resolve(),
      sliceFor: () => null,
      isDeclared: () => true,
      leaderOf: () => 1,
    },
    nextSlice,
    cutPage: (_topic: unknown, _partition: number, task: PageTask) => executeTask(task, Infinity),
    throttle: { pause() {}, charge() {}, fetchBytesMax: Infinity },
    readBytesMax: Infinity,
    park() {},
    checkAccess() {},
    newestVersion: () => 2,
    call: async () => ({ errorCode: 0 }),
    authorize() {},
    topic: () => ({ id: noTopicId, slots: [0] }),
    requestAt: async () => ({
      errorCode: 0,
      acquisitionLockTimeoutMs: 0,
      isOrdered: false,
      isTracked: false,
      isLimited: false,
      responses: [{ partitions }],
    }),
  };
  return session;
}

test("receive: each further range of a batch waits for a time slice, and stays charged meanwhile", async () => {
  const records = buildBatch(Array(2 * rangeCount).fill({ key: null, value: null, timestamp: 0 }));
  const acquiredRecords = Array.from({ length: rangeCount }, (_, i) => ({
    firstOffset: 2 * i,
    lastOffset: 2 * i,
    deliveryCount: 1,
  }));
  const partitions = [{ partitionIndex: 0, errorCode: 0, records, acquiredRecords }];
  const responses = new Budget(8_000_000);
  const slices: (() => void)[] = [];
  const nextSlice = () => new Promise<void>((resolve) => slices.push(resolve));
  const session = sessionOf(responses, partitions, nextSlice);
  const receive = new Receive(session as never, "g", "t");
  const received = receive.next(rangeCount, 0);
  // The first slice is that of the round.
  for (let count = 1; count <= rangeCount; count += 1) {
    await until(
      "the receive waits",
      () => slices.length >= count || Bun.peek.status(received) !== "pending",
    );
    expect(slices).toHaveLength(count);
    if (count > 1) expect(responses.used).toBeGreaterThan(records.length);
    slices.at(-1)?.();
  }
  expect((await received)?.page.count).toBe(rangeCount);
  receive.stop();
  expect([slices.length, responses.used]).toEqual([rangeCount, 0]);
});

test("receive: the batches between acquired ranges are visited once", async () => {
  const batches = Array.from({ length: 3500 }, (_, baseOffset) =>
    buildBatch([{ key: null, value: null, timestamp: 0 }], { baseOffset }),
  );
  const acquiredRecords = Array.from({ length: 500 }, (_, i) => ({
    firstOffset: 7 * i,
    lastOffset: 7 * i,
    deliveryCount: 2,
  }));
  const records = Buffer.concat(batches);
  const partitions = [{ partitionIndex: 0, errorCode: 0, records, acquiredRecords }];
  const session = sessionOf(new Budget(8_000_000), partitions, () => null);
  const receive = new Receive(session as never, "g", "t");
  using viewOf = spyOn(arrays, "viewOf");
  const received = await receive.next(acquiredRecords.length, 0);
  receive.stop();
  expect(received?.page.count).toBe(acquiredRecords.length);
  expect(viewOf.mock.calls.length).toBeWithin(1, 4 * batches.length);
});

test("receive: a record that exceeds the pool is released, and the one before it is returned", async () => {
  const values = [new Uint8Array(1), new Uint8Array(400_000), new Uint8Array(1)];
  const batches = values.map((value, baseOffset) =>
    buildBatch([{ key: null, value, timestamp: 0 }], { baseOffset }),
  );
  const acquiredRecords = [{ firstOffset: 0, lastOffset: 2, deliveryCount: 1 }];
  const records = Buffer.concat(batches);
  const partitions = [{ partitionIndex: 0, errorCode: 0, records, acquiredRecords }];
  const responses = new Budget(1_000_000);
  const request = mock(async (_api: string, _request: object) => ({ errorCode: 0, responses: [] }));
  const session = { ...sessionOf(responses, partitions, () => null), request };
  const receive = new Receive(session as never, "g", "t");
  const received = await receive.next(3, 0);
  receive.stop();
  expect(received?.page.count).toBe(1);
  // A release counts as a delivery, so the record cannot block its partition forever.
  const acknowledgementBatches = [
    { firstOffset: 1, acknowledgeTypes: [AcknowledgeType.release] },
    { firstOffset: 2, acknowledgeTypes: [putBackType] },
  ];
  expect(request.mock.calls).toMatchObject([
    ["ShareAcknowledge", { topics: [{ partitions: [{ acknowledgementBatches }] }] }],
  ]);
});

test("receive: a group counts as started only after an authorized probe has succeeded", async () => {
  const responses = new Budget(8_000_000);
  let mayReadGroup = false;
  let errorCode = 0;
  let probeCount = 0;
  const session = {
    owner: "a",
    gateway: {
      budgets: { responses },
      polls: new Set(),
      endOfTurn: Promise.resolve(),
      sliceFor: () => null,
      isDeclared: () => true,
      leaderOf: (slot: number) => slot,
    },
    throttle: { pause() {}, charge() {}, fetchBytesMax: Infinity },
    park() {},
    checkAccess() {},
    newestVersion: () => 2,
    call: async () => ({ errorCode: 0 }),
    nextSlice: () => null,
    authorize(_: string, type: string) {
      if (type === "Group" && !mayReadGroup) throw new Error("denied");
    },
    topic: () => ({ id: noTopicId, slots: [0, 1] }),
    async requestAt(_node: number, _api: string, { maxRecords }: { maxRecords: number }) {
      if (maxRecords > 0) throw new Error("acquiring");
      probeCount += 1;
      return { errorCode: 0, responses: [{ partitions: [{ errorCode }] }] };
    },
  };
  const probesUntil = async (message: string): Promise<number> => {
    probeCount = 0;
    const receive = new Receive(session as never, "new", "t");
    expect(await receive.next(1, 0).catch(String)).toContain(message);
    receive.stop();
    return probeCount;
  };
  expect(await probesUntil("denied")).toBe(0);
  [mayReadGroup, errorCode] = [true, ErrorCode.NOT_LEADER_OR_FOLLOWER];
  expect(await probesUntil("acquiring")).toBe(2);
  errorCode = ErrorCode.NONE;
  expect([await probesUntil("acquiring"), await probesUntil("acquiring")]).toEqual([2, 0]);
});

/** Three leaders that always have a record. The first leads ten of twelve partitions. */
function busySessionOf(onAcquire: (leader: number, signal: AbortSignal) => void) {
  const records = buildBatch([{ key: null, value: null, timestamp: 0 }]);
  const acquiredRecords = [{ firstOffset: 0, lastOffset: 0, deliveryCount: 1 }];
  const partitions = [{ partitionIndex: 0, errorCode: 0, records, acquiredRecords }];
  const base = sessionOf(new Budget(8_000_000), partitions, () => null);
  return {
    ...base,
    gateway: {
      ...base.gateway,
      polls: new Set<AbortController>(),
      isDeclared: () => true,
      leaderOf: (slot: number) => Math.max(1, slot - 8),
    },
    topic: () => ({ id: noTopicId, slots: [...Array(12).keys()] }),
    requestAt(leader: number, _api: string, request: { maxRecords: number }, signal: AbortSignal) {
      if (request.maxRecords > 0) onAcquire(leader, signal);
      return base.requestAt();
    },
  };
}

test("receive: the leaders take turns", async () => {
  let order = "";
  const session = busySessionOf((leader) => (order += leader));
  for (let i = 0; i < 8; i += 1) {
    const receive = new Receive(session as never, "turns", "t");
    await receive.next(1, 0);
    receive.stop();
  }
  expect(order).toContain("123123");
});

test("receive: a shutdown does not cancel an acquisition", async () => {
  const session = busySessionOf((_, signal) => {
    for (const poll of session.gateway.polls) poll.abort();
    signal.throwIfAborted();
  });
  expect((await new Receive(session as never, "stopping", "t").next(1, 0))?.page.count).toBe(1);
});
