// Measures acknowledged records per second from native producers, and the server's CPU per GB.

import { removeScratchDir, scratchDir, waitUntil } from "../../test/harness/process/child.ts";
import { fioSide, floorSide, limitReports } from "../harness/limits.ts";
import { GroupMember, type ProduceLoad, produceInParallel } from "../load/rdkafka.ts";
import { recreateStream } from "../load/nats_client.ts";
import type { Options } from "../harness/options.ts";
import { natsFill } from "../systems/nats.ts";
import { publish, sideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { type Shape, shapeFields, shapeOf } from "../harness/workloads.ts";
import { UsageError } from "../harness/usage_error.ts";

const consumersDeadlineMs = 60_000;

/** A consumer group that joins before the load starts and stops after reading all of it. */
class Group {
  readonly #members: readonly GroupMember[];
  readonly #folder: string;

  constructor(address: string, topic: string, count: number) {
    this.#folder = scratchDir("group");
    this.#members = Array.from(
      { length: count },
      () => new GroupMember(address, topic, topic, this.#folder),
    );
  }

  async finish(records: number): Promise<void> {
    const consumed = () =>
      this.#members.reduce((sum, member) => sum + member.consumed().records, 0);
    try {
      if (this.#members.length === 0) return;
      await waitUntil("the group has consumed all records", undefined, consumersDeadlineMs, () =>
        consumed() >= records ? true : undefined,
      );
    } finally {
      await Promise.all(this.#members.map((member) => member.stop()));
      removeScratchDir(this.#folder);
    }
  }
}

export function loadOf(shape: Shape, idempotent: boolean): Omit<ProduceLoad, "address" | "topic"> {
  const { sizeBytes, count, lingerMs, batchRecords, batchBytes, rate } = shape;
  return {
    ...{ sizeBytes, count, lingerMs, batchRecords, idempotent },
    ...(batchBytes === undefined ? {} : { batchBytes }),
    ...(rate === undefined ? {} : { rate }),
  };
}

export function produceSide({ name, system }: Server, shape: Shape, idempotent = false): Side {
  const { address } = system;
  let topic: string | undefined;
  return {
    name,
    fillsBytes: shape.count * shape.sizeBytes * (system.replicationFactor ?? 1),
    async prepare(round) {
      const next = `produce-${round}`;
      await replaceTopic(system, next, shape.partitions, topic);
      topic = next;
    },
    async measure(round): Promise<Figures> {
      const start = system.cpuSeconds();
      const load = { ...loadOf(shape, idempotent), address, topic: `produce-${round}` };
      const group = new Group(address, load.topic, shape.consumers);
      const result = await produceInParallel(load, shape.producers);
      await group.finish(result.records);
      return {
        records_per_s: result.records / result.seconds,
        mb_per_s: result.bytes / 1e6 / result.seconds,
        cpu_s_per_gb: (system.cpuSeconds() - start) / (result.bytes / 1e9),
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

/** Publishes asynchronously to one stream with the NATS CLI. */
function natsSide({ name, system }: Server, { sizeBytes, count }: Shape): Side {
  const topic = "produce";
  return {
    name,
    fillsBytes: count * sizeBytes * (system.replicationFactor ?? 1),
    prepare: () => recreateStream(system.address, topic, system.replicationFactor),
    async measure(): Promise<Figures> {
      const [start, startMs] = [system.cpuSeconds(), performance.now()];
      await natsFill(system.address, topic, sizeBytes, count);
      const [seconds, bytes] = [(performance.now() - startMs) / 1000, sizeBytes * count];
      return {
        records_per_s: count / seconds,
        mb_per_s: bytes / 1e6 / seconds,
        cpu_s_per_gb: (system.cpuSeconds() - start) / (bytes / 1e9),
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

/** Until the JIT has seen about this many records, a run costs two to three times the CPU. */
const warmRecords = 3_000_000;
const warmRunsMax = 4;

/** Performs unmeasured runs. */
export async function warmUp(sides: readonly Side[], count: number, quick: boolean): Promise<void> {
  const runs = quick ? 1 : Math.min(warmRunsMax, Math.ceil(warmRecords / count));
  for (const side of sides) {
    for (let run = 0; run < runs; run += 1) {
      console.error(`warming up ${side.name} ...`);
      await side.prepare(-1 - run);
      await side.measure(-1 - run);
    }
  }
}

export async function benchProduce(options: Options, command: string): Promise<void> {
  const shape = shapeOf(options);
  if (shape.consumers > 0 && options.systems.includes("null")) {
    throw new UsageError(
      `${shape.name} has a consumer group, which null does not serve: --vs none`,
    );
  }
  await withServers(options, async (ours, others) => {
    const servers = [ours, ...others];
    const sides = servers.map((server) =>
      server.name === "nats"
        ? natsSide(server, shape)
        : produceSide(server, shape, options.idempotent),
    );
    for (const limit of options.limits) {
      if (limit === "fio") sides.push(fioSide(shape.sizeBytes));
      else sides.push(floorSide("receive", shape.count, shape.sizeBytes));
    }
    await warmUp(sides, shape.count, options.quick);
    const runs = await runRounds(sides, options);
    publish({
      options,
      folder: ours.system.folder,
      shape: shapeFields(shape, options),
      ours: sideReport(ours, runs),
      others: [...others.map((other) => sideReport(other, runs)), ...limitReports(options, runs)],
      compared: { records_per_s: "rate", cpu_s_per_gb: "cost" },
      command,
    });
  });
}

/** Measures the cost of syncing by comparing durability `fsync` with `os`. */
export function benchDurability(options: Options, command: string): Promise<void> {
  return benchProduce({ ...options, systems: ["os"], durability: "fsync" }, command);
}
