// The topic configs that decide which records are deleted. Their defaults come from each node's file
// and per-broker configs, but a deletion applies to every replica. So where the nodes differ, all of
// them use the value that keeps the most (ADR 115).

import type { FileDefaults } from "../../../contracts/host/commands.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import { type ConfigSpec, listOf, numberOf } from "./config_spec.ts";
import { topicConfigs } from "./topic_configs.ts";

export const deletingConfigs: readonly ConfigSpec[] = topicConfigs.filter(({ name }) =>
  [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
  ].includes(name),
);

export function fileDefaultsOf({ kafka }: Pick<Settings, "kafka">): FileDefaults {
  return deletingConfigs
    .flatMap(({ synonyms }) => synonyms)
    .flatMap(({ name }) => {
      const value = kafka.get(name);
      return value === undefined ? [] : { name, value };
    });
}

/** Whether the limit `a` keeps more than `b`. A negative one keeps everything. */
export function keepsMore(a: number, b: number): boolean {
  return b >= 0 && (a < 0 || a > b);
}

/** Returns a value that deletes only what both `a` and `b` delete. */
export function safestOf({ type }: ConfigSpec, a: string, b: string): string {
  if (type !== "list") return keepsMore(numberOf(b), numberOf(a)) ? b : a;
  return listOf(a)
    .filter((policy) => listOf(b).includes(policy))
    .join();
}
