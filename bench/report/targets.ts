// Generates bench/targets.md.

import { diskBytesPerSecond } from "../cases/coordinator.ts";
import { crashWorkloads } from "../cases/crash.ts";
import { recordBytes } from "../cases/saturation.ts";
import { median, pairRatios } from "../harness/stats.ts";
import { format, summarize, table } from "./markdown.ts";
import type { Measurements } from "./results.ts";

type Target = readonly [name: string, status: string, evidence: string];
/** A load, as words that can follow "met", and whether it reached the target. */
type Condition = readonly [words: string, isReached: boolean];

/** Scaling counts as linear if a record costs ten nodes at most this many times what it costs three. */
const linearCostMax = 1.25;
const failoverMsMax = 300;
export const large = "saturation/large-batches/3" as const;
export const shared = "saturation/16k-shared/3" as const;
export const medium = "saturation/16k-batches/3" as const;
export const single = "saturation/single-record/3" as const;

/** The data threads' CPU seconds per GB of values, on all nodes together. */
export const costOf = (measured: Measurements, key: string) =>
  measured.median(key, "data_threads_s_per_gb");

/** The records per second that fill one core. */
export const ceilingOf = (secondsPerGb: number) => 1e9 / secondsPerGb / recordBytes;

const missed = "**missed**";
const metIf = (isReached: boolean) => (isReached ? "**met**" : missed);
const modeledIf = (isReached: boolean) => (isReached ? "**modeled**" : missed);
const listOf = (items: readonly string[]) => new Intl.ListFormat("en-US").format(items);

/** Names the conditions that reached the target, unless all or none did. */
function statusOf(conditions: readonly Condition[], verdict = metIf): string {
  const reached = conditions.filter(([, isReached]) => isReached).map(([words]) => words);
  if (reached.length === 0 || reached.length === conditions.length)
    return verdict(reached.length > 0);
  return `${verdict(true)} ${listOf(reached)}`;
}

/** The loads on three nodes. */
export const loads = [
  ["one 16 KiB batch per request", medium],
  ["eight 16 KiB batches per request", shared],
  ["1 MB batches", large],
] as const;

function millionWrites(measured: Measurements): Target {
  const rate = (key: string, side?: string) => measured.median(key, "records_per_s", side);
  const conditions = loads.map(([load, key]): Condition => {
    if (rate(key) >= 1e6) return [`with ${load}`, true];
    return [`with ${load} under direct I/O`, rate(key, "direct") >= 1e6];
  });
  const rates = loads.map(
    ([load, key]) => `${summarize(measured.samples(key, "records_per_s"))} with ${load}`,
  );
  const http = "http/write-1000/3";
  return [
    "1 million writes/s on 3 `per_partition` nodes",
    statusOf([
      ...conditions,
      ["over HTTP", rate(http) >= 1e6],
      ["with single records", rate(single) >= 1e6],
    ]),
    `After their warm-up, the nodes take these Kafka records of 100 B per second: ${listOf(rates)}. [Direct I/O](../docs/performance.md#direct-io) has its own rates. Over HTTP, they take ${summarize(measured.samples(http, "records_per_s"))} JSON records of 250 B, at 1,000 per request. With one Kafka record per request, they take ${format(rate(single))}.`,
  ];
}

function writeLatency(measured: Measurements): Target {
  const p99Ms = (key: string, side?: string) =>
    measured.median(`latency/${key}`, "p99_us", side) / 1000;
  const ms = (key: string, side?: string) => `${format(p99Ms(key, side))} ms`;
  return [
    "p99 write latency under 1 ms",
    statusOf([
      ["on one node", p99Ms("1") < 1],
      ["on three nodes", p99Ms("3") < 1],
      ["with `os` durability on one node", p99Ms("os/1") < 1],
      ["with `os` durability on three nodes", p99Ms("os/3") < 1],
    ]),
    `The p99 is ${ms("1")} on one node and ${ms("3")} on three. With \`os\` durability and a flush every 100 ms, it is ${ms("os/1")} and ${ms("os/3")}. Three minimal servers, which only forward and write each request, have ${ms("3", "minimal")} with fsync and ${ms("os/3", "minimal")} without.`,
  ];
}

function consensusPerRecord(measured: Measurements): Target {
  const besideEtcd = (load: string) => load.replace("saturation", "etcd");
  const rates = (load: string, side?: string) =>
    measured.samples(besideEtcd(load), "records_per_s", side);
  const ratios = (load: string) => pairRatios(rates(load), rates(load, "etcd"));
  const all = [["one record per request", "single-writes/100x60/3"] as const, ...loads];
  const etcd = summarize(loads.flatMap(([, load]) => rates(load, "etcd")));
  const factors = all.map(([words, load]) => `${summarize(ratios(load))} with ${words}`);
  return [
    "100 times the throughput of consensus per record",
    statusOf(all.map(([words, load]) => [`with ${words}`, median(ratios(load)) >= 100])),
    `Three etcd nodes take ${etcd} writes of 100 B per second, with one Put in each request. In the same rounds, the rate of three Pyralog nodes divided by that of etcd is ${listOf(factors)}.`,
  ];
}

function speedTargets(measured: Measurements): Target[] {
  const rate = (key: string, side?: string) => measured.median(key, "records_per_s", side);
  const tenMedium = "scale/coordinator-16k/10";
  const tenLarge = "scale/coordinator-large/10";
  const tenCores = (key: string) => 10 * ceilingOf(costOf(measured, key));
  const engine = (operation: string) =>
    measured.median("engine/1", `${operation}_wall_records_per_s`);
  return [
    millionWrites(measured),
    [
      "5 million writes/s on 10 coordinator-only nodes ‡",
      metIf(Math.max(rate(tenMedium), rate(tenLarge)) >= 5e6),
      `Ten nodes that share the machine take ${format(rate(tenMedium))} records/s in 16 KiB batches, and ${format(rate(tenLarge))} in 1 MB batches. By extrapolation, a core for each data thread would allow ${format(tenCores(tenMedium))} and ${format(tenCores(tenLarge))}.`,
    ],
    writeLatency(measured),
    consensusPerRecord(measured),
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
  const [leaderMb, replicaMb] = written("leader_mb");
  const [clusterMb, defaultMb] = written("cluster_mb");
  const dedicated = (figure: string) => measured.median("coordinator/9", figure);
  const ratio = dedicated("coordinator") / dedicated("per_partition");
  const perNode = ratio / (dedicated("storage_nodes") + 1);
  return [
    [
      "99% less disk I/O on a coordinator-only leader",
      metIf(leaderMb <= 0.01 * replicaMb),
      `Its disk wrote ${format(leaderMb)} MB instead of ${format(replicaMb)} MB. All disks together wrote ${format(clusterMb)} instead of ${format(defaultMb)} MB.`,
    ],
    [
      "100 to 500 partitions per coordinator-only node ‡",
      metIf(dedicated("coordinator") >= 100),
      `A [dedicated coordinator](striping/README.md#a-dedicated-coordinator-leads-many-partitions) led ${format(dedicated("coordinator"))} busy partitions, limited by ${dedicated("storage_nodes")} storage nodes with disks of ${diskBytesPerSecond / 1e6} MB/s.`,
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
    (each) => `${format(pause(each))} ms with ${format(Number(each))} partitions`,
  );
  const firstSlow = crashWorkloads.findIndex((each) => pause(each) >= failoverMsMax);
  const largest = firstSlow === -1 ? crashWorkloads.at(-1) : crashWorkloads[firstSlow - 1];
  return [
    [
      "Full test coverage of the critical paths",
      metIf(true),
      "`bun run coverage` requires every line but assertions in Raft, replication, the coordinators, producer state and retention. It does not measure Zig.",
    ],
    [
      "No loss with three replicas and a write quorum of two",
      metIf(true),
      "Simulated and real clusters are checked for lost records after crashes, power cuts and network partitions. Two lost disks [can lose records](../docs/concepts/durability.md).",
    ],
    [
      `Failover under ${failoverMsMax} ms`,
      statusOf([
        [
          `for a crash with up to ${format(Number(largest ?? 3))} partitions`,
          worst("kill") < failoverMsMax,
        ],
        ["for dropped packets with 3 partitions", worst("drop") < failoverMsMax],
        ["for a frozen process", worst("freeze") < failoverMsMax],
      ]),
      `After a crash, librdkafka waits ${format(worst("kill"))} ms with 3 partitions. A client that retries every 10 ms waits ${listOf(pauses)}. With 1,000 partitions of uncached records on throttled volumes, it waits ${format(measured.median("cold/crash/3", "pause_ms"))} ms. With 3 partitions, dropped packets take ${format(gap("drop-leader"))} ms (${format(gap("drop-controller"))} for the controller), and a frozen process ${format(worst("freeze"))} ms.`,
    ],
  ];
}

function scalingTargets(measured: Measurements): Target[] {
  const sameLoad = (size: string) => measured.median("same-load/10", `${size}_s_per_gb`);
  const light = sameLoad("ten") / sameLoad("three");
  return [
    [
      "Linear scaling to 10 `per_partition` nodes ‡",
      light <= linearCostMax ? `${modeledIf(true)} at a light load` : missed,
      `With both clusters running side by side at a light load, a record costs ten data threads ${format(light)} times what it costs three. We accept ${linearCostMax}. Saturated clusters of both sizes have not been compared in one run, and [some costs grow](../test/sim/scaling/README.md#what-still-grows).`,
    ],
    [
      "Linear scaling to 50 coordinator-only nodes",
      missed,
      "Clusters of more than ten nodes are [only simulated](../test/sim/scaling/README.md).",
    ],
  ];
}

export function targetsPage(measured: Measurements): string {
  const rows = [speedTargets, coordinatorTargets, reliabilityTargets, scalingTargets].flatMap(
    (targets) => targets(measured),
  );
  return `# Design targets

Pyralog was designed for the targets below, which name no batch size or machine. A target is **met** if the median of all rounds on real processes reached it. If only some loads reached it, the status names those loads. A target is **missed** if no load reached it, and **modeled** if it rests on an extrapolation to more cores.

Settings are the defaults unless noted, and ‡ marks runs with longer Raft timeouts and no automatic rebalancing. All nodes and clients share one machine, whose speed can vary by a factor of two or more. Parentheses give the lowest and the highest round. The [method](../docs/performance.md#method) names the version and the machine.

${table(["Target", "Status", "Evidence"], rows)}
`;
}
