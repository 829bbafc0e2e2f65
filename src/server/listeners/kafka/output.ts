// The unsent responses of one connection. They are encoded into a pooled writer and sent with one
// write per event. An idle connection holds no buffer.

import type { Socket } from "bun";
import { freeBuffer } from "../../../base/arrays.ts";
import { sendTo } from "../../../storage/storage.ts";
import { type Hole, Writer } from "../../../wire/writer.ts";
import type { HeldRecords, Retained } from "../../host/disk/held_records.ts";
import { closeAfterFailedWrite } from "../../runtime/close_socket.ts";
import { descriptorOf } from "../../runtime/descriptor.ts";

const writerBytesMin = 16 * 1024;
/** Larger writers are not returned to the pool. */
const pooledBytesMax = 2 * 1024 * 1024;
const poolBytesMax = 8 * 1024 * 1024;
let poolBytes = 0;
const pool: Writer[] = [];

/**
 * The last buffer that was too large for the pool. A consumer may need one per fetch, and the
 * page faults of a new one cost more than all other work on the response. The reference is weak, so
 * that an idle node gives the memory back.
 */
let spare: WeakRef<Uint8Array> | null = null;

function allocate(sizeMin: number, sizeMax: number): Uint8Array {
  const bytes = sizeMin > pooledBytesMax ? spare?.deref() : undefined;
  if (bytes === undefined || bytes.length < sizeMin || bytes.length > sizeMax)
    return new Uint8Array(sizeMin);
  spare = null;
  return bytes;
}

export class Output {
  readonly #socket: Socket<unknown>;
  readonly #isPlaintext: boolean;
  readonly #poolBytesMax: number;
  #writer: Writer | null = null;
  /** Bytes of the current writer that have been sent. */
  #sent = 0;
  /** Records that belong at these positions of the writer, in order, and their total size. */
  readonly #retained: { readonly position: number; readonly records: Retained }[] = [];
  #retainedBytes = 0;
  /** Bytes of the first of them that have been sent. */
  #retainedSent = 0;
  /** Memory that unsent responses hold. */
  heldBytes = 0;
  /** Bytes sent since the connection opened. */
  sentBytes = 0;

  /** All connections together keep unused writers of about a sixteenth of `budgetBytes`. */
  constructor(socket: Socket<unknown>, isPlaintext: boolean, budgetBytes = Infinity) {
    this.#poolBytesMax = Math.min(poolBytesMax, budgetBytes / 16);
    this.#isPlaintext = isPlaintext;
    this.#socket = socket;
  }

  /** Unsent bytes. */
  get pendingBytes(): number {
    if (this.#writer === null) return 0;
    return this.#writer.position - this.#sent + this.#retainedBytes - this.#retainedSent;
  }

  /** Returns the writer for the next response. */
  writer(): Writer {
    if (this.#writer === null) {
      poolBytes -= pool.at(-1)?.bytes.length ?? 0;
      this.#writer = pool.pop() ?? new Writer(writerBytesMin, allocate);
      this.#writer.reset();
      this.#sent = 0;
    }
    return this.#writer;
  }

  /**
   * Completes the response just encoded, which left holes for large records. Their memory is valid
   * only during this call, so they are sent directly, and whatever the socket does not accept is
   * retained in `held` or else copied into the holes.
   */
  fillHoles(held?: Pick<HeldRecords, "retain">): void {
    const writer = this.writer();
    const { holes } = writer;
    writer.dropHoles();
    if (holes === null || holes.length === 0) return;
    if (this.#isPlaintext && this.#retained.length === 0) this.#sent += this.#send(writer, holes);
    for (const { position, source } of holes) {
      // What the socket took of a hole never enters the writer.
      const sentBytes = Math.min(source.length, Math.max(0, this.#sent - position));
      this.#sent -= sentBytes;
      if (sentBytes === source.length) continue;
      const rest = source.subarray(sentBytes);
      const records = held?.retain(rest);
      if (records) {
        this.#retained.push({ position: position + writer.holeBytes, records });
        this.#retainedBytes += rest.length;
      } else {
        (writer.holes ??= []).push({ position, source: rest });
        writer.holeBytes += rest.length;
      }
    }
    writer.fillHoles();
  }

  /** Returns the number of bytes that the socket accepted, including those of holes. */
  #send(writer: Writer, holes: readonly Hole[]): number {
    const parts: Uint8Array[] = [];
    let from = this.#sent;
    for (const { position, source } of holes) {
      parts.push(writer.bytes.subarray(from, position), source);
      from = position;
    }
    parts.push(writer.written(from));
    const count = sendTo(descriptorOf(this.#socket), parts);
    this.sentBytes += count;
    return count;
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
    for (;;) {
      const next = this.#retained[0];
      const end = next?.position ?? writer.position;
      this.#sent += this.#write(writer.bytes, this.#sent, end);
      if (this.#sent < end) return this.#hold(writer);
      if (next === undefined) break;
      const { bytes } = next.records;
      this.#retainedSent += this.#write(bytes, this.#retainedSent, bytes.length);
      if (this.#retainedSent < bytes.length) return this.#hold(writer);
      this.#releaseRetained(1);
    }
    this.heldBytes = 0;
    this.#writer = null;
    if (writer.bytes.byteLength > pooledBytesMax) spare = new WeakRef(writer.bytes);
    else if (poolBytes < this.#poolBytesMax) {
      poolBytes += writer.bytes.length;
      pool.push(writer);
    }
  }

  /** Returns the number of bytes that the socket accepted. */
  #write(bytes: Uint8Array, start: number, end: number): number {
    const count = start === end ? 0 : this.#socket.write(bytes, start, end - start);
    if (count < 0) closeAfterFailedWrite(this.#socket);
    else this.sentBytes += count;
    return Math.max(0, count);
  }

  #releaseRetained(count: number): void {
    for (const { records } of this.#retained.splice(0, count)) {
      this.#retainedBytes -= records.bytes.length;
      records.release();
    }
    this.#retainedSent = 0;
  }

  /** Keeps unsent output. A slow client must not pin a spare buffer that is much larger than its response. */
  #hold(writer: Writer): void {
    if (writer.bytes.length > Math.max(writerBytesMin, 4 * writer.position)) {
      if (writer.bytes.length > pooledBytesMax) spare = new WeakRef(writer.bytes);
      writer.shrink();
    }
    this.heldBytes =
      this.#retainedBytes +
      Math.max(writer.position, Math.min(writer.bytes.length, pooledBytesMax));
  }

  /** Discards unsent output after the connection has closed. */
  release(): void {
    if (this.#writer !== null) freeBuffer(this.#writer.bytes);
    this.#releaseRetained(Infinity);
    this.heldBytes = 0;
    this.#writer = null;
  }
}
