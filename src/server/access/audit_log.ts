// The audit log: failed logins, denials and admin changes, as lines of the node's log with
// `logger=audit`. A committed change is always recorded (ADR 54). Every other event type has a rate
// limit per source and one per node. Suppressed events are counted and reported. The reads and writes of
// topics have no limit, but only the first of a user in each minute is recorded.

import type {
  OffsetCommitRequest,
  OffsetCommitResponse,
} from "../../../proto/kafka/08_offset_commit.ts";
import { denialCodes } from "../../contracts/access/acls.ts";
import { countLeading, elementAt } from "../../base/arrays.ts";
import { Budget } from "../../limits/budget.ts";
import { ErrorCode, errorNameOf } from "../../base/error_code.ts";
import { aclNameCharsMax } from "../../limits/limits.ts";
import {
  type MemoryPlan,
  ownerOf,
  scaleToLimit,
  trackedKeysMaxOf,
} from "../../limits/memory_plan.ts";
import { mainTopicOf } from "../../contracts/log/internal_topics.ts";
import { loggerNames } from "../../contracts/operations/loggers.ts";
import {
  type AuditEvent,
  type Call,
  type Caller,
  internalCaller,
} from "../../contracts/host/node_contract.ts";
import { brokerConfigByName, ConfigResource, specsOf } from "../../core/metadata/metadata.ts";
import { type Change, changesOf } from "./audit_changes.ts";
import { keyIdOf } from "./key_id.ts";
import { RateLimiter } from "./quotas/rate_limiter.ts";
import { type Fields, type Log, unwrittenChangeBytesMax } from "../observability/log.ts";
import { fitLine, loggedBytesOf, prefixWithin } from "../observability/log_size.ts";

/** Lines per second. */
const rates = {
  "authentication-failed": { source: 1, node: 50 },
  "authorization-denied": { source: 2, node: 50 },
  "admin-change-failed": { source: 2, node: 50 },
  "offsets-reset": { source: 20, node: 50 },
} as const;
const burstMs = 30_000;
const summaryIntervalMs = 10_000;
/** Together they leave room for the other fields in a line that is written atomically. */
const requestBytesMax = 2400;
const principalBytesMax = 1200;
/** Holds the longest name of a topic, user or ACL. */
const stringCharsMax = aclNameCharsMax;
/** A change to offsets repeats the group ID for every topic. */
const groupIdCharsMax = 255;
const denials: ReadonlySet<number> = new Set(Object.values(denialCodes));
/** Commits that follow each other within this time come from a running consumer. */
const commitIntervalMsMax = 60_000;
const accessPeriodMs = 60_000;

type AccessEvent = "topic-read" | "topic-write";
type LimitedEvent = Exclude<AuditEvent, AccessEvent>;

export class AuditLog {
  /** By event type, including suppressed events. */
  readonly counts = new Map<string, number>(
    ["admin-change", ...Object.keys(rates)].map((event) => [event, 0]),
  );
  suppressedCount = 0;
  readonly #log: Log;
  readonly #limiter: RateLimiter;
  readonly #unreported = new Map<AuditEvent, number>();
  readonly #now: () => number;
  /** When a connection, or a principal, last committed for a group without being a member. */
  readonly #committedAt = new Map<number, number>();
  /** Forgetting a series only adds a line. */
  readonly #committersMax: number;
  /** The reads and writes that have their line in the period `#accessPeriod`. */
  readonly #accesses = new Set<number>();
  #accessPeriod = 0;
  #expiry: Timer | undefined;
  /** The lines of changes that the log has not written yet, oldest first, and their size by owner. */
  readonly #unwritten: { readonly owner: string; readonly bytes: number; readonly end: number }[] =
    [];
  readonly #backlog: Budget;
  readonly #unwrittenBytesMax: number;

  constructor(
    log: Log,
    now = () => performance.now(),
    isPrivileged?: (owner: string) => boolean,
    memory?: MemoryPlan,
  ) {
    const keysMax = trackedKeysMaxOf(memory);
    this.#log = log;
    this.#unwrittenBytesMax = scaleToLimit(unwrittenChangeBytesMax, memory);
    this.#backlog = new Budget(this.#unwrittenBytesMax, isPrivileged);
    this.#now = now;
    this.#limiter = new RateLimiter(burstMs, now, keysMax);
    this.#committersMax = keysMax;
  }

  record(event: AuditEvent, caller: Caller, fields: Fields): void {
    if (event === "topic-read" || event === "topic-write")
      this.#recordAccess(event, caller, fields);
    else if (this.#admit(event, caller)) this.#write(event, caller, fields);
    else this.#suppress(event);
  }

  #recordAccess(event: AccessEvent, caller: Caller, fields: Fields): void {
    // The node reads for its subscribers, which are recorded themselves.
    if (caller.principal === internalCaller.principal) return;
    const period = Math.floor(this.#now() / accessPeriodMs);
    // Forgetting an access only adds a line.
    if (period !== this.#accessPeriod || this.#accesses.size >= this.#committersMax)
      this.#accesses.clear();
    this.#accessPeriod = period;
    // As for the ACLs, a delay topic is a part of its target.
    const name = String(fields["topic"]);
    const topic = mainTopicOf(name) ?? name;
    const key = keyIdOf(JSON.stringify([event, caller.principal, topic]));
    if (this.#accesses.has(key)) return;
    this.#accesses.add(key);
    this.#write(event, caller, { ...fields, topic });
  }

  /**
   * The core rejects further changes while this is large, so that a flood cannot overflow the log.
   * It is Infinity once an owner without privileges has used its allowance in the log's buffer.
   */
  backlogOf(caller: Caller): number {
    this.#releaseWritten();
    const backlog = this.#backlog;
    const owner = ownerOf(caller);
    const { queuedBytes = 0, writtenBytes = 0 } = this.#log.progress ?? {};
    const otherBytes = Math.max(0, queuedBytes - writtenBytes - backlog.used);
    backlog.capacity = this.#unwrittenBytesMax - otherBytes;
    const hasRoom = backlog.isPrivileged(owner) || backlog.roomFor(owner) > 0;
    return hasRoom ? backlog.heldBy(owner) : Infinity;
  }

  #releaseWritten(): void {
    const writtenBytes = this.#log.progress?.writtenBytes ?? 0;
    const lines = this.#unwritten;
    const count = countLeading(lines.length, (i) => elementAt(lines, i).end <= writtenBytes);
    if (count === 0) return;
    for (const { owner, bytes } of lines.splice(0, count)) this.#backlog.charge(owner, -bytes);
  }

  #admit(event: LimitedEvent, caller: Caller): boolean {
    if (event === "admin-change") return true;
    const source = sourceOf(event, caller);
    if (this.#limiter.delayMs(source) > 0 || this.#limiter.delayMs(event) > 0) return false;
    this.#limiter.charge(source, 1, rates[event].source);
    this.#limiter.charge(event, 1, rates[event].node);
    return true;
  }

  #write(event: AuditEvent, { principal, clientAddress }: Caller, fields: Fields): void {
    this.counts.set(event, (this.counts.get(event) ?? 0) + 1);
    const start = this.#log.progress?.queuedBytes ?? 0;
    const caller = { principal: prefixWithin(principal, principalBytesMax), clientAddress };
    this.#log.info(event, fitLine({ logger: "audit", ...caller, ...fields }));
    const end = this.#log.progress?.queuedBytes ?? 0;
    if (end === start || (event !== "admin-change" && event !== "offsets-reset")) return;
    this.#releaseWritten();
    const owner = ownerOf({ principal, clientAddress });
    this.#unwritten.push({ owner, bytes: end - start, end });
    this.#backlog.charge(owner, end - start);
  }

  /**
   * Records the changes of an admin request, without secrets. Those that failed share one truncated
   * line per error. Dry runs and denied changes are left out.
   */
  recordChange(caller: Caller, api: string, request: unknown, response: unknown = {}): void {
    if (isObject(request) && (request["validateOnly"] ?? request["dryRun"]) === true) return;
    for (const [code, changes] of changesByResult(api, request, response)) {
      const fields = { api, result: resultOf(code) };
      if (mayTakeEffect(code))
        for (const line of linesOf(changes))
          this.record("admin-change", caller, { ...fields, ...line });
      else if (!denials.has(code))
        this.record("admin-change-failed", caller, { ...fields, ...summarize(changes) });
    }
  }

  /**
   * Records a commit from outside the group, which is how tools reset offsets. A consumer that
   * assigns its own partitions sends the same request, so only the first of a series is recorded.
   */
  recordCommit(
    call: Caller & Pick<Call, "connection" | "request">,
    response: unknown,
    api = "OffsetCommit",
  ): void {
    const { groupId, generationIdOrMemberEpoch } = call.request as OffsetCommitRequest; // proof: both APIs have these fields
    if (generationIdOrMemberEpoch >= 0) return;
    const isCommitted = ({ partitions }: OffsetCommitResponse["topics"][number]): boolean =>
      partitions.some(({ errorCode }) => mayTakeEffect(errorCode));
    if (!(response as OffsetCommitResponse).topics.some(isCommitted)) return; // proof: as above
    if (!this.#startsSeries(call.connection, groupId)) return;
    // No flood hides that a principal has begun to reset the offsets of a group.
    const isFirst = this.#startsSeries(call.principal, groupId);
    if (!isFirst && !this.#admit("offsets-reset", call)) return this.#suppress("offsets-reset");
    let count = 0;
    for (const [code, changes] of changesByResult("OffsetCommit", call.request, response))
      for (const line of mayTakeEffect(code) ? linesOf(changes) : []) {
        this.#write("offsets-reset", call, { api, result: resultOf(code), ...line });
        count += 1;
      }
    // `#admit` has charged for one line.
    const { source } = rates["offsets-reset"];
    if (count > 1) this.#limiter.charge(sourceOf("offsets-reset", call), count - 1, source);
  }

  #startsSeries(committer: number | string, groupId: string): boolean {
    const key = keyIdOf(JSON.stringify([committer, groupId]));
    const elapsedMs = this.#now() - (this.#committedAt.get(key) ?? -Infinity);
    if (this.#committedAt.size === 0) this.#scheduleExpiry();
    if (this.#committedAt.size >= this.#committersMax) this.#committedAt.clear();
    this.#committedAt.set(key, this.#now());
    return elapsedMs > commitIntervalMsMax;
  }

  #scheduleExpiry(): void {
    clearTimeout(this.#expiry);
    this.#expiry = setTimeout(() => {
      const before = this.#now() - commitIntervalMsMax;
      for (const [key, at] of this.#committedAt) if (at < before) this.#committedAt.delete(key);
      if (this.#committedAt.size > 0) this.#scheduleExpiry();
    }, summaryIntervalMs).unref();
  }

  /** Logs how many events were suppressed since the last report. */
  reportSuppressed(): void {
    for (const [type, count] of this.#unreported)
      this.#log.warn("audit-suppressed", { logger: "audit", type, count });
    this.#unreported.clear();
  }

  #suppress(event: AuditEvent): void {
    if (this.#unreported.size === 0)
      setTimeout(() => this.reportSuppressed(), summaryIntervalMs).unref();
    this.#unreported.set(event, (this.#unreported.get(event) ?? 0) + 1);
    this.counts.set(event, (this.counts.get(event) ?? 0) + 1);
    this.suppressedCount += 1;
  }
}

function sourceOf(event: AuditEvent, { principal, clientAddress }: Caller): string {
  // A client that has not logged in can claim a new name each time.
  return `${event} ${clientAddress} ${event === "authentication-failed" ? "" : principal}`;
}

/** A change that timed out may still commit. */
function mayTakeEffect(code: number): boolean {
  return code === ErrorCode.NONE || code === ErrorCode.REQUEST_TIMED_OUT;
}

function changesByResult(api: string, request: unknown, response: unknown): Map<number, Change[]> {
  return Map.groupBy(changesOf(api, request, response), ([, code]) => code);
}

function resultOf(code: number): string {
  return code === ErrorCode.NONE ? "OK" : errorNameOf(code);
}

/** Each line is a JSON array of whole changes. Only a change that exceeds a line is split. */
function* linesOf(changes: readonly Change[]): Iterable<Fields> {
  let line = "";
  let lineBytes = 0;
  // Of identical entries, the last one takes effect.
  const texts = [...new Set(changes.map(([change]) => serialize(change)).reverse())].reverse();
  for (const text of texts) {
    const bytes = 1 + loggedBytesOf(text);
    if (line !== "" && lineBytes + bytes + 1 > requestBytesMax) {
      yield* partsOf(`${line}]`);
      line = "";
      lineBytes = 0;
    }
    lineBytes += bytes;
    line += `${line === "" ? "[" : ","}${text}`;
  }
  if (line !== "") yield* partsOf(`${line}]`);
}

function* partsOf(text: string): Iterable<Fields> {
  const parts: string[] = [];
  for (let at = 0; at < text.length;) {
    // One more character shows whether a surrogate pair would be split.
    const part = prefixWithin(text.slice(at, at + requestBytesMax + 1), requestBytesMax);
    parts.push(part);
    at += part.length;
  }
  for (const [i, request] of parts.entries())
    yield { ...(parts.length > 1 && { part: `${i + 1}/${parts.length}` }), request };
}

/** About one line. A request that fails needs no permission, and may have 100 MiB. */
function summarize(changes: readonly Change[]): Fields {
  const request = serialize(
    changes.map(([change]) => change),
    requestBytesMax,
  );
  const [, , reason] = elementAt(changes, 0);
  return reason ? { reason: truncate(reason, stringCharsMax), request } : { request };
}

function serialize(change: unknown, charsMax = Infinity): string {
  let remaining = charsMax;
  return JSON.stringify(change, (key, value: unknown): unknown => {
    if (remaining < 0) return undefined;
    remaining -= key.length + (typeof value === "string" ? value.length : 1);
    if (Array.isArray(value) && value.length > charsMax) return value.slice(0, charsMax);
    if (typeof value !== "string") return redact(value);
    // Any part of a config value may be what takes effect. `Access.checkAuditSize` bounds their sum.
    if (key === "value" && charsMax === Infinity) return value;
    return truncate(value, key === "groupId" ? groupIdCharsMax : stringCharsMax);
  });
}

/** The changes of a request can repeat one long name thousands of times. */
let lastHashed = { text: "", hash: "" };

/**
 * Limits the length after escaping, which turns a control character into six. The hash keeps names
 * with a common prefix apart.
 */
function truncate(text: string, charsMax: number): string {
  if (6 * text.length <= charsMax) return text;
  let head = text.slice(0, charsMax);
  if (JSON.stringify(head).length > charsMax + 2) head = text.slice(0, charsMax / 6);
  if (head === text) return text;
  if (lastHashed.text !== text) lastHashed = { text, hash: Bun.SHA256.hash(text, "hex") };
  return `${head}...${lastHashed.hash}`;
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

const publicConfigs: ReadonlySet<unknown> = new Set(
  [...brokerConfigByName.values(), ...Object.values(ConfigResource).flatMap(specsOf)]
    .filter(({ type }) => type !== "password")
    .map(({ name }) => name),
);

/** Hides bytes, such as SCRAM credentials, and the value of any config that may be a secret. */
function redact(value: unknown): unknown {
  if (!isObject(value)) return value;
  if (value instanceof Uint8Array || value["type"] === "Buffer") return "[redacted]";
  const isSecret =
    typeof value["value"] === "string" &&
    !publicConfigs.has(value["name"]) &&
    !loggerNames.includes(String(value["name"]));
  return isSecret ? { ...value, value: "[redacted]" } : value;
}
