// Generates command sequences, runs each against Apache Kafka and Pyralog, and shrinks the ones that
// show a difference. Sequences use their own topics and groups, so many share one pair of servers.

import * as fc from "fast-check";
import { freePorts } from "../../harness/process/child.ts";
import { broker } from "../../harness/servers/apache_kafka.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server, type ServerOptions } from "../../harness/servers/server.ts";
import { type Difference, diff, normalize } from "./compare.ts";
import { createAlice } from "./families/access.ts";
import { resetBroker } from "./families/configs.ts";
import type { Command, Family } from "./family.ts";
import { type IntendedDifference, intendedDifferences } from "./intended_differences.ts";
import { describeOffer, type Offer } from "./kafka_offer.ts";
import { poll, Session, type Target } from "./session.ts";

const dayMs = 86_400_000;

/** An internal Kafka config. Kafka describes it only because this test sets it. */
const assignorOffload = "consumer.assignor.offload.enable";

/** Turns off what happens by the clock, which the servers cannot do at the same moment. */
const serverOptions: ServerOptions = {
  authorization: { superUser: "User:ANONYMOUS", allowsUnprotected: false },
  kafka: {
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.assignment.interval.ms": 0,
    "group.consumer.session.timeout.ms": dayMs,
    "group.consumer.max.session.timeout.ms": dayMs,
    // Which partitions Kafka's uniform assignor moves depends on hash order.
    "group.consumer.assignors": "range,uniform",
    "group.share.record.lock.duration.ms": 3_600_000,
    "group.share.max.record.lock.duration.ms": 3_600_000,
    "group.share.session.timeout.ms": dayMs,
    "group.share.max.session.timeout.ms": dayMs,
    "group.share.assignment.interval.ms": 0,
    "log.retention.check.interval.ms": dayMs,
    "log.retention.ms": -1,
    // Kafka rolls segments by record timestamps, and one Fetch reads from one segment only.
    "log.roll.ms": 100_000 * dayMs,
    "offsets.topic.replication.factor": 1,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    // These two make a Kafka partition cheap to create and to delete.
    "log.index.size.max.bytes": 65_536,
    "log.segment.delete.delay.ms": 1000,
  },
  broker: {
    "broker.session.timeout.ms": dayMs,
    "controller.quorum.append.linger.ms": 0,
    "log.cleaner.enable": false,
    [`group.${assignorOffload}`]: false,
  },
};

export interface Options {
  readonly families: readonly Family[];
  readonly sequences: number;
  /** Sequence `i` is generated from `seed + i`. */
  readonly seed: number;
  /** Sequences to run in addition. */
  readonly extraJobs?: readonly Job[];
  /** Time allowed for shrinking each distinct failure. */
  readonly shrinkSeconds: number;
  /** The address of a running Kafka with `serverOptions`. By default, one is started, which the access family needs. */
  readonly kafkaAddress?: string | undefined;
}

export interface Report {
  /** Compared responses by API. */
  readonly responses: Map<string, number>;
  /** How often each intended difference occurred. */
  readonly intended: Map<IntendedDifference, number>;
  /** One description for each distinct failure. */
  readonly failures: string[];
  failedSequences: number;
  kafkaOffer?: Offer;
}

interface Failure {
  /** Equal for failures that probably have the same cause. */
  readonly signature: string;
  readonly detail: string;
  readonly commands: readonly Command[];
}

interface Job {
  readonly family: Family;
  readonly seed: number;
}

type Targets = readonly [kafka: Target, pyralog: Target];

const concurrency = 24;

function emptyReport(): Report {
  return { responses: new Map(), intended: new Map(), failures: [], failedSequences: 0 };
}

function increment<K>(counts: Map<K, number>, key: K): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}

function describe({ api, version, path, kafka, pyralog }: Difference): string {
  const show = (value: unknown) => JSON.stringify(value)?.slice(0, 200) ?? "missing";
  return `${api} v${version} ${path}: Kafka ${show(kafka)}, Pyralog ${show(pyralog)}`;
}

function signatureOf({ api, path, kafka, pyralog }: Difference): string {
  const field = path.slice(path.lastIndexOf("/")).replace(/\d+/g, "");
  return JSON.stringify(field === "/errorCode" ? [api, kafka, pyralog] : [api, field]);
}

/** Compares the exchanges of one command. Returns the unlisted differences of the first that has any. */
function compareExchanges(
  kafka: Session,
  pyralog: Session,
  commands: readonly Command[],
  report: Report,
): Difference[] | "diverged" {
  const command = String(commands.at(-1));
  const history = commands.join("\n");
  const expected = kafka.exchanges.splice(0);
  const actual = pyralog.exchanges.splice(0);
  for (const [i, exchange] of (expected.length < actual.length ? actual : expected).entries()) {
    increment(report.responses, exchange.api);
    const fields = diff(
      normalize(kafka, expected[i]?.response),
      normalize(pyralog, actual[i]?.response),
    ).filter(({ path }) => !path.endsWith(assignorOffload));
    const unlisted: Difference[] = [];
    let hasDiverged = false;
    for (const field of fields) {
      const difference = { ...exchange, ...field, command, history };
      const intended = intendedDifferences.find(({ matches }) => matches(difference));
      if (intended === undefined) unlisted.push(difference);
      else increment(report.intended, intended);
      hasDiverged ||= intended?.endsSequence === true;
    }
    if (unlisted.length > 0) return unlisted;
    if (hasDiverged) return "diverged";
  }
  return [];
}

async function runSequence(
  targets: Targets,
  family: Family,
  sequence: readonly Command[],
  report: Report,
): Promise<Failure | null> {
  const prefix = crypto.randomUUID().slice(-12);
  const startMs = Date.now();
  const kafka = new Session(targets[0], prefix, startMs);
  const pyralog = new Session(targets[1], prefix, startMs);
  const onBoth = async (run: Command["run"]): Promise<void> => {
    for (const result of await Promise.allSettled([run(kafka), run(pyralog)]))
      if (result.status === "rejected") throw result.reason;
  };
  const commands: Command[] = [];
  try {
    try {
      for (const command of sequence) {
        commands.push(command);
        await onBoth((session) => command.run(session));
        const found = compareExchanges(kafka, pyralog, commands, report);
        if (found === "diverged") break;
        if (found[0] === undefined) continue;
        return {
          signature: signatureOf(found[0]),
          detail: found.slice(0, 5).map(describe).join("\n"),
          commands,
        };
      }
      return null;
    } finally {
      await onBoth((session) => family.cleanUp(session));
    }
  } catch (error) {
    return { signature: String(error), detail: String(error), commands };
  } finally {
    kafka.close();
    pyralog.close();
  }
}

/** Generates the sequence of a job and, if `passes` returns false, shrinks it for a limited time. */
async function check(
  { family, seed }: Job,
  shrinkSeconds: number,
  passes: (sequence: Command[]) => Promise<boolean>,
): Promise<void> {
  const commands = fc.array(family.commands, { minLength: 1, maxLength: 40, size: "max" });
  const endMs = performance.now() + 1000 * shrinkSeconds;
  const endOnFailure = shrinkSeconds === 0;
  const property = fc.property(commands, family.setup, (rest, setup) => {
    fc.pre(endOnFailure || performance.now() < endMs);
    return passes([setup, ...rest]);
  });
  const options = { seed: Bun.hash.crc32(String(seed)) | 0, numRuns: 1, endOnFailure };
  // `passes` has recorded the failure that rejects this promise.
  await Promise.allSettled([fc.assert(property, { ...options, plugins: [fc.unbiased()] })]);
}

async function runJobs<J extends Job>(
  jobs: readonly J[],
  run: (job: J) => Promise<void>,
): Promise<void> {
  const shared = jobs.filter(({ family }) => family.isExclusive !== true).values();
  const worker = async (): Promise<void> => {
    for (const job of shared) await run(job);
  };
  await Promise.all(Array.from({ length: concurrency }, worker));
  for (const job of jobs) if (job.family.isExclusive === true) await run(job);
}

/** Waits for what a server initializes on first use: the coordinators and producer IDs. */
async function warmUp(target: Target): Promise<void> {
  const session = new Session(target);
  await resetBroker(session);
  await createAlice(session);
  for (const groupId of ["a", "b"]) {
    await poll(`the coordinators of ${target.name}`, async () => {
      await session.query("FindCoordinator", 3, { key: groupId });
      const offsets = await session.query("OffsetFetch", 7, { groupId });
      await session.query("FindCoordinator", 3, { key: groupId, keyType: 1 });
      const producer = await session.query("InitProducerId", 4, {
        transactionalId: groupId,
        transactionTimeoutMs: 1000,
      });
      return offsets.errorCode === 0 && producer.errorCode === 0;
    });
  }
  session.close();
}

async function compareServers(targets: Targets, options: Options): Promise<Report> {
  await Promise.all(targets.map(warmUp));
  const rotation = options.families.flatMap((family) => Array<Family>(family.weight).fill(family));
  const jobs = Array.from({ length: options.sequences }).flatMap((_, i) => {
    const family = rotation[i % rotation.length];
    return family === undefined ? [] : [{ family, seed: options.seed + i }];
  });
  jobs.push(...(options.extraJobs ?? []));
  const report = emptyReport();
  const kafka = new Session(targets[0]);
  report.kafkaOffer = await describeOffer(kafka).finally(() => kafka.close());
  const shortest = new Map<string, Job & { readonly failure: Failure }>();
  await runJobs(jobs, (job) =>
    check(job, 0, async (sequence) => {
      const failure = await runSequence(targets, job.family, sequence, report);
      if (failure === null) return true;
      report.failedSequences += 1;
      const length = shortest.get(failure.signature)?.failure.commands.length ?? Infinity;
      if (failure.commands.length < length) shortest.set(failure.signature, { ...job, failure });
      return false;
    }),
  );
  await runJobs([...shortest.values()], async (job) => {
    let { failure } = job;
    if (options.shrinkSeconds > 0) {
      await check(job, options.shrinkSeconds, async (sequence) => {
        const smaller = await runSequence(targets, job.family, sequence, emptyReport());
        if (smaller?.signature !== failure.signature) return true;
        failure = smaller;
        return false;
      });
    }
    const replay = `bun run differential --family ${job.family.name} --seed ${job.seed} --sequences 1`;
    report.failures.push([failure.detail, ...failure.commands, replay].join("\n    "));
  });
  return report;
}

/** Starts the servers, runs the sequences and stops the servers. A Pyralog crash is a failure. */
export async function runDifferential(options: Options): Promise<Report> {
  const [kafkaPort = 0, pyralogPort = 0] = freePorts(2);
  const pyralog = await Server.start({ ...serverOptions, saslPort: pyralogPort }, node);
  let kafka: Server | undefined;
  try {
    const address =
      options.kafkaAddress ??
      (kafka = await Server.start({ ...serverOptions, saslPort: kafkaPort }, broker)).address;
    const report = await compareServers(
      [
        { name: "kafka", address, saslAddress: `127.0.0.1:${kafkaPort}` },
        { name: "pyralog", address: pyralog.address, saslAddress: `127.0.0.1:${pyralogPort}` },
      ],
      options,
    );
    if (!pyralog.running) report.failures.push(`Pyralog crashed:\n${pyralog.logTail()}`);
    return report;
  } finally {
    await Promise.all([pyralog.dispose(), kafka?.dispose()]);
  }
}
