// Counts the work of every node of one simulated cluster, first idle and then under load.

import type { CopysetStrategy } from "../../../src/contracts/log/copyset.ts";
import type { SimNode } from "../node/node.ts";
import { fail } from "../violation.ts";
import { batchIntervalMs, NodeLoad, recordsPerBatch, topic } from "./load.ts";
import { statements } from "./statements.ts";
import { SteadyCluster } from "./steady_cluster.ts";

const partitionsPerNode = 4;
const recordsPerNodeSecond = (partitionsPerNode * recordsPerBatch * 1000) / batchIntervalMs;
/** With one batch per block, this visits every copyset of a partition on 50 nodes. */
const loadSeconds = 2;

/** Messages and bytes are those sent plus those received. */
export type Work = Readonly<Record<"messages" | "bytes" | "statements", number>>;

export interface Shape {
  readonly strategy: CopysetStrategy;
  readonly nodes: number;
  /** Further partitions of the topic, which are consumed but never written. */
  readonly idlePartitions: number;
}

export interface Measurement extends Shape {
  /** Per record produced to a node. `busiest` is the maximum of each count over all nodes. */
  readonly busiest: Work;
  readonly mean: Work;
  /** Per second under load: the controller's control thread, and its new metadata records. */
  readonly controller: Work;
  readonly metadataRecords: number;
  /** Per second without clients: the maximum over the nodes with each role. */
  readonly idle: Readonly<Record<"controller" | "voter" | "learner", Work>>;
}

function workOf(count: (name: keyof Work) => number): Work {
  return { messages: count("messages"), bytes: count("bytes"), statements: count("statements") };
}

function maxOf(works: readonly Work[]): Work {
  return workOf((name) => Math.max(0, ...works.map((work) => work[name])));
}

/** Counts the work of one node since the last `reset`. */
export class Meter {
  readonly node: SimNode;
  #statements = { client: 0, data: 0, control: 0 };

  constructor(node: SimNode) {
    this.node = node;
    const { data, control } = node.process ?? fail(`node ${node.id} is not running`);
    this.#countSteps("data", data.node);
    this.#countSteps("control", control.core);
  }

  #countSteps<I, E>(thread: "data" | "control", core: { step(input: I, effects: E): void }): void {
    const step = core.step.bind(core);
    core.step = (input, effects) => {
      const before = statements.count;
      step(input, effects);
      this.#statements[thread] += statements.count - before;
    };
  }

  reset(): void {
    this.#statements = { client: 0, data: 0, control: 0 };
    for (const traffic of Object.values(this.node.traffic))
      Object.assign(traffic, { messagesIn: 0, messagesOut: 0, bytesIn: 0, bytesOut: 0 });
  }

  workPer(
    divisor: number,
    channels: (keyof SimNode["traffic"])[] = ["client", "data", "control"],
  ): Work {
    const total = { messages: 0, bytes: 0, statements: 0 };
    for (const channel of channels) {
      const { messagesIn, messagesOut, bytesIn, bytesOut } = this.node.traffic[channel];
      total.messages += messagesIn + messagesOut;
      total.bytes += bytesIn + bytesOut;
      total.statements += this.#statements[channel];
    }
    return workOf((name) => total[name] / divisor);
  }

  get role(): keyof Measurement["idle"] {
    const { cluster, process, drive } = this.node;
    if (cluster.controller === this.node) return "controller";
    return process?.control.core.members.voters.some((id) => id === drive.id) ? "voter" : "learner";
  }
}

/** Throws unless every node has acknowledged and served its whole load. */
export function measure(shape: Shape): Measurement {
  const settings = { copysetStrategy: shape.strategy, blockShift: Math.log2(recordsPerBatch) };
  const cluster = new SteadyCluster(shape.nodes, settings).start();
  const activeCount = shape.nodes * partitionsPerNode;
  const leaders = cluster.createTopic(topic, activeCount + shape.idlePartitions);
  const meters = cluster.nodes.map((node) => new Meter(node));
  const metersOf = (role: Meter["role"]) => meters.filter((meter) => meter.role === role);
  // Each replica saves the verified offset of a new partition once, within a second.
  cluster.runFor(1500);

  for (const meter of meters) meter.reset();
  cluster.runFor(1000);
  const idleOf = (role: Meter["role"]) => maxOf(metersOf(role).map((meter) => meter.workPer(1)));
  const idle = {
    controller: idleOf("controller"),
    voter: idleOf("voter"),
    learner: idleOf("learner"),
  };

  const loads = cluster.nodes.map((node) => {
    const load = new NodeLoad(node.process?.data ?? fail(`node ${node.id} is not running`));
    const led = [...leaders.keys()].filter((index) => leaders[index] === node);
    for (const index of led) if (index < activeCount) load.produce(index);
    load.consume(led);
    return load;
  });
  cluster.runFor(200);
  for (const meter of meters) meter.reset();
  for (const load of loads) load.produced = load.consumed = 0;
  const { index } = cluster.image;
  cluster.runFor(1000 * loadSeconds);
  const records = recordsPerNodeSecond * loadSeconds;
  for (const { produced, consumed } of loads)
    if (Math.min(produced, consumed) < 0.99 * records)
      fail(`a node acknowledged ${produced} and served ${consumed} of ${records} records`);

  const works = meters.map((meter) => meter.workPer(records));
  return {
    ...shape,
    busiest: maxOf(works),
    mean: workOf((name) => works.reduce((sum, work) => sum + work[name], 0) / works.length),
    controller: maxOf(
      metersOf("controller").map((meter) => meter.workPer(loadSeconds, ["control"])),
    ),
    metadataRecords: (cluster.image.index - index) / loadSeconds,
    idle,
  };
}
