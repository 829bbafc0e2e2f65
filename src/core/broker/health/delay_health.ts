// The problems of the delay partitions that this node leads.

import { allDelaysPausedConfig, delayPausedConfig } from "../../../contracts/log/delays.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import type { Delays } from "../../delays/delays.ts";
import { stalledRemedy } from "./queue_health.ts";

/** Enough for a failover, or for working off a few million records that are due at once. */
const lateMs = 30_000;
const rejectionShownMs = 60_000;
/** The others appear once these are solved. */
const topicsMax = 10;

export function delayProblems(host: {
  readonly delays: Delays;
  readonly now: number;
}): readonly Pick<HealthReason, "code" | "message" | "remedy">[] {
  const problems = [];
  for (const partition of host.delays.led.values()) {
    const { topic, latenessMs, problem, isLoaded } = host.delays.statusOf(partition);
    const pause = partition.log.target?.configs.areAllDelaysPaused
      ? allDelaysPausedConfig
      : delayPausedConfig;
    if (latenessMs >= lateMs || (!isLoaded && partition.log.failure !== null))
      problems.push({
        code: "delays-late",
        message: `the delayed records of topic ${topic} are not delivered on time: ${problem || "they are due faster than this node appends them"}`,
        remedy: `fix the other problems that health reports, or unset ${pause}; no record is lost meanwhile`,
      });
    const { problem: cause } = partition.rounds;
    if (cause !== null)
      problems.push({
        code: "queue-stalled",
        message: `topic ${topic} accepts and delivers no delayed record, because ${cause}`,
        remedy: stalledRemedy,
      });
    if (partition.rejection !== null && host.now < partition.rejection.at + rejectionShownMs)
      problems.push({ code: "delays-full", ...partition.rejection.reason });
  }
  return problems.slice(0, topicsMax);
}
