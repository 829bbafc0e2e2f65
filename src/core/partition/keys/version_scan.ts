// Finds the last records of the keys that conditions wait for: in the partition's index, or where that has
// nothing, in the log. It reads the log backward, a window at a time, because most versions are recent.

import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import { keyLookupsMax } from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import type { Environment } from "../environment.ts";
import type { RecordScan } from "../record_scan.ts";
import type { KeyIndexes } from "./key_indexes.ts";
import { extend, type KeyWindow, type LogBounds, type RecentKeys, startOf } from "./recent_keys.ts";

export interface ScanHost {
  readonly env: Environment;
  readonly owner: string;
  readonly scan: RecordScan;
  readonly indexes: KeyIndexes;
  boundsOf(slot: Slot): LogBounds;
  highWatermarkOf(slot: Slot): number;
}

const probesMax = 1024;
/** In the units of `WorkQueue`. */
const lookupCost = 8;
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
    // The table serves later conditions too, which pays for recent keys, and when the lookups run out.
    const isRecent = range.end > (image.keyIndexOf(slot).runs.at(-1)?.end ?? 0);
    const fillsTable =
      keys.canExtendTableFrom(range.end) && (isRecent || keys.lookups.size >= keyLookupsMax);
    if (!fillsTable && host.indexes.has(slot) && (yield* searchIndex(host, slot, keys, range.end)))
      continue;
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

/** Serves the lookups that have reached the indexed range below `at`. Returns whether one has advanced. */
function* searchIndex(host: ScanHost, slot: Slot, keys: RecentKeys, at: number): Steps<boolean> {
  const view = yield* host.indexes.view(slot);
  const end = view.endFrom(at);
  const before = host.boundsOf(slot);
  const waiting = keys.lookups
    .entries()
    .filter(
      ([digest, { position, from }]) =>
        from <= end && keys.find(digest, position, before) === "unknown",
    )
    .take(probesMax)
    .map(([digest, lookup]) => ({ digest, lookup, bound: lookup.from }))
    .toArray();
  const floor = Math.min(end, ...waiting.map(({ lookup }) => startOf(lookup, before)));
  const { offsets, from } = yield* view.findBefore(waiting, floor, end, 1);
  yield (done) => host.env.work.run(host.owner, keys, lookupCost * keys.lookups.size, done);
  let hasAdvanced = false;
  for (const [i, { digest, lookup }] of waiting.entries()) {
    if (lookup.from <= from) continue;
    const last = offsets[i]?.[0] ?? -1;
    // The index may have lost a later tombstone of a record that is gone, so only a stored one is proof.
    let isStored = last >= host.boundsOf(slot).intactFrom;
    if (last >= 0 && !isStored) {
      const next = yield* host.scan.readKeys(
        last,
        last + 1,
        (each) => (isStored ||= each === digest),
      );
      if (next === null) continue;
    }
    if (isStored) lookup.last = last;
    extend(lookup, Math.max(from, last), host.boundsOf(slot));
    hasAdvanced = true;
  }
  return hasAdvanced;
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
