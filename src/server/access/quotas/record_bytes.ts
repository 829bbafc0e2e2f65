// What the produce and fetch quotas count.

type Topics = readonly {
  readonly partitions: readonly { readonly records: Uint8Array | null }[];
}[];

/** The size of the record batches in a Produce request or a Fetch response. */
export function recordBytesOf(topics: Topics): number {
  let bytes = 0;
  for (const { partitions } of topics)
    for (const { records } of partitions) bytes += records?.byteLength ?? 0;
  return bytes;
}
