// The group APIs on an in-memory node, in every version and through the real codecs.

import { describe, expect, test } from "bun:test";
import type { DescribeGroupsResponse } from "../../../proto/kafka/15_describe_groups.ts";
import type { FindCoordinatorResponse } from "../../../proto/kafka/10_find_coordinator.ts";
import type { JoinGroupResponse } from "../../../proto/kafka/11_join_group.ts";
import type { LeaveGroupResponse } from "../../../proto/kafka/13_leave_group.ts";
import type { ListGroupsResponse } from "../../../proto/kafka/16_list_groups.ts";
import type { OffsetCommitResponse } from "../../../proto/kafka/08_offset_commit.ts";
import type { OffsetDeleteResponse } from "../../../proto/kafka/47_offset_delete.ts";
import type { OffsetFetchResponse } from "../../../proto/kafka/09_offset_fetch.ts";
import type { SyncGroupResponse } from "../../../proto/kafka/14_sync_group.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import { startNode } from "../scripted.ts";
import {
  longMs,
  offsetsTopic,
  noRebalanceDelay,
  roundTripRequest,
  send,
  responseTo,
  roundTrip,
  findCoordinator,
  startCoordinator,
  idOf,
  noBytes,
  subscription,
  joinRequest,
  joinAndSync,
  syncRequest,
  sync,
  commitRequest,
  commit,
  codeOf,
  committedOffset,
  describeGroup,
} from "./group_requests.ts";

describe("finding the coordinator", () => {
  test("the first FindCoordinator creates __consumer_offsets and waits for it (v0-6)", () => {
    for (let version = 0; version <= 6; version += 1) {
      const node = startNode({ "offsets.topic.num.partitions": "7" });
      expect(node.node.broker.image.topicByName(offsetsTopic)).toBeUndefined();
      const found = findCoordinator(node, version);
      const one = version < 4 ? found : found.coordinators[0];
      expect([version, one?.errorCode, one?.nodeId as number, one?.host, one?.port]).toEqual([
        version,
        0,
        1,
        "127.0.0.1",
        9092,
      ]);
      const topic = node.node.broker.image.topicByName(offsetsTopic);
      expect([topic?.slots.length, topic?.internal, topic?.compacts]).toEqual([7, true, true]);
    }
  });

  test("several keys are resolved in one request (v4)", () => {
    const found = roundTrip<FindCoordinatorResponse>(startCoordinator(), "FindCoordinator", 4, {
      key: "",
      keyType: 0,
      coordinatorKeys: ["a", "b", ""],
    });
    expect(found.coordinators.map((each) => [each.key, each.errorCode, each.errorMessage])).toEqual(
      [
        ["a", 0, null],
        ["b", 0, null],
        ["", 0, null],
      ],
    );
  });

  test("unsupported and unknown key types are rejected", () => {
    const node = startNode();
    const table: [number, number, number][] = [
      [5, 2, ErrorCode.INVALID_REQUEST],
      [6, 2, ErrorCode.UNSUPPORTED_VERSION],
      [3, 9, ErrorCode.INVALID_REQUEST],
    ];
    for (const [version, keyType, code] of table) {
      const found = findCoordinator(node, version, keyType);
      const one = version < 4 ? found : found.coordinators[0];
      expect([version, keyType, one?.errorCode, one?.nodeId as number]).toEqual([
        version,
        keyType,
        code,
        -1,
      ]);
    }
    expect(node.node.broker.image.topicByName(offsetsTopic)).toBeUndefined();
  });

  test("JoinGroup creates __consumer_offsets, while other requests get NOT_COORDINATOR", () => {
    const node = startNode(noRebalanceDelay);
    expect(
      roundTrip<{ errorCode: number }>(node, "Heartbeat", 4, {
        groupId: "g",
        generationId: 1,
        memberId: "m",
        groupInstanceId: null,
      }).errorCode,
    ).toBe(ErrorCode.NOT_COORDINATOR);
    expect(
      roundTrip<ListGroupsResponse>(node, "ListGroups", 5, { statesFilter: [], typesFilter: [] })
        .groups,
    ).toEqual([]);
    expect(node.node.broker.image.topicByName(offsetsTopic)).toBeUndefined();
    expect(roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, joinRequest()).errorCode).toBe(
      ErrorCode.MEMBER_ID_REQUIRED,
    );
  });
});

describe("members", () => {
  test("a member joins, syncs, heartbeats and leaves in every API version", () => {
    for (let version = 0; version <= 9; version += 1) {
      const node = startCoordinator();
      const v = (newest: number): number => Math.min(version, newest);
      let response = roundTrip<JoinGroupResponse>(node, "JoinGroup", version, joinRequest());
      if (version >= 4) {
        expect([version, response.errorCode]).toEqual([version, ErrorCode.MEMBER_ID_REQUIRED]);
        expect(response.protocolName).toBe(version >= 7 ? null : "");
        response = roundTrip(
          node,
          "JoinGroup",
          version,
          joinRequest({ memberId: response.memberId }),
        );
      }
      const { memberId, generationId } = response;
      expect([
        version,
        response.errorCode,
        response.leader,
        response.protocolName,
        response.members.length,
      ]).toEqual([version, 0, memberId, "range", 1]);
      expect(response.members[0]?.metadata).toEqual(subscription);
      const assignment = new Uint8Array([1, 2, 3]);
      const synced = roundTrip<SyncGroupResponse>(
        node,
        "SyncGroup",
        v(5),
        syncRequest(memberId, generationId, [{ memberId, assignment }]),
      );
      expect([version, synced.errorCode, synced.assignment]).toEqual([version, 0, assignment]);
      const heartbeat = () =>
        roundTrip<{ errorCode: number }>(node, "Heartbeat", v(4), {
          groupId: "g",
          generationId,
          memberId,
          groupInstanceId: null,
        }).errorCode;
      expect(heartbeat()).toBe(0);
      const batched = v(5) >= 3;
      const leaving = {
        groupId: "g",
        memberId: batched ? "" : memberId,
        members: batched ? [{ memberId, groupInstanceId: null, reason: null }] : [],
      };
      const left = roundTrip<LeaveGroupResponse>(node, "LeaveGroup", v(5), leaving);
      expect([version, left.errorCode, left.members.map((each) => each.errorCode)]).toEqual([
        version,
        0,
        batched ? [0] : [],
      ]);
      expect(heartbeat()).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
      const again = roundTrip<LeaveGroupResponse>(node, "LeaveGroup", v(5), leaving);
      expect([version, again.errorCode, again.members.map((each) => each.errorCode)]).toEqual(
        batched
          ? [version, 0, [ErrorCode.UNKNOWN_MEMBER_ID]]
          : [version, ErrorCode.UNKNOWN_MEMBER_ID, []],
      );
    }
  });

  test("the rebalance timeout of JoinGroup v0 is its session timeout", () => {
    const node = startCoordinator();
    const first = roundTrip<JoinGroupResponse>(
      node,
      "JoinGroup",
      0,
      joinRequest({ sessionTimeoutMs: 6_000 }),
    );
    sync(node, first.memberId, first.generationId, []);
    const second = send(node, "JoinGroup", 0, joinRequest({ sessionTimeoutMs: 6_000 }));
    const heartbeat = {
      groupId: "g",
      generationId: first.generationId,
      memberId: first.memberId,
      groupInstanceId: null,
    };
    // The first member sends heartbeats but does not rejoin.
    for (let waited = 0; waited < 5_900; waited += 100) {
      roundTrip(node, "Heartbeat", 0, heartbeat);
      node.tick(100);
    }
    expect(node.responseTo(second)).toBeUndefined();
    node.tick(100);
    expect(responseTo<JoinGroupResponse>(node, "JoinGroup", second)?.errorCode).toBe(0);
  });

  test("SyncGroup v5 requires the protocol type and name", () => {
    const node = startCoordinator();
    const { memberId, generationId } = joinAndSync(node);
    const code = (version: number, overrides: object): number =>
      roundTrip<SyncGroupResponse>(
        node,
        "SyncGroup",
        version,
        syncRequest(memberId, generationId, [], overrides),
      ).errorCode;
    expect(code(5, { protocolType: null })).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
    expect(code(5, { protocolName: null })).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
    expect(code(5, { groupId: "", protocolName: null })).toBe(
      ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
    );
    expect(code(4, {})).toBe(0);
  });

  test("a repeated protocol counts once", () => {
    const node = startCoordinator();
    const twice = [
      { name: "range", metadata: subscription },
      { name: "range", metadata: noBytes },
    ];
    const { memberId } = joinAndSync(node, { protocols: twice });
    expect(
      roundTrip<JoinGroupResponse>(
        node,
        "JoinGroup",
        9,
        joinRequest({ memberId, protocols: twice }),
      ).errorCode,
    ).toBe(0);
  });

  test("member metadata is copied out of the request buffer", () => {
    const node = startCoordinator();
    const metadata = new Uint8Array(subscription);
    const { memberId } = roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, joinRequest());
    const request = roundTripRequest(
      "JoinGroup",
      9,
      joinRequest({ memberId, protocols: [{ name: "range", metadata }] }),
    ) as { protocols: { metadata: Uint8Array }[] }; // proof: encoded here
    const call = node.send("JoinGroup", 9, request);
    node.runUntilIdle();
    request.protocols[0]?.metadata.fill(0xff);
    expect(node.responseTo<JoinGroupResponse>(call)?.members[0]?.metadata).toEqual(subscription);
  });

  test("ticks alone complete a waiting join and expire a member", () => {
    const node = startCoordinator({});
    const id = roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, joinRequest()).memberId;
    const waiting = send(node, "JoinGroup", 9, joinRequest({ memberId: id }));
    node.tick(2_900);
    expect(node.responseTo(waiting)).toBeUndefined();
    node.tick(100);
    expect(responseTo<JoinGroupResponse>(node, "JoinGroup", waiting)?.errorCode).toBe(0);
    node.tick(10_000);
    node.tick(20_000);
    expect(describeGroup(node).groupState).toBe("Empty");
  });
});

describe("committed offsets", () => {
  test(
    "offsets are committed and fetched in every version of both APIs",
    () => {
      for (let version = 2; version <= 10; version += 1) {
        const node = startCoordinator();
        expect([version, commit(node, version, 40 + version)]).toEqual([version, 0]);
        expect([version, committedOffset(node)]).toEqual([version, 40 + version]);
      }
      const node = startCoordinator();
      commit(node, 9, 77);
      for (let version = 1; version <= 10; version += 1) {
        const byId = version >= 10;
        const topic = {
          name: byId ? "" : "t",
          topicId: byId ? idOf(node, "t") : noTopicId,
          partitionIndexes: [0, 1, 99],
        };
        const single = { name: "t", partitionIndexes: [0, 1, 99] };
        const groups =
          version < 8 ? [] : [{ groupId: "g", memberId: null, memberEpoch: -1, topics: [topic] }];
        const response = roundTrip<OffsetFetchResponse>(node, "OffsetFetch", version, {
          groupId: version < 8 ? "g" : "",
          topics: version < 8 ? [single] : [],
          groups,
          requireStable: version >= 7,
        });
        const topics = version < 8 ? response.topics : response.groups[0]?.topics;
        expect([
          version,
          topics?.[0]?.partitions.map((each) => [
            each.committedOffset as number,
            each.metadata,
            each.errorCode,
          ]),
        ]).toEqual([
          version,
          [
            [77, "m", 0],
            [-1, "", 0],
            [-1, "", 0],
          ],
        ]);
      }
    },
    longMs,
  );

  test("null topics returns all of a group's offsets (v2, v8, v10)", () => {
    const node = startCoordinator(noRebalanceDelay, ["t", "u"]);
    commit(node, 9, 1);
    commit(node, 9, 2, { topic: "u", partition: 2 });
    const names = (
      topics: readonly { readonly name?: string; readonly topicId?: string }[] | undefined,
    ) => topics?.map((each) => each.name || each.topicId);
    const old = roundTrip<OffsetFetchResponse>(node, "OffsetFetch", 2, {
      groupId: "g",
      topics: null,
      groups: [],
      requireStable: false,
    });
    expect(names(old.topics)).toEqual(["t", "u"]);
    const fetchGroups = (version: number) =>
      roundTrip<OffsetFetchResponse>(node, "OffsetFetch", version, {
        groupId: "",
        topics: [],
        groups: ["g", "unknown"].map((groupId) => ({
          groupId,
          memberId: null,
          memberEpoch: -1,
          topics: null,
        })),
        requireStable: false,
      }).groups;
    expect(
      fetchGroups(8).map((group) => [group.groupId, group.errorCode, names(group.topics)]),
    ).toEqual([
      ["g", 0, ["t", "u"]],
      ["unknown", 0, []],
    ]);
    expect(names(fetchGroups(10)[0]?.topics)).toEqual([idOf(node, "t"), idOf(node, "u")]);
  });

  test("unknown partitions fail without affecting the rest of a commit", () => {
    const node = startCoordinator();
    const partitions = [0, 99].map((partitionIndex) => ({
      partitionIndex,
      committedOffset: 5,
      committedLeaderEpoch: -1,
      committedMetadata: null,
    }));
    const byName = {
      ...commitRequest(node, 9, 0),
      topics: ["unknown", "t"].map((name) => ({ name, topicId: noTopicId, partitions })),
    };
    const named = roundTrip<OffsetCommitResponse>(node, "OffsetCommit", 9, byName);
    const codes = (response: OffsetCommitResponse) =>
      response.topics.map((topic) => topic.partitions.map((each) => each.errorCode));
    expect(codes(named)).toEqual([
      [3, 3],
      [0, 3],
    ]);
    const byId = {
      ...commitRequest(node, 10, 0),
      topics: ["AAAAAAAAAAAAAAAAAAAAAg", idOf(node, "t")].map((topicId) => ({
        name: "",
        topicId,
        partitions,
      })),
    };
    const identified = roundTrip<OffsetCommitResponse>(node, "OffsetCommit", 10, byId);
    expect(codes(identified)).toEqual([
      [100, 100],
      [0, 3],
    ]);
    expect(identified.topics.map((topic) => topic.topicId as string)).toEqual([
      "AAAAAAAAAAAAAAAAAAAAAg",
      idOf(node, "t"),
    ]);
    expect(committedOffset(node)).toBe(5);
  });

  test("OffsetFetch returns UNKNOWN_TOPIC_ID (v10)", () => {
    const node = startCoordinator();
    const topics = [{ name: "", topicId: "AAAAAAAAAAAAAAAAAAAAAg", partitionIndexes: [0] }];
    const response = roundTrip<OffsetFetchResponse>(node, "OffsetFetch", 10, {
      groupId: "",
      topics: [],
      groups: [{ groupId: "g", memberId: "", memberEpoch: -1, topics }],
      requireStable: false,
    });
    expect(response.groups[0]?.topics[0]?.partitions[0]).toMatchObject({
      errorCode: ErrorCode.UNKNOWN_TOPIC_ID,
      committedOffset: -1,
    });
  });

  test("error codes for an unknown group (OffsetFetch v1, v2, v8; OffsetCommit v8, v9)", () => {
    const node = startNode(noRebalanceDelay);
    const old = (version: number) =>
      roundTrip<OffsetFetchResponse>(node, "OffsetFetch", version, {
        groupId: "g",
        topics: [{ name: "t", partitionIndexes: [0] }],
        groups: [],
        requireStable: false,
      });
    expect(old(1).topics[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NOT_COORDINATOR);
    expect([old(2).errorCode, old(2).topics]).toEqual([ErrorCode.NOT_COORDINATOR, []]);
    const groups = [{ groupId: "g", memberId: null, memberEpoch: -1, topics: null }];
    const batched = roundTrip<OffsetFetchResponse>(node, "OffsetFetch", 8, {
      groupId: "",
      topics: [],
      groups,
      requireStable: false,
    });
    expect(batched.groups).toMatchObject([{ errorCode: ErrorCode.NOT_COORDINATOR, topics: [] }]);
    const withTopic = startCoordinator();
    const unknownMember = { generationIdOrMemberEpoch: 3, memberId: "m" };
    expect(commit(withTopic, 8, 1, unknownMember)).toBe(ErrorCode.ILLEGAL_GENERATION);
    expect(commit(withTopic, 9, 1, unknownMember)).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  });

  test("a commit is acknowledged only once it would survive a power failure", () => {
    for (const isSynced of [false, true]) {
      const node = startCoordinator();
      commit(node, 9, 1);
      node.autoSync = false;
      const waiting = send(node, "OffsetCommit", 9, commitRequest(node, 9, 2));
      const offsetFetch = send(node, "OffsetFetch", 7, {
        groupId: "g",
        topics: [{ name: "t", partitionIndexes: [0] }],
        groups: [],
        requireStable: false,
      });
      expect([node.responseTo(waiting), node.responseTo(offsetFetch)]).toEqual([
        undefined,
        undefined,
      ]);
      if (isSynced) {
        node.sync();
        node.runUntilIdle();
        expect(codeOf(responseTo<OffsetCommitResponse>(node, "OffsetCommit", waiting))).toBe(0);
      }
      const restarted = node.powerCut();
      findCoordinator(restarted);
      expect(committedOffset(restarted)).toBe(isSynced ? 2 : 1);
    }
  });

  test("deleting a topic deletes its offsets", () => {
    const node = startCoordinator(noRebalanceDelay, ["t", "u"]);
    commit(node, 9, 1);
    commit(node, 9, 2, { topic: "u" });
    const { broker } = node.node;
    const topic = broker.image.topicByName("t");
    if (topic === undefined) throw new Error("topic not found");
    broker.begin(node);
    broker.groups.onTopicDeleted(topic);
    broker.end();
    node.runUntilIdle();
    expect([committedOffset(node), committedOffset(node, "g", "u")]).toEqual([-1, 2]);
    const again = node.powerCut();
    findCoordinator(again);
    expect([committedOffset(again), committedOffset(again, "g", "u")]).toEqual([-1, 2]);
  });
});

describe("group administration", () => {
  test("groups of all shards are listed, by state and by type (v0-5)", () => {
    const node = startCoordinator();
    joinAndSync(node);
    for (let i = 0; i < 20; i += 1) commit(node, 9, 1, { groupId: `offsets-${i}` });
    const list = (version: number, overrides: object = {}): ListGroupsResponse["groups"] =>
      roundTrip<ListGroupsResponse>(node, "ListGroups", version, {
        statesFilter: [],
        typesFilter: [],
        ...overrides,
      }).groups;
    for (let version = 0; version <= 5; version += 1)
      expect([version, list(version).length]).toEqual([version, 21]);
    expect(list(4, { statesFilter: ["stable"] })).toMatchObject([
      { groupId: "g", protocolType: "consumer", groupState: "Stable" },
    ]);
    expect(list(4, { statesFilter: ["EMPTY"] }).length).toBe(20);
    expect(list(4, { statesFilter: ["NoSuchState"] })).toEqual([]);
    expect(list(5, { typesFilter: ["Classic"] })[0]?.groupType).toBe("classic");
    expect(list(5, { typesFilter: ["consumer", "unknown-type"] })).toEqual([]);
  });

  test("DescribeGroups reports existing and unknown groups in every version", () => {
    const node = startCoordinator();
    const { memberId } = joinAndSync(node);
    for (let version = 0; version <= 6; version += 1) {
      expect(describeGroup(node, version)).toMatchObject({
        errorCode: 0,
        groupState: "Stable",
        protocolType: "consumer",
        protocolData: "range",
        members: [
          {
            memberId,
            clientId: "test",
            clientHost: "/127.0.0.1",
            memberMetadata: subscription,
            memberAssignment: new Uint8Array([7]),
          },
        ],
      });
      expect(describeGroup(node, version, "unknown")).toMatchObject(
        version < 6
          ? {
              errorCode: 0,
              groupState: "Dead",
              authorizedOperations: version < 3 ? -2147483648 : 3400,
            }
          : {
              errorCode: ErrorCode.GROUP_ID_NOT_FOUND,
              groupState: "Dead",
              errorMessage: "Group unknown not found.",
              authorizedOperations: -2147483648,
            },
      );
    }
    expect(describeGroup(node, 5).authorizedOperations).toBe(3400);
    expect(describeGroup(node, 2).authorizedOperations).toBe(-2147483648);
    expect(
      roundTrip<DescribeGroupsResponse>(node, "DescribeGroups", 6, {
        groups: [],
        includeAuthorizedOperations: false,
      }).groups,
    ).toEqual([]);
  });

  test("groups are deleted in every version", () => {
    for (let version = 0; version <= 3; version += 1) {
      const node = startCoordinator();
      joinAndSync(node);
      commit(node, 9, 1, { groupId: "offsets" });
      const response = roundTrip<{
        results: { groupId: string; errorCode: number; errorMessage: string | null }[];
      }>(node, "DeleteGroups", version, { groupsNames: ["g", "offsets", "unknown", "offsets"] });
      const hasMessages = version >= 3;
      expect(
        response.results.map((each) => [each.groupId, each.errorCode, each.errorMessage]),
      ).toEqual([
        ["g", ErrorCode.NON_EMPTY_GROUP, hasMessages ? "Group g has members." : null],
        ["offsets", 0, null],
        ["unknown", ErrorCode.GROUP_ID_NOT_FOUND, hasMessages ? "Group unknown not found." : null],
      ]);
      expect(committedOffset(node, "offsets")).toBe(-1);
    }
  });

  test("OffsetDelete skips topics that the group subscribes to", () => {
    const node = startCoordinator(noRebalanceDelay, ["t", "u"]);
    const { memberId, generationId } = joinAndSync(node);
    for (const topic of ["t", "u"])
      commit(node, 9, 1, { topic, memberId, generationIdOrMemberEpoch: generationId });
    const topics = ["t", "u", "unknown"].map((name) => ({
      name,
      partitions: [{ partitionIndex: 0 }, { partitionIndex: 99 }],
    }));
    const response = roundTrip<OffsetDeleteResponse>(node, "OffsetDelete", 0, {
      groupId: "g",
      topics,
    });
    expect([
      response.errorCode,
      response.topics.map((topic) => topic.partitions.map((each) => each.errorCode)),
    ]).toEqual([
      0,
      [
        [86, 3],
        [0, 3],
        [3, 3],
      ],
    ]);
    expect([committedOffset(node), committedOffset(node, "g", "u")]).toEqual([1, -1]);
    const missing = roundTrip<OffsetDeleteResponse>(node, "OffsetDelete", 0, {
      groupId: "unknown",
      topics,
    });
    expect([missing.errorCode, missing.topics]).toEqual([ErrorCode.GROUP_ID_NOT_FOUND, []]);
  });
});

test("negative offsets and extreme retention times are stored, and saturated offsets are rejected", () => {
  const max = Number.MAX_SAFE_INTEGER;
  for (const [offset, retentionTimeMs] of [
    [-2, -1],
    [-1001, max],
    [max - 1, -max],
  ] as const) {
    const node = startCoordinator();
    expect(commit(node, 2, offset, { retentionTimeMs })).toBe(ErrorCode.NONE);
    expect(commit(node, 2, max)).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
    expect(committedOffset(node.powerCut())).toBe(offset);
  }
});
