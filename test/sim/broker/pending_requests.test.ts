// A topic is changed or deleted while requests for it are pending.

import { expect, spyOn, test } from "bun:test";
import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import { stampCrc } from "../../../src/wire/batch.ts";
import { allow } from "../../node/access/probes.ts";
import type { ScriptedNode } from "../scripted.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { batchOf, createTopic, produceBatch, withTopic } from "./data_requests.ts";
import { commit, idOf } from "./group_requests.ts";
import { earliest, enqueue, startQueue, Worker } from "./share_requests.ts";
import { begin, slotOf, TestProducer } from "./transaction_requests.ts";

const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0 };

function alter(node: ScriptedNode, name: string, value: string) {
  const resources = [{ resourceType: 2, resourceName: "t", configs: [{ name, value }] }];
  return begin(node, "IncrementalAlterConfigs", 1, { resources })().responses[0]?.errorCode;
}

test("pending requests: a timestamp beyond 2^53 is rejected if LogAppendTime ends first", () => {
  const before = withTopic({}, [{ name: "message.timestamp.type", value: "LogAppendTime" }]);
  produceBatch(before, batchOf(["a"], producer));
  const records = batchOf(["b"], { ...producer, baseSequence: 1 });
  for (const at of [27, 35]) viewOf(records).setBigInt64(at, 2n ** 62n);
  stampCrc(records, viewOf(records), 0);
  // After a restart, the batch waits for the producer state.
  const node = before.powerCut();
  node.heldReads = [];
  const topics = [{ name: "t", partitions: [{ index: 0, records }] }];
  const poll = begin(node, "Produce", 9, { acks: -1, timeoutMs: 5000, topics });
  expect(alter(node, "message.timestamp.type", "CreateTime")).toBe(ErrorCode.NONE);
  expect(node.heldReads).not.toBeEmpty();
  node.releaseReads();
  expect(poll().topics[0]?.partitions[0]?.errorCode).toBe(ErrorCode.INVALID_TIMESTAMP);
});

test("pending requests: no callback finds a partition of a deleted topic open or stored", () => {
  const node = withTopic();
  const { partitions, fetches } = node.node.broker;
  const last = slotOf(node.cluster, "t", 1);
  for (const index of [0, 1]) produceBatch(node, batchOf(["a"]), { index });
  const isPresent = () => partitions.isOpen(last) || partitions.isStored(last);
  const seen = [isPresent()];
  spyOn(fetches, "wake").mockImplementationOnce(() => void seen.push(isPresent()));
  deleteTopic(node.cluster);
  expect(seen).toEqual([true, false]);
});

/** More than a survey visits at once. */
const ascending = Array.from({ length: 20 }, (_, i) => partitionIndex(i));

/** Each starts a request for the partitions, and returns a function that waits for the response. */
const requests: Record<string, (node: ScriptedNode, indexes: number[]) => () => unknown> = {
  Produce(node, indexes) {
    const records = batchOf(["c"], { ...producer, baseSequence: 2 });
    const partitions = indexes.map((index) => ({ index, records }));
    const topics = [{ name: "t", partitions }];
    return begin(node, "Produce", 9, { acks: -1, timeoutMs: 5000, topics });
  },
  Fetch(node, indexes) {
    const partitions = indexes.map((partition) => ({ partition, partitionMaxBytes: 1000 }));
    const topics = [{ topic: "t", partitions }];
    return begin(node, "Fetch", 12, { maxWaitMs: 2000, minBytes: 1e6, topics });
  },
  ShareFetch(node, indexes) {
    const partitions = indexes.map((each) => ({ partitionIndex: each }));
    const topics = [{ topicId: idOf(node, "t"), partitions }];
    const limits = { maxWaitMs: 2000, minBytes: 1, maxRecords: 500 };
    return begin(node, "ShareFetch", 1, { groupId: "g", memberId: "a", topics, ...limits });
  },
  ListOffsets(node, indexes) {
    const partitions = indexes.map((each) => ({ partitionIndex: each, timestamp: -3 }));
    return begin(node, "ListOffsets", 7, { replicaId: -1, topics: [{ name: "t", partitions }] });
  },
  DeleteRecords(node, indexes) {
    const partitions = indexes.map((each) => ({ partitionIndex: each, offset: 1 }));
    return begin(node, "DeleteRecords", 2, {
      timeoutMs: 5000,
      topics: [{ name: "t", partitions }],
    });
  },
  DescribeProducers: (node, partitionIndexes) =>
    begin(node, "DescribeProducers", 0, { topics: [{ name: "t", partitionIndexes }] }),
  DescribeBacklog(node, indexes) {
    const partitions = indexes.map((partition) => ({ partition, offset: 0 }));
    return begin(node, "DescribeBacklog", 0, { topics: [{ name: "t", partitions }] });
  },
  DescribeTopicStats: (node) =>
    begin(node, "DescribeTopicStats", 0, { topics: ["t"], includeReplicas: true }),
  PreviewRetention(node) {
    const configs = [{ name: "retention.ms", value: "1" }];
    return begin(node, "PreviewRetention", 0, { resourceType: 2, resourceName: "t", configs });
  },
};

for (const [api, start] of Object.entries(requests))
  test(`pending requests: the topic is deleted before the response (${api})`, () => {
    for (const indexes of [ascending, ascending.toReversed()])
      for (const changesStrategy of [false, true]) {
        const cluster = startQueue(earliest);
        deleteTopic(cluster);
        let node = cluster.node(1);
        createTopic(node, "t", indexes.length);
        for (const index of indexes) produceBatch(node, batchOf(["a", "b"], producer), { index });
        // These wait only while the producer state loads.
        if (api === "Produce" || api === "DescribeProducers") node = node.powerCut();
        node.heldReads = [];
        const poll = start(node, indexes);
        const { length } = node.responses;
        node.runUntilIdle();
        expect(node.responses).toHaveLength(length);
        // Both commit before the leader can start an epoch with the new strategy.
        const configs = [
          { name: "pyralog.copyset.strategy", configOperation: 0, value: "per_record_hybrid" },
        ];
        const resources = [{ resourceType: 2, resourceName: "t", configs }];
        if (changesStrategy)
          node.send("IncrementalAlterConfigs", 1, { resources, validateOnly: false }, 2);
        node.request("DeleteTopics", 5, { topics: [], topicNames: ["t"], timeoutMs: 1000 }, 3);
        expect(node.image.topicByName("t")).toBeUndefined();
        node.releaseReads();
        expect(poll()).toBeDefined();
      }
  });

test("pending requests: a share fetch does not start to wait after its connection has closed", () => {
  const cluster = startQueue();
  const worker = new Worker(cluster, "a");
  enqueue(cluster, 1);
  expect(worker.take()).toBe("0-0");
  worker.node.autoSync = false;
  const topics = worker.acknowledging(0, 0, 1);
  const poll = worker.startFetch({ topics, maxWaitMs: 300_000 });
  const first = worker.connection;
  worker.connection = 9999;
  worker.start("ShareAcknowledge", { topics: [] });
  worker.node.disconnect(first);
  expect(poll()).toBeUndefined();
  worker.node.autoSync = true;
  cluster.tick(100);
  expect(poll()?.responses[0]?.partitions[0]?.acknowledgeErrorCode).toBe(ErrorCode.NONE);
});

test.each([
  ["Fetch", "Topic", "t", ErrorCode.TOPIC_AUTHORIZATION_FAILED],
  ["ListOffsets", "Topic", "t", ErrorCode.TOPIC_AUTHORIZATION_FAILED],
] as const)("pending requests: the ACL is lost during a read (%s)", (api, type, name, code) => {
  const cluster = startQueue(earliest, 1, {
    authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
  });
  enqueue(cluster, 1);
  commit(cluster.node(1), 9, 0);
  const node = cluster.restart(1);
  node.heldReads = [];
  const topics = [{ topic: "t", partitions: [{ partition: 0, partitionMaxBytes: 1000 }] }];
  const poll = {
    Fetch: () => begin(node, "Fetch", 12, { topics }),
    ListOffsets: () => requests["ListOffsets"]?.(node, [0]),
  }[api]();
  expect(node.heldReads).not.toBeEmpty();
  cluster.commit({ kind: "create-acls", acls: [allow("other", ["Read", type], name)] });
  node.releaseReads();
  expect(JSON.stringify(poll?.())).toContain(`"errorCode":${code}`);
});

test.each([
  ["DescribeProducers", '"producerId":7'],
  ["DescribeBacklog", '"end":2'],
  ["PreviewRetention", '"retained":2'],
])("pending requests: no data is returned after the topic's ACL is lost (%s)", (api, data) => {
  for (const isRevoked of [false, true]) {
    const cluster = startQueue(earliest, 1, {
      authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
    });
    produceBatch(cluster.node(1), batchOf(["a", "b"], producer));
    const node = cluster.restart(1);
    node.heldReads = [];
    const poll = requests[api]?.(node, [0]);
    node.runUntilIdle();
    expect(node.heldReads).not.toBeEmpty();
    if (isRevoked)
      cluster.commit({ kind: "create-acls", acls: [allow("other", ["Read", "Topic"], "t")] });
    node.releaseReads();
    expect(JSON.stringify(poll?.()).includes(data)).toBe(!isRevoked);
  }
});

/** Each starts a request for partition 0 of the topics. Only "t" has to wait for a read. */
const requestsByTopics = {
  Fetch(node: ScriptedNode, names: string[]) {
    const topics = names.map((topic) => ({
      topic,
      partitions: [{ partition: 0, fetchOffset: topic === "t" ? 0 : 3, partitionMaxBytes: 1000 }],
    }));
    return begin(node, "Fetch", 12, { topics });
  },
  ListOffsets(node: ScriptedNode, names: string[]) {
    const topics = names.map((name) => ({
      name,
      partitions: [{ partitionIndex: 0, timestamp: name === "t" ? -3 : -1 }],
    }));
    return begin(node, "ListOffsets", 7, { replicaId: -1, topics });
  },
  DescribeProducers(node: ScriptedNode, names: string[]) {
    const topics = names.map((name) => ({ name, partitionIndexes: [0] }));
    return begin(node, "DescribeProducers", 0, { topics });
  },
};

test.each([
  ["Fetch", '"highWatermark":3'],
  ["ListOffsets", '"offset":3'],
  ["DescribeProducers", '"producerId":8'],
] as const)(
  "pending requests: a topic's result is withheld if its ACL is lost while another topic waits (%s)",
  (api, data) => {
    for (const isRevoked of [false, true]) {
      const cluster = startQueue(earliest, 1, {
        authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
      });
      createTopic(cluster.node(1), "u", 1);
      produceBatch(cluster.node(1), batchOf(["a", "b"], producer));
      const node = cluster.restart(1);
      const records = batchOf(["a", "b", "c"], { ...producer, producerId: 8 });
      const topics = [{ name: "u", partitions: [{ index: 0, records }] }];
      begin(node, "Produce", 9, { acks: -1, timeoutMs: 5000, topics })();
      node.heldReads = [];
      const poll = requestsByTopics[api](node, ["u", "t"]);
      node.runUntilIdle();
      expect(node.heldReads).not.toBeEmpty();
      if (isRevoked)
        cluster.commit({ kind: "create-acls", acls: [allow("other", ["Read", "Topic"], "u")] });
      node.releaseReads();
      const response = JSON.stringify(poll());
      expect(response.includes(data)).toBe(!isRevoked);
      expect(response.match(/"errorCode":[1-9]\d*/g)).toEqual(
        isRevoked ? [`"errorCode":${ErrorCode.TOPIC_AUTHORIZATION_FAILED}`] : null,
      );
    }
  },
);

test.each([
  ["OffsetForLeaderEpoch", "Topic", "t", ErrorCode.TOPIC_AUTHORIZATION_FAILED],
  ["DescribeShareProgress", "Group", "g", ErrorCode.GROUP_AUTHORIZATION_FAILED],
] as const)(
  "pending requests: the ACL is lost before a partition opens (%s)",
  (api, type, name, code) => {
    const cluster = startQueue(earliest, 1, {
      authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
    });
    enqueue(cluster, 1);
    expect(new Worker(cluster, "a").take()).toBe("0-0");
    const node = cluster.node(1);
    const { broker } = node.node;
    const deadline = broker.now + 500;
    spyOn(broker.partitions, "whenOpen").mockImplementationOnce((_, then) => {
      const opening = {
        deadline,
        expire(): void {
          broker.expiring.delete(opening);
          then(ErrorCode.NONE);
        },
      };
      broker.expiring.add(opening);
    });
    const topics = [{ topic: "t", partitions: [{ partition: 0, currentLeaderEpoch: -1 }] }];
    const poll =
      api === "OffsetForLeaderEpoch"
        ? begin(node, api, 4, { topics })
        : begin(node, api, 0, { groupId: "g" });
    const onCluster = allow("other", ["ClusterAction", "Cluster"], "kafka-cluster");
    const acls = [allow("other", ["Read", type], name), onCluster];
    cluster.commit({ kind: "create-acls", acls });
    expect(JSON.stringify(poll())).toContain(`"errorCode":${code}`);
  },
);

test("pending requests: ListTransactions omits an ID whose ACL is lost while its pattern is matched", () => {
  const cluster = startQueue(earliest, 1, {
    authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
  });
  const node = cluster.node(1);
  begin(node, "FindCoordinator", 3, { keyType: 1 })();
  const hidden = "a".repeat(1000);
  const visible = "c".repeat(1000);
  for (const id of [hidden, visible]) new TestProducer(cluster, 2, id).add(0);
  const poll = begin(node, "ListTransactions", 2, { transactionalIdPattern: "[ac]{999}.*" });
  const acls = [allow("other", ["Describe", "TransactionalId"], hidden)];
  cluster.commit({ kind: "create-acls", acls });
  expect(poll().transactionStates.map(({ transactionalId }) => transactionalId[0])).toEqual(["c"]);
});

test.each(["DescribeBacklog", "PreviewRetention"])(
  "pending requests: a survey whose client disconnects during a load searches no log (%s)",
  (api) => {
    for (const isClosed of [false, true]) {
      const cluster = startQueue(earliest);
      const writer = new TestProducer(cluster, 1);
      expect([writer.produce(0), writer.end("commit")]).toEqual([0, 0]);
      const node = cluster.node(1);
      const { transactions, timeLookups } = node.node.broker.partitions;
      const whenReadable = transactions.whenReadable.bind(transactions);
      const held = spyOn(transactions, "whenReadable").mockReturnValue();
      cluster.tick(100, 10);
      const send = spyOn(node, "send");
      const find = spyOn(timeLookups, "find");
      requests[api]?.(node, [0]);
      const call = send.mock.results[0]?.value as Call;
      if (isClosed) node.step({ kind: "closed", connection: call.connection });
      spyOn(node.node.broker.health, "tick").mockImplementationOnce(() => {
        for (const args of held.mock.calls) whenReadable(...args);
      });
      cluster.tick(100, 10);
      expect([find.mock.calls.length > 0, node.node.broker.expiring.size]).toEqual([!isClosed, 0]);
    }
  },
);
