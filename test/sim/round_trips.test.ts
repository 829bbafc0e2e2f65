// The round trips of each operation, from the client's request to its response. Every link has the same
// delay, and nothing else takes time, so the counts are exact. A change of this table needs a reason.

import { expect, setDefaultTimeout, test } from "bun:test";
import type { FindCoordinatorResponse } from "../../proto/kafka/10_find_coordinator.ts";
import type { InitProducerIdResponse } from "../../proto/kafka/22_init_producer_id.ts";
import { type CopysetStrategy, copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { isOk } from "./client.ts";
import { LinkedCluster } from "./linked_cluster.ts";
import type { SimNode } from "./node/node.ts";
import { SimRandom } from "./random.ts";
import { uniformLinks } from "./topologies.ts";
import { fail } from "./violation.ts";

setDefaultTimeout(120_000);

const roundTripMs = 60;

function start(strategy: CopysetStrategy) {
  const linkOf = uniformLinks({ delayMs: roundTripMs / 2 });
  const nodes = strategy === "per_record_coordinator" ? 4 : 3;
  const cluster = new LinkedCluster(new SimRandom(1), { nodes, strategy, linkOf });
  cluster.createTopic("t", 1);
  cluster.writeAll("t", [10]);
  /** A wait for a tick is shorter than a message's delay, so it is rounded away. */
  const count = (operation: () => void): number => {
    cluster.runFor(1000);
    const startMs = cluster.clock.now;
    operation();
    return Math.floor((2 * (cluster.clock.now - startMs) + 0.001) / roundTripMs) / 2;
  };
  return { cluster, count };
}

const records: Readonly<Record<CopysetStrategy, object>> = {
  per_partition: { produce: 2, produceToConsumer: 2, readOld: 1 },
  per_record_hybrid: { produce: 2, produceToConsumer: 2, readOld: 1 },
  per_record_coordinator: { produce: 2, produceToConsumer: 2, readOld: 2 },
};

test.each([...copysetStrategies])("round trips: records (%s)", (strategy) => {
  const { cluster, count } = start(strategy);
  const produce = count(() => cluster.writeAll("t", [10]));
  let isFetched = false;
  cluster.fetch("t", 0, 2, () => (isFetched = true));
  const produceToConsumer = count(() => {
    cluster.write("writer", "t", 0, 10);
    cluster.runUntil("the fetch returns", () => isFetched);
  });
  const readOld = count(() => cluster.readAll("t"));
  expect<object>({ produce, produceToConsumer, readOld }).toEqual(records[strategy]);
});

test("round trips: metadata, offsets and transactions", () => {
  const { cluster, count } = start("per_partition");
  const controller = cluster.controller ?? fail("no controller");
  const leader = cluster.leaderOf("t", 0);
  const other =
    cluster.nodes.find((node) => node !== leader && node !== controller) ?? fail("none");
  const coordinatorOf = (key: string, keyType: number): SimNode => {
    for (;;) {
      const found = cluster.call<FindCoordinatorResponse>(other, "FindCoordinator", 3, {
        key,
        keyType,
      });
      cluster.runFor(1500);
      if (isOk(found)) return cluster.node(found.nodeId);
    }
  };
  const countCall = (...call: Parameters<LinkedCluster["call"]>): number =>
    count(() => expect(JSON.stringify(cluster.call(...call))).not.toMatch(/"errorCode":[^0]/));
  const create = (name: string) => ({
    topics: [{ name, numPartitions: 1, replicationFactor: 3 }],
    timeoutMs: 5000,
  });
  const listOffsets = (timestamp: number) => ({
    replicaId: -1,
    topics: [{ name: "t", partitions: [{ partitionIndex: 0, timestamp }] }],
  });
  const commit = {
    groupId: "g",
    topics: [{ name: "t", partitions: [{ partitionIndex: 0, committedOffset: 1 }] }],
  };
  const groups = coordinatorOf("g", 0);
  const transactions = coordinatorOf("x", 1);
  // The first requests load the coordinators, and reserve a block of producer IDs.
  cluster.call(groups, "OffsetCommit", 8, commit);
  const init = { transactionalId: "x", transactionTimeoutMs: 60_000 };
  const { producerId, producerEpoch } = cluster.call<InitProducerIdResponse>(
    transactions,
    "InitProducerId",
    4,
    init,
  );
  const producer = { transactionalId: "x", producerId, producerEpoch };

  expect({
    metadataFromLeader: countCall(leader, "Metadata", 12, { topics: [{ name: "t" }] }),
    metadataFromOtherNode: countCall(other, "Metadata", 12, { topics: [{ name: "t" }] }),
    latestOffset: countCall(leader, "ListOffsets", 7, listOffsets(-1)),
    offsetByTime: countCall(leader, "ListOffsets", 7, listOffsets(0)),
    commitOffset: countCall(groups, "OffsetCommit", 8, commit),
    fetchOffset: countCall(groups, "OffsetFetch", 7, { groupId: "g", topics: null }),
    newProducerId: countCall(transactions, "InitProducerId", 4, { transactionalId: null }),
    addPartition: countCall(transactions, "AddPartitionsToTxn", 3, {
      v3AndBelowTransactionalId: "x",
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: [{ name: "t", partitions: [0] }],
    }),
    endTransaction: countCall(transactions, "EndTxn", 3, { ...producer, committed: true }),
    createTopicOnController: countCall(controller, "CreateTopics", 7, create("a")),
    createTopicOnOtherNode: countCall(other, "CreateTopics", 7, create("b")),
  }).toEqual({
    metadataFromLeader: 1,
    metadataFromOtherNode: 2,
    latestOffset: 1,
    offsetByTime: 2,
    commitOffset: 2,
    fetchOffset: 1,
    newProducerId: 1,
    addPartition: 2,
    endTransaction: 2,
    createTopicOnController: 2,
    createTopicOnOtherNode: 3,
  });
});
