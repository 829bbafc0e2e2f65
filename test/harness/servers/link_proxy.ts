// Puts Kafka clients behind distant, slow or dead links. It works where the kernel has no netem, at the cost
// of copying every byte in this process. A node must advertise the proxy's address.

import { connect, createServer, type Server, type Socket } from "node:net";
import { parseAddress } from "../kafka/connection.ts";
import { freePort } from "../process/child.ts";

export type Direction = "request" | "response";

/** Carries the bytes of one connection in one direction. It may pause `from`. */
export type Pipe = (bytes: Buffer) => void;

/** What lies between a client and the nodes. */
export interface Link {
  pipe(from: Socket, to: Socket, direction: Direction): Pipe;
}

/** A link with a delay and a rate, each of which applies to each connection and direction. */
export class SlowLink implements Link {
  readonly bytes: Record<Direction, number> = { request: 0, response: 0 };
  readonly #delayMs: number;
  readonly #bytesPerMs: number;
  #generation = 0;

  /** Timers round the delay up. */
  constructor({ delayMs = 0, bytesPerSecond = Infinity } = {}) {
    this.#delayMs = delayMs;
    this.#bytesPerMs = bytesPerSecond / 1000;
  }

  /** The open connections carry nothing from now on, and neither end learns of that. New ones work. */
  silence(): void {
    this.#generation += 1;
  }

  pipe(from: Socket, to: Socket, direction: Direction): Pipe {
    const generation = this.#generation;
    const pieceBytes = this.#bytesPerMs * 20;
    const pieces: Buffer[] = [];
    let freeAt = 0;
    const deliver = (): void => {
      const piece = pieces.shift() ?? Buffer.alloc(0);
      if (generation === this.#generation) to.write(piece);
      if (pieces.length === 0) from.resume();
    };
    return (bytes) => {
      const now = performance.now();
      this.bytes[direction] += bytes.length;
      if (bytes.length > pieceBytes) from.pause();
      for (let at = 0; at < bytes.length; at += pieceBytes) {
        const piece = bytes.subarray(at, Math.min(bytes.length, at + pieceBytes));
        freeAt = Math.max(freeAt, now) + piece.length / this.#bytesPerMs;
        pieces.push(piece);
        setTimeout(deliver, freeAt - now + this.#delayMs);
      }
    };
  }
}

const direct: Link = { pipe: (_, to) => (bytes) => void to.write(bytes) };

export class LinkProxy implements Disposable {
  /** By the client ID of a connection's first request. */
  readonly links = new Map<string, Link>();
  readonly #defaultLink: Link;
  readonly #servers: Server[] = [];
  readonly #sockets = new Set<Socket>();

  constructor(defaultLink = direct) {
    this.#defaultLink = defaultLink;
  }

  /** Returns an address whose connections are forwarded to `address`. */
  forward(address: string, ownPort = freePort()): string {
    const { hostname: host, port } = parseAddress(address);
    const server = createServer({ noDelay: true }, (client) => {
      const node = connect({ host, port, noDelay: true });
      this.#closeTogether(client, node);
      this.#closeTogether(node, client);
      let toNode: Pipe | null = null;
      client.on("data", (bytes: Buffer) => {
        if (toNode === null) {
          const link = this.links.get(clientIdOf(bytes)) ?? this.#defaultLink;
          toNode = link.pipe(client, node, "request");
          node.on("data", link.pipe(node, client, "response"));
        }
        toNode(bytes);
      });
    });
    this.#servers.push(server.listen(ownPort, host));
    return `${host}:${ownPort}`;
  }

  #closeTogether(socket: Socket, other: Socket): void {
    this.#sockets.add(socket);
    socket.on("error", () => socket.destroy());
    socket.on("close", () => {
      this.#sockets.delete(socket);
      other.destroy();
    });
  }

  [Symbol.dispose](): void {
    for (const server of this.#servers) server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}

/** The ID follows the size, the API key, the version and the correlation ID. */
function clientIdOf(request: Buffer): string {
  const start = 14;
  return request.subarray(start, start + request.readInt16BE(start - 2)).toString();
}
