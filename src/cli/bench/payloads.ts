// Record values for `pyralog bench`: pseudorandom text that does not compress well.

import { Random } from "../../base/random.ts";

/** Larger than a batch. A codec would reduce a repeated value to a few bytes. */
const poolBytesMin = 2 * 1024 * 1024;

/** Returns a function from a record's number to its value of `size` bytes. */
export function createPayloads(size: number): (index: number) => Uint8Array {
  const count = Math.ceil(poolBytesMin / size);
  const pool = new Uint8Array(count * size);
  const random = new Random([1, 2, 3, 4], 0);
  for (let i = 0; i < pool.length; i += 1) pool[i] = 32 + (random.uint32() % 95);
  return (index) => {
    const start = (index % count) * size;
    return pool.subarray(start, start + size);
  };
}
