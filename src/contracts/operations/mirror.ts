// What `pyralog mirror` and the nodes of its destination share.
//
// The mirror reports on each topic by committing offset -1 for partition 0 to `mirrorGroup`, with a
// `MirrorReport` as the metadata. A copy resumes from the destination's log (ADR 322), and learns from the
// report only how long it has been behind.

/** The topic config that marks a mirrored topic. Its value is CLUSTER_ID/TOPIC_ID of the source. */
export const mirrorSourceConfig = "pyralog.mirror.source";
/** The topic config that replaces it at the promotion. Its value is a `Promotion` in JSON. */
export const mirrorPromotionConfig = "pyralog.mirror.promotion";
export const mirrorGroup = "pyralog-mirror";

/** The topic config that lists the retention limits which a mirror has copied from the source's defaults. */
export const copiedDefaultsConfig = "pyralog.mirror.defaults";

/** An element of that list. It has the value, so that a limit which an operator changes later is explicit. */
export function copiedDefaultOf(name: string, value: string): string {
  return `${name}:${value.trim()}`;
}

export interface Promotion {
  /** CLUSTER_ID/TOPIC_ID. */
  readonly source: string;
  /** Unix ms. */
  readonly at: number;
  /** By partition: both clusters have the same records below this offset. */
  readonly ends: readonly number[];
  /** Set by a completed rollback: the destination's ends then, or none if they do not fit a config. */
  readonly rolledBackTo?: readonly number[];
}

/** Returns null unless the text is a promotion. */
export function parsePromotion(text: string): Promotion | null {
  try {
    const parsed = JSON.parse(text) as Promotion; // proof: checked below, which may throw
    const isValid = typeof parsed.source === "string" && [parsed.at, ...parsed.ends].every(isCount);
    return isValid ? parsed : null;
  } catch {
    return null;
  }
}

/** A mirror that has not reported for this long counts as not running. */
const reportAgeMsMax = 60_000;

/** Times are Unix ms on the mirror's clock, and offsets are summed over the partitions. */
export interface MirrorReport {
  readonly reportedAt: number;
  /** The destination has every record that the source had at this time, unless `isFirstCopy`. */
  readonly syncedAt: number;
  /** The topic has never caught up, and `syncedAt` is when its copy began. */
  readonly isFirstCopy: boolean;
  /** The destination's topic is not a mirror, or no longer one, and lacks records of the source. */
  readonly isSkipped: boolean;
  /** Offsets that the source retains, and those of them that remain to be copied. */
  readonly offsets: number;
  readonly lag: number;
  /** Estimated from the last minute. Null unless the lag is shrinking. */
  readonly remainingMs: number | null;
  readonly stoppedPartitions: number;
  /** `error` names a schema ID of the topic that may mean something else in the destination. */
  readonly hasSchemaConflict: boolean;
  /** The mirror has never reached the source's registry, and runs without --no-schemas. */
  readonly hasUncomparedSchemas: boolean;
  /** `error` is about the mirror, and does not make this topic fail. */
  readonly isWarning: boolean;
  /** Why the first stopped or failing partition, or a schema, is not copied. The last field of the JSON. */
  readonly error: string | null;
}

export const mirrorStates = ["synced", "copying", "failing", "stopped", "not-running"] as const;

/** The numbers are null until the mirror has reported on the topic. */
export interface MirrorStatus {
  readonly topic: string;
  readonly source: string;
  readonly state: (typeof mirrorStates)[number];
  /** From 0 to 1. */
  readonly progress: number | null;
  readonly lag: number | null;
  /** The age of the oldest record that a failover could lose now. Null during the first copy. */
  readonly lagMs: number | null;
  readonly remainingMs: number | null;
  readonly stoppedPartitions: number;
  readonly error: string | null;
}

/** Up to 32 fields without strings, nesting or integer names, and then `error`, the last one. */
const reportStart = /^\{(?:"[a-z]\w{0,31}":[\w.+-]{1,32},){1,32}"error":(?=["n])/;

/**
 * Returns null unless the text is a report. Any client that may use the group can commit to it, and a
 * scrape parses every report, so other JSON is rejected before it becomes thousands of objects.
 */
export function parseMirrorReport(text: string | null | undefined): MirrorReport | null {
  const start = reportStart.exec(text ?? "")?.[0];
  if (start === undefined) return null;
  let parsed: Partial<Record<keyof MirrorReport, unknown>>;
  try {
    parsed = JSON.parse(`${start}null}`) as typeof parsed; // proof: every field is checked below
    parsed.error = JSON.parse(text?.slice(start.length, -1) ?? "");
  } catch {
    return null;
  }
  const { reportedAt, syncedAt, offsets, lag, remainingMs, stoppedPartitions, error } = parsed;
  if (!isCount(reportedAt) || !isCount(syncedAt) || !isCount(stoppedPartitions)) return null;
  if (!isCount(offsets) || !isCount(lag)) return null;
  return {
    reportedAt,
    syncedAt,
    isFirstCopy: parsed.isFirstCopy === true,
    isSkipped: parsed.isSkipped === true,
    offsets,
    lag,
    remainingMs: isCount(remainingMs) ? remainingMs : null,
    stoppedPartitions,
    hasSchemaConflict: parsed.hasSchemaConflict === true,
    hasUncomparedSchemas: parsed.hasUncomparedSchemas === true,
    isWarning: parsed.isWarning === true,
    error: typeof error === "string" ? error : null,
  };
}

function isCount(value: unknown): value is number {
  return Number.isInteger(value) && Number(value) >= 0;
}

/** Whether a running mirror reports that it cannot copy a topic, which is not marked as mirrored. */
export function isSkipped(report: MirrorReport, now: number): boolean {
  return report.isSkipped && now - report.reportedAt <= reportAgeMsMax;
}

/** `now` is in Unix ms. */
export function mirrorStatusOf(
  topic: string,
  source: string,
  report: MirrorReport | null,
  now: number,
): MirrorStatus {
  const state = report === null ? "not-running" : stateOf(report, now);
  const copy = report?.isSkipped === false ? report : null;
  return {
    topic,
    source,
    state,
    progress: copy && Math.max(0, 1 - copy.lag / Math.max(1, copy.offsets)),
    lag: copy?.lag ?? null,
    lagMs: report?.isFirstCopy === false ? Math.max(0, Math.floor(now) - report.syncedAt) : null,
    remainingMs: state === "copying" ? (report?.remainingMs ?? null) : null,
    stoppedPartitions: report?.stoppedPartitions ?? 0,
    error: report?.error ?? null,
  };
}

/** A busy topic always has some lag, so it counts as synced while it is at most this far behind. */
const syncedMsMax = 10_000;

function stateOf(report: MirrorReport, now: number): MirrorStatus["state"] {
  if (now - report.reportedAt > reportAgeMsMax) return "not-running";
  if (report.stoppedPartitions > 0) return "stopped";
  if (report.error !== null && !report.isWarning) return "failing";
  return report.isFirstCopy || now - report.syncedAt > syncedMsMax ? "copying" : "synced";
}
