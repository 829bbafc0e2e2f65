// The gateway is the only way from the HTTP and RPC listeners to the broker. It holds what their
// requests share: routing, memory budgets and open streams. Each request runs in a `Session`.

import { httpProduceBytesMax, httpRequestsMax } from "../../base/limits.ts";
import type { Budgets } from "../../contracts/host/memory_plan.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import type { Topic, Authorizer } from "../../core/metadata/metadata.ts";
import type { Host } from "../host/host.ts";
import type { AuditLog } from "../access/audit_log.ts";
import type { Log } from "../observability/log.ts";
import type { ClientQuotas } from "../access/quotas/client_quotas.ts";
import type { Dispatcher } from "../requests/dispatcher.ts";
import type { PeerRequests } from "../requests/peer_requests.ts";
import { BodyBudget } from "./bodies.ts";
import { busy, shuttingDown } from "./problems.ts";
import { Router } from "./router.ts";

/** A long-lived request or response: NDJSON, server-sent events, a WebSocket or an RPC stream. */
export interface Stream {
  /** Ends the stream because the node is shutting down. */
  end(): void;
  /** Monotonic ms of the client's last activity. Null: the stream detects dead clients itself. */
  readonly lastActive: number | null;
  /** Ends the stream because the client exceeded the idle timeout. */
  expire(): void;
}

export class Gateway {
  readonly log: Log;
  readonly version: string;
  readonly authorizer: Authorizer;
  readonly featureLevel: () => number;
  readonly audit: AuditLog;
  readonly quotas: ClientQuotas;
  readonly budgets: Budgets;
  readonly streams = new Set<Stream>();
  /** Open polls, which are aborted at shutdown. */
  readonly polls = new Set<AbortController>();
  readonly bodies = new BodyBudget(() => this.now());
  readonly #host: Host;
  readonly #dispatcher: Dispatcher;
  readonly #router: Router;
  #requestsInFlight = 0;
  #bytesInFlight = 0;
  #roundRobin = 0;
  #isStopped = false;

  /** `peers` is null if the node has no peer listener. */
  constructor(host: Host, dispatcher: Dispatcher, peers: PeerRequests | null, log: Log) {
    const { image, settings, groups, transactions } = host.node.broker;
    this.log = log;
    this.version = settings.version;
    this.authorizer = image.authorizer;
    this.featureLevel = () => image.featureLevel;
    this.audit = host.audit;
    this.quotas = host.quotas;
    this.budgets = host.node.broker.budgets;
    this.#host = host;
    this.#dispatcher = dispatcher;
    const self = settings.nodeId;
    const topology = {
      self,
      image,
      groupSlot: (groupId: string) => groups.slotOf(groupId),
      transactionSlot: (id: string) => transactions.slotOf(id),
    };
    this.#router = new Router(topology, (node, request) => {
      if (this.#isStopped) return Promise.resolve({ kind: "canceled" });
      const isLocal = node === self || peers === null;
      return isLocal ? dispatcher.submit(request) : peers.send(node, request);
    });
  }

  /** Sends DescribeTopic, which the local node serves synchronously. */
  describeTopic(caller: Caller, name: string): Topic | null {
    return this.#dispatcher.describeTopic({ api: "DescribeTopic", body: { name }, caller });
  }

  /** Runs a request that retains `bytes` until it completes. Rejects with `busy` over the limits. */
  async admit<T>(bytes: number, run: (router: Router) => Promise<T>): Promise<T> {
    if (this.#isStopped) throw shuttingDown();
    if (this.#requestsInFlight >= httpRequestsMax) throw busy();
    if (this.#bytesInFlight + bytes > httpProduceBytesMax) throw busy();
    this.#requestsInFlight += 1;
    this.#bytesInFlight += bytes;
    try {
      return await run(this.#router);
    } finally {
      this.#requestsInFlight -= 1;
      this.#bytesInFlight -= bytes;
    }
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
    return this.#requestsInFlight === 0 && this.streams.size === 0;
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
    this.bodies.sweep(now);
    for (const stream of this.streams) {
      if (stream.lastActive === null || now - stream.lastActive <= idleMsMax) continue;
      this.countRejection("http stream idle", "http");
      stream.expire();
    }
  }

  /** Ends all long polls and streams. Other requests run to completion. */
  endStreams(): void {
    for (const poll of this.polls) poll.abort();
    for (const stream of this.streams) stream.end();
  }

  /** Rejects all further requests. */
  stop(): void {
    this.#isStopped = true;
    this.endStreams();
  }
}
