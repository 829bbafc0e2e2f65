// The admin APIs for replicas, on one in-memory broker with three more that are only registered.

import { describe, expect, test } from "bun:test";
import type { MetadataResponse } from "../../../proto/kafka/03_metadata.ts";
import type { ElectLeadersResponse } from "../../../proto/kafka/43_elect_leaders.ts";
import type { AlterPartitionReassignmentsResponse } from "../../../proto/kafka/45_alter_partition_reassignments.ts";
import type { ListPartitionReassignmentsResponse } from "../../../proto/kafka/46_list_partition_reassignments.ts";
import type { DescribeQuorumResponse } from "../../../proto/kafka/55_describe_quorum.ts";
import type { DescribeClusterResponse } from "../../../proto/kafka/60_describe_cluster.ts";
import type { UnregisterBrokerResponse } from "../../../proto/kafka/64_unregister_broker.ts";
import type { DescribeTopicPartitionsResponse } from "../../../proto/kafka/75_describe_topic_partitions.ts";
import type { Command } from "../../../src/contracts/host/commands.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { featureLevelMax } from "../../../src/core/metadata/plan/plan_features.ts";
import { nodeId, noTopicId, type Slot } from "../../../src/base/ids.ts";
import { decodeMessage } from "../../../src/core/partition/peers/peer_messages.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { roundTrip, create, metadata, versionsOf } from "./admin_requests.ts";

function command(node: ScriptedNode, of: Command): void {
  const { broker } = node.node;
  broker.begin(node);
  broker.propose(of, () => {});
  broker.end();
  node.runUntilIdle();
}

/** Nodes 1 to 4, and a topic with four partitions and replication factor 3. */
function cluster(): ScriptedNode {
  const node = startNode();
  // The other nodes are registered but never started. Reflecting pings makes them look reachable.
  node.transmit = (from, [header = new Uint8Array(0)]) => {
    const kind = decodeMessage(header, 0 as Slot)?.kind;
    if (kind === "ping" || kind === "pong")
      node.post({ kind: "peer", from, message: header.slice() });
  };
  for (const other of [2, 3, 4])
    command(node, {
      kind: "register",
      node: nodeId(other),
      host: `h${other}`,
      port: 9092,
      rack: "r",
      listeners: [],
      bootstrapUsers: [],
      peerHost: `p${other}`,
      peerPort: 9192,
      dataPort: 9193,
      machine: -1,
      isCoordinatorOnly: false,
      version: "test",
      featureLevelMax,
      fileDefaults: null,
      failedBoot: 0,
      lostCache: false,
      isReplacement: false,
      diskId: `disk-${other}`,
      bootId: 1,
      bootCount: 1,
      logPosition: 0,
      clusterId: node.settings.clusterId,
    });
  create(node, [{ name: "t", numPartitions: 4, replicationFactor: 3 }]);
  return node;
}

function fence(node: ScriptedNode, of: number, kind: "fence" | "unfence" = "fence"): void {
  const incarnation = node.node.broker.image.nodeOf(nodeId(of))?.incarnation ?? 0;
  command(node, { kind, node: nodeId(of), incarnation });
}

type Partition = MetadataResponse["topics"][number]["partitions"][number];

function partitions(node: ScriptedNode): readonly Partition[] {
  return metadata(node, 12, { topics: null }).topics[0]?.partitions ?? [];
}

function place(node: ScriptedNode, replicas: readonly number[] | null, partitionIndex = 0) {
  return roundTrip<AlterPartitionReassignmentsResponse>(node, "AlterPartitionReassignments", 1, {
    timeoutMs: 1000,
    allowReplicationFactorChange: false,
    topics: [{ name: "t", partitions: [{ partitionIndex, replicas }] }],
  }).responses[0]?.partitions[0];
}

describe("replicas", () => {
  test("Metadata lists the leader, replicas, ISR and offline replicas", () => {
    const node = cluster();
    for (const { leaderId, replicaNodes, isrNodes, offlineReplicas } of partitions(node)) {
      expect([replicaNodes.length, replicaNodes[0]]).toEqual([3, leaderId]);
      expect([isrNodes, offlineReplicas]).toEqual([replicaNodes, []]);
    }
    const before = partitions(node).map(({ replicaNodes }) => replicaNodes);
    for (const offline of [4, 3]) fence(node, offline);
    // Recently fenced brokers stay listed while clients move away from them.
    expect(metadata(node, 12, { topics: null }).brokers.map((each) => each.nodeId)).toEqual([
      1, 2, 3, 4,
    ] as never);
    for (const { leaderId, replicaNodes, isrNodes, offlineReplicas, partitionIndex } of partitions(
      node,
    )) {
      expect([3, 4]).not.toContain(leaderId);
      // A spare that replaces a fenced node does not have the existing records.
      expect<unknown>(isrNodes).toEqual(before[partitionIndex]?.filter((id) => id <= 2));
      expect([...isrNodes, ...offlineReplicas].sort()).toEqual([...replicaNodes].sort());
    }
    const described = roundTrip<DescribeTopicPartitionsResponse>(
      node,
      "DescribeTopicPartitions",
      0,
      {
        topics: [{ name: "t" }],
        responsePartitionLimit: 9,
        cursor: null,
      },
    );
    expect(described.topics[0]?.partitions[1]).toMatchObject({
      isrNodes: partitions(node)[1]?.isrNodes ?? [],
      offlineReplicas: partitions(node)[1]?.offlineReplicas ?? [],
    });
  });

  test("a partition whose only replica is offline has no leader", () => {
    const node = cluster();
    create(node, [{ name: "one", numPartitions: 4, replicationFactor: 1 }]);
    fence(node, 2);
    const one = metadata(node, 12, { topics: null }).topics.find(({ name }) => name === "one");
    const codes = one?.partitions.map(({ errorCode, leaderId }) => [errorCode, leaderId]) ?? [];
    expect(codes.filter(([code]) => code !== 0)).toEqual([[ErrorCode.LEADER_NOT_AVAILABLE, -1]]);
  });

  test("DescribeCluster includes fenced brokers on request", () => {
    const node = cluster();
    fence(node, 3);
    const of = (includeFencedBrokers: boolean) =>
      roundTrip<DescribeClusterResponse>(node, "DescribeCluster", 2, {
        includeClusterAuthorizedOperations: false,
        endpointType: 1,
        includeFencedBrokers,
        includeHttpUrl: false,
      }).brokers.map(({ brokerId, isFenced }): unknown[] => [brokerId, isFenced]);
    const others = [
      [1, false],
      [2, false],
      [4, false],
    ];
    expect(of(false)).toEqual(others);
    expect(of(true).sort()).toEqual([...others, [3, true]].sort());
  });

  for (const version of versionsOf("ElectLeaders"))
    test(`partitions go back to their preferred leaders (v${version})`, () => {
      const node = cluster();
      const preferred = partitions(node).map(({ replicaNodes }) => replicaNodes[0]);
      fence(node, 2);
      expect(partitions(node).some(({ leaderId }) => leaderId === 2)).toBe(false);
      const elect = (topicPartitions: unknown) =>
        roundTrip<ElectLeadersResponse>(node, "ElectLeaders", version, {
          electionType: 0,
          topicPartitions,
          timeoutMs: 1000,
        }).replicaElectionResults.flatMap(({ partitionResult }) => partitionResult);
      const offline = preferred.flatMap((id, i) => (id === 2 ? [i] : []));
      expect(offline.length).toBeGreaterThan(0);
      expect(elect(null).map(({ partitionId, errorCode }) => [partitionId, errorCode])).toEqual(
        offline.map((i) => [i, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE]),
      );
      fence(node, 2, "unfence");
      expect(elect(null).map(({ errorCode }) => errorCode)).toEqual(offline.map(() => 0));
      expect(partitions(node).map(({ leaderId }) => leaderId)).toEqual(preferred as never);
      expect(elect([{ topic: "t", partitions: [0, 9] }])).toMatchObject([
        { partitionId: 0, errorCode: ErrorCode.ELECTION_NOT_NEEDED },
        { partitionId: 9, errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION },
      ]);
      expect(elect([])).toEqual([]);
    });

  test("a reassignment is listed while it is in progress and can be canceled", () => {
    const node = cluster();
    // An empty partition would finish moving at once, so the leader's epoch bump is held back.
    const propose = node.propose.bind(node);
    node.propose = (id, sent) => (sent.kind === "soft-bumps" ? undefined : propose(id, sent));
    const list = (topics: unknown = null) =>
      roundTrip<ListPartitionReassignmentsResponse>(node, "ListPartitionReassignments", 0, {
        timeoutMs: 1000,
        topics,
      }).topics;
    expect(list()).toEqual([]);
    expect(place(node, null)).toMatchObject({ errorCode: ErrorCode.NO_REASSIGNMENT_IN_PROGRESS });
    expect(place(node, [1, 2])).toMatchObject({ errorCode: ErrorCode.INVALID_REPLICATION_FACTOR });
    expect(place(node, [1, 2, 9])).toMatchObject({
      errorCode: ErrorCode.INVALID_REPLICA_ASSIGNMENT,
    });
    expect(place(node, [1, 2, 3], 9)).toMatchObject({
      errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    });
    const { replicaNodes = [], leaderId = 0 } = partitions(node)[0] ?? {};
    const spare = [1, 2, 3, 4].find((each) => !replicaNodes.includes(each as never)) ?? 0;
    const [, second = 0, third = 0] = replicaNodes;
    expect(place(node, [leaderId, second, spare])).toMatchObject({ errorCode: 0 });
    const moving = {
      partitionIndex: 0,
      replicas: [leaderId, second, spare, third],
      addingReplicas: [spare],
      removingReplicas: [third],
    };
    expect(list()).toEqual([{ name: "t", partitions: [moving] }] as never);
    expect(list([{ name: "t", partitionIndexes: [0, 1] }])).toEqual(list());
    const repeated = { name: "t", partitionIndexes: [0, 0] };
    expect(list([repeated, repeated])).toEqual(list());
    expect(list([{ name: "t", partitionIndexes: [1] }])).toEqual([]);
    expect(place(node, null)).toMatchObject({ errorCode: 0 });
    expect(list()).toEqual([]);
  });

  test("only a fenced broker without needed replicas can be unregistered", () => {
    const node = cluster();
    const unregister = (brokerId: number) =>
      roundTrip<UnregisterBrokerResponse>(node, "UnregisterBroker", 0, { brokerId }).errorCode;
    expect(unregister(3)).toBe(ErrorCode.INVALID_REQUEST);
    expect(unregister(7)).toBe(ErrorCode.BROKER_ID_NOT_REGISTERED);
    expect(unregister(-1)).toBe(ErrorCode.BROKER_ID_NOT_REGISTERED);
    fence(node, 3);
    // Its replicas have not been rebuilt elsewhere yet.
    expect(unregister(3)).toBe(ErrorCode.INVALID_REQUEST);
    roundTrip(node, "DeleteTopics", 6, {
      topics: [{ name: "t", topicId: noTopicId }],
      timeoutMs: 1000,
      force: false,
    });
    expect(unregister(3)).toBe(0);
    expect(node.node.broker.image.nodeOf(nodeId(3))).toBeUndefined();
  });

  for (const version of versionsOf("DescribeQuorum"))
    test(`DescribeQuorum describes only the metadata partition (v${version})`, () => {
      const node = cluster();
      const response = roundTrip<DescribeQuorumResponse>(node, "DescribeQuorum", version, {
        topics: [
          { topicName: "__cluster_metadata", partitions: [{ partitionIndex: 0 }] },
          { topicName: "t", partitions: [{ partitionIndex: 0 }] },
        ],
      });
      const [quorum, other] = response.topics.map(({ partitions: [first] }) => first);
      expect(quorum).toMatchObject({ errorCode: 0, leaderId: 1, observers: [] });
      expect(quorum?.currentVoters).toMatchObject([
        { replicaId: 1, replicaDirectoryId: noTopicId, logEndOffset: quorum?.highWatermark ?? 0 },
      ]);
      expect(quorum?.highWatermark).toBeGreaterThan(4);
      expect(other).toMatchObject({ errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION });
      if (version >= 2) expect(response.nodes).toMatchObject([{ nodeId: 1 }]);
    });
});
