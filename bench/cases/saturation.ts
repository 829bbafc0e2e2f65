// Measures the throughput and CPU of servers that are saturated with prepared batches.

import { startCpuMeter, startDataThreadMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, type Server, waitForIdle, withTopic } from "../harness/servers.ts";
import { batchOf, connectProducers, type ProducerOptions, type Tls } from "../load/saturate.ts";
import { startSystem } from "../systems/systems.ts";

export const recordBytes = 100;
/** The third replica may still be writing after the last acknowledgment. */
const replicationLagMs = 150;

/** The most records that fit in 16 KiB. */
export const recordsPer16k = 148;

interface Shape extends Pick<ProducerOptions, "sharesRequests" | "inFlight"> {
  readonly recordsPerBatch: number;
  readonly partitions: number;
  /** Records in one run. */
  readonly count: number;
}

/** 9,000 records make about 1 MB. */
export const saturationWorkloads: Readonly<Record<string, Shape>> = {
  "16k-batches": { recordsPerBatch: recordsPer16k, partitions: 100, count: 2_000_000 },
  "16k-shared": {
    recordsPerBatch: recordsPer16k,
    partitions: 100,
    count: 2_000_000,
    sharesRequests: true,
  },
  "large-batches": { recordsPerBatch: 9000, partitions: 12, count: 3_000_000 },
  "single-record": { recordsPerBatch: 1, partitions: 100, count: 20_000 },
};

/** One record per request, by the number of partitions and of requests in flight. */
export const singleWriteWorkloads: Readonly<Record<string, Shape>> = {
  "1x60": { recordsPerBatch: 1, partitions: 1, inFlight: 60, count: 24_000 },
  "1x1000": { recordsPerBatch: 1, partitions: 1, inFlight: 1000, count: 40_000 },
  "100x60": { recordsPerBatch: 1, partitions: 100, inFlight: 60, count: 20_000 },
  "100x1000": { recordsPerBatch: 1, partitions: 100, inFlight: 1000, count: 40_000 },
};

export function shapeOf(workload: string): Shape {
  const shape = saturationWorkloads[workload] ?? singleWriteWorkloads[workload];
  if (shape === undefined) throw new Error(`unknown workload ${workload}`);
  return shape;
}

/** Returns the topic of a workload, and the side that saturates it on a server. */
function loadOf(options: Options, workload: string, label: string, tls?: Tls) {
  const shape = shapeOf(workload);
  const { recordsPerBatch, partitions, sharesRequests, inFlight } = shape;
  const topic = `saturation-${label}`;
  const wanted = options.count ?? shape.count / (options.quick ? 20 : 1);
  const batchesEach = Math.ceil(wanted / recordsPerBatch / partitions);
  const count = batchesEach * recordsPerBatch * partitions;
  const gigabytes = (count * recordBytes) / 1e9;
  const batch = batchOf(recordsPerBatch, recordBytes);
  const sideOf = ({ name, system }: Server): Side => ({
    name,
    fillsBytes: count * recordBytes * (system.replicationFactor ?? 1),
    async prepare(round) {
      await deleteAllRecords(system, topic);
      if (round >= 0) await waitForIdle(system);
    },
    async measure() {
      using producers = await connectProducers(system.address, topic, batch, {
        tls,
        sharesRequests,
        inFlight,
      });
      const meter = startCpuMeter(system);
      const dataThreads = startDataThreadMeter(system);
      const startMs = performance.now();
      const startCpu = process.cpuUsage();
      await producers.run(batchesEach);
      const ms = performance.now() - startMs;
      const own = process.cpuUsage(startCpu);
      await Bun.sleep(replicationLagMs);
      const cpu = meter();
      return {
        records_per_s: (count * 1000) / ms,
        cpu_s_per_gb: cpu.seconds / gigabytes,
        ...(!name.startsWith("kafka") && { data_threads_s_per_gb: dataThreads() / gigabytes }),
        generator_s_per_gb: (own.user + own.system) / 1e6 / gigabytes,
        rss_mb: system.rssBytes() / 1e6,
        jit_share: cpu.jitShare,
      };
    },
  });
  return { topic, partitions, sideOf };
}

interface Extras {
  /** Names the result. Defaults to the workload. */
  readonly label?: string;
  readonly tls?: Tls;
  /** Systems without the Kafka protocol, which bring their own load to the same rounds. */
  readonly others?: readonly Omit<Side, "prepare">[];
}

export async function saturate(
  servers: readonly Server[],
  options: Options,
  workload: string,
  { label = workload, tls, others = [] }: Extras = {},
): Promise<void> {
  const { topic, partitions, sideOf } = loadOf(options, workload, label, tls);
  await withTopic(servers, topic, partitions, async () => {
    const own = servers.map(sideOf);
    // A server that still sorts the records of its last run would take CPU from the other system.
    const prepare = async (round: number) => {
      for (const side of own) await side.prepare?.(round);
    };
    await warmUpJit(own, options, 20 * options.nodes);
    await warmUp(others, options.quick ? 0 : 1);
    await compare([...own, ...others.map((side) => ({ ...side, prepare }))], options, label);
  });
}

/** Each run starts a new cluster, which has not compiled the code of a write yet. */
export async function benchFirstLoad(options: Options): Promise<void> {
  const { topic, partitions, sideOf } = loadOf(options, "16k-batches", "first-load");
  const sides = (["pyralog", ...options.systems] as const).map(
    (name): Side => ({
      name,
      async measure(round) {
        await using cleanup = new AsyncDisposableStack();
        const system = cleanup.adopt(await startSystem(name, options), (each) => each.stop());
        return await withTopic([{ name, system }], topic, partitions, async () => {
          await waitForIdle(system);
          return sideOf({ name, system }).measure(round);
        });
      },
    }),
  );
  await compare(sides, options);
}

export async function benchSaturation(servers: readonly Server[], options: Options): Promise<void> {
  for (const workload of options.workloads) await saturate(servers, options, workload);
}

/** On a machine with fewer cores than nodes, late heartbeats would move leaders during a run. */
export const scaleSettings = [
  "raft.heartbeat_interval_ms=1000",
  "raft.election_timeout_ms=4000",
  "kafka.pyralog_auto_rebalance_delay_ms=86400000",
];

export const scaleWorkloads: Readonly<
  Record<string, readonly [strategy: string, batches: string]>
> = {
  "16k-batches": ["per_partition", "16k-batches"],
  "coordinator-16k": ["per_record_coordinator", "16k-batches"],
  "coordinator-large": ["per_record_coordinator", "large-batches"],
};

export async function benchScale(servers: readonly Server[], options: Options): Promise<void> {
  for (const label of options.workloads) {
    const [strategy = "", batches = ""] = scaleWorkloads[label] ?? [];
    const topicConfigs = { "pyralog.copyset.strategy": strategy };
    const striped = servers.map(({ name, system }) => ({
      name,
      system: { ...system, topicConfigs },
    }));
    await saturate(striped, options, batches, { label });
  }
}
