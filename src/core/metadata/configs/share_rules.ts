// The configs of a share group that partition leaders apply.

import { attemptLimitsOf } from "../../../contracts/log/jobs.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { topicNameMax } from "../../../limits/limits.ts";
import { abbreviate, copyOf } from "../../../text/abbreviate.ts";
import { shareOffsetReset } from "./group_configs.ts";

/** Holds no part of a config's text, because idle partitions keep rules that have been replaced. */
export type ShareRules = Readonly<ReturnType<typeof parseShareRules>>;

/** `text` returns the group's trimmed value of a config, and `bounded` one that the broker bounds. */
export function parseShareRules(text: (name: string) => string, bounded: (name: string) => number) {
  const isOrdered = text(QueueConfig.order) === "key";
  const isExact = text(QueueConfig.acquireMode) === "record_limit";
  const isTracked = text(QueueConfig.tracksJobs).toLowerCase() === "true";
  const attempts = bounded(QueueConfig.attempts);
  return {
    lockMs: bounded("share.record.lock.duration.ms"),
    attempts,
    ...attemptLimitsOf(attempts),
    locksMax: bounded("share.partition.max.record.locks"),
    backoffMs: Number(text(QueueConfig.backoffMs)),
    backoffMsMax: Number(text(QueueConfig.backoffMsMax)),
    deadLetterTopic: copyOf(abbreviate(text(QueueConfig.deadLetterTopic), topicNameMax)),
    copiesRecords: text(QueueConfig.copiesRecords).toLowerCase() === "true",
    allowsCompaction: text(QueueConfig.allowsCompaction).toLowerCase() === "true",
    isReadCommitted: text(QueueConfig.isolation) === "read_committed",
    isOrdered,
    isExact,
    isPaused: text(QueueConfig.paused).toLowerCase() === "true",
    repeatsAfterCrash: text(QueueConfig.repeatsAfterCrash).toLowerCase() !== "false",
    isTracked,
    unattendedMs: Number(text(QueueConfig.unattendedMs)),
    isFair: text(QueueConfig.fairBy) === "key",
    concurrency: Number(text(QueueConfig.concurrency)),
    concurrencyPerKey: Number(text(QueueConfig.concurrencyPerKey)),
    rateLimitMax: Number(text(QueueConfig.rateLimitMax)),
    rateLimitPerMs: Number(text(QueueConfig.rateLimitPerMs)),
    /** A declaration sets the acquire mode, and Kafka has none of these configs. */
    isDeclared: isExact || isOrdered || isTracked,
    canRenew: text("share.renew.acknowledge.enable").toLowerCase() === "true",
    offsetReset: parseOffsetReset(text(QueueConfig.offsetReset)),
  };
}

/** Returns one of the configs that has an effect only in a tracked queue, or null. */
export function needsTracking(configs: ReadonlyMap<string, string>): string | null {
  const { fairBy, concurrency, concurrencyPerKey, rateLimitMax } = QueueConfig;
  if (configs.get(fairBy)?.trim() === "key") return fairBy;
  const limits = [concurrency, concurrencyPerKey, rateLimitMax];
  return limits.find((name) => Number(configs.get(name)) > 0) ?? null;
}

/** Returns "latest", "earliest", or a duration in ms. */
function parseOffsetReset(text: string): "latest" | "earliest" | number {
  const match = shareOffsetReset.exec(text);
  if (text === "earliest") return "earliest";
  if (text === "latest" || match === null) return "latest";
  const part = (index: number): number => Number(match[index] ?? 0);
  return Math.round(1000 * (((part(1) * 24 + part(2)) * 60 + part(3)) * 60 + part(4)));
}
