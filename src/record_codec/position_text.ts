// The `id` of a stream's events, which has the next offset of every partition. A record changes one
// offset, so the text is edited in place and copied, instead of being formatted for each event.

import { assert } from "../base/assert.ts";
import type { ByteWriter } from "./byte_writer.ts";
import { formatPositions } from "./page.ts";

const offsetDigitsMax = 16;

export class PositionText {
  /** What `formatPositions` returns, after a comma, so that one comes before every partition. */
  readonly #bytes: Buffer;
  #end: number;
  /** The partition that has advanced last, and where its offset is in `bytes`. */
  #partition = -1;
  #digitsStart = 0;
  #digitsEnd = 0;

  constructor(positions: ReadonlyMap<number, number>, tag: string) {
    const text = `,${formatPositions(positions, tag)}`;
    this.#bytes = Buffer.alloc(text.length + offsetDigitsMax * positions.size);
    this.#end = this.#bytes.write(text, "latin1");
  }

  get size(): number {
    return this.#end - 1;
  }

  advance(partition: number, offset: number): void {
    if (partition !== this.#partition) this.#select(partition);
    const bytes = this.#bytes;
    const digits = String(offset);
    const digitsEnd = this.#digitsStart + digits.length;
    if (digitsEnd !== this.#digitsEnd) {
      bytes.copyWithin(digitsEnd, this.#digitsEnd, this.#end);
      this.#end += digitsEnd - this.#digitsEnd;
      this.#digitsEnd = digitsEnd;
    }
    for (let i = 0; i < digits.length; i += 1) bytes[this.#digitsStart + i] = digits.charCodeAt(i);
  }

  writeTo(writer: ByteWriter): void {
    writer.writeBytes(this.#bytes, 1, this.#end);
  }

  #select(partition: number): void {
    const label = `,${partition}:`;
    const at = this.#bytes.indexOf(label);
    assert(at >= 0, "a page has records only of the partitions in its position");
    this.#partition = partition;
    this.#digitsStart = this.#digitsEnd = at + label.length;
    while (this.#digitsEnd < this.#end && isDigit(this.#bytes[this.#digitsEnd] ?? 0))
      this.#digitsEnd += 1;
  }
}

function isDigit(byte: number): boolean {
  return byte >= 0x30 && byte <= 0x39;
}
