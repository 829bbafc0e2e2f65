// When a schedule is due (ADR 275). All times are Unix ms.

import type { Effects } from "../../contracts/host/node_contract.ts";
import type { Arming, ScheduleRule } from "../../contracts/log/delays.ts";
import { invalidCron, nextTimeOf } from "../../contracts/log/schedule_rules.ts";
import { armedHeaders, textOf, type Unwrapped, unwrap } from "../../wire/delayed_records.ts";
import type { NewRecord, RecordHeader } from "../../wire/records.ts";

type CalendarEffects = Pick<Effects, "calendar">;

export interface Schedule {
  readonly id: string;
  readonly rule: ScheduleRule;
  readonly due: number;
  readonly arming: Arming;
}

/** A start that has passed this recently means "now" to its sender. */
const startGraceMs = 60_000;
const hourMs = 3_600_000;
const noArming: Arming = { startAt: null, utcOffsetMs: null };

/** Returns null unless the stored record is a schedule. */
export function scheduleOf(record: NewRecord): Schedule | null {
  const { schedule: rule, deliverAt: due, arming } = unwrap(record);
  if (rule === null || due === null) return null;
  return { id: textOf(record.key), rule, due, arming: arming ?? noArming };
}

function isSameRule(a: ScheduleRule, b: ScheduleRule): boolean {
  return a.everyMs === b.everyMs && a.cron === b.cron && a.timeZone === b.timeZone;
}

function armingOf(
  { calendar }: CalendarEffects,
  { timeZone }: ScheduleRule,
  due: number,
  startAt: number | null,
): Arming {
  return { startAt, utcOffsetMs: timeZone === null ? null : calendar.utcOffsetAt(timeZone, due) };
}

/** Returns the headers of a stored schedule with another due time. */
export function rearmed(
  effects: CalendarEffects,
  headers: readonly RecordHeader[],
  rule: ScheduleRule,
  due: number,
): RecordHeader[] {
  const startAt = unwrap({ headers }).arming?.startAt ?? null;
  return armedHeaders(headers, due, armingOf(effects, rule, due, startAt));
}

export interface DeclarationScope {
  readonly effects: CalendarEffects;
  /** The upper end of the cluster's time. */
  readonly stamp: number;
}

/**
 * Returns the schedule that a declaration makes of `existing`, or why the declaration is invalid.
 *
 * Only another rule or another `startAt` changes the due time. Otherwise a service that declares its
 * schedule at every start would postpone an interval, and skip a time that is due but not delivered yet.
 */
export function declare(
  { effects, stamp }: DeclarationScope,
  rule: ScheduleRule,
  { startAt, delayMs, deliverAt, arming }: Unwrapped,
  existing: Omit<Schedule, "id"> | null,
): Omit<Schedule, "id"> | string {
  const isCopy = arming !== null && deliverAt !== null;
  const isKnown = existing !== null && isSameRule(existing.rule, rule);
  if (isKnown && !isCopy && (startAt === null || startAt === existing.arming.startAt))
    return existing;
  const next = nextTimeOf(effects, rule, stamp, stamp);
  if (typeof next === "string") return next;
  const { cron, timeZone } = rule;
  if (cron !== null && timeZone !== null) {
    const error = isKnown || isCopy ? null : effects.calendar.validate(cron, timeZone);
    if (error !== null) return invalidCron(cron, error);
  }
  if (isCopy) return { rule, due: deliverAt, arming };
  const start = startAt ?? (delayMs === null ? deliverAt : stamp + delayMs);
  const due = start === null ? next : firstTimeFrom(effects, rule, start, stamp);
  return typeof due === "string"
    ? due
    : { rule, due, arming: armingOf(effects, rule, due, startAt) };
}

/** A start means "not before". It is also the first time of an interval, unless it has passed. */
function firstTimeFrom(effects: CalendarEffects, rule: ScheduleRule, start: number, now: number) {
  const isInterval = rule.everyMs !== null;
  if (isInterval && start >= now - startGraceMs) return start;
  return nextTimeOf(effects, rule, start, Math.max(start - 1, now));
}

/** Returns the due time under this node's time zone rules, which may be newer than the stored time. */
export function correctedTimeOf(effects: CalendarEffects, { rule, due, arming }: Schedule): number {
  const { calendar } = effects;
  const { cron, timeZone } = rule;
  if (cron === null || timeZone === null || timeZone === "UTC") return due;
  const firstFrom = (time: number) => calendar.nextTime(cron, timeZone, time - 1);
  // Without the offset, assume that the rules have changed by an hour, if that explains the time.
  if (arming.utcOffsetMs === null)
    return [due, due - hourMs, due + hourMs].find((time) => firstFrom(time) === time) ?? due;
  const shiftMs = arming.utcOffsetMs - calendar.utcOffsetAt(timeZone, due);
  return shiftMs === 0 ? due : (firstFrom(Math.max(due + shiftMs, arming.startAt ?? 0)) ?? due);
}
