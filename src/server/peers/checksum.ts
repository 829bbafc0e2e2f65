// A CRC-32 at the end of a frame. TCP's own checksum misses too many errors to protect a Raft log.

export const checksumBytes = 4;

export function appendChecksum(parts: readonly Uint8Array[]): readonly Uint8Array[] {
  const trailer = Buffer.alloc(checksumBytes);
  trailer.writeUInt32BE(parts.reduce((crc, part) => Bun.hash.crc32(part, crc), 0));
  return [...parts, trailer];
}

/** Returns the frame without its checksum, or null if it is corrupt. */
export function stripChecksum(frame: Uint8Array): Uint8Array | null {
  if (frame.byteLength < checksumBytes) return null;
  const payload = frame.subarray(0, -checksumBytes);
  const expected = new DataView(frame.buffer, frame.byteOffset).getUint32(payload.byteLength);
  return Bun.hash.crc32(payload) === expected ? payload : null;
}
