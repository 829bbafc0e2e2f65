// Passes a socket's bytes to node:http2, one request at a time. Given the socket itself, its parser
// would decode all headers of a read in one native call, even for refused streams and after the session
// has been destroyed. That can be thousands of header objects of 1 MB each (see integer_names.ts).

import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { grpcCallsMax } from "../../../base/limits.ts";

/** Source: RFC 9113, sections 3.4, 4.1, 6.2 and 6.10. */
const prefaceBytes = 24;
const frameHeaderBytes = 9;
const FrameType = { headers: 1, continuation: 9 } as const;
/** A client cannot start more than `grpcCallsMax` calls before it reads a response or cancels one. */
export const headerFramesPerReadMax = 4 * grpcCallsMax;
/** No method takes a stream of messages, so a call has few frames. A read has room for 50,000. */
export const framesPerReadMax = 20 * grpcCallsMax;

export interface RelayHost {
  /** Called after the parser has read a frame with headers. */
  onHeaders(): void;
  /** Called before the connection is closed for sending too many frames at once. */
  onFlood(): void;
}

export class FrameRelay extends Duplex {
  readonly #socket: Socket;
  readonly #host: RelayHost;
  readonly #header = Buffer.alloc(frameHeaderBytes);
  #headerLength = 0;
  /** What is left of the preface or of the current frame's payload. */
  #payloadLeft = prefaceBytes;
  #hasHeaders = false;
  #framesInRead = 0;

  constructor(socket: Socket, host: RelayHost) {
    super();
    this.#socket = socket;
    this.#host = host;
    const { localPort, remoteAddress, remotePort } = socket;
    Object.assign(this, { localPort, remoteAddress, remotePort });
    socket.on("data", (chunk: Buffer) => this.#onData(chunk));
    socket.on("error", () => this.destroy()).on("close", () => this.destroy());
  }

  #onData(chunk: Buffer): void {
    let start = 0;
    let count = 0;
    this.#framesInRead = 0;
    for (let at = 0; at < chunk.length && !this.writableEnded && !this.destroyed; ) {
      at = this.#advance(chunk, at);
      if (this.#framesInRead > framesPerReadMax) return this.#closeFlooded();
      const endsHeaders = this.#hasHeaders && this.#payloadLeft === 0;
      if (!endsHeaders && at < chunk.length) continue;
      // `push` may queue the bytes, and the session must see them before the loop continues.
      this.emit("data", chunk.subarray(start, at));
      start = at;
      if (!endsHeaders) continue;
      this.#hasHeaders = false;
      this.#host.onHeaders();
      count += 1;
      if (count > headerFramesPerReadMax) this.#closeFlooded();
    }
  }

  #closeFlooded(): void {
    this.#host.onFlood();
    this.destroy();
  }

  /** Returns the position after the current frame's header or payload, or the end of the chunk. */
  #advance(chunk: Buffer, at: number): number {
    if (this.#payloadLeft > 0) {
      const length = Math.min(this.#payloadLeft, chunk.length - at);
      this.#payloadLeft -= length;
      return at + length;
    }
    const length = chunk.copy(this.#header, this.#headerLength, at);
    this.#headerLength = (this.#headerLength + length) % frameHeaderBytes;
    if (this.#headerLength === 0) {
      this.#framesInRead += 1;
      const type = this.#header.readUInt8(3);
      this.#payloadLeft = this.#header.readUIntBE(0, 3);
      this.#hasHeaders = type === FrameType.headers || type === FrameType.continuation;
    }
    return at + length;
  }

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    if (this.#socket.write(chunk)) done();
    else this.#socket.once("drain", done);
  }

  override _final(done: () => void): void {
    this.#socket.end();
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#socket.destroy();
    done(error);
  }
}
