// How Confluent's serializers name the schema of a key or value. A frame is a zero byte and a big-endian
// 32-bit ID, or a one and a 16-byte GUID, followed by the payload. Usually the key or value is the frame.
// With a schema header, the frame is the header's value followed by the key or value.

const idPrefixBytes = 5;
const longBytes = 8;
export const guidPrefixBytes = 17;
/** Stands for the schema ID of bytes that are not framed. */
export const noSchemaId = -1;

export type RecordPart = "key" | "value";
/** An ID, or a GUID in lowercase. */
export type SchemaId = number | string;

export const schemaHeaders = { key: "__key_schema_id", value: "__value_schema_id" } as const;

export function idAt(bytes: Uint8Array, start: number, end: number): number {
  if (end - start < idPrefixBytes || bytes[start] !== 0) return noSchemaId;
  let id = 0;
  for (let i = 1; i < idPrefixBytes; i += 1) id = id * 256 + (bytes[start + i] ?? 0);
  return id;
}

export function hasGuidAt(bytes: Uint8Array, start: number, end: number): boolean {
  return end - start >= guidPrefixBytes && bytes[start] === 1;
}

export function schemaIdOf(frame: Uint8Array, start = 0, end = frame.length): SchemaId {
  if (!hasGuidAt(frame, start, end)) return idAt(frame, start, end);
  return Buffer.from(frame.subarray(start + 1, start + guidPrefixBytes))
    .toString("hex")
    .replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** `frame` has a schema ID. For Protobuf, the payload starts with the message indexes. */
export function payloadOf(frame: Uint8Array): Uint8Array {
  return frame.subarray(frame[0] === 0 ? idPrefixBytes : guidPrefixBytes);
}

/** Returns null if the key or value is null or names no schema. Like Java, uses the last header. */
export function frameOf(
  record: Readonly<Record<RecordPart, Uint8Array | null>> & {
    readonly headers: readonly { readonly key: string; readonly value: Uint8Array | null }[];
  },
  part: RecordPart,
): Uint8Array | null {
  const bytes = record[part];
  const header = record.headers.findLast(({ key }) => key === schemaHeaders[part])?.value ?? null;
  if (bytes === null) return null;
  if (header === null) return idAt(bytes, 0, bytes.length) === noSchemaId ? null : bytes;
  return schemaIdOf(header) === noSchemaId ? null : Buffer.concat([header, bytes]);
}

interface FoundSchemaId {
  readonly part: RecordPart;
  readonly id: number;
  /** The part has the size of a 64-bit number, which looks like an ID if it is from 2^24 to 2^56. */
  readonly canBeLong: boolean;
}

/**
 * Returns the parts of a record that start with a schema ID, or have one in a header. A GUID is left out,
 * because it means the same in every registry. Binary data can look like an ID too.
 */
export function schemaIdsOf(record: Parameters<typeof frameOf>[0]): FoundSchemaId[] {
  const ids: FoundSchemaId[] = [];
  for (const part of ["key", "value"] as const) {
    const bytes = record[part];
    if (bytes === null) continue;
    const frame = record.headers.findLast(({ key }) => key === schemaHeaders[part])?.value ?? bytes;
    const id = idAt(frame, 0, frame.length);
    if (id > 0) ids.push({ part, id, canBeLong: frame === bytes && bytes.length === longBytes });
  }
  return ids;
}

export function frameWithSchemaId(id: number, payload: Uint8Array): Uint8Array {
  const framed = new Uint8Array(idPrefixBytes + payload.length);
  for (let i = 1; i < idPrefixBytes; i += 1) framed[i] = id >>> (8 * (idPrefixBytes - 1 - i));
  framed.set(payload, idPrefixBytes);
  return framed;
}
