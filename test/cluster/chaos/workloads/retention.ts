// Retention in each strategy, with and without a bucket. Records have unordered, very old and future
// timestamps, and the retention configs change during faults. Every record that the model keeps must be
// readable, and the others must go in the end.

import { ok } from "node:assert/strict";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import * as api from "../../../harness/kafka/apis.ts";
import { encodeBatch, readBatches } from "../../../harness/kafka/batch.ts";
import { type Connection, ConnectionLost } from "../../../harness/kafka/connection.ts";
import type { Access } from "../cluster/access.ts";
import type { Member } from "../cluster/members.ts";
import { Random } from "../payload.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const recordsPerBatch = 100;
const requestTimeoutMs = 5000;
const deadlineMs = 120_000;
/** All batches have one size. A node may count a frame header and its padding on top. */
const batchBytes = batchOf(0, 0).length;
const framingBytesMax = 72;
/** The offset and the leader epoch come before this position of a batch. */
const immutableFrom = 16;

/** -1 means no limit. */
interface Retention {
  readonly ms: number;
  readonly bytes: number;
}
const unlimited: Retention = { ms: -1, bytes: -1 };

function batchOf(id: number, timestamp: number): Buffer {
  const record = { key: null, value: Buffer.from(`${id}`.padStart(100)), timestamp };
  return encodeBatch(Array.from({ length: recordsPerBatch }, () => record));
}

/** Which batches of a partition must be readable, from what its clients have seen. */
class Model {
  /** By base offset. The other batches are from failed requests, and may be deleted at any time. */
  readonly acknowledged = new Map<number, { readonly timestamp: number; readonly bytes: Buffer }>();
  /** Two while a change is in progress. */
  retentions = [unlimited];
  /** No retention that was in force has allowed deleting the batch at this offset. */
  keptFrom = 0;
  /** The end of the last acknowledged batch. */
  end = 0;

  /** Returns the highest log start offset that is allowed now. */
  expire(highWatermark: number): number {
    for (; this.keptFrom < this.end; this.keptFrom += recordsPerBatch) {
      const batch = this.acknowledged.get(this.keptFrom);
      if (batch === undefined) continue;
      const laterCount = (highWatermark - this.keptFrom) / recordsPerBatch - 1;
      const isExpired = ({ ms, bytes }: Retention): boolean =>
        (ms >= 0 && Date.now() - batch.timestamp >= ms) ||
        (bytes >= 0 && laterCount * (batchBytes + framingBytesMax) >= bytes);
      if (!this.retentions.some(isExpired)) return this.keptFrom;
    }
    // A batch can expire before its acknowledgment arrives.
    this.keptFrom = Math.max(
      this.keptFrom,
      this.retentions.some(({ ms }) => ms >= 0) ? highWatermark : 0,
    );
    return this.keptFrom;
  }
}

/** A topic with one partition. */
class Log {
  readonly name: string;
  readonly model = new Model();
  readonly #access: Access;
  readonly #random: Random;
  #leader: string | null = null;
  verifiedCount = 0;

  constructor({ access, seed }: Fixture, name: string) {
    this.name = name;
    this.#access = access;
    this.#random = new Random(seed, Bun.hash.crc32(name));
  }

  /** Repeats the request until the leader accepts it. */
  #atLeader<T extends Result>(what: string, send: Send<T>): Promise<T> {
    return retry(`${this.name}: ${what}`, async () => {
      const address = this.#leader ?? (await leaderOf(this.#access, this.name));
      const result = address === null ? null : await attempt(this.#access, address, send);
      this.#leader = result?.error === api.code.none ? address : null;
      return result;
    });
  }

  #nextTimestamp(): number {
    const now = Date.now();
    const percent = this.#random.below(100);
    // Seconds instead of milliseconds.
    if (percent < 15) return Math.floor(now / 1000);
    if (percent < 17) return now + this.#random.below(15_000);
    return percent < 50 ? now - this.#random.below(30_000) : now;
  }

  async write(): Promise<void> {
    const { model, name } = this;
    const timestamp = this.#nextTimestamp();
    const bytes = batchOf(model.acknowledged.size, timestamp);
    const { baseOffset } = await this.#atLeader("a write", (to) => api.produce(to, name, 0, bytes));
    ok(baseOffset >= model.end, `${name}: offset ${baseOffset} was assigned twice`);
    model.acknowledged.set(baseOffset, { timestamp, bytes });
    model.end = baseOffset + recordsPerBatch;
  }

  async configure(retention: Retention, nodes: readonly Member[]): Promise<void> {
    this.model.retentions.push(retention);
    const changes = Object.entries(retention).map(
      ([unit, value]) => [`retention.${unit}`, "set", `${value}`] as const,
    );
    const send = (to: Connection) => api.alterConfigs(to, api.topicResource, this.name, changes);
    // A request that is given up could still undo a later change.
    await retry(`${this.name}: a config change`, () =>
      attempt(this.#access, this.#random.pick(nodes).address, send, deadlineMs),
    );
    await this.checkStart();
    this.model.retentions = [retention];
  }

  /** Returns the log start offset, and the number of batches after it. */
  async checkStart(): Promise<{ start: number; count: number }> {
    const list = (time: number) =>
      this.#atLeader("ListOffsets", (to) => api.listOffset(to, this.name, 0, time));
    const { offset: start } = await list(api.earliest);
    const { offset: end } = await list(api.latest);
    const keptFrom = this.model.expire(end);
    const ageMs = Date.now() - (this.model.acknowledged.get(keptFrom)?.timestamp ?? 0);
    ok(
      start <= keptFrom,
      `${this.name}: the log is [${start}, ${end}), but offset ${keptFrom} is ${ageMs} ms old and must be kept under ${JSON.stringify(this.model.retentions)}`,
    );
    return { start, count: (end - start) / recordsPerBatch };
  }

  /** Reads from the log start offset to the last acknowledged batch. */
  async checkRecords(): Promise<void> {
    const { name, model } = this;
    const { end } = model;
    let { start: next } = await this.checkStart();
    const read = async (from: Connection): Promise<Result> => {
      const { error, bytes } = await api.fetchPartition(from, name, 0, next, {
        minBytes: 1,
        maxWaitMs: 500,
      });
      const before = next;
      if (error === api.code.offsetOutOfRange)
        next = Math.max(next, (await this.checkStart()).start);
      for (const batch of readBatches(bytes)) {
        ok(
          batch.baseOffset === next,
          `${name}: read offset ${batch.baseOffset} instead of ${next}`,
        );
        const written = model.acknowledged.get(next)?.bytes ?? batch.bytes;
        const isSame = written.subarray(immutableFrom).equals(batch.bytes.subarray(immutableFrom));
        ok(isSame, `${name}: the batch at offset ${next} has changed`);
        this.verifiedCount += 1;
        next = batch.lastOffset + 1;
      }
      return { error: next > before ? api.code.none : error || -1 };
    };
    while (next < end) await this.#atLeader(`a read at offset ${next}`, read);
  }
}

interface Result {
  readonly error: number;
}
type Send<T> = (connection: Connection) => Promise<T>;

/** Returns null if the node does not respond. */
async function attempt<T>(
  access: Access,
  address: string,
  send: Send<T>,
  timeoutMs = requestTimeoutMs,
): Promise<T | null> {
  let connection: Connection | undefined;
  let timer: Timer | undefined;
  try {
    connection = await access.connect(address);
    timer = setTimeout(() => connection?.close(), timeoutMs);
    return await send(connection);
  } catch (error) {
    if (error instanceof ConnectionLost) return null;
    throw error;
  } finally {
    clearTimeout(timer);
    connection?.close();
  }
}

async function retry<T extends Result>(what: string, send: () => Promise<T | null>): Promise<T> {
  for (const deadline = performance.now() + deadlineMs; ; await Bun.sleep(200)) {
    const result = await send();
    if (result?.error === api.code.none) return result;
    ok(
      performance.now() < deadline,
      `${what} keeps failing with ${result?.error ?? "no response"}`,
    );
  }
}

async function leaderOf(access: Access, topic: string): Promise<string | null> {
  const { address } = access.nextMember();
  const found = await attempt(access, address, (to) => api.clusterMetadata(to, [topic]));
  return found?.nodes.get(found.topics[0]?.partitions[0]?.leader ?? -1) ?? null;
}

export async function startRetention(fixture: Fixture): Promise<Workload> {
  const { access, members, bucket, tasks } = fixture;
  const random = new Random(fixture.seed, 4);
  const { restMs = 200 } = fixture.plan.sizes;
  const logs: Log[] = [];
  const topicIds: string[] = [];
  for (const strategy of copysetStrategies)
    for (const isTiered of [false, true]) {
      const name = `retention.${strategy}${isTiered ? ".tiered" : ""}`;
      const configs = {
        "pyralog.copyset.strategy": strategy,
        "retention.ms": "-1",
        ...(isTiered && { "remote.storage.enable": "true", "local.retention.ms": "1000" }),
      };
      await access.admin.createTopic({ name, partitions: 1, replicas: 3, configs });
      topicIds.push((await access.admin.topic(name)).topicId);
      logs.push(new Log(fixture, name));
    }
  const each = async (call: (log: Log) => Promise<void>) =>
    void (await Promise.all(logs.map(call)));
  const next = (): Retention => ({
    ms: random.pick([-1, 3_600_000, 20_000, 5000, 5000]),
    bytes: random.pick([-1, -1, -1, 20 * batchBytes, 100 * batchBytes]),
  });
  const expectShrinking = (retention: Retention, countMax: number) =>
    each(async (log) => {
      await log.configure(retention, members.all);
      const what = `${log.name} has at most ${countMax} batches under ${JSON.stringify(retention)}`;
      const { end } = log.model;
      const hasShrunk = async () => {
        const { start, count } = await log.checkStart();
        return (start >= end && count <= countMax) || { start, count };
      };
      await waitFor(what, hasShrunk, deadlineMs);
    });
  const hasChunks = async () =>
    (await bucket.list("chunks/")).some(({ key }) => topicIds.some((id) => key.includes(id)));

  await each((log) => log.configure(next(), members.all));
  const stops = logs.flatMap((log) => [
    tasks.repeat("a write", restMs, () => log.write()),
    tasks.repeat("the retention model", 15 * restMs, () => log.checkRecords()),
  ]);
  return {
    waitForProgress: () =>
      waitForGrowth("each log with retention grows", () => logs.map(({ model }) => model.end)),
    // The victims return with old configs.
    duringFault: (_, victims) => each((log) => log.configure(next(), members.except(victims))),
    async finish() {
      await each((log) => log.checkRecords());
      await expectShrinking({ ms: -1, bytes: 20 * batchBytes }, 40);
      await Promise.all(stops.map((stop) => stop()));
      ok(await hasChunks(), "nothing was uploaded");
      await expectShrinking({ ms: 1000, bytes: -1 }, 0);
      await waitFor("the bucket has no chunks", async () => !(await hasChunks()), deadlineMs);
      const reads = logs.reduce((sum, log) => sum + log.verifiedCount, 0);
      return `retention kept what the model keeps, in ${reads} reads of batches, and deleted the rest`;
    },
  };
}
