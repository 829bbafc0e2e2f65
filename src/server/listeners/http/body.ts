// Reads request bodies within limits on size, time and node-wide memory, and decodes their
// `Content-Encoding` (RFC 9110, 8.4). Size limits apply to the decoded bytes.

import type { Transform } from "node:stream";
import { bodyDrainRatio } from "../../../base/limits.ts";
import type { BodyBudget } from "../../gateway/bodies.ts";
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

/**
 * The decoded chunks of a body. Decoding runs on zlib's thread pool, and only as fast as the chunks are
 * read. The caller must call `close`.
 */
export class BodyReader {
  readonly #bodies: BodyBudget;
  readonly #coding: Coding | null;
  readonly #source: ReadableStreamDefaultReader<Bytes> | undefined;
  #decoder: Transform | undefined;
  #decoded: AsyncIterator<Bytes> | undefined;
  #receivedBytes = 0;
  #reservedBytes = 0;
  #isClosed = false;

  constructor(bodies: BodyBudget, request: Request) {
    this.#bodies = bodies;
    this.#coding = codingOf(request);
    this.#source = request.body?.getReader();
  }

  /** Returns the next chunk, or null at the end of the body and after `close`. */
  async read(): Promise<Bytes | null> {
    if (this.#coding === null) return this.#receive();
    this.#decoded ??= await this.#startDecoder(this.#coding);
    const next = await this.#decoded.next().catch((error: Error) => {
      throw new Problem(
        "bad-parameter",
        `the body cannot be decompressed: ${error.message}. Check that it is complete and matches its Content-Encoding.`,
      );
    });
    return next.done || this.#isClosed ? null : next.value;
  }

  /** Returns the whole body, which counts against the node's budget until `close`. */
  async readAll(bytesMax: number): Promise<Bytes> {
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
          `the body exceeds ${bytesMax} bytes. Send one large record as application/octet-stream (up to the topic's max.message.bytes), or many records as application/x-ndjson, which has no limit.`,
          { bytesMax },
        );
      }
      this.#reserve(chunk.byteLength);
      chunks.push(chunk);
    }
    return new Uint8Array(Bun.concatArrayBuffers(chunks));
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#bodies.release(this.#reservedBytes);
    this.#decoder?.destroy();
    // Canceling fails only if the client has already disconnected.
    this.#source?.cancel().catch(() => {});
  }

  #reserve(bytes: number): void {
    if (this.#isClosed) return;
    this.#bodies.reserve(bytes);
    this.#reservedBytes += bytes;
  }

  async #receive(): Promise<Bytes | null> {
    const chunk = (await this.#source?.read())?.value ?? null;
    this.#receivedBytes += chunk?.byteLength ?? 0;
    return chunk;
  }

  async #startDecoder(coding: Coding): Promise<AsyncIterator<Bytes>> {
    this.#reserve(decoderBytes);
    const decoder = (await import("node:zlib"))[coding]({ chunkSize });
    this.#decoder = decoder;
    // `read` receives errors through the iterator. An error event without a listener ends the process.
    decoder.on("error", () => {});
    this.#feed(decoder).catch((error: Error) => decoder.destroy(error));
    return decoder[Symbol.asyncIterator]();
  }

  async #feed(decoder: Transform): Promise<void> {
    while (!decoder.destroyed) {
      const chunk = await this.#receive();
      if (chunk === null) return void decoder.end();
      await new Promise((resolve) => decoder.write(chunk, resolve));
    }
  }
}

/**
 * Calls `use` with the whole decoded body. Throws a problem if the body exceeds `bytesMax` (413),
 * arrives too slowly (408), cannot be decoded (400, 415) or does not fit the node's budget (503).
 */
export async function withBody<T>(
  bodies: BodyBudget,
  request: Request,
  bytesMax: number,
  use: (body: Bytes) => T | Promise<T>,
): Promise<T> {
  const length = Number(request.headers.get("content-length") ?? Number.NaN);
  // The common case avoids the cost of creating a stream.
  if (length <= bytesMax && !request.headers.has("content-encoding")) {
    bodies.reserve(length);
    try {
      return await use(new Uint8Array(await bodies.withDeadline(request.arrayBuffer())));
    } finally {
      bodies.release(length);
    }
  }
  const reader = new BodyReader(bodies, request);
  try {
    return await use(await bodies.withDeadline(reader.readAll(bytesMax)));
  } finally {
    reader.close();
  }
}
