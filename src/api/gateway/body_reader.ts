// Reads request bodies within limits on size, time and memory, and decodes their
// `Content-Encoding` (RFC 9110, 8.4). Size limits apply to the decoded bytes.

import type { Transform } from "node:stream";
import { bodyDrainRatio } from "../../limits/limits.ts";
import { createSemaphore, reserve } from "../../server/process/reservations.ts";
import { bufferedBytesMax, bufferedBytesOf } from "./bodies.ts";
import { Problem } from "./problems.ts";
import type { RequestScope } from "./scope.ts";
import { toUtf8 } from "../../text/decode.ts";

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
/**
 * Bounds the compressed bytes on Bun's thread pool, which also hashes passwords and serves its tasks
 * in order. Input can take long to decode even if it has no output. The process has one such pool.
 */
const decoding = createSemaphore(4 * chunkSize);
/** A step with little input can still produce a chunk. */
const stepBytesMin = 2048;

/** Null for an unencoded body. Throws a 415 problem for an unknown coding or several stacked ones. */
function codingOf(request: Pick<Request, "headers">): Coding | null {
  const header = request.headers.get("content-encoding");
  if (header === null) return null;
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
 * The decoded chunks of a body. Decoding runs on Bun's thread pool, in round robin by owner, and only
 * as fast as the chunks are read. The caller must call `close`.
 */
export class BodyReader {
  readonly #owner: string;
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

  constructor(owner: string, request: Pick<Request, "headers" | "body">) {
    this.#owner = owner;
    this.#coding = codingOf(request);
    this.#source = request.body?.getReader();
  }

  /** Returns the next chunk, or null at the end of the body and after `close`. */
  async read(): Promise<Bytes | null> {
    if (this.#coding === null) return this.#receive();
    const decoder = (this.#decoder ??= await this.#startDecoder(this.#coding));
    let chunk: Bytes | null = null;
    while (chunk === null && !this.#isDecoded(decoder)) {
      if (this.#writeBytes === null && decoder.readableLength === 0) await this.#refill();
      chunk = await this.#step(decoder);
    }
    if (chunk !== null || decoder.errored === null) return this.#isClosed ? null : chunk;
    throw new Problem(
      "bad-parameter",
      `the body cannot be decompressed: ${decoder.errored.message}. Check that it is complete and matches its Content-Encoding.`,
    );
  }

  /** Returns the whole body. A client may send one byte per chunk, so the chunks are not kept. */
  async readAll(bytesMax: number, explain?: Explain): Promise<ArrayBuffer> {
    const sink = new Bun.ArrayBufferSink();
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
      sink.write(chunk);
    }
    return sink.end() as ArrayBuffer; // proof: the sink was not started with `asUint8Array`
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#input = null;
    this.#decoder?.destroy();
    // Canceling fails only if the client has already disconnected.
    this.#source?.cancel().catch(() => {});
  }

  async #receive(): Promise<Bytes | null> {
    const chunk = (await this.#source?.read())?.value ?? null;
    this.#receivedBytes += chunk?.byteLength ?? 0;
    return chunk;
  }

  async #startDecoder(coding: Coding): Promise<Transform> {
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
    [this.#input, this.#inputPosition] = [null, 0];
    const chunk = await this.#receive();
    if (chunk === null || this.#isClosed) return;
    this.#input = chunk;
  }

  /**
   * Takes the decoder's output or gives it input, and waits until it pauses again. A step therefore
   * never waits for the client, and the decoder never works outside a step.
   */
  async #step(decoder: Transform): Promise<Bytes | null> {
    const restBytes = (this.#input?.length ?? 0) - this.#inputPosition;
    const weight = Math.max(stepBytesMin, this.#writeBytes ?? Math.min(chunkSize, restBytes));
    const reservation = await reserve(decoding, this.#owner, weight);
    try {
      if (this.#isDecoded(decoder)) return null;
      const isWriting = this.#writeBytes !== null;
      const chunk = decoder.read() as Bytes | null; // proof: the decoder has no text encoding
      if (chunk === null && !isWriting) this.#write(decoder);
      while (this.#writeBytes !== null && decoder.readableLength === 0 && !this.#isDecoded(decoder))
        await new Promise<void>((resolve) => (this.#onProgress = resolve));
      return chunk;
    } finally {
      reservation.release();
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
 * Returns the whole decoded body, which the request is charged for. Throws a problem if the body exceeds
 * `bytesMax` (413), arrives too slowly (408), cannot be decoded (400, 415) or gets no memory (503).
 */
export async function readBody(
  scope: Pick<RequestScope, "owner" | "admit" | "receive">,
  request: Request,
  bytesMax: number,
  explain?: Explain,
): Promise<Bytes> {
  const length = Number(request.headers.get("content-length") ?? Number.NaN);
  const isSized = length <= bytesMax && codingOf(request) === null;
  const room = scope.admit(request, isSized ? length : bytesMax, bufferedBytesOf(request));
  if (room !== null) await room;
  // The common case avoids the cost of a stream. It cannot be canceled, but Bun buffers this much anyway.
  if (isSized && length <= bufferedBytesMax)
    return new Uint8Array(await scope.receive(request.arrayBuffer()));
  const reader = new BodyReader(scope.owner, request);
  try {
    return new Uint8Array(await scope.receive(reader.readAll(bytesMax, explain)));
  } finally {
    reader.close();
  }
}

/** Like `readBody`, for a body that may be a text file. Returns UTF-8 without a byte order mark. */
export async function readTextBody(
  scope: Pick<RequestScope, "owner" | "admit" | "receive">,
  request: Request,
  bytesMax: number,
): Promise<Uint8Array> {
  const text = toUtf8(await readBody(scope, request, bytesMax), "the body");
  if (text.length <= bytesMax) return text;
  const detail = `the body exceeds ${bytesMax} bytes in UTF-8. Split it into several requests.`;
  throw new Problem("body-too-large", detail, { bytesMax });
}
