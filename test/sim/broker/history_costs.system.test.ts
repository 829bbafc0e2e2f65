// A failover, a rejoin and a restart cost what has changed, not what is stored. Two clusters have the
// same live state and recent writes, and one has ten times the history of the other.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { manifestLimits } from "../../../src/contracts/host/remote_tasks.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { remoteSettings } from "../parameters.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { batchOf, createTopic, fetchRequest, produceRequest } from "./data_requests.ts";
import { configure, earliest, enqueue, Worker } from "./share_requests.ts";
import { begin, leaderOf, startCluster, TestProducer } from "./transaction_requests.ts";

type Strategy = (typeof copysetStrategies)[number];

/** A round writes about 15 batches, so the shorter history is several times the page cache. */
const shortHistoryRounds = 8;
const growthMax = 1.2;
/** Striping needs more nodes than replicas. */
const nodes = [1, 2, 3, 4];
/** The partitions of "t" that the transactions and the share group use. */
const transactional = 0;
const queue = 1;
const kafka = {
  "log.cleaner.backoff.ms": "500",
  "log.retention.check.interval.ms": "500",
  // Until then, the markers in `__consumer_offsets` are live state.
  "log.cleaner.delete.retention.ms": "0",
};
const topics = {
  plain: { "retention.bytes": "1000000000" },
  table: { "cleanup.policy": "compact,delete", "segment.ms": "60000" },
  tiered: { "remote.storage.enable": "true" },
};

class AgedCluster {
  readonly cluster: ScriptedCluster;
  readonly #producer: TestProducer;
  #round = 0;

  constructor(strategy: Strategy, historyRounds: number) {
    const hasCoordinator = strategy === "per_record_coordinator";
    const intervals = { snapshotIntervalMs: 3_600_000, cleanupIntervalMs: 3_600_000 };
    this.cluster = startCluster(nodes.length + Number(hasCoordinator), kafka, {
      strategy,
      blockShift: 2,
      coordinators: hasCoordinator ? [nodes.length + 1] : [],
      remote: { ...remoteSettings, ...intervals, manifests: manifestLimits },
    });
    for (const [topic, configs] of Object.entries(topics)) {
      const list = Object.entries(configs).map(([name, value]) => ({ name, value }));
      createTopic(this.cluster.node(1), topic, 1, list);
    }
    configure(this.cluster, earliest, 32, "workers");
    this.#producer = new TestProducer(this.cluster, 2);
    while (this.#round < historyRounds) this.runClients();
    this.cluster.tick(20 * 60_000, 20_000);
    this.runClients();
  }

  /** One round of each client, which makes the leaders load all their state. */
  runClients(): void {
    const { cluster } = this;
    const round = this.#round++;
    const producer = { producerId: 900, producerEpoch: 0, baseSequence: round };
    for (const name of Object.keys(topics)) {
      const request = produceRequest(batchOf(["v"], producer, cluster.wall), { name });
      const [topic] = begin(leaderOf(cluster, name), "Produce", 9, request)().topics;
      expect(topic?.partitions).toMatchObject([{ errorCode: ErrorCode.NONE, baseOffset: round }]);
    }

    expect(this.#producer.produce(transactional)).toBe(ErrorCode.NONE);
    expect(this.#producer.commitOffset(round)).toBe(ErrorCode.NONE);
    expect(this.#producer.end(round % 2 === 0 ? "commit" : "abort")).toBe(ErrorCode.NONE);
    const fetch = fetchRequest(2 * round, { isolationLevel: 1, maxWaitMs: 5000 });
    const [fetched] = begin(leaderOf(cluster, "t", transactional), "Fetch", 12, fetch)().responses;
    expect(fetched?.partitions[0]?.abortedTransactions).toHaveLength(round % 2);

    enqueue(cluster, 1, queue);
    const worker = new Worker(cluster, "worker", queue, "workers");
    expect(worker.take()).toBe(`${round}-${round}`);
    expect(worker.settle(round, round)).toBe(ErrorCode.NONE);
  }

  /** Returns what all nodes read for the event, the next round and the background work after it. */
  measure(event: () => void): Reads {
    const drives = [...this.cluster.nodes.values()].map(({ machine }) => machine.drive);
    for (const { log, chunks } of drives) {
      log.cache.clear();
      [log.cache.missCount, chunks.readBytes] = [0, 0];
    }
    event();
    this.cluster.tick(500, 100);
    this.runClients();
    this.cluster.tick(2000, 200);
    return sumOf(
      drives.map(({ log, chunks }) => ({
        batches: log.cache.missCount,
        chunkBytes: chunks.readBytes,
      })),
    );
  }

  waitUntilInSync(id: number): void {
    const { image } = this.cluster;
    const slots = [...image.topics()].flatMap((topic) => [...topic.partitionSlots()]);
    for (let ticks = 0; slots.some((slot) => image.gaps.find(slot, nodeId(id))); ticks += 1) {
      expect(ticks).toBeLessThan(300);
      this.cluster.tick(200, 200);
    }
  }
}

type Reads = Readonly<Record<"batches" | "chunkBytes", number>>;

function sumOf(all: readonly Reads[]): Reads {
  return all.reduce((a, b) => ({
    batches: a.batches + b.batches,
    chunkBytes: a.chunkBytes + b.chunkBytes,
  }));
}

/** Every node fails and returns in turn, so every partition changes its leader. Then all restart. */
function countReads(strategy: Strategy, historyRounds: number) {
  const aged = new AgedCluster(strategy, historyRounds);
  const { cluster } = aged;
  const ids = [...cluster.nodes.keys()];
  const turns = ids.map((id) => {
    const failover = aged.measure(() => {
      cluster.kill(id);
      cluster.fence(id);
    });
    const rejoin = aged.measure(() => {
      cluster.restart(id);
      aged.waitUntilInSync(id);
    });
    return { failover, rejoin };
  });
  const restart = aged.measure(() => {
    for (const id of ids) cluster.kill(id);
    for (const id of ids) cluster.restart(id);
  });
  return {
    failover: sumOf(turns.map(({ failover }) => failover)),
    rejoin: sumOf(turns.map(({ rejoin }) => rejoin)),
    restart,
  };
}

test.each([...copysetStrategies])(
  "history: ten times as much makes no failover, rejoin or restart read more (%s)",
  (strategy) => {
    const short = countReads(strategy, shortHistoryRounds);
    const long = countReads(strategy, 10 * shortHistoryRounds);
    const grown: string[] = [];
    for (const event of ["failover", "rejoin", "restart"] as const)
      for (const unit of ["batches", "chunkBytes"] as const) {
        const few = short[event][unit];
        const many = long[event][unit];
        if (many > growthMax * few) grown.push(`${event}: ${many} ${unit} instead of ${few}`);
      }
    expect(grown).toEqual([]);
    expect(short.failover.batches).toBeGreaterThan(0);
  },
  60_000,
);
