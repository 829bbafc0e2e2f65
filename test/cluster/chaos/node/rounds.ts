// The loop shared by the single-node scenarios: apply load, inject a fault, restart, and verify.

import {
  code,
  createTopic,
  earliest,
  fetchPartition,
  latest,
  listOffset,
} from "../../../harness/kafka/apis.ts";
import { readBatches, readRecords, type StoredRecord } from "../../../harness/kafka/batch.ts";
import { Connection } from "../../../harness/kafka/connection.ts";
import { findCoordinator, offsetFetch } from "../../../harness/kafka/groups.ts";
import { Server, type ServerOptions } from "../../../harness/servers/server.ts";
import { until } from "../../../harness/until.ts";
import {
  CommitHistory,
  PartitionHistory,
  Verdict,
  type Violations,
  type PartitionContents,
} from "../../../harness/history.ts";
import { Load, Workload, type Group, type Topic } from "./load.ts";
import { Random } from "../payload.ts";

/** Provides a data directory and injects one kind of fault. */
export interface FaultInjector {
  readonly dataDir: string;
  /** Injects the fault under load. Afterward the server is either running or restartable. */
  inject(server: Server, load: Load, random: Random): Promise<void>;
  /** Injects the fault while the server is starting. */
  injectAtStartup(server: Server, random: Random): Promise<void>;
  /** Clears a fault that outlasts a restart. Resolves once writes are accepted again. */
  heal?(server: Server): Promise<void>;
  /** Whether the data directory must be replaced before the next round. */
  isExhausted(): boolean;
  dispose(): void;
}

export interface RoundOptions {
  readonly name: string;
  readonly rounds: number;
  readonly seed: number;
  readonly injector: (round: number) => FaultInjector;
  readonly server?: ServerOptions;
  readonly topicConfigs?: Readonly<Record<string, string>>;
}

export interface Summary extends Violations {
  readonly name: string;
  readonly seed: number;
  readonly rounds: number;
  readonly acked: number;
  readonly ackedMiB: number;
  readonly commitsAcked: number;
  /** Records that were in flight at a fault, summed over all rounds. */
  readonly unknown: number;
  readonly recordsChecked: number;
  readonly startupFaults: number;
  readonly restartMsMedian: number;
  readonly restartMsMax: number;
  readonly messages: readonly string[];
}

const topicShapes = [
  { name: "plain", partitions: 6, idempotent: false },
  { name: "wide", partitions: 24, idempotent: false },
  { name: "once", partitions: 4, idempotent: true },
] as const;
const groupShapes = [
  { name: "members", joins: true },
  { name: "auditors", joins: false },
] as const;

/** The range of acknowledged bytes before a fault, up to more than one segment. */
const loadBytesMin = 64 * 1024;
const loadBytesMax = 24 * 1024 * 1024;
const startupFaultPercent = 20;
const loadMsMax = 120_000;

function newWorkload(seed: number, verdict: Verdict): Workload {
  const topics = topicShapes.map(
    (shape): Topic => ({
      name: shape.name,
      idempotent: shape.idempotent,
      partitions: Array.from(
        { length: shape.partitions },
        (_, partition) => new PartitionHistory({ seed, topic: shape.name, partition }, verdict),
      ),
    }),
  );
  const groups = groupShapes.map(
    (shape): Group => ({
      ...shape,
      commits: new Map(
        topics.map((topic) => [
          topic.name,
          topic.partitions.map(
            (_, index) => new CommitHistory(`${shape.name} ${topic.name}/${index}`, verdict),
          ),
        ]),
      ),
    }),
  );
  return new Workload(topics, groups, verdict);
}

/** Waits until every partition and group coordinator is available. */
async function whenServing(connection: Connection, workload: Workload): Promise<void> {
  for (const { source } of workload.partitions) {
    await until(`${source.topic}/${source.partition} is available`, async () => {
      const end = await listOffset(connection, source.topic, source.partition, latest);
      return end.error === code.none;
    });
  }
  for (const { name } of workload.groups) {
    await until(`${name} has a coordinator`, async () => {
      if ((await findCoordinator(connection, name)) !== code.none) return false;
      return (await offsetFetch(connection, name, "plain", [0])).error === code.none;
    });
  }
}

async function readPartition(
  connection: Connection,
  partition: PartitionHistory,
  verdict: Verdict,
): Promise<PartitionContents> {
  const { topic, partition: index } = partition.source;
  const logStart = (await listOffset(connection, topic, index, earliest)).offset;
  const records: StoredRecord[] = [];
  for (let position = logStart; ;) {
    const found = await fetchPartition(connection, topic, index, position);
    const batches = readBatches(found.bytes);
    const last = batches.at(-1);
    if (found.error !== code.none || last === undefined) {
      if (found.error !== code.none) {
        verdict.addViolation(
          "wrong",
          `${topic}/${index}@${position}: Fetch returned error ${found.error}`,
        );
      }
      return { logStart, highWatermark: found.highWatermark, records };
    }
    for (const batch of batches) {
      // A trim may end inside a batch, which is then served whole.
      const visible = (record: StoredRecord): boolean => record.offset >= logStart;
      if (batch.isCrcValid) records.push(...readRecords(batch).filter(visible));
      else
        verdict.addViolation("wrong", `${topic}/${index} batch at ${batch.baseOffset}: checksum`);
    }
    position = last.lastOffset + 1;
  }
}

/** Verifies all records and committed offsets. Returns the number of records read. */
async function verify(address: string, workload: Workload): Promise<number> {
  const connection = await Connection.open(address);
  let checked = 0;
  try {
    await whenServing(connection, workload);
    for (const topic of workload.topics) {
      for (const partition of topic.partitions) {
        const contents = await readPartition(connection, partition, workload.verdict);
        partition.check(contents);
        if (!topic.idempotent) partition.abandonPending();
        checked += contents.records.length;
      }
    }
    for (const group of workload.groups) {
      for (const [topic, histories] of group.commits) {
        const indexes = histories.map((_, index) => index);
        const { error, commits } = await offsetFetch(connection, group.name, topic, indexes);
        if (error !== code.none) throw new Error(`OffsetFetch ${group.name}: error ${error}`);
        for (const [index, history] of histories.entries()) {
          const commit = commits.find((each) => each.partition === index);
          history.check(commit?.offset ?? -1, commit?.metadata ?? null);
        }
      }
    }
  } finally {
    connection.close();
  }
  return checked;
}

async function createTopics(
  address: string,
  workload: Workload,
  configs: Readonly<Record<string, string>>,
): Promise<void> {
  const connection = await Connection.open(address);
  try {
    for (const topic of workload.topics) {
      const creation = await createTopic(connection, topic.name, {
        partitions: topic.partitions.length,
        configs,
      });
      if (creation.error !== code.none)
        throw new Error(`CreateTopics: ${creation.error} ${creation.message}`);
    }
    await whenServing(connection, workload);
  } finally {
    connection.close();
  }
}

/** A server with its fault injector and client history. */
interface Setup {
  readonly injector: FaultInjector;
  readonly server: Server;
  readonly workload: Workload;
}

async function createSetup(options: RoundOptions, round: number, verdict: Verdict): Promise<Setup> {
  const injector = options.injector(round);
  const server = await Server.create({ ...options.server, dataDir: injector.dataDir });
  const workload = newWorkload(options.seed + round, verdict);
  try {
    await server.start();
    await createTopics(server.address, workload, options.topicConfigs ?? {});
  } catch (error) {
    await server.dispose();
    injector.dispose();
    throw error;
  }
  return { injector, server, workload };
}

async function disposeSetup(setup: Setup): Promise<void> {
  await setup.server.dispose();
  setup.injector.dispose();
}

class Tally {
  readonly restartMs: number[] = [];
  acked = 0;
  ackedBytes = 0;
  commitsAcked = 0;
  unknown = 0;
  checked = 0;
  startupFaults = 0;
}

async function runRound(setup: Setup, random: Random, tally: Tally): Promise<void> {
  const { injector, server, workload } = setup;
  const target = loadBytesMin + random.below(random.chance(50) ? loadBytesMax : loadBytesMax / 20);
  const load = await Load.start(server.address, workload, random);
  await until(
    "enough records are acknowledged",
    () => {
      if (!server.running) throw new Error(`the server exited under load\n${server.logTail()}`);
      load.check();
      // Wait for a commit too, or the round would verify no group.
      return load.ackedBytes >= target && commitsOf(workload) > 0;
    },
    loadMsMax,
  );
  await injector.inject(server, load, random);
  await load.waitForExit();
  tally.acked += load.ackedRecords;
  tally.ackedBytes += load.ackedBytes;
  tally.unknown += workload.partitions.reduce((sum, each) => sum + each.unknown, 0);
  if (!server.running && random.chance(startupFaultPercent)) {
    tally.startupFaults += 1;
    await server.launch();
    await injector.injectAtStartup(server, random);
  }
  if (!server.running) {
    const start = performance.now();
    await server.start();
    tally.restartMs.push(performance.now() - start);
  }
  tally.checked += await verify(server.address, workload);
  await injector.heal?.(server);
}

function commitsOf(workload: Workload): number {
  const histories = workload.groups.flatMap((group) => [...group.commits.values()].flat());
  return histories.reduce((sum, each) => sum + each.acked, 0);
}

/** Runs the rounds; a line of progress for each goes to stderr. */
export async function runRounds(options: RoundOptions): Promise<Summary> {
  const verdict = new Verdict();
  const random = new Random(options.seed);
  const tally = new Tally();
  let setup = await createSetup(options, 0, verdict);
  try {
    for (let round = 1; round <= options.rounds; round += 1) {
      const ackedBefore = tally.acked;
      await runRound(setup, random, tally);
      console.error(
        `${options.name} ${round}/${options.rounds}: ${tally.acked - ackedBefore} acknowledged, ` +
          `restart ${tally.restartMs.at(-1)?.toFixed(0) ?? "-"} ms, ${verdict.clean ? "clean" : "VIOLATIONS"}`,
      );
      if (setup.injector.isExhausted() && round < options.rounds) {
        tally.commitsAcked += commitsOf(setup.workload);
        await setup.server.stop();
        await disposeSetup(setup);
        setup = await createSetup(options, round, verdict);
      }
    }
    await setup.server.stop();
  } finally {
    await disposeSetup(setup);
  }
  tally.commitsAcked += commitsOf(setup.workload);
  const sorted = tally.restartMs.toSorted((left, right) => left - right);
  return {
    name: options.name,
    seed: options.seed,
    rounds: options.rounds,
    acked: tally.acked,
    ackedMiB: Math.round(tally.ackedBytes / 2 ** 20),
    commitsAcked: tally.commitsAcked,
    unknown: tally.unknown,
    recordsChecked: tally.checked,
    startupFaults: tally.startupFaults,
    restartMsMedian: Math.round(sorted[Math.floor(sorted.length / 2)] ?? 0),
    restartMsMax: Math.round(sorted.at(-1) ?? 0),
    ...verdict.violations,
    messages: verdict.messages,
  };
}

/** Whether the run found no violation. */
export function isClean(summary: Summary): boolean {
  const { lost, wrong, gaps, duplicated, reordered, committedLost, rejected } = summary;
  return lost + wrong + gaps + duplicated + reordered + committedLost + rejected === 0;
}
