// The Kafka listener: accepts connections, and closes those that are idle or too slow.

import type { TCPSocketListener } from "bun";
import { formatAddress, unmapAddress } from "../../base/address.ts";
import { receiveTimeoutMs, outputBytesMax, outputStallMs } from "../../base/limits.ts";
import type { ServerTls } from "../config/certificates.ts";
import type { Host } from "../host.ts";
import { KafkaConnection, type KafkaSocket } from "./connection.ts";
import { AssemblyPool } from "./frame_decoder.ts";
import { RequestBudget } from "./request_budget.ts";

/** Dynamic configs. Changes to the last two affect only new connections. */
export interface KafkaLimits {
  readonly idleMsMax: number;
  readonly connectionsMax: (nodeCount: number) => number;
  /** Largest request. */
  readonly bytesMax: number;
}

export interface KafkaListenerOptions {
  readonly hostname: string;
  readonly port: number;
  /** The advertised address. Null advertises the address that the client connected to. */
  readonly advertised: { readonly host: string; readonly port: number } | null;
  readonly limits: KafkaLimits;
  /** Null for plaintext. */
  readonly tls: ServerTls | null;
}

export class KafkaListener {
  readonly #host: Host;
  readonly #options: KafkaListenerOptions;
  readonly #pool = new AssemblyPool();
  readonly #budget = new RequestBudget();
  readonly #connections = new Set<KafkaConnection>();
  limits: KafkaLimits;
  /** Connections rejected since the last sweep, which logs them in one line. */
  #rejectedCount = 0;
  /** One per address family when listening on loopback. */
  readonly #listeners: TCPSocketListener<KafkaConnection | undefined>[];

  constructor(host: Host, options: KafkaListenerOptions) {
    this.#host = host;
    this.#options = options;
    this.limits = options.limits;
    const first = this.#listen(options.hostname, options.port, options.tls);
    this.#listeners = [first];
    // A client may resolve `localhost` to ::1, so listen on both loopback addresses.
    if (options.hostname !== "127.0.0.1") return;
    try {
      this.#listeners.push(this.#listen("::1", first.port, options.tls));
    } catch (error) {
      host.log("debug", "loopback-ipv6", {
        because: error instanceof Error ? error.message : String(error),
      });
    }
  }

  /**
   * Uses these certificates for new connections and keeps the existing connections. Bun cannot
   * update a listener's certificates, so a new listener briefly shares the port with the old one.
   */
  renew(tls: ServerTls): void {
    for (const [i, old] of this.#listeners.entries()) {
      this.#listeners[i] = this.#listen(old.hostname, old.port, tls);
      old.stop(false);
    }
  }

  #listen(
    hostname: string,
    port: number,
    tls: ServerTls | null,
  ): TCPSocketListener<KafkaConnection | undefined> {
    const host = this.#host;
    return Bun.listen<KafkaConnection | undefined>({
      hostname,
      port,
      ...(tls !== null && { tls, reusePort: true }),
      socket: {
        open: (socket) => {
          const { bytesMax } = this.limits;
          if (!this.#canAccept(unmapAddress(socket.remoteAddress))) {
            this.#rejectedCount += 1;
            host.countRejection("too many connections", socket.remoteAddress);
            socket.end();
            return;
          }
          const delayMs = host.quotas.admitConnection(unmapAddress(socket.remoteAddress));
          if (delayMs === null) {
            host.countRejection("connection rate exceeded", socket.remoteAddress);
            socket.end();
            return;
          }
          socket.setNoDelay(true);
          socket.setKeepAlive(true, 60_000);
          const connection = new KafkaConnection(
            host,
            socket,
            this.#pool,
            this.#budget,
            this.#options.advertised,
            bytesMax,
            tls === null,
          );
          connection.throttle.mute(delayMs);
          socket.data = connection;
          this.#connections.add(connection);
          connection.isHandshaking = tls !== null;
        },
        // With this handler, Bun calls `open` before the handshake, so the limits apply to it too.
        ...(tls !== null && {
          handshake: (socket: KafkaSocket, success: boolean, problem: Error | null) => {
            // `problem` is about the client certificate, which matters only if one is required.
            const isTrusted = success && (problem === null || tls.requestCert !== true);
            if (!isTrusted) socket.data?.close("TLS handshake failed");
            else if (socket.data !== undefined) socket.data.isHandshaking = false;
          },
        }),
        data: (socket, chunk) => {
          const connection = socket.data;
          if (connection === undefined) return;
          connection.onData(chunk);
          host.flush();
        },
        drain: (socket) => {
          socket.data?.onDrain();
          host.flush();
        },
        close: (socket) => this.#onClose(socket.data),
        error: (socket, error) => {
          // The reason is a metric label, so use the error code rather than the message.
          const code = "code" in error ? String(error.code) : error.name;
          host.countRejection(`socket error: ${code}`, socket.remoteAddress);
          socket.end();
          this.#onClose(socket.data);
        },
      },
    });
  }

  get #connectionsMax(): number {
    const { configs, nodeCount } = this.#host.node.broker.image;
    return Math.min(this.limits.connectionsMax(nodeCount), configs.brokerNumber("max.connections"));
  }

  /** The limits are dynamic broker configs. Lowering one does not close existing connections. */
  #canAccept(address: string): boolean {
    if (this.#connections.size >= this.#connectionsMax) return false;
    let remaining = this.#host.node.broker.image.configs.connectionLimitOf(address);
    if (remaining > this.#connections.size) return true;
    for (const { peer } of this.#connections) if (peer === address) remaining -= 1;
    return remaining > 0;
  }

  get connectionCount(): number {
    return this.#connections.size;
  }

  get address(): string {
    return formatAddress({ host: this.#options.hostname, port: this.port });
  }
  get port(): number {
    return this.#listeners[0]?.port ?? this.#options.port;
  }

  /** Called about once a second. */
  sweep(now: number): void {
    if (this.#rejectedCount > 0) {
      this.#host.log("warn", "connections-rejected", {
        count: this.#rejectedCount,
        max: this.#connectionsMax,
      });
      this.#rejectedCount = 0;
    }
    for (const connection of this.#connections) {
      const { isHandshaking, holdingSince, lastActive } = connection;
      if (isHandshaking && now - lastActive > receiveTimeoutMs)
        connection.close("TLS handshake timed out");
      // Kafka has no time limit for receiving a request, so ours applies only when memory is short.
      else if (
        this.#budget.isExhausted &&
        holdingSince >= 0 &&
        now - holdingSince > receiveTimeoutMs
      )
        connection.close("request memory exhausted");
      else if (now - lastActive > this.limits.idleMsMax) connection.close("idle");
      // Slow consumers are tolerated as long as there is memory for their responses.
      else if (
        connection.stalledMs(now) > outputStallMs &&
        this.#host.unsent.bytes > outputBytesMax
      )
        connection.close("response not read in time");
      if (connection.closed) this.#connections.delete(connection);
    }
  }

  /** Stops accepting connections. Existing ones stay open until `closeAll`. */
  stopAccepting(): void {
    for (const listener of this.#listeners) listener.stop(false);
  }

  /** Stops starting requests. Returns true once every accepted Produce has its response. */
  finish(): boolean {
    let hasPendingWork = false;
    for (const connection of this.#connections) {
      connection.finish();
      hasPendingWork ||= connection.hasPendingWork;
    }
    return !hasPendingWork;
  }

  closeAll(): void {
    for (const connection of this.#connections) connection.close("shutting down");
    this.#connections.clear();
  }

  #onClose(connection: KafkaConnection | undefined): void {
    if (connection === undefined) return;
    connection.onClose();
    this.#connections.delete(connection);
    this.#host.flush();
  }
}
