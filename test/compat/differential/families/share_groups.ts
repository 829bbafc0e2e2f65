// One share group with two members that fetch from one partition. Acquired records are compared by
// offset, because servers may divide them into ranges and batches differently.

import * as fc from "fast-check";
import { ErrorCode } from "../../../../src/base/error_code.ts";
import { AcknowledgeType } from "../../../../src/contracts/log/share.ts";
import { encodeBatch } from "../../../harness/kafka/batch.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { awaitMetadata } from "../metadata_barrier.ts";
import { poll, type Request, type Response, Session } from "../session.ts";
import { createTopic, deleteTopics, topicRef } from "./topics.ts";

const { accept, release, reject, renew, gap } = AcknowledgeType;

/** Each member has its own connection, which its share session belongs to. */
class Member {
  session: Session | null = null;
  epoch = 0;
  /** Ascending. */
  held: number[] = [];
}

class Group {
  readonly members = { a: new Member(), b: new Member() };
  /** Of the member "c", which only sends heartbeats. 0 once it has left. */
  memberEpoch = 0;
  /** Its offsets were changed, after which servers notice that at different times. */
  isReset = false;
}

const anyMember = fc.constantFrom("a", "b");

function memberOf(session: Session, name: "a" | "b") {
  const member = session.state(Group).members[name];
  return { member, own: (member.session ??= new Session(session.target)) };
}

function topicsOf(session: Session, acknowledgementBatches: readonly object[] = []) {
  const { topicId } = topicRef(session);
  return [{ topicId, partitions: [{ partitionIndex: 0, acknowledgementBatches }] }];
}

function produce(session: Session, count: number) {
  const record = { key: null, value: Buffer.from("job"), timestamp: session.startMs };
  const records = encodeBatch(Array.from({ length: count }, () => record));
  const topics = [{ ...topicRef(session), partitions: [{ index: 0, records }] }];
  return session.query("Produce", 9, { acks: -1, timeoutMs: 30_000, topics });
}

function offsetsIn({ responses }: Response<"ShareFetch">) {
  return responses
    .flatMap(({ partitions }) => partitions.flatMap(({ acquiredRecords }) => acquiredRecords))
    .flatMap(({ firstOffset, lastOffset, deliveryCount }) =>
      Array.from({ length: lastOffset + 1 - firstOffset }, (_, i) => ({
        index: firstOffset + i,
        deliveryCount,
      })),
    );
}

async function fetchAs(
  session: Session,
  name: "a" | "b",
  version: number,
  fields: Request<"ShareFetch">,
) {
  const { member, own } = memberOf(session, name);
  const response = await own.query("ShareFetch", version, {
    groupId: session.prefix,
    memberId: name,
    shareSessionEpoch: member.epoch,
    maxWaitMs: 200,
    minBytes: 1,
    maxRecords: 100,
    batchSize: 100,
    topics: topicsOf(session),
    ...fields,
  });
  if (response.errorCode === ErrorCode.NONE) member.epoch += 1;
  member.held = [...member.held, ...offsetsIn(response).map(({ index }) => index)].sort(
    (a, b) => a - b,
  );
  return response;
}

function heartbeat(session: Session, fields: Request<"ShareGroupHeartbeat"> = {}) {
  const { memberEpoch } = session.state(Group);
  const subscribedTopicNames = [topicRef(session).name];
  return { groupId: session.prefix, memberId: "c", memberEpoch, subscribedTopicNames, ...fields };
}

/** Kafka initializes a group in the background, so this waits until a first record is acquired. */
const setup = command(
  "CreateGroup",
  { limit: fc.constantFrom("2", "10") },
  async (session, { limit }) => {
    await createTopic(session);
    const values = { "share.auto.offset.reset": "earliest", "share.delivery.count.limit": limit };
    const configs = Object.entries(values).map(([name, value]) => ({ name, value }));
    await session.query("IncrementalAlterConfigs", 1, {
      resources: [{ resourceType: 32, resourceName: session.prefix, configs }],
    });
    await awaitMetadata(session);
    await produce(session, 1);
    const group = session.state(Group);
    await poll("an assignment", async () => {
      await session.query("FindCoordinator", 3, { key: session.prefix });
      const response = await session.query("ShareGroupHeartbeat", 1, heartbeat(session));
      group.memberEpoch = response.memberEpoch;
      return response.assignment?.topicPartitions.length === 1;
    });
    await poll("a record", async () => offsetsIn(await fetchAs(session, "a", 2, {})).length > 0);
  },
);

const append = command("Produce", { count: fc.integer({ min: 1, max: 4 }) }, (session, { count }) =>
  produce(session, count),
);

const fetch = command(
  "ShareFetch",
  {
    version: versionOf("ShareFetch"),
    name: anyMember,
    maxRecords: fc.constantFrom(1, 2, 100),
    shareAcquireMode: fc.constantFrom(0, 1),
    fields: mostly(
      {},
      { shareSessionEpoch: 99 },
      { groupId: "", shareSessionEpoch: 1 },
      { memberId: "" },
      { isRenewAck: true },
    ),
  },
  async (session, { version, name, fields, ...limits }) => {
    if (session.state(Group).isReset) return;
    const response = await fetchAs(session, name, version, { ...limits, ...fields });
    const codes = response.responses.flatMap(({ partitions }) =>
      partitions.map((each) => each.errorCode),
    );
    session.exchanges.push({
      api: "ShareFetch",
      version,
      response: {
        errorCode: response.errorCode,
        errors: codes.filter(Boolean),
        acquired: offsetsIn(response),
      },
    });
  },
);

const acknowledge = command(
  "ShareAcknowledge",
  {
    version: versionOf("ShareAcknowledge"),
    name: anyMember,
    owner: mostly("self", "other"),
    skip: fc.nat(2),
    types: fc.array(fc.constantFrom(accept, release, release, reject, renew, gap), {
      minLength: 1,
      maxLength: 3,
    }),
    mistake: mostly(null, "reversed", "types", "unknown-type", "ahead", "epoch 0", "epoch 99"),
  },
  async (session, { version, name, owner, skip, types, mistake }) => {
    const group = session.state(Group);
    const { member, own } = memberOf(session, name);
    const { held } = owner === "self" ? member : group.members[name === "a" ? "b" : "a"];
    const firstOffset = held[skip] ?? held[0];
    if (firstOffset === undefined || group.isReset) return;
    // A range that is only partly held fails in both servers, but Kafka's state then varies.
    const acknowledgeTypes = types.filter((_, i) =>
      types.slice(0, i + 1).every((__, j) => held.includes(firstOffset + j)),
    );
    const lastOffset = firstOffset + acknowledgeTypes.length - 1;
    const batch = {
      firstOffset,
      lastOffset,
      acknowledgeTypes,
      ...(mistake === "reversed" && { firstOffset: lastOffset + 1 }),
      ...(mistake === "types" && { acknowledgeTypes: [1, 1, 1, 1] }),
      ...(mistake === "unknown-type" && { acknowledgeTypes: [5] }),
      ...(mistake === "ahead" && { firstOffset: 1000, lastOffset: 1000, acknowledgeTypes: [1] }),
    };
    const response = await own.query("ShareAcknowledge", version, {
      groupId: session.prefix,
      memberId: name,
      shareSessionEpoch: mistake?.startsWith("epoch") ? Number(mistake.slice(6)) : member.epoch,
      isRenewAck: acknowledgeTypes.includes(renew),
      topics: topicsOf(session, [batch]),
    });
    session.exchanges.push({ api: "ShareAcknowledge", version, response });
    if (response.errorCode === ErrorCode.NONE) member.epoch += 1;
    if (response.responses[0]?.partitions[0]?.errorCode === ErrorCode.NONE)
      member.held = member.held.filter(
        (at) => (acknowledgeTypes[at - firstOffset] ?? renew) === renew,
      );
  },
);

const invalidHeartbeat = command(
  "ShareGroupHeartbeat",
  {
    fields: fc.constantFrom<Request<"ShareGroupHeartbeat">>(
      { memberEpoch: 99 },
      { memberEpoch: -2 },
      { memberEpoch: 1, memberId: "unknown" },
      { memberEpoch: 1, groupId: "missing" },
      { memberEpoch: 0, subscribedTopicNames: [] },
      { memberId: "" },
      { rackId: "" },
    ),
  },
  (session, { fields }) => session.send("ShareGroupHeartbeat", 1, heartbeat(session, fields)),
);

const leave = command("Leave", {}, async (session) => {
  await session.send("ShareGroupHeartbeat", 1, heartbeat(session, { memberEpoch: -1 }));
  session.state(Group).memberEpoch = 0;
});

const describe = command(
  "ShareGroupDescribe",
  { others: mostly([], ["missing"]) },
  async (session, { others }) => {
    const { groups } = await session.query("ShareGroupDescribe", 1, {
      groupIds: [session.prefix, ...others],
    });
    // Kafka needs more epochs, because it assigns only partitions that it has initialized.
    const response = groups.map(({ members, ...group }) => ({
      ...group,
      groupEpoch: 0,
      assignmentEpoch: 0,
      members: members.map((member) => ({ ...member, memberEpoch: 0 })),
    }));
    session.exchanges.push({ api: "ShareGroupDescribe", version: 1, response });
  },
);

const describeOffsets = command(
  "DescribeShareGroupOffsets",
  { version: versionOf("DescribeShareGroupOffsets"), suffix: mostly("t", "missing") },
  (session, { version, suffix }) => {
    const topics = [{ topicName: topicRef(session, suffix).name, partitions: [0] }];
    return session.send("DescribeShareGroupOffsets", version, {
      groups: [{ groupId: session.prefix, topics }],
    });
  },
);

const alterOffsets = command(
  "AlterShareGroupOffsets",
  { suffix: mostly("t", "missing"), partitionIndex: mostly(0, 7) },
  async (session, { suffix, partitionIndex }) => {
    const topics = [
      {
        topicName: topicRef(session, suffix).name,
        partitions: [{ partitionIndex, startOffset: 1 }],
      },
    ];
    const response = await session.send("AlterShareGroupOffsets", 0, {
      groupId: session.prefix,
      topics,
    });
    if (response?.errorCode === ErrorCode.NONE) session.state(Group).isReset = true;
  },
);

const deleteOffsets = command(
  "DeleteShareGroupOffsets",
  { suffix: mostly("t", "missing") },
  async (session, { suffix }) => {
    const topics = [{ topicName: topicRef(session, suffix).name }];
    const response = await session.send("DeleteShareGroupOffsets", 0, {
      groupId: session.prefix,
      topics,
    });
    if (response?.errorCode === ErrorCode.NONE) session.state(Group).isReset = true;
  },
);

export const shareGroupFamily: Family = {
  name: "share-groups",
  description:
    "Share sessions, both acquire modes, every acknowledge type, delivery counts, invalid heartbeats and offset administration; acquired records are compared by offset",
  weight: 2,
  setup,
  commands: weighted(
    [8, append],
    [10, fetch],
    [12, acknowledge],
    [1, invalidHeartbeat],
    [2, leave],
    [1, describe],
    [3, describeOffsets],
    [1, alterOffsets],
    [1, deleteOffsets],
  ),
  cleanUp(session) {
    for (const member of Object.values(session.state(Group).members)) member.session?.close();
    return deleteTopics(session);
  },
};
