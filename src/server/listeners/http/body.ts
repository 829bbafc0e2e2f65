// Reads request bodies within limits on size, time and node-wide memory, and decodes their
// `Content-Encoding` (RFC 9110, 8.4). Size limits apply to the decoded bytes.

import type { Transform } from "node:stream";
import { bodyDrainRatio, smallRequestBytesMax } from "../../../limits/limits.ts";
import { Turns } from "../../process/turns.ts";
import { type BodyOwner, PendingBody } from "../../gateway/bodies.ts";
import { Problem } from "../../gateway/problems.ts";

type Bytes = Uint8Array<ArrayBuffer>;

/** The node:zlib function that creates a coding's decoder. */
type Coding = "createGunzip" | "createInflate";

/** zstd is missing because node:zlib accepts a truncated zstd stream without an error. */
const codings: ReadonlyMap<string, Coding> = new Map([
  ["gzip", "createGunzip"],
  ["x-gzip", "createGunzip"],
  ["deflate", "createInflate"],
]);
const chunkSize = 64 * 1024;
/** Memory for a decoder's window and output buffers. */
const decoderBytes = 3 * chunkSize;
/**
 * Bounds the compressed bytes on Bun's thread pool, which also hashes passwords and serves its tasks
 * in order. Input can take long to decode even if it has no output. The process has one such pool.
 */
const turns = new Turns(2 * chunkSize);
/** A turn with little input can still produce a chunk. */
const turnBytesMin = 2048;

/** Null for an unencoded body. Throws a 415 problem for an unknown coding or several stacked ones. */
function codingOf(request: Request): Coding | null {
  const header = request.headers.get("content-encoding") ?? "";
  const names = header
    .toLowerCase()
    .split(/[\s,]+/)
    .filter((name) => name !== "" && name !== "identity");
  const coding = names.length === 0 ? null : codings.get(names.join());
  if (coding !== undefined) return coding;
  const supported = "gzip, deflate";
  const detail = `Content-Encoding ${header} is not supported. Use one of ${supported}, or no encoding.`;
  throw new Problem("unsupported-media-type", detail, {}, { "accept-encoding": supported });
}

/** Returns the detail of the problem for a body that is too large and has at least `bytes`. */
type Explain = (bytes: number) => string;

/**
 * The decoded chunks of a body. Decoding runs on Bun's thread pool, where owners take turns, and only
 * as fast as the chunks are read. The caller must call `close`.
 */
export class BodyReader {
  readonly #owner: string;
  readonly #pending: PendingBody;
  readonly #coding: Coding | null;
  readonly #source: ReadableStreamDefaultReader<Bytes> | undefined;
  #decoder: Transform | undefined;
  /** The received chunk that is being decoded, and how much of it the decoder has been given. */
  #input: Bytes | null = null;
  #inputPosition = 0;
  /** The size of the decoder's unfinished write, or null if it needs input. */
  #writeBytes: number | null = null;
  #onProgress: () => void = () => {};
  #receivedBytes = 0;
  #isClosed = false;
  #failure: Problem | null = null;

  constructor(session: BodyOwner, request: Request) {
    this.#owner = session.owner;
    this.#pending = new PendingBody(session);
    this.#pending.fail = (problem) => {
      this.#failure = problem;
      this.close();
    };
    this.#coding = codingOf(request);
    this.#pending.addReader();
    this.#source = request.body?.getReader();
  }

  /** Returns the next chunk, or null at the end of the body and after `close`. Throws if evicted. */
  async read(): Promise<Bytes | null> {
    if (this.#coding === null) return this.#receive();
    const decoder = (this.#decoder ??= await this.#startDecoder(this.#coding));
    let chunk: Bytes | null = null;
    while (chunk === null && !this.#isDecoded(decoder)) {
      if (this.#writeBytes === null && decoder.readableLength === 0) await this.#refill();
      chunk = await this.#takeTurn(decoder);
    }
    if (this.#failure !== null) throw this.#failure;
    if (chunk !== null || decoder.errored === null) return this.#isClosed ? null : chunk;
    throw new Problem(
      "bad-parameter",
      `the body cannot be decompressed: ${decoder.errored.message}. Check that it is complete and matches its Content-Encoding.`,
    );
  }

  /** Returns the whole body, which counts as request memory until the request ends. */
  readAll(bytesMax: number, explain?: Explain): Promise<Bytes> {
    return this.#pending.complete(() => this.#collect(bytesMax, explain));
  }

  async #collect(bytesMax: number, explain?: Explain): Promise<Bytes> {
    const chunks: Bytes[] = [];
    let length = 0;
    for (let chunk = await this.read(); chunk !== null; chunk = await this.read()) {
      length += chunk.byteLength;
      if (length > bytesMax) {
        this.#decoder?.destroy();
        // An HTTP/2 client does not see the response while it is still sending.
        while (
          this.#receivedBytes <= bytesMax * bodyDrainRatio &&
          (await this.#receive()) !== null
        );
        throw new Problem(
          "body-too-large",
          explain?.(Math.max(length, this.#receivedBytes)) ??
            `the body exceeds ${bytesMax} bytes. Send one large record as application/octet-stream (up to the topic's max.message.bytes, and the largest batch that server.memory_limit allows), or many records as application/x-ndjson, which has no limit.`,
          { bytesMax },
        );
      }
      this.#pending.add(chunk.byteLength);
      chunks.push(chunk);
    }
    return new Uint8Array(Bun.concatArrayBuffers(chunks));
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pending.release();
    this.#input = null;
    this.#decoder?.destroy();
    // Canceling fails only if the client has already disconnected.
    this.#source?.cancel().catch(() => {});
  }

  async #receive(): Promise<Bytes | null> {
    await this.#pending.pace();
    const chunk = (await this.#source?.read())?.value ?? null;
    // An eviction cancels the source, which then looks like a complete body.
    if (this.#failure !== null) throw this.#failure;
    this.#receivedBytes += chunk?.byteLength ?? 0;
    return chunk;
  }

  async #startDecoder(coding: Coding): Promise<Transform> {
    this.#pending.add(decoderBytes);
    // With this high-water mark, the decoder pauses after each chunk of output until that is read.
    const options = { chunkSize, readableHighWaterMark: 1 };
    const decoder = (await import("node:zlib"))[coding](options);
    if (this.#isClosed) decoder.destroy();
    // A stream ends only when it is read after its last chunk.
    decoder.on("readable", () => {
      if (decoder.readableLength === 0) decoder.read();
    });
    for (const event of ["readable", "end", "error", "close"])
      decoder.on(event, () => this.#onProgress());
    return decoder;
  }

  #isDecoded(decoder: Transform): boolean {
    return decoder.destroyed || decoder.readableEnded;
  }

  /** Replaces the input once it is used up. It is null at the end of the body. */
  async #refill(): Promise<void> {
    if (this.#inputPosition < (this.#input?.length ?? 0)) return;
    if (this.#input !== null) this.#pending.remove(this.#input.length);
    [this.#input, this.#inputPosition] = [null, 0];
    const chunk = await this.#receive();
    if (chunk === null || this.#isClosed) return;
    this.#pending.add(chunk.length);
    this.#input = chunk;
  }

  /**
   * Takes the decoder's output or gives it input, and waits until it pauses again. A turn therefore
   * never waits for the client, and the decoder never works outside a turn.
   */
  async #takeTurn(decoder: Transform): Promise<Bytes | null> {
    const restBytes = (this.#input?.length ?? 0) - this.#inputPosition;
    const weight = Math.max(turnBytesMin, this.#writeBytes ?? Math.min(chunkSize, restBytes));
    await turns.acquire(this.#owner, weight);
    try {
      if (this.#isDecoded(decoder)) return null;
      const isWriting = this.#writeBytes !== null;
      const chunk = decoder.read() as Bytes | null; // proof: the decoder has no text encoding
      if (chunk === null && !isWriting) this.#write(decoder);
      while (this.#writeBytes !== null && decoder.readableLength === 0 && !this.#isDecoded(decoder))
        await new Promise<void>((resolve) => (this.#onProgress = resolve));
      return chunk;
    } finally {
      turns.release(weight);
    }
  }

  #write(decoder: Transform): void {
    const part = this.#input?.subarray(this.#inputPosition, this.#inputPosition + chunkSize);
    this.#writeBytes = part?.length ?? 0;
    this.#inputPosition += this.#writeBytes;
    if (part === undefined) return void decoder.end();
    decoder.write(part, () => {
      this.#writeBytes = null;
      this.#onProgress();
    });
  }
}

/**
 * Calls `use` with the whole decoded body. Throws a problem if the body exceeds `bytesMax` (413),
 * arrives too slowly (408), cannot be decoded (400, 415) or does not fit its owner's share (422, 503).
 */
export async function withBody<T>(
  session: BodyOwner,
  request: Request,
  bytesMax: number,
  use: (body: Bytes) => T | Promise<T>,
  explain?: Explain,
): Promise<T> {
  const length = Number(request.headers.get("content-length") ?? Number.NaN);
  // The common case avoids the cost of creating a stream.
  if (
    length <= Math.min(bytesMax, smallRequestBytesMax) &&
    !request.headers.has("content-encoding")
  ) {
    const pending = new PendingBody(session);
    try {
      const body = await pending.complete(() => request.arrayBuffer(), length);
      return await use(new Uint8Array(body));
    } finally {
      pending.release();
    }
  }
  const reader = new BodyReader(session, request);
  try {
    return await use(await reader.readAll(bytesMax, explain));
  } finally {
    reader.close();
  }
}
