// The saturation simulator: writers that exceed the rate of the disks, at production sizes and limits.
// Unlike the cluster simulator, it checks how long things take. A light writer measures the latency.
//
// W1. Unless a node or its disk fails, no partition gets a new leader epoch.
// W2. The light writer waits less than a second, plus the time for which a fault lasts.
// W3. The heavy writers get 95% of what the disks can write, and equal parts of it.
// W4. With equal or slightly unequal disks, no replica leaves the ISR.
// W5. One faulty disk pauses the heavy writers for at most a second, and an ordinary load not at all.

import { elementAt } from "../../src/base/arrays.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import type { Slot } from "../../src/base/ids.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { buildBatch } from "../../src/wire/records.ts";
import type { ProduceResponse } from "../../proto/kafka/00_produce.ts";
import { Connection, isOk } from "./client.ts";
import { Cluster } from "./cluster.ts";
import { DataThread } from "./node/data_thread.ts";
import { type SimNode, wallClockStartMs } from "./node/node.ts";
import { SimRandom } from "./random.ts";
import type { Overrides, Trace } from "./simulators.ts";
import { fail } from "./violation.ts";

const partitionCount = 6;
const mebibytePerSecond = 2 ** 20 / 1000;

interface Condition {
  /** Replace the drawn parameters. */
  readonly parameters?: Overrides;
  /** Runs once the load has settled. */
  readonly inject?: (run: Run) => void;
  /** How long the measurement lasts. */
  readonly durationMs?: number;
  /** What the fault may add to the light writer's latency. */
  readonly faultMs?: number;
  /** The part of the disks' rate that can be used at best. */
  readonly efficiency?: number;
  readonly mayFailOver?: true;
  readonly mayShrinkIsr?: true;
  /** The longest time in which no heavy writer gets a response. */
  readonly pauseMsMax?: number;
}

const faulty = { mayFailOver: true, mayShrinkIsr: true } as const;

export const conditions: Readonly<Record<string, Condition>> = {
  calm: {},
  /** Each writer is a user of its own, except that the first user has half of them. */
  owners: { parameters: { owners: 1, writers: 12, batchBytes: 1_000_000 } },
  smallBatches: { parameters: { batchBytes: 16_000, writers: 40, mebibytes: 12 } },
  allDisksStall: {
    inject: (run) => {
      for (const node of run.cluster.nodes) run.stallDisk(node, 1500);
    },
    faultMs: 1500,
    efficiency: 0.6,
    durationMs: 4000,
    // The stall can begin after two replicas have stored a batch, and before the third has.
    mayShrinkIsr: true,
  },
  /** Without admission, seconds of writes queue up, and a stall takes long to look like one. */
  fullQueuesStall: {
    parameters: { window: 0, writers: 8, batchBytes: 1_000_000, mebibytes: 40 },
    inject: (run) => {
      for (const node of run.cluster.nodes) run.stallDisk(node, 1500);
    },
    faultMs: 4000,
    efficiency: 0.4,
    mayShrinkIsr: true,
  },
  crash: { inject: (run) => run.victim.crash(), faultMs: 500, efficiency: 0.85, ...faulty },
  slightlySlowDisk: { parameters: { slowPercent: 88 }, durationMs: 8000, efficiency: 0.88 },
  verySlowDisk: {
    inject: ({ victim }) => void (victim.diskBytesPerMs /= 10),
    faultMs: 500,
    efficiency: 0.8,
    pauseMsMax: 1000,
    durationMs: 5000,
    ...faulty,
  },
  /** The leaders are already waiting for that disk when it stalls. */
  slowDiskStalls: {
    parameters: { slowPercent: 88, settleMs: 4000 },
    inject: (run) => run.stallDisk(run.victim, 60_000),
    faultMs: 500,
    efficiency: 0.7,
    pauseMsMax: 1000,
    ...faulty,
  },
  ordinaryLoad: {
    parameters: { loadPercent: 60, batchBytes: 100_000 },
    inject: (run) => run.stallDisk(run.victim, 900),
    efficiency: 0.6,
    mayShrinkIsr: true,
  },
  /** Half of the heavy writers use a topic that needs all three replicas. */
  noQuorum: {
    parameters: { strictWriters: 1, strategy: "per_partition" },
    inject: (run) => run.stallDisk(run.victim, 60_000),
    faultMs: 500,
    efficiency: 0.5,
    pauseMsMax: 1000,
    durationMs: 5000,
    ...faulty,
  },
  /**
   * Six writers of small batches have too little in flight for this distance, and reach 78% of the rate.
   * With large batches, the leaders reach only 89%.
   */
  distantReplicas: {
    parameters: { networkMs: 50, mebibytes: 40 },
    faultMs: 200,
    efficiency: 0.8,
  },
  /** Each sync costs a group commit 30 ms, which only a queue of seconds would hide. */
  slowSyncs: { parameters: { syncMs: 30 }, efficiency: 0.9, faultMs: 500, durationMs: 5000 },
  oneLargeWriter: {
    parameters: { writers: 1, batchBytes: 8_000_000, partitions: 1, mebibytes: 40, networkMs: 10 },
    durationMs: 4000,
  },
  /** The measurement begins with the load. */
  burst: { parameters: { settleMs: 0, mebibytes: 100 }, durationMs: 2000, efficiency: 0.95 },
};

function drawParameters(random: SimRandom, overrides: Overrides) {
  const names = Object.keys(conditions);
  const condition = String(overrides["condition"] ?? elementAt(names, random.seed % names.length));
  const drawn = {
    strategy: random.pick<string>(copysetStrategies),
    /** The rate of each disk, per second. */
    mebibytes: 25,
    syncMs: random.pick([1, 2]),
    /** One way, between any two nodes or clients. */
    networkMs: random.pick([0.2, 1]),
    writers: random.pick([6, 12]),
    batchBytes: random.pick([200_000, 1_000_000]),
    /** The heavy writers use the first ones. */
    partitions: partitionCount,
    /** The rate of one disk, and if not 0, the rate that the writers offer. */
    slowPercent: 100,
    loadPercent: 0,
    settleMs: 2000,
    owners: 0,
    strictWriters: 0,
    /** 0 turns the write window off, for comparison. */
    window: 1,
  };
  for (const name of Object.keys(overrides))
    if (!(name in drawn) && name !== "condition")
      throw new Error(`unknown parameter ${name}; use condition, ${Object.keys(drawn).join(", ")}`);
  const rules = conditions[condition];
  if (rules === undefined) throw new Error(`condition must be one of ${names.join(", ")}`);
  return { ...drawn, ...rules.parameters, ...overrides, condition, rules };
}

class Run {
  readonly parameters: ReturnType<typeof drawParameters>;
  readonly cluster: Cluster;
  /** Since the measurement began. */
  readonly bytesByWriter: number[] = [];
  lightMsMax = 0;
  pauseMsMax = 0;
  /** When a heavy writer last got a response. */
  respondedAt = 0;
  #isMeasuring = false;
  /** The send times of the light writer's unacknowledged batches. */
  readonly #lightPending = new Set<{ readonly at: number }>();

  constructor(random: SimRandom, overrides: Overrides) {
    const parameters = drawParameters(random, overrides);
    this.parameters = parameters;
    const jitter = (ms: number): number => (ms * (90 + random.below(21))) / 100;
    this.cluster = new Cluster(parameters.strategy === "per_record_coordinator" ? 4 : 3, random, {
      settings: {
        copysetStrategy:
          copysetStrategies.find((each) => each === parameters.strategy) ??
          fail("no such strategy"),
        kafka: new Map([
          ["auto.leader.rebalance.enable", "false"],
          ["message.max.bytes", "10000000"],
        ]),
      },
      coordinators: [4],
      latency: {
        network: () => jitter(parameters.networkMs),
        read: () => 1,
        disk: () => ({ write: 0.1, sync: jitter(parameters.syncMs) }),
      },
      createDataThread: (node, settings) => {
        const thread = new DataThread(node, settings);
        if (parameters.window === 0) thread.node.broker.partitions.writeWindow.bytesMin = Infinity;
        return thread;
      },
    });
  }

  /** A node with a disk that is not the controller. */
  get victim(): SimNode {
    return this.cluster.node(this.cluster.controller?.id === 3 ? 2 : 3);
  }

  get slots(): readonly Slot[] {
    return Array.from(this.cluster.image.topicByName("t")?.slots ?? [], (each) => each as Slot);
  }

  runFor(ms: number): void {
    this.cluster.clock.runTo(this.cluster.clock.now + ms);
  }

  stallDisk(node: SimNode, ms: number): void {
    node.stallDisk();
    this.cluster.clock.schedule(ms, () => node.resumeDisk());
  }

  startCluster(): void {
    const { cluster, parameters } = this;
    for (const node of cluster.nodes) {
      node.diskBytesPerMs = parameters.mebibytes * mebibytePerSecond;
      node.start();
    }
    for (let i = 0; !cluster.nodes.every((node) => node.isReady); i += 1)
      if (i < 100) this.runFor(200);
      else fail("the cluster did not start");
    const topic = {
      partitions: partitionCount,
      replicationFactor: 3,
      assignments: [],
      internal: false,
    };
    const topics = [
      { ...topic, name: "t", configs: [] },
      { ...topic, name: "strict", configs: [{ name: "min.insync.replicas", value: "3" }] },
    ];
    cluster
      .node(1)
      .process?.control.propose({ kind: "create-topics", topics, validateOnly: false }, () => {});
    this.runFor(1500);
    this.victim.diskBytesPerMs *= parameters.slowPercent / 100;
  }

  /** Returns a function that sends a batch to a partition's leader until that acknowledges it. */
  #createWriter(name: string, bytes: number, principal?: string) {
    const { clock, image } = this.cluster;
    const connections = new Map<DataThread, Connection>();
    const value = new Uint8Array(bytes);
    const records = buildBatch([{ key: null, value, timestamp: wallClockStartMs }]);
    const write = (index: number, done: () => void): void => {
      const slot = image.topicByName(name)?.slotOf(index) ?? fail("the topic was not created");
      const server = this.cluster.nodes[image.leaderOf(slot) - 1]?.process?.data;
      const retry = (): void => clock.schedule(20, () => write(index, done));
      if (server === undefined) return retry();
      const connection = connections.get(server) ?? new Connection(server, principal);
      connections.set(server, connection);
      const topics = [{ name, partitions: [{ index, records }] }];
      connection.send("Produce", 9, { acks: -1, timeoutMs: 30_000, topics }, (response) => {
        const result = (response as ProduceResponse | null)?.topics[0]?.partitions[0];
        if (isOk(result)) return done();
        if (result?.errorCode === ErrorCode.REQUEST_TIMED_OUT) fail("a request timed out");
        retry();
      });
    };
    return write;
  }

  startLightWriter(): void {
    const { clock } = this.cluster;
    const write = this.#createWriter("t", 10);
    const send = (): void => {
      for (let index = 0; index < partitionCount; index += 1) {
        const batch = { at: clock.now };
        this.#lightPending.add(batch);
        write(index, () => {
          this.#lightPending.delete(batch);
          this.lightMsMax = Math.max(this.lightMsMax, clock.now - batch.at);
        });
      }
      clock.schedule(100, send);
    };
    send();
  }

  startHeavyWriters(): void {
    const { clock } = this.cluster;
    const { writers, batchBytes, partitions, loadPercent, mebibytes } = this.parameters;
    this.respondedAt = clock.now;
    for (let writer = 0; writer < writers; writer += 1) {
      const isStrict = this.parameters.strictWriters === 1 && writer % 2 === 1;
      const user =
        this.parameters.owners === 1 ? `User:${Math.max(0, writer + 1 - writers / 2)}` : undefined;
      const write = this.#createWriter(isStrict ? "strict" : "t", batchBytes, user);
      if (!isStrict) this.bytesByWriter.push(0);
      const at = this.bytesByWriter.length - 1;
      const count = (): void => {
        if (isStrict) return;
        const pauseMs = clock.now - this.respondedAt;
        this.respondedAt = clock.now;
        if (!this.#isMeasuring) return;
        this.bytesByWriter[at] = elementAt(this.bytesByWriter, at) + batchBytes;
        this.pauseMsMax = Math.max(this.pauseMsMax, pauseMs);
      };
      const flood = (index: number): void =>
        write(index, () => {
          count();
          flood(index);
        });
      const intervalMs =
        (100 * writers * batchBytes) / (loadPercent * mebibytes * mebibytePerSecond);
      const trickle = (index: number): void => {
        write(index % partitions, count);
        clock.schedule(intervalMs, () => trickle(index + 1));
      };
      if (loadPercent > 0) clock.schedule((writer * intervalMs) / writers, () => trickle(writer));
      else
        for (let i = 0; i < (batchBytes < 100_000 ? 4 : 1) * partitionCount; i += 1)
          flood(i % partitions);
    }
  }

  /** Returns whether any replica was out of the ISR. */
  measure(durationMs: number): boolean {
    const { clock, image, nodes } = this.cluster;
    this.#isMeasuring = true;
    let hasGap = false;
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += 50) {
      this.runFor(50);
      hasGap ||= this.slots.some((slot) => nodes.some(({ id }) => image.gaps.find(slot, id)));
    }
    for (const { at } of this.#lightPending)
      this.lightMsMax = Math.max(this.lightMsMax, clock.now - at);
    this.pauseMsMax = Math.max(this.pauseMsMax, clock.now - this.respondedAt);
    return hasGap;
  }
}

/** Runs one seed and returns its figures. Throws on a violation. */
export function simulate(seed: number, overrides: Overrides = {}, trace: Trace = null) {
  const run = new Run(new SimRandom(seed), overrides);
  const { rules, ...parameters } = run.parameters;
  const { clock, image, nodes } = run.cluster;
  const { durationMs = 3000, faultMs = 0, efficiency = 1, pauseMsMax = Infinity } = rules;
  trace?.(JSON.stringify(parameters));
  run.startCluster();
  const leaders = () => run.slots.map((slot) => image.leaderSinceOf(slot)).join();
  const leadersBefore = leaders();
  run.startLightWriter();
  run.runFor(200);
  run.startHeavyWriters();
  run.runFor(parameters.settleMs);
  const waitCount = () =>
    nodes.reduce((sum, { process }) => sum + (process?.data.writes.waits ?? 0), 0);
  const waitsBefore = waitCount();
  // Responses come in groups, so the rate is measured from one group to another.
  const startMs = run.respondedAt;
  rules.inject?.(run);
  const hasGap = run.measure(durationMs);

  const { bytesByWriter, lightMsMax } = run;
  const bytes = bytesByWriter.reduce((sum, each) => sum + each);
  const rate = bytes / (run.respondedAt - startMs) / (parameters.mebibytes * mebibytePerSecond);
  const figures = {
    traceHash: clock.traceHash,
    ratePercent: Math.round(100 * rate),
    lightMsMax: Math.round(lightMsMax),
    pauseMsMax: Math.round(run.pauseMsMax),
    waits: waitCount() - waitsBefore,
  };
  trace?.(JSON.stringify({ ...figures, hasGap, bytesByWriter }));
  if (!rules.mayFailOver && leaders() !== leadersBefore) fail("W1: a partition changed its leader");
  if (lightMsMax >= 1000 + faultMs) fail(`W2: the light writer waited ${figures.lightMsMax} ms`);
  if (rate < 0.95 * efficiency)
    fail(`W3: the writers got ${figures.ratePercent}% of a disk's rate`);
  checkFairness(run);
  if (hasGap && !rules.mayShrinkIsr) fail("W4: a replica left the ISR");
  if (run.pauseMsMax > pauseMsMax)
    fail(`W5: the heavy writers paused for ${figures.pauseMsMax} ms`);
  if (parameters.loadPercent > 0 && figures.waits > 0) fail("W5: an ordinary load had to wait");
  return figures;
}

/** Each of three leaders may be one batch short of a full round. */
function checkFairness({ parameters, bytesByWriter }: Run): void {
  const firstOwnerCount = parameters.owners === 1 ? bytesByWriter.length / 2 : 1;
  const firstOwner = bytesByWriter.slice(0, firstOwnerCount).reduce((sum, each) => sum + each);
  const parts = [firstOwner, ...bytesByWriter.slice(firstOwnerCount)];
  const least = Math.min(...parts);
  const most = Math.max(...parts);
  if (most > 1.5 * least + 4 * parameters.batchBytes)
    fail(`W3: one writer or owner got ${most} bytes, and another ${least}`);
}
