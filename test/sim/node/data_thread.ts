// Runs the production DataNode (broker, replication and coordinators) on the simulated network and
// disk. It performs the effects that src/server/host/host.ts performs in production.

import { decompressedBatchBytesMax } from "../../../src/limits/limits.ts";
import { executeTask } from "../../../src/server/validation/batch_tasks.ts";
import { type KeyHashKind, summaryStride } from "../../../src/contracts/log/batch_summary.ts";
import type { ChunkTask } from "../../../src/contracts/host/chunk_tasks.ts";
import type { Command } from "../../../src/contracts/host/commands.ts";
import {
  type NodeId,
  type PartitionIndex,
  partitionIndex,
  type Slot,
  type LogPosition,
  type TopicId,
  topicId,
} from "../../../src/base/ids.ts";
import { anonymous } from "../../../src/base/principals.ts";
import type {
  Call,
  Caller,
  Effects,
  Input,
  LookupQuery,
  PageBounds,
  ReadPart,
  SegmentUsage,
  UnownedRule,
} from "../../../src/contracts/host/node_contract.ts";
import type { SpanQuery } from "../../../src/contracts/log/spans.ts";
import type { Settings } from "../../../src/contracts/host/settings.ts";
import type { ClusterImage } from "../../../src/core/metadata/metadata.ts";
import { DataNode, gatewayApiKeys } from "../../../src/core/node/node.ts";
import { WriteQueue } from "../../../src/server/admission/write_queue.ts";
import { ChunkTasks } from "../../../src/server/background/chunks/chunk_tasks.ts";
import { peerApis } from "../../../src/server/requests/request.ts";
import { checkBatch } from "../../../src/wire/batch.ts";
import { crc32c } from "../../../src/wire/crc32c.ts";
import type { ProduceRequest } from "../../../proto/kafka/00_produce.ts";
import { Disk } from "../disk.ts";
import { fail } from "../violation.ts";
import { EventLoop, tickMs } from "./event_loop.ts";
import type { LogStore } from "./log_store.ts";
import type { SimNode } from "./node.ts";
import { Transport } from "./transport.ts";
import { scramKeys } from "../../../src/server/access/auth/scram.ts";
import type { RemoteTask, RestoreOptions } from "../../../src/contracts/host/remote_tasks.ts";
import { RemoteTasks } from "../../../src/server/background/tiered_storage/remote_tasks.ts";
import { calendar } from "../../../src/calendar/calendar.ts";

/** How often data is synced when no topic asks for it. */
const backgroundSyncMs = 500;
/** Digests delay client reads. Allowed: four for this node's repair, and four for peers. */
const repairDigestsMax = 8;

export interface ClientConnection {
  /** Absent if the reads of this connection never shrink. */
  readonly owner?: string;
  readonly isWaiting?: boolean;
  /** These three are for a clean stop. A Produce request has started, and has no response yet. */
  readonly isWriting?: boolean;
  readonly hasProduced?: boolean;
  reopen?(): void;
  /** `response` may contain views that are valid only during this call. */
  respond(call: Call, response: unknown): void;
  onServerExit(): void;
}

export class DataThread implements Effects {
  readonly scramKeys = scramKeys;
  readonly calendar = calendar;
  readonly clockLagMs = () => 0;
  readonly disk = this;
  readonly replicas = this;
  readonly node: DataNode;
  readonly machine: SimNode;
  readonly settings: Settings;
  readonly store: LogStore;
  readonly loop: EventLoop;
  readonly transport: Transport;
  readonly writes: WriteQueue;
  /** Indexed by connection id minus one. */
  readonly connections: ClientConnection[] = [];
  /** Set once the node is registered and accepts clients. */
  isReady = false;
  /** Set by a clean stop. While the node is finishing, its connections start no requests. */
  isStopping = false;
  isFinishing = false;
  /** A test may replace it before the node starts, to limit the memory for a batch. */
  chunkTasks: ChunkTasks;
  /** Called when a read may return less, because the `responses` pool is short. */
  onShortRead = (): void => {};
  readonly #disk: Disk;
  #remoteTasks: RemoteTasks | null = null;
  #lastTickMs = 0;
  #throttledUntil = 0;
  #requestCount = 0;
  #repairDigests = 0;
  #isTurnEndScheduled = false;
  /** Reads of every kind that the node has requested. */
  readCount = 0;

  constructor(machine: SimNode, settings: Settings) {
    this.machine = machine;
    this.settings = settings;
    this.store = machine.drive.log;
    this.chunkTasks = new ChunkTasks(machine.drive.chunks);
    this.node = new DataNode(settings);
    this.node.broker.partitions.buffers.onUnused = (batch) => batch.fill(0xdb);
    // Unlike the host, it admits batches without credit, which the core has to tolerate.
    this.writes = new WriteQueue(this.node.broker.partitions.writeWindow, () => true);
    this.loop = new EventLoop(machine.cluster.clock);
    this.transport = new Transport(machine, "data", this);
    this.#disk = new Disk(this.store, {
      latency: () => machine.diskLatency(),
      transferMs: (bytes) => bytes / machine.diskBytesPerMs,
      schedule: (delayMs, done) => machine.scheduleIo("write", this.loop, delayMs, done),
      onProgress: () => this.step(this.store.progress),
    });
  }

  get image(): ClusterImage {
    return this.node.broker.image;
  }

  start(): void {
    this.step(this.store.progress);
    this.loop.repeat(tickMs, () => {
      this.#lastTickMs = this.machine.nowMs;
      this.step({
        kind: "tick",
        now: this.machine.nowMs,
        wall: this.machine.wallMs,
        intervalMs: tickMs,
      });
    });
    this.loop.repeat(backgroundSyncMs, () => {
      this.store.requestSync();
      this.flush();
    });
  }

  msSinceTick(): number {
    return this.machine.nowMs - this.#lastTickMs;
  }

  step(input: Input): void {
    this.node.step(input, this);
    this.store.poisonReadBuffers();
    this.writes.grant();
    if (this.store.staged > this.store.written) this.flush();
    if (input.kind === "end-of-turn") this.#isTurnEndScheduled = false;
    if (this.node.isTurnOpen && !this.#isTurnEndScheduled) {
      this.#isTurnEndScheduled = true;
      this.post({ kind: "end-of-turn" });
    }
    if (input.kind === "metadata")
      for (const { node } of this.image.nodes()) this.transport.addPeer(node);
  }

  /** Queues an input after the events that are already due. */
  post(input: Input): void {
    this.loop.schedule(0, () => this.step(input));
  }

  protected flush(): void {
    this.#disk.flush();
  }

  /**
   * Reads complete in any order, and see the store as it is at completion. Only then are their cache
   * misses known, so those delay the reads that follow, as on a volume that has used up its IOPS.
   */
  protected readLater(read: () => Input): void {
    this.readCount += 1;
    const { clock, options } = this.machine.cluster;
    const throttleMs = Math.max(0, this.#throttledUntil - clock.now);
    const delayMs = options.latency.read() + this.machine.diskDelayMs + throttleMs;
    this.machine.scheduleIo("read", this.loop, delayMs, () => {
      const { missCount } = this.store.cache;
      const input = read();
      const costMs = options.cacheMissMs * (this.store.cache.missCount - missCount);
      this.#throttledUntil = Math.max(this.#throttledUntil, clock.now) + costMs;
      this.step(input);
    });
  }

  createCall(
    name: keyof typeof peerApis,
    version: number,
    request: unknown,
    connection: number,
  ): Call {
    return {
      connection,
      order: this.#requestCount++,
      apiKey: gatewayApiKeys.get(name) ?? peerApis[name].key,
      version,
      correlationId: this.#requestCount,
      clientId: "test",
      host: "127.0.0.1",
      port: this.machine.port,
      clientAddress: "127.0.0.1",
      principal: anonymous,
      request:
        name === "Produce" ? { conditions: [], trackedJobs: [], ...(request as object) } : request,
      summaries: summarize(name === "Produce" ? (request as ProduceRequest).topics : []),
    };
  }

  /** Does what the gateway's RestoreCluster request does. */
  startRestore(options: RestoreOptions) {
    const { broker } = this.node;
    broker.begin(this);
    broker.partitions.remote.restore.start(options);
    broker.end();
    return broker.partitions.remote.restore;
  }

  onMessage(from: NodeId, message: Uint8Array): void {
    this.step({ kind: "peer", from, message });
    // Production reuses its receive buffer.
    message.fill(0xdb);
  }

  onInboundClosed(from: NodeId): void {
    this.step({ kind: "peer-closed", from });
  }

  // Effects.

  append(...args: Parameters<LogStore["append"]>): LogPosition | null {
    if (this.machine.cluster.random.chance(this.machine.failedAppendsPerMille)) return null;
    const position = this.store.append(...args);
    this.flush();
    return position;
  }

  setVerified(...args: Parameters<LogStore["setVerified"]>): void {
    this.store.setVerified(...args);
  }

  fence(...args: Parameters<LogStore["fence"]>): LogPosition {
    return this.store.fence(...args);
  }

  appendProducerSnapshot(...args: Parameters<LogStore["writeProducerSnapshot"]>): boolean {
    this.store.writeProducerSnapshot(...args);
    return true;
  }

  truncate(...args: Parameters<LogStore["truncate"]>): void {
    for (const observer of this.machine.cluster.observers) observer.onTruncate?.(this, ...args);
    this.store.truncate(...args);
  }

  trim(...args: Parameters<LogStore["trim"]>): void {
    for (const observer of this.machine.cluster.observers) observer.onTrim?.(this, args[0]);
    this.store.trim(...args);
  }

  setRetention(_slot: Slot, _retentionMs: number, _retentionBytes: number): void {
    // It affects only the timing of the engine's merges.
  }

  disown(slot: Slot, rule: UnownedRule): void {
    this.store.disown(slot, rule);
  }

  ownAll(slot: Slot): void {
    this.store.ownAll(slot);
  }

  remove(slot: Slot): void {
    this.store.remove(slot);
  }

  sweep(isAssigned: (topic: TopicId, partition: PartitionIndex) => boolean): void {
    this.store.sweep((key) => {
      const [topic = "", partition] = key.split("/");
      return isAssigned(topicId(topic), partitionIndex(Number(partition)));
    });
  }

  produceLatency() {
    return { count: 0, buckets: [] };
  }

  recentActivity() {
    const traffic = {
      samples: () => [],
      historyOf: () => [],
      copiesAfter: () => [],
      ratesOf: () => ({ recordsPerSecond: 0, bytesInPerSecond: 0, bytesOutPerSecond: 0 }),
    };
    return { traffic, progressOf: () => null, throttleOf: () => null };
  }

  /** All parts of a simulated read complete together. */
  readProgress(): number {
    return 0;
  }

  erasureOverdueMs(): number {
    return 0; // The simulated store erases a batch when it deletes it.
  }

  hasDataBeforeRecovery(): boolean {
    return false;
  }

  segmentUsage(): SegmentUsage {
    return { liveBytes: 0, reclaimableBytes: 0 }; // The simulated store has no segments.
  }

  bytesOf(slot: Slot): number {
    return this.store.bytesOf(slot);
  }

  open(slot: Slot, topic: TopicId, index: PartitionIndex): void {
    const partition = this.store.open(slot, `${topic}/${index}`);
    this.post({ kind: "opened", slot, partition });
  }

  /** `client` is a connection ID. A production host that uses this as its disk passes a reader. */
  read(request: number, parts: readonly ReadPart[], bytesMax: number, client?: unknown): void {
    const owner = typeof client === "number" ? this.connections[client - 1]?.owner : undefined;
    const room = owner === undefined ? Infinity : this.node.broker.budgets.responses.roomFor(owner);
    const limit = Math.min(bytesMax, Math.max(1, Math.floor(room / 2)));
    if (limit < bytesMax) this.onShortRead();
    this.readLater(() => ({
      kind: "read-done",
      request,
      parts: this.store.readParts(parts, limit),
    }));
  }

  lookup(request: number, { slot, by, value, from, limit }: LookupQuery): void {
    const find = () => this.store.lookup(slot, by, value, from, limit);
    this.readLater(() => ({ kind: "looked-up", request, outcome: find() }));
  }

  readSpans(request: number, query: SpanQuery): void {
    this.readLater(() => ({ kind: "spans-read", request, page: this.store.readSpans(query) }));
  }

  readDigest(request: number, ...args: Parameters<LogStore["digest"]>): void {
    // A seal's digest has no upper bound.
    const weight = Number(args[3] < Number.MAX_SAFE_INTEGER);
    this.#repairDigests += weight;
    if (this.#repairDigests > repairDigestsMax)
      fail(`repair: node ${this.machine.id} reads ${this.#repairDigests} digests at once`);
    this.readLater(() => {
      this.#repairDigests -= weight;
      return { kind: "digest-read", request, outcome: this.store.digest(...args) };
    });
  }

  readBatch(request: number, ...args: Parameters<LogStore["readBatch"]>): void {
    this.readLater(() => ({ kind: "batch-read", request, outcome: this.store.readBatch(...args) }));
  }

  readBatches(request: number, ...args: Parameters<LogStore["readBatches"]>): void {
    this.readLater(() => ({
      kind: "batch-read",
      request,
      outcome: this.store.readBatches(...args),
    }));
  }

  readProducerSnapshot(slot: Slot): void {
    this.readLater(() => ({
      kind: "producer-snapshot-read",
      slot,
      outcome: this.store.readProducerSnapshot(slot),
    }));
  }

  readHeaders(...args: Parameters<LogStore["readHeaders"]>): void {
    this.readLater(() => ({
      kind: "headers-read",
      slot: args[0],
      outcome: this.store.readHeaders(...args),
    }));
  }

  runChunkTask(request: number, task: ChunkTask): void {
    this.machine.scheduleIo("write", this.loop, this.machine.chunkWorkerDelayMs, () =>
      this.readLater(() => ({
        kind: "chunk-task-done",
        request,
        result: this.chunkTasks.run(task),
      })),
    );
  }

  readPage(request: number, batch: Uint8Array, bounds: PageBounds): void {
    const page = executeTask({ kind: "page", batch, ...bounds }, decompressedBatchBytesMax);
    this.readLater(() => ({
      kind: "page-read",
      request,
      batch: typeof page === "string" ? null : page.batch,
    }));
  }

  readKeys(request: number, batch: Uint8Array, by: KeyHashKind): void {
    const keys = executeTask({ kind: "keys", batch, by }, decompressedBatchBytesMax);
    this.readLater(() => ({
      kind: "keys-read",
      request,
      keys: typeof keys === "string" ? null : keys,
    }));
  }

  runRemoteTask(request: number, task: RemoteTask): void {
    this.#remoteTasks ??= new RemoteTasks(
      this.machine.cluster.bucket.connect((callback) => this.loop.run(callback)),
      this.image,
      this.settings.remote ?? fail("there is no bucket"),
    );
    this.#remoteTasks.run(task, (borrowed) => {
      const result =
        borrowed.kind === "read"
          ? { ...borrowed, bytes: new Uint8Array(borrowed.bytes) }
          : borrowed;
      this.loop.schedule(0, () => {
        this.step({ kind: "remote-task-done", request, result });
        if (result.kind === "read") result.bytes.fill(0xdb);
      });
    });
  }

  crc32c(bytes: Uint8Array, start: number, end: number): number {
    return crc32c(bytes, start, end);
  }

  get linkMeter(): Transport {
    return this.transport;
  }

  canTransmit(): boolean {
    return true;
  }

  transmit(to: NodeId, parts: readonly Uint8Array[]): void {
    const message = new Uint8Array(Bun.concatArrayBuffers([...parts]));
    const { random } = this.machine.cluster;
    if (random.chance(this.machine.bitFlipsPerMille)) {
      const index = random.below(message.byteLength);
      message[index] = (message[index] ?? 0) ^ (1 << random.below(8));
    }
    this.transport.send(to, message);
  }

  propose(request: number, command: Command): void {
    const { reportDelayMs } = this.machine;
    if (
      reportDelayMs > 0 &&
      ["commit-prefix", "commit-upload", "caught-up", "trim"].includes(command.kind)
    )
      this.loop.schedule(reportDelayMs, () => this.#propose(request, command));
    else this.#propose(request, command);
  }

  #propose(request: number, command: Command): void {
    this.machine.process?.control.propose(command, (outcome) =>
      this.step({ kind: "proposed", request, outcome }),
    );
  }

  reply(call: Call, response: unknown): void {
    this.connections[call.connection - 1]?.respond(call, response);
  }

  shutDown(): void {
    this.post({ kind: "hand-over" });
  }

  close(connection: number, reason: string): void {
    fail(`node ${this.machine.id} closed connection ${connection}: ${reason}`);
  }

  auditBacklogOf(_caller: Caller): number {
    return 0;
  }

  chargeMutations(_call: Call, _partitionCount: number): void {
    // The server enforces quotas.
  }

  isOverMutationQuota(_call: Call): boolean {
    return false;
  }

  recordAudit(event: string, { principal }: Caller, fields: object): void {
    this.machine.log("info", event, { principal, ...fields });
  }

  log(level: string, event: string, fields: object): void {
    this.machine.log(level, event, fields);
  }
}

/** Validates the batches of a Produce request, as the server does before the step. */
function summarize(topics: ProduceRequest["topics"]): Float64Array {
  const batches = topics.flatMap(({ partitions }) =>
    partitions.flatMap(({ records }) => records ?? []),
  );
  const summaries = new Float64Array(batches.length * summaryStride);
  for (const [index, batch] of batches.entries())
    checkBatch(batch, 0, batch.byteLength, summaries, index * summaryStride);
  return summaries;
}
