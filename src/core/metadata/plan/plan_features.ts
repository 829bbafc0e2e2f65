// The cluster's feature level selects the formats and messages that nodes may write (KIP-584, ADR 46).
// A new executable writes nothing new until an operator raises the level, so it can be rolled back.
//
//   1   the formats of release 0.2.0
//   2   the heartbeat ring
//   3   the formats and messages of release 0.3.0
//   4   the formats and messages of release 0.4.0
//   5   the formats and messages of release 0.5.0
//
// Invariants: the level never decreases, and every registered node supports it.

import {
  cutoverLevel,
  mirrorPromotionConfig,
  mirrorSourceConfig,
} from "../../../contracts/operations/mirror.ts";
import type { Command } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { MetadataView } from "../image/metadata_view.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

/** The name of the level in ApiVersions and UpdateFeatures. */
export const featureName = "pyralog.version";
/** The highest feature level that this version can read and write. */
export const featureLevelMax = 5;
/** From this level, large clusters use the heartbeat ring and its two messages (ADR 55). */
export const heartbeatRingLevel = 2;
/** From this level, nodes report slow disks and Raft sends receipts (ADRs 66 and 67). */
export const diskMonitorLevel = 3;
/** Nodes probe each other's replication ports, and one that is cut off is isolated (ADR 66). */
export const isolationLevel = 3;
/** A registration says whether it is meant to replace another machine, and a removal is reported. */
export const replacementLevel = 3;
/** From this level: spares, limbo of single partitions (ADR 62) and unclean elections (ADR 63). */
export const quorumRecoveryLevel = 3;
/** From this level, old chunks move into manifests and compaction removes old epochs (ADR 43). */
export const boundedMetadataLevel = 3;
/** From this level, the cluster keeps a claim in its bucket (ADR 116). */
export const bucketClaimLevel = 4;
/** From this level, an imported schema keeps its GUID, which older versions drop (ADR 77). */
export const importedGuidLevel = 3;
/** From this level, a topic can be mirrored. Older versions would let any producer write to it (ADR 89). */
const mirrorLevel = 3;
/** From this level, share groups have records and peer messages (ADR 91). */
export const shareGroupLevel = 3;
/** From this level, the state of a share group has packed runs and counts deleted records (ADR 91). */
export const packedShareStateLevel = 4;
/** Nodes forward DescribeProgress, DescribeBacklog and PreviewRetention to each other. */
export const lagDiagnosisLevel = 3;
/** From this level, the prefix has `cleanedTo`, `unreadableAt` and the start of its tombstones (ADR 34). */
export const resumablePassLevel = 3;
/** From this level, several nodes can register as one machine (ADR 94). */
export const machineLevel = 3;
/** From this level: moves of single epochs, fullness, block sizes and dedicated coordinators (ADR 97). */
export const stripingLevel = 3;
/** From this level, leaders have send windows and members acknowledge ranges (ADR 99). */
export const sendWindowLevel = 3;
/** From this level, a deletion that a full disk cannot log leaves a mark, which 0.2.0 would take for a trim. */
export const deletionMarkLevel = 3;
/** From this level, replicas report spans, and the metadata has each node's deleting defaults (ADR 115). */
export const retentionLevel = 4;
/** From this level, every node enforces controller_mutation_rate (KIP-599). */
export const mutationQuotaLevel = 4;
/** From this level, the batches and acknowledgments of a turn share one frame (ADR 120). */
export const rowFrameLevel = 4;

/** Returns why a topic cannot have the mirror's configs yet, or null. */
export function validateMirrorLevel(
  level: number,
  configs: ReadonlyMap<string, string>,
): string | null {
  for (const [name, needed] of [
    [mirrorSourceConfig, mirrorLevel],
    [mirrorPromotionConfig, cutoverLevel],
  ] as const)
    if (configs.has(name) && level < needed)
      return `${name} needs feature level ${needed}; run "pyralog cluster upgrade finalize"`;
  return null;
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
