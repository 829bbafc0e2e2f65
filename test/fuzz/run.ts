// Applies fuzz steps to one fresh in-process node over a few connections, and checks each step.

import type { KafkaConnection } from "../../src/server/listeners/kafka/connection.ts";
import { apis } from "../../src/wire/apis.ts";
import { encodeRequestFrame } from "../../src/wire/frame.ts";
import { Writer } from "../../src/wire/writer.ts";
import { InProcessNode, MemorySocket } from "./in_process_node.ts";
import { Finding, ResponseChecker } from "./response_checker.ts";
import { topics } from "./request_generator.ts";
import { Vocabulary } from "./vocabulary.ts";

export const connections = 4;
/** The client disconnects once an incomplete frame exceeds this size. */
const partialBytesMax = 8 * 1024;
/** At least as long as any timeout that a request can specify. */
const longestTimeoutMs = 0x7fffffff;
/** Allocation allowed even for a tiny frame. */
const reservedFloor = 256;

/**
 * CPU time of this thread only, which excludes JIT compilation and concurrent garbage collection.
 */
function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

export interface Step {
  readonly connection: number;
  readonly chunks: readonly Uint8Array[];
  /** Bytes that the client reads at a time, or 0 for no limit. */
  readonly window: number;
  readonly tickMs: number;
  /** After the step, advance time until every request must have completed. */
  readonly expiresTimeouts: boolean;
  readonly disconnect: boolean;
  /** The request was changed after encoding. */
  readonly mutated: boolean;
}

interface Client {
  readonly peer: MemorySocket;
  readonly checker: ResponseChecker;
  readonly connection: KafkaConnection;
  slow: boolean;
}

export class FuzzRun {
  readonly vocabulary = new Vocabulary();
  readonly node: InProcessNode;
  readonly #clients: (Client | null)[] = Array.from({ length: connections }, () => null);
  responses = 0;
  errors = 0;
  closed = 0;
  /** CPU time that the node has spent on requests. */
  spentMs = 0;

  constructor() {
    this.node = new InProcessNode({
      "offsets.topic.num.partitions": "2",
      "group.initial.rebalance.delay.ms": "0",
    });
    this.#createTopics();
  }

  /** Creates the topics that generated requests refer to. */
  #createTopics(): void {
    const writer = new Writer();
    const value = {
      topics: topics.map(([name, numPartitions, configs]) => ({
        name,
        numPartitions,
        replicationFactor: 1,
        assignments: [],
        configs: Object.entries(configs).map(([key, text]) => ({ name: key, value: text })),
      })),
      timeoutMs: 1000,
      validateOnly: false,
    };
    encodeRequestFrame(apis.CreateTopics, 7, 1, "fuzz", writer, value);
    this.apply({
      connection: 0,
      chunks: [writer.written()],
      window: 0,
      tickMs: 100,
      expiresTimeouts: false,
      disconnect: true,
      mutated: false,
    });
    if (this.responses !== 1 || this.errors > 0) throw new Error("cannot create the topics");
  }

  apply(step: Step): void {
    const client = this.#clients[step.connection] ?? this.#connect(step.connection);
    const { peer, checker, connection } = client;
    client.slow = step.window > 0;
    peer.window = client.slow ? step.window : Number.POSITIVE_INFINITY;
    let bytes = checker.partialBytes;
    for (const chunk of step.chunks) {
      bytes += chunk.length;
      const before = this.node.pool.reserved;
      checker.onSend(chunk);
      this.#measure(() => this.node.receive(connection, chunk));
      this.#checkAllocation(this.node.pool.reserved - before, bytes);
    }
    this.#measure(() => this.node.runUntilIdle());
    this.#drain(client);
    if (step.tickMs > 0) this.node.tick(step.tickMs);
    if (step.expiresTimeouts) this.#expireTimeouts();
    this.#collect();
    if (this.#clients[step.connection] !== client) return;
    if (step.disconnect || checker.partialBytes > partialBytesMax)
      this.#disconnect(step.connection, client);
  }

  #measure(run: () => void): void {
    const started = cpuMs();
    run();
    this.spentMs += cpuMs() - started;
  }

  #checkAllocation(reserved: number, bytes: number): void {
    if (reserved > 4 * bytes + reservedFloor) {
      throw new Finding(`${reserved} bytes allocated after receiving ${bytes}`);
    }
  }

  #connect(at: number): Client {
    const peer = new MemorySocket();
    const connection = this.node.connect(peer);
    const client = { peer, checker: new ResponseChecker(this.vocabulary), connection, slow: false };
    this.#clients[at] = client;
    return client;
  }

  #disconnect(at: number, { connection, checker }: Client): void {
    this.#clients[at] = null;
    this.node.disconnect(connection);
    this.#count(checker);
  }

  #count(checker: ResponseChecker): void {
    this.responses += checker.responses;
    this.errors += checker.errors;
    checker.responses = 0;
    checker.errors = 0;
  }

  /** Reads the output that the client's small window held back. */
  #drain({ peer, checker, connection }: Client): void {
    while (!peer.closed) {
      const bytes = peer.take();
      checker.onReceive(bytes);
      if (bytes.length === 0 || peer.window === Number.POSITIVE_INFINITY) break;
      // Grow the window, so that a large response takes few rounds.
      peer.window *= 2;
      this.node.drain(connection);
    }
    peer.window = Number.POSITIVE_INFINITY;
  }

  #collect(): void {
    for (let at = 0; at < connections; at += 1) {
      const client = this.#clients[at];
      if (client === null || client === undefined) continue;
      client.checker.onReceive(client.peer.take());
      this.#count(client.checker);
      if (!client.peer.closed) continue;
      client.checker.onClose(client.slow);
      this.#clients[at] = null;
      this.closed += 1;
    }
  }

  /** Checks that no request is outstanding once every timeout has expired. */
  #expireTimeouts(): void {
    // Members that join late trigger another rebalance.
    for (let i = 0; i < 4; i += 1) this.node.tick(longestTimeoutMs);
    this.#collect();
    for (const [at, client] of this.#clients.entries()) {
      if (client === null) continue;
      if (!client.checker.isIdle)
        throw new Finding(`${client.checker.oldestInFlight}: no response or disconnect`);
      if (client.checker.partialBytes > 0) this.#disconnect(at, client);
    }
  }
}
