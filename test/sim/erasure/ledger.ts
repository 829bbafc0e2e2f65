// A scripted cluster with the keyed topic "t", and the requests that write, erase and read it.

import { noBytes, viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import type { Input } from "../../../src/contracts/host/node_contract.ts";
import { combineErasures } from "../../../src/contracts/operations/erasures.ts";
import { keyErasureConfig, keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { batchEndOffset, batchesOf } from "../../../src/wire/batch.ts";
import { buildErasureBatch, isErasureBatch } from "../../../src/wire/erasure_markers.ts";
import { BatchFilter } from "../../../src/wire/markers.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { type BatchOptions, buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { createTopic, fetchRequest, produceRequest } from "../broker/data_requests.ts";
import { begin, leaderOf, slotOf } from "../broker/transaction_requests.ts";
import type { Drive } from "../node/node.ts";
import { ScriptedCluster, ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { fail } from "../violation.ts";

export const intervalMs = 10_000;
export const erasable = { [keyErasureConfig]: "true", "max.compaction.lag.ms": `${intervalMs}` };
export const bucketSettings = {
  chunkBytes: 1500,
  cacheBytes: 100_000,
  manifests: { entriesMax: 3, fanout: 3 },
  uploadIntervalMs: 2000,
  snapshotIntervalMs: 3000,
  snapshotRetentionMs: 3000,
  cleanupIntervalMs: 4000,
  retiredClusters: [],
};

export interface Entry {
  readonly key: string | null;
  readonly value: string | null;
}

export interface ReadRecord extends Entry {
  readonly offset: number;
  readonly isMarker: boolean;
}

/** The deleted batches that each drive's segment files still have, with their deadlines. */
const deadBatches = new WeakMap<Drive, { readonly bytes: Uint8Array; readonly dueAt: number }[]>();
const discoveryMs = 3000;

/** Like the engine, it keeps a deleted batch until a multiple of the interval, and longer while merges stall. */
class ErasingNode extends ScriptedNode {
  areMergesStalled = false;

  get #dead() {
    return deadBatches.getOrInsertComputed(this.machine.drive, () => []);
  }

  #keep(batches: readonly { readonly bytes: Uint8Array }[]): void {
    const dueAt = (Math.floor((this.wall + discoveryMs) / intervalMs) + 1) * intervalMs;
    this.#dead.push(...batches.map(({ bytes }) => ({ bytes, dueAt })));
  }

  override trim(...[slot, logStart]: Parameters<ScriptedNode["trim"]>): void {
    this.#keep(this.store.streamOf(slot).batches.filter(({ end }) => end <= logStart));
    super.trim(slot, logStart);
  }

  override erasureOverdueMs(): number {
    return Math.max(0, ...this.#dead.map(({ dueAt }) => this.wall - dueAt));
  }

  override step(input: Input): void {
    if (input.kind === "tick" && !this.areMergesStalled && this.#dead.length > 0)
      deadBatches.set(
        this.machine.drive,
        this.#dead.filter(({ dueAt }) => dueAt > this.wall),
      );
    super.step(input);
  }
}

const bytesOf = (text: string | null) => (text === null ? null : Buffer.from(text));
const textOf = (bytes: Uint8Array | null) =>
  bytes === null ? null : Buffer.from(bytes).toString();

export class Ledger {
  readonly cluster: ScriptedCluster;

  constructor(nodes = 1, options: ScriptedOptions = {}) {
    const portions = { sizes: { ...portionSizes, offsetsPerRun: 10, keysPerWindow: 4 } };
    this.cluster = new ScriptedCluster(nodes, {
      ...options,
      kafka: {
        "log.cleaner.backoff.ms": "500",
        "log.retention.check.interval.ms": "2000",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        ...options.kafka,
      },
      createNode(cluster, machine, settings) {
        const node = new ErasingNode(cluster, machine, { ...settings, portions });
        node.node.broker.partitions.cleaner.limits.chunkBytes = 1000;
        return node;
      },
    });
  }

  create(configs: Record<string, string> = erasable): this {
    const all = Object.entries({ [keyPartitionerConfig]: "murmur2", ...configs });
    createTopic(
      this.cluster.node(1),
      "t",
      1,
      all.map(([name, value]) => ({ name, value })),
    );
    return this;
  }

  get slot(): Slot {
    return slotOf(this.cluster, "t");
  }

  get leader(): ScriptedNode {
    return leaderOf(this.cluster, "t");
  }

  get partitions() {
    return this.leader.node.broker.partitions;
  }

  get logStart(): number {
    return this.cluster.image.logStartOf(this.slot);
  }

  wait(ms: number): this {
    this.cluster.tick(ms, ms < 2000 ? 250 : 500);
    return this;
  }

  stallMerges(id: number, isStalled: boolean): void {
    const node = this.cluster.node(id);
    if (node instanceof ErasingNode) node.areMergesStalled = isStalled;
  }

  /** Null deletes a config. Returns the error message or null. */
  configure(configs: Record<string, string | null>, name = "t"): string | null | undefined {
    const operations = Object.entries(configs).map(([config, value]) => ({
      name: config,
      operation: value === null ? ("delete" as const) : ("set" as const),
      value,
    }));
    const changes = [{ resource: "topic", name, replace: false, operations }] as const;
    const outcome = this.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
    return outcome?.kind === "alter-configs" ? outcome.changes[0]?.message : undefined;
  }

  /** Repeats `attempt` while time passes, until it has a result. */
  until<T>(what: string, attempt: () => T | null, timeoutMs = 30_000): T {
    for (const deadline = this.cluster.wall + timeoutMs; ; this.wait(250)) {
      const result = attempt();
      if (result !== null) return result;
      if (this.cluster.wall > deadline) fail(`${what} took over ${timeoutMs} ms`);
    }
  }

  /** Sends one Produce request, with the fields of `request`. */
  produce(batch: Uint8Array, request: object = {}, principal = "User:ANONYMOUS") {
    const node = this.leader;
    const body = { ...produceRequest(new Uint8Array(batch)), timeoutMs: 5000, ...request };
    const call = { ...node.createCall("Produce", 12, body, 1), principal };
    node.post({ kind: "request", call });
    node.runUntilIdle();
    const response = this.until("a write", () => node.responseTo<ProduceResponse>(call) ?? null);
    return response.topics[0]?.partitions[0] ?? fail("a response lacks its partition");
  }

  /** Repeats the batch until it is acknowledged, and returns its base offset. */
  append(batch: Uint8Array, request: object = {}): number {
    return this.until("a write", () => {
      const { errorCode, baseOffset } = this.produce(batch, request);
      return errorCode === ErrorCode.NONE ? baseOffset : null;
    });
  }

  batchOf(entries: readonly Entry[], options: BatchOptions = {}): Uint8Array {
    const timestamp = this.cluster.wall;
    const records = entries.map(({ key, value }) => ({
      key: bytesOf(key),
      value: bytesOf(value),
      timestamp,
    }));
    return buildBatch(records, options);
  }

  markersOf(keys: readonly string[], options: BatchOptions = {}): Uint8Array {
    return buildErasureBatch(
      keys.map((key) => Buffer.from(key)),
      this.cluster.wall,
      options,
    );
  }

  /** Writes "a=1 b" as one batch, in which b has a null value. Returns its base offset. */
  write(text: string): number {
    const entries = text.split(" ").map((entry) => {
      const [key = null, value = null] = entry.split("=");
      return { key, value };
    });
    return this.append(this.batchOf(entries));
  }

  erase(...keys: string[]): number {
    return this.append(this.markersOf(keys));
  }

  /** Sends a batch with one record of the key, on the condition that the key has none from `position` on. */
  writeIf(key: string, position: number, batch = this.batchOf([{ key, value: "if" }])) {
    const { image } = this.cluster;
    const topicId = image.topicByName("t")?.id;
    const keyDigest = digestOfKey(Buffer.from(key));
    const leaderEpoch = image.epochOf(this.slot);
    const version = { topicId, partition: 0, leaderEpoch, position, keyDigest };
    return this.until("a conditional write", () => {
      const result = this.produce(batch, { conditions: [{ entry: 0, batchIndex: 0, version }] });
      const isFinal = [ErrorCode.NONE, ErrorCode.OFFSET_OUT_OF_RANGE].some(
        (code) => code === result.errorCode,
      );
      return isFinal ? result : null;
    });
  }

  describe(keys: readonly string[], node = this.leader) {
    const request = { topic: "t", partition: 0, keys: keys.map((key) => Buffer.from(key)) };
    return begin(node, "DescribeErasures", 0, request)();
  }

  /** One entry for each key. */
  erasuresOf(keys: readonly string[]) {
    return this.until("a status", () => {
      const { errorCode, erasures } = this.describe(keys);
      return errorCode === ErrorCode.NONE ? erasures : null;
    });
  }

  status(key: string) {
    return combineErasures(this.erasuresOf([key]));
  }

  awaitState(key: string, state: string, timeoutMs = 60_000): void {
    const attempt = () => (this.wait(750).status(key).state === state ? true : null);
    this.until(`the state ${state}`, attempt, timeoutMs);
  }

  /** One read_committed fetch. Returns null unless it succeeds. */
  fetch(from: number, fields: object = {}, node = this.leader) {
    const request = fetchRequest(from, { isolationLevel: 1, ...fields });
    const result = begin(node, "Fetch", 12, request as never)().responses[0]?.partitions[0];
    if (result?.errorCode !== ErrorCode.NONE || result.lastStableOffset < 0) return null;
    const filter = new BatchFilter(result.abortedTransactions);
    const records: ReadRecord[] = [];
    let next = from;
    for (const batch of batchesOf(result.records ?? noBytes)) {
      const view = viewOf(batch);
      const stored = filter.accept(view, 0) ? readBatch(batch) : [];
      const isMarker = isErasureBatch(view, 0);
      for (const { offset, key, value } of isRejected(stored) ? fail("a batch is corrupt") : stored)
        if (offset >= next)
          records.push({ offset, key: textOf(key), value: textOf(value), isMarker });
      next = batchEndOffset(view, 0);
    }
    return { records, next, end: result.lastStableOffset };
  }

  /** Reads from the log start offset to the last stable offset, and starts over after a trim. */
  read(fields: object = {}) {
    return this.until("a read", () => {
      const start = this.logStart;
      const records: ReadRecord[] = [];
      for (let from = start; ;) {
        const page = this.fetch(from, fields);
        if (page === null || this.logStart !== start) return null;
        records.push(...page.records);
        if (page.next >= page.end) return { start, end: page.end, records };
        if (page.next === from) return null;
        from = page.next;
      }
    });
  }

  /** The records of a replay, or of one key, such as "0:a=1 1:b 2:a!". A marker has the exclamation mark. */
  show(key?: string, fields: object = {}): string {
    const { records } = this.read({
      ...(key !== undefined && { key: Buffer.from(key) }),
      ...fields,
    });
    return records
      .map((each) => {
        const suffix = each.isMarker ? "!" : each.value === null ? "" : `=${each.value}`;
        return `${each.offset}:${each.key}${suffix}`;
      })
      .join(" ");
  }

  /** Returns the name of a file or an object that has one of these byte strings, or null. */
  findInFiles(patterns: readonly (string | Uint8Array)[]): string | null {
    const files = new Map<string, Uint8Array>(this.cluster.bucket.objects);
    for (const [id, { machine }] of this.cluster.nodes) {
      const { log, chunks } = machine.drive;
      const live = [...log.streams.values()].flatMap(({ batches }) => batches);
      const batches = [...live, ...(deadBatches.get(machine.drive) ?? [])];
      files.set(`a segment of node ${id}`, Buffer.concat(batches.map(({ bytes }) => bytes)));
      for (const [name, bytes] of chunks.files) files.set(`${name} of node ${id}`, bytes);
    }
    for (const [name, { buffer, byteOffset, length }] of files) {
      const bytes = Buffer.from(buffer, byteOffset, length);
      if (patterns.some((pattern) => bytes.includes(Buffer.from(pattern)))) return name;
    }
    return null;
  }
}
