// The audit log: failed logins, denials and admin changes, as lines of the node's log with
// `logger=audit`. Each event type has a rate limit per source and one per node, so a flood of one
// type, or from one source, does not hide the rest. Suppressed events are counted and reported.

import type { OffsetCommitRequest } from "../../../proto/kafka/08_offset_commit.ts";
import { denialCodes } from "../../contracts/access/acls.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { loggerNames } from "../../contracts/operations/loggers.ts";
import type { AuditEvent, Call, Caller } from "../../contracts/host/node_contract.ts";
import { brokerConfigByName, ConfigResource, specsOf } from "../../core/metadata/metadata.ts";
import { apis } from "../../wire/apis.ts";
import { RateLimiter } from "./quotas/rate_limiter.ts";
import type { Fields, Log } from "../observability/log.ts";

/** Lines per second. */
const rates = {
  "authentication-failed": { source: 1, node: 50 },
  "authorization-denied": { source: 2, node: 50 },
  "admin-change": { source: 200, node: 500 },
  // These need few or no permissions, so they must not use up the limit of real changes.
  "admin-change-failed": { source: 2, node: 50 },
  "offsets-reset": { source: 20, node: 50 },
} as const;
const burstMs = 30_000;
const summaryIntervalMs = 10_000;
const fieldCharsMax = 2048;
/** Holds 10,000 ACLs. Any user can send a request of 100 MiB, which JSON may expand sixfold. */
const requestCharsMax = 2_000_000;
/** Commits that follow each other within this time come from a running consumer. */
const commitIntervalMsMax = 60_000;
const committersMax = 100_000;

export class AuditLog {
  /** By event type, including suppressed events. */
  readonly counts = new Map<string, number>(Object.keys(rates).map((event) => [event, 0]));
  suppressedCount = 0;
  readonly #log: Log;
  readonly #limiter: RateLimiter;
  readonly #unreported = new Map<AuditEvent, number>();
  readonly #now: () => number;
  /** When a client outside a group last committed, by a hash of its connection and the group. */
  readonly #committedAt = new Map<number | bigint, number>();

  constructor(log: Log, now = () => performance.now()) {
    this.#log = log;
    this.#now = now;
    this.#limiter = new RateLimiter(burstMs, now);
  }

  record(event: AuditEvent, { principal, clientAddress }: Caller, fields: Fields): void {
    this.counts.set(event, (this.counts.get(event) ?? 0) + 1);
    // A client that has not logged in can claim a new name each time.
    const source = `${event} ${clientAddress} ${event === "authentication-failed" ? "" : principal}`;
    if (this.#limiter.delayMs(source) > 0 || this.#limiter.delayMs(event) > 0)
      return this.#suppress(event);
    this.#limiter.charge(source, 1, rates[event].source);
    this.#limiter.charge(event, 1, rates[event].node);
    const entries = Object.entries<string | number>({
      logger: "audit",
      principal,
      clientAddress,
      ...fields,
    });
    this.#log.info(
      event,
      Object.fromEntries(
        entries.map(([name, value]) => [
          name,
          typeof value === "string" ? value.slice(0, fieldCharsMax) : value,
        ]),
      ),
    );
  }

  /**
   * Records an admin request without its secrets, and the error codes in its response. A long request
   * takes several lines. Dry runs, empty requests and entirely denied ones are left out.
   */
  recordChange(caller: Caller, api: string, request: unknown, response: unknown = null): void {
    if (isObject(request) && (request["validateOnly"] ?? request["dryRun"]) === true) return;
    const codes = collectCodes(response, new Set());
    if (codes.size > 0 && codes.isSubsetOf(new Set(Object.values(denialCodes)))) return;
    if (codes.size === 0 && response !== null && api in apis) return;
    // A change that timed out may still take effect.
    const hasFailed =
      codes.size > 0 && !codes.has(ErrorCode.NONE) && !codes.has(ErrorCode.REQUEST_TIMED_OUT);
    this.#recordRequest(
      hasFailed ? "admin-change-failed" : "admin-change",
      caller,
      api,
      request,
      codes,
    );
  }

  /**
   * Records an OffsetCommit from outside the group, which is how tools reset offsets. A consumer that
   * assigns its own partitions sends the same request, so only the first of a series is recorded.
   */
  recordCommit(call: Caller & Pick<Call, "connection" | "request">, response: unknown): void {
    const { groupId, generationIdOrMemberEpoch, topics } = call.request as OffsetCommitRequest; // proof: the caller checked the API key
    if (generationIdOrMemberEpoch >= 0) return;
    const codes = collectCodes(response, new Set());
    if (!codes.has(ErrorCode.NONE)) return;
    const key = Bun.hash(`${call.connection} ${groupId}`);
    const elapsedMs = this.#now() - (this.#committedAt.get(key) ?? -Infinity);
    if (this.#committedAt.size >= committersMax) this.#committedAt.clear();
    this.#committedAt.set(key, this.#now());
    if (elapsedMs > commitIntervalMsMax)
      this.#recordRequest("offsets-reset", call, "OffsetCommit", { groupId, topics }, codes);
  }

  #recordRequest(
    event: AuditEvent,
    caller: Caller,
    api: string,
    request: unknown,
    codes: ReadonlySet<unknown>,
  ): void {
    const results = Object.entries(ErrorCode).filter(([, code]) => codes.has(code));
    const result = results.map(([name]) => (name === "NONE" ? "OK" : name)).join(",") || "OK";
    const text = serialize(request);
    const parts = Math.ceil(text.length / fieldCharsMax);
    for (let i = 0; i < parts; i += 1)
      this.record(event, caller, {
        api,
        result,
        ...(parts > 1 && { part: `${i + 1}/${parts}` }),
        request: text.slice(i * fieldCharsMax, (i + 1) * fieldCharsMax),
      });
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
    this.suppressedCount += 1;
  }
}

function serialize(request: unknown): string {
  let remaining = requestCharsMax;
  return JSON.stringify(request, (key, value: unknown) => {
    remaining -= key.length + (typeof value === "string" ? value.length : 1);
    return remaining < 0 ? "..." : redact(value);
  });
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

function collectCodes(value: unknown, codes: Set<unknown>): Set<unknown> {
  if (!isObject(value)) return codes;
  const code = value["errorCode"] ?? value["code"];
  if (code !== undefined) codes.add(code);
  for (const child of Object.values(value)) collectCodes(child, codes);
  return codes;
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
