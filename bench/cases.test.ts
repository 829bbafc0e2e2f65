// Smoke tests of the benchmarks. Speed is never asserted.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { medianOf, type Result } from "./report/results.ts";

/** The first run builds librdkafka's load program. */
const limitMs = 900_000;

test.each([
  ["produce consume replay --nodes 1 --vs none", 5, "records_per_s"],
  ["typical --nodes 1 --vs none", 2, "end_to_end_p99_us"],
  ["saturation tls --nodes 3 --vs none", 4, "data_threads_s_per_gb"],
  ["distant --vs none", 1, "mb_per_s"],
  ["share --vs none", 2, "cpu_us_per_record"],
  ["slow-io --workload delays", 1, "records_per_s"],
  ["slow-io --workload stall", 1, "produced_bytes"],
  ["machine", 1, "busiest_data_thread_s_per_gb"],
  ["latency --nodes 1 --vs os", 1, "p99_us"],
  ["http --workload http2,ndjson --count 20000", 2, "records_per_s"],
  ["search --workload key,text --count 20000", 2, "search_ms"],
  ["repair --count 1200", 1, "throughput_ratio"],
  ["startup --vs none", 1, "startup_ms"],
  ["test-start --vs none", 1, "first_record_ms"],
])(
  "[long] bench: %s prints %d results with %s",
  (args, count, figure) => {
    const done = Bun.spawnSync([
      process.execPath,
      join(import.meta.dir, "main.ts"),
      ...args.split(" "),
      "--quick",
    ]);
    expect(done.exitCode, done.stderr.toString()).toBe(0);
    const lines = done.stdout.toString().trimEnd().split("\n");
    expect(lines).toHaveLength(count);
    for (const line of lines)
      expect(medianOf(JSON.parse(line) as Result, "pyralog", figure)).toBeGreaterThan(0);
  },
  limitMs,
);

test(
  "[long] bench: capacity attributes CPU to roles and threads",
  () => {
    // Slow heartbeats keep a busy machine from moving leaders.
    const args =
      "capacity --quick --set raft.heartbeat_interval_ms=1000 --set raft.election_timeout_ms=4000";
    const done = Bun.spawnSync([
      process.execPath,
      join(import.meta.dir, "main.ts"),
      ...args.split(" "),
    ]);
    expect(done.exitCode, done.stderr.toString()).toBe(0);
    const result = JSON.parse(done.stdout.toString()) as Result;
    for (const figure of [
      "rf3.leader.byte.data",
      "rf3.others.byte.storage",
      "per_partition.control",
    ])
      expect(medianOf(result, "3-nodes", figure), figure).toBeGreaterThan(0);
  },
  limitMs,
);
