// Deterministic byte mutations, selected by a list of random numbers.

/** Boundary encodings of lengths, counts, varints, strings and tags. */
const edges: readonly (readonly number[])[] = [
  [0xff, 0xff, 0xff, 0xff],
  [0x7f, 0xff, 0xff, 0xff],
  [0x80, 0x00, 0x00, 0x00],
  [0xff, 0xff, 0xff, 0xff, 0x0f],
  [0xff, 0xff, 0xff, 0xff, 0x1f],
  [0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
  [0x80, 0x00],
  [0xff, 0x01],
  [0x00],
  [0x01],
  [0x02],
  [0x00, 0x20, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00],
  [0xc3, 0x28],
  [0x01, 0x63, 0x00],
  [0x02, 0x09, 0x00, 0x08, 0x00],
  [0x02, 0x63, 0x01, 0x00, 0x64, 0x00],
];

/** Returns a copy with `count` bytes at `at` replaced. */
function spliced(bytes: Uint8Array, at: number, count: number, by: ArrayLike<number>): Uint8Array {
  const rest = bytes.subarray(at + count);
  const result = new Uint8Array(at + by.length + rest.length);
  result.set(bytes.subarray(0, at));
  result.set(by, at);
  result.set(rest, at + by.length);
  return result;
}

/**
 * Applies one mutation per pair of numbers: flip, overwrite, truncate, insert, delete or repeat.
 */
export function mutate(source: Uint8Array, choices: readonly number[]): Uint8Array {
  let bytes: Uint8Array = source.slice();
  for (let i = 0; i + 1 < choices.length; i += 2) {
    const position = choices[i] ?? 0;
    const operation = choices[i + 1] ?? 0;
    const at = bytes.length === 0 ? 0 : position % bytes.length;
    const edge = edges[(operation >>> 3) % edges.length] ?? [];
    switch (operation % 7) {
      case 0:
        bytes[at] = (bytes[at] ?? 0) ^ (1 << ((operation >>> 3) % 8));
        break;
      case 1:
        bytes = spliced(bytes, at, edge.length, edge);
        break;
      case 2:
        bytes = bytes.slice(0, at);
        break;
      case 3:
        bytes = spliced(bytes, at, 0, edge);
        break;
      case 4:
        bytes = spliced(bytes, at, 1 + ((operation >>> 3) % 4), []);
        break;
      case 5:
        bytes[at] = (operation >>> 3) & 0xff;
        break;
      default:
        bytes = spliced(bytes, at, bytes.length, bytes.subarray(at >> 1));
    }
  }
  return bytes;
}
