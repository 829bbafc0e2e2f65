// What happens to one job of a queue, whichever selector has chosen it. README.md has the diagram.
//
// Invariants: only `acquire` raises the count; only an acquired job has a holder; in a declared queue, a
// delivery without an outcome makes a dead letter only if it was isolated, or if the queue repeats no job.

import { assert } from "../../base/assert.ts";
import { exponentialBackoffMs } from "../../base/backoff.ts";
import { RecordState, suspectDeliveries } from "../../contracts/log/share.ts";

/** From the group's configs. */
export interface DeliveryRules {
  readonly lockMs: number;
  readonly deliveryLimit: number;
  /** A job is not retried after a release. `deliveryLimit` then bounds only the deliveries without an outcome. */
  readonly isSingleAttempt?: boolean;
  /** New records are acquired only while fewer than this many are delivered, unfinished and not in backoff. */
  readonly locksMax: number;
  /** The delay before the second delivery. It doubles each time, up to `backoffMsMax`. */
  readonly backoffMs: number;
  readonly backoffMsMax: number;
  /** Empty if the group has none. */
  readonly deadLetterTopic: string;
  /** If false, the group treats crashes as Kafka does. */
  readonly isDeclared: boolean;
  /** If false, every selector stores its locks, and a delivery without an outcome is the job's last. */
  readonly repeatsAfterCrash?: boolean;
}

/** The error of a job whose last delivery ended without an outcome. */
export const abandonedError = "its worker disconnected, or its lock expired";
export const notRepeatedError =
  "it was handed out and got no outcome, so it may have run, and the queue repeats no job after a crash";

interface History {
  /** The deliveries that count, including the current one. */
  readonly count: number;
  /** The last delivery ended without an outcome, so the job may have crashed its worker. */
  readonly wasAbandoned: boolean;
}

export interface Available extends History {
  readonly kind: "available";
  /** It is a last suspect, and has its queue's turn. Not stored. */
  readonly isIsolated: boolean;
}

/** Times are monotonic ms. */
export interface Acquired extends History {
  readonly kind: "acquired";
  readonly isIsolated: boolean;
  readonly holder: string;
  readonly until: number;
  /** The holder renews the job before it starts on it, and has not done so yet. Not stored. */
  readonly isProvisional: boolean;
  /** The lock is being stored, or was loaded, so the holder may never have got the job. Not stored. */
  readonly isInDoubt: boolean;
  /** The lock is being stored, so the holder has certainly not got the job. Not stored. */
  readonly isUnsent: boolean;
}

/** Its due time is in `Backoffs`, so `retry` may come earlier than `dueAt`. */
export interface InBackoff extends History {
  readonly kind: "backoff";
  readonly dueAt: number;
  /** What the holder reported, and the `PostponeScope` if it postponed the job. */
  readonly failure?: string | undefined;
  readonly scope?: number | undefined;
}

interface Archiving {
  readonly kind: "archiving";
  readonly count: number;
  readonly isRejected: boolean;
  /** What the holder reported. Not stored. */
  readonly failure: string;
}

export type Attempt =
  | Available
  | Acquired
  | InBackoff
  | Archiving
  | { readonly kind: "finished" | "dead"; readonly count: 0 };

export interface Acquire {
  readonly kind: "acquire";
  readonly holder: string;
  /** The holder renews a suspect before it starts on it. */
  readonly confirmsStarts: boolean;
  /** The lock was loaded, or the job is sent only after a save, which `send` follows. */
  readonly isInDoubt: boolean;
  /** An earlier leader has stored the lock, and may have sent the job. */
  readonly isLoaded?: boolean;
}

export type Event =
  | Acquire
  | { readonly kind: "send" | "renew" | "put-back" | "accept" }
  /** If `delayMs` is negative, the group's backoff applies. */
  | { readonly kind: "release"; readonly failure: string; readonly delayMs: number }
  | {
      readonly kind: "postpone";
      readonly failure: string;
      readonly delayMs: number;
      readonly scope: number;
    }
  /** `dismiss` is an operator's reject of a job that waits for a retry. */
  | { readonly kind: "reject" | "dismiss"; readonly failure: string }
  /** The lock has expired, or the holder's session has ended. */
  | { readonly kind: "abandon" }
  /** The backoff has ended. `isolate` also gives the job its queue's turn. */
  | { readonly kind: "retry" | "isolate" }
  /** The dead letter is committed. */
  | { readonly kind: "archive" };

export const undelivered = available(0, false, false);
export const finished: Attempt = { kind: "finished", count: 0 };
const dead: Attempt = { kind: "dead", count: 0 };

/** The caller has checked that the event fits the state, and that an acknowledgment is the holder's. */
export function transition(
  from: Available,
  event: Acquire,
  rules: DeliveryRules,
  now: number,
): Acquired;
export function transition(from: Attempt, event: Event, rules: DeliveryRules, now: number): Attempt;
export function transition(
  from: Attempt,
  event: Event,
  rules: DeliveryRules,
  now: number,
): Attempt {
  if (event.kind === "acquire") {
    assert(from.kind === "available", "only an available job is acquired");
    const count = from.count + 1;
    const isProvisional = event.confirmsStarts && from.wasAbandoned && count >= suspectDeliveries;
    const { holder, isInDoubt, isLoaded = false } = event;
    const isUnsent = isInDoubt && !isLoaded;
    return locked(from, count, holder, now + rules.lockMs, isProvisional, isInDoubt, isUnsent);
  }
  if (event.kind === "retry" || event.kind === "isolate") {
    assert(from.kind === "backoff", "only a job in backoff is retried");
    return available(from.count, from.wasAbandoned, event.kind === "isolate");
  }
  if (event.kind === "archive") {
    assert(from.kind === "archiving", "only an archiving job has a dead letter");
    return dead;
  }
  if (event.kind === "dismiss") {
    assert(from.kind === "available", "only an available job is dismissed");
    const count = Math.max(1, from.count);
    return { kind: "archiving", count, isRejected: true, failure: event.failure };
  }
  assert(from.kind === "acquired" && from.count > 0, "only an acquired job has an outcome");
  switch (event.kind) {
    case "send":
      return locked(from, from.count, from.holder, from.until, from.isProvisional, false);
    case "renew":
      return locked(from, from.count, from.holder, now + rules.lockMs, false, false);
    case "accept":
      return finished;
    case "reject":
      return giveUp(from, true, event.failure, rules);
    case "release": {
      const { failure } = event;
      if (from.count >= rules.deliveryLimit) return giveUp(from, false, failure, rules);
      if (rules.isSingleAttempt) return giveUp(from, false, failure, rules);
      const delayMs = backoffMsOf(from.count, rules, event.delayMs);
      const next = waitFor(delayMs, from.count, false, rules, now);
      return next.kind === "backoff" && failure !== "" ? { ...next, failure } : next;
    }
    case "postpone": {
      const { failure, scope } = event;
      const dueAt = now + event.delayMs;
      return { kind: "backoff", count: from.count - 1, wasAbandoned: false, dueAt, failure, scope };
    }
    case "put-back":
      return putBack(from, rules, now);
    case "abandon":
      return abandon(from, rules, now);
  }
}

/**
 * A crash ends the deliveries of all jobs that the process holds, so these deliveries do not count:
 *
 * 1. One that is provisional or in doubt. The job may have been in a response that the process never read.
 * 2. A last one that was not isolated. A job that has failed four times in an outage must not become a
 *    dead letter because a neighbor kills its fifth delivery. It repeats that delivery as a last suspect.
 *
 * A queue that repeats no job excuses only a job that this leader has not sent, because any other may have
 * started (ADR 445).
 */
function abandon(from: Acquired, rules: DeliveryRules, now: number): Attempt {
  if (rules.repeatsAfterCrash === false && !from.isUnsent)
    return giveUp(from, false, notRepeatedError, rules);
  if (from.isInDoubt) return putBack({ ...from, wasAbandoned: true }, rules, now);
  const isLast = from.count >= rules.deliveryLimit;
  const isExcused = from.isProvisional || (isLast && rules.isDeclared && !from.isIsolated);
  if (isLast && !isExcused) return giveUp(from, false, "", rules);
  const count = from.count - Number(isExcused);
  return waitFor(backoffMsOf(count, rules), count, true, rules, now);
}

function putBack(from: Acquired, rules: DeliveryRules, now: number): Attempt {
  if (from.isIsolated) return available(from.count - 1, from.wasAbandoned, true);
  return waitFor(0, from.count - 1, from.wasAbandoned, rules, now);
}

/** A last suspect waits for its turn in backoff, even without a delay. */
function waitFor(
  delayMs: number,
  count: number,
  wasAbandoned: boolean,
  rules: DeliveryRules,
  now: number,
): Attempt {
  if (delayMs > 0 || isLastSuspect({ count, wasAbandoned }, rules))
    return { kind: "backoff", count, wasAbandoned, dueAt: now + delayMs };
  return available(count, wasAbandoned, false);
}

function giveUp(
  { count }: Acquired,
  isRejected: boolean,
  failure: string,
  rules: DeliveryRules,
): Attempt {
  return rules.deadLetterTopic === "" ? dead : { kind: "archiving", count, isRejected, failure };
}

function available(count: number, wasAbandoned: boolean, isIsolated: boolean): Available {
  return { kind: "available", count, wasAbandoned, isIsolated };
}

function locked(
  { wasAbandoned, isIsolated }: Available | Acquired,
  count: number,
  holder: string,
  until: number,
  isProvisional: boolean,
  isInDoubt: boolean,
  isUnsent = false,
): Acquired {
  return {
    kind: "acquired",
    count,
    wasAbandoned,
    isIsolated,
    holder,
    until,
    isProvisional,
    isInDoubt,
    isUnsent,
  };
}

/** The delay after the failure of delivery number `count`. `delayMs` is the worker's choice, or negative. */
export function backoffMsOf(count: number, rules: DeliveryRules, delayMs = -1): number {
  return delayMs >= 0
    ? delayMs
    : exponentialBackoffMs(rules.backoffMs, count - 1, rules.backoffMsMax);
}

/** Whether the job's next delivery is its last, and must be isolated. */
export function isLastSuspect({ count, wasAbandoned }: History, rules: DeliveryRules): boolean {
  return rules.isDeclared && wasAbandoned && count + 1 >= rules.deliveryLimit;
}

/**
 * A job that crashes its worker fails everything that was delivered with it, so it is delivered in ever
 * smaller groups. Returns how often its group is halved, which is infinite for the last delivery.
 * Kafka does this after any kind of failure.
 */
export function halvingsOf({ count, wasAbandoned }: History, rules: DeliveryRules): number {
  const halvings = count + 1 - Math.max(2, Math.ceil(rules.deliveryLimit / 2));
  if (halvings <= 0 || (rules.isDeclared && !wasAbandoned)) return 0;
  return count + 1 >= rules.deliveryLimit ? Infinity : halvings;
}

/** Whether the job has had a delivery that counts, apart from the current one. */
export function hasFailed({ kind, count }: Attempt): boolean {
  return kind === "backoff" || count > Number(kind === "acquired");
}

export function isHeldBy(attempt: Attempt, holder: string): boolean {
  return attempt.kind === "acquired" && attempt.holder === holder;
}

/** The `RecordState` of a job that is not in backoff. */
export function storedStateOf(attempt: Attempt): number {
  assert(attempt.kind !== "backoff", "a backoff is stored in a page");
  if (attempt.kind === "archiving")
    return attempt.isRejected ? RecordState.rejected : RecordState.exhausted;
  return RecordState[attempt.kind === "dead" ? "finished" : attempt.kind];
}

/** A stored lock lasts for a whole lock duration, because its holder may just have renewed it. */
export function loadAttempt(
  state: number,
  count: number,
  wasAbandoned = false,
  lock?: { readonly holder: string; readonly until: number },
): Attempt {
  if (state === RecordState.finished) return finished;
  if (state === RecordState.rejected || state === RecordState.exhausted)
    return { kind: "archiving", count, isRejected: state === RecordState.rejected, failure: "" };
  const free = available(count, wasAbandoned, false);
  if (state === RecordState.available) return free;
  assert(state === RecordState.acquired && lock !== undefined, "a stored lock has a holder");
  return locked(free, count, lock.holder, lock.until, false, true);
}
