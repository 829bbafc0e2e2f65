// The data thread's connections to the nodes in the metadata, for replication and forwarded
// requests.

import { type NodeId, nodeId } from "../base/ids.ts";
import type { LinkMeter } from "../base/link_progress.ts";
import type { PeerNetwork, Host } from "./host/host.ts";
import { holdJit } from "./runtime/jit.ts";
import type { Log } from "./observability/log.ts";
import { isOffline } from "../contracts/host/commands.ts";
import { traceparentLength } from "./observability/tracing/trace_frame.ts";
import { ForwardedRequests } from "./requests/forwarded_requests.ts";
import { linkSampleMs, LinkStatistics } from "./peers/link_statistics.ts";
import { PeerTransport, type PeerSelf, type PeerSink } from "./peers/peers.ts";
import type { PeerCredentials } from "./config/security.ts";

/** A write of this size costs little more than its bytes, so waiting for more would only take memory. */
const deferredBytesMax = 512 * 1024;

export interface DataPeersOptions {
  readonly self: PeerSelf;
  readonly hostname: string;
  /** 0 picks a free port. */
  readonly port: number;
  readonly host: Host;
  readonly log: Log;
}

export class DataPeers implements PeerSink, PeerNetwork {
  readonly requests: ForwardedRequests;
  readonly #peers: PeerTransport;
  readonly #host: Host;
  readonly #linkTimer: Timer;
  #unflushedBytes = 0;
  #isFlushScheduled = false;
  #isExpedited = false;
  #hasConnectedToAll = false;

  constructor({ self, hostname, port, host, log }: DataPeersOptions) {
    this.#host = host;
    this.#peers = PeerTransport.listen({
      self,
      channel: "data",
      host: hostname,
      port,
      sink: this,
      budget: host.budgets.replication,
      log,
    });
    this.requests = new ForwardedRequests(this.#peers, host.budgets, host.slices);
    host.peers = this;
    const statistics = new LinkStatistics();
    this.#linkTimer = setInterval(() => {
      const links = statistics
        .add(this.#peers.sampleConnections(), performance.now())
        .filter(({ peer }) => host.node.broker.image.nodeOf(nodeId(peer)) !== undefined);
      host.input({ kind: "links", links });
    }, linkSampleMs).unref();
  }

  get port(): number {
    return this.#peers.port;
  }

  get linkMeter(): LinkMeter {
    return this.#peers;
  }

  /** Updates the peer list after a metadata change. */
  refresh(): void {
    const { image, settings } = this.#host.node.broker;
    if (image.clusterId !== "") this.#peers.join(image.clusterId, image.featureLevel);
    const peers = [...image.nodes()].filter(({ node }) => node !== settings.nodeId);
    // Fail over without waiting for the liveness check.
    for (const { node, state } of peers) if (isOffline(state)) this.requests.onDisconnect(node);
    this.#peers.setPeers(
      peers.map(({ node, peerHost, dataPort }) => ({ node, host: peerHost, port: dataPort })),
    );
  }

  /**
   * Empty once this process has been connected to all online nodes. A peer can have a stale address for
   * a restarted node, and a rolling restart must not continue before health has had time to notice.
   */
  notReadyReasons(): readonly string[] {
    if (this.#hasConnectedToAll) return [];
    const missing = [...this.#host.node.broker.image.nodes()]
      .filter(({ state, isIsolated }) => !isOffline(state) && !isIsolated)
      .filter(({ node }) => node !== this.#peers.self.node && !this.#peers.isConnected(node));
    this.#hasConnectedToAll = missing.length === 0;
    return missing.map(({ node }) => `not yet connected to node ${node} in both directions`);
  }

  renew(credentials: PeerCredentials): void {
    this.#peers.renew(credentials);
  }

  isolate(nodes: ReadonlySet<NodeId>): void {
    this.#peers.isolate(nodes);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): void {
    for (const part of parts) this.#unflushedBytes += part.byteLength;
    this.#peers.send(to, parts);
  }

  hasRoom(to: NodeId, bytes: number): boolean {
    return this.#peers.hasRoom(to, bytes);
  }

  expedite(): void {
    this.#isExpedited = true;
  }

  /**
   * All sockets that are readable in one turn of the event loop share one write to each peer. An
   * expedited turn has a second write, at its first flush.
   */
  flush(): void {
    if (this.#unflushedBytes >= deferredBytesMax) return this.#write();
    const hasOutput = this.#unflushedBytes > 0 || this.#host.node.isTurnOpen;
    if (!hasOutput || this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    setImmediate(this.#endTurn);
    if (this.#isExpedited) this.#write();
  }

  readonly #endTurn = (): void => {
    this.#isFlushScheduled = false;
    this.#write();
  };

  #write(): void {
    if (this.#host.node.isTurnOpen) this.#host.input({ kind: "end-of-turn" });
    // A follower stays expedited until it has something to send, which is its acknowledgment.
    if (this.#unflushedBytes > 0) this.#isExpedited = false;
    this.#unflushedBytes = 0;
    this.#peers.flush();
  }

  onFrame(from: NodeId, message: Uint8Array): void {
    const { tracer } = this.#host;
    if (message.byteLength === traceparentLength) return tracer?.onTraceFrame(from, message);
    tracer?.enterFrame(from);
    this.#host.input({ kind: "peer", from, message });
    tracer?.leaveFrame();
  }

  onInboundClosed(from: NodeId): void {
    // The peer may have crashed, and the hold must begin before the metadata shows that.
    holdJit();
    this.#host.input({ kind: "peer-closed", from });
    this.#host.wake();
  }

  onIdle(): void {
    this.#host.wake();
    this.#host.flush();
  }

  close(): void {
    clearInterval(this.#linkTimer);
    this.#write();
    this.#peers.close();
  }
}
