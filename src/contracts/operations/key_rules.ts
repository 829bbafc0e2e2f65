// What a topic's described configs mean for the histories of its keys (ADR 378).

import { keyPartitionerConfig } from "./keys.ts";
import { copiedDefaultOf, copiedDefaultsConfig, mirrorSourceConfig } from "./mirror.ts";
import { holdsConfig } from "./queue_holds.ts";

interface DescribedConfig {
  readonly name: string;
  readonly value: string | null;
  readonly source: string;
}

export const retentionLimits: readonly string[] = ["retention.ms", "retention.bytes"];

/** The configs that `keyRulesOf` reads. */
export const keyRuleConfigs: readonly string[] = [
  keyPartitionerConfig,
  holdsConfig,
  mirrorSourceConfig,
  copiedDefaultsConfig,
  "cleanup.policy",
  ...retentionLimits,
];

export function keyRulesOf(configs: readonly DescribedConfig[]) {
  const valueOf = (name: string) => configs.find((each) => each.name === name)?.value?.trim() ?? "";
  const copied = valueOf(copiedDefaultsConfig).split(/\s*,\s*/);
  const isDefault = ({ name, source }: DescribedConfig) =>
    source !== "topic" || copied.includes(copiedDefaultOf(name, valueOf(name)));
  const defaultLimits = configs
    .filter((each) => retentionLimits.includes(each.name) && isDefault(each))
    .map(({ name }) => name);
  const isLimited = (name: string) => Number(valueOf(name)) >= 0;
  const keepsForever = !defaultLimits.includes("retention.ms") && !isLimited("retention.ms");
  const isMirrored = valueOf(mirrorSourceConfig) !== "";
  const policy = valueOf("cleanup.policy");
  return {
    isKeyed: valueOf(keyPartitionerConfig) === "murmur2",
    isMirrored,
    hasQueue: valueOf(holdsConfig) !== "",
    /** Its retention is decided by a queue or by a mirror's source, so it is no ledger even if it is keyed. */
    isManaged: isMirrored || (valueOf(holdsConfig) !== "" && !keepsForever),
    compacts: policy.includes("compact"),
    /** The names of the limits that no user has chosen for this topic. */
    defaultLimits,
    expiresByDefault: policy.includes("delete") && defaultLimits.some(isLimited),
    hasOwnLimit: retentionLimits.some((name) => !defaultLimits.includes(name) && isLimited(name)),
  };
}
