// A scripted cluster with a compacted topic, for the tests of compaction.

import type { Budget } from "../../../src/limits/budget.ts";
import { expect } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import {
  type BatchOptions,
  buildBatch,
  readBatch,
  type StoredRecord,
} from "../../../src/wire/records.ts";
import { ScriptedCluster, ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { createTopic, fetchPartition, fetchRequest, produceBatch } from "./data_requests.ts";

export const slot = 0 as Slot;
export const fastCleaner = { "log.cleaner.backoff.ms": "100" };
export const never = `${2 ** 40}`;
export const largeValue = "v".repeat(300_000);

/** A cluster with the compacted topic "t", which by default is cleaned as soon as possible. */
export class Table {
  readonly cluster: ScriptedCluster;

  constructor(configs: Record<string, string> = {}, nodes = 1, options: ScriptedOptions = {}) {
    this.cluster = new ScriptedCluster(nodes, {
      ...options,
      kafka: { ...fastCleaner, ...options.kafka },
    });
    const all = {
      "cleanup.policy": "compact",
      "segment.ms": "1",
      "min.cleanable.dirty.ratio": "0",
      ...configs,
    };
    createTopic(
      this.cluster.node(1),
      "t",
      1,
      Object.entries(all).map(([name, value]) => ({ name, value })),
    );
  }

  get leader(): ScriptedNode {
    return this.cluster.node(this.cluster.image.leaderOf(slot));
  }

  get followers(): ScriptedNode[] {
    return [...this.cluster.nodes.values()].filter((node) => node !== this.leader);
  }

  get prefix() {
    return this.cluster.image.prefixOf(slot);
  }

  get stats() {
    return this.leader.node.broker.partitions.cleaner.stats;
  }

  get logStart(): number {
    return this.cluster.image.logStartOf(slot);
  }

  /** Writes "a=1 b" as one batch, in which b is a tombstone. Returns its base offset. */
  write(entries: string, timestamp = this.cluster.wall, options: BatchOptions = {}) {
    const records = entries.split(" ").map((entry) => {
      const [key = null, value = null] = entry.split("=").map((text) => Buffer.from(text));
      return { key, value, timestamp };
    });
    const response = produceBatch(this.leader, buildBatch(records, options));
    expect(response?.errorCode).toBe(ErrorCode.NONE);
    return Number(response?.baseOffset);
  }

  /** Reads the whole log as "offset:key" pairs. */
  read(node = this.leader): string {
    const pairs: string[] = [];
    for (let next = this.logStart; ;) {
      const response = fetchPartition(node, next, { rackId: "elsewhere" });
      expect(response?.errorCode).toBe(ErrorCode.NONE);
      const batches = [...batchesOf(response?.records ?? new Uint8Array(0))];
      const records = batches.flatMap((batch) => readBatch(batch) as StoredRecord[]);
      if (records.length === 0) return pairs.join(" ");
      for (const record of records) {
        pairs.push(`${record.offset}:${Buffer.from(record.key ?? []).toString()}`);
        next = record.offset + 1;
      }
    }
  }

  /** Returns a follower that has just served the log, and that receives no more metadata. */
  freezeFollowerMetadata(): ScriptedNode {
    const others = this.followers.filter(({ machine }) => machine !== machine.cluster.controller);
    const follower = elementAt(others, 0);
    expect(this.read(follower)).toBe(this.read());
    follower.machine.process?.control.loop.pause();
    return follower;
  }

  /** Fetches offset 0, and lets the node's wait for the controller time out. */
  awaitFetchError(node: ScriptedNode): number | undefined {
    const call = node.send("Fetch", 12, fetchRequest(0, { rackId: "elsewhere" }));
    this.wait(2000);
    return node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]?.errorCode;
  }

  wait(ms = 500): void {
    this.cluster.tick(ms, Math.max(100, ms / 100));
  }

  configure(name: string, value: string): void {
    const operations = [{ name, operation: "set", value }] as const;
    const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
    this.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  }
}

export function filesOf(node: ScriptedNode): Uint8Array[] {
  return [...node.machine.drive.chunks.files.values()];
}

/** A table whose chunks hold one batch, and whose passes take a tick for each read. */
export function steppedTable(configs: Record<string, string> = {}, nodes = 1): Table {
  const table = new Table({ "delete.retention.ms": "0", ...configs }, nodes, {
    kafka: { "log.cleaner.io.buffer.size": "1", "log.cleaner.io.max.bytes.per.second": "200000" },
    createNode(...args) {
      const node = new ScriptedNode(...args);
      node.node.broker.partitions.cleaner.limits.chunkBytes = 10_000;
      return node;
    },
  });
  for (const key of tableKeys) table.write(`${key}=${mediumValue} kept-${key}=${mediumValue}`);
  settle(table);
  return table;
}

export const tableKeys = "abcdefghijkl".split("");
export const mediumValue = "v".repeat(10_000);

export function settle(table: Table): void {
  const { partitions } = table.leader.node.broker;
  const isDone = (): boolean =>
    table.prefix.end === partitions.highWatermarkOf(slot) && table.prefix.dirtyStart < 0;
  for (let ticks = 0; !isDone(); ticks += 1) {
    expect(ticks).toBeLessThan(500);
    table.wait(100);
  }
  table.wait(2000);
}

/** Keeps the pool from borrowing what `state` does not use. */
export function forbidLoans(pool: Budget): void {
  Object.defineProperty(pool, "limit", { get: () => pool.capacity });
}
