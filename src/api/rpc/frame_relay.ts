// Passes a socket's bytes to node:http2, one request at a time. Given the socket itself, its parser
// would decode all headers of a read in one native call, even for refused streams and after the session
// has been destroyed. That can be thousands of header objects.
// A call takes 0.1 ms before any handler can limit it, so the pieces also wait for time slices.
// node:http2 writes acknowledgments and small messages whether or not the client reads, so the relay
// also charges the connection's unsent output, and a header block that the parser is still collecting.

import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import type { Holding } from "../../limits/budget.ts";
import { grpcCallsMax, smallRequestBytesMax } from "../../limits/limits.ts";

/** Source: RFC 9113, sections 3.4, 4.1, 6.2 and 6.10. */
const prefaceBytes = 24;
const frameHeaderBytes = 9;
const FrameType = { headers: 1, continuation: 9 } as const;
const endHeadersFlag = 4;
/** Measured with unfinished header blocks of 64 KB. */
const memoryPerBlockByte = 2;
/** A client cannot start more than `grpcCallsMax` calls before it reads a response or cancels one. */
export const headerFramesPerReadMax = 2 * grpcCallsMax;
/** A call has few frames, including its window updates. A read has room for 50,000. */
export const framesPerReadMax = 8 * grpcCallsMax;
/** A piece ends after a frame with headers, or after this many frames. */
const framesPerPieceMax = 32;
/** Memory of a waiting read or write besides its bytes. */
const chunkOverheadBytes = 256;

export interface RelayHost {
  /** Called before each piece. See `Gateway.nextSlice`. */
  nextSlice(): Promise<void> | null;
  /** Returns an empty holding for input or output that waits. `onClose` must end the connection. */
  hold(pool: "requests" | "responses", onClose: () => void): Holding;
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
  /** Whether the current frame is the last of a header block. */
  #endsBlock = false;
  /** What the parser has received of an unfinished header block. */
  #blockBytes = 0;
  #block: Holding | null = null;
  /** What the socket has delivered and the parser has not, from `#readAt` in the first read. */
  readonly #reads: Buffer[] = [];
  #readAt = 0;
  #readBytes = 0;
  #framesInRead = 0;
  #headersInRead = 0;
  /** Set while the reads wait for a time slice. */
  #waiting: Holding | null = null;
  /** The memory of the writes that the kernel has not accepted, less what calls have charged. */
  #outputBytes = 0;
  #output: Holding | null = null;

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
    if (this.writableEnded || this.destroyed) return;
    const bytes = chunkOverheadBytes + chunk.length;
    this.#reads.push(chunk);
    this.#readBytes += bytes;
    if (this.#waiting === null) this.#relay(false);
    else this.#waiting.resize(this.#readBytes);
  }

  #relay(isResumed: boolean): void {
    for (let hasSlice = isResumed; !this.writableEnded && !this.destroyed; hasSlice = false) {
      const [read] = this.#reads;
      if (read === undefined) return void this.#socket.resume();
      const slice = hasSlice ? null : this.#host.nextSlice();
      if (slice !== null) return void this.#waitFor(slice);
      this.#relayPiece(read);
    }
    this.#reads.length = 0;
  }

  async #waitFor(slice: Promise<void>): Promise<void> {
    this.#socket.pause();
    this.#chargeReads();
    await slice;
    this.#waiting?.resize(0);
    this.#waiting = null;
    this.#relay(true);
  }

  #chargeReads(): void {
    this.#waiting?.resize(0);
    this.#waiting = this.#host.hold("requests", () => this.destroy());
    this.#waiting.resize(this.#readBytes);
  }

  /** Moves the charge for the reads that wait to the connection's new owner. */
  readonly onLogin = (): void => {
    if (this.#waiting !== null && !this.destroyed) this.#chargeReads();
  };

  #relayPiece(read: Buffer): void {
    const start = this.#readAt;
    if (start === 0) this.#framesInRead = this.#headersInRead = 0;
    const framesEnd = this.#framesInRead + framesPerPieceMax;
    let end = start;
    let endsHeaders = false;
    while (end < read.length && !endsHeaders && this.#framesInRead < framesEnd) {
      end = this.#advance(read, end);
      endsHeaders = this.#hasHeaders && this.#payloadLeft === 0;
    }
    if (this.#framesInRead > framesPerReadMax) return this.#closeFlooded();
    this.#readAt = end < read.length ? end : 0;
    if (end === read.length) {
      this.#reads.shift();
      this.#readBytes -= chunkOverheadBytes + read.length;
    }
    // `push` may queue the bytes, and the session must see them before the loop continues.
    this.emit("data", read.subarray(start, end));
    if (endsHeaders && this.#endsBlock) this.#blockBytes = 0;
    this.#chargeBlock();
    if (!endsHeaders) return;
    this.#hasHeaders = false;
    this.#host.onHeaders();
    this.#headersInRead += 1;
    if (this.#headersInRead > headerFramesPerReadMax) this.#closeFlooded();
  }

  #chargeBlock(): void {
    // The connection's own charge covers one frame.
    if (this.#blockBytes > smallRequestBytesMax && !this.destroyed) {
      this.#block ??= this.#host.hold("requests", () => this.destroy());
      return this.#block.resize(memoryPerBlockByte * this.#blockBytes);
    }
    this.#block?.resize(0);
    this.#block = null;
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
      if (this.#hasHeaders) this.#blockBytes += length;
      return at + length;
    }
    const length = chunk.copy(this.#header, this.#headerLength, at);
    this.#headerLength = (this.#headerLength + length) % frameHeaderBytes;
    if (this.#headerLength === 0) {
      this.#framesInRead += 1;
      const type = this.#header.readUInt8(3);
      this.#payloadLeft = this.#header.readUIntBE(0, 3);
      this.#hasHeaders = type === FrameType.headers || type === FrameType.continuation;
      this.#endsBlock = (this.#header.readUInt8(4) & endHeadersFlag) !== 0;
    }
    return at + length;
  }

  override _read(): void {}

  /** A call passes a negative amount for as long as it charges a message itself. */
  readonly addOutput = (bytes: number): void => {
    this.#outputBytes += bytes;
    if (this.#outputBytes > smallRequestBytesMax && !this.destroyed) {
      this.#output ??= this.#host.hold("responses", () => this.destroy());
      return this.#output.resize(this.#outputBytes);
    }
    // The connection may have another owner by the next time.
    this.#output?.resize(0);
    this.#output = null;
  };

  /** `_write` sees a chunk only after the earlier ones have been sent. */
  override write(chunk: Buffer, ...rest: unknown[]): boolean {
    const hasRoom = super.write(chunk, ...(rest as [])); // proof: the optional arguments of `write`
    this.addOutput(chunkOverheadBytes + chunk.length);
    return hasRoom;
  }

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    const bytes = chunkOverheadBytes + chunk.length;
    // Each response has three frames, and each write would be a system call.
    if (this.#socket.writableCorked === 0) {
      this.#socket.cork();
      setImmediate(() => this.#socket.uncork());
    }
    if (this.#socket.write(chunk, () => this.addOutput(-bytes))) done();
    else this.#socket.once("drain", done);
  }

  override _final(done: () => void): void {
    this.#socket.end();
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#reads.length = 0;
    this.#waiting?.resize(0);
    this.#output?.resize(0);
    this.#block?.resize(0);
    this.#socket.uncork();
    this.#socket.destroy();
    done(error);
  }
}
