// The table of test suites. Suites start in table order, so the slowest come first, and so do those
// whose files run one at a time under a lock.

import { presets } from "../chaos/presets.ts";
import type { Tier } from "../harness/tier.ts";

interface SuiteOptions {
  readonly name: string;
  readonly description: string;
  /**
   * `setup` steps run only when a selected suite needs them. A single test overrides the tier of
   * its suite with `[system]` or `[long]` in its name.
   */
  readonly tier: Tier | "setup";
  /** Earlier suites that must pass before this one starts. */
  readonly needs?: readonly string[];
  /** CPU-bound and independent of timing: runs at low priority while other tests wait on I/O. */
  readonly background?: true;
  /** Jobs that name the same lock never run at the same time. */
  readonly lock?: "machine" | "sandbox" | "cluster" | "dev-ports";
  /**
   * Runs many files in one process, which loads and compiles the code under test once. For tests
   * that leave no timer, socket or spy behind.
   */
  readonly sharesProcess?: true;
  readonly env?: Readonly<Record<string, string>>;
}

export type Suite = SuiteOptions &
  (
    | { readonly kind: "files"; readonly patterns: readonly string[] }
    | { readonly kind: "command"; readonly command: string }
  );

type Options = Omit<SuiteOptions, "name" | "description" | "tier">;

function suitesOf(tier: Suite["tier"]) {
  return {
    /** Runs `bun test` on each test file in `paths` (folders or globs, separated by spaces; `!` excludes). */
    files: (name: string, description: string, paths: string, options?: Options): Suite => {
      const patterns = paths
        .split(" ")
        .map((path) => (path.endsWith(".ts") ? path : `${path}/**/*.test.ts`));
      return { kind: "files", tier, name, description, patterns, ...options };
    },
    /** Runs one `bun` or `zig` command, split at spaces. In the long tier, `$SEED` is new for each commit. */
    command: (name: string, description: string, command: string, options?: Options): Suite => {
      return { kind: "command", tier, name, description, command, ...options };
    },
  };
}

const setup = suitesOf("setup");
const plain = suitesOf("plain");
const system = suitesOf("system");
const long = suitesOf("long");

const background = { background: true } as const;
const library = { needs: ["library"] };
const cpuBound = { ...library, ...background };
const sharesProcess = { sharesProcess: true } as const;
const inProcess = { ...cpuBound, ...sharesProcess };
/** Each thread of the TypeScript compiler would resolve the same types again. */
const typeChecker = { ...background, env: { GOMAXPROCS: "1", GOGC: "400", GOMEMLIMIT: "3GiB" } };
const executable = { needs: ["build"] };
const zigBuild = { needs: ["zig-build"], ...background };
/** Uses loop devices and network namespaces. The runner gives these jobs their own mount namespace. */
const machine = { ...executable, lock: "machine" } as const;
/** Runs the release archive in a sandbox. */
const sandbox = { needs: ["archive"], lock: "sandbox" } as const;
/** `pyralog dev` takes the first free ports, including those of another test's killed node. */
const devPorts = { ...executable, lock: "dev-ports" } as const;
/** Failure detection and the data path of a cluster. The other files are in the system tier. */
const clusterBasics = "test/cluster/{membership,records}.test.ts";
const pureModules = "src/{admin,base,contracts,core,limits,text,wire}";
const inProcessFuzzers = "test/fuzz/{requests,wire}.test.ts";
/** The slow files of folders that are otherwise in the plain tier. */
const slowFiles = [
  "test/access/routes.test.ts",
  "test/client/package.test.ts",
  "test/e2e/{batch_validation,concurrent_fetch,limits,memory_limits}.test.ts",
  "test/fuzz/live.test.ts",
  // Under `ulimit -n 1024`, a node accepts fewer connections without a login than this test opens.
  "test/hostile/login_burst.test.ts",
  "test/http/search.test.ts",
  "test/registry/{hostile,repetition,restore}.test.ts",
  "test/server/{registry_requests,rpc_memory}.test.ts",
];
const notSlow = slowFiles.map((pattern) => `!${pattern}`).join(" ");
const slowCommands = "test/cli/{bench,rebalance,running,slow_node,test_cluster,transfer}.test.ts";
const slowBroker = `test/broker/{${[
  ...["compaction_costs", "compaction_memory", "compaction_oversized", "compaction_steps"],
  ...["remote_compaction", "remote_costs", "remote_limits", "remote_manifests", "remote_replay"],
  ...["fetch_sessions", "group_steps", "groups_fuzz", "history_costs", "wide_assignments"],
  ...["amplification", "fetch_costs", "many_partitions", "metadata_costs", "request_costs"],
  ...["group_memory", "share_limits", "slot_reuse", "state_memory"],
  ...["bucket_claims", "consumer_group_fuzz", "producer_loads", "transaction_floods"],
  ...["compaction_faults", "producer_failover", "producer_loader", "share_state", "shared_reads"],
  ...["pauses", "racks", "record_strings", "second_failure", "shared_queues"],
].join()}}.test.ts`;
const slowSim = "test/sim/{availability,disk_faults}.test.ts";
const slowCore = "src/core/metadata/plan/plan_{costs,limits}.test.ts";
const exhaustiveCodecs = "test/wire/codec.test.ts";
const helmChart = "test/release/chart.test.ts";
const featureClusters = "test/{access,authentication,registry}/cluster.test.ts";
/** `zig build test` prints stack traces, but first compiles its build runner. */
const zigTests = "zig test zig/tests.zig -lc -fllvm -fstrip -mcpu baseline";
const slowZig = /(early_roll|fault|merge|summary)_test/;
/** A filter can only select tests. A test's name starts with the path of its file. */
const fastZigFilters = [...new Bun.Glob("**/*.zig").scanSync(`${import.meta.dir}/../../zig`)]
  .filter((path) => !slowZig.test(path))
  .map((path) => `--test-filter ${path.replace(/zig$/, "test").replaceAll("/", ".")}`)
  .sort()
  .join(" ");
const prepare = "bun test/runner/prepare.ts";
const chaosPresets = Object.entries(presets).flatMap(([name, { description, isPerStrategy }]) => {
  const row = (suffix: string, flags: string) =>
    long.command(`chaos-${name}${suffix}`, description, `bun run chaos ${name}${flags}`, machine);
  const striped = (isPerStrategy ? ["hybrid", "coordinator"] : []).map((each) =>
    row(`-${each}`, ` --set replication.copyset_strategy=per_record_${each}`),
  );
  return [row("-small", " --small"), row("", ""), ...striped];
});

export const suites: readonly Suite[] = [
  setup.command("library", "the native library", `${prepare} library`),
  setup.command("build", "dist/pyralog", "bun release/build/build.ts", library),
  setup.command("zig-build", "Zig's build runner", "zig build --list-steps", background),
  setup.command("kafka-jars", "Apache Kafka", `${prepare} kafka`),
  setup.command("confluent", "Confluent's Node add-on", `${prepare} confluent`, background),
  setup.command(
    "archive",
    "the release archive",
    `bun run release linux-${process.arch}`,
    zigBuild,
  ),

  plain.command("zig", "most Zig unit tests", `${zigTests} ${fastZigFilters}`, background),
  system.command("zig-full", "all Zig unit tests", zigTests, background),
  system.command("format", "biome", "bun node_modules/@biomejs/biome/bin/biome format", background),
  system.command(
    "lint",
    "oxlint",
    "bun node_modules/oxlint/bin/oxlint --type-aware --quiet",
    typeChecker,
  ),
  system.command("types", "tsc", "bun node_modules/typescript/bin/tsc --checkers 1", typeChecker),
  system.command(
    "knip",
    "unused files, exports and packages",
    "bun node_modules/knip/bin/knip-bun.js",
    background,
  ),
  plain.command("zig-format", "zig fmt", "zig fmt --check zig build.zig"),
  plain.files(
    "tidy",
    "imports, purity and wording",
    "test/tidy.test.ts test/tidy test/docs/pages.test.ts",
  ),
  plain.command("rpc", "generated RPC code is current", "bun run rpc --check"),

  plain.files("broker", "broker on in-memory disks", `test/broker !${slowBroker}`, inProcess),
  plain.files(
    "sim",
    "simulators",
    `test/sim !test/sim/{explore,mutants,scaling} !${slowSim}`,
    inProcess,
  ),
  plain.files("explore", "exhaustive searches of small clusters", "test/sim/explore", cpuBound),
  system.files(
    "broker-full",
    "the broker at scale, under random requests and through rare faults",
    `${slowBroker} ${slowSim} ${slowCore}`,
    inProcess,
  ),
  plain.files(
    "core",
    "tests next to the code without I/O",
    `proto ${pureModules} !${slowCore}`,
    inProcess,
  ),
  plain.files("planted", "planted bugs", "test/sim/mutants test/engine", cpuBound),
  plain.files("engine", "Zig against TypeScript", "test/zig", cpuBound),
  plain.files("wire", "protocol codecs", `test/wire !${exhaustiveCodecs}`, cpuBound),
  long.files("wire-full", "every version of every message", exhaustiveCodecs, cpuBound),
  system.files("fuzz-in-process", "malformed requests and messages", inProcessFuzzers, {
    ...executable,
    ...background,
  }),
  system.files("toolchain", "flags of build.zig", "test/toolchain", zigBuild),

  system.files(
    "cluster-full",
    "faults, limits, recovery and security of clusters",
    `test/cluster ${featureClusters} !${clusterBasics}`,
    { ...executable, lock: "cluster" },
  ),
  system.files("docs", "the examples in the README and the guides", "test/docs/examples.test.ts", {
    ...sandbox,
    needs: ["library", "archive", "kafka-jars"],
  }),
  system.files("release", "archive and packaging", `test/release !${helmChart}`, sandbox),
  long.files("chart", "the Helm chart", helmChart, sandbox),
  long.command(
    "kubernetes",
    "the chart on a real Kubernetes",
    "bun test/release/kubernetes/main.ts",
    machine,
  ),
  ...["updates", "ipv6", "staging"].map((scenario) =>
    long.command(
      `pods-${scenario}`,
      `the chart's pods in namespaces (${scenario})`,
      `bun test/release/pods.ts ${scenario}`,
      executable,
    ),
  ),
  system.command(
    "smoke",
    "release/smoke.sh",
    `bun test/release/smoke.ts linux-${process.arch}`,
    sandbox,
  ),
  system.files(
    "chaos",
    "power loss, kill -9 and full disks",
    "test/chaos/node test/chaos/{cluster,volume}.test.ts",
    machine,
  ),
  system.files("console", "the web console in Chromium", "test/console", devPorts),
  system.files("cli-full", "slow commands", slowCommands, devPorts),
  plain.files("cli", "command line", `test/cli !${slowCommands}`, devPorts),
  long.files("differential", "generated requests against Apache Kafka", "test/differential", {
    needs: ["build", "kafka-jars"],
  }),
  system.files("conformance", "Apache Kafka and third-party clients", "test/conformance", {
    needs: ["build", "kafka-jars", "confluent"],
  }),
  plain.files("cluster", "multi-node clusters", clusterBasics, executable),
  system.files("bench", "benchmark harness", "bench", executable),
  system.files("node-full", "large inputs and limits of one node", slowFiles.join(" "), executable),
  system.files("golden", "data written by each release", "test/golden", executable),
  // Suites that mostly wait alternate with busy ones, and none of them is last.
  plain.files(
    "corruption",
    "bit flips and the history checker",
    "test/chaos/{flips,history}.test.ts",
    library,
  ),
  plain.files(
    "unit",
    "the other tests next to the code",
    `src test/runner test/harness test/coverage !${pureModules}`,
    { ...library, ...sharesProcess },
  ),
  plain.files("e2e", "Kafka protocol against the executable", `test/e2e ${notSlow}`, executable),
  plain.files(
    "authentication",
    "logins, listeners and peer TLS",
    `test/authentication !${featureClusters}`,
    executable,
  ),
  plain.files("server", "startup, shutdown, reload and TLS", `test/server ${notSlow}`, {
    ...executable,
    ...sharesProcess,
  }),
  plain.files("client", "client library", `test/client ${notSlow}`, executable),
  plain.files("http", "HTTP and RPC APIs", `test/http ${notSlow}`, executable),
  plain.files(
    "registry",
    "schema registry",
    `test/registry !${featureClusters} ${notSlow}`,
    executable,
  ),
  plain.files(
    "access",
    "ACLs, quotas and the audit log",
    `test/access !${featureClusters} ${notSlow}`,
    executable,
  ),
  plain.files(
    "isolation",
    "hostile clients on each listener",
    `test/hostile ${notSlow}`,
    executable,
  ),
  plain.files("fuzz", "malformed input", `test/fuzz !${inProcessFuzzers} ${notSlow}`, executable),

  ...[1, 2, 3, 4, 5, 6, 7, 8].map((part) =>
    long.command(
      `long-sim-${part}`,
      "250 simulator seeds",
      "bun run sim --seed $SEED --seeds 250 --keep-going",
      cpuBound,
    ),
  ),
  long.command(
    "long-footprint",
    "the cost of a partition on 10 and 50 nodes",
    "bun test/sim/scaling/footprint_main.ts",
    cpuBound,
  ),
  long.files(
    "scaling",
    "work and failure detection in large clusters",
    "test/sim/scaling",
    cpuBound,
  ),
  long.command("abi", "generated ABI files are current", "bun run abi --check", zigBuild),
  long.command("counts", "instruction and system call counts", "bun run bench counts", {
    needs: ["build", "zig-build"],
  }),
  long.command("long-zig", "Zig unit tests with every seed and position", zigTests, background),
  long.command("long-leaks", "heap growth of a node", "bun test/chaos/leaks.ts", executable),
  long.command("long-fuzz-zig", "Zig parsers", "bun test/fuzz/zig.ts", zigBuild),
  long.command("long-fuzz-wire", "protocol codecs", "bun run fuzz", library),
  long.command("long-fuzz-requests", "requests in process", "bun test/fuzz/requests.ts", library),
  long.command("long-fuzz-live", "requests over sockets", "bun test/fuzz/live.ts", executable),
  long.command("long-openapi", "generated HTTP requests", "bun run openapi", executable),
  long.command("long-librdkafka", "all librdkafka test classes", "bun run conformance", {
    needs: ["build", "kafka-jars"],
  }),
  long.command(
    "long-availability",
    "failures compared with Kafka",
    "bun test/differential/availability.ts",
    {
      needs: ["build", "kafka-jars"],
    },
  ),
  long.command("long-differential", "2,000 request sequences", "bun run differential", {
    needs: ["build", "kafka-jars"],
  }),
  long.command(
    "long-exactly-once",
    "transactional applications under kills",
    "bun run exactly-once",
    { ...machine, needs: ["build", "kafka-jars", "confluent"] },
  ),
  ...chaosPresets,
  long.command("long-console", "every console page", "bun test/console/screenshots.ts", executable),
  long.command("long-image", "the container image", "bun test/release/container.ts", sandbox),
  long.command("long-coverage", "line coverage", "bun run coverage", devPorts),
  long.command("long-flips", "2,000 bit flips", "bun test/chaos/flips.ts", library),
  long.command(
    "long-powercut-reclaim",
    "30 power losses during merges and compaction",
    "bun run powercut --workload reclaim --rounds 30",
    machine,
  ),
  long.command("long-powercut", "40 power losses", "bun run powercut", machine),
  long.command("long-cpu-quota", "a quarter core per node", "bun test/load/cpu_quota.ts", machine),
  long.command("long-kill", "50 kills", "bun test/chaos/kill9.ts", machine),
  long.command("long-full-disk", "20 full disks", "bun test/chaos/full_disk.ts", machine),
  long.command("long-replay", "replay from MinIO", "bun test/load/remote_replay.ts", machine),
  long.command("long-ordinary", "the largest ordinary loads", "bun test/load/ordinary.ts", machine),
  long.command(
    "long-ordinary-replicated",
    "those loads on three nodes",
    "bun test/load/ordinary.ts --nodes 3",
    machine,
  ),
  long.command(
    "long-overload",
    "several loads on small, slow nodes",
    "bun test/load/ordinary.ts --nodes 3 --limit 512MB --throttled combined paused-follower",
    machine,
  ),
  long.command("long-metadata", "metadata of 1 PB", "bun test/load/large_metadata.ts", machine),
  long.command("long-soak", "46 minutes of steady load", "bun bench/endurance/soak.ts", machine),
  long.command(
    "long-disk-use",
    "15 minutes of mixed retention",
    "bun bench/endurance/disk_use.ts",
    machine,
  ),
  long.command(
    "long-hostile",
    "hostile clients on every listener",
    "bun bench/endurance/hostile.ts --seed $SEED",
    machine,
  ),
];
