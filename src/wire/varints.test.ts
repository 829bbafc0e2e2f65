import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { Varints } from "./varints.ts";

function zigzag(value: bigint): number[] {
  const out: number[] = [];
  let rest = value < 0n ? -value * 2n - 1n : value * 2n;
  for (; rest > 127n; rest >>= 7n) out.push(Number(rest & 127n) | 128);
  out.push(Number(rest));
  return out;
}

function readerOf(bytes: readonly number[]): Varints {
  const varints = new Varints();
  varints.reset(Uint8Array.from(bytes));
  return varints;
}

test("wire: a 32-bit varint round-trips", async () => {
  const property = fc.property(fc.integer(), (value) => {
    const bytes = zigzag(BigInt(value));
    const varints = readerOf([...bytes, 0x55]);
    expect(varints.int32(bytes.length)).toBe(value);
    expect([varints.failed, varints.position]).toEqual([false, bytes.length]);
    expect([readerOf(bytes).int32(bytes.length - 1)]).toEqual([0]);
  });
  await fc.assert(property, {
    seed: 1,
    examples: [[0], [-1], [63], [64], [2147483647], [-2147483648]],
  });
});

test("wire: a 64-bit varint round-trips as two halves", async () => {
  const edges = [0n, -1n, 2n ** 63n - 1n, -(2n ** 63n), 2n ** 32n, -(2n ** 32n), 2n ** 31n];
  const property = fc.property(fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n), (value) => {
    const bytes = zigzag(value);
    const varints = readerOf(bytes);
    varints.int64(bytes.length);
    expect(varints.failed).toBe(false);
    expect(varints.position).toBe(bytes.length);
    expect(BigInt(varints.high) * 2n ** 32n + BigInt(varints.low)).toBe(value);
    for (let end = 0; end < bytes.length; end += 1) {
      const truncated = readerOf(bytes);
      truncated.int64(end);
      expect(truncated.failed).toBe(true);
    }
  });
  await fc.assert(property, { seed: 2, examples: edges.map((edge) => [edge]) });
});

test("wire: an overflowing varint is rejected and a padded one is accepted", () => {
  const cases: readonly (readonly [readonly number[], boolean])[] = [
    [[0xfe, 0xff, 0xff, 0xff, 0x0f], true],
    [[0xfe, 0xff, 0xff, 0xff, 0x1f], false],
    [[0x80, 0x80, 0x80, 0x80, 0x80, 0x00], false],
    [[0x80, 0x00], true],
    [[0x80], false],
    [[], false],
  ];
  for (const [bytes, isAccepted] of cases) {
    const varints = readerOf(bytes);
    varints.int32(bytes.length);
    expect(varints.failed).toBe(!isAccepted);
  }
  const nine = Array<number>(9).fill(0xff);
  for (const [last, isAccepted] of [
    [1, true],
    [2, false],
    [0x81, false],
  ] as const) {
    const varints = readerOf([...nine, last, 0]);
    varints.int64(11);
    expect(varints.failed).toBe(!isAccepted);
  }
});
