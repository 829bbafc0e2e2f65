// Keeps a recovery or a restore from deleting what it has brought back (ADR 45). The new cluster takes
// over the old one's retention, and deletes no recovered record for its age until the operator resumes.

import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { elementAt } from "../../../base/arrays.ts";
import { retentionPausedConfig } from "../../../contracts/operations/disaster_recovery.ts";
import { ConfigResource, type Configs } from "./configs.ts";
import { deletingConfigs, safestOf } from "./deleting_defaults.ts";
import { allDelaysPausedConfig } from "../../../contracts/log/delays.ts";
import { booleanOf } from "./config_spec.ts";

const noOverrides: ReadonlyMap<string, string> = new Map();

/**
 * The broker configs under which the old cluster kept more than the new one would. The new cluster gets the
 * old one's cluster-wide configs anyway, but not those of its nodes' files.
 */
export function inheritedRetention(old: Configs, next: Configs): { name: string; value: string }[] {
  return deletingConfigs.flatMap((spec) => {
    const { name } = elementAt(spec.synonyms, 0);
    const value = old.topicValue(noOverrides, spec);
    const own = old.of(ConfigResource.broker, "").get(name) ?? next.topicValue(noOverrides, spec);
    if (value === null || own === null) return [];
    return safestOf(spec, own, value) === safestOf(spec, own, own) ? [] : { name, value };
  });
}

/**
 * Must follow the old cluster's own cluster-wide configs, and not follow any recovered record. Those configs
 * must not end a pause of the delayed records either, which `pausesDelays` or the new cluster has asked for.
 */
export function pauseRetention(
  old: Configs,
  next: Configs,
  pausesDelays = false,
): MetadataRecordOf<"configs"> {
  const changes = [
    ...inheritedRetention(old, next),
    { name: retentionPausedConfig, value: "true" },
  ];
  if (
    pausesDelays ||
    booleanOf(next.of(ConfigResource.broker, "").get(allDelaysPausedConfig) ?? "")
  )
    changes.push({ name: allDelaysPausedConfig, value: "true" });
  return { kind: "configs", resource: ConfigResource.broker, name: "", changes };
}
