// A raw Kafka connection that checks that responses arrive in request order. Closing it fails all
// pending requests. It shares no code with src/, so a test cannot repeat the server's mistakes.

import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";

/** Copying a larger request would cost a load generator more than a second write. */
const copiedBytesMax = 256 * 1024;

/** The connection closed, so the outcome of in-flight requests is unknown. */
export class ConnectionLost extends Error {
  override readonly name = "ConnectionLost";
}

/** ApiVersions responses never have tagged fields in the header (KIP-511). */
const apiVersionsKey = 18;

interface PendingRequest {
  readonly correlationId: number;
  readonly resolve: (body: Reader) => void;
  readonly reject: (error: Error) => void;
}

/** Splits `host:port` or `[ipv6]:port`. */
export function parseAddress(address: string): { hostname: string; port: number } {
  const colon = address.lastIndexOf(":");
  const hostname = address.slice(0, colon).replace(/^\[|\]$/g, "");
  return { hostname, port: Number(address.slice(colon + 1)) };
}

export class Connection {
  readonly #socket: Socket;
  /** In the order sent. */
  readonly #pending: PendingRequest[] = [];
  readonly #chunks: Buffer[] = [];
  #chunkBytes = 0;
  #lastCorrelationId = 0;
  #closeError: Error | undefined;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (chunk: Buffer) => this.#onData(chunk));
    socket.on("close", () => this.#fail(new ConnectionLost("the server closed the connection")));
    socket.on("error", (error: Error) => this.#fail(new ConnectionLost(error.message)));
  }

  /** Connects to `host:port`. If `ca` (PEM) is given, uses TLS and trusts that authority. */
  static open(
    address: string,
    ca?: string,
    client?: { cert: string; key: string },
  ): Promise<Connection> {
    const { promise, resolve, reject } = Promise.withResolvers<Connection>();
    const { hostname: host, port } = parseAddress(address);
    const at = { host, port };
    const socket = ca === undefined ? connect(at) : connectTls({ ...at, ca, ...client });
    socket.setNoDelay(true);
    socket.once("error", (error: Error) => reject(new ConnectionLost(error.message)));
    const opened = ca === undefined ? "connect" : "secureConnect";
    socket.once(opened, () => resolve(new Connection(socket)));
    return promise;
  }

  get isClosed(): boolean {
    return this.#closeError !== undefined;
  }

  close(): void {
    this.#socket.destroy();
    this.#fail(new ConnectionLost("closed by this side"));
  }

  /** Header v1 (key, version, correlation id, client id), for every non-flexible version. */
  request(key: number, version: number, body: BodyWriter): Promise<Reader> {
    const { promise, resolve, reject } = Promise.withResolvers<Reader>();
    if (this.#closeError !== undefined) {
      reject(this.#closeError);
      return promise;
    }
    const correlationId = this.#send(key, version, body.done());
    this.#pending.push({ correlationId, resolve, reject });
    return promise;
  }

  /** Header v2, which has tagged fields after the client ID. */
  async requestFlexible(key: number, version: number, body: BodyWriter): Promise<Reader> {
    const tagged = new BodyWriter().int8(0).raw(body.done());
    const response = await this.request(key, version, tagged);
    if (key !== apiVersionsKey) {
      const tags = response.tags();
      if (tags.size > 0)
        throw new Error(`unexpected tagged fields in the response header: ${tags.size}`);
    }
    return response;
  }

  /** Sends a request that gets no response, such as Produce with acks=0. */
  sendWithoutResponse(key: number, version: number, body: BodyWriter): void {
    if (this.#closeError !== undefined) throw this.#closeError;
    this.#send(key, version, body.done());
  }

  /** Reads nothing for this long, like a consumer that is busy with its records. */
  stall(ms: number): void {
    this.#socket.pause();
    setTimeout(() => this.#socket.resume(), ms);
  }

  /** Sends raw bytes, for malformed requests. */
  raw(bytes: Uint8Array): void {
    this.#socket.write(bytes);
  }

  /** Resolves when the server closed the connection. */
  whenClosed(): Promise<void> {
    if (this.#closeError !== undefined) return Promise.resolve();
    return new Promise((resolve) => this.#socket.once("close", () => resolve()));
  }

  #send(key: number, version: number, body: Uint8Array): number {
    this.#lastCorrelationId += 1;
    const header = new BodyWriter();
    header.int16(key).int16(version).int32(this.#lastCorrelationId).string("pyralog-tests");
    const head = header.done();
    const size = new BodyWriter().int32(head.length + body.length).done();
    const parts =
      body.length < copiedBytesMax
        ? [Buffer.concat([size, head, body])]
        : [Buffer.concat([size, head]), body];
    for (const part of parts) this.#socket.write(part);
    return this.#lastCorrelationId;
  }

  #onData(chunk: Buffer): void {
    this.#chunks.push(chunk);
    this.#chunkBytes += chunk.length;
    while (this.#chunkBytes >= 4) {
      const first = this.#coalesce(4);
      const end = 4 + first.readInt32BE(0);
      if (this.#chunkBytes < end) return;
      const all = this.#coalesce(end);
      this.#chunks[0] = all.subarray(end);
      this.#chunkBytes -= end;
      this.#onResponse(all.subarray(4, end));
    }
  }

  /** Merges chunks until the first holds `size` bytes. That many bytes must be buffered. */
  #coalesce(size: number): Buffer {
    const first = this.#chunks[0];
    if (first !== undefined && first.length >= size) return first;
    const all = Buffer.concat(this.#chunks);
    this.#chunks.splice(0, this.#chunks.length, all);
    return all;
  }

  #onResponse(frame: Buffer): void {
    const pending = this.#pending.shift();
    const correlationId = frame.readInt32BE(0);
    if (pending === undefined) {
      this.#fail(new Error(`unsolicited response with correlation ID ${correlationId}`));
    } else if (pending.correlationId !== correlationId) {
      const error = new Error(
        `expected correlation ID ${pending.correlationId}, got ${correlationId}`,
      );
      pending.reject(error);
      this.#fail(error);
    } else {
      pending.resolve(new Reader(frame.subarray(4)));
    }
  }

  #fail(error: Error): void {
    this.#closeError ??= error;
    for (const pending of this.#pending.splice(0)) pending.reject(error);
  }
}

/** Reads big-endian Kafka primitives from a response body. */
export class Reader {
  readonly #buffer: Buffer;
  #position = 0;

  constructor(buffer: Buffer) {
    this.#buffer = buffer;
  }

  get remaining(): number {
    return this.#buffer.length - this.#position;
  }

  #advance(count: number): number {
    const start = this.#position;
    this.#position += count;
    return start;
  }

  int8(): number {
    return this.#buffer.readInt8(this.#advance(1));
  }

  boolean(): boolean {
    return this.int8() !== 0;
  }

  int16(): number {
    return this.#buffer.readInt16BE(this.#advance(2));
  }

  int32(): number {
    return this.#buffer.readInt32BE(this.#advance(4));
  }

  int64(): number {
    const high = this.int32();
    return high * 2 ** 32 + this.#buffer.readUInt32BE(this.#advance(4));
  }

  /** Unsigned varint, as in flexible versions. */
  unsigned(): number {
    let value = 0;
    for (let shift = 1; ; shift *= 128) {
      const byte = this.#buffer.readUInt8(this.#advance(1));
      value += (byte & 0x7f) * shift;
      if (byte < 0x80) return value;
    }
  }

  /** Zig-zag varint, as in records. */
  varint(): number {
    const value = this.unsigned();
    return value % 2 === 0 ? value / 2 : -(value + 1) / 2;
  }

  take(count: number): Buffer {
    if (count > this.remaining)
      throw new RangeError(`need ${count} bytes, but ${this.remaining} remain`);
    const start = this.#advance(count);
    return this.#buffer.subarray(start, start + count);
  }

  nullableString(): string | null {
    const size = this.int16();
    return size < 0 ? null : this.take(size).toString("utf8");
  }

  string(): string {
    const value = this.nullableString();
    if (value === null) throw new TypeError("expected a string, got null");
    return value;
  }

  nullableBytes(): Buffer | null {
    const size = this.int32();
    return size < 0 ? null : this.take(size);
  }

  /** A null array reads as an empty one. */
  array<T>(each: () => T): T[] {
    const count = this.int32();
    const found: T[] = [];
    for (let index = 0; index < count; index += 1) found.push(each());
    return found;
  }

  /** Flexible versions: count + 1, 0 = null. */
  compactArray<T>(each: () => T): T[] {
    const count = this.unsigned() - 1;
    const found: T[] = [];
    for (let index = 0; index < count; index += 1) found.push(each());
    return found;
  }

  compactString(): string | null {
    const size = this.unsigned() - 1;
    return size < 0 ? null : this.take(size).toString("utf8");
  }

  /** Reads the tagged fields of a flexible structure. */
  tags(): Map<number, Buffer> {
    const found = new Map<number, Buffer>();
    const count = this.unsigned();
    for (let index = 0; index < count; index += 1) {
      const tag = this.unsigned();
      found.set(tag, this.take(this.unsigned()));
    }
    return found;
  }
}

/** Writes big-endian Kafka primitives into a growing buffer. */
export class BodyWriter {
  #buffer = Buffer.alloc(512);
  #size = 0;

  #reserve(count: number): number {
    const start = this.#size;
    if (start + count > this.#buffer.length) {
      this.#buffer = Buffer.concat([this.#buffer], Math.max(start + count, start * 2));
    }
    this.#size = start + count;
    return start;
  }

  int8(value: number): this {
    const at = this.#reserve(1);
    this.#buffer.writeInt8(value, at);
    return this;
  }

  int16(value: number): this {
    const at = this.#reserve(2);
    this.#buffer.writeInt16BE(value, at);
    return this;
  }

  int32(value: number): this {
    const at = this.#reserve(4);
    this.#buffer.writeInt32BE(value, at);
    return this;
  }

  int64(value: number): this {
    return this.int32(Math.floor(value / 2 ** 32)).int32(value | 0);
  }

  /** Null is length -1. */
  string(value: string | null): this {
    if (value === null) return this.int16(-1);
    const bytes = Buffer.from(value);
    return this.int16(bytes.length).raw(bytes);
  }

  bytes(value: Uint8Array): this {
    return this.int32(value.length).raw(value);
  }

  raw(value: Uint8Array): this {
    const at = this.#reserve(value.length);
    this.#buffer.set(value, at);
    return this;
  }

  done(): Buffer {
    return this.#buffer.subarray(0, this.#size);
  }
}
