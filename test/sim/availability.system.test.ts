// What the nodes report during an outage, compared with what a client experiences. The cluster has
// production timeouts, and all times are virtual.

import { expect, setDefaultTimeout, test } from "bun:test";
import { slot } from "../../src/base/ids.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import type { Settings } from "../../src/contracts/host/settings.ts";
import type { ResponseOf } from "../../proto/schema.ts";
import type { ApiName, apis } from "../../src/wire/apis.ts";
import { combineHealth } from "../../src/admin/health.ts";
import { combineStorage } from "../../src/admin/storage.ts";
import { batchOf, produceRequest } from "./broker/data_requests.ts";
import { Connection } from "./client.ts";
import type { SimNode } from "./node/node.ts";
import { addressOf, type Channel } from "./node/transport.ts";
import { SteadyCluster } from "./scaling/steady_cluster.ts";
import { fail } from "./violation.ts";
import { epochSettleMs, restartSkewMs } from "../../src/limits/limits.ts";

setDefaultTimeout(120_000);

const indexes = [0, 1, 2, 3, 4];
/** A partition that has failed every write for this long must be reported. */
const reportMsMax = 7000;

class ObservedCluster extends SteadyCluster {
  constructor(nodeCount: number, settings: Partial<Settings> = {}) {
    super(nodeCount, settings);
    this.start().createTopic("t", indexes.length);
    this.runFor(100);
    expect(this.write()).toEqual(indexes);
  }

  get running(): SimNode[] {
    return this.nodes.filter(({ isReady }) => isReady);
  }

  /** The nodes that are not the controller. */
  get followers(): SimNode[] {
    return this.nodes.filter((node) => node !== this.controller);
  }

  connect(node: SimNode): Connection {
    return new Connection(node.process?.data ?? fail(`node ${node.id} is not running`));
  }

  request<Name extends ApiName>(node: SimNode, name: Name, version: number, request: object) {
    let response: unknown;
    this.connect(node).send(name, version, request, (received) => (response = received));
    this.runUntil(name, () => response !== undefined);
    return response as ResponseOf<(typeof apis)[Name]>;
  }

  metadata(node: SimNode) {
    const { brokers, topics } = this.request(node, "Metadata", 12, { topics: null });
    return {
      brokers: brokers.map(({ nodeId }) => nodeId).sort((a, b) => a - b),
      leaders: topics[0]?.partitions.map(({ leaderId }): number => leaderId) ?? [],
    };
  }

  epochs(node: SimNode): number[] {
    const { topics } = this.request(node, "Metadata", 12, { topics: null });
    return topics[0]?.partitions.map(({ leaderEpoch }) => leaderEpoch) ?? [];
  }

  /** The report of `pyralog health` when it asks this node first. */
  health(node: SimNode) {
    const responses = this.running.map((each) =>
      this.request(each, "DescribeHealth", 0, { includeCluster: each === node }),
    );
    const cluster = responses.find((each) => each.cluster)?.cluster ?? fail("no cluster report");
    return combineHealth(cluster, responses);
  }

  /** The partitions that `pyralog topic describe` shows as unavailable. */
  described(): string[] {
    const { problems } = combineStorage(
      this.running.map((each) => ({
        node: each.id,
        ...this.request(each, "DescribeStorage", 0, { topic: "t" }),
      })),
    );
    return problems.flatMap(({ partitions }) => partitions.map((index) => `t/${index}`)).sort();
  }

  /** Offers a record for each partition to every node. Returns the partitions that took one. */
  write(): number[] {
    const written = new Set<number>();
    for (const node of this.running)
      for (const index of indexes)
        this.connect(node).send(
          "Produce",
          9,
          produceRequest(batchOf(["x".repeat(1000)]), { index }),
          (response) => {
            const result = response as ResponseOf<typeof apis.Produce> | null;
            if (result?.topics[0]?.partitions[0]?.errorCode === 0) written.add(index);
          },
        );
    this.runFor(500);
    return indexes.filter((index) => written.has(index));
  }

  get isolated(): number[] {
    return [...this.image.nodes()].flatMap(({ node, isIsolated }) => (isIsolated ? node : []));
  }

  /** Runs a transaction on all partitions. Returns whether its markers were written in time. */
  transact(transactionalId: string): boolean {
    const find = { key: transactionalId, keyType: 1 };
    const { nodeId } = this.request(this.node(1), "FindCoordinator", 3, find);
    if (nodeId < 0) return false;
    const coordinator = this.node(nodeId);
    const init = { transactionalId, transactionTimeoutMs: 60_000 };
    const { producerId, producerEpoch } = this.request(coordinator, "InitProducerId", 2, init);
    const producer = { transactionalId, producerId, producerEpoch };
    this.request(coordinator, "AddPartitionsToTxn", 3, {
      v3AndBelowTransactionalId: transactionalId,
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: [{ name: "t", partitions: indexes }],
    });
    const { errorCode } = this.request(coordinator, "EndTxn", 3, { ...producer, committed: true });
    this.runFor(200);
    return errorCode === 0 && this.request(coordinator, "InitProducerId", 2, init).errorCode === 0;
  }

  /** Returns a function that heals the cut. */
  cut(node: SimNode, channels: readonly Channel[]): () => void {
    const addresses = ({ id }: SimNode) => channels.map((channel) => addressOf(id, channel));
    return this.network.partition(addresses(node), this.nodes.flatMap(addresses), "both");
  }
}

function fillDisks(nodes: readonly SimNode[]): void {
  for (const { process } of nodes) process?.data.post({ kind: "disk-state", isWritable: false });
}

/** Like a path with too small an MTU. Seals still complete. */
function dropBatches({ process }: SimNode): void {
  const data = process?.data ?? fail("the node is running");
  const transmit = data.transmit.bind(data);
  data.transmit = (to, parts) => {
    if (parts.slice(1).every(({ byteLength }) => byteLength < 1000)) transmit(to, parts);
  };
}

type Outage = readonly [
  name: string,
  nodes: number,
  settings: Partial<Settings>,
  inject: (cluster: ObservedCluster) => void,
];

const outages: readonly Outage[] = [
  [
    "two of five nodes crash",
    5,
    {},
    ({ followers }) => followers.slice(0, 2).forEach((each) => each.crash()),
  ],
  [
    "three of five nodes crash",
    5,
    {},
    ({ nodes }) => nodes.slice(2).forEach((each) => each.crash()),
  ],
  [
    "three of five nodes lose power",
    5,
    {},
    ({ nodes }) => nodes.slice(2).forEach((each) => each.cutPower(1)),
  ],
  [
    "a sole replica crashes",
    3,
    { replicationFactor: 1, writeQuorum: 1 },
    (cluster) => cluster.node(1).crash(),
  ],
  [
    "a sole replica's disk is full",
    3,
    { replicationFactor: 1, writeQuorum: 1 },
    ({ followers }) => fillDisks(followers.slice(1)),
  ],
  ["two of three disks are full", 3, {}, ({ followers }) => fillDisks(followers)],
  [
    "two of three disks stall",
    3,
    {},
    ({ followers }) => followers.forEach((each) => each.stallDisk()),
  ],
  ["the network drops large messages", 3, {}, ({ nodes }) => nodes.forEach(dropBatches)],
  [
    "the replication ports are blocked",
    3,
    {},
    (cluster) => cluster.nodes.forEach((each) => cluster.cut(each, ["data"])),
  ],
];

// A striped partition writes to one copyset at a time, and is reported if any copyset cannot commit.
for (const copysetStrategy of copysetStrategies)
  test.each(outages.filter(([, nodes]) => copysetStrategy === "per_partition" || nodes === 5))(
    `availability: every node reports the partitions that fail writes (${copysetStrategy}, %s)`,
    (_name, nodes, settings, inject) => {
      const cluster = new ObservedCluster(nodes, { copysetStrategy, ...settings });
      inject(cluster);
      const lastWrittenAt = indexes.map(() => cluster.clock.now);
      for (const endMs = cluster.clock.now + reportMsMax + 500; cluster.clock.now < endMs;)
        for (const index of cluster.write()) lastWrittenAt[index] = cluster.clock.now;
      const failing = indexes
        .filter((index) => cluster.clock.now - (lastWrittenAt[index] ?? 0) >= reportMsMax)
        .map((index) => `t/${index}`);
      const serving = cluster.write();
      if (copysetStrategy === "per_partition") expect(failing).not.toEqual([]);
      for (const node of cluster.running) {
        const { status, partitions, problems } = cluster.health(node);
        const reported = problems.flatMap((problem) => problem.partitions).sort();
        expect(
          failing.filter((name) => !reported.includes(name)),
          "reported as available",
        ).toEqual([]);
        expect([status === "unavailable", partitions.unavailable]).toEqual([
          reported.length > 0,
          reported.length,
        ]);
        expect(cluster.described()).toEqual(reported);
        const { leaders } = cluster.metadata(node);
        expect(leaders.filter((leader) => leader === -1)).toHaveLength(partitions.leaderless);
        if (copysetStrategy !== "per_partition") continue;
        expect(reported, "reported although they serve").toEqual(failing);
        expect(
          serving.filter((index) => leaders[index] === -1),
          "hidden although they serve",
        ).toEqual([]);
      }
    },
  );

test("availability: a failover without enough replicas has no leader at once, until one returns", () => {
  const cluster = new ObservedCluster(5);
  const { replicaNodes = [] } =
    cluster.request(cluster.node(1), "Metadata", 12, { topics: null }).topics[0]?.partitions[0] ??
    {};
  const [leader, follower, survivor] = replicaNodes.map((id) => cluster.node(id));
  if (!leader || !follower || !survivor) return fail("the partition has three replicas");
  leader.crash();
  follower.crash();
  cluster.runFor(1000);
  expect(cluster.metadata(survivor).leaders[0]).toBe(-1);
  const codeOf = () =>
    cluster.health(survivor).problems.find(({ partitions }) => partitions.includes("t/0"))?.code;
  expect(codeOf()).toBe("failover-blocked");
  follower.start();
  // The recovery relies on a restarted node, so the former leader gets time to return too.
  cluster.runFor(restartSkewMs + 1000);
  expect([codeOf(), cluster.write().includes(0)]).toEqual([undefined, true]);
});

test("availability: an unused partition of a restarted single node keeps its leader", () => {
  const cluster = new ObservedCluster(1);
  cluster.createTopic("u", 10_000);
  const node = cluster.node(1);
  node.crash();
  node.start();
  cluster.runUntil("the restart", () => node.isReady);
  const { availability, clusterHealth } = node.process?.data.node.broker ?? fail("it runs");
  for (let i = 0; i < 10; i += 1) availability.sample();
  expect(clusterHealth.census().counts.unavailable).toBe(0);
});

test.each<[string, number, (node: SimNode) => void]>([
  ["crashes", 100, (node) => node.crash()],
  ["loses power", 2300, (node) => node.cutPower(1)],
])("availability: the controller notices a majority that %s within %d ms", (_, msMax, inject) => {
  const cluster = new ObservedCluster(3);
  const { broker } = cluster.controller?.process?.data.node ?? fail("there is a controller");
  cluster.followers.forEach(inject);
  expect(cluster.runUntil("the report", () => !broker.hasController)).toBeLessThan(msMax);
  expect(broker.clusterHealth.census().counts.unavailable).toBe(indexes.length);
});

test("availability: an election does not make a node report that it has no controller", () => {
  const cluster = new ObservedCluster(5);
  const brokers = cluster.followers.map(({ process }) => process?.data.node.broker);
  cluster.controller?.cutPower(1);
  for (let ms = 0; ms < 4000; ms += 10) {
    cluster.runFor(10);
    expect(brokers.every((broker) => broker?.hasController)).toBe(true);
  }
});

test("availability: the last node of three keeps its partitions readable, and lists only itself", () => {
  const cluster = new ObservedCluster(3);
  const survivor = cluster.node(1);
  const before = cluster.metadata(survivor).leaders;
  for (const node of cluster.nodes.slice(1)) node.crash();
  cluster.runFor(3000);
  const leaders = before.map((leader) => (leader === survivor.id ? leader : -1));
  expect(cluster.metadata(survivor)).toEqual({ brokers: [survivor.id], leaders });
});

test.each<[Channel[]]>([[["control", "data"]], [["control"]]])(
  "availability: a node that is cut off names no leader, and sends its clients away (%j)",
  (channels) => {
    const cluster = new ObservedCluster(3);
    const [node = fail("there is a follower")] = cluster.followers;
    const closed: number[] = [];
    (node.process?.data ?? fail("it runs")).close = (connection) => void closed.push(connection);
    cluster.request(node, "FindCoordinator", 3, { key: "g" });
    const heal = cluster.cut(node, channels);
    cluster.runFor(2300);
    const hidden = cluster.epochs(node);
    expect(cluster.metadata(node)).toMatchObject({
      brokers: [1, 2, 3],
      leaders: indexes.map(() => -1),
    });
    expect(cluster.request(node, "FindCoordinator", 3, { key: "g" }).nodeId).toBe(-1 as never);
    expect(cluster.described()).toEqual([]);
    const client = cluster.connect(node);
    for (let i = 0; i < 5; i += 1) client.send("Metadata", 12, { topics: null }, () => {});
    cluster.runFor(10);
    expect(closed).toHaveLength(1);
    heal();
    cluster.runFor(500);
    expect(cluster.metadata(node).leaders).not.toContain(-1);
    expect(cluster.epochs(node).filter((epoch, i) => epoch <= (hidden[i] ?? epoch))).toEqual([]);
  },
);

test("availability: a fenced sole replica returns with a higher epoch", () => {
  const cluster = new ObservedCluster(3, { replicationFactor: 1, writeQuorum: 1 });
  const [node = fail("there is a follower"), other = node] = cluster.followers;
  const index = cluster.metadata(other).leaders.indexOf(node.id);
  const epochs = [cluster.epochs(other)[index]];
  const heal = cluster.cut(node, ["control", "data"]);
  cluster.runFor(1000);
  expect(cluster.metadata(other).leaders[index]).toBe(-1);
  epochs.push(cluster.epochs(other)[index]);
  heal();
  cluster.runFor(3000);
  expect([...epochs, cluster.epochs(other)[index]]).toEqual([1, 1, 2]);
  expect(cluster.write()).toEqual(indexes);
});

test("availability: a node that is cut off sends a producer away after its first timeout", () => {
  const cluster = new ObservedCluster(3);
  const [node = fail("there is a follower")] = cluster.followers;
  const closed: number[] = [];
  (node.process?.data ?? fail("it runs")).close = (connection) => void closed.push(connection);
  const index = cluster.metadata(node).leaders.indexOf(node.id);
  cluster.cut(node, ["control", "data"]);
  const client = cluster.connect(node);
  const request = { ...produceRequest(batchOf(["x"]), { index }), timeoutMs: 30_000 };
  client.send("Produce", 9, request, () => client.send("Metadata", 12, { topics: null }, () => {}));
  cluster.runFor(6000);
  expect(closed).toHaveLength(1);
});

test("availability: a write quorum keeps serving without a controller", () => {
  const cluster = new ObservedCluster(5);
  const [index = 0] = indexes;
  const { topics } = cluster.request(cluster.node(1), "Metadata", 12, { topics: null });
  const survivors = topics[0]?.partitions[index]?.replicaNodes.slice(0, 2) ?? [];
  for (const node of cluster.nodes) if (!survivors.includes(node.id)) node.cutPower(1);
  for (let i = 0; i < 14; i += 1) expect(cluster.write(), "writes stopped").toContain(index);
  const leader = cluster.node(survivors[0] ?? 0);
  for (const node of cluster.running)
    expect(cluster.metadata(node).leaders[index], "hidden although it serves").toBe(leader.id);
  // The simulated node fails the test if it closes a connection.
  let responses = 0;
  const client = cluster.connect(leader);
  for (let i = 0; i < 10; i += 1)
    client.send("Metadata", 12, { topics: null }, () => (responses += 1));
  cluster.runFor(100);
  expect(responses).toBe(10);
});

test.each<[string, number, number, (node: SimNode, cluster: ObservedCluster) => void]>([
  [
    "a clean shutdown",
    0,
    50,
    (node, cluster) => {
      node.process?.data.post({ kind: "hand-over" });
      cluster.runFor(100);
      node.crash();
    },
  ],
  ["a crash", 1000, 1600, (node) => node.crash()],
  ["a power failure", 1000, 2000, (node) => node.cutPower(1)],
])(
  "availability: a broker leaves Metadata after %s within %d to %d ms",
  (_, msMin, msMax, stop) => {
    const cluster = new ObservedCluster(3);
    const [node = fail("there is a follower"), other = node] = cluster.followers;
    stop(node, cluster);
    const stoppedAt = cluster.clock.now;
    while (
      cluster.metadata(other).brokers.includes(node.id) &&
      cluster.clock.now < stoppedAt + 5000
    )
      cluster.runFor(20);
    expect(cluster.clock.now - stoppedAt).toBeWithin(msMin, msMax);
    expect(cluster.metadata(other).leaders).not.toContain(node.id);
  },
);

test.each<[number, number[], "both" | "inbound"]>([
  [3, [3], "both"],
  [3, [1], "inbound"],
  [5, [2, 3], "both"],
  [8, [8], "both"],
])(
  "availability: a blocked replication port does not stop transactions (%d nodes, %j, %s)",
  (nodeCount, blocked, direction) => {
    const cluster = new ObservedCluster(nodeCount);
    cluster.request(cluster.node(1), "FindCoordinator", 3, { key: "x", keyType: 1 });
    cluster.runFor(500);
    const addresses = (ids: readonly number[]) => ids.map((id) => addressOf(id, "data"));
    const all = addresses(cluster.nodes.map(({ id }) => id));
    const heal = cluster.network.partition(addresses(blocked), all, direction);
    cluster.runFor(6000);
    const leaders = () =>
      [...cluster.image.topics()].flatMap(({ slots }) =>
        Array.from(slots, (each): number => cluster.image.leaderOf(slot(each))),
      );
    expect(cluster.isolated.sort(), "isolated").toEqual(blocked);
    expect(cluster.health(cluster.node(1)).reasons.map(({ code }) => code)).toContain(
      "node-isolated",
    );
    // With two nodes cut off, some partitions have lost their majority.
    if (blocked.length === 1) {
      expect(leaders()).not.toContain(blocked[0]);
      for (const id of "abcde") expect(cluster.transact(id), "committed").toBe(true);
    }
    heal();
    cluster.runFor(8000 + epochSettleMs);
    expect([cluster.isolated, cluster.write()]).toEqual([[], indexes]);
    expect(leaders()).toEqual(expect.arrayContaining(blocked));
  },
);

test.each(["control", "data"] as const)(
  "availability: health and the restart check see a missing %s link between two nodes",
  (channel) => {
    const cluster = new ObservedCluster(3);
    const [a = fail("there is a follower"), b = a] = cluster.followers;
    const third = cluster.nodes.find((node) => node !== a && node !== b) ?? a;
    const isSafe = ({ id, process }: SimNode) => {
      let result: boolean | undefined;
      process?.data.node.broker.clusterHealth.checkRestart(id, ({ safe }) => (result = safe));
      return result;
    };
    const codes = () => cluster.health(third).reasons.map(({ code }) => code);
    const heal = cluster.network.partition(
      [addressOf(a.id, channel)],
      [addressOf(b.id, channel)],
      "both",
    );
    a.process?.[channel].transport.reset(b.id);
    cluster.runFor(5000);
    expect(codes()).toContain("peer-unreachable");
    expect([a, b, third].map(isSafe)).toEqual([true, true, false]);
    heal();
    cluster.runFor(8000);
    expect([codes(), isSafe(third)]).toEqual([[], true]);
  },
);

test("availability: one full disk makes its node unready, but some node always stays ready", () => {
  const cluster = new ObservedCluster(3);
  const ready = () =>
    cluster.nodes.filter(
      ({ process }) => process?.data.node.broker.health.notReadyReasons().length === 0,
    );
  for (const node of cluster.nodes) {
    fillDisks([node]);
    cluster.runFor(5000);
    expect(ready().map(({ id }): number => id)).toEqual([2, 3]);
  }
});

test("availability: an isolated node keeps serving the partitions that only it stores", () => {
  const cluster = new ObservedCluster(3, { replicationFactor: 1, writeQuorum: 1 });
  cluster.cut(cluster.node(2), ["data"]);
  cluster.runUntil("the mark", () => cluster.isolated.length > 0);
  expect(cluster.write()).toEqual(indexes);
});

test.each<[string, (cluster: ObservedCluster) => void]>([
  [
    "every port is blocked",
    (cluster) => cluster.nodes.forEach((each) => cluster.cut(each, ["data"])),
  ],
  [
    "its peers are too busy to respond",
    ({ nodes }) => {
      for (const { process } of nodes.slice(1)) {
        const data = process?.data ?? fail("the node is running");
        data.msSinceTick = () => 0;
        data.loop.pause();
      }
    },
  ],
])("availability: no node is isolated if %s", (_, inject) => {
  const cluster = new ObservedCluster(3);
  inject(cluster);
  for (let ms = 0; ms < 7000; ms += 100) {
    cluster.runFor(100);
    expect(cluster.isolated, "isolated").toEqual([]);
  }
});
