// The section of docs/performance.md about emulated links.

import { catchUp, distances, repairs, workers } from "../network/workloads.ts";
import { format, summarize, table } from "./markdown.ts";
import type { Measurements } from "./results.ts";
import { labelOf, type Row, rowOf } from "./rows.ts";

/** Above this share of its one core, the emulator delays packets by itself. */
const emulatorShareMax = 0.8;

const keyOf = (workload: string) => `network/${workload}/3`;

function repairTable(measured: Measurements): string {
  const rows = Object.entries(repairs).map(([workload, { megabits, megabytes }]) => {
    const key = keyOf(workload);
    const percentOf = (figure: string) =>
      summarize(
        measured.samples(key, figure).map((share) => 100 * share),
        "%",
      );
    const isLimited = measured.median(key, "emulator_share") > emulatorShareMax;
    return [
      labelOf(measured, `${megabits} Mbit/s${isLimited ? ", limited by the emulator" : ""}`, key),
      `${megabytes} MB`,
      summarize(measured.samples(key, "catch_up_s"), " s"),
      percentOf("link_share"),
      summarize(measured.samples(key, "received_per_missing")),
    ];
  });
  return table(
    ["Link", "Missing", "Time", "Share of the link", "Bytes received per missing byte"],
    rows,
  );
}

function workerTable(measured: Measurements): string {
  const key = keyOf("worker");
  const rows = Object.entries(workers).map(([name, { concurrency, handlerMs }]) => {
    const near = `${name}_2ms_per_s`;
    const far = `${name}_65ms_per_s`;
    return [
      labelOf(measured, `${handlerMs} ms`, key),
      format(concurrency),
      summarize(measured.samples(key, near)),
      summarize(measured.samples(key, far)),
      format(measured.median(key, far) / measured.median(key, near), 2),
    ];
  });
  return table(["Handler", "`concurrency`", "Jobs per second at 2 ms", "At 65 ms", "Ratio"], rows);
}

/** Empty if the results have no run of `network`. */
export function networkSection(
  measured: Measurements,
  tableOf: (rows: readonly Row[]) => string,
): string {
  if (!measured.has(keyOf("worker"))) return "";
  const figures = [
    ["one write, p50", "p50_ms"],
    ["pause after a crash", "pause_ms"],
    [`catch up ${catchUp.megabytes} MB`, "catch_up_s"],
  ] as const;
  const rows = Object.entries(distances).flatMap(([workload, roundTripMs]) =>
    figures.map(([label, figure]) =>
      rowOf(measured, `${roundTripMs} ms: ${label}`, keyOf(workload), figure),
    ),
  );
  return `## On a network

For these rows, three nodes and their clients run in separate network namespaces on one machine. A program between them delays each packet, and limits the rate of a link. TCP is the kernel's, with CUBIC, and the links lose packets only when a queue is full. The round trip is the same between any two hosts: 2 ms stands for zones, and 65 ms for [regions](operations/network.md).

${tableOf(rows)}

A write is one record of 100 bytes, and takes at least two round trips: one to the leader, and one to a follower. The pause is what a librdkafka producer sees when the leader is killed. Kafka's pause includes \`broker.session.timeout.ms\`, which you can lower from 9 s. The killed node then returns on a link of ${catchUp.megabits} Mbit/s, and its time counts from the first records that it receives until it is in sync. Kafka has its default socket buffers, which you would enlarge between regions.

The next table shows a Pyralog node that returns on a limited link, at 2 ms. The received bytes include the headers of TCP and IP, which take 3.5% of the link.

${repairTable(measured)}

The last table shows one [queue worker](jobs/running.md) with a backlog.

${workerTable(measured)}

`;
}
