// A scripted cluster with a bucket, for the tests of tiered storage.

import { expect } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import {
  manifestLimits,
  type RemoteSettings,
  type RestoreOptions,
} from "../../../src/contracts/host/remote_tasks.ts";
import { remoteSettings } from "../parameters.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  fetchRequest,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";

export const slot = 0 as Slot;
export const allRemote = { "local.retention.ms": "0" };
let clusterCount = 0;

/** A cluster with a bucket. Its first topic is "t". */
export class Tiered {
  readonly cluster: ScriptedCluster;

  constructor(
    settings: Partial<RemoteSettings> = {},
    nodes = 1,
    options: ScriptedOptions = {},
    createCluster = (...args: [number, ScriptedOptions]) => new ScriptedCluster(...args),
  ) {
    clusterCount += 1;
    this.cluster = createCluster(nodes, {
      clusterId: `${clusterCount}`.padEnd(22, "A"),
      ...options,
      remote: { ...remoteSettings, manifests: manifestLimits, ...settings },
      kafka: {
        "log.cleaner.backoff.ms": "100",
        "offsets.topic.num.partitions": "1",
        ...options.kafka,
      },
    });
  }

  create(configs: Record<string, string> = {}, name = "t", partitions = 1): this {
    const all = Object.entries({ "remote.storage.enable": "true", ...configs });
    createTopic(
      this.cluster.node(1),
      name,
      partitions,
      all.map(([key, value]) => ({ name: key, value })),
    );
    return this;
  }

  get leader(): ScriptedNode {
    return this.cluster.node(this.cluster.image.leaderOf(slot));
  }

  /** The log start, the local start and the remote end. */
  get offsets(): number[] {
    const { image } = this.cluster;
    return [image.logStartOf(slot), image.localStartOf(slot), image.remoteEndOf(slot)];
  }

  get objects(): string[] {
    return this.cluster.bucket.keys("chunks/");
  }

  get health() {
    return this.leader.node.broker.partitions.remote.health();
  }

  /** Writes batches of one record and about 1,100 bytes, and waits after each. */
  write(count: number, waitMs = 500, timestamp?: number): this {
    for (let i = 0; i < count; i += 1) {
      const batch = batchOf(["v".repeat(1000)], {}, timestamp ?? this.cluster.wall);
      expect(produceBatch(this.leader, batch)?.errorCode).toBe(ErrorCode.NONE);
      this.wait(waitMs);
    }
    return this;
  }

  /** Writes `count` batches of one record to each partition of "t". */
  fill(count: number, recordBytes: number): this {
    const batch = batchOf(["v".repeat(recordBytes)], {}, this.cluster.wall);
    for (let index = 0; index < this.cluster.image.partitionCount; index += 1) {
      for (let i = 0; i < count; i += 1)
        this.leader.send("Produce", 9, produceRequest(batch, { index }));
      this.leader.runUntilIdle();
      // A leader appends a limited number of first writes to its partitions per tick.
      if (index % 100 === 99) this.wait(50);
    }
    return this;
  }

  /** Waits until the `count` records of each partition are only in the bucket. */
  offload(count: number): this {
    const { image } = this.cluster;
    this.configure({ "remote.storage.enable": "true", ...allRemote });
    const slots = [...(image.topicByName("t")?.partitionSlots() ?? [])];
    for (let i = 0; slots.some((each) => image.localStartOf(each) < count); i += 1) {
      if (i === 10_000) throw new Error("the records were not offloaded");
      this.wait(50);
    }
    return this;
  }

  read(node = this.leader): number[] {
    const all: number[] = [];
    for (;;) {
      const next = (all.at(-1) ?? this.cluster.image.logStartOf(slot) - 1) + 1;
      const response = fetchPartition(node, next, { rackId: "elsewhere" });
      expect(response?.errorCode).toBe(ErrorCode.NONE);
      if (!response?.records?.length) return all;
      all.push(...baseOffsets(response.records));
    }
  }

  wait(ms = 2000): this {
    this.cluster.tick(ms, 50);
    return this;
  }

  /** Returns the error message or null. */
  configure(configs: Record<string, string>): string | null | undefined {
    const operations = Object.entries(configs).map(([name, value]) => ({
      name,
      operation: "set" as const,
      value,
    }));
    const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
    const outcome = this.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
    return outcome?.kind === "alter-configs" ? outcome.changes[0]?.message : undefined;
  }

  deleteTopics(): this {
    this.cluster.commit({
      kind: "delete-topics",
      topics: [...this.cluster.image.topics()].map(({ id }) => id),
    });
    return this.wait();
  }

  /** A new cluster on the same bucket. */
  successor(settings: Partial<RemoteSettings> = {}, nodes = 1): Tiered {
    const next = new Tiered(settings, nodes);
    next.cluster.bucket.objects = this.cluster.bucket.objects;
    return next;
  }

  /** Returns "completed" or the error. */
  restore(options: RestoreOptions = {}): string {
    const job = this.cluster.node(1).startRestore(options);
    this.wait(50);
    for (let i = 0; i < 10 && "done" in job.status; i += 1) this.wait(50);
    return job.status.state === "failed" ? job.status.error : job.status.state;
  }

  /**
   * Reads all `count` records of each partition of "t" through a bucket with this round-trip time.
   * Each consumer reads its assignment from the beginning. Returns the delivered bytes.
   */
  replay(
    assignments: readonly (readonly number[])[],
    count: number,
    options: ReplayOptions,
  ): number {
    const { leader: node, cluster } = this;
    cluster.bucket.latencyMs = () => options.latencyMs / 2;
    const consumers = assignments.map((partitions) => ({
      positions: new Map(partitions.map((partition) => [partition, 0])),
      call: null as Call | null,
    }));
    let bytes = 0;
    const deadline = cluster.wall + 600_000;
    for (; consumers.some(({ positions }) => positions.size > 0); node.tick(10)) {
      if (cluster.wall > deadline)
        throw new Error("the replay did not finish in 10 virtual minutes");
      for (const [i, consumer] of consumers.entries()) {
        const { positions, call } = consumer;
        const response = call === null ? null : node.responseTo<FetchResponse>(call);
        if (response === undefined) continue;
        for (const { partitionIndex, errorCode, records } of response?.responses[0]?.partitions ??
          []) {
          const offsets = baseOffsets(records);
          if (errorCode !== ErrorCode.NONE) throw new Error(`a fetch failed with ${errorCode}`);
          if (offsets.length === 0) continue;
          if (offsets[0] !== positions.get(partitionIndex))
            throw new Error("a fetch skipped records");
          bytes += records?.length ?? 0;
          // Like the Java consumer, it requests the partitions that had records last.
          positions.delete(partitionIndex);
          const next = elementAt(offsets, offsets.length - 1) + 1;
          if (next < count) positions.set(partitionIndex, next);
        }
        const request = fetchAll(positions, options.partitionMaxBytes);
        consumer.call = positions.size === 0 ? null : node.send("Fetch", 12, request, i + 1);
      }
    }
    return bytes;
  }
}

interface ReplayOptions {
  readonly latencyMs: number;
  readonly partitionMaxBytes: number;
}

function fetchAll(positions: ReadonlyMap<number, number>, partitionMaxBytes: number) {
  const request = fetchRequest(0, { maxWaitMs: 500, maxBytes: 50 * partitionMaxBytes });
  const [topic] = request.topics;
  const partitions = Array.from(positions, ([partition, fetchOffset]) => ({
    ...topic?.partitions[0],
    partition,
    fetchOffset,
    partitionMaxBytes,
  }));
  return { ...request, topics: [{ ...topic, partitions }] };
}
