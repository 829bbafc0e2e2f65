// Writes a connection's requests to its socket in pieces. A socket reports only that the kernel has accepted
// a whole write, so one large write would look like silence for as long as a slow link takes to carry it.

import type { Socket } from "node:net";

/** Within the default request timeout, a link of 35 kbit/s carries one piece. */
const pieceBytesMin = 128 * 1024;
/** With TLS, Node writes one piece per turn of the event loop, so pieces double while each takes under `quickMs`. */
const pieceBytesMax = 1024 * 1024;
const quickMs = 100;

export interface OutboxHost {
  /** The kernel has accepted the piece that starts at this position of the stream. */
  onAccepted(position: number): void;
  onError(): void;
}

export class Outbox {
  /** The position in the stream after the last request. */
  end = 0;
  readonly #socket: Socket;
  readonly #host: OutboxHost;
  /** What the socket has yet to get, in order. */
  readonly #queue: Uint8Array[] = [];
  /** The positions up to which the socket has got the bytes, and the kernel has accepted them. */
  #written = 0;
  #accepted = 0;
  #limit = Infinity;
  #pieceBytes = pieceBytesMin;

  constructor(socket: Socket, host: OutboxHost) {
    this.#socket = socket;
    this.#host = host;
  }

  get isEmpty(): boolean {
    return this.#accepted === this.end;
  }

  add(request: Uint8Array): void {
    this.end += request.length;
    this.#queue.push(request);
    this.#write();
  }

  /** Holds back the first request that ends more than `bytes` after those added so far, and all later ones. */
  allowOnly(bytes: number): void {
    this.#limit = this.end + bytes;
    this.#write();
  }

  #write(): void {
    const pieceBytes = this.#pieceBytes;
    while (this.#written - this.#accepted < pieceBytes && !this.#socket.destroyed) {
      const [next] = this.#queue;
      if (next === undefined || this.#written + next.length > this.#limit) return;
      const piece = next.length > pieceBytes ? next.subarray(0, pieceBytes) : next;
      if (piece === next) this.#queue.shift();
      else this.#queue[0] = next.subarray(pieceBytes);
      const position = this.#written;
      const writtenAt = piece.length === pieceBytes ? performance.now() : null;
      this.#written += piece.length;
      this.#socket.write(piece, (error) => {
        if (error) return this.#host.onError();
        this.#accepted += piece.length;
        if (writtenAt !== null) this.#resize(performance.now() - writtenAt);
        this.#host.onAccepted(position);
        this.#write();
      });
    }
  }

  #resize(pieceMs: number): void {
    this.#pieceBytes =
      pieceMs < quickMs ? Math.min(pieceBytesMax, 2 * this.#pieceBytes) : pieceBytesMin;
  }
}
