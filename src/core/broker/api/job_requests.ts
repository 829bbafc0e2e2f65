// What the APIs about jobs have in common.

import type { AlterJobsRequest } from "../../../../proto/kafka/1071_alter_jobs.ts";
import { shortRatePeriodMsMax } from "../../../contracts/log/share.ts";
import type { ShareRules } from "../../metadata/metadata.ts";

/** The IDs and the key are views of the request, and its steps outlast those bytes. */
export function withOwnBytes<T extends Pick<AlterJobsRequest, "ids" | "key">>(request: T): T {
  const { ids, key } = request;
  return { ...request, ids: ids.map((id) => new Uint8Array(id)), key: key && new Uint8Array(key) };
}

/** The `jobSettings` of DeclareQueue and ListQueues. */
export function jobSettingsOf(rules: ShareRules) {
  const { isPaused, isTracked, isFair, concurrency, concurrencyPerKey, rateLimitMax } = rules;
  const perMs = rateLimitMax === 0 ? 0 : rules.rateLimitPerMs;
  return {
    isPaused,
    isTracked,
    isFair,
    concurrency,
    concurrencyPerKey,
    rateLimitMax,
    rateLimitPerMs: Math.min(perMs, shortRatePeriodMsMax),
    longRateLimitPerMs: perMs > shortRatePeriodMsMax ? perMs : 0,
    repeatsAfterCrash: rules.repeatsAfterCrash,
  };
}
