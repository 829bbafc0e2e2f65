// Clean stops of one node and of a whole cluster, under producers that are not idempotent.
//
// L2  unless a node fails, a stop leaves no batch that is stored but was not acknowledged

import { expect, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { type CopysetStrategy, copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { checkStopping } from "../checkers/stopping.ts";
import { Connection } from "../client.ts";
import { stopCleanly } from "../node/clean_stop.ts";
import type { SimNode } from "../node/node.ts";
import { SteadyCluster } from "../scaling/steady_cluster.ts";
import { fail } from "../violation.ts";
import { batchOf } from "./data_requests.ts";

const partitionCount = 6;

class LoadedCluster extends SteadyCluster {
  readonly errors = new Set<number>();
  #acknowledgedCount = 0;

  constructor(copysetStrategy: CopysetStrategy = "per_partition") {
    super(3, { copysetStrategy });
    this.observers.push(checkStopping({ cluster: this }));
    this.start().createTopic("t", partitionCount);
    this.runFor(100);
  }

  get leaders(): number[] {
    return Array.from(this.#topic.partitionSlots(), (slot) => this.image.leaderOf(slot));
  }

  get #topic() {
    return this.image.topicByName("t") ?? fail("the topic exists");
  }

  /** Gives every partition to this node. */
  concentrate({ id: leader }: SimNode): void {
    const { id: topic } = this.#topic;
    const partitions = Array.from(this.#topic.partitionSlots(), (slot) => ({
      topic,
      partition: this.image.slotPartition(slot),
      leader,
    }));
    this.commit({ kind: "transfer", partitions });
    this.runFor(100);
  }

  /** Sends one batch after the other to each node for each partition, until that node exits. */
  startProducers(nodes = this.nodes): void {
    for (const { process } of nodes)
      for (let index = 0; index < partitionCount && process !== null; index += 1) {
        const connection = new Connection(process.data);
        const topics = [{ name: "t", partitions: [{ index, records: batchOf(["x"]) }] }];
        const send = (): void =>
          connection.send("Produce", 9, { acks: -1, timeoutMs: 30_000, topics }, (response) => {
            const code = (response as ProduceResponse | null)?.topics[0]?.partitions[0]?.errorCode;
            if (code === undefined) return;
            if (code === ErrorCode.NONE) this.#acknowledgedCount += 1;
            else this.errors.add(code);
            this.clock.schedule(code === ErrorCode.NONE ? 3 : 20, send);
          });
        send();
      }
    this.runFor(100);
  }

  /** Signals each node after its delay. Returns the time until all have exited. */
  stopAll(delaysMs: readonly number[]): number {
    for (const [i, delayMs] of delaysMs.entries())
      this.clock.schedule(delayMs, () => stopCleanly(this.node(i + 1)));
    const ms = this.runUntil("the exits", () => this.nodes.every(({ process }) => !process));
    this.runFor(10);
    const stored = new Set(
      this.nodes.flatMap(({ drive }) =>
        [...drive.log.streams].flatMap(([key, { batches }]) =>
          batches.map(({ base }) => `${key}@${base}`),
        ),
      ),
    );
    const extra = stored.size - this.#acknowledgedCount;
    if (extra !== 0) fail(`L2: ${extra} stored batches were not acknowledged`);
    return ms;
  }
}

test.each([...copysetStrategies])(
  "shutdown: nodes that stop together keep their partitions, and exit at once (%s)",
  (strategy) => {
    const cluster = new LoadedCluster(strategy);
    const { leaders } = cluster;
    cluster.startProducers();
    expect(cluster.stopAll([0, 30, 60])).toBeLessThan(150);
    expect(cluster.leaders).toEqual(leaders);
  },
);

test.each([
  [0, 4, 8],
  [0, 0, 105],
  [150, 0, 300],
])(
  "shutdown: a cluster stops without a batch in doubt (signals after %d, %d and %d ms)",
  (first, second, third) => {
    const cluster = new LoadedCluster();
    cluster.startProducers();
    expect(cluster.stopAll([first, second, third])).toBeLessThan(1500);
  },
);

test.each([0, 200])(
  "shutdown: followers stay until their leader has finished its writes (its signal is %d ms late)",
  (delayMs) => {
    const cluster = new LoadedCluster();
    cluster.concentrate(cluster.node(3));
    for (const node of cluster.nodes) node.diskBytesPerMs = 10;
    cluster.startProducers();
    expect(cluster.stopAll([0, 0, delayMs])).toBeLessThan(delayMs + 500);
  },
);

test("shutdown: a node that has failed to hand over a partition starts no further request", () => {
  const cluster = new LoadedCluster();
  // Node 1 leads some of these, and their other replica is on node 2, which is stopping too.
  cluster.createTopic("pairs", 12, 2);
  cluster.startProducers([cluster.node(1)]);
  for (const id of [1, 2]) stopCleanly(cluster.node(id));
  cluster.runUntil("the handover", () => cluster.leaders.every((id) => id === 3));
  cluster.errors.clear();
  cluster.runUntil("the exit", () => cluster.node(1).process === null);
  expect([...cluster.errors]).toEqual([]);
});

test("shutdown: a node that stops alone redirects its producers, and waits for no other node", () => {
  const cluster = new LoadedCluster();
  const node = cluster.node(1);
  cluster.startProducers();
  stopCleanly(node);
  expect(cluster.runUntil("the exit", () => node.process === null)).toBeWithin(600, 700);
  expect(cluster.leaders).not.toContain(1);
  expect([...cluster.errors]).toEqual([ErrorCode.NOT_LEADER_OR_FOLLOWER]);
  node.start();
  cluster.runUntil("the registration", () => node.isReady);
  expect(cluster.image.nodeOf(node.id)).toMatchObject({
    isStopping: false,
    hasFinishedWrites: false,
  });
});

test.each([...copysetStrategies])(
  "shutdown: neither a transfer nor a failover picks a stopping node (%s)",
  (strategy) => {
    const cluster = new LoadedCluster(strategy);
    const stopping = cluster.node(1);
    const failing = cluster.node(2);
    const other = cluster.node(3);
    cluster.concentrate(failing);
    stopping.process?.data.post({ kind: "stopping", hasFinishedWrites: false });
    cluster.runFor(100);
    cluster.concentrate(stopping);
    failing.crash();
    cluster.runUntil("the failover", () => cluster.leaders.every((id) => id === other.id));
  },
);

test("shutdown: a cluster restarts with the same leaders, even if one node has exited first", () => {
  const cluster = new LoadedCluster();
  const { leaders, nodes } = cluster;
  for (const { process } of nodes)
    process?.data.post({ kind: "stopping", hasFinishedWrites: false });
  cluster.runFor(100);
  cluster.node(1).crash();
  cluster.runFor(1000);
  for (const node of nodes) node.crash();
  for (const node of nodes.toReversed()) node.start();
  cluster.runUntil("the restart", () => nodes.every(({ isReady }) => isReady));
  expect(cluster.leaders).toEqual(leaders);
});
