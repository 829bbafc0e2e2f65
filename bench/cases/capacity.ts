// Collects the inputs of the capacity model on three nodes, and the runs on 3, 5 and 10 nodes that it
// is checked against. Every load saturates the machine. Figures are microseconds of CPU per batch,
// except that those of an idle node and of the controller are per second.

import { elementAt } from "../../src/base/arrays.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import {
  checkLoad,
  clusterSizes,
  layouts,
  probes,
  strategiesOn,
  type Strategy,
  sum,
  type Thread,
  threads,
} from "../capacity/model.ts";
import { accuracyTable, costTable } from "../capacity/page.ts";
import { startGroupMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, publish, type Run, runRounds } from "../harness/rounds.ts";
import { controllerOf, deleteAllRecords, withServers } from "../harness/servers.ts";
import { median } from "../harness/stats.ts";
import { type BatchShape, BurstProducer } from "../load/bursts.ts";
import type { System } from "../systems/system.ts";

const partitionsPerNode = 3;
const attemptsMax = 10;
/** The slowest follower may still be working when the last batch commits. */
const followerLagMs = 30;
/** With five requests in flight on each, they keep a leader busy. */
const connectionsPerLeader = 9;

type NodeCpu = Record<Thread, number> & { readonly address: string };
/** One part of a round. */
type Step = () => Promise<Figures>;

/** A stall of the shared machine can move leaders. This moves them back and repeats the work. */
async function withStableLeaders<T>(producer: BurstProducer, work: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await work();
    } catch (error) {
      if (attempt === attemptsMax) throw error;
      console.error(`${String(error)}; electing preferred leaders and repeating`);
      await producer.restoreLeaders();
    }
  }
}

/** Returns each node's CPU during `work`, divided by its result. */
async function measureCpu({ members }: System, work: () => Promise<number>): Promise<NodeCpu[]> {
  const meter = startGroupMeter(members.map(({ pid }) => pid));
  const scale = 1e6 / (await work());
  return meter().map((cpu, index) => {
    for (const thread of threads) cpu[thread] *= scale;
    return { ...cpu, address: elementAt(members, index).address };
  });
}

function totalOf(prefix: string, nodes: readonly NodeCpu[], divisor = 1): Figures {
  return Object.fromEntries(
    threads.map((thread) => [
      `${prefix}.${thread}`,
      sum(nodes.map((node) => node[thread])) / divisor,
    ]),
  );
}

function controllerCpu(system: System, nodes: readonly NodeCpu[]): number {
  return nodes[controllerOf(system) - 1]?.control ?? Number.NaN;
}

async function measureIdle(system: System, seconds: number): Promise<Figures> {
  // Ticks slow down, and the last run's records are deleted.
  await Bun.sleep(seconds * 1000);
  const nodes = await measureCpu(system, () => Bun.sleep(seconds * 1000).then(() => seconds));
  return {
    ...totalOf("idle", nodes, nodes.length),
    "idle.controller": controllerCpu(system, nodes),
  };
}

/** A topic with its producer. */
class LoadedTopic implements Disposable {
  readonly producer: BurstProducer;
  readonly #system: System;
  readonly #name: string;

  private constructor(system: System, name: string, producer: BurstProducer) {
    this.#system = system;
    this.#name = name;
    this.producer = producer;
  }

  /** Has one partition, or several for each node. */
  static async create(
    system: System,
    name: string,
    partitions: number,
    replicas: number,
    strategy: Strategy,
  ) {
    const { address, members } = system;
    const client = await KafkaClient.connect(address);
    await client
      .createTopic(name, partitions, { "pyralog.copyset.strategy": strategy }, replicas)
      .finally(() => client.close());
    const connections = Math.min(partitions, members.length) * connectionsPerLeader;
    const producer = await BurstProducer.connect(address, name, partitions, connections);
    return new LoadedTopic(system, name, producer);
  }

  /** Returns each node's CPU per batch, and the batches per second. */
  measure(shape: BatchShape, seconds: number, hasConsumer = false) {
    const { producer } = this;
    return withStableLeaders(producer, async () => {
      let rate = 0;
      const nodes = await measureCpu(this.#system, async () => {
        const startMs = performance.now();
        const count = await (hasConsumer
          ? producer.saturateWithConsumer(shape, seconds)
          : producer.saturateFor(shape, seconds));
        await Bun.sleep(followerLagMs);
        rate = (count * 1000) / (performance.now() - startMs);
        return count;
      });
      await deleteAllRecords(this.#system, this.#name);
      return { nodes, rate };
    });
  }

  [Symbol.dispose](): void {
    this.producer[Symbol.dispose]();
  }
}

async function checkSteps(system: System, seconds: number, cleanup: DisposableStack) {
  const steps: Step[] = [];
  const { length } = system.members;
  for (const strategy of strategiesOn(length)) {
    const partitions = length * partitionsPerNode;
    const topic = cleanup.use(await LoadedTopic.create(system, strategy, partitions, 3, strategy));
    // Every node has its own JIT compiler to warm up.
    for (let run = 0; run < length + 2; run += 1) await topic.measure(checkLoad, seconds);
    steps.push(async () => {
      const { nodes, rate } = await topic.measure(checkLoad, seconds);
      const data = nodes.map((node) => node.data);
      return {
        ...totalOf(strategy, nodes),
        [`${strategy}.busiest`]: (Math.max(...data) * length) / sum(data),
        [`${strategy}.controller`]: controllerCpu(system, nodes) * rate,
      };
    });
  }
  return steps;
}

async function probeSteps(system: System, seconds: number, cleanup: DisposableStack) {
  const steps: Step[] = [];
  for (const [layout, { replicas, strategy, hasConsumer }] of Object.entries(layouts)) {
    const topic = cleanup.use(await LoadedTopic.create(system, layout, 1, replicas, strategy));
    const isLeader = ({ address }: NodeCpu): boolean => topic.producer.leaders.includes(address);
    await topic.measure(probes.batch, 4 * seconds, hasConsumer);
    for (const [probe, shape] of Object.entries(probes))
      steps.push(async () => {
        const { nodes } = await topic.measure(shape, seconds, hasConsumer);
        const others = nodes.filter((node) => !isLeader(node));
        return {
          ...totalOf(`${layout}.leader.${probe}`, nodes.filter(isLeader)),
          ...(layout === "rf3" && totalOf(`rf3.others.${probe}`, others, others.length)),
        };
      });
  }
  return steps;
}

async function measureCluster(system: System, options: Options) {
  using cleanup = new DisposableStack();
  const nodes = system.members.length;
  const seconds = options.quick ? 0.1 : 1;
  const steps = [
    () => measureIdle(system, seconds),
    ...(await checkSteps(system, seconds, cleanup)),
    ...(nodes === 3 ? await probeSteps(system, seconds / 2, cleanup) : []),
  ];
  const measure = async (): Promise<Figures> => {
    const figures = {};
    for (const step of steps) Object.assign(figures, await step());
    return figures;
  };
  return await runRounds([{ name: `${nodes}-nodes`, fillsBytes: seconds * 1e9, measure }], options);
}

export async function benchCapacity(options: Options): Promise<void> {
  const runs = new Map<string, readonly Run[]>();
  // A rebalance would move leaders away from the generator's connections.
  const settings = [...options.settings, "kafka.pyralog_auto_rebalance_delay_ms=86400000"];
  for (const nodes of options.quick ? [3] : clusterSizes) {
    const sides = await withServers({ ...options, nodes, settings }, ({ system }) =>
      measureCluster(system, options),
    );
    for (const [name, side] of sides) runs.set(name, side);
  }
  publish(runs, options, { probes, checkLoad });
  const measured = (nodes: number, figure: string): number =>
    median((runs.get(`${nodes}-nodes`) ?? []).map(({ figures }) => figures[figure] ?? Number.NaN));
  console.error(`${costTable(measured)}\n\n${accuracyTable(measured)}`);
}
