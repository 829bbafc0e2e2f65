// Why a queue stands still, in words, for health, the list of queues and the report of a group's lag.

import { shellWord } from "./group_commands.ts";
import { count, roughDuration } from "./units.ts";

export const standstills = ["no-worker", "failing"] as const;
export type Standstill = (typeof standstills)[number];

type Figures = Readonly<Record<"workerIdleMs" | "oldestJobAgeMs" | "deathCount", number>>;

/** `reason` completes a sentence that starts with the queue. */
export function explainStandstill(
  standstill: Standstill,
  { topic, group }: Readonly<Record<"topic" | "group", string>>,
  { workerIdleMs, oldestJobAgeMs, deathCount }: Figures,
): { readonly reason: string; readonly remedy: string } {
  const name = shellWord(group, "GROUP");
  if (standstill === "no-worker")
    return {
      reason: `has had no worker for ${roughDuration(workerIdleMs)}, and its oldest job is ${roughDuration(oldestJobAgeMs)} old`,
      remedy: `start a worker; if the workers run only now and then: pyralog group config ${name} --set pyralog.share.unattended.ms=-1`,
    };
  return {
    reason: `has given up on its last ${count(deathCount)} jobs, and none has succeeded in between`,
    remedy: `read their errors, and fix the handler or what it depends on: pyralog job list ${topic}${group === topic ? "" : ` -g ${name}`} --state dead`,
  };
}
