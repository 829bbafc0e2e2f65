// Small requests that could cause large responses or a lot of work, as in Kafka's CVE-2026-111073,
// CVE-2026-111108 and CVE-2026-111115.

import { describe, expect, test } from "bun:test";
import type { DescribeConfigsResponse } from "../../../proto/kafka/32_describe_configs.ts";
import type { DescribeGroupsResponse } from "../../../proto/kafka/15_describe_groups.ts";
import type { DescribeLogDirsResponse } from "../../../proto/kafka/35_describe_log_dirs.ts";
import type { FindCoordinatorResponse } from "../../../proto/kafka/10_find_coordinator.ts";
import type { MetadataResponse } from "../../../proto/kafka/03_metadata.ts";
import type { OffsetFetchResponse } from "../../../proto/kafka/09_offset_fetch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import { responseBytesMax, responseEntriesMax } from "../../../src/limits/limits.ts";
import { type ApiName, apis } from "../../../src/wire/apis.ts";
import { encodeResponseFrame } from "../../../src/wire/frame.ts";
import { Writer } from "../../../src/wire/writer.ts";
import {
  roundTrip,
  commit,
  commitRequest,
  committedOffset,
  shardSlot,
  idOf,
  joinAndSync,
  startCoordinator,
} from "./group_requests.ts";

const times = 1000;
const repeated = <T>(it: T): T[] => new Array<T>(times).fill(it);

function metadata(topics: readonly object[] | null): object {
  return {
    topics,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
  };
}

describe("amplification: repeated entries get one response", () => {
  test("topics, by name, by id, by both, and those that do not exist (Metadata)", () => {
    const node = startCoordinator();
    const topicId = idOf(node, "t");
    const byName = { topicId: noTopicId, name: "t" };
    const none = { topicId: noTopicId, name: "none" };
    const response = roundTrip<MetadataResponse>(
      node,
      "Metadata",
      12,
      metadata([
        ...repeated(byName),
        ...repeated({ topicId, name: null }),
        ...repeated(none),
        byName,
      ]),
    );
    expect(response.topics.map((topic) => [topic.name, topic.partitions.length])).toEqual([
      ["t", 3],
      ["none", 0],
    ]);
    expect(
      roundTrip<MetadataResponse>(node, "Metadata", 4, metadata(repeated(byName))).topics,
    ).toHaveLength(1);
  });

  test("partitions of topics (DescribeLogDirs)", () => {
    const node = startCoordinator();
    const topics = repeated({ topic: "t", partitions: [0, 0, 1] });
    const [directory] = roundTrip<DescribeLogDirsResponse>(node, "DescribeLogDirs", 4, {
      topics,
    }).results;
    const indexes = directory?.topics.flatMap((topic) =>
      topic.partitions.map((each) => each.partitionIndex as number),
    );
    expect(indexes).toEqual([0, 1]);
  });

  test("partitions of topics (OffsetForLeaderEpoch, DescribeQuorum)", () => {
    const node = startCoordinator();
    const countOf = (api: ApiName, version: number, request: object) =>
      roundTrip<{ topics: { partitions: object[] }[] }>(node, api, version, request).topics.flatMap(
        ({ partitions }) => partitions,
      ).length;
    const partitions = [0, 0, 1].map((partition, leaderEpoch) => ({
      partition,
      leaderEpoch,
      currentLeaderEpoch: -1,
    }));
    const topics = repeated({ topic: "t", partitions });
    expect(countOf("OffsetForLeaderEpoch", 4, { replicaId: -1, topics })).toBe(2);
    const quorum = { topicName: "__cluster_metadata", partitions: repeated({ partitionIndex: 0 }) };
    expect(countOf("DescribeQuorum", 2, { topics: [quorum, quorum] })).toBe(1);
  });

  test("groups, and partitions of groups (OffsetFetch)", () => {
    const node = startCoordinator();
    joinAndSync(node);
    expect(
      commit(node, 8, 5, { groupId: "alone", memberId: "", generationIdOrMemberEpoch: -1 }),
    ).toBe(0);
    const offsets = (of: readonly Pick<OffsetFetchResponse["topics"][number], "partitions">[]) =>
      of.flatMap((topic) => topic.partitions.map((each) => each.committedOffset as number));
    const topics = [
      { name: "t", partitionIndexes: repeated(0) },
      { name: "t", partitionIndexes: [0, 1] },
    ];
    const one = roundTrip<OffsetFetchResponse>(node, "OffsetFetch", 7, {
      groupId: "alone",
      topics,
      groups: [],
      requireStable: false,
    });
    expect(offsets(one.topics)).toEqual([5, -1]);
    const group = {
      groupId: "alone",
      memberId: null,
      memberEpoch: -1,
      topics: topics.map((topic) => ({ ...topic, topicId: noTopicId })),
    };
    const all = roundTrip<OffsetFetchResponse>(node, "OffsetFetch", 8, {
      groupId: "",
      topics: [],
      groups: [group, group, group],
      requireStable: false,
    });
    expect(all.groups.map((each) => offsets(each.topics))).toEqual([[5, -1]]);
  });

  test("groups and their coordinators (DescribeGroups, FindCoordinator)", () => {
    const node = startCoordinator();
    joinAndSync(node);
    const described = roundTrip<DescribeGroupsResponse>(node, "DescribeGroups", 5, {
      groups: [...repeated("g"), ...repeated("none")],
      includeAuthorizedOperations: false,
    });
    expect(described.groups.map((each) => each.groupId)).toEqual(["g", "none"]);
    const found = roundTrip<FindCoordinatorResponse>(node, "FindCoordinator", 4, {
      key: "",
      keyType: 0,
      coordinatorKeys: repeated("g"),
    });
    expect(found.coordinators.map((each) => each.key)).toEqual(["g"]);
  });

  test("resources (DescribeConfigs)", () => {
    const resource = { resourceType: 4, resourceName: "1", configurationKeys: null };
    const response = roundTrip<DescribeConfigsResponse>(startCoordinator(), "DescribeConfigs", 4, {
      resources: [...repeated(resource), ...repeated({ ...resource, resourceName: "" })],
      includeSynonyms: true,
      includeDocumentation: true,
    });
    expect(response.results.map((each) => each.resourceName)).toEqual(["1", ""]);
  });
});

describe("amplification: response limits", () => {
  test("DescribeConfigs closes the connection instead of building an oversized response", () => {
    const node = startCoordinator();
    const resources = Array.from({ length: responseEntriesMax / 4 }, (_, i) => ({
      resourceType: 32,
      resourceName: `g${i}`,
      configurationKeys: null,
    }));
    const request = { resources, includeSynonyms: true, includeDocumentation: true };
    expect(node.request("DescribeConfigs", 4, request, 7)).toBeUndefined();
    expect(node.closed.map((each) => each.connection)).toEqual([7]);
    const some = { ...request, resources: resources.slice(0, 1000) };
    expect(node.request<DescribeConfigsResponse>("DescribeConfigs", 4, some)?.results).toHaveLength(
      1000,
    );
  });

  test("DescribeConfigs describes every topic, however many entries that takes", () => {
    const node = startCoordinator();
    node.node.broker.budgets.responses.capacity = 1000;
    const resources = [{ resourceType: 2, resourceName: "t", configurationKeys: null }];
    const request = { resources, includeSynonyms: true, includeDocumentation: false };
    expect(node.request("DescribeConfigs", 4, request)).toMatchObject({
      results: [{ errorCode: 0 }],
    });
  });

  test("a cluster of 100,000 partitions fits in one Metadata", () => {
    const node = startCoordinator();
    for (let i = 0; i < 10; i += 1) {
      node.request("CreateTopics", 7, {
        topics: [
          {
            name: `wide-${i}`,
            numPartitions: 10_000,
            replicationFactor: 1,
            assignments: [],
            configs: [],
          },
        ],
        timeoutMs: 1000,
        validateOnly: false,
      });
    }
    const response = node.request<MetadataResponse>("Metadata", 12, metadata(null));
    if (response === undefined) throw new Error("Metadata got no response");
    const writer = new Writer();
    expect(encodeResponseFrame(apis.Metadata, 12, 1, writer, response, responseBytesMax)).toBe(
      true,
    );
    expect(writer.position).toBeGreaterThan(100_000 * 20);
  });
});

describe("amplification: work and internal records", () => {
  const groupId = "g".repeat(32_000);

  test("OffsetCommit rejects a request whose records would be too large", () => {
    const node = startCoordinator();
    const partition = {
      partitionIndex: 0,
      committedOffset: 1,
      committedLeaderEpoch: -1,
      committedMetadata: "",
    };
    const topics = [{ name: "t", topicId: noTopicId, partitions: repeated(partition) }];
    expect(
      roundTrip<object>(node, "OffsetCommit", 9, commitRequest(node, 9, 0, { groupId, topics })),
    ).toMatchObject({
      topics: [{ partitions: repeated({ errorCode: ErrorCode.INVALID_COMMIT_OFFSET_SIZE }) }],
    });
    expect(committedOffset(node, groupId)).toBe(-1);
  });

  test("OffsetDelete writes one tombstone for a repeated partition", () => {
    const node = startCoordinator();
    commit(node, 9, 1, { groupId });
    const topics = repeated({ name: "t", partitions: [{ partitionIndex: 0 }] });
    roundTrip(node, "OffsetDelete", 0, { groupId, topics });
    expect<number>(node.node.broker.partitions.endOf(shardSlot(node, groupId))).toBe(2);
  });

  test("DeleteRecords handles a repeated partition once", () => {
    const topics = [{ name: "t", partitions: repeated({ partitionIndex: 0, offset: 0 }) }];
    expect(
      roundTrip<object>(startCoordinator(), "DeleteRecords", 2, { topics, timeoutMs: 1 }),
    ).toMatchObject({
      topics: [{ partitions: [{ errorCode: ErrorCode.NONE }] }],
    });
  });

  test("ElectLeaders does not repeat a long topic name for each partition", () => {
    const topicPartitions = [{ topic: groupId, partitions: repeated(0) }];
    const response = roundTrip(startCoordinator(), "ElectLeaders", 2, {
      electionType: 0,
      topicPartitions,
      timeoutMs: 1,
    });
    expect(JSON.stringify(response).length).toBeLessThan(groupId.length + 100 * times);
  });
});
