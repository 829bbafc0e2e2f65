// Reads a partition's log backward, a window at a time, for the keys that conditions wait for. The
// newest records come first because most versions are recent, and a key's last record ends its lookup.

import { f64At, viewOf } from "../../../base/arrays.ts";
import type { Callbacks } from "../../../base/callbacks.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { Codec, type KeyDigests } from "../../../contracts/log/batch_summary.ts";
import { portionOf } from "../../../limits/portions.ts";
import { batchBaseOffset, batchCodec, batchesOf } from "../../../wire/batch.ts";
import { keyDigestsOf, noKeyDigest } from "../../../wire/record_keys.ts";
import type { Environment } from "../environment.ts";
import type { Reads } from "../reads/reads.ts";
import type { KeyWindow, LogBounds, RecentKeys } from "./recent_keys.ts";

export interface ScanHost {
  readonly env: Environment;
  readonly reads: Reads;
  /** Completed by the `keys-read` input. */
  readonly decompressions: Callbacks<KeyDigests | null>;
  boundsOf(slot: Slot): LogBounds;
  highWatermarkOf(slot: Slot): number;
  /** Waits until the node has time and memory for a read. The memory is held until the next call. */
  admitRead(bytes: number): Steps;
}

const readBytes = 256 * 1024;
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
    const window = yield* readWindow(host, slot, start, range.end, overflowFactor * countTarget);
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
  host: ScanHost,
  slot: Slot,
  start: number,
  end: number,
  countMax: number,
): Steps<KeyWindow | "too-large" | "failed"> {
  const digests: number[] = [];
  const offsets: number[] = [];
  for (let at = start; at < end;) {
    yield* host.admitRead(readBytes);
    // A limit must be a batch boundary, which `end` need not be.
    const limit = offset(host.highWatermarkOf(slot));
    const part = { slot, offset: offset(at), limit, bytesMax: readBytes };
    const { status, records, nextOffset } = yield* host.reads.readOne(part);
    if (status !== "ok" || nextOffset <= at) return "failed";
    // The records must outlive the waits for decompression.
    for (const batch of batchesOf(new Uint8Array(records))) {
      if (batchBaseOffset(viewOf(batch), 0) >= end) break;
      const keys = yield* keysOf(host, batch);
      if (keys === null) return "failed";
      for (let i = 0; i < keys.digests.length; i += 1) {
        const [digest, recordOffset] = [f64At(keys.digests, i), f64At(keys.offsets, i)];
        if (digest === noKeyDigest || recordOffset < at || recordOffset >= end) continue;
        if (digests.push(digest) > countMax) return "too-large";
        offsets.push(recordOffset);
      }
    }
    at = nextOffset;
  }
  return { start, end, digests, offsets };
}

function* keysOf({ env, decompressions }: ScanHost, batch: Uint8Array): Steps<KeyDigests | null> {
  if (batchCodec(batch) === Codec.none) return keyDigestsOf(batch);
  return yield* waitFor((done) => env.effects.readKeys(decompressions.add(done), batch));
}
