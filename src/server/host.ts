// The data thread around its node: feeds inputs, performs effects, and writes what was answered.
//
// Effects run while the step runs and never call back into it: whatever they bring at once waits in
// a queue and becomes the next input. Answers are encoded at once and leave when the event is over.

import { nativeCrc32c } from "../storage/storage.ts";
import type { Command, Outcome } from "../base/commands.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type Offset,
  type PartitionIndex,
  type Slot,
  type Ticket,
  type TopicId,
} from "../base/ids.ts";
import {
  connectionOutputBytesMax,
  frameOverheadBytes,
  outputBytesMax,
  readBytesMin,
  requestBytesMax,
} from "../base/limits.ts";
import type { Call, Effects, Input, ReadPart } from "../base/node_contract.ts";
import { DataNode } from "../core/node/node.ts";
import type { Settings } from "../base/settings.ts";
import type { Copies } from "./disk/replica_store.ts";
import { ResponseErrors } from "./observability/response_errors.ts";
import type { Disk } from "./disk/disk.ts";
import { ExitCode } from "./lifecycle/exit.ts";
import { createRequestDuration } from "./observability/request_duration.ts";
import { apiOf } from "../wire/apis.ts";
import type { Log } from "./observability/log.ts";
import type { ProduceRequest } from "../../proto/kafka/00_produce.ts";
import { ProduceValidator } from "./validation/produce_validator.ts";
import type { Owed } from "./kafka/output.ts";

const produceKey = 0;
const noFacts = new Float64Array(0);

/** A request as it comes in from outside. */
export interface ReceivedCall extends Call {
  /** By `performance.now()`, when all of it was there. */
  readonly receivedMs: number;
}

/** What takes answers: a Kafka connection, later an HTTP request. */
export interface Door {
  answer(call: Call, response: unknown): void;
  flush(): void;
  close(reason: string): void;
  /** The disk takes bytes again. */
  resume(): void;
  /** Bytes of one answer that its peer is trusted to take; absent = none. */
  readonly appetite?: number;
}

/** Carries commands to the control thread. */
export interface ControlPort {
  propose(request: number, command: Command): void;
}

/** What a node that is one of many has besides: copies of batches, and connections to the others. */
export interface Company {
  /** Both parts are copied; a node that cannot be reached gets nothing. */
  send(to: NodeId, head: Uint8Array, payload: Uint8Array): void;
  flush(): void;
  /** The metadata has changed: nodes may have come or gone. */
  refresh(): void;
  cut(nodes: ReadonlySet<NodeId>): void;
  /** Hears and tells nothing from now on. */
  close(): void;
}

/** What the effects need of a disk; a test brings one in memory. */
export type HostDisk = Pick<
  Disk,
  | "bytesOf"
  | "lookup"
  | "open"
  | "read"
  | "readHeaders"
  | "readSidecar"
  | "remove"
  | "retain"
  | "sidecar"
  | "sweep"
  | "trim"
> & {
  readonly copies: Pick<Copies, "append" | "drop" | "fence" | "readCopy" | "readRun" | "survey">;
};

interface QueuedRead {
  readonly request: number;
  readonly parts: readonly ReadPart[];
  readonly bytesMax: number;
}

/** Plain numbers, read when somebody asks. */
export class Counters {
  requests = 0;
  bytesIn = 0;
  steps = 0;
  readonly refusals = new Map<string, number>();
  /** In answers: one may have many, one for each partition. */
  readonly errors = new ResponseErrors();
  /** Of all requests but those that waited for records: nobody knows how long these take. */
  readonly requestDuration = createRequestDuration();
}

export class Host implements Effects {
  readonly node: DataNode;
  readonly validator: ProduceValidator;
  readonly counters = new Counters();
  /** Called when something comes in from outside, before it is looked at: an idle node ticks then. */
  work: () => void = () => {};
  /**
   * Runs something when the loop has looked at every socket again, or after so many milliseconds;
   * tests choose when that is.
   */
  soon: (run: () => void, delayMs: number) => void = (run, delayMs) =>
    void (delayMs === 0 ? setImmediate(run) : setTimeout(run, delayMs));
  /** Answers that sockets have not taken. */
  readonly owed: Owed = { bytes: 0 };
  /** Null: there are no other nodes. */
  company: Company | null = null;
  readonly #disk: HostDisk;
  readonly #control: ControlPort;
  readonly #log: Log;
  readonly #bug: (words: string) => never;
  readonly #doors = new Map<number, Door>();
  #nextConnection = 1;
  readonly #queue: Input[] = [];
  /** Reads that the steps asked for. */
  readonly #reads: QueuedRead[] = [];
  #stepping = false;
  #dirty: Door[] = [];
  #waiting: Pick<Door, "resume">[] = [];

  constructor(
    settings: Settings,
    disk: HostDisk,
    control: ControlPort,
    log: Log,
    bug: (words: string) => never = endProcess,
  ) {
    this.node = new DataNode(settings);
    this.validator = new ProduceValidator({
      broker: this.node.broker,
      submit: (call) => this.input({ kind: "request", call }),
      whenWritable: (bytes, submit) => this.#whenWritable(bytes, submit),
    });
    this.#disk = disk;
    this.#control = control;
    this.#log = log;
    this.#bug = bug;
  }

  /** Monotonic milliseconds of the newest tick: exact enough for idle times. */
  now(): number {
    return this.node.broker.now;
  }

  addConnection(door: Door): number {
    this.work();
    const id = this.#nextConnection;
    this.#nextConnection += 1;
    this.#doors.set(id, door);
    return id;
  }

  removeConnection(door: Door & { readonly id: number }): void {
    this.#doors.delete(door.id);
    this.input({ kind: "closed", connection: door.id });
  }

  /** Inputs that come now wait until the step is over. */
  get stepping(): boolean {
    return this.#stepping;
  }

  /** One input, and everything that its effects bring at once. Flushing is the caller's. */
  input(input: Input): void {
    this.#queue.push(input);
    if (this.#stepping) return;
    this.#stepping = true;
    try {
      do {
        for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
          this.counters.steps += 1;
          this.node.step(next, this);
        }
      } while (this.#readNext());
    } catch (error) {
      // Bun would hand it to a socket's `error` handler and run on after half a step.
      this.#bug(error instanceof Error ? (error.stack ?? error.message) : String(error));
    } finally {
      this.#stepping = false;
    }
  }

  /**
   * One read at a time, when no input waits: what it brings lies in a buffer that the next read uses
   * again, so the node must have answered from it before.
   */
  #readNext(): boolean {
    const next = this.#reads.shift();
    if (next === undefined) return false;
    this.#disk.read(next.request, next.parts, next.bytesMax);
    return true;
  }

  /** The entry point for all listeners. A Produce request may reach the broker in a later turn. */
  request(call: Omit<ReceivedCall, "facts">): void {
    if (call.apiKey !== produceKey)
      return this.input({ kind: "request", call: { ...call, facts: noFacts } });
    this.validator.validate(call as Omit<Call<ProduceRequest>, "facts">); // proof: the API key
  }

  #whenWritable(bytes: number, submit: () => void): void {
    if (!this.#hasCredit(2 * bytes + frameOverheadBytes)) {
      return this.waitForDisk({ resume: () => this.#whenWritable(bytes, submit) });
    }
    this.work();
    submit();
    this.progressed();
  }

  /**
   * Writes out the answers of everything since the last flush. Within a step it does nothing: sockets
   * would bring requests whose bytes are not valid any more when their turn comes. Whoever began the
   * step flushes behind it.
   */
  flush(): void {
    if (this.#stepping) return;
    while (this.#dirty.length > 0) {
      const doors = this.#dirty;
      this.#dirty = [];
      for (const door of doors) door.flush();
    }
    this.company?.flush();
  }

  dirty(door: Door): void {
    if (this.#dirty[this.#dirty.length - 1] !== door) this.#dirty.push(door);
  }

  /**
   * False while a produce of this size has to wait. A full disk takes it in order to refuse it. Nobody
   * waits for more than a disk at rest has to give: half of a segment, or one request in the ring.
   */
  takes(bytes: number): boolean {
    return !this.validator.isFull && this.#hasCredit(bytes);
  }

  #hasCredit(bytes: number): boolean {
    const { broker } = this.node;
    const most = Math.min(requestBytesMax, broker.settings.segmentBytes / 2);
    return (
      !broker.partitions.disk.isWritable || broker.partitions.disk.credit >= Math.min(bytes, most)
    );
  }

  waitForDisk(door: Pick<Door, "resume">): void {
    this.#waiting.push(door);
  }

  /** The disk has made progress: whoever waited for room tries again. */
  progressed(): void {
    if (this.#waiting.length > 0) {
      const doors = this.#waiting;
      this.#waiting = [];
      for (const door of doors) door.resume();
    }
    this.flush();
  }

  /** Counts a refusal at the door; the counters are what tests and operators look at. */
  refused(reason: string, peer: string): void {
    this.counters.refusals.set(reason, (this.counters.refusals.get(reason) ?? 0) + 1);
    this.#log.debug("connection-closed", { reason, peer });
  }

  crc32c(bytes: Uint8Array): number {
    return nativeCrc32c(bytes, 0, bytes.byteLength);
  }

  append(
    slot: Slot,
    epoch: LeaderEpoch,
    base: Offset,
    count: number,
    highWatermark: Offset,
    sync: boolean,
    batch: Uint8Array,
  ): Ticket | null {
    return this.#disk.copies.append(slot, epoch, base, count, highWatermark, sync, batch);
  }

  fence(slot: Slot, epoch: LeaderEpoch): Ticket | null {
    return this.#disk.copies.fence(slot, epoch);
  }

  survey(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    level: "os" | "fsync",
  ): void {
    this.#disk.copies.survey(request, slot, epoch, from, to, level);
  }

  readCopy(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    this.#disk.copies.readCopy(request, slot, epoch, base);
  }

  readRun(request: number, slot: Slot, at: Offset, limit: Offset, bytesMax: number): void {
    this.#disk.copies.readRun(request, slot, at, limit, bytesMax);
  }

  drop(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    this.#disk.copies.drop(slot, epoch, from);
  }

  transmit(to: NodeId, head: Uint8Array, payload: Uint8Array): void {
    this.company?.send(to, head, payload);
  }

  sidecar(slot: Slot, at: Offset, state: Uint8Array): void {
    this.#disk.sidecar(slot, at, state);
  }

  open(slot: Slot, topic: TopicId, partition: PartitionIndex): void {
    this.#disk.open(slot, topic, partition);
  }

  readSidecar(slot: Slot): void {
    this.#disk.readSidecar(slot);
  }

  readHeaders(slot: Slot, from: Offset, limit: Offset): void {
    this.#disk.readHeaders(slot, from, limit);
  }

  read(request: number, parts: readonly ReadPart[], bytesMax: number, connection: number): void {
    const limit = this.#readBytesMax(this.#doors.get(connection));
    this.#reads.push({ request, parts, bytesMax: Math.min(bytesMax, limit) });
  }

  /** What a connection may owe before its next request waits: nothing when others owe much. */
  get outputMax(): number {
    return this.owed.bytes * 2 > outputBytesMax ? 0 : connectionOutputBytesMax;
  }

  /**
   * Half of the memory that is left, so that many answers at once fit in it. Those who take what they
   * ask for get as much again when others have filled it: up to twice the memory may be owed then.
   */
  #readBytesMax(door: Door | undefined): number {
    const { bytes } = this.owed;
    const trusted = bytes < 2 * outputBytesMax ? (door?.appetite ?? 0) : 0;
    return Math.max(readBytesMin, trusted, Math.floor((outputBytesMax - bytes) / 2));
  }

  lookup(
    request: number,
    slot: Slot,
    by: "timestamp" | "max-timestamp",
    value: number,
    from: Offset,
    limit: Offset,
  ): void {
    this.#disk.lookup(request, slot, by, value, from, limit);
  }

  trim(slot: Slot, offset: Offset): void {
    this.#disk.trim(slot, offset);
  }

  retain(slot: Slot, retentionMs: number, retentionBytes: number): void {
    this.#disk.retain(slot, retentionMs, retentionBytes);
  }

  remove(slot: Slot): void {
    this.#disk.remove(slot);
  }

  sweep(owns: (topic: TopicId, partition: PartitionIndex) => boolean): void {
    this.#disk.sweep(owns);
  }

  bytesOf(slot: Slot): number {
    return this.#disk.bytesOf(slot);
  }

  propose(request: number, command: Command): void {
    this.#control.propose(request, command);
  }

  proposed(request: number, outcome: Outcome): void {
    this.input({ kind: "proposed", request, outcome });
  }

  reply(call: Call, response: unknown, waited = false): void {
    this.#doors.get(call.connection)?.answer(call, response);
    const logger = "kafka.request.logger";
    if (this.node.broker.image.configs.loggers.isEnabled(logger, "DEBUG")) {
      const { apiKey, version, correlationId, principal, clientAddress } = call;
      const fields = {
        apiKey,
        version,
        correlationId,
        principal,
        clientAddress,
        clientId: call.clientId ?? "",
      };
      this.#log.debug("request-completed", { logger, ...fields });
    }
    if (call.apiKey < 0) return; // Request metrics cover Kafka APIs only.
    this.counters.errors.add(call.apiKey, response);
    if (waited) return;
    const { receivedMs } = call as ReceivedCall; // proof: calls come in by `request` only
    const api = apiOf(call.apiKey)?.name;
    if (api !== undefined)
      this.counters.requestDuration.observe({ api }, (performance.now() - receivedMs) / 1000);
  }

  close(connection: number, reason: string): void {
    this.#doors.get(connection)?.close(reason);
  }

  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void {
    this.#log[level](event, fields);
  }
}

function endProcess(words: string): never {
  process.stderr.write(`pyralog: bug in the data thread: ${words}\n`);
  process.exit(ExitCode.bug);
}
