// The data side of a simulated node: the shipping data node, its disk in memory, and what its clients
// sent and were told. Who carries it brings metadata, other nodes and time.

import { crc32c } from "../../src/wire/crc32c.ts";
import type { Command } from "../../src/base/commands.ts";
import { summaryStride } from "../../src/base/batch_summary.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type Offset,
  type PartitionIndex,
  partitionIndex,
  type Slot,
  type Ticket,
  type TopicId,
  topicId,
} from "../../src/base/ids.ts";
import type { Call, Effects, Input, ReadOutcome, ReadPart } from "../../src/base/node_contract.ts";
import type { Settings } from "../../src/base/settings.ts";
import { DataNode } from "../../src/core/node/node.ts";
import { type AnyApi, type ApiName, apis } from "../../src/wire/apis.ts";
import { checkBatch } from "../../src/wire/batch.ts";
import type { Fingerprint } from "./fingerprint.ts";
import type { MemoryDisk } from "./memory_disk.ts";
import type { Schedule } from "./schedule.ts";

const noSummaries = new Float64Array(0);

export interface Answer {
  readonly call: Call;
  /** Null: the request has no answer (acks=0). */
  readonly response: unknown;
}

export abstract class DataSide implements Effects {
  readonly node: DataNode;
  readonly settings: Settings;
  disk: MemoryDisk;
  readonly answers: Answer[] = [];
  readonly logs: { readonly level: string; readonly event: string }[] = [];
  readonly closed: { readonly connection: number; readonly reason: string }[] = [];
  /** False: the disk fails to open partitions. */
  opens = true;
  /** Reads of loads of producers, while a test holds them back. */
  held: (() => Input)[] | null = null;
  #order = 0;
  protected readonly schedule: Schedule;
  protected readonly fingerprint: Fingerprint | null;
  protected readonly topics = new Map<Slot, string>();

  constructor(
    settings: Settings,
    disk: MemoryDisk,
    schedule: Schedule,
    fingerprint: Fingerprint | null,
  ) {
    this.settings = settings;
    this.disk = disk;
    this.schedule = schedule;
    this.fingerprint = fingerprint;
    this.node = new DataNode(settings);
  }

  abstract propose(request: number, command: Command): void;
  abstract transmit(to: NodeId, head: Uint8Array, payload: Uint8Array): void;
  /** Runs until nothing is left to do. */
  abstract settle(): void;

  /** One step, if something waits. */
  step(): boolean {
    const next = this.schedule.next();
    if (next === null) return false;
    this.fingerprint?.add(next.kind, next);
    this.node.step(next, this);
    // What a read brings is a view that ends with the step.
    this.disk.forgetViews();
    return true;
  }

  /** Sends a request and returns its answer; undefined while it is parked. */
  ask<R = unknown>(
    name: ApiName,
    version: number,
    request: unknown,
    connection = 1,
  ): R | undefined {
    const call = this.send(name, version, request, connection);
    this.settle();
    return this.answerTo<R>(call);
  }

  answerTo<R = unknown>(call: Call): R | undefined {
    return this.answers.find((answer) => answer.call === call)?.response as R | undefined; // proof: the caller names the API
  }

  send(name: ApiName, version: number, request: unknown, connection = 1): Call {
    const api: AnyApi = apis[name];
    const call: Call = {
      connection,
      order: this.#order++,
      apiKey: api.key,
      version,
      correlationId: this.#order,
      clientId: "test",
      host: "127.0.0.1",
      port: 9092,
      principal: "User:ANONYMOUS",
      clientAddress: "127.0.0.1",
      request,
      summaries: api.key === 0 ? summariesOf(request as ProduceLike) : noSummaries, // proof: a Produce by its key
    };
    this.schedule.push("client", () => ({ kind: "request", call }));
    return call;
  }

  crc32c(bytes: Uint8Array): number {
    return crc32c(bytes);
  }
  append(
    slot: Slot,
    epoch: LeaderEpoch,
    base: Offset,
    count: number,
    highWatermark: Offset,
    _sync: boolean,
    batch: Uint8Array,
  ): Ticket {
    const ticket = this.disk.appendCopy(slot, epoch, base, count, highWatermark, batch);
    this.fingerprint?.add("append-copy", [slot, epoch, base, count, ticket]);
    return ticket;
  }
  fence(slot: Slot, epoch: LeaderEpoch): Ticket {
    return this.disk.fence(slot, epoch);
  }
  survey(request: number, slot: Slot, epoch: LeaderEpoch, from: Offset, to: Offset): void {
    this.schedule.push("read", () => {
      const outcome = this.disk.survey(slot, epoch, from, to);
      return { kind: "surveyed", request, outcome };
    });
  }
  readCopy(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    this.schedule.push("read", () => {
      const outcome = this.disk.readCopy(slot, epoch, base);
      return { kind: "copy-read", request, outcome };
    });
  }
  readRun(request: number, slot: Slot, at: Offset, limit: Offset, bytesMax: number): void {
    this.schedule.push("read", () => {
      const outcome = this.disk.readRun(slot, at, limit, bytesMax);
      return { kind: "copy-read", request, outcome };
    });
  }
  drop(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    this.disk.drop(slot, epoch, from);
  }
  sidecar(slot: Slot, at: Offset, state: Uint8Array): void {
    this.disk.sidecar(slot, at, state);
    this.fingerprint?.add("sidecar", [slot, at, state]);
  }
  readSidecar(slot: Slot): void {
    this.#load(() => ({ kind: "sidecar-read", slot, outcome: this.disk.readSidecar(slot) }));
  }
  readHeaders(slot: Slot, from: Offset, limit: Offset): void {
    this.#load(() => {
      const outcome = this.disk.readHeaders(slot, from, limit);
      return { kind: "headers-read", slot, outcome };
    });
  }
  /** Loads of producers go on. */
  release(): void {
    const held = this.held ?? [];
    this.held = null;
    for (const make of held) this.schedule.push("read", make);
    this.settle();
  }
  #load(make: () => Input): void {
    if (this.held === null) this.schedule.push("read", make);
    else this.held.push(make);
  }
  open(slot: Slot, topic: TopicId, partition: PartitionIndex): void {
    const key = `${topic}/${partition}`;
    this.topics.set(slot, key);
    const found = this.opens ? this.disk.open(slot, key) : null;
    this.schedule.push("read", () => ({ kind: "opened", slot, partition: found }));
  }
  read(request: number, parts: readonly ReadPart[], bytesMax: number): void {
    this.schedule.push("read", () => {
      let left = bytesMax;
      const outcomes: ReadOutcome[] = [];
      for (const [i, part] of parts.entries()) {
        const outcome = this.disk.read(part, Math.min(part.bytesMax, left), i === 0);
        left -= outcome.records.byteLength;
        outcomes.push(outcome);
      }
      return { kind: "read-done", request, parts: outcomes };
    });
  }
  lookup(
    request: number,
    slot: Slot,
    by: "timestamp" | "max-timestamp",
    value: number,
    from: Offset,
    limit: Offset,
  ): void {
    this.schedule.push("read", () => ({
      kind: "looked-up",
      request,
      outcome: this.disk.lookup(slot, by, value, from, limit),
    }));
  }
  trim(slot: Slot, at: Offset): void {
    this.disk.trim(slot, at);
  }
  retain(_slot: Slot, _retentionMs: number, _retentionBytes: number): void {
    // Retention limits are the store's business; tests of retention send `trim-due` themselves.
  }
  remove(slot: Slot): void {
    this.disk.remove(slot);
  }
  sweep(owns: (topic: TopicId, partition: PartitionIndex) => boolean): void {
    this.disk.sweep((key) => {
      const [topic = "", partition = ""] = key.split("/");
      return owns(topicId(topic), partitionIndex(Number(partition)));
    });
  }
  bytesOf(slot: Slot): number {
    return this.disk.bytesOf(slot);
  }
  reply(call: Call, response: unknown): void {
    // The server encodes an answer before the step is over; what lies in it may be a view.
    this.answers.push({ call, response: structuredClone(response) });
    this.fingerprint?.add("reply", [call.connection, call.order, response]);
  }
  close(connection: number, reason: string): void {
    this.closed.push({ connection, reason });
  }
  log(level: string, event: string): void {
    this.logs.push({ level, event });
  }
}

interface ProduceLike {
  readonly topics: readonly {
    readonly partitions: readonly { readonly records: Uint8Array | null }[];
  }[];
}

function summariesOf(request: ProduceLike): Float64Array {
  const batches = request.topics
    .flatMap((topic) => topic.partitions.map((partition) => partition.records))
    .filter((records) => records !== null);
  const summaries = new Float64Array(Math.max(1, batches.length) * summaryStride);
  for (const [i, batch] of batches.entries())
    checkBatch(batch, 0, batch.byteLength, summaries, i * summaryStride);
  return summaries;
}
