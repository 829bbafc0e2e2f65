// What the search route shares with the CLI and the console.

/** The default partitioner of each family of clients. `any` assumes none. */
export const partitioners = {
  murmur2: "Java, franz-go, KafkaJS and Pyralog",
  crc32: "librdkafka and its bindings",
  fnv1a: "Sarama",
  any: "search all partitions",
} as const;

export type Partitioner = keyof typeof partitioners;

/** The offsets [start, end) of a partition. */
export interface OffsetRange {
  readonly partition: number;
  readonly start: number;
  readonly end: number;
}

export const rangesPattern = "^(\\d{1,9}:\\d{1,15}-\\d{1,15}(,|(@[\\w-]{6}(\\.[\\w-]{1,6})?)?$))+$";

/** Formats ranges as `partition:start-end,...`. */
export function formatRanges(ranges: readonly OffsetRange[]): string {
  return ranges.map(({ partition, start, end }) => `${partition}:${start}-${end}`).join();
}

/** Returns the first `countMax` ranges. */
export function parseRanges(text: string, countMax?: number): OffsetRange[] {
  const ranges = text.replace(/@.*/, "").split(",", countMax);
  return ranges.flatMap((range) => {
    const [, partition, start, end] = /^(\d+):(\d+)-(\d+)$/.exec(range) ?? [];
    if (partition === undefined) return [];
    return { partition: Number(partition), start: Number(start), end: Number(end) };
  });
}

export function offsetCountOf(ranges: readonly OffsetRange[]): number {
  return ranges.reduce((sum, { start, end }) => sum + end - start, 0);
}

/** Parses NAME or NAME=VALUE. */
export function parseHeaderCondition(text: string): { key: string; value?: string } {
  const at = text.indexOf("=");
  return at < 0 ? { key: text } : { key: text.slice(0, at), value: text.slice(at + 1) };
}
