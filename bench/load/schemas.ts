// The schemas of `bun run bench registry`.

export const schemaCount = 20_000;

/** An Avro record of about 1 KB. */
export function sampleSchema(id: number): string {
  const fields = Array.from({ length: 16 }, (_, i) => ({
    name: `field_${i}`,
    type: ["null", "string"],
    default: null,
  }));
  return JSON.stringify({ type: "record", name: `Event${id}`, fields });
}
