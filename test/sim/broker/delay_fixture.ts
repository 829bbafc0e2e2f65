// A topic "t" with its delay topic, on simulated nodes.

import { expect } from "bun:test";
import type { InitProducerIdResponse } from "../../../proto/kafka/22_init_producer_id.ts";
import type { Endpoint } from "../../../src/admin/admin.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { DelayHeader } from "../../../src/contracts/log/delays.ts";
import { defaultLimits } from "../../../src/core/delays/delay_log.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { textHeader, textOf } from "../../../src/wire/delayed_records.ts";
import { type BatchOptions, buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { ScriptedCluster, ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { fetchPartition, produceBatch } from "./data_requests.ts";

export interface Send {
  readonly id: string;
  /** Null cancels. */
  readonly value?: string | null;
  readonly due?: number;
  readonly key?: string;
  readonly everyMs?: number;
  readonly partition?: number;
}

export const bytesOf = (text: string) => new TextEncoder().encode(text);

export class DelayFixture {
  readonly cluster: ScriptedCluster;
  /** What the leaders have read of their delay partitions, without compaction. */
  readBytes = 0;

  constructor(nodeCount: number, limits: Partial<typeof defaultLimits>, options?: ScriptedOptions) {
    const createNode: ScriptedOptions["createNode"] = (...args) => {
      const node = new ScriptedNode(...args);
      const { delays, partitions } = node.node.broker;
      delays.limits = { ...defaultLimits, ...limits };
      const readOne = partitions.reads.readOne.bind(partitions.reads);
      const count = (bytes: number) => (this.readBytes += bytes);
      partitions.reads.readOne = function* (part) {
        const outcome = yield* readOne(part);
        if (part.skipsAborted) count(outcome.records.length);
        return outcome;
      };
      return node;
    };
    this.cluster = new ScriptedCluster(nodeCount, { ...options, createNode });
    this.create("t");
  }

  /** Creates a topic and its delay topic, which node `first` leads. */
  create(name: string, first = 1, configs: { name: string; value: string }[] = []): void {
    const nodes = [first, ...[...this.cluster.nodes.keys()].filter((id) => id !== first)];
    const layout = {
      partitions: -1,
      replicationFactor: -1,
      assignments: [{ partition: 0, nodes }],
    };
    for (const each of [name, `__delayed.${name}`]) {
      const topics = [{ name: each, ...layout, configs, internal: false }];
      this.cluster.commit({ kind: "create-topics", topics, validateOnly: false });
    }
    this.cluster.tick(20);
  }

  leaderOf(topic = "__delayed.t"): ScriptedNode {
    const slot = this.cluster.image.topicByName(topic)?.slotOf(0);
    return this.cluster.node(slot === undefined ? -1 : this.cluster.image.leaderOf(slot));
  }

  configure(name: string, value: string, topic = "t"): void {
    const operations = [{ name, operation: "set", value }] as const;
    const changes = [{ resource: "topic", name: topic, replace: false, operations }] as const;
    this.cluster.commit({ kind: "alter-configs", validateOnly: false, changes });
  }

  batchOf(sends: readonly Send[], options?: BatchOptions): Uint8Array {
    const records = sends.map(({ id, value = "v", due, key, everyMs, partition }) => ({
      key: bytesOf(id),
      value: value === null ? null : bytesOf(value),
      timestamp: -1,
      headers: [
        ...(due === undefined ? [] : [textHeader(DelayHeader.deliverAt, due)]),
        ...(key === undefined ? [] : [textHeader(DelayHeader.key, key)]),
        ...(everyMs === undefined ? [] : [textHeader(DelayHeader.everyMs, everyMs)]),
        ...(partition === undefined ? [] : [textHeader(DelayHeader.partition, partition)]),
      ],
    }));
    return buildBatch(records, options);
  }

  /** Returns the error message, or null. */
  trySend(sends: readonly Send[], topic = "t"): string | null {
    const name = `__delayed.${topic}`;
    const result = produceBatch(this.leaderOf(name), this.batchOf(sends), { name });
    return result?.errorCode === 0 ? null : `${result?.errorMessage}`;
  }

  /** In batches of 100. */
  send(sends: readonly Send[], topic = "t"): void {
    for (let i = 0; i < sends.length; i += 100)
      expect(this.trySend(sends.slice(i, i + 100), topic)).toBeNull();
  }

  /** The IDs of the records in "t". */
  delivered(): string[] {
    const ids: string[] = [];
    for (let before = -1; before < ids.length;) {
      before = ids.length;
      const bytes = fetchPartition(this.leaderOf("t"), before)?.records ?? new Uint8Array();
      for (const batch of batchesOf(bytes)) {
        const records = readBatch(batch);
        for (const { headers } of isRejected(records) ? [] : records) {
          expect(headers.length).toBe(2);
          ids.push(textOf(headers[0]?.value ?? null));
        }
      }
    }
    return ids;
  }

  /** Sends each request to the leader, and lets time pass until it has responded. */
  get endpoint(): Endpoint {
    const call = (api: Parameters<ScriptedNode["send"]>[0], body: unknown) => {
      const node = this.leaderOf();
      const sent = node.send(api, 0, body);
      node.runUntilIdle();
      while (node.responseTo(sent) === undefined) this.cluster.tick(10);
      return Promise.resolve(node.responseTo(sent));
    };
    const errorOf = (code: number, _: string, message: string | null) =>
      Error(`${code} ${message}`);
    return { timeoutMs: 1000, newestVersion: () => 0, call: call as Endpoint["call"], errorOf };
  }

  failOver(): void {
    const { id } = this.leaderOf().machine;
    this.cluster.kill(id);
    this.cluster.fence(id);
    this.cluster.tick(1000, 50);
  }
}

/** Sends in a transaction, and returns the function that ends it. */
export function sendOpen(
  fixture: DelayFixture,
  sends: readonly Send[],
): (committed: boolean) => void {
  const node = fixture.leaderOf();
  const transactionalId = "x";
  let producer: InitProducerIdResponse | undefined;
  for (; producer?.errorCode !== 0; fixture.cluster.tick(50)) {
    node.request("FindCoordinator", 4, { keyType: 1, coordinatorKeys: [transactionalId] });
    const request = {
      transactionalId,
      transactionTimeoutMs: 60_000,
      producerId: -1,
      producerEpoch: -1,
    };
    producer = node.request("InitProducerId", 5, request);
  }
  const { producerId, producerEpoch } = producer;
  const options = {
    producerId,
    producerEpoch,
    baseSequence: 0,
    attributes: Attribute.transactional,
  };
  const overrides = { name: "__delayed.t", transactionalId, version: 12 };
  expect(produceBatch(node, fixture.batchOf(sends, options), overrides)?.errorCode).toBe(0);
  return (committed) => {
    fixture
      .leaderOf()
      .request("EndTxn", 5, { transactionalId, producerId, producerEpoch, committed });
    fixture.cluster.tick(100);
  };
}

export const oneReplica = { kafka: { "transaction.state.log.num.partitions": "1" } };
