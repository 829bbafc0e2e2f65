// Reads the zigzag varints in records: 32 bits in at most 5 bytes, 64 bits in at most 10. A failure
// sets a flag instead of throwing, because malformed client input is expected.
//
// Overlong encodings are accepted, as in Kafka. Bits beyond the integer's width are not.

export class Varints {
  bytes: Uint8Array = new Uint8Array(0);
  position = 0;
  /** The last varint was truncated or overflowed; `position` is then undefined. */
  failed = false;
  /** The two halves of the last int64: `high` signed, `low` unsigned. */
  high = 0;
  low = 0;

  reset(bytes: Uint8Array): void {
    this.bytes = bytes;
    this.position = 0;
    this.failed = false;
  }

  int32(end: number): number {
    this.failed = false;
    const { bytes } = this;
    let at = this.position;
    let raw = 0;
    for (let shift = 0; shift < 35; shift += 7) {
      if (at >= end) break;
      const byte = bytes[at] ?? 0;
      at += 1;
      if (shift === 28 && byte > 0x0f) break;
      raw |= (byte & 0x7f) << shift;
      if (byte < 0x80) {
        this.position = at;
        return (raw >>> 1) ^ -(raw & 1);
      }
    }
    this.failed = true;
    return 0;
  }

  /** Stores the value in `high` and `low`. */
  int64(end: number): void {
    this.failed = false;
    const { bytes } = this;
    let at = this.position;
    let low = 0;
    let high = 0;
    for (let shift = 0; shift < 70; shift += 7) {
      if (at >= end) break;
      const byte = bytes[at] ?? 0;
      at += 1;
      if (shift === 63 && byte > 1) break;
      const bits = byte & 0x7f;
      if (shift < 28) low |= bits << shift;
      else if (shift === 28) {
        low |= bits << 28;
        high |= bits >>> 4;
      } else high |= bits << (shift - 32);
      if (byte < 0x80) {
        const sign = -(low & 1);
        this.low = (((low >>> 1) | (high << 31)) ^ sign) >>> 0;
        this.high = (high >>> 1) ^ sign;
        this.position = at;
        return;
      }
    }
    this.failed = true;
    this.low = 0;
    this.high = 0;
  }

  /** Skips `count` bytes, or returns false if they are missing. A `countMin` of -1 allows null. */
  skip(count: number, end: number, countMin: -1 | 0): boolean {
    if (count < countMin || count > end - this.position) return false;
    if (count > 0) this.position += count;
    return true;
  }
}
