// The gateway is the only way from the HTTP and RPC listeners to the broker. It holds what their
// requests share: routing, memory budgets and open streams. Each request runs in a `Session`.
//
// A request waits for room in the `requests` pool before its body is read. Bun reads ahead of us, up to
// a megabyte of each body, so that input has a bound of its own.

import type { NodeId, Slot } from "../../base/ids.ts";
import { receiveTimeoutMs, smallRequestBytesMax, streamBytes } from "../../limits/limits.ts";
import { Budget, type Holding, type Reservation } from "../../limits/budget.ts";
import { type Budgets, ownerOf, storedRecordsBytesMaxOf } from "../../limits/memory_plan.ts";
import type { SocketTable } from "../../server/runtime/socket_table.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { type Authorizer, type ShareRules, type Topic } from "../../core/metadata/metadata.ts";
import type { Host } from "../../server/host/host.ts";
import { Activity } from "../../server/process/stall_detector.ts";
import type { AuditLog } from "../../server/access/audit_log.ts";
import { isResponseWithheld } from "../../server/access/auth/identity.ts";
import type { Log } from "../../server/observability/log.ts";
import type { ClientQuotas } from "../../server/access/quotas/client_quotas.ts";
import { hasHeadroom, reserve } from "../../server/process/reservations.ts";
import type { Dispatcher } from "../../server/requests/dispatcher.ts";
import type { ForwardedRequests } from "../../server/requests/forwarded_requests.ts";
import { estimateSize } from "../../server/requests/request.ts";
import { expireBodies, type PendingBody } from "./bodies.ts";
import { fetchChargeMaxOf } from "./fetch_memory.ts";
import { noMemory, shuttingDown, tooManyStreams } from "./problems.ts";
import { Router, type Send } from "./router.ts";
import { BatchPages } from "./batch_pages.ts";
import { Writer } from "./writer.ts";

/** A long-lived request or response: NDJSON, server-sent events or an RPC stream. */
export interface Stream {
  /** Ends the stream because the node is shutting down. */
  end(): void;
  /** Monotonic ms of the client's last activity. Null: the stream detects dead clients itself. */
  readonly lastActive: number | null;
  /** Ends the stream because the client exceeded the idle timeout. */
  expire?(): void;
  /** For a stream that can be idle without limit: ends it if its login or its access has ended. */
  checkLogin?(): void;
}

/** Response memory that is freed when the client reads. */
interface Output {
  readonly owner: string;
  /** When the client last read, in monotonic ms. */
  readAt: number;
  readonly close: () => void;
}

/** What every owner may have in `readAhead`, which another owner's buffers can fill between two scans. */
const readAheadBytesMin = 4 * 1024 * 1024;
/** How many requests may continue together before the clock has measured the work of any. */
const burstMax = 8;
/** Work on more bytes than this can take many time slices. */
const largeWorkBytes = 64 * 1024;

export class Gateway {
  readonly log: Log;
  readonly version: string;
  readonly authorizer: Authorizer;
  readonly clusterId: () => string;
  /** -1 if the topic has been deleted. */
  readonly leaderEpochOf: (topic: Topic, partition: number) => number;
  /** Only for choosing the node that a request goes to. */
  readonly leaderOf: (slot: Slot) => NodeId;
  readonly nodeId: NodeId;
  readonly audit: AuditLog;
  readonly auditsTopicAccess: boolean;
  readonly quotas: ClientQuotas;
  readonly budgets: Budgets;
  /** Input that Bun has read, and whose request is incomplete or waits. Its overflow is rejected. */
  readonly readAhead: Budget;
  /** server.memory_limit in bytes. */
  readonly memoryLimit: number;
  readonly sizes: Pick<Settings, "memory" | "segmentBytes">;
  /** Limits the decompressed size of a stored batch. */
  readonly recordsBytesMax: number;
  readonly sockets: SocketTable;
  readonly #streams = new Map<Stream, Holding>();
  /** Only those that hold something. */
  readonly #outputs = new Set<Output>();
  /** Open polls, which are aborted at shutdown. */
  readonly polls = new Set<AbortController>();
  /** Each audits a change whose result is not known yet. `stop` calls and removes them. */
  readonly pendingAudits = new Set<() => void>();
  /** The request bodies that are being read, oldest first. */
  readonly bodies = new Set<PendingBody>();
  readonly writer: Writer;
  readonly batchPages: BatchPages;
  /** See `RequestScope.beginCall`. */
  callsInFlight = 0;
  /** Set by `endStreams`. No read may begin to wait afterward. */
  isDraining = false;
  readonly #host: Host;
  readonly #router: Router;
  #isStopped = false;
  #burstSize = 0;
  #endOfTurn: Promise<void> | null = null;

  /** `peers` is null if the node has no peer listener. */
  constructor(host: Host, dispatcher: Dispatcher, peers: ForwardedRequests | null, log: Log) {
    const { image, settings, groups, transactions } = host.node.broker;
    this.log = log;
    this.version = settings.version;
    this.authorizer = image.authorizer;
    this.clusterId = () => image.clusterId;
    this.leaderOf = (slot) => image.leaderOf(slot);
    this.leaderEpochOf = (topic, partition) => {
      const slot = image.topicById(topic.id)?.slotOf(partition);
      return slot === undefined ? -1 : image.epochOf(slot);
    };
    this.nodeId = settings.nodeId;
    this.auditsTopicAccess = settings.auditsTopicAccess === true;
    this.audit = host.audit;
    this.quotas = host.quotas;
    this.budgets = host.budgets;
    // Bun cannot pause this input, so it may use all that state leaves free. At 1 GiB, that is enough
    // for one owner's 200 waiting bodies of 1 MB. The pools borrow the same memory, and Bun's buffers
    // exceed their charge, so the loan ends when the process runs out.
    const { requests, state } = host.budgets;
    const loan = (): number =>
      host.isNearMemoryLimit() ? 0 : Math.max(0, state.capacity - state.used);
    this.readAhead = new Budget(requests.capacity / 2, undefined, loan);
    this.recordsBytesMax = storedRecordsBytesMaxOf(settings.memory);
    this.sizes = settings;
    this.memoryLimit = settings.memory?.limit ?? Number.POSITIVE_INFINITY;
    this.sockets = host.sockets;
    this.#host = host;
    const self = settings.nodeId;
    const topology = {
      self,
      image,
      groupSlot: (groupId: string) => groups.slotOf(groupId),
      transactionSlot: (id: string) => transactions.slotOf(id),
    };
    // Every attempt of every HTTP and RPC request passes here, so this is where logins are checked.
    const send: Send = async (node, request) => {
      const { identity } = request.caller;
      const owner = ownerOf(request.caller);
      const isDataPath = request.api === "Produce" || request.api === "Fetch";
      const isLarge = !isDataPath && estimateSize(request.body) > largeWorkBytes;
      // A burst is harmless here, because each request is submitted before the next one is checked.
      const slice = isLarge ? this.laterSlice(owner) : this.#takeSlice(owner, false);
      if (slice !== null) await slice;
      if (this.#isStopped) return { kind: "canceled" };
      if (identity?.isValid() === false) return { kind: "revoked" };
      const isLocal = node === self || peers === null;
      const result = await (isLocal ? dispatcher.submit(request) : peers.send(node, request));
      // A poll checks its login again before it returns records.
      if (request.api === "LeasePartitions") return result;
      return isResponseWithheld(identity, request.api) ? { kind: "revoked" } : result;
    };
    this.#router = new Router(topology, send);
    this.writer = new Writer(topology, send);
    this.batchPages = new BatchPages(host.budgets.responses);
  }

  /** For the report of a stall. `route` is the route's pattern. */
  recordRoute(route: string): void {
    this.#host.activityLabels.set(Activity.lastHttpRoute, route);
  }

  /** Resolves when the owner may use the data thread. Null if it may now. */
  nextSlice(owner: string): Promise<void> | null {
    return this.#takeSlice(owner, this.#joinBurst());
  }

  /** Like `nextSlice`, before work on a body or a result of this size. */
  sliceFor(owner: string, bytes: number): Promise<void> | null {
    return bytes > largeWorkBytes ? this.laterSlice(owner) : this.nextSlice(owner);
  }

  /** It always waits, so that the work runs in a callback of its own. */
  laterSlice(owner: string): Promise<void> {
    return new Promise((resolve) => void this.#host.slices.wait(owner, resolve, "large"));
  }

  get endOfTurn(): Promise<void> {
    return (this.#endOfTurn ??= new Promise((resolve) =>
      setImmediate(() => {
        this.#endOfTurn = null;
        resolve();
      }),
    ));
  }

  /**
   * Counts a request that continues, and returns true if it must wait for a slice. Requests that resume
   * from one promise run in lockstep, so all of them would find time left before the first one works.
   */
  #joinBurst(): boolean {
    if (this.#burstSize === 0) queueMicrotask(this.#endBurst);
    this.#burstSize += 1;
    return this.#burstSize > burstMax;
  }

  readonly #endBurst = (): void => {
    this.#burstSize = 0;
  };

  #takeSlice(owner: string, mustWait: boolean): Promise<void> | null {
    const { slices } = this.#host;
    this.checkMemory();
    if (!mustWait && slices.tryStart(owner)) return null;
    return new Promise((resolve) => void slices.wait(owner, resolve));
  }

  /** Call after an allocation that a client causes, because one turn can make thousands. */
  checkMemory(): void {
    this.#host.checkMemory();
  }

  /** Without an access check. See `Session.findTopic`. */
  describeTopic(name: string): Topic | undefined {
    return this.#host.node.broker.image.topicByName(name);
  }

  isDeclared(group: string): boolean {
    return this.#host.node.broker.shares.rulesOf(group).isDeclared;
  }

  isTracked(group: string): boolean {
    return this.#host.node.broker.shares.rulesOf(group).isTracked;
  }

  shareRulesOf(group: string): ShareRules {
    return this.#host.node.broker.image.configs.shareRules(group);
  }

  get featureLevel(): number {
    return this.#host.node.broker.image.featureLevel;
  }

  /** The leader epoch in which this node coordinates the group, or -1 if it does not. */
  coordinatorEpochOf(group: string): number {
    const { groups, image } = this.#host.node.broker;
    const slot = groups.slotOf(group);
    return slot !== undefined && image.leaderOf(slot) === this.nodeId ? image.epochOf(slot) : -1;
  }

  /** Whether the log of one of the partitions starts after its position. */
  isTrimmed(topic: Topic, positions: ReadonlyMap<number, number>): boolean {
    const { image } = this.#host.node.broker;
    return positions.entries().some(([partition, offset]) => {
      const slot = topic.slotOf(partition);
      return slot === undefined || offset < image.logStartOf(slot);
    });
  }

  /** Whether compaction may have removed records of one of the partitions. */
  isCompacted(topic: Topic, partitions: readonly number[]): boolean {
    return partitions.some((partition) => {
      const slot = topic.slotOf(partition);
      return slot !== undefined && this.#host.node.broker.image.isCompacted(slot);
    });
  }

  /** Whether a part of the partition is in its key index. */
  hasKeyRuns(topic: Topic, partition: number): boolean {
    const slot = topic.slotOf(partition);
    return slot !== undefined && this.#host.node.broker.image.keyIndexOf(slot).runs.length > 0;
  }

  /** Whether the partition has ever had a transaction. */
  isTransactional(topic: Topic, partition: number): boolean {
    const slot = topic.slotOf(partition);
    return slot !== undefined && this.#host.node.broker.image.isTransactional(slot);
  }

  /** The max.message.bytes that a topic gets when a write creates it. */
  get defaultMessageBytesMax(): number {
    return this.#host.node.broker.image.configs.brokerNumber("message.max.bytes");
  }

  /** Partitions have forgotten the idempotency keys from before this Unix ms. */
  get producersExpiredBefore(): number {
    return this.#host.node.broker.partitions.producers.expiredBefore;
  }

  get offsetMetadataCharsMax(): number {
    return this.#host.node.broker.image.configs.brokerNumber("offset.metadata.max.bytes");
  }

  /**
   * Waits for `bytes` of request memory. A request that is larger than its owner's allowance takes all
   * of that. If `signal` fires first, the result is not granted.
   */
  reserve(owner: string, bytes: number, signal: AbortSignal): Promise<Reservation> {
    const { requests } = this.budgets;
    return reserve(requests, owner, Math.min(bytes, requests.allowanceMaxOf(owner)), signal);
  }

  /** Resizes a holding of `readAhead`. Returns false, and leaves it unchanged, if the owner has no room. */
  tryReadAhead(owner: string, holding: Holding, bytes: number): boolean {
    const growth = bytes - holding.amount;
    const isSmall = this.readAhead.heldBy(owner) + growth <= readAheadBytesMin;
    if (growth > 0 && !isSmall && !this.readAhead.canCharge(owner, growth)) {
      this.budgets.requests.recordRejection(owner);
      return false;
    }
    holding.resize(bytes);
    return true;
  }

  /**
   * Returns an empty holding of `responses`, for output that waits for its client. A resize that does
   * not add to it counts as a read. `close` is called if the client stops reading while memory is short.
   */
  holdOutput(owner: string, close: () => void): Holding {
    const holding = this.budgets.responses.hold(owner);
    const output = { owner, readAt: 0, close };
    return {
      get amount() {
        return holding.amount;
      },
      resize: (bytes) => {
        if (holding.amount === 0 || bytes <= holding.amount) output.readAt = this.now();
        holding.resize(bytes);
        if (bytes > 0) this.#outputs.add(output);
        else this.#outputs.delete(output);
      },
    };
  }

  /**
   * Runs a request to the broker that holds `bytes`. The client's request has paid for a small one. A
   * large one is charged, and throws `busy` if the pool is exhausted.
   */
  admit<T>(owner: string, bytes: number, run: (router: Router) => Promise<T>): Promise<T> {
    if (this.#isStopped) throw shuttingDown();
    if (bytes <= smallRequestBytesMax) return run(this.#router);
    const { requests } = this.budgets;
    this.checkHeadroom(requests, owner, bytes);
    const result = run(this.#router);
    requests.charge(owner, bytes);
    return result.finally(() => requests.charge(owner, -bytes));
  }

  /** Throws `busy` unless `hasHeadroom`. */
  checkHeadroom(pool: Budget, owner: string, bytes: number, ownBytes = smallRequestBytesMax): void {
    if (hasHeadroom(pool, owner, bytes, ownBytes)) return;
    pool.recordRejection(owner);
    throw noMemory(owner);
  }

  /** Throws `busy` unless the owner may open another stream */
  admitStream(owner: string): void {
    const { connections } = this.budgets;
    if (connections.canCharge(owner, streamBytes)) return;
    connections.recordRejection(owner);
    throw tooManyStreams(owner);
  }

  /** Call `admitStream` first, and `removeStream` when it has ended. */
  addStream(owner: string, stream: Stream, bytes = streamBytes): void {
    const holding = this.budgets.connections.hold(owner);
    this.#streams.set(stream, holding);
    holding.resize(bytes);
  }

  removeStream(stream: Stream): void {
    this.#streams.get(stream)?.resize(0);
    this.#streams.delete(stream);
  }

  get isTracing(): boolean {
    return this.#host.tracer !== null;
  }

  /** Monotonic ms at the last tick. */
  now(): number {
    return this.#host.now();
  }

  /** The cluster's time at the last tick, in Unix ms. */
  wallMs(): number {
    return this.#host.node.broker.wall;
  }

  get isIdle(): boolean {
    return this.callsInFlight === 0 && this.#streams.size === 0;
  }

  countRejection(reason: string, clientAddress: string): void {
    this.#host.countRejection(reason, clientAddress);
  }

  /** Call about once a second. Expires slow request bodies, unread responses and idle streams. */
  sweep(now: number, idleMsMax: number): void {
    expireBodies(this.bodies, now);
    const { responses } = this.budgets;
    for (const { owner, readAt, close } of this.#outputs)
      if (
        now - readAt > receiveTimeoutMs &&
        !responses.canCharge(owner, fetchChargeMaxOf(responses))
      )
        close();
    for (const stream of this.#streams.keys()) {
      stream.checkLogin?.();
      if (stream.lastActive === null || now - stream.lastActive <= idleMsMax) continue;
      this.countRejection("http stream idle", "http");
      stream.expire?.();
    }
  }

  /** Ends all long polls and streams. Other requests run to completion. */
  endStreams(): void {
    this.isDraining = true;
    for (const poll of this.polls) poll.abort();
    for (const stream of this.#streams.keys()) stream.end();
  }

  /** Rejects all further requests. */
  stop(): void {
    this.#isStopped = true;
    for (const audit of this.pendingAudits) audit();
    this.pendingAudits.clear();
    this.endStreams();
  }
}
