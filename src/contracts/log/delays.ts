// The public format of delayed records (ADR 239). A record that waits for topic T is stored in the only
// partition of the compacted topic `__delayed.T`. Its key there is its ID, and a tombstone cancels it.

const prefix = "__delayed.";

export function delayTopicOf(target: string): string {
  return prefix + target;
}

/** The topic that a delay topic delivers to, or null for any other name. */
export function targetOf(name: string): string | null {
  return name.startsWith(prefix) ? name.slice(prefix.length) : null;
}

/** Only for these client IDs does a list of all topics include the delay topics. */
export const mirrorClientId = "pyralog-mirror";
export const cliClientId = "pyralog-cli";

/** Configs of the target. */
export const delayBytesMaxConfig = "pyralog.delay.max.bytes";
export const delayPausedConfig = "pyralog.delay.paused";
/** The broker config that pauses every topic, whatever its own config says. */
export const allDelaysPausedConfig = "pyralog.delay.all.paused";

/** Of a delay topic. Its leader cannot decompress, and must not forget a delivery in a power loss. */
export const fixedDelayConfigs: ReadonlyMap<string, string> = new Map([
  ["cleanup.policy", "compact"],
  ["compression.type", "uncompressed"],
  ["pyralog.durability", "fsync"],
]);

/** Numbers are decimal text. Of several headers with one name, the last counts. */
export const DelayHeader = {
  /** Unix ms. The delivered record has it too. */
  deliverAt: "pyralog-deliver-at",
  /** The leader replaces it with a due time. It overrides `deliverAt`. */
  delayMs: "pyralog-delay-ms",
  /** Unix ms. A schedule is not due before it, and starts over when it changes. */
  startAt: "pyralog-start-at",
  /** The key of the delivered record. */
  key: "pyralog-key",
  partition: "pyralog-partition",
  everyMs: "pyralog-every-ms",
  cron: "pyralog-cron",
  timeZone: "pyralog-time-zone",
  /**
   * The node adds it to a stored schedule, whose due time then also counts in a cluster that it is copied
   * to. Its value is the `Arming`, as two optional numbers with a comma between them.
   */
  armed: "pyralog-armed",
  /** The node adds it to a record that it moves within the delay topic: the offset at which it was sent. */
  order: "pyralog-order",
  /**
   * The node adds it to a single record whose topic has a tracked queue, and delivers it: the record is older
   * than the jobs from this place in the topic on (ADR 400).
   */
  after: "pyralog-after",
  /** Only in the delivered record. */
  id: "pyralog-id",
} as const;

export const delayIdBytesMax = 256;
/** In 1973. A lower number is a time in seconds, whose record would be delivered at once, so early. */
export const deliverAtMin = 1e11;
/** The last millisecond of the year 9999. */
export const deliverAtMax = 253_402_300_799_999;
/** A shorter interval would keep a node busy with one schedule. */
export const everyMsMin = 100;
export const cancelsPerRequestMax = 1000;
export const listedRecordsMax = 1000;

/** Exactly one of `everyMs` and `cron` is set. */
export interface ScheduleRule {
  readonly everyMs: number | null;
  /** Minute, hour, day of the month, month and day of the week, or six fields with seconds first. */
  readonly cron: string | null;
  /** The IANA name of the zone in which `cron` is read. Null for an interval. */
  readonly timeZone: string | null;
}

/** What the node stores with a schedule, besides its due time. */
export interface Arming {
  /** The start of its declaration, in Unix ms. */
  readonly startAt: number | null;
  /** The offset of its time zone at the due time, by the rules with which that time was computed. */
  readonly utcOffsetMs: number | null;
}

/** Cron expressions and time zones. Times are Unix ms. */
export interface Calendar {
  /** Returns why a new schedule cannot have this expression or zone, or null. */
  validate(expression: string, timeZone: string): string | null;
  /** The first match after `after`, or null. It also evaluates a stored expression that is no longer valid. */
  nextTime(expression: string, timeZone: string, after: number): number | null;
  /** In ms, and 0 for an unknown zone. */
  utcOffsetAt(timeZone: string, time: number): number;
}

/** Whether this is the key of a record that a delay topic's leader has written for itself. */
export function isOutboxKey(key: Uint8Array | null): boolean {
  return key?.[0] === 0;
}

/** Returns why `bytes` cannot be an ID, or null. */
export function validateDelayId(bytes: Uint8Array): string | null {
  return bytes.length === 0 || bytes.length > delayIdBytesMax || isOutboxKey(bytes)
    ? `an ID must have 1 to ${delayIdBytesMax} bytes, and must not start with a zero byte`
    : null;
}

/** Covers the framing of a step and of an outbox record, and the headers that a delivery adds. */
const stepOverheadBytes = 320;

/** The most that a record adds to the batch that delivers it. `size` is that of its key, value and headers. */
export function stepBytesOf(size: number, idSize: number, isSchedule: boolean): number {
  return (isSchedule ? 2 * size : size) + idSize + stepOverheadBytes;
}

/** Says why a record is rejected whose `stepBytesOf` exceed `batchBytesMax`. */
export function describeOversized(isSchedule: boolean, batchBytesMax: number): string {
  const part = isSchedule ? "twice the record of a schedule" : "a delayed record";
  return `${part} must be about 500 bytes smaller than max.message.bytes (${batchBytesMax})`;
}
