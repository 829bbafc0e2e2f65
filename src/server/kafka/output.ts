// The unsent responses of one connection. They are encoded into a pooled writer and sent with one
// write per event. An idle connection holds no buffer.

import type { Socket } from "bun";
import { connectionOutputBytesMax } from "../../base/limits.ts";
import { sendTo } from "../../storage/storage.ts";
import { Writer } from "../../wire/writer.ts";
import { descriptorOf } from "./descriptor.ts";

const writerBytesMin = 16 * 1024;
/** Larger writers are not returned to the pool. */
const pooledBytesMax = 2 * 1024 * 1024;
const poolMax = 64;
const pool: Writer[] = [];
const nothing = new Uint8Array(0);

/** Memory held by the unsent responses of all connections. */
export interface Owed {
  bytes: number;
}

export class Output {
  readonly #socket: Socket<unknown>;
  readonly #owed: Owed;
  readonly #plain: boolean;
  #writer: Writer | null = null;
  /** Bytes of the current writer that have been sent. */
  #sent = 0;
  /** This connection's part of the total. */
  #held = 0;
  /** Bytes sent since the connection opened. */
  taken = 0;
  /** Response size that this client is expected to drain: twice its largest so far, up to a cap. */
  appetite = 0;

  constructor(socket: Socket<unknown>, owed: Owed, plain: boolean) {
    this.#plain = plain;
    this.#socket = socket;
    this.#owed = owed;
  }

  /** Unsent bytes. */
  get pending(): number {
    return this.#writer === null ? 0 : this.#writer.position - this.#sent;
  }

  /** Returns the writer for the next response. */
  writer(): Writer {
    if (this.#writer === null) {
      this.#writer = pool.pop() ?? new Writer(writerBytesMin);
      this.#writer.reset();
      this.#sent = 0;
    }
    return this.#writer;
  }

  /**
   * Completes the response just encoded, which left holes for large records. Their memory is valid
   * only during this call, so they are sent directly, and whatever the socket does not accept is
   * copied into the holes.
   */
  fill(): void {
    const writer = this.writer();
    const { holes } = writer;
    if (holes === null) return;
    writer.holes = null;
    let takes = this.#plain;
    for (const [i, { position, source }] of holes.entries()) {
      const end = position + source.byteLength;
      if (takes) {
        const before = writer.bytes.subarray(this.#sent, position);
        const isLast = i === holes.length - 1;
        const behind = isLast ? writer.bytes.subarray(end, writer.position) : nothing;
        const taken = sendTo(descriptorOf(this.#socket), before, source, behind);
        this.#sent += taken;
        this.taken += taken;
        takes = this.#sent >= end;
        if (takes) continue;
      }
      const done = Math.max(0, this.#sent - position);
      writer.bytes.set(done === 0 ? source : source.subarray(done), position + done);
    }
  }

  append(bytes: Uint8Array): void {
    const writer = this.writer();
    writer.reserve(writer.position, bytes.byteLength);
    writer.bytes.set(bytes, writer.position);
    writer.position += bytes.byteLength;
  }

  flush(): void {
    const writer = this.#writer;
    if (writer === null) return;
    const left = writer.position - this.#sent;
    if (left > 0) {
      const taken = this.#socket.write(writer.bytes, this.#sent, left);
      if (taken > 0) {
        this.#sent += taken;
        this.taken += taken;
      }
    }
    if (this.#sent < writer.position) return this.#hold(writer.bytes.byteLength);
    if (this.#sent * 2 > this.appetite)
      this.appetite = Math.min(this.#sent * 2, connectionOutputBytesMax);
    this.#hold(0);
    this.#writer = null;
    if (writer.bytes.byteLength <= pooledBytesMax && pool.length < poolMax) pool.push(writer);
  }

  /** Discards unsent output after the connection has closed. */
  release(): void {
    this.#hold(0);
    this.#writer = null;
  }

  #hold(bytes: number): void {
    this.#owed.bytes += bytes - this.#held;
    this.#held = bytes;
  }
}
