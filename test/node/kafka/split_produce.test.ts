// A Produce request that a node cannot hold gets the same result as on a node that can (ADR 157).

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId, partitionIndex } from "../../../src/base/ids.ts";
import { largestBatchOf } from "../../../src/limits/memory_plan.ts";
import { apis } from "../../../src/wire/apis.ts";
import { decodeResponse } from "../../../src/wire/codec.ts";
import { decodeResponseHeader, encodeRequestFrame } from "../../../src/wire/frame.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { InProcessNode, MemorySocket } from "../../fuzz/in_process_node.ts";

/** Holds requests of up to 400 kB. */
const small = { pools: { requests: 800_000, responses: 800_000 } };
const batchBytesMax = largestBatchOf(small);
const partitionCount = 12;

/** The value sizes of each topic's partitions. Null stands for no batch. */
type Shape = Readonly<Record<string, readonly (number | null)[]>>;
const wide: Shape = { a: Array<number>(partitionCount).fill(90_000) };

function start(): InProcessNode {
  const node = new InProcessNode({ "message.max.bytes": String(batchBytesMax) });
  for (const name of ["a", "b"]) node.createTopic(name, partitionCount);
  return node;
}

function encode(node: InProcessNode, shape: Shape, { version = 9, acks = -1, sequence = -1 } = {}) {
  const producer = sequence < 0 ? {} : { producerId: 7, producerEpoch: 0, baseSequence: sequence };
  const topics = Object.entries(shape).map(([name, sizes]) => ({
    name,
    topicId: node.host.node.broker.image.topicByName(name)?.id ?? noTopicId,
    partitions: sizes.map((size, index) => {
      const record = { key: null, value: new Uint8Array(size ?? 0).fill(index), timestamp: 1 };
      const records = size === null ? null : buildBatch([record], producer);
      return { index: partitionIndex(index), records };
    }),
  }));
  const writer = new Writer();
  const request = {
    transactionalId: null,
    conditions: [],
    trackedJobs: [],
    acks,
    timeoutMs: 1000,
    topics,
  };
  encodeRequestFrame(apis.Produce, version, sequence, "wide", writer, request);
  return writer.written().slice();
}

function connect(node: InProcessNode, memory?: typeof small) {
  const peer = new MemorySocket();
  const connection = node.connect(peer, memory);
  const send = (bytes: Uint8Array, chunkBytes = 70_000): void => {
    for (let at = 0; at < bytes.length; at += chunkBytes) {
      if (peer.paused) node.runUntilIdle();
      node.receive(connection, bytes.subarray(at, at + chunkBytes));
    }
    node.runUntilIdle();
  };
  const responses = (version = 9): ProduceResponse[] => {
    const bytes = Buffer.from(peer.take());
    const all: ProduceResponse[] = [];
    for (let at = 0, end = 0; at < bytes.length; at = end) {
      end = at + 4 + bytes.readInt32BE(at);
      const header = decodeResponseHeader(apis.Produce, version, bytes, at + 4, end);
      const response = isRejected(header)
        ? header
        : decodeResponse(apis.Produce, version, bytes, header.bodyStart, end);
      if (isRejected(response)) throw new Error(`the response is malformed: ${response.reason}`);
      all.push(response);
    }
    return all;
  };
  return { peer, connection, send, responses };
}

const resultsOf = ({ topics }: ProduceResponse) => topics.flatMap(({ partitions }) => partitions);
const offsetsOf = (response: ProduceResponse) =>
  resultsOf(response).map((each) => +each.baseOffset);
const each = (value: number) => Array<number>(partitionCount).fill(value);

test("split produce: the response is that of the whole request, in every version", async () => {
  const whole = start();
  const split = start();
  const size = fc.oneof(fc.nat(200), fc.nat(batchBytesMax), fc.constantFrom(null, 500_000));
  const sizes = fc.array(size, { maxLength: partitionCount + 1, size: "max" });
  const [first, last] = apis.Produce.versions;
  for (let version = first; version <= last; version += 1)
    await fc.assert(
      fc.property(
        sizes,
        sizes,
        fc.integer({ min: 999, max: 900_000 }),
        (b, unknown, chunkBytes) => {
          const run = (node: InProcessNode, memory?: typeof small): ProduceResponse[] => {
            const client = connect(node, memory);
            const request = encode(node, { b, unknown, ...wide }, { version });
            client.send(
              Buffer.concat([request, encode(node, { a: [1] }, { version })]),
              chunkBytes,
            );
            return client.responses(version);
          };
          const expected = run(whole);
          expect(expected).toHaveLength(2);
          expect(run(split, small)).toEqual(expected);
          expect(split.host.budgets.requests.used).toBe(0);
        },
      ),
      { numRuns: 1, endOnFailure: true },
    );
}, 60_000);

test("split produce: a new idempotent producer with five requests in flight keeps its order", () => {
  const node = start();
  const client = connect(node, small);
  const sequences = [0, 1, 2, 3, 4];
  client.send(Buffer.concat(sequences.map((sequence) => encode(node, wide, { sequence }))));
  expect(client.responses().map(offsetsOf)).toEqual(sequences.map(each));
});

test("split produce: a request that broke off frees its memory, and its retry is stored once", () => {
  const node = start();
  const request = encode(node, wide, { sequence: 0 });
  const broken = connect(node, small);
  broken.send(request.subarray(0, request.length / 2));
  node.disconnect(broken.connection);
  expect([broken.responses(), node.host.budgets.requests.used]).toEqual([[], 0]);
  const client = connect(node, small);
  client.send(Buffer.concat([request, encode(node, wide, { sequence: 1 })]));
  expect(client.responses().map(offsetsOf)).toEqual([each(0), each(1)]);
});

test("split produce: many clients finish within a pool that holds less than one request", () => {
  const node = start();
  const { requests, state } = node.host.budgets;
  [requests.capacity, state.capacity] = [small.pools.requests, 0];
  const request = encode(node, wide);
  const clients = Array.from({ length: 10 }, () => ({ ...connect(node, small), at: 0 }));
  let peak = 0;
  for (let turn = 0; turn < 1000; turn += 1) {
    for (const client of clients) {
      client.connection.resume();
      if (client.peer.paused || client.at >= request.length) continue;
      node.receive(client.connection, request.subarray(client.at, (client.at += 16_000)));
      peak = Math.max(peak, requests.used);
    }
    node.runUntilIdle();
  }
  const results = clients.flatMap((client) => client.responses().flatMap(resultsOf));
  expect(results.filter(({ errorCode }) => errorCode === ErrorCode.NONE)).toHaveLength(120);
  expect(peak).toBeLessThan(1.5 * requests.capacity);
}, 60_000);

test("split produce: with acks=0 all batches are stored, and an error closes the connection", () => {
  const node = start();
  const client = connect(node, small);
  client.send(Buffer.concat([encode(node, wide, { acks: 0 }), encode(node, wide)]));
  expect(client.responses().map(offsetsOf)).toEqual([each(1)]);
  client.send(encode(node, { a: [500_000] }, { acks: 0 }));
  expect([...node.rejections.keys()]).toEqual(["produce with acks=0 failed"]);
});

test("split produce: with acks=0 an error in the first piece discards no other batch", () => {
  const node = start();
  connect(node, small).send(encode(node, { missing: [90_000], ...wide }, { acks: 0 }));
  expect([...node.rejections.keys()]).toEqual(["produce with acks=0 failed"]);
  const client = connect(node, small);
  client.send(encode(node, wide));
  expect(client.responses().map(offsetsOf)).toEqual([each(1)]);
});

test("split produce: neither a shutdown nor a quota interrupts a request that has started", () => {
  const node = start();
  const { connection, send, responses } = connect(node, small);
  const request = encode(node, wide);
  send(request.subarray(0, 500_000));
  connection.finish();
  connection.throttle.mute(60_000);
  expect(connection.hasPendingWork).toBe(true);
  send(Buffer.concat([request.subarray(500_000), request]));
  connection.throttle.cancel();
  expect([responses().map(offsetsOf), connection.hasPendingWork]).toEqual([[each(0)], false]);
});

test.each([
  ["ends early", "malformed Produce request: truncated", -50_000],
  ["has trailing bytes", undefined, 500_000],
])("split produce: a request that %s is treated like a whole one", (_, reason, extraBytes) => {
  for (const memory of [undefined, small]) {
    const node = start();
    const request = encode(node, wide);
    const changed = Buffer.concat([request], request.length + extraBytes);
    changed.writeInt32BE(changed.length - 4);
    const client = connect(node, memory);
    client.send(changed);
    expect([...node.rejections.keys()][0]).toBe(reason);
    expect(client.responses()).toHaveLength(Number(reason === undefined));
    expect(node.host.budgets.requests.used).toBe(0);
  }
});

test("split produce: the limit on elements applies to all pieces together", () => {
  const node = start();
  node.host.budgets.requests.capacity = 1_000_000;
  connect(node, small).send(encode(node, { unknown: Array<number>(8000).fill(0) }));
  expect([...node.rejections.keys()]).toEqual(["too many elements in a Produce request"]);
  expect(node.host.budgets.requests.used).toBe(0);
}, 60_000);
