// Measures how each copyset strategy spreads one hot partition: the leader's disk writes and CPU,
// the cluster's write amplification, and the imbalance between nodes. Per-node writes come from
// /proc and the total from the block device, both relative to the bytes produced. Zero-filling is
// reported separately, because it happens once per new segment file and never for recycled ones.

import { consume, produce } from "../load/rdkafka.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import type { Options } from "../harness/options.ts";
import type { Strategy } from "../systems/systems.ts";
import { readMetrics } from "../harness/metrics.ts";
import type { Member } from "../systems/system.ts";
import { deviceWrittenBytes } from "../../test/harness/process/proc.ts";
import { publish, type SideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { leaderOf, type Server, withServers } from "../harness/servers.ts";
import { loadOf } from "./produce.ts";
import { type Shape, shapeFields, shapeOf } from "../harness/workloads.ts";

const subject: Strategy = "per_record_coordinator";
const others: readonly Strategy[] = ["per_record_hybrid", "per_partition"];
const bytesPerRun = 300_000_000;

const zeros = "pyralog_prezeroed_bytes_total";
const received = "pyralog_received_bytes_total";

/** Counters since startup: zero-filled bytes per node, and bytes received by all nodes. */
interface Bytes {
  readonly zeros: readonly number[];
  readonly received: number;
}

async function bytesOf(members: readonly Member[]): Promise<Bytes> {
  const read = await Promise.all(
    members.map((member) => {
      const [, port] = /Metrics\s+http:\/\/127\.0\.0\.1:(\d+)/.exec(member.log()) ?? [];
      return readMetrics(Number(port), [zeros, received]);
    }),
  );
  return {
    zeros: read.map((of) => of(zeros)),
    received: read.reduce((sum, of) => sum + of(received), 0),
  };
}

/** Flushes the page cache and returns the total bytes written to the device. */
async function flushedBytes(folder: string): Promise<number> {
  await Bun.spawn(["sync"]).exited;
  return deviceWrittenBytes(folder);
}

function strategySide(name: Strategy, { system }: Server, shape: Shape): Side {
  const topicOf = (round: number) => `${name}-${round}`;
  return {
    name,
    async prepare(round) {
      const client = await KafkaClient.connect(system.address);
      const configs = { "pyralog.copyset.strategy": name };
      await client.createTopic(topicOf(round), 1, configs, system.replicationFactor);
      client.close();
    },
    async measure(round): Promise<Figures> {
      const topic = topicOf(round);
      const leader = await leaderOf(system, topic);
      const written = () => system.members.map((member) => member.io().diskWrittenBytes);
      const diskBefore = await flushedBytes(system.folder);
      const [before, countersBefore] = [written(), await bytesOf(system.members)];
      const [cpuBefore, leaderBefore] = [system.cpuSeconds(), leader.cpuSeconds()];
      const { address } = system;
      await produce({ ...loadOf(shape, true), address, topic });
      const [cpu, leaderCpu] = [
        system.cpuSeconds() - cpuBefore,
        leader.cpuSeconds() - leaderBefore,
      ];
      const counters = await bytesOf(system.members);
      const bytes = counters.received - countersBefore.received;
      const filling = counters.zeros.map((now, index) => now - (countersBefore.zeros[index] ?? 0));
      const filled = filling.reduce((sum, one) => sum + one, 0);
      const each = written().map(
        (now, index) => now - (before[index] ?? 0) - (filling[index] ?? 0),
      );
      const total = each.reduce((sum, one) => sum + one, 0);
      const leaderBytes = each[system.members.indexOf(leader)] ?? 0;
      const disk = (await flushedBytes(system.folder)) - diskBefore;
      const rest = each.filter((_, index) => system.members[index] !== leader);
      const mean = (total - leaderBytes) / rest.length;
      const readFrom = leader.cpuSeconds();
      await consume({ address, topic, partition: 0, count: shape.count });
      return {
        leader_written_share: leaderBytes / bytes,
        amplification: (disk - filled) / bytes,
        zeros: filled / bytes,
        unevenness: Math.max(...rest.map((one) => Math.abs(one / mean - 1))),
        cpu_s_per_gb: cpu / (bytes / 1e9),
        leader_cpu_s_per_gb: leaderCpu / (bytes / 1e9),
        leader_fetch_cpu_s_per_gb: (leader.cpuSeconds() - readFrom) / (bytes / 1e9),
      };
    },
  };
}

export async function benchCopyset(options: Options, command: string): Promise<void> {
  const { sizeBytes } = shapeOf(options);
  const count = options.count ?? Math.floor(bytesPerRun / sizeBytes);
  const shape = shapeOf({ ...options, count, partitions: 1 });
  const settings = [...options.settings, "observability.metrics_port=0"];
  await withServers({ ...options, settings }, async (ours) => {
    const sides = [subject, ...others].map((name) => strategySide(name, ours, shape));
    for (const side of sides) {
      console.error(`warming up ${side.name} ...`);
      await side.prepare(-1);
      await side.measure(-1);
    }
    const runs = await runRounds(sides, options);
    const report = (name: Strategy): SideReport => {
      const { version, config } = ours.system;
      return { name, description: { version, config }, runs: runs.get(name) ?? [] };
    };
    publish({
      options,
      folder: ours.system.folder,
      shape: { ...shapeFields(shape, { ...options, idempotent: true }), strategy: subject },
      ours: report(subject),
      others: others.map(report),
      compared: { leader_written_share: "cost", leader_cpu_s_per_gb: "cost", cpu_s_per_gb: "cost" },
      command,
    });
  });
}
