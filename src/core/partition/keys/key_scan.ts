// Reads a partition's log backward, a window at a time, for the keys that conditions wait for. The
// newest records come first because most versions are recent, and a key's last record ends its lookup.

import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import { portionOf } from "../../../limits/portions.ts";
import type { Environment } from "../environment.ts";
import type { RecordScan } from "../record_scan.ts";
import type { KeyWindow, LogBounds, RecentKeys } from "./recent_keys.ts";

export interface ScanHost {
  readonly env: Environment;
  readonly scan: RecordScan;
  boundsOf(slot: Slot): LogBounds;
  highWatermarkOf(slot: Slot): number;
}

/** A window with this many times the intended keys is read again in smaller ones. */
const overflowFactor = 4;

/** Returns once no lookup is left, or the log cannot be read now. The next condition starts it again. */
export function* scanKeys(host: ScanHost, slot: Slot, keys: RecentKeys): Steps<"done" | "failed"> {
  const { image, settings } = host.env;
  const countTarget = portionOf(settings, "keysPerWindow");
  let span = countTarget;
  for (;;) {
    const range = keys.nextRange(host.boundsOf(slot));
    if (range === null || range.end > host.highWatermarkOf(slot)) return "done";
    const start = Math.max(range.start, range.end - span);
    const prefix = image.prefixOf(slot);
    const window = yield* readWindow(host.scan, start, range.end, overflowFactor * countTarget);
    const log = host.boundsOf(slot);
    if (window === "failed" && start >= log.start) return "failed";
    if (window === "too-large") span = Math.ceil(span / overflowFactor);
    // A pass may have removed a record that was read, together with a tombstone that was not.
    if (typeof window === "string" || (image.prefixOf(slot) !== prefix && start < log.intactFrom))
      continue;
    keys.onScanned(window, log);
    // A compacted log has few records in many offsets.
    if (2 * window.digests.length < countTarget && start > range.start) span *= 2;
  }
}

function* readWindow(
  scan: RecordScan,
  start: number,
  end: number,
  countMax: number,
): Steps<KeyWindow | "too-large" | "failed"> {
  const digests: number[] = [];
  const offsets: number[] = [];
  for (let at = start; at < end;) {
    const next = yield* scan.readKeys(at, end, (digest, offset) => {
      if (digests.length > countMax) return;
      digests.push(digest);
      offsets.push(offset);
    });
    if (next === null) return "failed";
    if (digests.length > countMax) return "too-large";
    at = next;
  }
  return { start, end, digests, offsets };
}
