// The sections of docs/performance.md from which docs/capacity.md sizes a cluster.

import { median } from "../harness/stats.ts";
import { format, summarize, table } from "./markdown.ts";
import type { Measurements } from "./results.ts";
import { labelOf, rowOf } from "./rows.ts";
import { ceilingOf, costOf, large, loads, medium, shared, single } from "./targets.ts";

function ceilingTable(measured: Measurements): string {
  const shapes = [
    ["One record", single],
    ["16 KiB", medium],
    ["16 KiB, eight per request", shared],
    ["1 MB", large],
  ] as const;
  return table(
    ["Batch", "Records/s", "MB/s", "Cores in use"],
    shapes.map(([name, key]) => {
      const cost = costOf(measured, key);
      const values = [ceilingOf(cost), 1000 / cost, measured.median(key, "cpu_s_per_gb") / cost];
      return [labelOf(measured, name, key), ...values.map((value) => format(value, 2))];
    }),
  );
}

/** Gives the default's figures only as ratios, because most of them are in other tables. */
function directIoTable(measured: Measurements): string {
  const figures = [
    ...loads.map(([load, key]) => [`Records/s with ${load}`, key, "records_per_s"] as const),
    ["CPU seconds per GB written in 1 MB batches", large, "cpu_s_per_gb"],
    ["Median latency of a single write, in µs", "latency/3", "p50_us"],
    ["MB/s of a consumer that is 200 MB behind", "consume/1", "first_read_mb_per_s"],
    ["MB/s that a throttled volume sustains", "sustained/1", "mb_per_s"],
    ["Seconds per GB that sorting takes on that volume later", "sustained/1", "later_s_per_gb"],
  ] as const;
  return table(
    ["", "With `direct`", "Divided by the default"],
    figures.map(([name, key, figure]) => {
      const { ours, theirs, isClose } = rowOf(measured, name, key, figure, "direct");
      return [
        labelOf(measured, name, key),
        summarize(measured.samples(key, figure, "direct")),
        (isClose ? "≈" : "") + format(median(theirs) / median(ours), 2),
      ];
    }),
  );
}

export function sizingSections(measured: Measurements): string {
  return `## The ceiling of one node

One thread per node handles all client requests and replication. The table shows the rate of 100-byte records that **each node** can lead with that thread, while it also stores its share of three replicas. It is extrapolated from the CPU time per record of three saturated nodes, none of which had a whole core. "Cores in use" is the whole process at that rate. The loads use uncompressed batches without idempotence or TLS.

${ceilingTable(measured)}

Each consumer of a backlog adds ${format(costOf(measured, "consume/1") * 100, 2)} ms of that thread per 100 MB. [Capacity planning](capacity.md) sizes a cluster from these figures.

These are the rates after the warm-up, which the [first table](#on-a-local-disk) marks where it was too short. A node is slower while it still compiles its code: with one 16 KiB batch per request, three new nodes together took ${format(measured.median("first-load/3", "records_per_s"))} records/s.

## Direct I/O

This table compares [\`storage.io = "direct"\`](capacity.md#buffered-or-direct-io) with the default, which chooses the mode by the load. The rows of the consumer and of the throttled volume are for one node, and the others for three.

${directIoTable(measured)}

`;
}
