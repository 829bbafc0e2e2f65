// Collects the inputs of the capacity model on three nodes, and the runs on 3, 5 and 10 nodes that it
// is checked against. Loads are fixed and low, because all nodes share one machine. Every figure is
// in microseconds of CPU per second.

import { KafkaClient } from "../../test/harness/kafka/client.ts";
import {
  checkLoad,
  clusterSizes,
  layouts,
  type Load,
  probes,
  strategiesOn,
  type Strategy,
  sum,
  type Thread,
  threads,
} from "../capacity/model.ts";
import { accuracyTable, costTable } from "../capacity/page.ts";
import { jitThread, threadCpuSeconds } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, publish, type Run, runRounds } from "../harness/rounds.ts";
import { controllerOf, withServers } from "../harness/servers.ts";
import { median } from "../harness/stats.ts";
import { BurstProducer } from "../load/bursts.ts";
import type { System } from "../systems/system.ts";

const partitionsPerNode = 3;
const attemptsMax = 10;
/** Enough requests for the JIT compiler to optimize the data path. */
const warmUpLoad: Load = {
  burstsPerSecond: 2_000,
  batchesPerBurst: 4,
  recordsPerBatch: 8,
  recordBytes: 10,
};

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

/** Runs in short pieces, so that a repeat is cheap. */
async function warmUp(
  producer: BurstProducer,
  seconds: number,
  run: (load: Load, seconds: number) => Promise<void>,
): Promise<void> {
  for (let piece = 0; piece < seconds * 10; piece += 1)
    await withStableLeaders(producer, () => run(warmUpLoad, 0.1));
}

function classify(name: string): Thread {
  if (name === "pyralog-control") return "control";
  return name.startsWith("pyralog-") ? "storage" : "other";
}

/** Returns each node's CPU during `work`, which is scheduled to take `seconds`. Excludes the JIT. */
async function measureCpu(
  { members }: System,
  seconds: number,
  work: () => Promise<void>,
): Promise<NodeCpu[]> {
  const before = new Map(members.flatMap(({ pid }) => [...threadCpuSeconds(pid)]));
  await work();
  return members.map(({ pid, address }) => {
    const cpu = { address, data: 0, storage: 0, control: 0, other: 0 };
    for (const [id, thread] of threadCpuSeconds(pid)) {
      if (jitThread.test(thread.name)) continue;
      const used = thread.seconds - (before.get(id)?.seconds ?? 0);
      cpu[id === pid ? "data" : classify(thread.name)] += (used * 1e6) / seconds;
    }
    return cpu;
  });
}

function meanOf(prefix: string, nodes: readonly NodeCpu[]): Figures {
  return Object.fromEntries(
    threads.map((thread) => [
      `${prefix}.${thread}`,
      sum(nodes.map((node) => node[thread])) / nodes.length,
    ]),
  );
}

function clusterStep(
  system: System,
  name: string,
  seconds: number,
  work: () => Promise<void>,
): Step {
  return async () => {
    const nodes = await measureCpu(system, seconds, work);
    return {
      ...meanOf(name, nodes),
      [`${name}.busiest`]: Math.max(...nodes.map(({ data }) => data)),
      [`${name}.controller`]: nodes[controllerOf(system) - 1]?.control ?? Number.NaN,
    };
  };
}

async function createTopic(
  { address }: System,
  topic: string,
  partitions: number,
  replicas: number,
  strategy: Strategy,
): Promise<BurstProducer> {
  const client = await KafkaClient.connect(address);
  await client
    .createTopic(topic, partitions, { "pyralog.copyset.strategy": strategy }, replicas)
    .finally(() => client.close());
  return BurstProducer.connect(address, topic, partitions);
}

async function probeSteps(
  system: System,
  seconds: number,
  cleanup: DisposableStack,
): Promise<Step[]> {
  const steps: Step[] = [];
  for (const [layout, { replicas, strategy, hasConsumer }] of Object.entries(layouts)) {
    const producer = cleanup.use(await createTopic(system, layout, 1, replicas, strategy));
    const run = (load: Load, duration = seconds) =>
      hasConsumer ? producer.runWithConsumer(load, duration) : producer.run(load, duration);
    const isLeader = ({ address }: NodeCpu): boolean => producer.leaders.includes(address);
    await warmUp(producer, seconds, run);
    for (const [probe, load] of Object.entries(probes))
      steps.push(async () => {
        const nodes = await withStableLeaders(producer, () =>
          measureCpu(system, seconds, () => run(load)),
        );
        return {
          ...meanOf(`${layout}.leader.${probe}`, nodes.filter(isLeader)),
          ...(layout === "rf3" &&
            meanOf(
              `rf3.others.${probe}`,
              nodes.filter((node) => !isLeader(node)),
            )),
        };
      });
  }
  return steps;
}

async function measureCluster(system: System, options: Options) {
  using cleanup = new DisposableStack();
  const nodes = system.members.length;
  const seconds = options.quick ? 0.1 : 1;
  const steps = [clusterStep(system, "idle", seconds, () => Bun.sleep(seconds * 1000))];
  const strategies = strategiesOn(nodes);
  for (const strategy of strategies) {
    const producer = cleanup.use(
      await createTopic(system, strategy, nodes * partitionsPerNode, 3, strategy),
    );
    const run = (load: Load, duration: number) => producer.run(load, duration, nodes);
    await warmUp(producer, (2 * seconds) / strategies.length, run);
    await withStableLeaders(producer, () => run(checkLoad, seconds));
    const step = clusterStep(system, strategy, 2 * seconds, () => run(checkLoad, 2 * seconds));
    steps.push(() => withStableLeaders(producer, step));
  }
  if (nodes === 3) steps.push(...(await probeSteps(system, seconds, cleanup)));
  const measure = async (): Promise<Figures> => {
    const figures = {};
    for (const step of steps) Object.assign(figures, await step());
    return figures;
  };
  return await runRounds(
    [{ name: `${nodes}-nodes`, fillsBytes: seconds * 300e6, measure }],
    options,
  );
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
