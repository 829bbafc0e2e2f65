// Applies `retention.bytes` to striped partitions, whose size no single store knows (ADR 98). The
// leader counts what it commits in ranges of offsets, which play the part of Kafka's segments: the
// oldest one is deleted if the rest still reach the limit.
//
// The ranges are saved in the metadata now and then. Offsets that no leader has counted are read once,
// and count as empty until then.
//
// Invariants: a range starts and ends between batches and has their exact size, unless retention by
// time has cut into it; the limit never deletes a record that it should retain.

import { elementAt } from "../../../base/arrays.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { SizeRange } from "../../../contracts/log/epochs.ts";
import { coveredSizesMax, stripingLevel } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { Reads } from "../reads.ts";

/** A partition exceeds its limit by about one range. */
const rangesPerLimit = 16;
/** A change of the limit keeps at most this many ranges, and the leader counts the older offsets again. */
const keptRangesMax = 4 * rangesPerLimit;
/** Bounds what the next leader has to read. */
const unsavedBytesMax = 256 * 1024 * 1024;
const readBytes = 1024 * 1024;
const visitsPerTick = 64;
const savesInFlightMax = 128;

interface Count {
  readonly slot: Slot;
  limit: number;
  /** In offset order, possibly with gaps. The last one ends at the high watermark. */
  ranges: { start: number; end: number; bytes: number }[];
  unsavedBytes: number;
  /** A read has failed. The next check tries again. */
  isBlocked: boolean;
}

interface Logs {
  readonly reads: Reads;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
  canExpire(slot: Slot, to: Offset): boolean;
  trim(slot: Slot, logStart: Offset): void;
}

/** Whether any retained epoch is striped, so that no single store knows the partition's size. */
export function hasStripes({ image }: Pick<Environment, "image">, slot: Slot): boolean {
  return image.placementsOf(slot).some(({ table }) => table.strategy !== "per_partition");
}

/** Whether the leader applies the partition's `retention.bytes` instead of each store. */
export function isSizeCounted({ image }: Pick<Environment, "image">, slot: Slot): boolean {
  const topic = image.slotTopic(slot);
  return topic !== undefined && topic.retentionBytes >= 0 && hasStripes({ image }, slot);
}

/** Failovers and changes of the limit leave small ranges. Returns new objects. */
function mergeSmall(ranges: readonly SizeRange[], limit: number): Count["ranges"] {
  const merged: Count["ranges"] = [];
  for (const range of ranges) {
    const last = merged.at(-1);
    const fits = last?.end === range.start && last.bytes + range.bytes < limit / rangesPerLimit;
    if (fits) Object.assign(last, { end: range.end, bytes: last.bytes + range.bytes });
    else merged.push({ ...range });
  }
  return merged;
}

export class SizeRetention implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #counts = new Map<Slot, Count>();
  /** The partitions to trim and save. */
  readonly #due = new Set<Slot>();
  /** The partitions that may have uncounted offsets. They take turns with one read per tick. */
  readonly #incomplete = new Set<Slot>();
  #isReading = false;
  /** Each is a command in the controller's queue. */
  #savesInFlight = 0;
  #checkedAt = 0;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /** The size of the retained records, or null unless all of them are counted. */
  bytesOf(slot: Slot): number | null {
    const ranges = this.#counts.get(slot)?.ranges ?? [];
    let [bytes, next]: [number, number] = [0, this.#env.image.tailStartOf(slot)];
    for (const range of ranges) {
      if (range.start > next) return null;
      if (range.end <= next) continue;
      bytes += (range.bytes * (range.end - next)) / (range.end - range.start);
      next = range.end;
    }
    return ranges.length === 0 ? null : bytes;
  }

  onChange(slot: Slot): void {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    const known = this.#counts.get(slot);
    // The cleaner and the uploader apply retention to a partition that has chunks.
    const isCounted =
      this.#logs.isOpen(slot) &&
      topic?.deletes === true &&
      isSizeCounted(this.#env, slot) &&
      !this.#logs.reads.prefix.overlaps(slot, 0);
    if (!isCounted) return void this.#counts.delete(slot);
    if (known?.limit === topic.retentionBytes) return;
    const end = this.#logs.highWatermarkOf(slot);
    const limit = topic.retentionBytes;
    // After the limit was lowered, a range may hold far more than it allows, and is counted again.
    const isUsable = (range: SizeRange): boolean =>
      range.end <= end && range.bytes > 0 && range.bytes <= limit / 8 + 2 * topic.maxMessageBytes;
    const ranges = mergeSmall((known?.ranges ?? image.sizesOf(slot)).filter(isUsable), limit);
    ranges.push({ start: end, end, bytes: 0 });
    const count = { slot, limit, ranges, unsavedBytes: 0, isBlocked: false };
    // The open range, and those that the weight of the metadata covers.
    const keptCount = 1 + Math.max(coveredSizesMax, image.sizesOf(slot).length);
    if (ranges.length > coveredSizesMax) this.#dropExpired(count);
    // Ranges with gaps between them neither merge nor expire, and each change can add a gap.
    count.ranges = count.ranges.slice(-Math.min(keptCount, keptRangesMax));
    this.#counts.set(slot, count);
    this.#incomplete.add(slot);
  }

  onCommitted(slot: Slot, bytes: number): void {
    const count = this.#counts.get(slot);
    const last = count?.ranges.at(-1);
    if (count === undefined || last === undefined) return;
    last.end = this.#logs.highWatermarkOf(slot);
    last.bytes += bytes;
    count.unsavedBytes += bytes;
    if (count.unsavedBytes >= unsavedBytesMax) this.#due.add(slot);
    if (last.bytes < count.limit / rangesPerLimit) return;
    count.ranges.push({ start: last.end, end: last.end, bytes: 0 });
    if (count.ranges.length > coveredSizesMax) this.#mergeExpired(count);
  }

  /** Expired ranges have no weight, but `bytesOf` needs their size until the next check deletes them. */
  #mergeExpired(count: Count): void {
    const { ranges, limit } = count;
    const [first, second] = [elementAt(ranges, 0), elementAt(ranges, 1)];
    const bytes = first.bytes + second.bytes;
    const laterBytes = ranges.reduce((sum, range) => sum + range.bytes, -bytes);
    if (laterBytes < limit || first.end !== second.start) return void this.#dropExpired(count);
    ranges.splice(0, 2, { start: first.start, end: second.end, bytes });
  }

  tick(): void {
    if (this.#counts.size + this.#due.size + this.#incomplete.size === 0) return;
    const { image, now } = this.#env;
    if (now - this.#checkedAt >= image.configs.brokerNumber("log.retention.check.interval.ms")) {
      this.#checkedAt = now;
      for (const [slot, count] of this.#counts) {
        count.isBlocked = false;
        this.#due.add(slot);
        this.#incomplete.add(slot);
      }
    }
    for (const slot of this.#due
      .values()
      .take(Math.min(visitsPerTick, savesInFlightMax - this.#savesInFlight))) {
      this.#due.delete(slot);
      const count = this.#counts.get(slot);
      if (count !== undefined && this.#isCurrent(count)) this.#trimAndSave(count);
    }
    for (const slot of this.#incomplete.values().take(visitsPerTick)) {
      if (this.#isReading) break;
      this.#incomplete.delete(slot);
      const count = this.#counts.get(slot);
      if (count === undefined || count.isBlocked || !this.#isCurrent(count)) continue;
      const gap = this.#findGap(count);
      if (gap !== null) run(this.#countNext(count, gap), () => this.#incomplete.add(slot));
    }
  }

  #isCurrent(count: Count): boolean {
    const { slot } = count;
    return this.#counts.get(slot) === count && this.#env.image.slotTopic(slot) !== undefined;
  }

  /** Forgets the ranges that are no longer retained, and returns the first offset that is. */
  #dropExpired(count: Count): number {
    const logStart = this.#env.image.tailStartOf(count.slot);
    const ranges = count.ranges.filter(({ end }, i, all) => end > logStart || i === all.length - 1);
    let bytes = 0;
    const first = ranges.findLastIndex((range) => (bytes += range.bytes) >= count.limit);
    count.ranges = ranges.slice(Math.max(0, first));
    return Math.max(logStart, ranges[first]?.start ?? 0);
  }

  #trimAndSave(count: Count): void {
    const { image } = this.#env;
    const { slot } = count;
    const to = offset(this.#dropExpired(count));
    if (this.#logs.canExpire(slot, to)) this.#logs.trim(slot, to);
    const merged = mergeSmall(count.ranges, count.limit);
    count.ranges = merged;
    const topic = image.slotTopic(slot)?.id;
    if (count.unsavedBytes === 0 || topic === undefined) return;
    count.unsavedBytes = 0;
    if (image.featureLevel < stripingLevel) return;
    const name = { topic, partition: image.slotPartition(slot), epoch: image.targetOf(slot) };
    const ranges = merged.flatMap((range): SizeRange | [] => (range.bytes > 0 ? { ...range } : []));
    this.#savesInFlight += 1;
    this.#env.propose({ kind: "commit-sizes", ...name, ranges }, () => (this.#savesInFlight -= 1));
  }

  /** Returns the newest retained offsets that are not counted. */
  #findGap(count: Count): { readonly start: number; readonly end: number } | null {
    const from = this.#dropExpired(count);
    for (const [i, { start: end }] of [...count.ranges.entries()].reverse()) {
      const start = Math.max(from, count.ranges[i - 1]?.end ?? 0);
      if (start < end) return { start, end };
    }
    return null;
  }

  /** Reads the first batches of the gap. */
  *#countNext(count: Count, gap: { readonly start: number; readonly end: number }): Steps {
    const { slot } = count;
    const rangeBytes = count.limit / rangesPerLimit;
    const bytesMax = Math.ceil(Math.min(readBytes, rangeBytes / 2 + 1));
    this.#isReading = true;
    const part = { slot, offset: offset(gap.start), limit: offset(gap.end), bytesMax };
    const { records, nextOffset: end } = yield* this.#logs.reads.readOne(part);
    this.#isReading = false;
    const bytes = records.byteLength;
    count.isBlocked = bytes === 0;
    if (count.isBlocked || !this.#isCurrent(count)) return;
    const next = count.ranges.findIndex(({ start }) => start >= end);
    const previous = count.ranges[next - 1];
    if (previous?.end === gap.start && previous.bytes < rangeBytes)
      Object.assign(previous, { end, bytes: previous.bytes + bytes });
    else count.ranges.splice(next, 0, { start: gap.start, end, bytes });
    count.unsavedBytes += bytes;
    if (end === gap.end || count.unsavedBytes >= unsavedBytesMax) this.#due.add(slot);
  }
}
