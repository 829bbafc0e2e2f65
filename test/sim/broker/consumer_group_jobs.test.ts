// Regex resolution and assignment when limits, ACLs or the log change while they are pending.

import { expect, spyOn, test } from "bun:test";
import type { ConsumerGroupHeartbeatRequest } from "../../../proto/kafka/68_consumer_group_heartbeat.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { GroupSettings } from "../../../src/core/coordinator/coordinator.ts";
import { ShardFixture } from "../../../src/core/coordinator/group/fixture.ts";
import type { Job } from "../../../src/limits/work_queue.ts";
import { startNode } from "../scripted.ts";
import { create } from "./admin_requests.ts";
import { heartbeatRequest, start } from "./consumer_group_requests.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { subscription } from "./group_requests.ts";

const byRegex = (subscribedTopicRegex: string) => ({
  subscribedTopicNames: [],
  subscribedTopicRegex,
});

/** A shard on a node's metadata. The test sets its memory and decides when its jobs run. */
class JobShard {
  readonly node = start();
  jobs: Job[] = [];
  readonly fixture: ShardFixture;

  constructor(settings: Partial<GroupSettings> = {}) {
    this.fixture = new ShardFixture({
      cluster: this.node.image,
      work: {
        hasJobs: () => false,
        runJob: () => {},
        deferJob: (_owner, _scope, job) => {
          this.jobs.push(job);
          return () => (this.jobs = this.jobs.filter((each) => each !== job));
        },
      },
      ...settings,
    });
  }

  get group() {
    return this.fixture.shard.describeConsumerGroup("g");
  }

  /** Sends a heartbeat for member "a" and returns the error code. */
  beat(fields: Partial<ConsumerGroupHeartbeatRequest> = {}): number {
    const caller = { principal: "User:alice", clientAddress: "127.0.0.1" };
    const request = {
      ...heartbeatRequest("a", fields.memberEpoch ?? this.group?.members[0]?.memberEpoch ?? 0),
      ...fields,
      caller,
      clientId: "",
      clientHost: "",
    };
    return this.fixture.run((operation) => this.fixture.shard.consumerHeartbeat(operation, request))
      .errorCode;
  }

  runJobs(): void {
    for (const job of this.jobs.splice(0)) Array.from(job);
  }

  /** Returns the topics in the member's target after the pending work. */
  settle(): string[] | undefined {
    this.beat();
    this.runJobs();
    this.beat();
    return this.group?.members[0]?.targetAssignment.topicPartitions.map(
      ({ topicName }) => topicName,
    );
  }
}

test("consumer jobs: without memory, members keep their sessions, and the group resumes afterward", () => {
  const shard = new JobShard();
  shard.beat(byRegex("t"));
  shard.fixture.pool.capacity = 0;
  const classic = {
    requiresMemberId: false,
    protocols: [{ name: "range", metadata: subscription }],
  };
  for (const code of [
    shard.beat(heartbeatRequest("b", 0)),
    shard.fixture.join(classic).result?.code,
  ])
    expect(code).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  expect([shard.beat(), shard.settle()]).toEqual([0, []]);
  shard.fixture.pool.capacity = 2 ** 40;
  expect(shard.settle()).toEqual(["t"]);
});

test("consumer jobs: an assignment is not stored if memory ran out while it was computed", () => {
  const shard = new JobShard();
  create(shard.node, [{ name: "wide", numPartitions: 6000 }]);
  shard.beat({ subscribedTopicNames: ["wide"] });
  shard.fixture.pool.capacity = 0;
  expect(shard.settle()).toEqual([]);
  shard.fixture.pool.capacity = 2 ** 40;
  expect(shard.settle()).toEqual(["wide"]);
});

test("consumer jobs: an owner without memory starts an assignor only if it has no other job", () => {
  const shard = new JobShard();
  create(shard.node, [{ name: "wide", numPartitions: 6000 }]);
  shard.beat({ subscribedTopicNames: ["wide"] });
  shard.beat({ ...heartbeatRequest("b", 0), subscribedTopicNames: ["missing"] });
  shard.settle();
  shard.settle();
  shard.fixture.pool.capacity = 0;
  const hasJobs = spyOn(shard.fixture.settings.work, "hasJobs").mockReturnValue(true);
  shard.beat(heartbeatRequest("b", -1));
  expect([shard.beat(), shard.jobs.length]).toEqual([0, 0]);
  hasJobs.mockReturnValue(false);
  expect([shard.beat(), shard.jobs.length]).toEqual([0, 1]);
});

test("consumer jobs: a large target is stored in several operations, while its members change", () => {
  const shard = new JobShard();
  const { fixture } = shard;
  create(shard.node, [{ name: "wide", numPartitions: 6000 }]);
  const join = (id: string, instanceId: string) =>
    shard.beat({ ...heartbeatRequest(id, 0), instanceId, subscribedTopicNames: ["wide"] });
  for (let i = 0; i < 1500; i += 1) join(`m${i}`, `i${i}`);
  shard.runJobs();
  join("last", "last");
  const steps: number[] = [];
  for (const _ of shard.jobs.shift() ?? []) {
    const stored = fixture.log.splice(0).filter((each) => "type" in each && each.type === "target");
    if (stored.length === 0 || steps.push(stored.length) > 1) continue;
    expect(shard.group?.groupState).toBe("Assigning");
    for (const i of [1, 1499]) {
      shard.beat({ ...heartbeatRequest(`m${i}`, -2), instanceId: `i${i}` });
      expect(join(`restarted${i}`, `i${i}`)).toBe(0);
    }
  }
  expect(steps.length).toBeGreaterThan(2);
  expect(Math.max(...steps)).toBeLessThan(500);
  const targets = shard.group?.members.flatMap(({ targetAssignment }) =>
    targetAssignment.topicPartitions.flatMap(({ partitions }) => partitions),
  );
  expect([targets?.length, new Set(targets).size]).toEqual([6000, 6000]);
  expect(shard.group?.groupState).toBe("Reconciling");
});

test("consumer jobs: a group keeps its assignment if the next one would not fit in a record", () => {
  const shard = new JobShard({ recordBytesMax: 1000 });
  create(shard.node, [{ name: "wide", numPartitions: 200 }]);
  shard.beat();
  shard.beat({ subscribedTopicNames: ["t", "wide"] });
  expect([shard.settle(), shard.group?.groupState]).toEqual([["t"], "Assigning"]);
});

test.each([
  [1, "classic"],
  [10, "consumer"],
])(
  "consumer jobs: a group is downgraded only if it fits in a record (%d members)",
  (count, type) => {
    const shard = new JobShard({ recordBytesMax: 2000 });
    const protocols = [{ name: "range", metadata: subscription }];
    shard.beat();
    for (let i = 0; i < count; i += 1)
      expect(shard.fixture.join({ requiresMemberId: false, protocols }).result?.code).toBe(0);
    expect(shard.beat({ memberEpoch: -1 })).toBe(0);
    expect(shard.group === null ? "classic" : "consumer").toBe(type);
    expect(shard.fixture.shard.membershipOf("g").memberCount).toBe(count);
  },
);

test("consumer jobs: a topic that is deleted while the assignor runs stays unassigned", () => {
  const shard = new JobShard();
  for (const name of ["wide1", "wide2"]) shard.node.cluster.createTopic(name, 6000);
  shard.beat(byRegex("t|wide."));
  expect(shard.settle()).toEqual([]);
  for (const name of ["wide1", "wide2"]) deleteTopic(shard.node.cluster, name);
  expect(shard.settle()).toEqual(["t"]);
});

test("consumer jobs: the matches of a regex that was dropped meanwhile are not stored", () => {
  const shard = new JobShard();
  shard.beat(byRegex("t"));
  shard.jobs[0]?.next();
  shard.beat(byRegex(""));
  const { length } = shard.fixture.log;
  shard.runJobs();
  expect(shard.fixture.log).toHaveLength(length);
});

test("consumer jobs: a stored regex that this version rejects matches nothing", () => {
  const shard = new JobShard();
  shard.beat(byRegex("t"));
  shard.jobs.length = 0;
  shard.fixture.log = shard.fixture.log.map((record) =>
    record.kind === "consumer" && record.type === "member" && record.value !== null
      ? { ...record, value: { ...record.value, subscribedTopicRegex: `t|${"x".repeat(5000)}` } }
      : record,
  );
  shard.fixture.reload();
  expect([shard.settle(), shard.group?.groupState]).toEqual([[], "Stable"]);
});

test("consumer jobs: a regex matches what its member may describe, so a new coordinator waits for that member", () => {
  const authorization = { mode: "on", superUsers: [], allowsUnprotected: true } as const;
  const { cluster, image } = startNode(
    { "group.consumer.assignment.interval.ms": "0" },
    { authorization },
  );
  for (const name of ["public", "secret"]) cluster.createTopic(name, 1);
  const acl = {
    resourceType: "Topic",
    resourceName: "secret",
    patternType: "Literal",
    principal: "User:bob",
    host: "*",
    operation: "Read",
    permission: "Allow",
  } as const;
  cluster.commit({ kind: "create-acls", acls: [acl] });
  const shard = new JobShard({ cluster: image });
  shard.beat(byRegex(".*"));
  shard.jobs.length = 0;
  shard.fixture.reload();
  shard.beat(heartbeatRequest("b", 0));
  shard.runJobs();
  expect(shard.group?.groupState).not.toBe("Assigning");
  expect(shard.settle()).toEqual(["public"]);
});

test("consumer jobs: the offsets of a topic that a regex matches cannot be deleted", () => {
  const shard = new JobShard();
  shard.beat(byRegex("t"));
  shard.settle();
  const topics = ["t", "u"].map((name) => ({ name, partitions: [] }));
  const { codes } = shard.fixture.run((operation) =>
    shard.fixture.shard.deleteOffsets(operation, { groupId: "g", topics }),
  );
  expect(codes).toEqual([ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, 0]);
});

test("consumer jobs: deleting a group also deletes a regex that a failover left behind", () => {
  const shard = new JobShard();
  const { fixture } = shard;
  shard.beat(byRegex("t"));
  shard.settle();
  shard.beat({ memberEpoch: -1 });
  fixture.log.length = fixture.log.findLastIndex(
    (record) => record.kind === "consumer" && record.type === "regex",
  );
  fixture.reload();
  expect(fixture.run((operation) => fixture.shard.delete(operation, "g"))).toBe(0);
  // Compaction keeps the last record of each key.
  const byKey = new Map(
    fixture.log.map((record) => [JSON.stringify({ ...record, value: null }), record]),
  );
  fixture.log = [...byKey.values()];
  expect([...fixture.reload().byId.keys()]).toEqual([]);
});
