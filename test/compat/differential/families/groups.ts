// One classic consumer group and its offsets.
//
// Two rules make the outcome independent of timing. A command that starts a rebalance also completes
// its join phase, by letting the other member rejoin. And there are only two members, because Kafka
// picks the successor of a leader by the hash of a random member ID.

import * as fc from "fast-check";
import { ErrorCode } from "../../../../src/base/error_code.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { poll, type Request, type Session } from "../session.ts";
import { createTopic, deleteTopics, topicRef } from "./topics.ts";

class Member {
  memberId = "";
  /** Its previous member ID, which the coordinator has fenced or forgotten. */
  staleId = "unknown";
  groupInstanceId: string | null = null;
  lastJoin: Request<"JoinGroup"> = {};
  /** Of its last successful join. */
  topic = "";
}

class Group {
  readonly members = { a: new Member(), b: new Member() };
  generationId = 0;
  leader = "";
}

const longMs = 600_000;
const member = fc.constantFrom("a", "b");
const callers = fc.record({
  member,
  variant: mostly(
    "valid",
    "stale-id",
    "no-instance-id",
    "old-generation",
    "next-generation",
    "empty-group-id",
  ),
});
type Caller = typeof callers extends fc.Arbitrary<infer T> ? T : never;

function identify(session: Session, { member: name, variant }: Caller) {
  const group = session.state(Group);
  const { memberId, staleId, groupInstanceId } = group.members[name];
  const generationId =
    group.generationId +
    Number(variant === "next-generation") -
    Number(variant === "old-generation");
  return {
    groupId: variant === "empty-group-id" ? "" : session.prefix,
    memberId: variant === "stale-id" ? staleId : memberId,
    groupInstanceId: variant === "no-instance-id" ? null : groupInstanceId,
    generationId,
  };
}

/** Encodes a version 0 consumer subscription, which the coordinator parses for OffsetDelete. */
export function subscription(topic: string, userDataBytes: number): Buffer {
  const bytes = Buffer.alloc(12 + topic.length + userDataBytes);
  bytes.writeInt32BE(1, 2);
  bytes.writeInt16BE(topic.length, 6);
  bytes.write(topic, 8);
  bytes.writeInt32BE(userDataBytes, 8 + topic.length);
  return bytes;
}

async function stateOf(session: Session): Promise<string | undefined> {
  const { groups } = await session.query("DescribeGroups", 5, { groups: [session.prefix] });
  return groups[0]?.groupState;
}

/** Exposes an intended difference when it arises, before it can cause others. */
async function compareUnusedGroup(session: Session): Promise<void> {
  if (session.state(Group).generationId > 0) return;
  const { topics } = await session.query("OffsetFetch", 7, {
    groupId: session.prefix,
    topics: null,
  });
  if (topics.length > 0) return;
  // This deletes nothing. Unlike DescribeGroups, it also sees a group that Kafka has only in memory.
  const { errorCode } = await session.query("OffsetDelete", 0, { groupId: session.prefix });
  session.exchanges.push({ api: "OffsetDelete", version: 0, response: { unusedGroup: errorCode } });
}

async function sendJoin(
  session: Session,
  self: Member,
  version: number,
  request: Request<"JoinGroup">,
): Promise<void> {
  let response = await session.send("JoinGroup", version, request);
  if (response?.errorCode === ErrorCode.MEMBER_ID_REQUIRED)
    response = await session.send("JoinGroup", version, {
      ...request,
      memberId: response.memberId,
    });
  if (response?.errorCode !== ErrorCode.NONE) return;
  const { memberId, generationId, leader } = response;
  const group = session.state(Group);
  group.generationId = generationId;
  // Before version 9, a restarted static leader is given its old member ID as the leader.
  group.leader = leader === self.memberId ? memberId : leader;
  if (self.memberId !== "" && self.memberId !== memberId) self.staleId = self.memberId;
  self.memberId = memberId;
  self.lastJoin = { ...request, memberId };
}

/** Does what a consumer does when a rebalance begins: heartbeats, commits and rejoins. */
async function rejoin(session: Session, name: Caller["member"]): Promise<void> {
  const identity = identify(session, { member: name, variant: "valid" });
  await session.send("Heartbeat", 4, identity);
  const topics = [
    { ...topicRef(session), partitions: [{ committedOffset: identity.generationId }] },
  ];
  await session.send("OffsetCommit", 8, {
    ...identity,
    generationIdOrMemberEpoch: identity.generationId,
    topics,
  });
  const self = session.state(Group).members[name];
  await sendJoin(session, self, 9, self.lastJoin);
}

const join = command(
  "JoinGroup",
  {
    version: versionOf("JoinGroup"),
    caller: callers,
    restart: fc.boolean(),
    sessionTimeoutMs: mostly(longMs, 1_800_000, 1_800_001, 5999),
    rebalanceTimeoutMs: mostly(longMs, 2 ** 31 - 1),
    protocolType: mostly("consumer", "connect", "connect", ""),
    // Every list has the same order of preference, because Kafka breaks a tied vote arbitrarily.
    assignors: mostly(["range", "sticky"], ["range"], ["sticky"], []),
    topic: mostly("t", "missing"),
    userDataBytes: mostly(0, 1, 200_000),
  },
  async (session, args) => {
    const { members } = session.state(Group);
    const self = members[args.caller.member];
    const { groupInstanceId } = self;
    const metadata = subscription(topicRef(session, args.topic).name, args.userDataBytes);
    const protocols = args.assignors.map((name) => ({ name, metadata }));
    const request = { ...args, ...identify(session, args.caller), groupInstanceId, protocols };
    if (groupInstanceId !== null && args.restart) request.memberId = "";
    const version = groupInstanceId === null ? args.version : Math.max(5, args.version);
    const other = args.caller.member === "a" ? "b" : "a";
    const { lastJoin } = self;
    const isStableRestart =
      groupInstanceId !== null && request.memberId === "" && (await stateOf(session)) === "Stable";
    const { generationId } = session.state(Group);
    const exchangeCount = session.exchanges.length;
    const finish = (): void => {
      if (self.lastJoin === lastJoin) return;
      // An intended difference, which comes first because it changes all responses of this command.
      if (isStableRestart && self.topic !== args.topic) {
        const response = { rebalancesForTopics: session.state(Group).generationId > generationId };
        session.exchanges.splice(exchangeCount, 0, { api: "JoinGroup", version, response });
      }
      self.topic = args.topic;
    };
    if (members[other].memberId === "") {
      await sendJoin(session, self, version, request);
      finish();
      return compareUnusedGroup(session);
    }
    let isDone = false;
    await Promise.all([
      sendJoin(session, self, version, request).finally(() => (isDone = true)),
      poll("JoinGroup", async () => {
        if (isDone || (await stateOf(session)) !== "PreparingRebalance") return isDone;
        await rejoin(session, other);
        return true;
      }),
    ]);
    finish();
  },
);

const sync = command(
  "SyncGroup",
  {
    version: versionOf("SyncGroup"),
    caller: callers,
    protocolType: mostly("consumer", null, "connect"),
    protocolName: mostly("range", null, "sticky"),
    assignees: mostly(["a", "b"], ["a"], []),
    assignmentBytes: mostly(8, 0, 200_000),
  },
  (session, args) => {
    const { members, leader, generationId } = session.state(Group);
    const assignments = args.assignees.map((name) => ({
      memberId: members[name].memberId,
      assignment: Buffer.alloc(args.assignmentBytes, name),
    }));
    const request = { ...args, ...identify(session, args.caller), assignments };
    const responses = [session.send("SyncGroup", args.version, request)];
    // A follower's request completes only after the leader's.
    if (request.memberId !== leader)
      responses.push(
        session.send("SyncGroup", 3, {
          groupId: session.prefix,
          memberId: leader,
          generationId,
          assignments,
        }),
      );
    return Promise.all(responses);
  },
);

const heartbeat = command(
  "Heartbeat",
  { version: versionOf("Heartbeat"), caller: callers },
  (session, { version, caller }) => session.send("Heartbeat", version, identify(session, caller)),
);

const leave = command(
  "LeaveGroup",
  { version: versionOf("LeaveGroup"), caller: callers, byInstanceId: mostly(false, true) },
  async (session, { version, caller, byInstanceId }) => {
    const identity = { ...identify(session, caller), ...(byInstanceId && { memberId: "" }) };
    const response = await session.send("LeaveGroup", version, {
      ...identity,
      members: [identity],
    });
    if (response?.errorCode !== 0 || response.members.some(({ errorCode }) => errorCode !== 0))
      return;
    const { members } = session.state(Group);
    members[caller.member].staleId = members[caller.member].memberId;
    members[caller.member].memberId = "";
    const other = caller.member === "a" ? "b" : "a";
    if (members[other].memberId !== "") await rejoin(session, other);
  },
);

const suffix = mostly("t", "missing");
const partitionIndex = mostly(0, 1, 1, 2, -1);

const commit = command(
  "OffsetCommit",
  {
    version: versionOf("OffsetCommit"),
    caller: fc.option(
      callers.filter(({ variant }) => variant !== "empty-group-id"),
      { freq: 3 },
    ),
    suffix,
    retentionTimeMs: mostly(-1, longMs),
    partitions: fc.array(
      fc.record({
        partitionIndex,
        committedOffset: weighted<number>(
          [3, fc.nat(100)],
          [1, fc.constantFrom(-1, -2, -1001, 2 ** 53 - 2)],
        ),
        committedLeaderEpoch: mostly(-1, 0, 7, -5),
        metadataLength: mostly(1, null, 0, 4096, 4097),
        character: mostly("m", "é", "\0"),
      }),
      { minLength: 1, maxLength: 2 },
    ),
  },
  async (session, args) => {
    const identity =
      args.caller === null
        ? { groupId: session.prefix, generationId: -1 }
        : identify(session, args.caller);
    const partitions = args.partitions.map((each) => ({
      ...each,
      committedMetadata:
        each.metadataLength === null ? null : each.character.repeat(each.metadataLength),
    }));
    const topics = [{ ...topicRef(session, args.suffix), partitions }];
    await session.send("OffsetCommit", args.version, {
      ...args,
      ...identity,
      generationIdOrMemberEpoch: identity.generationId,
      topics,
    });
    await compareUnusedGroup(session);
  },
);

const fetchOffsets = command(
  "OffsetFetch",
  {
    version: versionOf("OffsetFetch"),
    suffix: fc.option(suffix, { freq: 3 }),
    partitionIndexes: mostly([0, 1], [], [2], [-1], [0, 0]),
    requireStable: fc.boolean(),
  },
  (session, args) => {
    const topics = args.suffix === null ? null : [{ ...args, ...topicRef(session, args.suffix) }];
    const group = { groupId: session.prefix, topics };
    return session.send("OffsetFetch", args.version, { ...args, ...group, groups: [group] });
  },
);

const deleteOffsets = command("OffsetDelete", { suffix, partitionIndex }, async (session, args) => {
  await session.send("OffsetDelete", 0, {
    groupId: session.prefix,
    topics: [{ ...topicRef(session, args.suffix), partitions: [args] }],
  });
  await compareUnusedGroup(session);
});

const describe = command(
  "DescribeGroups",
  {
    version: versionOf("DescribeGroups"),
    includeAuthorizedOperations: fc.boolean(),
    others: mostly([], [""], ["missing"]),
  },
  (session, args) =>
    session.send("DescribeGroups", args.version, {
      ...args,
      groups: [session.prefix, ...args.others],
    }),
);

export const list = command(
  "ListGroups",
  {
    version: versionOf("ListGroups"),
    statesFilter: fc.subarray(["Stable", "EMPTY", "completingrebalance", "nope"]),
    typesFilter: mostly([], ["Classic"], ["consumer"], ["nope"]),
  },
  async (session, request) => {
    const { version } = request;
    const all = await session.query("ListGroups", version, request);
    const groups = all.groups.filter(({ groupId }) => groupId === session.prefix);
    session.exchanges.push({ api: "ListGroups", version, response: { ...all, groups } });
  },
);

export const remove = command(
  "DeleteGroups",
  { version: versionOf("DeleteGroups"), others: mostly([], [""], ["missing"]) },
  async (session, { version, others }) => {
    const response = await session.send("DeleteGroups", version, {
      groupsNames: [session.prefix, ...others],
    });
    if (response?.results.some(({ errorCode }) => errorCode === 0))
      session.state(Group).generationId = 0;
  },
);

const findCoordinator = command(
  "FindCoordinator",
  { version: versionOf("FindCoordinator"), key: fc.constantFrom("g", "", "é") },
  (session, { version, key }) =>
    session.send("FindCoordinator", version, { key, coordinatorKeys: [key, "g"] }),
);

export const groupFamily: Family = {
  name: "groups",
  description:
    "Classic group rebalances with dynamic and static members, stale IDs and generations; committing, fetching and deleting offsets; group administration",
  weight: 6,
  setup: command(
    "CreateTopic",
    { staticMembers: fc.subarray<"a" | "b">(["a", "b"]) },
    (session, { staticMembers }) => {
      for (const name of staticMembers) session.state(Group).members[name].groupInstanceId = name;
      return createTopic(session);
    },
  ),
  commands: weighted(
    [8, join],
    [6, sync],
    [2, heartbeat],
    [2, leave],
    [6, commit],
    [4, fetchOffsets],
    [2, deleteOffsets],
    [3, describe],
    [1, list],
    [1, remove],
    [1, findCoordinator],
  ),
  async cleanUp(session) {
    const members = Object.values(session.state(Group).members);
    await session.query("LeaveGroup", 4, { groupId: session.prefix, members });
    await session.query("DeleteGroups", 2, { groupsNames: [session.prefix] });
    await deleteTopics(session);
  },
};
