// A client that pipelines requests gets one response per event loop iteration, so that other
// clients are served in between. If it keeps going, it is throttled to one per millisecond.

import { expect, spyOn, test } from "bun:test";
import { none, noTopicId, partitionIndex } from "../../../src/base/ids.ts";
import {
  namedElementWeight,
  pipelinedRequestsPerSecondMax,
  requestElementBytes,
} from "../../../src/limits/limits.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { PauseLog } from "../../../src/server/listeners/kafka/pause_log.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { apis } from "../../../src/wire/apis.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { encodeRequestFrame } from "../../../src/wire/frame.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { InProcessNode, MemorySocket } from "../../fuzz/in_process_node.ts";
import { until } from "../../harness/until.ts";

const requestCount = pipelinedRequestsPerSecondMax + 40;

function metadataRequests(count: number): Uint8Array {
  const writer = new Writer();
  const request = {
    topics: null,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
  };
  for (let id = 0; id < count; id += 1)
    encodeRequestFrame(apis.Metadata, 9, id, "flood", writer, request);
  return writer.written().slice();
}

/** Returns the correlation IDs of the responses received so far. */
function responseIds(peer: MemorySocket): number[] {
  const bytes = peer.take();
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const ids: number[] = [];
  for (let at = 0; at < bytes.length; at += 4 + view.getInt32(at)) ids.push(view.getInt32(at + 4));
  return ids;
}

test("server: a flood of requests is served in order without starving other connections", () => {
  const node = new InProcessNode({});
  const flooding = new MemorySocket();
  const other = new MemorySocket();
  const flood = node.connect(flooding);
  const otherConnection = node.connect(other);
  node.receive(flood, metadataRequests(requestCount));
  expect(responseIds(flooding)).toEqual([0]);
  expect(flooding.paused).toBe(true);
  node.receive(otherConnection, metadataRequests(1));
  expect(responseIds(other)).toEqual([0]);
  expect(responseIds(flooding)).toEqual([]);
  node.runUntilIdle();
  expect(responseIds(flooding)).toEqual(Array.from({ length: requestCount - 1 }, (_, i) => i + 1));
  expect(flooding.paused).toBe(false);
  expect(node.delays).toEqual([
    ...Array.from({ length: pipelinedRequestsPerSecondMax }, () => 0),
    ...Array.from({ length: requestCount - 1 - pipelinedRequestsPerSecondMax }, () => 1),
  ]);
});

function produceRequest(id: number, bytes: number): Uint8Array {
  const records = buildBatch([{ key: null, value: new Uint8Array(bytes), timestamp: 1 }]);
  const partitions = [{ index: partitionIndex(0), records }];
  const topics = [{ name: "t", topicId: noTopicId, partitions }];
  const writer = new Writer();
  const request = {
    transactionalId: null,
    conditions: [],
    trackedJobs: [],
    acks: -1,
    timeoutMs: 1000,
    topics,
  };
  encodeRequestFrame(apis.Produce, 9, id, "", writer, request);
  return writer.written().slice();
}

/** `requests` has room for about seven requests of 100 kB, and can borrow nothing. */
function nodeWithLittleMemory(): InProcessNode {
  const node = new InProcessNode({});
  node.createTopic("t", 1);
  node.host.budgets.requests.capacity = 1_000_000;
  node.host.budgets.state.capacity = 0;
  return node;
}

test("server: producers wait for request memory, and each batch is stored once", () => {
  const node = nodeWithLittleMemory();
  const { requests } = node.host.budgets;
  const sent = Buffer.concat([0, 1, 2].map((id) => produceRequest(id, 100_000)));
  const producers = Array.from({ length: 60 }, () => new MemorySocket()).map((peer) => ({
    peer,
    connection: node.connect(peer),
    at: 0,
  }));
  let peak = 0;
  for (let turn = 0; turn < 1000; turn += 1) {
    for (const each of producers) {
      if (each.peer.paused || each.at >= sent.length) continue;
      node.receive(each.connection, sent.subarray(each.at, (each.at += 16_000)));
      peak = Math.max(peak, requests.used);
    }
    node.runUntilIdle();
    // The listener does this for the connections of an owner that held too much.
    for (const { connection } of producers) connection.resume();
  }
  for (const { peer } of producers) expect(responseIds(peer)).toEqual([0, 1, 2]);
  const { image, partitions } = node.host.node.broker;
  expect(partitions.endOf(image.topicByName("t")?.slots[0] as never)).toBe(180 as never);
  expect([node.rejections.size, requests.used]).toEqual([0, 0]);
  expect(peak).toBeLessThan(3 * requests.capacity);
});

test("server: unfinished requests delay neither small requests nor other owners", () => {
  const node = nodeWithLittleMemory();
  const request = produceRequest(7, 100_000);
  const stalled = Array.from({ length: 20 }, () => new MemorySocket());
  for (const peer of stalled) node.receive(node.connect(peer), request.subarray(0, 100));
  expect(stalled.filter(({ paused }) => !paused)).toHaveLength(7);
  const small = new MemorySocket();
  const other = Object.assign(new MemorySocket(), { remoteAddress: "10.0.0.2" });
  node.receive(node.connect(small), metadataRequests(1));
  node.receive(node.connect(other), request);
  node.runUntilIdle();
  expect([responseIds(small), responseIds(other)]).toEqual([[0], [7]]);
});

test("server: a long pause is logged with its cause, and a small request does not wait for it", () => {
  const node = nodeWithLittleMemory();
  const producers = Array.from({ length: 10 }, () => node.connect(new MemorySocket()));
  for (const each of producers) node.receive(each, produceRequest(7, 100_000).subarray(0, 100));
  const log = new PauseLog();
  const lines = [1000, 3000, 4000].map((ms) => log.take(node.host.now() + ms, producers));
  expect(lines).toMatchObject([null, { count: 3, cause: "request memory", pausedMs: 3000 }, null]);
  const peer = new MemorySocket();
  const writer = new Writer();
  const request = {
    clientSoftwareName: "x".repeat(20_000),
    clientSoftwareVersion: "1",
    clusterId: null,
    nodeId: none,
  };
  encodeRequestFrame(apis.ApiVersions, 3, 5, "", writer, request);
  const connection = node.connect(peer);
  node.receive(connection, writer.written().subarray(0, 1400));
  node.receive(connection, writer.written(1400));
  expect(responseIds(peer)).toEqual([5]);
});

test("server: a throttled producer reserves no memory until it may continue", () => {
  const node = nodeWithLittleMemory();
  const { requests } = node.host.budgets;
  const peer = new MemorySocket();
  const connection = node.connect(peer);
  connection.throttle.mute(60_000);
  node.receive(connection, produceRequest(7, 100_000).subarray(0, 100));
  connection.throttle.cancel();
  expect([peer.paused, requests.used]).toEqual([true, 0]);
});

test("server: an owner's new connection is served while its producers wait with unread bytes", () => {
  const node = nodeWithLittleMemory();
  const start = produceRequest(7, 100_000).subarray(0, 8000);
  const producer = new MemorySocket();
  const connection = node.connect(producer);
  node.receive(connection, produceRequest(6, 10));
  node.runUntilIdle();
  for (let i = 0; i < 30; i += 1) node.receive(node.connect(new MemorySocket()), start);
  connection.updateReading();
  const peer = new MemorySocket();
  node.receive(node.connect(peer), metadataRequests(1));
  expect([producer.paused, peer.paused, responseIds(peer)]).toEqual([true, false, [0]]);
});

test("server: only a client that stops sending counts as stalled, and never while its append waits", () => {
  const node = nodeWithLittleMemory();
  const request = produceRequest(7, 100_000);
  const sendingMs = (bytes: Uint8Array): number => {
    const connection = node.connect(new MemorySocket());
    node.receive(connection, bytes);
    return connection.stalledMs(node.host.now() + 60_000).sending;
  };
  const start = request.subarray(0, 100);
  expect(sendingMs(Buffer.concat([request, start]))).toBe(0);
  // The last one waits for memory.
  const times = Array.from({ length: 6 }, () => sendingMs(start));
  expect(times).toEqual([60_000, 60_000, 60_000, 60_000, 60_000, 0]);
});

test("server: a request keeps its memory after a disconnect, until the node responds", () => {
  const node = nodeWithLittleMemory();
  const { requests } = node.host.budgets;
  node.host.defer = () => {};
  const connection = node.connect(new MemorySocket());
  node.receive(connection, produceRequest(7, 100_000));
  node.disconnect(connection);
  expect(requests.used).toBeGreaterThan(100_000);
  node.runUntilIdle();
  expect(requests.used).toBe(0);
});

test("server: a request with too many names closes its connection", () => {
  const node = new InProcessNode({});
  const namesMax = 1000;
  node.host.budgets.requests.capacity = namesMax * namedElementWeight * requestElementBytes;
  const send = (count: number): MemorySocket => {
    const peer = new MemorySocket();
    const writer = new Writer();
    const names = Array.from({ length: count }, String);
    encodeRequestFrame(apis.DeleteTopics, 5, 0, "", writer, {
      topics: [],
      topicNames: names,
      force: false,
      timeoutMs: 0,
    });
    node.receive(node.connect(peer), writer.written());
    return peer;
  };
  expect([send(namesMax).closed, send(namesMax + 1).closed]).toEqual([false, true]);
  expect([...node.rejections.keys()]).toEqual(["too many elements in a DeleteTopics request"]);
});

test("server: a large unread response is charged before the event ends", () => {
  const node = new InProcessNode({});
  const peer = new MemorySocket();
  const writer = new Writer();
  peer.window = 0;
  encodeRequestFrame(apis.Metadata, 9, 0, "", writer, {
    topics: Array.from({ length: 1000 }, (_, i) => ({
      topicId: noTopicId,
      name: String(i).padEnd(100, "x"),
    })),
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
  });
  node.connect(peer).onData(writer.written());
  expect(node.host.budgets.responses.used).toBeGreaterThan(100_000);
});

test("server: a connection that waits for the disk is resumed once, however often it retried", () => {
  const node = new InProcessNode({});
  const connection = node.connect(new MemorySocket());
  const writer = new Writer();
  const request = {
    transactionalId: null,
    conditions: [],
    trackedJobs: [],
    acks: 1,
    timeoutMs: 0,
    topics: [],
  };
  encodeRequestFrame(apis.Produce, 9, 0, "", writer, request);
  node.host.canStage = () => false;
  node.receive(connection, writer.written());
  // Each response to an earlier request does the same.
  for (let i = 0; i < 10; i += 1) node.drain(connection);
  using resume = spyOn(connection, "resume");
  node.host.canStage = () => true;
  node.host.writes.grant();
  expect(resume).toHaveBeenCalledTimes(1);
});

test("server: a deferred Produce takes a time slice", async () => {
  const node = new InProcessNode({});
  node.createTopic("t", 1);
  const { validator, slices } = node.host;
  const batch = buildBatch([{ key: null, value: null, timestamp: 1 }]);
  const records = replaceRecords(batch, Bun.gzipSync(batch.slice(batchHeaderBytes)), Codec.gzip);
  const topics = [
    { name: "t", topicId: noTopicId, partitions: [{ index: partitionIndex(0), records }] },
  ];
  const peer = new MemorySocket();
  const writer = new Writer();
  encodeRequestFrame(apis.Produce, 9, 7, "", writer, {
    transactionalId: null,
    conditions: [],
    trackedJobs: [],
    acks: 1,
    timeoutMs: 1000,
    topics,
  });
  spyOn(validator, "tryInline").mockReturnValueOnce(null);
  node.receive(node.connect(peer), writer.written());
  spyOn(slices, "tryStart").mockReturnValueOnce(false);
  const wait = spyOn(slices, "wait").mockReturnValue(() => {});
  await until("it waits for a slice", () => wait.mock.calls.length > 0);
  wait.mock.calls[0]?.[1]();
  node.runUntilIdle();
  expect(responseIds(peer)).toEqual([7]);
});

test("server: Kafka and gateway writes wait for the same write window, and a light one passes", () => {
  const node = new InProcessNode({});
  node.createTopic("t", 3);
  const { partitions, image } = node.host.node.broker;
  const requestOf = (index: number, bytes: number) => {
    const records = buildBatch([{ key: null, value: new Uint8Array(bytes), timestamp: 1 }]);
    const topic = { name: "t", topicId: noTopicId };
    const topics = [{ ...topic, partitions: [{ index: partitionIndex(index), records }] }];
    return {
      transactionalId: null,
      conditions: [],
      trackedJobs: [],
      acks: -1,
      timeoutMs: 1000,
      topics,
    };
  };
  const dispatcher = new Dispatcher(node.host, { host: "", port: 0 });
  const caller = { principal: "User:ANONYMOUS", clientAddress: "127.0.0.1" };
  // A partition opens with its first batch.
  for (const index of [0, 1, 2])
    void dispatcher.submit({ api: "Produce", version: 9, body: requestOf(index, 10), caller });
  node.runUntilIdle();
  const writer = new Writer();
  for (let i = 0; i < 6; i += 1)
    encodeRequestFrame(apis.Produce, 9, i, "", writer, requestOf(0, 1e6));
  node.receive(node.connect(new MemorySocket()), writer.written());
  void dispatcher.submit({ api: "Produce", version: 9, body: requestOf(1, 1e6), caller });
  void dispatcher.submit({ api: "Produce", version: 9, body: requestOf(2, 10), caller });
  const ends = () =>
    [...(image.topicByName("t")?.partitionSlots() ?? [])].map((slot): number =>
      partitions.endOf(slot),
    );
  expect(ends()).toEqual([4, 1, 2]);
  node.runUntilIdle();
  expect(ends()).toEqual([7, 2, 2]);
});
