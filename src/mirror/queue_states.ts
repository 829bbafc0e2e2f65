// Copies what a queue has stored about its partitions between two Pyralog clusters: which jobs are
// finished, and the attempts and backoffs of the others (ADR 260). The state is opaque here.
//
// An import names the version that it replaces, which was read before the export. So it never replaces a
// state that a promotion, a second mirror or a worker in the destination has stored since the export.
// That also lets it keep the pages that have not changed, which the export leaves out.

import { checkResult, keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { partitionIndex } from "../base/ids.ts";
import { KafkaError } from "../client/client.ts";
import type { Cluster, Clusters } from "./cluster.ts";

/** The offsets of the exporting cluster that the importing one has. There they follow each other. */
export interface OffsetMapping {
  readonly ranges: readonly { readonly from: number; readonly to: number }[];
  readonly baseOffset: number;
  /** Both clusters have all of these records, and no job runs in the exporting one any more. */
  readonly isFinal: boolean;
  /** How far the records of the results topic have moved, from an offset on. */
  readonly resultsShift?: { readonly from: number; readonly by: number } | undefined;
}

/** By `keyOf`: the versions in both clusters of the states that were copied whole. */
export type CopiedVersions = Map<string, { readonly source: string; readonly destination: string }>;

export type CopyOutcome =
  | { readonly kind: "copied"; readonly count: number; readonly truncated: readonly PartitionId[] }
  /** "unsupported": one of the clusters is Kafka, or an older release. */
  | { readonly kind: "unsupported" | "denied" | "has-members" | "changed" };

const attemptsMax = 3;
const outcomes: Readonly<Record<number, Exclude<CopyOutcome["kind"], "copied">>> = {
  [ErrorCode.UNSUPPORTED_VERSION]: "unsupported",
  [ErrorCode.CLUSTER_AUTHORIZATION_FAILED]: "denied",
  [ErrorCode.GROUP_AUTHORIZATION_FAILED]: "denied",
  [ErrorCode.TOPIC_AUTHORIZATION_FAILED]: "denied",
  [ErrorCode.NON_EMPTY_GROUP]: "has-members",
  [ErrorCode.FENCED_STATE_EPOCH]: "changed",
};

export interface StateCopy {
  readonly group: string;
  readonly partitions: readonly (PartitionId & OffsetMapping)[];
  /** Nothing is copied to a topic that has stopped being a mirror of the source's. */
  readonly requiresMirror: boolean;
  /** Updated by the copy. Unchanged partitions are left out. */
  readonly copied: CopiedVersions;
}

/** False if the group's coordinator in either cluster is Kafka, or an older release. */
export async function canCopyQueueState(clusters: Clusters, group: string): Promise<boolean> {
  for (const { network } of [clusters.source, clusters.destination]) {
    const version = await network.atCoordinator(group, async (node) =>
      node.newestVersion("ImportShareState"),
    );
    if (version < 0) return false;
  }
  return true;
}

export async function copyQueueStates(clusters: Clusters, copy: StateCopy): Promise<CopyOutcome> {
  if (!(await canCopyQueueState(clusters, copy.group))) return { kind: "unsupported" };
  for (let attempt = 1; ; attempt += 1)
    try {
      return await copyOnce(clusters, copy);
    } catch (error) {
      const kind = error instanceof KafkaError ? outcomes[error.code] : undefined;
      if (kind === undefined) throw error;
      if (kind !== "changed" || attempt === attemptsMax) return { kind };
    }
}

async function copyOnce(
  { source, destination }: Clusters,
  { group, partitions, requiresMirror, copied }: StateCopy,
): Promise<CopyOutcome> {
  const ids = partitions.map(({ topic, partition }) => ({
    topic,
    partition: partitionIndex(partition),
  }));
  const queries = ids.map((id) => ({ ...id, knownVersion: "", knownPages: [] }));
  const [ours, theirs] = await Promise.all([
    exportStates(destination, group, queries, "versions"),
    exportStates(source, group, queries, "versions"),
  ]);
  const outdated = partitions.flatMap(({ ranges, baseOffset, isFinal, resultsShift }, i) => {
    const query = elementAt(queries, i);
    const known = copied.get(keyOf(query));
    const { version } = elementAt(theirs, i);
    const isCopied = known?.destination === ours[i]?.version && known?.source === version;
    const shift = { resultsFrom: resultsShift?.from ?? 0, resultsShift: resultsShift?.by ?? 0 };
    return isCopied || version === "" ? [] : [{ ...query, ranges, baseOffset, isFinal, ...shift }];
  });
  const current =
    outdated.length > 0 ? await exportStates(destination, group, outdated, "checksums") : [];
  const remaining = outdated.map((each, i) => {
    const { version, pageChecksums } = elementAt(current, i);
    return { ...each, expectedVersion: version, knownPages: pageChecksums };
  });
  const truncated: PartitionId[] = [];
  let count = 0;
  while (remaining.length > 0) {
    const exported = await exportStates(source, group, remaining, "states");
    const changed = remaining
      .splice(0, exported.length)
      .map((each, i) => ({ ...each, ...elementAt(exported, i) }))
      .filter(({ state }) => state.length > 0);
    if (changed.length === 0) continue;
    const imports = changed.map((each) => ({
      ...each,
      origin: requiresMirror ? each.origin : null,
    }));
    const response = await destination.network.atCoordinator(group, async (node) =>
      checkResult(
        node,
        await node.call("ImportShareState", { groupId: group, partitions: imports }),
        `group ${group}`,
      ),
    );
    for (const [i, { topic, partition, version }] of changed.entries()) {
      const result = elementAt(response.partitions, i);
      if (result.isWhole)
        copied.set(keyOf({ topic, partition }), { source: version, destination: result.version });
      else truncated.push({ topic, partition });
    }
    count += changed.length;
  }
  return { kind: "copied", count, truncated };
}

/** With states, it may return only the first partitions. */
async function exportStates(
  { network }: Cluster,
  groupId: string,
  partitions: readonly {
    topic: string;
    partition: ReturnType<typeof partitionIndex>;
    knownVersion: string;
    knownPages: readonly { readonly id: number; readonly checksum: number }[];
  }[],
  wanted: "versions" | "checksums" | "states",
) {
  const options = { omitsStates: wanted !== "states", includesChecksums: wanted === "checksums" };
  return network.atCoordinator(groupId, async (node) => {
    const response = await node.call("ExportShareState", { groupId, ...options, partitions });
    return checkResult(node, response, `group ${groupId}`).partitions;
  });
}
