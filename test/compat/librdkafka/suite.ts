// Runs librdkafka's own test suite and parses its report. The runner also exits with 0 for skipped
// and unknown tests, so only the per-test state in the report counts.

import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { Cluster } from "../../harness/servers/cluster.ts";
import { admin, saslSettings } from "../../harness/servers/secured.ts";
import { kafkaLibs, kafkaVersion } from "../../harness/tools/kafka_jars.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cached, needJava, needTool, run } from "../../harness/tools/tools.ts";
import { librdkafkaTests } from "../../harness/tools/confluent.ts";
import { Server } from "../../harness/servers/server.ts";

type EntryClass = (typeof classes)[number];
/** How the runner and the server are set up for an entry; one runner per mode. */
export type Mode = (typeof modes)[number];

export interface Entry {
  readonly name: string;
  readonly class: EntryClass;
  readonly mode: Mode;
  /** The test still runs in full under -Q. */
  readonly quick: boolean;
  /** Duration against Apache Kafka without -Q. */
  readonly seconds: number;
}

export type State = "PASSED" | "FAILED" | "SKIPPED" | "MISSING";

export interface Outcome {
  readonly entry: Entry;
  readonly state: State;
  readonly seconds: number;
  readonly attempts: number;
}

export const classes = ["A", "B", "C", "D", "E", "F"] as const;
const modes = [
  "plain",
  "sockem",
  "noautocreate",
  "kip848",
  "acls",
  "acls-kip848",
  "sasl",
  "share",
] as const;

/** The subtests of the SASL entries that do not use OAUTHBEARER. */
const saslSubtests: Readonly<Record<string, readonly string[]>> = {
  "0135": ["do_test:", "do_test_share_consumer:"],
  "0142": [
    "do_test_consumer:",
    "do_test_producer:",
    "do_test_txn_producer:",
    "do_test_reauth_failure:",
    "do_test_share_consumer:",
    "do_test_share_reauth_failure:",
  ],
};
const saslConfig = `security.protocol=SASL_PLAINTEXT
sasl.mechanisms=SCRAM-SHA-256
sasl.username=${admin.username}
sasl.password=${admin.password}
`;

/** The timeout, as a multiple of the duration in entries.tsv. */
const timeoutFactor = 4;
const runnerSecondsMin = 300;

export function loadEntries(): Entry[] {
  const text = readFileSync(join(import.meta.dir, "entries.tsv"), "utf8");
  const rows = text.split("\n").filter((line) => line !== "" && !line.startsWith("#"));
  return rows.slice(1).map((line): Entry => {
    const [name = "", letter, mode, quick, seconds] = line.split("\t");
    const entryClass = classes.find((each) => each === letter);
    if (entryClass === undefined) throw new Error(`entries.tsv: class of ${line}`);
    const known = modes.find((each) => each === mode);
    if (known === undefined) throw new Error(`entries.tsv: mode of ${line}`);
    const full = quick === "full";
    return { name, class: entryClass, mode: known, quick: full, seconds: Number(seconds) };
  });
}

/** Returns the names of the tests that must pass, one per line; `#` starts a comment. */
export function loadAllowList(text = readFileSync(allowListPath, "utf8")): Set<string> {
  const lines = text.split("\n").map((line) => line.replace(/#.*/, "").trim());
  return new Set(lines.filter((line) => line !== ""));
}

export const allowListPath = join(import.meta.dir, "librdkafka.allow");

/** Returns entries that were on the allow-list in any commit and have been removed. */
export function removedFromAllowList(): string[] {
  const git = Bun.which("git");
  const command = ["log", "--format=", "--patch", "--unified=0", "--", allowListPath];
  const log = git === null ? undefined : Bun.spawnSync([git, ...command], { cwd: import.meta.dir });
  if (log === undefined || log.exitCode !== 0) return []; // a tarball has no history
  const now = loadAllowList();
  const ever = log.stdout.toString().matchAll(/^\+(\d{4}_\w+)/gm);
  return [...new Set([...ever].map((match) => match[1] ?? ""))].filter((name) => !now.has(name));
}

/**
 * Some entries call Kafka's own command line tools and Java clients; they look for a Kafka
 * installation in KAFKA_PATH.
 */
function kafkaInstallation(tests: string): string {
  const home = cached(`librdkafka-kafka-path-${kafkaVersion}`, (scratch) => {
    const scripts = {
      "kafka-run-class.sh": "",
      "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand ",
      "kafka-acls.sh": "org.apache.kafka.tools.AclCommand ",
    };
    mkdirSync(join(scratch, "bin"));
    symlinkSync(kafkaLibs(), join(scratch, "libs"));
    for (const [name, mainClass] of Object.entries(scripts)) {
      const quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error";
      const command = `java -Xmx256M ${quiet} -cp "$CLASSPATH:$here/../libs/*" ${mainClass}"$@"`;
      const here = 'here=$(cd "$(dirname "$0")" && pwd)';
      writeFileSync(join(scratch, "bin", name), `#!/bin/sh\n${here}\nexec ${command}\n`, {
        mode: 0o755,
      });
    }
    return scratch;
  });
  needJava();
  needTool("javac", "openjdk-25-jdk-headless");
  if (!existsSync(join(tests, "java", "IncrementalRebalanceCli.class"))) {
    run(["make", "-C", join(tests, "java"), `KAFKA_PATH=${home}`], tests);
  }
  return home;
}

export interface RunOptions {
  /** -Q: parts of entries that librdkafka marks as slow are left out. */
  readonly quick: boolean;
  /** The directory for the runner's output, one file per mode. */
  readonly logFolder: string;
}

/** Runs the entries, one server for each mode among them. */
export async function runEntries(
  entries: readonly Entry[],
  options: RunOptions,
): Promise<Outcome[]> {
  const outcomes: Outcome[] = [];
  mkdirSync(options.logFolder, { recursive: true });
  for (const mode of modes) {
    const chosen = entries.filter((entry) => entry.mode === mode);
    if (chosen.length > 0) outcomes.push(...(await runMode(mode, chosen, options)));
  }
  return outcomes;
}

async function runMode(
  mode: Mode,
  entries: readonly Entry[],
  options: RunOptions,
): Promise<Outcome[]> {
  if (mode === "sasl") return runSasl(entries, options);
  const server = await Server.start({
    ...(mode.startsWith("acls") && {
      authorization: { superUser: "User:admin", allowsUnprotected: true },
    }),
    kafka: {
      "auto.create.topics.enable": mode !== "noautocreate",
      // Several entries need more than one partition in an auto-created topic, and three of the
      // rebalance entries rely on Kafka's default delay.
      "num.partitions": 4,
      "group.initial.rebalance.delay.ms": 3000,
      // A retention check during 0052 would delete its records, which have timestamps from 1970.
      "log.retention.check.interval.ms": 86_400_000,
      ...(mode === "share" && { "group.share.min.record.lock.duration.ms": 1000 }),
    },
  });
  const log = openSync(join(options.logFolder, `librdkafka-${mode}.log`), "w");
  try {
    const first = await runRunner(server.address, mode, entries, options.quick, log);
    // Some tests depend on timing, and a runner crash loses all results. Retry each failed test
    // number separately.
    const failed = first.filter(
      (outcome) => outcome.state !== "PASSED" && outcome.state !== "SKIPPED",
    );
    const second = new Map<Entry, Outcome>();
    for (const number of new Set(failed.map(({ entry }) => numberOf(entry)))) {
      const retries = failed
        .map(({ entry }) => entry)
        .filter((entry) => numberOf(entry) === number);
      const outcomes = await runRunner(server.address, mode, retries, options.quick, log);
      for (const outcome of outcomes) second.set(outcome.entry, { ...outcome, attempts: 2 });
    }
    return first.map((outcome) => second.get(outcome.entry) ?? outcome);
  } finally {
    closeSync(log);
    await server.dispose();
  }
}

/** 0142 needs three brokers. The runner cannot exclude subtests, so each is selected in turn. */
async function runSasl(entries: readonly Entry[], options: RunOptions): Promise<Outcome[]> {
  const cluster = await Cluster.start(3, {
    node: { ...saslSettings, "kafka.connections_max_reauth_ms": 10_000 },
  });
  const logPath = join(options.logFolder, "librdkafka-sasl.log");
  const log = openSync(logPath, "w");
  try {
    const outcomes: Outcome[] = [];
    for (const entry of entries) {
      let state: State = "PASSED";
      let seconds = 0;
      for (const subtest of saslSubtests[numberOf(entry)] ?? [""]) {
        const [outcome] = await runRunner(
          cluster.server(1).address,
          "sasl",
          [entry],
          false,
          log,
          subtest,
        );
        if (outcome?.state !== "PASSED") state = "FAILED";
        else if (!readFileSync(logPath, "utf8").includes(`[ ${subtest}`)) state = "MISSING";
        seconds += outcome?.seconds ?? 0;
      }
      outcomes.push({ entry, state, seconds, attempts: 1 });
    }
    return outcomes;
  } finally {
    closeSync(log);
    await cluster.dispose();
  }
}

function numberOf(entry: Entry): string {
  return entry.name.slice(0, 4);
}

async function runRunner(
  address: string,
  mode: Mode,
  entries: readonly Entry[],
  quick: boolean,
  log: number,
  subtest?: string,
): Promise<Outcome[]> {
  const { librdkafka, libraryPath } = librdkafkaTests();
  const tests = join(librdkafka, "tests");
  const folder = scratchDir("librdkafka");
  try {
    const config = join(folder, "test.conf");
    writeFileSync(
      config,
      `bootstrap.servers=${address}\ntest.timeout.multiplier=2\n${mode === "sasl" ? saslConfig : ""}`,
    );
    const report = join(folder, "report.json");
    const seconds = entries.reduce((sum, entry) => sum + entry.seconds, 0);
    const flags = [
      // The share consumer tests mostly wait, for 40 minutes in all.
      mode === "share" ? `-p${entries.length}` : "-p1",
      "-L", // skip local tests that share a number with a broker test
      ...(mode === "sockem" ? [] : ["-E"]),
      ...(mode === "noautocreate" ? ["-s", "noautocreate"] : []),
      ...(quick ? ["-Q"] : []),
    ];
    const child = Bun.spawn(["./test-runner", ...flags], {
      cwd: tests,
      stdin: "ignore",
      stdout: log,
      stderr: log,
      timeout: Math.ceil(Math.max(runnerSecondsMin, seconds * timeoutFactor)) * 1000,
      killSignal: "SIGKILL",
      env: {
        ...process.env,
        LD_LIBRARY_PATH: libraryPath,
        TEST_KAFKA_VERSION: kafkaVersion,
        TEST_REPORT: report,
        RDKAFKA_TEST_CONF: config,
        TESTS: [...new Set(entries.map(numberOf))].join(" "),
        KAFKA_PATH: kafkaInstallation(tests),
        BROKERS: address,
        ...(subtest !== undefined && { SUBTESTS: subtest }),
        ...(mode.endsWith("kip848") && { TEST_CONSUMER_GROUP_PROTOCOL: "consumer" }),
      },
    });
    await child.exited;
    return readReport(existsSync(report) ? readFileSync(report, "utf8") : "", entries);
  } finally {
    removeScratchDir(folder);
  }
}

/** Uses a regex because the runner does not escape quotes, so the report may not be valid JSON. */
export function readReport(text: string, entries: readonly Entry[]): Outcome[] {
  const found = new Map<string, { state: State; seconds: number }>();
  const each = /"name": "(\w+)", "state": "(\w+)",.*?"duration": ([\d.]+)/g;
  for (const [, name = "", state, seconds] of text.matchAll(each)) {
    const known = state === "PASSED" || state === "SKIPPED" ? state : "FAILED";
    found.set(name, { state: known, seconds: Number(seconds) });
  }
  return entries.map((entry) => ({
    entry,
    attempts: 1,
    ...(found.get(entry.name.replace(/_kip848$/, "")) ?? { state: "MISSING", seconds: 0 }),
  }));
}
