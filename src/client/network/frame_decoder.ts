// Splits incoming bytes into frames. Each frame has its own buffer, so views into it stay valid.

import { assert } from "../../base/assert.ts";
import { responseBytesMax } from "../../limits/limits.ts";
import { framePrefixBytes, frameSize } from "../../wire/frame.ts";

/**
 * A TLS listener responds to plaintext with an alert that starts with these bytes (RFC 8446, 5.1).
 */
const tlsAlert = 0x15;
const tlsMajor = 3;

export class FrameDecoder {
  readonly #head = new Uint8Array(framePrefixBytes);
  #headFilled = 0;
  #body: Uint8Array | null = null;
  #bodyFilled = 0;
  #chunk: Uint8Array = new Uint8Array(0);

  /** Whether a frame has begun to arrive. */
  get isInFrame(): boolean {
    return this.#headFilled > 0 || this.#body !== null;
  }

  push(chunk: Uint8Array): void {
    assert(this.#chunk.length === 0, "a chunk is consumed before the next one is pushed");
    this.#chunk = chunk;
  }

  /**
   * Returns the next frame without its length prefix, or null if incomplete. A TLS alert and an HTTP
   * response are recognized.
   */
  next(): Uint8Array | "invalid" | "tls" | "http" | null {
    while (this.#chunk.length > 0) {
      if (this.#body === null) {
        this.#headFilled += this.#fill(this.#head, this.#headFilled);
        if (this.#headFilled < framePrefixBytes) return null;
        const size = frameSize(this.#head, 0, framePrefixBytes, responseBytesMax);
        if (size < framePrefixBytes + 4) {
          this.#chunk = this.#chunk.subarray(this.#chunk.length);
          if (String.fromCharCode(...this.#head) === "HTTP") return "http";
          return this.#head[0] === tlsAlert && this.#head[1] === tlsMajor ? "tls" : "invalid";
        }
        this.#body = new Uint8Array(size - framePrefixBytes);
        this.#bodyFilled = 0;
        this.#headFilled = 0;
      }
      this.#bodyFilled += this.#fill(this.#body, this.#bodyFilled);
      if (this.#bodyFilled < this.#body.length) return null;
      const frame = this.#body;
      this.#body = null;
      return frame;
    }
    return null;
  }

  #fill(target: Uint8Array, filled: number): number {
    const count = Math.min(target.length - filled, this.#chunk.length);
    target.set(this.#chunk.subarray(0, count), filled);
    this.#chunk = this.#chunk.subarray(count);
    return count;
  }
}
