// Reads request bodies within limits on size, time and node-wide memory, and decodes their
// `Content-Encoding` (RFC 9110, 8.4). Size limits apply to the decoded bytes.

import type { Transform } from "node:stream";
import { bodyDrainRatio, smallRequestBytesMax } from "../../../base/limits.ts";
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
  readonly #pending: PendingBody;
  readonly #coding: Coding | null;
  readonly #source: ReadableStreamDefaultReader<Bytes> | undefined;
  #decoder: Transform | undefined;
  #decoded: AsyncIterator<Bytes> | undefined;
  #receivedBytes = 0;
  #isClosed = false;
  #failure: Problem | null = null;

  constructor(session: BodyOwner, request: Request) {
    this.#pending = new PendingBody(session);
    this.#pending.fail = (problem) => {
      this.#failure = problem;
      this.close();
    };
    this.#coding = codingOf(request);
    this.#pending.addReader();
    this.#source = request.body?.getReader();
  }

  /** Returns the next chunk, or null at the end of the body and after `close`. */
  async read(): Promise<Bytes | null> {
    if (this.#coding === null) return this.#receive();
    this.#decoded ??= await this.#startDecoder(this.#coding);
    const next = await this.#decoded.next().catch((error: Error) => {
      throw (
        this.#failure ??
        new Problem(
          "bad-parameter",
          `the body cannot be decompressed: ${error.message}. Check that it is complete and matches its Content-Encoding.`,
        )
      );
    });
    if (this.#failure !== null) throw this.#failure;
    return next.done || this.#isClosed ? null : next.value;
  }

  /** Returns the whole body, which counts as request memory until the request ends. */
  readAll(bytesMax: number): Promise<Bytes> {
    return this.#pending.complete(() => this.#collect(bytesMax));
  }

  async #collect(bytesMax: number): Promise<Bytes> {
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
      this.#pending.add(chunk.byteLength);
      chunks.push(chunk);
    }
    return new Uint8Array(Bun.concatArrayBuffers(chunks));
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pending.release();
    this.#decoder?.destroy();
    // Canceling fails only if the client has already disconnected.
    this.#source?.cancel().catch(() => {});
  }

  async #receive(): Promise<Bytes | null> {
    await this.#pending.pace();
    const chunk = (await this.#source?.read())?.value ?? null;
    this.#receivedBytes += chunk?.byteLength ?? 0;
    return chunk;
  }

  async #startDecoder(coding: Coding): Promise<AsyncIterator<Bytes>> {
    this.#pending.add(decoderBytes);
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
 * arrives too slowly (408), cannot be decoded (400, 415) or does not fit its owner's share (503).
 */
export async function withBody<T>(
  session: BodyOwner,
  request: Request,
  bytesMax: number,
  use: (body: Bytes) => T | Promise<T>,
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
    return await use(await reader.readAll(bytesMax));
  } finally {
    reader.close();
  }
}
