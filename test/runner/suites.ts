// The table of test suites. Suites start in table order, so the slowest come first, and so do those
// whose files run one at a time under a lock.

import { targetFlags } from "../../release/build/library.ts";
import { presets } from "../cluster/chaos/presets.ts";
import type { Tier } from "../harness/tier.ts";
import { previousRelease } from "../harness/tools/releases.ts";

export const timedJobMinutes = 5;

interface SuiteOptions {
  readonly name: string;
  readonly description: string;
  /**
   * `setup` steps run only when a selected suite needs them. A tag overrides the tier of the suite:
   * `.system` or `.long` in a file's name, or `[system]` or `[long]` in a test's name.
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
    /** Runs `bun test` on each test file in `paths` (folders or globs, separated by spaces). */
    files: (name: string, description: string, paths: string, options?: Options): Suite => {
      const patterns = paths
        .split(" ")
        .map((path) => (path.endsWith(".ts") ? path : `${path}/**/*.test.ts`));
      return { kind: "files", tier, name, description, patterns, ...options };
    },
    /**
     * Runs one `bun` or `zig` command, split at spaces. In the long tier, `$SEED` is new in each run, and
     * `$MINUTES` is the job's part of a soak, or else `timedJobMinutes`.
     */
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
const sandbox = { needs: ["build", "archive"], lock: "sandbox" } as const;
/** `pyralog dev` takes the first free ports, including those of another test's killed node. */
const devPorts = { ...executable, lock: "dev-ports" } as const;
const pureModules = "src/{admin,base,contracts,core,limits,text,wire}";
const otherModules =
  "src/{api,calendar,cli,client,console,mirror,object_store,platform,record_codec,registry,server,storage}";
/** `zig build test` prints stack traces, but first compiles its build runner. */
const zigTests = `zig test zig/tests.zig -lc -fllvm -fstrip ${targetFlags().join(" ")}`;
const prepare = "bun test/runner/prepare.ts";
const chaosPresets = Object.entries(presets).flatMap(([name, preset]) => {
  const { description, full, isPerStrategy } = preset;
  const row = (suffix: string, flags: string) =>
    long.command(`chaos-${name}${suffix}`, description, `bun run chaos ${name}${flags}`, machine);
  const striped = (isPerStrategy ? ["hybrid", "coordinator"] : []).map((each) =>
    row(`-${each}`, ` --small --set replication.copyset_strategy=per_record_${each}`),
  );
  return [row("-small", " --small"), ...(full === undefined ? [] : [row("", "")]), ...striped];
});
/** Each row runs new seeds of a simulator for five minutes, with these options. */
const seedRuns = Object.entries({
  machines: "--set machines=3",
  topologies: "--set topology=any",
  links: "--of links",
  erasure: "--of erasure",
  "job-ids": "--of job-ids",
  delays: "--set delays=1",
  "ordered-queue": "--set workloads= --set orderedQueue=1",
  "tracked-queue": "--set workloads= --set trackedQueue=1",
  share: "--set workloads=share,deleteRecords,admin",
  "key-reads": "--set keyReads=1",
  "wrong-clock": "--set wrongClock=1 --set delays=1 --set nodes=3",
}).map(([name, options]) =>
  long.command(
    `seeds-${name}`,
    `new simulator seeds with ${options}`,
    `bun run sim --seed $SEED --minutes 5 --keep-going ${options}`,
    cpuBound,
  ),
);

export const suites: readonly Suite[] = [
  setup.command("library", "the native library", `${prepare} library`),
  setup.command("build", "dist/pyralog", "bun build.ts", library),
  setup.command("zig-build", "Zig's build runner", "zig build --list-steps", background),
  setup.command("kafka-jars", "Apache Kafka", `${prepare} kafka`),
  setup.command("confluent", "Confluent's Node add-on", `${prepare} confluent`, background),
  setup.command(
    "archive",
    "the release archive",
    `bun run release linux-${process.arch}`,
    zigBuild,
  ),

  plain.command("zig", "Zig unit tests", zigTests, background),
  system.command("format", "biome", "bun node_modules/@biomejs/biome/bin/biome format", background),
  system.command(
    "lint",
    "oxlint",
    "bun node_modules/oxlint/bin/oxlint --type-aware --quiet",
    typeChecker,
  ),
  plain.command("types", "tsc", "bun node_modules/typescript/bin/tsc --checkers 1", typeChecker),
  system.command(
    "knip",
    "unused files, exports and packages",
    "bun node_modules/knip/bin/knip-bun.js",
    background,
  ),
  system.command(
    "zig-windows",
    "the library compiles for Windows",
    "zig build-lib zig/lib.zig -dynamic -fno-emit-bin -target x86_64-windows-gnu",
    background,
  ),
  plain.command("zig-format", "zig fmt", "zig fmt --check zig build.zig"),
  plain.files("tidy", "imports, purity and wording", "test/runner/tidy", library),
  plain.command("rpc", "generated RPC code is current", "bun run rpc --check"),

  plain.files("broker", "scripted scenarios on simulated nodes", "test/sim/broker", inProcess),
  plain.files(
    "sim",
    "simulators",
    "test/sim/*.test.ts test/sim/{checkers,component,erasure,transcripts,workloads}",
    inProcess,
  ),
  plain.files("explore", "exhaustive searches of small clusters", "test/sim/explore", cpuBound),
  plain.files("core", "tests next to the code without I/O", `proto ${pureModules}`, inProcess),
  plain.files("planted", "planted bugs", "test/sim/mutants", cpuBound),
  plain.files("fuzz", "generated and malformed input", "test/fuzz", {
    ...executable,
    ...background,
  }),

  system.files("cluster", "features and faults of real clusters", "test/cluster/*.test.ts", {
    ...executable,
    lock: "cluster",
  }),
  system.files("docs", "the examples in the README and the guides", "test/release/docs", {
    ...sandbox,
    needs: [...sandbox.needs, "kafka-jars"],
  }),
  system.files("release", "archive and packaging", "test/release/*.test.ts", sandbox),
  long.command(
    "kubernetes",
    "the chart on a real Kubernetes",
    "bun test/release/kubernetes/main.ts",
    machine,
  ),
  ...["updates", "ipv6", "open", "staging"].map((scenario) =>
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
  long.files("macos", "a model of a Mac", "test/release/macos", machine),
  long.files("windows", "the archive and packages under Wine", "test/release/windows", machine),
  system.files("chaos", "power loss, kill -9 and full disks", "test/cluster/chaos", machine),
  system.files("console", "the web console in Chromium", "test/node/console", devPorts),
  plain.files("cli", "command line", "test/node/cli", devPorts),
  long.files(
    "differential",
    "generated requests against Apache Kafka",
    "test/compat/differential",
    {
      needs: ["build", "kafka-jars"],
    },
  ),
  system.files(
    "compat",
    "third-party clients and tools",
    "test/compat/*.test.ts test/compat/{clients,exactly_once,librdkafka,registry,vectors}",
    { needs: ["build", "kafka-jars", "confluent"] },
  ),
  plain.files("cluster-basics", "the normal life of a cluster", "test/cluster/basics", executable),
  system.files("bench", "benchmark harness", "bench", executable),
  system.files("golden", "data written by each release", "test/release/golden", executable),
  // Suites that mostly wait alternate with busy ones, and none of them is last.
  plain.files(
    "unit",
    "the other tests next to the code",
    `${otherModules} test/runner/*.test.ts test/runner/coverage test/harness`,
    { ...library, ...sharesProcess },
  ),
  system.command(
    "models-keys",
    "fixed sequences against the model of a keyed topic",
    "bun run models keys --seed 1 --sequences 12 --minutes 0.6",
    executable,
  ),
  system.command(
    "models-queue",
    "fixed sequences against the model of a queue",
    "bun run models queue --seed 993 --sequences 16 --minutes 1.3",
    executable,
  ),
  plain.files("models", "the runner of the models", "test/models", executable),
  plain.files("kafka", "the Kafka protocol", "test/node/kafka", executable),
  plain.files("authentication", "logins and listeners", "test/node/authentication", executable),
  plain.files("server", "startup, shutdown, reload and TLS", "test/node/server", {
    ...executable,
    ...sharesProcess,
  }),
  plain.files("client", "client library", "test/node/client", executable),
  plain.files("http", "HTTP and RPC APIs", "test/node/http", executable),
  plain.files("defaults", "each safe default in every interface", "test/node/defaults", executable),
  plain.files("registry", "schema registry", "test/node/registry", executable),
  plain.files("access", "ACLs, quotas and the audit log", "test/node/access", executable),
  plain.files("hostile", "hostile clients on each listener", "test/node/hostile", executable),

  long.command(
    "seeds",
    "new simulator seeds",
    "bun run sim --seed $SEED --minutes 6 --keep-going",
    cpuBound,
  ),
  long.command(
    "seeds-limits",
    "at least 250 new seeds, which must reach every limit",
    "bun run sim --seed $SEED --seeds 250 --keep-going --require-limits",
    cpuBound,
  ),
  ...seedRuns,
  long.command(
    "models-keys-soak",
    "new sequences against the model of a keyed topic",
    "bun run models keys --seed $SEED --minutes $MINUTES",
    executable,
  ),
  long.command(
    "models-queue-soak",
    "new sequences against the model of a queue",
    "bun run models queue --seed $SEED --minutes $MINUTES",
    executable,
  ),
  long.command(
    "planted-changed",
    "the planted bugs in files that have changed since the previous release",
    "bun test ./test/sim/mutants/mutants.test.ts",
    { ...cpuBound, env: { PLANTED_SINCE: previousRelease.commit } },
  ),
  long.command(
    "coverage-strict",
    "every line of the strict modules is covered",
    "bun run coverage --strict --jobs 1",
    cpuBound,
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
  long.command("time-zones", "the time zone rules are the latest", "bun run time-zones", library),
  long.command("abi", "generated ABI files are current", "bun run abi --check", zigBuild),
  long.command("counts", "instruction and system call counts", "bun run bench counts", {
    needs: ["build", "zig-build"],
  }),
  long.command("long-zig", "Zig unit tests with every seed and position", zigTests, background),
  long.command(
    "long-leaks",
    "heap growth of a node",
    "bun test/cluster/chaos/leaks.ts",
    executable,
  ),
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
    "bun test/compat/differential/availability.ts",
    {
      needs: ["build", "kafka-jars"],
    },
  ),
  long.command(
    "long-differential",
    "200 new request sequences",
    "bun run differential --sequences 200",
    {
      needs: ["build", "kafka-jars"],
    },
  ),
  ...[
    ["long-exactly-once", "per_partition"],
    ["long-exactly-once-striped", "per_record_hybrid per_record_coordinator"],
  ].map(([name = "", strategies]) =>
    long.command(
      name,
      `transactional applications under kills (${strategies})`,
      `bun run exactly-once --strategies ${strategies}`,
      { ...machine, needs: ["build", "kafka-jars", "confluent"] },
    ),
  ),
  ...chaosPresets,
  long.command(
    "long-console",
    "every console page",
    "bun test/node/console/screenshots.ts",
    executable,
  ),
  long.command("long-image", "the container image", "bun test/release/container.ts", sandbox),
  long.command("long-coverage", "line coverage", "bun run coverage", devPorts),
  long.command("long-flips", "2,000 bit flips", "bun test/fuzz/flips.ts", library),
  long.command(
    "long-powercut-reclaim",
    "30 power losses during merges and compaction",
    "bun run powercut --workload reclaim --rounds 30",
    machine,
  ),
  long.command(
    "long-powercut",
    "ten power losses, with mixed I/O modes",
    "bun run powercut --rounds 10",
    machine,
  ),
  long.command("long-powercut-xfs", "40 power losses on XFS", "bun run powercut --fs xfs", machine),
  long.command(
    "long-powercut-direct",
    "40 power losses with direct I/O",
    "bun run powercut --io direct",
    machine,
  ),
  long.command(
    "chaos-disks-direct",
    "disk faults with direct I/O",
    "bun run chaos disks --set storage.io=direct",
    machine,
  ),
  long.command(
    "long-cpu-quota",
    "a quarter core per node",
    "bun test/cluster/load/cpu_quota.ts",
    machine,
  ),
  long.command("long-kill", "50 kills", "bun test/cluster/chaos/kill9.ts", machine),
  long.command("long-full-disk", "20 full disks", "bun test/cluster/chaos/full_disk.ts", machine),
  long.command(
    "long-replay",
    "replay from MinIO",
    "bun test/cluster/load/remote_replay.ts",
    machine,
  ),
  long.command(
    "long-ordinary",
    "the largest ordinary loads",
    "bun test/cluster/load/ordinary.ts",
    machine,
  ),
  long.command(
    "long-ordinary-replicated",
    "those loads on three nodes",
    "bun test/cluster/load/ordinary.ts --nodes 3",
    machine,
  ),
  long.command(
    "long-overload",
    "several loads on small, slow nodes",
    "bun test/cluster/load/ordinary.ts --nodes 3 --limit 512MB --throttled combined paused-follower",
    machine,
  ),
  long.command(
    "long-metadata",
    "metadata of 1 PB",
    "bun test/cluster/load/large_metadata.ts",
    machine,
  ),
  // Large records leave the CPU to the other jobs.
  long.command(
    "long-steady-load",
    "46 minutes of steady load",
    "bun bench/endurance/soak.ts --record-bytes 16000",
    machine,
  ),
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
