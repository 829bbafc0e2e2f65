// One KIP-848 group with up to three consumer protocol members and one classic member.
//
// A single classic member never waits for another one, so no outcome depends on timing. The range
// assignor orders members by ID, and "~" sorts after any ID that a server generates.

import * as fc from "fast-check";
import { ErrorCode } from "../../../../src/base/error_code.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { awaitMetadata } from "../metadata_barrier.ts";
import type { Request, Session } from "../session.ts";
import { list, remove, subscription } from "./groups.ts";
import { createTopic, deleteTopics, topicRef } from "./topics.ts";

type Heartbeat = Request<"ConsumerGroupHeartbeat">;

class Member {
  memberId = "unknown";
  instanceId: string | null = null;
  epoch = 0;
  assigned: Heartbeat["topicPartitions"] = [];
  owned: Heartbeat["topicPartitions"] = [];
}

class Group {
  readonly members = { a: new Member(), b: new Member(), c: new Member(), classic: new Member() };
  joins = 0;
}

const longMs = 600_000;
const consumer = fc.constantFrom("a", "b", "c");
const anyMember = fc.constantFrom("a", "b", "classic");
const epochDelta = mostly(0, -1, -1, -2, 1);

function identify(session: Session, name: keyof Group["members"], delta = 0) {
  const { memberId, instanceId, epoch } = session.state(Group).members[name];
  const memberEpoch = Math.max(1, epoch + delta);
  return {
    groupId: session.prefix,
    memberId,
    instanceId,
    groupInstanceId: instanceId,
    memberEpoch,
    generationId: memberEpoch,
    generationIdOrMemberEpoch: memberEpoch,
  };
}

async function sendHeartbeat(
  session: Session,
  self: Member,
  version: number,
  request: Heartbeat,
): Promise<void> {
  const response = await session.send("ConsumerGroupHeartbeat", version, request);
  if (response?.errorCode !== ErrorCode.NONE) return;
  self.memberId = response.memberId ?? self.memberId;
  self.epoch = response.memberEpoch;
  self.owned = request.topicPartitions ?? self.owned;
  self.assigned = response.assignment?.topicPartitions ?? self.assigned;
}

const join = command(
  "Join",
  {
    version: versionOf("ConsumerGroupHeartbeat"),
    name: consumer,
    isRestart: fc.constantFrom(true, true, false),
    topics: mostly(["t"], ["missing"], []),
    fields: mostly(
      {},
      { rackId: "r" },
      { rackId: " " },
      { groupId: "" },
      { instanceId: "" },
      { memberEpoch: -3 },
      { rebalanceTimeoutMs: -1 },
      { topicPartitions: null },
      { subscribedTopicNames: null },
      { serverAssignor: "range" },
      { serverAssignor: "nope" },
    ),
  },
  (session, { version, name, isRestart, topics, fields }) => {
    const group = session.state(Group);
    const self = group.members[name];
    return sendHeartbeat(session, self, version, {
      ...identify(session, name),
      ...((isRestart || self.epoch === 0) && { memberId: `~${name}${group.joins++}` }),
      memberEpoch: 0,
      rebalanceTimeoutMs: longMs,
      subscribedTopicNames: topics.map((suffix) => topicRef(session, suffix).name),
      topicPartitions: [],
      ...fields,
    });
  },
);

const heartbeat = command(
  "ConsumerGroupHeartbeat",
  {
    name: consumer,
    epochDelta,
    reports: fc.constantFrom("assigned", "assigned", "owned", null),
    topics: mostly(null, ["t"], ["t"], ["missing"], []),
    rebalanceTimeoutMs: fc.constantFrom(-1, longMs),
    // Valid regexes are resolved in the background, at a moment that a client cannot observe.
    subscribedTopicRegex: mostly(null, "", "(", "(?=a)"),
  },
  (session, args) => {
    const self = session.state(Group).members[args.name];
    return sendHeartbeat(session, self, 1, {
      ...args,
      ...identify(session, args.name, args.epochDelta),
      subscribedTopicNames: args.topics?.map((suffix) => topicRef(session, suffix).name),
      topicPartitions: args.reports && self[args.reports],
    });
  },
);

const leave = command(
  "Leave",
  { name: consumer, memberEpoch: fc.constantFrom(-1, -2) },
  (session, { name, memberEpoch }) =>
    session.send("ConsumerGroupHeartbeat", 1, { ...identify(session, name), memberEpoch }),
);

const classicJoin = command(
  "JoinGroup",
  { isRestart: fc.boolean() },
  async (session, { isRestart }) => {
    const self = session.state(Group).members.classic;
    const request = {
      ...identify(session, "classic"),
      ...((self.epoch === 0 || (isRestart && self.instanceId !== null)) && { memberId: "" }),
      sessionTimeoutMs: longMs,
      rebalanceTimeoutMs: longMs,
      protocolType: "consumer",
      protocols: [{ name: "range", metadata: subscription(topicRef(session).name, 0) }],
    };
    let response = await session.send("JoinGroup", 9, request);
    if (response?.errorCode === ErrorCode.MEMBER_ID_REQUIRED)
      response = await session.send("JoinGroup", 9, { ...request, memberId: response.memberId });
    self.epoch = Math.max(0, response?.generationId ?? 0);
    if (response?.errorCode !== ErrorCode.NONE) return;
    self.memberId = response.memberId;
    await session.send("SyncGroup", 4, identify(session, "classic"));
  },
);

const classicHeartbeat = command(
  "Heartbeat",
  { name: mostly("classic", "a"), epochDelta },
  (session, args) => session.send("Heartbeat", 4, identify(session, args.name, args.epochDelta)),
);

const classicLeave = command("LeaveGroup", { name: anyMember }, (session, { name }) => {
  const members = [identify(session, name)];
  if (name === "classic") session.state(Group).members.classic.epoch = 0;
  return session.send("LeaveGroup", 5, { groupId: session.prefix, members });
});

const commit = command(
  "OffsetCommit",
  {
    version: mostly(9, 8, 10),
    name: fc.option(anyMember),
    epochDelta: fc.constantFrom(0, -1, -2, 1),
    partitionIndex: fc.nat(1),
    committedOffset: fc.nat(100),
  },
  (session, args) =>
    session.send("OffsetCommit", args.version, {
      groupId: session.prefix,
      ...(args.name && identify(session, args.name, args.epochDelta)),
      topics: [{ ...topicRef(session), partitions: [args] }],
    }),
);

const fetchOffsets = command(
  "OffsetFetch",
  { version: versionOf("OffsetFetch", 8), name: anyMember, epochDelta },
  (session, args) =>
    session.send("OffsetFetch", args.version, {
      groups: [{ ...identify(session, args.name, args.epochDelta), topics: null }],
    }),
);

const describe = command(
  "ConsumerGroupDescribe",
  {
    version: versionOf("ConsumerGroupDescribe"),
    includeAuthorizedOperations: fc.boolean(),
    others: mostly([], [""], ["missing"]),
  },
  (session, args) =>
    session.send("ConsumerGroupDescribe", args.version, {
      ...args,
      groupIds: [session.prefix, ...args.others],
    }),
);

const addPartitions = command(
  "CreatePartitions",
  { count: fc.constantFrom(3, 5) },
  async (session, { count }) => {
    await session.send("CreatePartitions", 3, {
      topics: [{ ...topicRef(session), count }],
      timeoutMs: longMs,
    });
    await awaitMetadata(session);
  },
);

export const consumerGroupFamily: Family = {
  name: "consumer-groups",
  description:
    "KIP-848 reconciliation with the range assignor, static members, stale epochs, added partitions, offsets by member epoch, and migration to and from the classic protocol",
  weight: 4,
  setup: command(
    "CreateTopic",
    { staticMembers: fc.subarray<"a" | "b" | "classic">(["a", "b", "classic"]) },
    (session, { staticMembers }) => {
      for (const name of staticMembers) session.state(Group).members[name].instanceId = name;
      return createTopic(session);
    },
  ),
  commands: weighted(
    [7, join],
    [14, heartbeat],
    [4, leave],
    [4, classicJoin],
    [2, classicHeartbeat],
    [1, classicLeave],
    [5, commit],
    [2, fetchOffsets],
    [5, describe],
    [1, addPartitions],
    [1, list],
    [1, remove],
  ),
  cleanUp: deleteTopics,
};
