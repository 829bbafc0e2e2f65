// What a connection has to say and the socket has not taken yet. Answers are encoded one behind the
// other into a pooled writer and leave by one write per event; a connection that is silent holds no
// buffer.

import type { Socket } from "bun";
import { connectionOutputBytesMax } from "../../base/limits.ts";
import { sendTo } from "../../storage/storage.ts";
import { Writer } from "../../wire/writer.ts";
import { descriptorOf } from "./descriptor.ts";

const writerBytesMin = 16 * 1024;
/** Larger writers are given to the collector instead of the pool. */
const pooledBytesMax = 2 * 1024 * 1024;
const poolMax = 64;
const pool: Writer[] = [];
const nothing = new Uint8Array(0);

/** Memory of all outputs that wait for their sockets. */
export interface Owed {
  bytes: number;
}

export class Output {
  readonly #socket: Socket<unknown>;
  readonly #owed: Owed;
  readonly #plain: boolean;
  #writer: Writer | null = null;
  /** Bytes of the writer that the socket has taken. */
  #sent = 0;
  /** What of `#owed` is this output's. */
  #held = 0;
  /** Bytes that the socket has taken altogether. */
  taken = 0;
  /** Twice the most that it has taken of what waited at once, within bounds. */
  appetite = 0;

  constructor(socket: Socket<unknown>, owed: Owed, plain: boolean) {
    this.#plain = plain;
    this.#socket = socket;
    this.#owed = owed;
  }

  /** Bytes that wait for the socket. */
  get pending(): number {
    return this.#writer === null ? 0 : this.#writer.position - this.#sent;
  }

  /** Where the next answer is encoded. */
  writer(): Writer {
    if (this.#writer === null) {
      this.#writer = pool.pop() ?? new Writer(writerBytesMin);
      this.#writer.reset();
      this.#sent = 0;
    }
    return this.#writer;
  }

  /**
   * The answer that was just encoded left room for large records, which lie where they do for this
   * call only. They go to the socket from there, and what it does not take goes into their room.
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

  /** The connection is over: nobody waits for what is left. */
  release(): void {
    this.#hold(0);
    this.#writer = null;
  }

  #hold(bytes: number): void {
    this.#owed.bytes += bytes - this.#held;
    this.#held = bytes;
  }
}
