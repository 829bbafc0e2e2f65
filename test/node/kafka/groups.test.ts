// Consumer group behavior that Kafka-compatible brokers often get wrong.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { code, createTopic, latest, listOffset, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import {
  standaloneCommitter,
  findCoordinator,
  heartbeat,
  joinGroup,
  leaveGroup,
  offsetCommit,
  offsetFetch,
  syncGroup,
} from "../../harness/kafka/groups.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { GroupMember, type ConsumedRange } from "./group_member.ts";

const testMsMax = 120_000;
let server: Server;
let connection: Connection;

beforeAll(async () => {
  server = await Server.start({ kafka: { "group.initial.rebalance.delay.ms": 0 } });
  connection = await Connection.open(server.address);
}, testMsMax);

afterAll(async () => {
  connection?.close();
  await server?.stop();
  await server?.dispose();
}, testMsMax);

async function topic(name: string, partitions: number): Promise<string> {
  expect((await createTopic(connection, name, { partitions })).error).toBe(code.none);
  await until(`${name} is available`, async () => {
    const ends = await Promise.all(
      Array.from({ length: partitions }, (_, index) => listOffset(connection, name, index, latest)),
    );
    return ends.every((end) => end.error === code.none);
  });
  return name;
}

async function waitForCoordinator(group: string): Promise<string> {
  await until(`${group} has a coordinator`, async () => {
    if ((await findCoordinator(connection, group)) !== code.none) return false;
    return (await offsetFetch(connection, group, "any", [0])).error === code.none;
  });
  return group;
}

/** An overlap means that a record was consumed twice, and a gap that one was skipped. */
function expectConsumedOnce(
  consumedRanges: readonly ConsumedRange[],
  partitions: number,
  ends: number,
): void {
  for (let partition = 0; partition < partitions; partition += 1) {
    const steps = consumedRanges
      .filter((each) => each.partition === partition)
      .toSorted((left, right) => left.start - right.start);
    expect(steps.map((step) => step.start)).toEqual([0, ...steps.slice(0, -1).map((s) => s.end)]);
    expect(steps.at(-1)?.end).toBe(ends);
  }
}

test(
  "groups: concurrent joins and leaves cause no duplicates, gaps or UNKNOWN_MEMBER_ID",
  async () => {
    const partitions = 6;
    const batches = 40;
    const name = await topic("rebalances", partitions);
    const group = await waitForCoordinator("rebalancing");
    const value = Buffer.from("work");
    for (let partition = 0; partition < partitions; partition += 1) {
      for (let index = 0; index < batches; index += 1) {
        const records = [1, 2, 3].map(() => ({ key: null, value, timestamp: Date.now() }));
        expect((await produce(connection, name, partition, encodeBatch(records))).error).toBe(0);
      }
    }
    const options = { address: server.address, group, topic: name, partitions };
    const members = [await GroupMember.start(options), await GroupMember.start(options)];
    const formerMembers: GroupMember[] = [];
    const consumedRanges = (): ConsumedRange[] =>
      [...members, ...formerMembers].flatMap((member) => member.consumedRanges);
    const isStable = (): boolean =>
      new Set(members.map((member) => member.generation)).size === 1 &&
      members.flatMap((member) => member.assigned).length === partitions;
    // Three members join while the group is consuming, then two leave together.
    await until("some batches are consumed", () => consumedRanges().length > 20);
    members.push(...(await Promise.all([1, 2, 3].map(() => GroupMember.start(options)))));
    await until("five members share the partitions", isStable);
    const leavers = members.splice(0, 2);
    formerMembers.push(...leavers);
    await Promise.all(leavers.map((member) => member.leave()));
    await until("three members share the partitions", isStable);
    await until("all batches are consumed", () => consumedRanges().length >= partitions * batches);
    await Promise.all(members.map((member) => member.leave()));
    expectConsumedOnce(consumedRanges(), partitions, batches * 3);
    const errors = [...members, ...formerMembers].flatMap((member) => member.errors);
    expect(errors.filter((error) => error.endsWith(` ${code.unknownMemberId}`))).toEqual([]);
  },
  testMsMax,
);

test(
  "groups: a member without partitions gets an empty assignment, not null",
  async () => {
    const group = await waitForCoordinator("empty-assignment");
    const join = await joinGroup(connection, group, { topics: ["nothing"] });
    expect(join.error).toBe(code.none);
    // The group leader sends no assignments.
    const sync = await syncGroup(connection, group, join.generation, join.memberId);
    expect(sync.error).toBe(code.none);
    expect(sync.assignment).not.toBeNull();
    expect(sync.assignment).toHaveLength(0);
    expect(await leaveGroup(connection, group, join.memberId)).toBe(code.none);
  },
  testMsMax,
);

test(
  "[system] groups: idle members stay in a group with more members than partitions",
  async () => {
    const name = await topic("narrow", 1);
    const group = await waitForCoordinator("crowd");
    await kcat(server.address, ["-P", "-t", name], "one\ntwo\nthree\n");
    const options = { address: server.address, group, topic: name, partitions: 1 };
    const members = await Promise.all([1, 2, 3].map(() => GroupMember.start(options)));
    await until("one of three has the partition", () => {
      const generations = new Set(members.map((member) => member.generation));
      const assigned = members.flatMap((member) => member.assigned);
      return generations.size === 1 && !generations.has(-1) && assigned.length === 1;
    });
    await until("all records are consumed", async () => {
      const { commits } = await offsetFetch(connection, group, name, [0]);
      return commits[0]?.offset === 3;
    });
    for (const member of members) await member.leave();
    const unknown = members
      .flatMap((member) => member.errors)
      .filter((each) => each.endsWith(" 25"));
    expect(unknown).toEqual([]);
  },
  testMsMax,
);

test("groups: commit metadata is returned unchanged", async () => {
  const name = await topic("commented", 4);
  const group = await waitForCoordinator("comments");
  const longest = "x".repeat(4096); // offset.metadata.max.bytes
  const commits = ["", "größe ☃", longest, "plain"].map((metadata, partition) => ({
    partition,
    offset: partition + 10,
    metadata,
  }));
  const codes = await offsetCommit(connection, standaloneCommitter(group), name, commits);
  expect([...codes.values()]).toEqual([0, 0, 0, 0]);
  const response = await offsetFetch(connection, group, name, [0, 1, 2, 3]);
  expect(response.error).toBe(code.none);
  expect(response.commits.toSorted((left, right) => left.partition - right.partition)).toEqual(
    commits,
  );
});

test("groups: a commit with oversized metadata is rejected and changes nothing", async () => {
  const name = await topic("long-metadata", 1);
  const group = await waitForCoordinator("long-metadata");
  const good = { partition: 0, offset: 5, metadata: "good" };
  await offsetCommit(connection, standaloneCommitter(group), name, [good]);
  const oversized = { partition: 0, offset: 6, metadata: "x".repeat(4097) };
  const codes = await offsetCommit(connection, standaloneCommitter(group), name, [oversized]);
  expect(codes.get(0)).toBe(code.offsetMetadataTooLarge);
  expect((await offsetFetch(connection, group, name, [0])).commits).toEqual([good]);
});

test("groups: an active group rejects standalone and stale commits", async () => {
  const name = await topic("guarded", 1);
  const group = await waitForCoordinator("guards");
  const join = await joinGroup(connection, group, { topics: [name] });
  await syncGroup(connection, group, join.generation, join.memberId);
  const commit = { partition: 0, offset: 1, metadata: "" };
  const standaloneCodes = await offsetCommit(connection, standaloneCommitter(group), name, [
    commit,
  ]);
  expect(standaloneCodes.get(0)).toBe(code.unknownMemberId);
  const stale = { group, generation: join.generation - 1, memberId: join.memberId };
  const staleCodes = await offsetCommit(connection, stale, name, [commit]);
  expect(staleCodes.get(0)).toBe(code.illegalGeneration);
  const member = { group, generation: join.generation, memberId: join.memberId };
  expect((await offsetCommit(connection, member, name, [commit])).get(0)).toBe(code.none);
  expect(await leaveGroup(connection, group, join.memberId)).toBe(code.none);
});

test("groups: a partition without a commit returns offset -1 and no error", async () => {
  const name = await topic("untouched", 1);
  const group = await waitForCoordinator("no-commits");
  const response = await offsetFetch(connection, group, name, [0]);
  expect(response.error).toBe(code.none);
  expect(response.commits[0]?.offset).toBe(-1);
});

test(
  "groups: an unresponsive member is removed and the rebalance completes",
  async () => {
    const group = await waitForCoordinator("unresponsive");
    const unresponsive = await Connection.open(server.address);
    const first = await joinGroup(unresponsive, group, {
      sessionTimeoutMs: 6000,
      rebalanceTimeoutMs: 6000,
    });
    expect((await syncGroup(unresponsive, group, first.generation, first.memberId)).error).toBe(
      code.none,
    );
    // The first member never rejoins, so this join waits until it times out.
    const second = await joinGroup(connection, group, { sessionTimeoutMs: 30_000 });
    expect(second.error).toBe(code.none);
    expect(second.leader).toBe(second.memberId);
    expect(second.members.map((member) => member.id)).toEqual([second.memberId]);
    expect(await heartbeat(unresponsive, group, first.generation, first.memberId)).toBe(
      code.unknownMemberId,
    );
    unresponsive.close();
    await leaveGroup(connection, group, second.memberId);
  },
  testMsMax,
);

test(
  "groups: members, offsets and metadata survive kill -9",
  async () => {
    const name = await topic("survivors", 2);
    const group = await waitForCoordinator("surviving");
    const join = await joinGroup(connection, group, {
      topics: [name],
      sessionTimeoutMs: 120_000,
      rebalanceTimeoutMs: 120_000,
    });
    await syncGroup(connection, group, join.generation, join.memberId);
    const member = { group, generation: join.generation, memberId: join.memberId };
    const commit = { partition: 1, offset: 42, metadata: "before the kill" };
    expect((await offsetCommit(connection, member, name, [commit])).get(1)).toBe(code.none);
    await server.kill9();
    await server.start();
    connection = await Connection.open(server.address);
    await waitForCoordinator(group);
    expect((await offsetFetch(connection, group, name, [1])).commits).toEqual([commit]);
    expect(await heartbeat(connection, group, join.generation, join.memberId)).toBe(code.none);
    const next = { ...commit, offset: 43 };
    expect((await offsetCommit(connection, member, name, [next])).get(1)).toBe(code.none);
  },
  testMsMax,
);
