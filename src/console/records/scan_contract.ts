// The messages between the records page and its worker.

import type { LogRecord } from "./record.ts";

export interface ScanRequest {
  readonly authorization: string | null;
  readonly topic: string;
  /** Null for all partitions. */
  readonly partition: number | null;
  /** `newest`, `live`, `oldest`, `offset` or `time`. */
  readonly from: string;
  /** The offset, or the time in RFC 3339. */
  readonly at: string;
  readonly limit: number;
  readonly filter: string;
  readonly isExpression: boolean;
  readonly format: "schema" | "auto" | "text" | "base64";
  readonly isolation: "read_committed" | "read_uncommitted";
}

export interface ScanProgress {
  /** At most `limit` matches, in display order. */
  records: LogRecord[];
  isDone: boolean;
  /** Matches were dropped to stay within the memory limit. */
  isTruncated: boolean;
  scannedCount: number;
  /** In a live tail, how far the end offsets have advanced. */
  arrivedCount: number;
  /** Offsets that a filtered tail has yet to read, or 0 while it keeps up. */
  behindCount: number;
  /** Records on which the filter expression failed, and the last reason. */
  failedCount: number;
  filterError: string;
  error: { readonly status: number; readonly title: string; readonly detail: string } | null;
}

export function initialProgress(): ScanProgress {
  const counts = { scannedCount: 0, arrivedCount: 0, behindCount: 0, failedCount: 0 };
  return {
    records: [],
    isDone: false,
    isTruncated: false,
    filterError: "",
    error: null,
    ...counts,
  };
}
