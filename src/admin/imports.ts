// What an import needs from a topic's configs, and how it restores a waiting record (ADR 290).

import {
  type Calendar,
  DelayHeader,
  describeOversized,
  stepBytesOf,
} from "../contracts/log/delays.ts";
import { nextTimeOf } from "../contracts/log/schedule_rules.ts";
import { keyErasureConfig, keyPartitionerConfig } from "../contracts/operations/keys.ts";
import { batchHeaderBytes } from "../wire/batch.ts";
import { ownRulesOf } from "../wire/record_validation.ts";
import { BatchBuilder, type NewRecord } from "../wire/records.ts";
import type { ConfigEntry } from "./configs.ts";
import { type DelayedRecord, type DelayOptions, toDelayedRecord } from "./delays.ts";

/** A config that is missing, as for a user who may not read the configs, sets no limit. */
export function importRulesOf(configs: readonly ConfigEntry[]) {
  const values = new Map(configs.map(({ name, value }) => [name, value]));
  const limitOf = (name: string) => Number(values.get(name) ?? Infinity);
  const policy = values.get("cleanup.policy") ?? "";
  const rules = {
    compacts: policy.includes("compact"),
    logAppendTime: values.get("message.timestamp.type") === "LogAppendTime",
    timestampBeforeMaxMs: limitOf("message.timestamp.before.max.ms"),
    timestampAfterMaxMs: limitOf("message.timestamp.after.max.ms"),
    maxDecompressedBytes: Infinity,
  };
  const retentionMs = limitOf("retention.ms");
  return {
    rules: ownRulesOf({ configs: rules, deletes: policy.includes("delete"), retentionMs }),
    batchBytesMax: limitOf("max.message.bytes"),
    isKeyed: values.get(keyPartitionerConfig) === "murmur2",
    canErase: configs.length === 0 || values.get(keyErasureConfig) === "true",
    validatedParts: (["key", "value"] as const).filter(
      (part) => values.get(`confluent.${part}.schema.validation`) === "true",
    ),
  };
}

const delayedFields: ReadonlyMap<string, string> = new Map([
  ["id", "string"],
  ["deliverAt", "number"],
  ["everyMs", "number"],
  ["cron", "string"],
  ["timeZone", "string"],
]);

interface RestoreScope {
  readonly calendar: Calendar;
  /** Unix ms. */
  readonly now: number;
  /** The topic's max.message.bytes. Without it, the size of a schedule is not checked. */
  readonly batchBytesMax?: number;
}

/** Returns why the leader of the delay topic would reject the schedule, or null. */
function findScheduleProblem(
  { record }: DelayedRecord,
  { everyMs, cron, timeZone }: DelayOptions,
  scope: RestoreScope,
): string | null {
  const rule = {
    everyMs: everyMs ?? null,
    cron: cron ?? null,
    timeZone: cron === undefined ? null : (timeZone ?? "UTC"),
  };
  const next = nextTimeOf(scope, rule, scope.now, scope.now);
  if (typeof next === "string") return next;
  const { batchBytesMax = Infinity } = scope;
  const batch = new BatchBuilder();
  batch.add(record);
  const stepBytes = stepBytesOf(batch.position - batchHeaderBytes, record.key?.length ?? 0, true);
  return stepBytes > batchBytesMax ? describeOversized(true, batchBytesMax) : null;
}

/** Returns the record for the delay topic, or what is wrong. `delayed` is that field of an export's line. */
export function restoreWaiting(
  record: NewRecord,
  delayed: object,
  partition: number | undefined,
  scope: RestoreScope,
): DelayedRecord | string {
  const given = Object.entries(delayed).filter(([, value]) => value !== null);
  for (const [name, value] of given) {
    const type = delayedFields.get(name);
    if (type === undefined) return `unknown field "delayed.${name}"`;
    if (typeof value !== type) return `"delayed.${name}" must be a ${type}`;
  }
  const options: DelayOptions = Object.fromEntries(given);
  if (options.id === undefined || options.deliverAt === undefined)
    return '"delayed" needs the fields id and deliverAt';
  const restored = toDelayedRecord(record, { ...options, partition }, scope.now);
  if (typeof restored === "string" || (options.everyMs ?? options.cron) === undefined)
    return restored;
  const problem = findScheduleProblem(restored, options, scope);
  if (problem !== null) return problem;
  // The time is the schedule's next one, and counts even if it has passed. It is not a start.
  const headers = [...restored.record.headers, { key: DelayHeader.armed, value: null }];
  return { ...restored, record: { ...restored.record, headers } };
}
