// Key partitioning with murmur2, identical to Kafka's Java client
// (org.apache.kafka.common.utils.Utils), so that all producers of a topic agree.

const seed = 0x9747b28c;
const multiplier = 0x5bd1e995;

/**
 * Kafka's murmur2 of `bytes[start..end)`, as a signed 32-bit number.
 * @example
 * const hash = murmur2(new TextEncoder().encode("customer-42"));
 */
export function murmur2(bytes: Uint8Array, start = 0, end = bytes.length): number {
  let hash = seed ^ (end - start);
  let at = start;
  for (; at + 4 <= end; at += 4) {
    let word =
      (bytes[at] ?? 0) |
      ((bytes[at + 1] ?? 0) << 8) |
      ((bytes[at + 2] ?? 0) << 16) |
      ((bytes[at + 3] ?? 0) << 24);
    word = Math.imul(word, multiplier);
    word = Math.imul(word ^ (word >>> 24), multiplier);
    hash = Math.imul(hash, multiplier) ^ word;
  }
  const rest = end - at;
  if (rest >= 3) hash ^= (bytes[at + 2] ?? 0) << 16;
  if (rest >= 2) hash ^= (bytes[at + 1] ?? 0) << 8;
  if (rest >= 1) hash = Math.imul(hash ^ (bytes[at] ?? 0), multiplier);
  hash = Math.imul(hash ^ (hash >>> 13), multiplier);
  return hash ^ (hash >>> 15);
}

/**
 * Maps a key to one of `count` partitions.
 * @example
 * const partition = partitionOfKey(new TextEncoder().encode("customer-42"), 6);
 */
export function partitionOfKey(
  key: Uint8Array,
  count: number,
  start = 0,
  end = key.length,
): number {
  return (murmur2(key, start, end) & 0x7fffffff) % count;
}
