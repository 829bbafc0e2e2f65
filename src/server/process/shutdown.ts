// The order in which a node stops serving its clients and peers (ADR 191). A batch that is appended but
// not acknowledged would be resent, and stored twice if its producer is not idempotent. So a node
// completes its writes before it gives up their partitions, and stays while its peers complete theirs.
//
// The steps do no I/O and read no clock of their own, so the simulator runs them too.

import type { Input } from "../../contracts/host/node_contract.ts";
import type { DataNode } from "../../core/node/node.ts";

/**
 * A signal to all nodes reaches each at its own time. A node keeps serving for this long, so that it does
 * not give its partitions to nodes that stop a moment later. They would all move back after the restart.
 */
const signalSkewMs = 100;
/** How long shutdown waits for in-flight requests to complete. */
const drainMsMax = 5000;
/** The handover fails produces that are still in flight, so they get this head start. */
const handoverDelayMsMax = 1000;
/** How long a node that has handed over its partitions names the new leaders to its producers. */
const redirectMs = 500;
/** How long a node stays as a replica and voter for other nodes that stop at the same time. */
const lingerMsMax = 1000;

/** What a shutdown needs from its process. */
export interface StoppingServer {
  readonly broker: DataNode["broker"];
  /** Monotonic milliseconds. */
  now(): number;
  input(input: Input): void;
  /** Rejects new connections, and the requests that other nodes forward. */
  stopAccepting(): void;
  /** Stops starting requests. Returns true once every accepted write has its response. */
  finishRequests(): boolean;
  hasProducers(): boolean;
  /** Starts Kafka requests again, until the next `finishRequests`. */
  reopen(): void;
  /** Asks the nodes that have forwarded requests to confirm that they have the responses. */
  confirmResponses(): void;
  isConfirming(): boolean;
  closeClients(): void;
  log(event: string, fields: Readonly<Record<string, number>>): void;
}

/** The caller pauses for about a millisecond at each step, and keeps the node ticking. */
type Waits<T = void> = Generator<void, T, void>;

/** `stallMs` is how long to wait for other nodes without progress. The process can exit afterward. */
export function* shutDown(server: StoppingServer, stallMs: number): Waits {
  const { handover } = server.broker;
  function* waitFor(isDone: () => boolean, timeoutMs: number): Waits {
    const deadline = server.now() + timeoutMs;
    while (!isDone() && server.now() < deadline) yield;
  }

  server.input({ kind: "stopping", hasFinishedWrites: false });
  yield* waitFor(() => !handover.hasUnmarkedSuccessors, signalSkewMs);
  server.broker.clientProposals.isStopping = true;
  server.stopAccepting();
  yield* waitFor(() => server.finishRequests(), handoverDelayMsMax);
  const hasOffered = yield* handOver(server, stallMs);
  // Producers get NOT_LEADER_OR_FOLLOWER with the new leader (KIP-951). After a closed connection, some
  // wait for their next periodic metadata refresh. The handover has completed the consumers' fetches in
  // the same way. A node that still leads must not reopen, because its peers are probably stopping too.
  if (hasOffered && server.hasProducers() && !handover.isLeading) {
    server.reopen();
    yield* waitFor(() => !server.hasProducers() || handover.isLeading, redirectMs);
  }
  yield* waitFor(() => server.finishRequests(), drainMsMax - handoverDelayMsMax);
  server.input({ kind: "stopping", hasFinishedWrites: true });
  server.confirmResponses();
  yield* waitFor(() => !server.isConfirming(), stallMs);
  server.closeClients();
  yield* waitFor(() => !handover.isNeededByPeers || !server.broker.hasController, lingerMsMax);
}

/** Returns whether the node has offered any partition to another leader. */
function* handOver(server: StoppingServer, stallMs: number): Waits<boolean> {
  const { broker } = server;
  const { handover } = broker;
  if (!broker.hasController) return false;
  server.input({ kind: "hand-over" });
  let partitions = 0;
  let progressAt = server.now();
  while (handover.isBusy && broker.hasController && server.now() - progressAt < stallMs) {
    yield;
    if (handover.transferredCount > partitions) progressAt = server.now();
    partitions = handover.transferredCount;
  }
  // The next leaders of queues wait for the locks of the running jobs (ADR 234).
  while (broker.shares.loaded.retiringCount > 0 && server.now() - progressAt < stallMs) yield;
  const remaining = handover.remainingCount;
  if (partitions + remaining > 0) server.log("leadership-transferred", { partitions, remaining });
  return partitions + remaining > 0;
}
