// The data thread's connections to the nodes in the metadata, for replication and forwarded
// requests.

import type { NodeId } from "../base/ids.ts";
import type { Company, Host } from "./host.ts";
import type { Log } from "./observability/log.ts";
import { isOffline } from "../base/commands.ts";
import { PeerRequests } from "./requests/peer_requests.ts";
import { Peers, type PeerSelf, type PeerSink } from "./peers/peers.ts";

export interface DataPeersOptions {
  readonly self: PeerSelf;
  readonly hostname: string;
  /** 0 picks a free port. */
  readonly port: number;
  readonly host: Host;
  readonly log: Log;
}

export class DataPeers implements PeerSink, Company {
  readonly requests: PeerRequests;
  readonly #peers: Peers;
  readonly #host: Host;

  constructor({ self, hostname, port, host, log }: DataPeersOptions) {
    this.#host = host;
    this.#peers = Peers.listen({ self, channel: "data", host: hostname, port, sink: this, log });
    this.requests = new PeerRequests(this.#peers);
    host.company = this;
  }

  get port(): number {
    return this.#peers.port;
  }

  /** Updates the peer list after a metadata change. */
  refresh(): void {
    const { image, settings } = this.#host.node.broker;
    if (image.clusterId !== "") this.#peers.join(image.clusterId, image.featureLevel);
    const peers = [...image.nodes()].filter(({ node }) => node !== settings.nodeId);
    // Fail over without waiting for the liveness check.
    for (const { node, state } of peers) if (isOffline(state)) this.requests.down(node);
    this.#peers.know(
      peers.map(({ node, peerHost, dataPort }) => ({ node, host: peerHost, port: dataPort })),
    );
  }

  cut(nodes: ReadonlySet<NodeId>): void {
    this.#peers.cut(nodes);
  }

  send(to: NodeId, head: Uint8Array, payload: Uint8Array): void {
    this.#peers.send(to, payload.byteLength === 0 ? [head] : [head, payload]);
  }

  flush(): void {
    this.#peers.flush();
  }

  frame(from: NodeId, message: Uint8Array): void {
    this.#host.input({ kind: "peer", from, message });
  }

  idle(): void {
    this.#host.work();
    this.#host.flush();
  }

  close(): void {
    this.#peers.close();
  }
}
