// The cluster's feature level selects the formats and messages that nodes may write (KIP-584, ADR 46).
// A new executable writes nothing new until an operator raises the level, so it can be rolled back.
//
// Level N has the formats and messages of release 0.N.0. A node reads the data of every level, but runs only
// at `featureLevelMin` or above. The first node to register in an older cluster raises its level (ADR 46).
//
// Invariants: the level never decreases, and every running node supports it.

import type { Command } from "../../../contracts/host/commands.ts";
import { featureName } from "../../../contracts/operations/features.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { MetadataView } from "../image/metadata_view.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

/** The highest feature level that this version can read and write. */
export const featureLevelMax = 11;
/** The lowest level at which this version runs, which is that of the previous release. */
export const featureLevelMin = 10;
/**
 * A journal may have the records of any earlier level, which apply by the rules of that level.
 * Below this one, a prefix folds no epochs (ADR 43) and a reassignment moves no single ones (ADR 97).
 */
export const epochRulesLevel = 3;
/** Below this level, a fence in the journal started no epoch in a partition without a new leader (ADR 68). */
export const offlineEpochLevel = 6;

/** Whether the operator has agreed to raise an older cluster to `featureLevelMin`, which ends its rollback. */
export function mayRaiseOldLevel({ upgradeToLevel }: Settings): boolean {
  return upgradeToLevel === featureLevelMin;
}

/** Says what to do about metadata below `featureLevelMin`. */
export function describeOldLevel(level: number): string {
  return `has feature level ${level}, and this version runs at level ${featureLevelMin} or higher. Stop all nodes, back up their data directories, and start each with --set cluster.upgrade_to_level=${featureLevelMin}. Versions before 0.${featureLevelMin}.0 can then no longer run. If all nodes ran 0.${featureLevelMin}.0, you can instead run "pyralog cluster upgrade finalize" with that version, and upgrade one node at a time`;
}

export function planFeatures(
  image: MetadataView,
  { kind, level, validateOnly }: Extract<Command, { kind: "update-features" }>,
): Plan {
  const reason = validateLevel(image, level);
  if (reason !== null) {
    const result = errorResult(
      ErrorCode.INVALID_UPDATE_VERSION,
      `cannot set ${featureName} to ${level}: ${reason}`,
    );
    return { records: [], outcome: { kind, result } };
  }
  const isChange = !validateOnly && level > image.featureLevel;
  return {
    records: isChange ? [{ kind: "feature-level", level }] : [],
    outcome: { kind, result: success },
  };
}

function validateLevel(image: MetadataView, level: number): string | null {
  if (level < image.featureLevel)
    return `level ${image.featureLevel} is finalized and cannot be lowered`;
  const outdated = [...image.nodes()].filter((node) => node.featureLevelMax < level);
  if (outdated.length > 0)
    return `first upgrade or remove ${outdated.map(({ node }) => `node ${node}`).join(", ")}`;
  // A controller that was just rolled back may not have registered again yet.
  return level > featureLevelMax ? "first upgrade the controller" : null;
}
