// Turns the bytes of a user's file or upload into text, as the WHATWG Encoding Standard's `decode`
// does: a byte order mark selects UTF-8 or UTF-16, and everything else is UTF-8. Unlike there, invalid
// bytes are an error.

import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";

export class EncodingError extends Error {
  /** `source` names the file, the line or the request body. */
  constructor(source: string) {
    super(`${source} is neither UTF-8 nor UTF-16 with a byte order mark. Save it as UTF-8`);
    this.name = "EncodingError";
  }
}

const encoder = new TextEncoder();

function decoderFor(start: Uint8Array): TextDecoder {
  return new TextDecoder(getBOMEncoding(start) ?? "utf-8", { fatal: true });
}

function decode(decoder: TextDecoder, bytes: Uint8Array, stream: boolean, source: string): string {
  try {
    return decoder.decode(bytes, { stream });
  } catch {
    throw new EncodingError(source);
  }
}

/** Returns the text with "\n" as its line ending. @throws EncodingError */
export function decodeText(bytes: Uint8Array, source: string): string {
  const text = decode(decoderFor(bytes), bytes, false, source);
  // UTF-32, and UTF-16 without its mark, would otherwise pass as text.
  if (text.includes("\0")) throw new EncodingError(source);
  return text.replaceAll("\r\n", "\n");
}

/** A password, token or secret. Editors and shells add white space around it. @throws EncodingError */
export function decodeSecret(bytes: Uint8Array, source: string): string {
  return decodeText(bytes, source).trim();
}

/**
 * Returns the input as UTF-8 without a mark, for a parser that reads bytes. Input without a mark is not
 * copied, so that parser must reject invalid bytes. @throws EncodingError
 */
export function toUtf8(bytes: Uint8Array, source: string): Uint8Array {
  return getBOMEncoding(bytes) === null ? bytes : encoder.encode(decodeText(bytes, source));
}

/** The longest byte order mark. */
const markBytesMax = 3;

/** Does what `toUtf8` does, for input that arrives in chunks. */
export class Utf8Stream {
  readonly #source: string;
  /** The first bytes, until there are enough for a mark. Then null. */
  #start: Uint8Array | null = new Uint8Array(0);
  /** Null for input without a mark. */
  #decoder: TextDecoder | null = null;

  constructor(source: string) {
    this.#source = source;
  }

  /** Pass null at the end of the input. @throws EncodingError */
  convert(chunk: Uint8Array | null): Uint8Array {
    let bytes = chunk ?? new Uint8Array(0);
    if (this.#start !== null) {
      if (this.#start.length > 0) bytes = Uint8Array.from([...this.#start, ...bytes]);
      const isUndecided = chunk !== null && bytes.length < markBytesMax && !bytes.includes(0x0a);
      this.#start = isUndecided ? bytes.slice() : null;
      if (isUndecided) return new Uint8Array(0);
      if (getBOMEncoding(bytes) !== null) this.#decoder = decoderFor(bytes);
    }
    if (this.#decoder === null) return bytes;
    return encoder.encode(decode(this.#decoder, bytes, chunk !== null, this.#source));
  }
}
