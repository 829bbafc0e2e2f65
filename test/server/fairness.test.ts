// A client that pipelines requests gets one response per event loop iteration, so that other
// clients are served in between. If it keeps going, it is throttled to one per millisecond.

import { expect, spyOn, test } from "bun:test";
import { Budget } from "../../src/limits/budget.ts";
import { noTopicId, partitionIndex } from "../../src/base/ids.ts";
import {
  namedElementWeight,
  pipelinedRequestsPerSecondMax,
  requestElementsMax,
} from "../../src/limits/limits.ts";
import { nodeOwner } from "../../src/limits/memory_plan.ts";
import { Codec } from "../../src/contracts/log/batch_summary.ts";
import { AbandonedRequests } from "../../src/server/access/abandoned_requests.ts";
import { apis } from "../../src/wire/apis.ts";
import { batchHeaderBytes, replaceRecords } from "../../src/wire/batch.ts";
import { encodeRequestFrame } from "../../src/wire/frame.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { Writer } from "../../src/wire/writer.ts";
import { InProcessNode, MemorySocket } from "../fuzz/in_process_node.ts";
import { until } from "../harness/until.ts";

const requestCount = pipelinedRequestsPerSecondMax + 40;

function metadataRequests(count: number): Uint8Array {
  const writer = new Writer();
  const request = {
    topics: null,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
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
  const [flooding, other] = [new MemorySocket(), new MemorySocket()];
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

test("server: an owner cannot leave any number of small requests waiting by disconnecting", () => {
  const node = new InProcessNode({});
  Object.assign(node.host, { abandoned: new AbandonedRequests(new Budget(400_000)) });
  const started = spyOn(node.host, "request").mockImplementation(() => {});
  for (let i = 0; i < 200; i += 1) {
    const connection = node.connect(new MemorySocket());
    node.receive(connection, metadataRequests(1));
    node.disconnect(connection);
  }
  expect(started.mock.calls.length).toBeWithin(50, 100);
});

test("server: the requests that outlive an owner's connections leave room for other owners", () => {
  const node = new InProcessNode({});
  const { requests } = node.host.budgets;
  requests.capacity = 1_000_000;
  spyOn(node.host, "request").mockImplementation(() => {});
  const writer = new Writer();
  const groupsNames = ["g".repeat(30_000)];
  encodeRequestFrame(apis.DeleteGroups, 2, 0, "", writer, { groupsNames });
  const peers = Array.from({ length: 12 }, () => new MemorySocket());
  for (const peer of peers) node.receive(node.connect(peer), writer.written().slice());
  expect(peers[0]?.closed).toBe(true);
  expect(requests.used).toBeGreaterThan(requests.capacity);
  expect(requests.makeRoom("User:other", 100_000)).toBe(true);
});

test("server: the requests that outlive two owners' connections leave room for a third", () => {
  const node = new InProcessNode({});
  const { requests } = node.host.budgets;
  requests.capacity = 1_000_000;
  spyOn(node.host, "request").mockImplementation(() => {});
  const writer = new Writer();
  const groupsNames = ["g".repeat(30_000)];
  encodeRequestFrame(apis.DeleteGroups, 2, 0, "", writer, { groupsNames });
  for (const remoteAddress of ["10.0.0.1", "10.0.0.2"]) {
    const peers = Array.from({ length: 12 }, () =>
      Object.assign(new MemorySocket(), { remoteAddress }),
    );
    const connections = peers.map((peer) => node.connect(peer));
    for (const connection of connections) node.receive(connection, writer.written().slice());
    for (const connection of connections) connection.onClose();
  }
  expect(requests.holders()).toHaveLength(2);
  const owners = ["10.0.0.1", "10.0.0.2", "User:other", nodeOwner];
  expect(owners.map((owner) => requests.makeRoom(owner, 30_000))).toEqual([
    false,
    false,
    true,
    true,
  ]);
});

test("server: an overdraft of request memory allows no further uncommitted batches", () => {
  const { budgets, partitions } = new InProcessNode({}).host.node.broker;
  const { requests, replication } = budgets;
  requests.charge("User:flood", 2 * requests.capacity);
  replication.charge("User:flood", requests.capacity + replication.capacity / 2);
  expect(partitions.canRetain(null, 1, "User:flood")).toBe(false);
  expect(partitions.canRetain(null, 1, "User:other")).toBe(true);
});

test("server: a request with too many names closes its connection", () => {
  const node = new InProcessNode({});
  const send = (count: number): MemorySocket => {
    const [peer, writer] = [new MemorySocket(), new Writer()];
    const names = Array.from({ length: count }, String);
    encodeRequestFrame(apis.DeleteTopics, 5, 0, "", writer, {
      topics: [],
      topicNames: names,
      timeoutMs: 0,
    });
    node.receive(node.connect(peer), writer.written());
    return peer;
  };
  const namesMax = requestElementsMax / namedElementWeight;
  expect([send(namesMax).closed, send(namesMax + 1).closed]).toEqual([false, true]);
  expect([...node.rejections.keys()]).toEqual(["too many elements in a DeleteTopics request"]);
});

test("server: a large unread response is charged before the event ends", () => {
  const node = new InProcessNode({});
  const [peer, writer] = [new MemorySocket(), new Writer()];
  peer.window = 0;
  encodeRequestFrame(apis.Metadata, 9, 0, "", writer, {
    topics: Array.from({ length: 1000 }, (_, i) => ({
      topicId: noTopicId,
      name: String(i).padEnd(100, "x"),
    })),
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
  });
  node.connect(peer).onData(writer.written());
  expect(node.host.budgets.responses.used).toBeGreaterThan(100_000);
});

test("server: record errors are charged while their request or an earlier one waits", () => {
  const node = new InProcessNode({});
  node.createTopic("t", 2);
  const { responses } = node.host.budgets;
  const recordAt = (timestamp: number) => ({ key: null, value: null, timestamp });
  const valid = { index: partitionIndex(0), records: buildBatch([recordAt(1)]) };
  const invalid = {
    index: partitionIndex(1),
    records: buildBatch(new Array(1000).fill(recordAt(1e14))),
  };
  for (const requests of [[[valid], [invalid]], [[valid, invalid]]]) {
    const writer = new Writer();
    for (const [id, partitions] of requests.entries()) {
      const topics = [{ name: "t", topicId: noTopicId, partitions }];
      const request = { transactionalId: null, acks: -1, timeoutMs: 1000, topics };
      encodeRequestFrame(apis.Produce, 9, id, "app", writer, request);
    }
    const peer = new MemorySocket();
    node.receive(node.connect(peer), writer.written());
    expect(responses.used).toBeGreaterThan(60_000);
    node.runUntilIdle();
    expect([responseIds(peer), responses.used]).toEqual([[...requests.keys()], 0]);
  }
});

test("server: a connection that waits for the disk is resumed once, however often it retried", () => {
  const node = new InProcessNode({});
  const connection = node.connect(new MemorySocket());
  const writer = new Writer();
  const request = { transactionalId: null, acks: 1, timeoutMs: 0, topics: [] };
  encodeRequestFrame(apis.Produce, 9, 0, "", writer, request);
  node.host.canAppend = () => false;
  node.receive(connection, writer.written());
  // Each response to an earlier request does the same.
  for (let i = 0; i < 10; i += 1) node.drain(connection);
  using resume = spyOn(connection, "resume");
  node.host.onDiskProgress();
  expect(resume).toHaveBeenCalledTimes(1);
});

test("server: a deferred Produce takes a time slice, and wakes no connection of a full owner", async () => {
  const node = new InProcessNode({});
  node.createTopic("t", 1);
  const { validator, slices } = node.host;
  const batch = buildBatch([{ key: null, value: null, timestamp: 1 }]);
  const records = replaceRecords(batch, Bun.gzipSync(batch.slice(batchHeaderBytes)), Codec.gzip);
  const topics = [
    { name: "t", topicId: noTopicId, partitions: [{ index: partitionIndex(0), records }] },
  ];
  const [peer, writer] = [new MemorySocket(), new Writer()];
  encodeRequestFrame(apis.Produce, 9, 7, "", writer, {
    transactionalId: null,
    acks: 1,
    timeoutMs: 1000,
    topics,
  });
  spyOn(validator, "tryInline").mockReturnValueOnce(null);
  node.receive(node.connect(peer), writer.written());
  spyOn(slices, "tryStart").mockReturnValueOnce(false);
  const wait = spyOn(slices, "wait").mockReturnValue(() => {});
  await until("it waits for a slice", () => wait.mock.calls.length > 0);
  validator.isFull = () => true;
  const wake = spyOn(node.host, "onDiskProgress");
  wait.mock.calls[0]?.[1]();
  expect(wake).not.toHaveBeenCalled();
  node.runUntilIdle();
  expect(responseIds(peer)).toEqual([7]);
});
