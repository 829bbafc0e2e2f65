// Stalled, slow and full disks in a cluster with production limits. All times are virtual.

import { expect, setDefaultTimeout, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import type { Slot } from "../../src/base/ids.ts";
import { voterReplaceAfterMs } from "../../src/limits/limits.ts";
import type { Settings } from "../../src/contracts/host/settings.ts";
import type { ApiName } from "../../src/wire/apis.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { Connection } from "./client.ts";
import type { SimNode } from "./node/node.ts";
import { SteadyCluster } from "./scaling/steady_cluster.ts";
import { fail } from "./violation.ts";

setDefaultTimeout(60_000);

const records = buildBatch([{ key: null, value: Uint8Array.of(1), timestamp: 0 }]);

interface TopicsResponse {
  readonly topics: readonly { readonly partitions: readonly { readonly errorCode: number }[] }[];
}

/** Has a topic "t" with one partition per node. */
class DiskCluster extends SteadyCluster {
  readonly events: string[] = [];

  constructor(nodeCount = 3, settings: Partial<Settings> = {}) {
    super(nodeCount, settings);
    this.start().createTopic("t", nodeCount);
    this.runFor(100);
    this.observers.push({ onLog: (_node, _level, event) => this.events.push(event) });
  }

  get follower(): SimNode {
    return this.nodes.findLast((node) => node !== this.controller) ?? fail("there is one node");
  }

  /** By partition. */
  get leaders(): number[] {
    const slots = this.image.topicByName("t")?.slots ?? [];
    return Array.from(slots, (slot) => this.image.leaderOf(slot as Slot));
  }

  get impaired(): number[] {
    return [...this.image.nodes()].flatMap((each) => (each.isDiskImpaired ? each.node : []));
  }

  reasonsOf({ process }: SimNode): string[] {
    const { clusterHealth, health } = process?.data.node.broker ?? fail("the node is down");
    const reasons = [...clusterHealth.reasons(), ...health.reasons()];
    return reasons.map(({ severity, code }) => `${severity} ${code}`);
  }

  count(event: string): number {
    return this.events.filter((each) => each === event).length;
  }

  send<R>(
    node: SimNode,
    name: ApiName,
    version: number,
    body: object,
    done: (response: R) => void,
  ) {
    const connection = new Connection(node.process?.data ?? fail("the node is down"));
    connection.send(name, version, body, (response) => done(response as R));
  }

  request<R>(node: SimNode, name: ApiName, version: number, body: object): R {
    let response: R | undefined;
    this.send<R>(node, name, version, body, (received) => (response = received));
    this.runUntil(`a response to ${name}`, () => response !== undefined);
    return response as R;
  }

  /**
   * Writes to each partition every 250 ms, and returns the longest wait for an acknowledgment. Like
   * a client, it stays with a leader until that node rejects a batch.
   */
  produceFor(ms: number): number {
    const { leaders } = this;
    const waits: { readonly since: number; until: number | null }[] = [];
    const write = (index: number, wait: (typeof waits)[number]): void => {
      const topics = [{ name: "t", partitions: [{ index, records }] }];
      const body = { acks: -1, timeoutMs: 30_000, topics };
      this.send<TopicsResponse>(this.node(leaders[index] ?? 0), "Produce", 9, body, (response) => {
        if (response.topics[0]?.partitions[0]?.errorCode === ErrorCode.NONE)
          return void (wait.until = this.clock.now);
        leaders[index] = this.leaders[index] ?? 0;
        this.clock.schedule(10, () => write(index, wait));
      });
    };
    for (let elapsed = 0; elapsed < ms; elapsed += 250) {
      for (const index of leaders.keys()) {
        const wait = { since: this.clock.now, until: null };
        waits.push(wait);
        write(index, wait);
      }
      this.runFor(250);
    }
    return Math.max(...waits.map(({ since, until }) => (until ?? this.clock.now) - since));
  }
}

test.each<[string, (node: SimNode) => void]>([
  ["stalled", (node) => node.stallDisk({ stallsReads: true })],
  ["slow", (node) => (node.diskDelayMs = 2000)],
  ["full", (node) => node.process?.data.post({ kind: "disk-state", isWritable: false })],
])("disk faults: a node with a %s disk delays no commit and gives up its roles", (_, inject) => {
  for (const role of ["follower", "controller"] as const) {
    const cluster = new DiskCluster();
    const victim = cluster[role] ?? fail("there is no controller");
    inject(victim);
    expect(cluster.produceFor(4000)).toBeLessThan(200);
    expect(cluster.impaired).toEqual([victim.id]);
    expect(cluster.leaders).not.toContain(victim.id);
    expect(cluster.controller?.id).not.toBe(victim.id);
    expect(cluster.createTopic("new", 3)).not.toContain(victim);
    expect(cluster.count("node-fenced")).toBe(0);
  }
});

test.each(["follower", "controller"] as const)(
  "disk faults: a stalled %s keeps serving admin requests with current metadata",
  (role) => {
    const cluster = new DiskCluster();
    const victim = cluster[role] ?? fail("there is no controller");
    victim.stallDisk();
    cluster.produceFor(1500);
    // More entries than fit in Raft's window of unacknowledged appends.
    for (let i = 0; i < 80; i += 1) {
      const topics = [{ name: `t${i}`, numPartitions: 1, replicationFactor: 1 }];
      const startedAt = cluster.clock.now;
      expect(cluster.request(victim, "CreateTopics", 5, { topics })).toMatchObject({
        topics: [{ errorCode: ErrorCode.NONE }],
      });
      expect(cluster.clock.now - startedAt).toBeLessThan(100);
    }
    expect(victim.process?.data.image.topicByName("t79")).toBeDefined();
    // It has applied entries that a power failure takes away.
    victim.cutPower(0);
    victim.resumeDisk();
    victim.start();
    cluster.runUntil("the restart", () => victim.isReady);
    expect(victim.process?.data.image.topicByName("t79")).toBeDefined();
  },
);

test("disk faults: stalled disks count toward no quorum", () => {
  const cluster = new DiskCluster();
  const { index } = cluster.image;
  for (const node of cluster.nodes) if (node !== cluster.controller) node.stallDisk();
  cluster.controller?.process?.control.propose(
    { kind: "drain", node: cluster.follower.id, isMachine: false },
    () => {},
  );
  expect(cluster.produceFor(3000)).toBe(3000);
  expect(cluster.image.index).toBe(index);
});

test("disk faults: nothing moves while all disks are equally slow", () => {
  const cluster = new DiskCluster();
  const { controller } = cluster;
  for (const node of cluster.nodes) node.diskDelayMs = 1200 + 100 * node.id;
  cluster.createTopic("new", 1);
  const { leaders } = cluster;
  expect(cluster.produceFor(7000)).toBeLessThan(3500);
  // A leader offers to resign if its probes also wait for the disks, behind a full staging ring.
  const { image } = cluster;
  const topic = image.topicByName("t") ?? fail("the topic exists");
  const resigns = Array.from(topic.partitionSlots(), (slot) => ({
    topic: topic.id,
    partition: image.slotPartition(slot),
    epoch: image.epochOf(slot),
  }));
  cluster.commit({ kind: "resigns", resigns });
  cluster.runFor(3000);
  expect(cluster.count("node-disk-impaired") + cluster.count("raft-leader")).toBe(0);
  expect(cluster.controller?.id).toBe(controller?.id);
  expect(cluster.leaders).toEqual(leaders);
});

test("disk faults: a node that is short of CPU is blamed on its disk only if that stalls", () => {
  const cluster = new DiskCluster();
  const { follower } = cluster;
  const { control, data } = follower.process ?? fail("the node is down");
  const starveFor = (ms: number): void => {
    for (let elapsed = 0; elapsed < ms; elapsed += 150) {
      for (const { loop } of [control, data]) loop.pause();
      cluster.runFor(130);
      for (const { loop } of [control, data]) loop.resume();
      cluster.runFor(20);
    }
  };
  // The writer threads wait for a CPU too.
  follower.diskDelayMs = 1200;
  cluster.createTopic("first", 1);
  cluster.produceFor(250);
  starveFor(3000);
  expect(cluster.count("node-disk-impaired")).toBe(0);
  follower.stallDisk();
  cluster.createTopic("second", 1);
  starveFor(6000);
  expect(cluster.impaired).toEqual([follower.id]);
});

test("disk faults: a node leads again once its disk has recovered, and later after a relapse", () => {
  const cluster = new DiskCluster();
  const { follower, leaders } = cluster;
  for (const holdMs of [10_000, 20_000]) {
    follower.stallDisk();
    cluster.produceFor(2000);
    follower.resumeDisk();
    cluster.runFor(holdMs - 500);
    expect(cluster.impaired).toEqual([follower.id]);
    expect(cluster.leaders).not.toContain(follower.id);
    cluster.runFor(1000);
    expect(cluster.impaired).toEqual([]);
    cluster.runUntil("the return of leadership", () => cluster.leaders.join() === leaders.join());
  }
  expect(cluster.count("node-disk-impaired")).toBe(2);
});

test.each(["per_partition", "per_record_hybrid"] as const)(
  "disk faults: a copyset that needs every member replaces a stalled one (%s)",
  (copysetStrategy) => {
    const cluster = new DiskCluster(3, { replicationFactor: 2, copysetStrategy });
    cluster.follower.stallDisk();
    expect(cluster.produceFor(4000)).toBeLessThan(2000);
    expect(cluster.produceFor(1000)).toBeLessThan(50);
  },
);

test("disk faults: a node keeps the partitions whose only replica is on its slow disk", () => {
  const cluster = new DiskCluster(3, { replicationFactor: 1, writeQuorum: 1 });
  const { follower, leaders } = cluster;
  follower.diskDelayMs = 1500;
  expect(cluster.produceFor(6000)).toBeLessThan(3100);
  expect(cluster.impaired).toEqual([follower.id]);
  expect(cluster.leaders).toEqual(leaders);
});

test("disk faults: a learner in the heartbeat ring reports its disk to the voters", () => {
  const cluster = new DiskCluster(7);
  const learner = cluster.node(7);
  learner.stallDisk();
  expect(cluster.produceFor(1500)).toBeLessThan(200);
  expect(cluster.impaired).toEqual([learner.id]);
  learner.resumeDisk();
  cluster.runFor(10_200);
  expect(cluster.impaired).toEqual([]);
});

test("disk faults: a learner replaces a voter whose disk stays stalled", () => {
  const cluster = new DiskCluster(4);
  const isVoter = ({ drive }: SimNode): boolean =>
    cluster.controller?.process?.control.core.members.voters.some((id) => id === drive.id) === true;
  const victim = cluster.nodes.find((node) => isVoter(node) && node !== cluster.controller);
  victim?.stallDisk();
  cluster.createTopic("new", 1);
  cluster.runFor(voterReplaceAfterMs + 1000);
  expect(cluster.nodes.filter((node) => !isVoter(node)).map(({ id }) => id)).toEqual([
    victim?.id ?? fail("no voter"),
  ]);
});

test("disk faults: a fetch does not wait for a disk read that hangs", () => {
  const cluster = new DiskCluster();
  const { follower } = cluster;
  cluster.produceFor(250);
  follower.stallDisk({ stallsReads: true });
  const partitions = [{ partition: cluster.leaders.indexOf(follower.id), partitionMaxBytes: 1000 }];
  const fetch = { replicaId: -1, maxBytes: 1000, topics: [{ topic: "t", partitions }] };
  const { responses } = cluster.request<{ responses: TopicsResponse["topics"] }>(
    follower,
    "Fetch",
    11,
    fetch,
  );
  const retriable: number[] = [ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER];
  expect(retriable).toContain(responses[0]?.partitions[0]?.errorCode ?? -1);
  cluster.runFor(100);
  expect(cluster.impaired).toEqual([follower.id]);
  expect(cluster.reasonsOf(follower)).toEqual([
    "degraded disk-impaired",
    "degraded storage-stalled",
  ]);
});

test("disk faults: an offset commit fails if its only replica is on a stalled disk", () => {
  const cluster = new DiskCluster(1);
  const node = cluster.node(1);
  cluster.request(node, "FindCoordinator", 3, { key: "g" });
  const topics = [{ name: "t", partitions: [{}] }];
  const commit = () =>
    cluster.request<TopicsResponse>(node, "OffsetCommit", 8, { groupId: "g", topics }).topics[0]
      ?.partitions[0]?.errorCode;
  expect(commit()).toBe(ErrorCode.NONE);
  node.stallDisk();
  const unavailable = ErrorCode.COORDINATOR_NOT_AVAILABLE;
  expect([commit(), commit()]).toEqual([unavailable, unavailable]);
  expect(cluster.reasonsOf(node)).toContain("unavailable storage-stalled");
  node.resumeDisk();
  expect(commit()).toBe(ErrorCode.NONE);
});
