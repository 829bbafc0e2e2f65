// Power loss while a node reclaims disk space. A deleted filler topic leaves sparse segments, a
// permanent topic keeps them from being recycled, and a compacted topic keeps the cleaner busy.
// Each cut waits until the data directory shows a merge or a compaction in progress.

import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import {
  code,
  createTopic,
  deleteRecords,
  fetchPartition,
  produce,
} from "../../../harness/kafka/apis.ts";
import { encodeBatch, readBatches, readRecords } from "../../../harness/kafka/batch.ts";
import { Connection } from "../../../harness/kafka/connection.ts";
import { Server } from "../../../harness/servers/server.ts";
import { until } from "../../../harness/until.ts";
import { Random } from "../payload.ts";
import { type FileSystem, Volume } from "../volume.ts";
import type { IoMode } from "../../../../src/storage/storage.ts";
import { withIo } from "./io_mode.ts";

const mib = 1024 * 1024;
const keyCount = 500;
const waitMsMax = 120_000;
/** Two segments of filler, so that each round seals at least one. */
const fillerBatches = 64;
const filler = encodeBatch([{ key: null, value: Buffer.alloc(mib / 2), timestamp: Date.now() }]);
const compacted = {
  "cleanup.policy": "compact",
  "segment.ms": "100",
  "min.cleanable.dirty.ratio": "0.01",
  "delete.retention.ms": "1000",
};

/** A cut hits while a temporary file exists, or just after it is renamed. */
const targets = ["merge-copy", "chunk-write", "merge-commit", "chunk-commit"] as const;
type Target = (typeof targets)[number];

export interface ReclaimSummary {
  readonly seed: number;
  readonly cuts: Record<Target, number>;
  /** Records in the permanent topic, and records that compaction removed from the other. */
  permanentRecords: number;
  compactedAway: number;
}

interface Entry {
  readonly key: string;
  readonly value: string | null;
}

/** Everything sent to a one-partition topic, indexed by offset. */
class TopicModel {
  readonly name: string;
  readonly sent: Entry[] = [];
  acknowledged = 0;

  constructor(name: string) {
    this.name = name;
  }

  nextBatch(random: Random): Uint8Array {
    const entries = Array.from({ length: 1 + random.below(20) }, () => ({
      key: `key-${random.below(keyCount)}`,
      value: random.chance(20) ? null : `${random.word()} `.repeat(1 + random.below(40)),
    }));
    this.sent.push(...entries);
    return encodeBatch(
      entries.map(({ key, value }) => ({
        key: Buffer.from(key),
        value: value === null ? null : Buffer.from(value),
        timestamp: Date.now(),
      })),
    );
  }

  /** Throws unless the log replays to the model's table. Returns the number of missing records. */
  async verify(connection: Connection): Promise<number> {
    const { name, sent } = this;
    let end = 0;
    await until(`${name} is available`, async () => {
      const result = await fetchPartition(connection, name, 0, 0);
      end = result.highWatermark;
      return result.error === code.none;
    });
    if (end < this.acknowledged || end > sent.length) {
      throw new Error(`${name} ends at ${end}, outside [${this.acknowledged}, ${sent.length}]`);
    }
    sent.length = end;
    this.acknowledged = end;
    const stored = await this.#read(connection);
    if (!Bun.deepEquals(tableOf(stored), tableOf(sent))) {
      throw new Error(`${name} lost a key's latest value or resurrected a deleted key`);
    }
    return end - stored.length;
  }

  async #read(connection: Connection): Promise<Entry[]> {
    const stored: Entry[] = [];
    for (let next = 0; next < this.sent.length;) {
      const { error, bytes } = await fetchPartition(connection, this.name, 0, next);
      const batches = readBatches(bytes);
      if (batches.length === 0) throw new Error(`${this.name}@${next}: no data, error ${error}`);
      for (const batch of batches) {
        for (const { offset, key, value } of readRecords(batch)) {
          const entry = { key: textOf(key) ?? "", value: textOf(value) };
          if (offset < next || !batch.isCrcValid || !Bun.deepEquals(entry, this.sent[offset])) {
            throw new Error(`${this.name}@${offset} is not the record that was sent`);
          }
          stored.push(entry);
        }
        next = batch.lastOffset + 1;
      }
    }
    return stored;
  }
}

function textOf(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : Buffer.from(bytes).toString();
}

function tableOf(entries: readonly Entry[]): Map<string, string> {
  const table = new Map<string, string>();
  for (const { key, value } of entries) {
    if (value === null) table.delete(key);
    else table.set(key, value);
  }
  return table;
}

/** Writes until `power` is aborted. A later acknowledgment does not count (see `cutPower`). */
async function write(
  connection: Connection,
  models: readonly TopicModel[],
  random: Random,
  power: AbortSignal,
): Promise<void> {
  const send = async (topic: string, batch: Uint8Array): Promise<void> => {
    const { error } = await produce(connection, topic, 0, batch);
    power.throwIfAborted();
    if (error !== code.none) throw new Error(`Produce to ${topic}: error ${error}`);
  };
  try {
    for (let turn = 1; ; turn += 1) {
      for (const model of models) {
        await send(model.name, model.nextBatch(random));
        model.acknowledged = model.sent.length;
      }
      // Pause the filler regularly, so that it cannot outrun the rate-limited merge.
      if (turn % (3 * fillerBatches) <= fillerBatches) await send("filler", filler);
      else await Bun.sleep(30);
      if (turn % 16 === 0) await deleteRecords(connection, "filler", 0, -1);
    }
  } catch (error) {
    if (!power.aborted) throw error;
  }
}

async function waitFor(target: Target, dataDir: string, random: Random): Promise<void> {
  const chunks = join(dataDir, "chunks");
  const isMerge = target.startsWith("merge");
  const isWriting = (): boolean =>
    isMerge
      ? existsSync(join(dataDir, "log", "merge.new"))
      : existsSync(chunks) && readdirSync(chunks).some((name) => name.endsWith(".tmp"));
  await until(`${target} begins`, isWriting, waitMsMax);
  if (!target.endsWith("commit")) return;
  await until(`${target} has its file`, () => !isWriting(), waitMsMax);
  // The checkpoint that commits a merge can take a second.
  await Bun.sleep(random.below(isMerge && random.chance(50) ? 1000 : 10));
}

/** Runs the rounds on one data directory. Throws at the first violation. */
export async function powercutReclaim(
  fs: FileSystem,
  io: IoMode,
  rounds: number,
  seed: number,
): Promise<ReclaimSummary> {
  const random = new Random(seed);
  const cuts = { "merge-copy": 0, "merge-commit": 0, "chunk-write": 0, "chunk-commit": 0 };
  const summary: ReclaimSummary = { seed, cuts, permanentRecords: 0, compactedAway: 0 };
  const permanent = new TopicModel("permanent");
  const table = new TopicModel("table");
  const volume = new Volume(fs, "1G");
  const server = await Server.create({
    dataDir: join(volume.path, "data"),
    ...withIo(io, { "storage.segment_max_size": 16 * mib, "storage.merge_rate": 2 * mib }),
    kafka: { "log.cleaner.backoff.ms": 100 },
  });
  try {
    await server.start();
    let connection = await Connection.open(server.address);
    await createTopic(connection, "filler", {});
    await createTopic(connection, permanent.name, { configs: { "retention.ms": "-1" } });
    await createTopic(connection, table.name, { configs: compacted });
    await table.verify(connection);
    for (let round = 0; round < rounds; round += 1) {
      const target = targets[round % targets.length] ?? targets[0];
      const power = new AbortController();
      const writing = write(connection, [permanent, table], random, power.signal);
      await Promise.race([writing, waitFor(target, server.dataDir, random)]);
      power.abort();
      volume.cutPower(random.chance(50) ? "everything" : "data-only");
      await server.kill9();
      await writing;
      connection.close();
      await volume.remount();
      await server.start();
      connection = await Connection.open(server.address);
      const lost = await permanent.verify(connection);
      if (lost > 0) throw new Error(`the permanent topic lost ${lost} records`);
      summary.compactedAway = await table.verify(connection);
      summary.permanentRecords = permanent.acknowledged;
      cuts[target] += 1;
      console.error(`reclaim ${round + 1}/${rounds}: ${target}, clean`);
    }
    connection.close();
    return summary;
  } catch (cause) {
    throw new Error(`seed ${seed} failed\n${server.logTail()}`, { cause });
  } finally {
    await server.dispose();
    volume.dispose();
  }
}

/**
 * Fills a disk, deletes the filler, and waits until half of the disk is free and writable again.
 * Returns the number of permanent records that were lost.
 */
export async function reclaimFullDisk(seed: number): Promise<number> {
  const random = new Random(seed);
  const permanent = new TopicModel("permanent");
  const volume = new Volume("ext4", "512M");
  const server = await Server.create({
    dataDir: join(volume.path, "data"),
    node: { "storage.segment_max_size": 16 * mib },
  });
  try {
    await server.start();
    const connection = await Connection.open(server.address);
    await createTopic(connection, "filler", {});
    await createTopic(connection, permanent.name, { configs: { "retention.ms": "-1" } });
    const isAccepted = async (topic: string, batch: Uint8Array): Promise<boolean> =>
      (await produce(connection, topic, 0, batch)).error === code.none;
    while (
      (await isAccepted("filler", filler)) &&
      (await isAccepted(permanent.name, permanent.nextBatch(random)))
    )
      permanent.acknowledged = permanent.sent.length;
    if (volume.usedFraction() < 0.75) throw new Error("Produce failed before the disk was full");
    await deleteRecords(connection, "filler", 0, -1);
    await until("half of the disk is free", () => volume.usedFraction() < 0.5, waitMsMax);
    await until("Produce succeeds", () => isAccepted("filler", filler), waitMsMax);
    const lost = await permanent.verify(connection);
    connection.close();
    return lost;
  } finally {
    await server.dispose();
    volume.dispose();
  }
}
