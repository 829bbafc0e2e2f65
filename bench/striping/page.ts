// Generates the figures and charts of bench/striping/README.md, and the chance of a loss in
// docs/concepts/copyset_strategies.md.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as Plot from "@observablehq/plot";
import { parseHTML } from "linkedom";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { MetadataFixture } from "../../src/core/metadata/fixture.ts";
import { copysetsOf } from "../../src/core/metadata/placement/failure_domains.ts";
import { root } from "../../test/harness/tools/tools.ts";
import { table } from "../report/markdown.ts";
import { figuresOf } from "./results.ts";

const striped = "per_record_coordinator";
const colors = ["#e8590c", "#1971c2", "#8c959f"];
const format = (value = Number.NaN, digits = 2): string =>
  Number(value.toPrecision(digits)).toLocaleString("en-US");
const megabytes = (bytes = Number.NaN): string => format(bytes / 1e6, 3);

function draw(title: string, options: Plot.PlotOptions): string {
  const width = 720;
  const height = 320;
  const document = parseHTML("<html></html>").document;
  const svg = Plot.plot({
    document,
    width,
    height,
    marginTop: 56,
    marginBottom: 44,
    marginLeft: 56,
    ...options,
  });
  svg.querySelector("style")?.remove();
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img" font-family="Helvetica, Arial, sans-serif" font-size="12" color="#1f2328" fill="currentColor" text-anchor="middle">
<title>${title}</title>
<rect width="${width}" height="${height}" rx="8" fill="#ffffff"/>
<text x="${width / 2}" y="22" font-weight="bold">${title}</text>
${svg.innerHTML}
</svg>
`;
}

function skewChart(): string {
  const figures = Object.entries({ ...figuresOf("skew"), ...figuresOf("skew-kafka") });
  const bars = figures.map(([key, load]) => ({
    side: key.split(".")[0],
    disk: key.split(".")[1],
    load,
  }));
  const domain = [striped, "per_partition", "kafka"].filter((side) =>
    bars.some((bar) => bar.side === side),
  );
  return draw("Bytes written to each of seven disks, with a Zipf load on 30 partitions", {
    fx: { domain, label: null, axis: "bottom" },
    x: { axis: null, type: "band" },
    y: { label: "relative to the mean", grid: true },
    color: { domain, range: colors },
    marks: [Plot.barY(bars, { fx: "side", x: "disk", y: "load", fill: "side" }), Plot.ruleY([1])],
  });
}

/** The measured points, and the model that extends them. */
function coordinatorCurve() {
  const figures = figuresOf("coordinator");
  const points = Object.keys(figures)
    .filter((key) => key.endsWith(".coordinator"))
    .map((key) => {
      const bandwidth = Number.parseInt(key, 10);
      const of = (name: string): number => figures[`${bandwidth}.${name}`] ?? Number.NaN;
      const plain = of("per_partition");
      const led = of("coordinator");
      const storageNodes = of("storage_nodes");
      const ratio = led / plain;
      const perNode = ratio / (storageNodes + 1);
      return {
        bandwidth,
        storageNodes,
        plain,
        led,
        ratio,
        perNode,
        cores: of("coordinator_cores"),
      };
    });
  const last = points.at(-1);
  /** The partitions that fill a coordinator's data thread. */
  const ceiling = (last?.led ?? Number.NaN) / (last?.cores ?? Number.NaN);
  /** The partitions that a `per_partition` node leads for each byte/s of its disk. */
  const perBandwidth = (last?.plain ?? Number.NaN) / (last?.bandwidth ?? Number.NaN);
  return {
    points,
    ceiling,
    ratioAt: (bandwidth: number): number => Math.max(1, ceiling / (perBandwidth * bandwidth)),
    bandwidthAt20: ceiling / perBandwidth / 20,
  };
}

function coordinatorChart(): string {
  const { points, ratioAt } = coordinatorCurve();
  const ticks = [1, 2, 5, 10, 20, 50, 100, 200, 500];
  const model = ticks.map((x) => ({ x, y: ratioAt(x * 1e6) }));
  const measured = points.map((point) => ({ ...point, x: point.bandwidth / 1e6 }));
  const [ours = "", modeled = "", gray = ""] = colors;
  const label = { x: "x", textAnchor: "start", dx: 9 } as const;
  return draw("Partitions that a dedicated coordinator leads, relative to a per_partition node", {
    x: { type: "log", label: "write bandwidth of a disk (MB/s)", tickFormat: String, ticks },
    y: { type: "log", label: "ratio", domain: [0.5, 1000], grid: true, tickFormat: String, ticks },
    marks: [
      Plot.ruleY([20]),
      Plot.line(model, { x: "x", y: "y", stroke: modeled, strokeDasharray: "5 4" }),
      Plot.text(model.slice(2, 3), {
        ...label,
        y: "y",
        text: () => "modeled, with enough storage nodes",
        fill: modeled,
        dy: -8,
      }),
      Plot.dot(measured, { x: "x", y: "ratio", fill: ours, r: 4 }),
      Plot.text(measured, {
        ...label,
        y: "ratio",
        text: ({ storageNodes }: (typeof measured)[number]) => `${storageNodes} real storage nodes`,
        fill: ours,
        dy: -4,
      }),
      Plot.dot(measured, { x: "x", y: "perNode", fill: gray, r: 4 }),
      Plot.text(measured.slice(-1), {
        ...label,
        y: "perNode",
        text: () => "measured, per node of the cluster",
        fill: gray,
        dy: -4,
      }),
    ],
  });
}

function coordinatorSection(): string {
  const { points, ceiling, bandwidthAt20 } = coordinatorCurve();
  const figures = figuresOf("coordinator");
  const rows = points.map(({ bandwidth, storageNodes, plain, led, ratio, perNode }) =>
    [bandwidth / 1e6, storageNodes, plain, led, ratio, perNode].map((value) =>
      format(value, value < 10 ? 2 : 3),
    ),
  );
  const header = [
    "Disk (MB/s)",
    "Storage nodes",
    "Partitions led by a `per_partition` node",
    "Partitions led by the coordinator",
    "Ratio",
    "Ratio per node of the cluster",
  ];
  return `We measured how many partitions one node can lead if each partition gets one batch of ${format((figures["partition_bytes_per_s"] ?? Number.NaN) / 1000)} kB per second, and the p99 write latency must stay within ${figures["p99_ms_max"]} ms. Each row is one run on a cluster with one dedicated coordinator. The run searches for the highest such load, and tries at most 97% of the disks' bandwidth.

${table(header, rows)}

Where the disks limit both strategies, the ratio between the two approaches the number of storage nodes. The last column divides that ratio by the number of all nodes, including the coordinator. It is below 1, so the cluster as a whole handles no more partitions than it would with \`per_partition\`. Our two-core machine gave no reliable figure for 24 or more storage nodes.

![The ratio falls as disks get faster](coordinator.svg)

The dashed line in the chart is a model, not a measurement. It assumes that you add storage nodes until the coordinator's data thread, which handles all its requests, uses a whole core. Going by the coordinator's CPU time in the table's last row, that happens at ${format(ceiling)} partitions. That limit does not depend on the disks, while a default node leads more partitions the faster its disk is. So even with any number of storage nodes, a coordinator reaches our design target of 20 times a default node's partitions only if the disks are slower than ${format(bandwidthAt20 / 1e6)} MB/s. The model ignores the network.`;
}

/** The percentage of all sets of three nodes that are a copyset of a new topic. */
function lossPercent(strategy: string, nodes: number, partitions: number): number {
  const configs = { "default.replication.factor": "3", "pyralog.copyset.strategy": strategy };
  const fixture = new MetadataFixture(configs, nodes);
  fixture.create("t", partitions);
  const tables = Array.from(
    { length: partitions },
    (_, i) => fixture.image.placementOf(fixture.slot("t", i)).table,
  );
  const copysets = new Set(
    [...new Set(tables)].flatMap(copysetsOf).map((each) => each.toSorted((a, b) => a - b).join()),
  );
  return (600 * copysets.size) / (nodes * (nodes - 1) * (nodes - 2));
}

function lossChart(): string {
  const ticks = [5, 7, 10, 15, 20, 30, 40, 50];
  const domain = [striped, "per_partition", "per_record_hybrid"];
  const points = ticks.flatMap((x) =>
    domain.map((strategy) => ({ x, strategy, y: lossPercent(strategy, x, 10 * x) })),
  );
  const position = { x: "x", y: "y" };
  return draw("Chance that three lost disks lose records, with ten partitions per node", {
    marginRight: 160,
    x: { label: "nodes", ticks },
    y: {
      type: "log",
      label: "%",
      domain: [0.2, 100],
      grid: true,
      tickFormat: String,
      ticks: [0.3, 1, 3, 10, 30, 100],
    },
    color: { domain, range: colors },
    marks: [
      Plot.line(points, { ...position, stroke: "strategy" }),
      Plot.text(points.slice(-domain.length), {
        ...position,
        text: "strategy",
        fill: "strategy",
        textAnchor: "start",
        dx: 8,
      }),
    ],
  });
}

function sections(): Record<string, string> {
  const of = (scenario: string, figure: string): number =>
    figuresOf(scenario)[figure] ?? Number.NaN;
  const exact = (scenario: string, figure: string): string => format(of(scenario, figure), 3);
  const kafka = Number.isNaN(of("skew-kafka", "kafka.1"))
    ? "There is no result for Apache Kafka."
    : `With Apache Kafka, the busiest disk wrote ${exact("skew-kafka", "kafka.1")} times the average.`;
  const shapes = [
    [10, 1],
    [10, 100],
    [50, 1],
    [50, 500],
  ] as const;
  return {
    size: `**Size.** On seven nodes with disks of ${megabytes(of("size", "disk_bytes"))} MB each, one partition held ${megabytes(of("size", "partition_bytes"))} MB. After a drain and a rebalance, no node stored more than ${format(100 * of("size", "largest_share"))}% of the partition, and every byte read back unchanged.

**Speed.** On seven nodes whose disks write ${megabytes(of("rate", "disk_bytes_per_s"))} MB/s each, a striped partition accepted ${megabytes(of("rate", striped))} MB/s, and a \`per_partition\` partition accepted ${megabytes(of("rate", "per_partition"))} MB/s. Over five pairs of runs, striping was ${exact("rate", "ratio_min")} to ${exact("rate", "ratio_max")} times as fast, with a median of ${exact("rate", "ratio")}. This cluster cannot be more than twice as fast: the leader stores nothing, and the other six disks write each record three times.`,
    growth: `We grew a cluster from five to seven nodes under load. Between 5 and 10 s after their processes started, the two new nodes got ${exact("growth", "share_of_node_6")} and ${exact("growth", "share_of_node_7")} times an even share of the writes. They got more than an even share because they did not lead any partition yet, and so could store blocks of every partition.

No old record moved. Each old node stored about ${format(of("growth", "stored_bytes") / 1e6)} MB, and the cluster copied ${megabytes(of("growth", "copied_to_grow"))} MB while the nodes joined and ${megabytes(of("growth", "copied_to_rebalance"))} MB during a rebalance, to repair the writes that were in flight. Draining a node copied ${exact("growth", "copied_per_stored")} times as many bytes as that node stored.`,
    skew: `In coordinator-only mode, the busiest of seven disks wrote ${exact("skew", `${striped}.1`)} times as much as the average disk. With \`per_partition\`, it wrote ${exact("skew", "per_partition.1")} times the average. ${kafka} Without striping, the figure depends on which busy partitions happen to share a node.

![The load of each disk](skew.svg)`,
    faults: table(
      ["The node is", "Writes avoid it after", "Replicas of each new record on healthy nodes"],
      ["dead", "slow", "full"].map((name) => [
        name,
        `${format(of("faults", `${name}.avoided_after_s`))} s`,
        format(of("faults", `${name}.replicas`)),
      ]),
    ),
    coordinator: coordinatorSection(),
    loss: table(
      ["Nodes", "Partitions", ...copysetStrategies.map((strategy) => `\`${strategy}\``)],
      shapes.map(([nodes, partitions]) => [
        `${nodes}`,
        `${partitions}`,
        ...copysetStrategies.map((each) => `${format(lossPercent(each, nodes, partitions))}%`),
      ]),
    ),
  };
}

export function writeStripingPage(): void {
  const replace = (text: string, [name, body]: [string, string]): string =>
    text.replace(
      new RegExp(`(?<=<!-- generated: ${name} -->\n).*?(?=<!-- end -->)`, "s"),
      () => `\n${body}\n\n`,
    );
  const generated = Object.entries(sections());
  const pages = ["bench/striping/README.md", "docs/concepts/copyset_strategies.md"].map(
    (path) => [path, generated.reduce(replace, readFileSync(join(root, path), "utf8"))] as const,
  );
  const files = {
    ...Object.fromEntries(pages),
    "docs/performance/striping_loss.svg": lossChart(),
    "bench/striping/skew.svg": skewChart(),
    "bench/striping/coordinator.svg": coordinatorChart(),
  };
  for (const [path, text] of Object.entries(files)) writeFileSync(join(root, path), text);
}
