// The gateway is the only way from the HTTP and RPC listeners to the broker. It holds what their
// requests share: routing, memory budgets and open streams. Each request runs in a `Session`.

import type { NodeId, Slot } from "../../base/ids.ts";
import { gatewayRequestBytes, streamBytes } from "../../limits/limits.ts";
import type { Claim } from "../../limits/budget.ts";
import { type Budgets, ownerOf, storedRecordsBytesMaxOf } from "../../limits/memory_plan.ts";
import type { SocketTable } from "../runtime/socket_table.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import type { Topic, Authorizer } from "../../core/metadata/metadata.ts";
import type { Host } from "../host/host.ts";
import type { AuditLog } from "../access/audit_log.ts";
import { isResponseWithheld } from "../access/auth/identity.ts";
import type { Log } from "../observability/log.ts";
import type { ClientQuotas } from "../access/quotas/client_quotas.ts";
import type { Dispatcher } from "../requests/dispatcher.ts";
import type { PeerRequests } from "../requests/peer_requests.ts";
import { estimateSize } from "../requests/request.ts";
import { expireBodies, type PendingBody } from "./bodies.ts";
import { noRequestMemory, shuttingDown, tooManyStreams } from "./problems.ts";
import { Router } from "./router.ts";

/** A long-lived request or response: NDJSON, server-sent events, a WebSocket or an RPC stream. */
export interface Stream {
  /** Ends the stream because the node is shutting down. */
  end(): void;
  /** Monotonic ms of the client's last activity. Null: the stream detects dead clients itself. */
  readonly lastActive: number | null;
  /** Ends the stream because the client exceeded the idle timeout, or its owner has too many. */
  expire(): void;
  /** For a stream that can be idle without limit: ends it, and returns false, if its login has ended. */
  checkLogin?(): boolean;
}

/** After this long, even the only owner waits for time slices, so that replication goes on. */
const longTurnMs = 100;
/** How many requests may continue together before the clock has measured the work of any. */
const burstMax = 8;
/** How many requests of an owner may start without a time slice once a turn is long. */
const skippedSlicesMax = 16;
/** How many WebSockets of an owner may overflow their queues once a turn is long. */
const overflowsMax = 16;
/** Work on more bytes than this can take many time slices. */
const largeWorkBytes = 64 * 1024;

export class Gateway {
  readonly log: Log;
  readonly version: string;
  readonly authorizer: Authorizer;
  readonly featureLevel: () => number;
  readonly clusterId: () => string;
  /** Only for choosing the node that a request goes to. */
  readonly leaderOf: (slot: Slot) => NodeId;
  readonly audit: AuditLog;
  readonly quotas: ClientQuotas;
  readonly budgets: Budgets;
  /** server.memory_limit in bytes. */
  readonly memoryLimit: number;
  readonly sizes: Pick<Settings, "memory" | "segmentBytes">;
  /** Limits the decompressed size of a stored batch. */
  readonly recordsBytesMax: number;
  readonly sockets: SocketTable;
  readonly #streams = new Map<Stream, Claim>();
  /** Open polls, which are aborted at shutdown. */
  readonly polls = new Set<AbortController>();
  /** Each audits a change whose result is not known yet. `stop` calls and removes them. */
  readonly pendingAudits = new Set<() => void>();
  /** The request bodies that are being read, oldest first. */
  readonly bodies = new Set<PendingBody>();
  readonly #host: Host;
  readonly #dispatcher: Dispatcher;
  readonly #router: Router;
  #requestsInFlight = 0;
  #roundRobin = 0;
  #isStopped = false;
  #burstSize = 0;
  /** By owner, the requests that have started without a time slice since this turn became long. */
  readonly #skippedSlices = new Map<string, number>();
  /** By owner, the WebSockets that have overflowed since then. */
  readonly #overflows = new Map<string, number>();
  /** When this turn started its first request, in monotonic ms, and the end of the turn. */
  #turn: { readonly start: number; readonly end: Promise<void> } | null = null;

  /** `peers` is null if the node has no peer listener. */
  constructor(host: Host, dispatcher: Dispatcher, peers: PeerRequests | null, log: Log) {
    const { image, settings, groups, transactions } = host.node.broker;
    this.log = log;
    this.version = settings.version;
    this.authorizer = image.authorizer;
    this.featureLevel = () => image.featureLevel;
    this.clusterId = () => image.clusterId;
    this.leaderOf = (slot) => image.leaderOf(slot);
    this.audit = host.audit;
    this.quotas = host.quotas;
    this.budgets = host.budgets;
    this.recordsBytesMax = storedRecordsBytesMaxOf(settings.memory);
    this.sizes = settings;
    this.memoryLimit = settings.memory?.limit ?? Number.POSITIVE_INFINITY;
    this.sockets = host.sockets;
    this.#host = host;
    this.#dispatcher = dispatcher;
    const self = settings.nodeId;
    const topology = {
      self,
      image,
      groupSlot: (groupId: string) => groups.slotOf(groupId),
      transactionSlot: (id: string) => transactions.slotOf(id),
    };
    // Every attempt of every HTTP and RPC request passes here, so this is where logins are checked.
    this.#router = new Router(topology, async (node, request) => {
      const { identity } = request.caller;
      const owner = ownerOf(request.caller);
      const isDataPath = request.api === "Produce" || request.api === "Fetch";
      const isLarge = !isDataPath && estimateSize(request.body) > largeWorkBytes;
      // A burst is harmless here, because each request is submitted before the next one is checked.
      const slice = isLarge ? this.#takeLargeSlice(owner) : this.#takeSlice(owner, false);
      if (slice !== null) await slice;
      if (this.#isStopped) return { kind: "canceled" };
      if (identity?.isValid() === false) return { kind: "revoked" };
      const isLocal = node === self || peers === null;
      const result = await (isLocal ? dispatcher.submit(request) : peers.send(node, request));
      return isResponseWithheld(identity, request.api) ? { kind: "revoked" } : result;
    });
  }

  #currentTurn() {
    this.#turn ??= {
      start: performance.now(),
      end: new Promise((resolve) =>
        setImmediate(() => {
          this.#turn = null;
          resolve();
        }),
      ),
    };
    return this.#turn;
  }

  /**
   * Resolves when the owner may use the data thread. Null if it may now. A caller that is not charged
   * otherwise passes `hold`. The wait then claims `bytes`, and an eviction resolves it at once.
   */
  nextSlice(owner: string, hold?: (onEvict: () => void) => Claim, bytes = 0): Promise<void> | null {
    return this.#takeSlice(owner, this.joinBurst(), hold, bytes);
  }

  /** Like `nextSlice`, before work on a body or a result of this size. The caller keeps it charged. */
  sliceFor(owner: string, bytes: number): Promise<void> | null {
    return bytes > largeWorkBytes ? this.#takeLargeSlice(owner) : this.nextSlice(owner);
  }

  /** It always waits, so that the work runs in a callback of its own. */
  #takeLargeSlice(owner: string): Promise<void> {
    return new Promise((resolve) => void this.#host.slices.wait(owner, resolve, "large"));
  }

  get isTurnLong(): boolean {
    return performance.now() - this.#currentTurn().start > longTurnMs;
  }

  get endOfTurn(): Promise<void> {
    return this.#currentTurn().end;
  }

  /** For a request that should not wait. Returns false if its owner has done that too often. */
  trySkipSlice(owner: string): boolean {
    this.checkMemory();
    if (!this.isTurnLong) return true;
    if (this.#skippedSlices.size === 0) void this.endOfTurn.then(() => this.#skippedSlices.clear());
    const count = (this.#skippedSlices.get(owner) ?? 0) + 1;
    this.#skippedSlices.set(owner, count);
    return count <= skippedSlicesMax;
  }

  /** Call when a WebSocket is closed for its waiting messages. */
  countOverflow(owner: string): void {
    if (!this.isTurnLong) return;
    if (this.#overflows.size === 0) void this.endOfTurn.then(() => this.#overflows.clear());
    this.#overflows.set(owner, (this.#overflows.get(owner) ?? 0) + 1);
  }

  /** If so, queueing the owner's messages in this turn would only prolong it and evict others. */
  isOverflowing(owner: string): boolean {
    return this.#overflows.size > 0 && (this.#overflows.get(owner) ?? 0) >= overflowsMax;
  }

  /**
   * Counts a request that continues, and returns true if it must wait for a slice. Requests that resume
   * from one promise run in lockstep, so all of them would find time left before the first one works.
   */
  joinBurst(): boolean {
    if (this.#burstSize === 0) queueMicrotask(this.#endBurst);
    this.#burstSize += 1;
    return this.#burstSize > burstMax;
  }

  readonly #endBurst = (): void => {
    this.#burstSize = 0;
  };

  #takeSlice(
    owner: string,
    mustWait: boolean,
    hold?: (onEvict: () => void) => Claim,
    bytes = 0,
  ): Promise<void> | null {
    const { slices } = this.#host;
    this.checkMemory();
    const { isTurnLong } = this;
    const canStart = slices.tryStart(owner, mustWait || isTurnLong);
    if (canStart && !mustWait) return null;
    const { promise, resolve } = Promise.withResolvers<void>();
    const cancel = slices.wait(owner, () => {
      claim?.resize(0);
      resolve();
    });
    const claim = hold?.(() => {
      cancel();
      resolve();
    });
    claim?.resize(gatewayRequestBytes + bytes);
    return promise;
  }

  /** Call after an allocation that a client causes, because one turn can make thousands. */
  checkMemory(): void {
    this.#host.checkMemory();
  }

  /** Sends DescribeTopic, which the local node serves synchronously. */
  describeTopic(caller: Caller, name: string): Topic | null {
    return this.#dispatcher.describeTopic({ api: "DescribeTopic", body: { name }, caller });
  }

  /** Runs a request that retains `bytes`. Rejects with `busy` if the owner has used its share. */
  async admit<T>(owner: string, bytes: number, run: (router: Router) => Promise<T>): Promise<T> {
    if (this.#isStopped) throw shuttingDown();
    const { requests } = this.budgets;
    const charged = gatewayRequestBytes + bytes;
    if (!requests.makeRoom(owner, charged)) throw noRequestMemory(requests, owner);
    this.#requestsInFlight += 1;
    requests.charge(owner, charged);
    try {
      return await run(this.#router);
    } finally {
      this.#requestsInFlight -= 1;
      requests.charge(owner, -charged);
    }
  }

  /** Throws `busy` unless the owner may open another stream that holds `bytes`. */
  admitStream(owner: string, bytes = streamBytes): void {
    if (!this.budgets.connections.makeRoom(owner, bytes)) throw tooManyStreams(owner);
  }

  /** Call `admitStream` first, and `removeStream` when it has ended. */
  addStream(owner: string, stream: Stream, bytes = streamBytes): void {
    const claim = this.budgets.connections.claim(owner, () => stream.expire());
    this.#streams.set(stream, claim);
    claim.resize(bytes);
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

  /** Unix ms at the last tick. */
  wallMs(): number {
    return this.#host.node.broker.wall;
  }

  get isIdle(): boolean {
    return this.#requestsInFlight === 0 && this.#streams.size === 0;
  }

  /** Returns consecutive numbers, which spread records without a key over the partitions. */
  nextRoundRobin(): number {
    this.#roundRobin += 1;
    return this.#roundRobin;
  }

  countRejection(reason: string, clientAddress: string): void {
    this.#host.countRejection(reason, clientAddress);
  }

  /** Call about once a second. Expires slow request bodies and idle streams. */
  sweep(now: number, idleMsMax: number): void {
    expireBodies(this.bodies, now);
    for (const stream of this.#streams.keys()) {
      stream.checkLogin?.();
      if (stream.lastActive === null || now - stream.lastActive <= idleMsMax) continue;
      this.countRejection("http stream idle", "http");
      stream.expire();
    }
  }

  /** Ends all long polls and streams. Other requests run to completion. */
  endStreams(): void {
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
