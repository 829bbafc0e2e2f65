// Generates the design targets of docs/capacity.md.

import { diskBytesPerSecond } from "../cases/coordinator.ts";
import { crashWorkloads } from "../cases/crash.ts";
import { recordBytes } from "../cases/saturation.ts";
import { format, table } from "./markdown.ts";
import type { Measurements } from "./results.ts";

type Target = readonly [name: string, status: "met" | "modeled" | "missed", evidence: string];

/** Scaling counts as linear if a record costs ten nodes at most this many times what it costs three. */
const linearCostMax = 1.25;
const failoverMsMax = 300;
export const [large, medium, single] = [
  "saturation/large-batches/3",
  "saturation/16k-batches/3",
  "saturation/single-record/3",
] as const;

/** The data threads' CPU seconds per GB of values, on all nodes together. */
export const costOf = (measured: Measurements, key: string) =>
  measured.median(key, "data_threads_s_per_gb");

/** The records per second that fill one core. */
export const ceilingOf = (secondsPerGb: number) => 1e9 / secondsPerGb / recordBytes;

const metIf = (isReached: boolean) => (isReached ? "met" : "missed");
const modeledIf = (isReached: boolean) => (isReached ? "modeled" : "missed");

function speedTargets(measured: Measurements): Target[] {
  const rate = (key: string, side?: string) => measured.median(key, "records_per_s", side);
  const [tenMedium, tenLarge] = ["scale/coordinator-16k/10", "scale/coordinator-large/10"];
  const tenCores = (key: string) => 10 * ceilingOf(costOf(measured, key));
  const p99Ms = (key: string) => measured.median(`latency/${key}`, "p99_us") / 1000;
  const overEtcd = (key: string) => rate(key) / rate("etcd/3", "etcd");
  const engine = (operation: string) =>
    measured.median("engine/1", `${operation}_wall_records_per_s`);
  return [
    [
      "1 million writes/s on 3 `per_partition` nodes",
      metIf(Math.min(rate(medium), rate(large)) >= 1e6),
      `${format(rate(medium))} records/s of 100 B in 16 KiB batches, and ${format(rate(large))} in 1 MB batches.`,
    ],
    [
      "5 million writes/s on 10 coordinator-only nodes ‡",
      modeledIf(Math.min(tenCores(tenMedium), tenCores(tenLarge)) >= 5e6),
      `${format(rate(tenMedium))} in 16 KiB batches, and ${format(rate(tenLarge))} in 1 MB batches. A core per data thread would allow ${format(tenCores(tenMedium))} and ${format(tenCores(tenLarge))}.`,
    ],
    [
      "p99 write latency under 1 ms",
      metIf(Math.max(...["1", "3", "os/1", "os/3"].map(p99Ms)) < 1),
      `${format(p99Ms("1"))} ms on one node and ${format(p99Ms("3"))} ms on three. With \`os\` durability and a flush every 100 ms, ${format(p99Ms("os/1"))} and ${format(p99Ms("os/3"))} ms.`,
    ],
    [
      "100 times the throughput of consensus per record",
      metIf(Math.min(overEtcd(single), overEtcd(large)) >= 100),
      `${format(overEtcd(single), 2)} times etcd's rate with one record per request, and ${format(overEtcd(large))} times with 1 MB batches.`,
    ],
    [
      "Storage engine on one thread: 100,000 writes/s and 1 million reads/s of 1 KB",
      metIf(engine("append_1") >= 1e5 && engine("read") >= 1e6),
      `${format(engine("append_1"))} appends, which a background thread writes without awaiting fsync, and ${format(engine("read"))} random reads from the write cache.`,
    ],
  ];
}

function coordinatorTargets(measured: Measurements): Target[] {
  const written = (figure: string) =>
    [
      measured.median("leader-disk/4", figure, "per_record_coordinator"),
      measured.median("leader-disk/4", figure, "per_partition"),
    ] as const;
  const [[leaderMb, replicaMb], [clusterMb, defaultMb]] = [
    written("leader_mb"),
    written("cluster_mb"),
  ];
  const dedicated = (figure: string) => measured.median("coordinator/9", figure);
  const ratio = dedicated("coordinator") / dedicated("per_partition");
  const perNode = ratio / (dedicated("storage_nodes") + 1);
  return [
    [
      "99% less disk I/O on a coordinator-only leader",
      metIf(leaderMb <= 0.01 * replicaMb),
      `In one run, its disk wrote ${format(leaderMb)} MB instead of ${format(replicaMb)} MB. All disks together wrote ${format(clusterMb)} instead of ${format(defaultMb)} MB.`,
    ],
    [
      "100 to 500 partitions per coordinator-only node ‡",
      metIf(dedicated("coordinator") >= 100),
      `A [dedicated coordinator](concepts/copyset_strategies.md#dedicate-nodes-to-leading) led ${format(dedicated("coordinator"))} busy partitions, limited by ${dedicated("storage_nodes")} storage nodes with disks of ${diskBytesPerSecond / 1e6} MB/s.`,
    ],
    [
      "20 to 50 times the partitions per coordinator-only node ‡",
      metIf(perNode >= 20),
      `That is ${format(ratio, 2)} times what a default node led, or ${format(perNode, 2)} times counting the storage nodes.`,
    ],
  ];
}

function reliabilityTargets(measured: Measurements): Target[] {
  const gap = (workload: string) => measured.median(`failover/${workload}/3`, "gap_ms");
  const worst = (fault: string) => Math.max(gap(`${fault}-leader`), gap(`${fault}-controller`));
  const pause = (partitions: string) => measured.median(`crash/${partitions}/3`, "pause_ms");
  const pauses = crashWorkloads.map(
    (each) => `${format(pause(each))} ms with ${format(Number(each))}`,
  );
  const largest = crashWorkloads.findLast((each) => pause(each) < failoverMsMax) ?? "3";
  const scope =
    worst("kill") < failoverMsMax ? `It holds for crashes with up to ${largest} partitions. ` : "";
  return [
    [
      "Full test coverage of the critical paths",
      "met",
      "`bun run coverage` requires every line but assertions in Raft, replication, the coordinators, producer state and retention. It does not measure Zig.",
    ],
    [
      "No loss with three replicas and a write quorum of two",
      "met",
      "Simulated and real clusters are checked for lost records after crashes, power cuts and network partitions. Two lost disks [can lose records](concepts/durability.md).",
    ],
    [
      `Failover under ${failoverMsMax} ms`,
      metIf(Math.max(worst("kill"), worst("drop"), ...crashWorkloads.map(pause)) < failoverMsMax),
      `${scope}A crash takes ${format(worst("kill"))} ms with 3 partitions, ${new Intl.ListFormat("en-US").format(pauses)}. With 3, dropped packets take ${format(gap("drop-leader"))} ms (${format(gap("drop-controller"))} for the controller), and a frozen process ${format(worst("freeze"))} ms.`,
    ],
  ];
}

function scalingTargets(measured: Measurements): Target[] {
  const sameLoad = (size: string) => measured.median("same-load/10", `${size}_s_per_gb`);
  const light = sameLoad("ten") / sameLoad("three");
  // On three nodes, every strategy stores the same replicas.
  const saturated = (workload: string) =>
    costOf(measured, `scale/${workload}/10`) / costOf(measured, medium);
  return [
    [
      "Linear scaling to 10 `per_partition` nodes ‡",
      modeledIf(Math.max(light, saturated("16k-batches")) <= linearCostMax),
      `A record costs ten data threads ${format(light)} times what it costs three at a light load, and [${format(saturated("16k-batches"))} times](scaling.md#what-still-grows) when saturated. We accept ${linearCostMax}.`,
    ],
    [
      "Linear scaling to 50 coordinator-only nodes ‡",
      modeledIf(saturated("coordinator-16k") <= linearCostMax),
      `That ratio is ${format(saturated("coordinator-16k"))} on ten saturated nodes. Larger clusters are [only simulated](scaling.md).`,
    ],
  ];
}

export function designTargets(measured: Measurements): string {
  const rows = [speedTargets, coordinatorTargets, reliabilityTargets, scalingTargets]
    .flatMap((targets) => targets(measured))
    .map(([name, status, evidence]) => [name, `**${status}**`, evidence]);
  return `A target is **met** if real processes reached it, **modeled** if only an extrapolation to more cores does, and **missed** otherwise. The worst case in a row decides. Settings are the defaults unless noted; ‡ marks longer Raft timeouts and no automatic rebalancing. The machine's speed varies by almost a factor of two.

${table(["Target", "Status", "Evidence"], rows)}`;
}
