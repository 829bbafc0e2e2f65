// An erasure marker has three entries in the key index: as a record of its key, as a marker of its key, and
// as a marker of any key. A search for markers therefore reads no other record.

import type { RecordScan } from "../record_scan.ts";

/** The entries of all markers. */
export const anyMarkerDigest = 2 ** 52 + 415;

/** The entries of the markers of the key with this digest. */
export function markerDigestOf(keyDigest: number): number {
  return Number.MAX_SAFE_INTEGER - keyDigest;
}

/** Makes `readKeys` visit the entries of an index, or only those that markers add to it. */
export function withMarkerEntries(scan: RecordScan, which: "all" | "markers"): RecordScan {
  return {
    ...scan,
    readKeys: (from, end, visit) =>
      scan.readKeys(from, end, (digest, offset, timestamp, isMarker) => {
        if (which === "all") visit(digest, offset, timestamp, isMarker);
        if (!isMarker) return;
        visit(markerDigestOf(digest), offset, timestamp, true);
        visit(anyMarkerDigest, offset, timestamp, true);
      }),
  };
}
