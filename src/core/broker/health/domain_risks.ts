// Predicts what the loss of one rack or machine would stop, from where the voters and the copysets
// are.
//
// A group that cannot survive the loss of a single node, such as a partition with one replica, is
// not reported: no placement would help it. Neither is a cluster that has only one rack
// or machine.

import { type CopysetList, minCopysetOverlap } from "../../../contracts/log/copyset.ts";
import { negativeQuorum, type Placement } from "../../../contracts/log/copyset.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import { type MemberId, type NodeId, none, type Slot } from "../../../base/ids.ts";
import { pluralWithExample } from "../../../text/plural.ts";
import type { Job } from "../../../limits/work_queue.ts";
import { type ClusterImage, minIsrOf, type Node } from "../../metadata/metadata.ts";
import { visitPartitions } from "./survey.ts";

interface Domain {
  readonly kind: "rack" | "machine";
  readonly name: string;
  readonly survivors: readonly NodeId[];
  readonly remedy: string;
}

function domainsOf(nodes: readonly Node[], kind: Domain["kind"]): readonly Domain[] {
  const groups = Map.groupBy(nodes, (node) => node[kind]);
  if (groups.size < 2) return [];
  const remedies = {
    rack: ["add a node in a third rack", "add nodes to the other racks"],
    machine: ["add a third machine", "add a machine"],
  } as const;
  const [third, more] = remedies[kind];
  const remedy =
    groups.size < 3
      ? third
      : `spread the replicas with pyralog cluster rebalance; if that moves nothing, ${more}`;
  return [...groups]
    .filter(([id, members]) => (kind === "rack" ? id !== null : members.length > 1))
    .map(([id]) => ({
      kind,
      name: kind === "rack" ? `"${id}"` : `${id}`,
      survivors: nodes.filter((node) => node[kind] !== id).map(({ node }) => node),
      remedy,
    }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Returns one reason for each domain that the cluster depends on. Visits every partition once. */
export function* findDomainRisks(
  image: ClusterImage,
  voters: readonly MemberId[],
): Job<readonly HealthReason[]> {
  const nodes = [...image.nodes()];
  const domains = [...domainsOf(nodes, "rack"), ...domainsOf(nodes, "machine")];
  if (domains.length === 0) return [];
  const risks = domains.map((domain) => ({ ...domain, count: 0, example: "" }));

  /** Each array is indexed by the quorum. */
  const byPlacement = new Map<Placement, (typeof risks)[]>();
  const risksOf = (slot: Slot, placement: Placement): typeof risks => {
    const quorum = Math.max(minIsrOf(image, slot, placement), negativeQuorum(placement));
    const byQuorum = byPlacement.get(placement) ?? [];
    byPlacement.set(placement, byQuorum);
    byQuorum[quorum] ??= risks.filter(({ survivors }) =>
      losesQuorum(placement.table, quorum, survivors),
    );
    return byQuorum[quorum];
  };
  yield* visitPartitions(image, () => (slot) => {
    for (const risk of new Set(image.placementsOf(slot).flatMap((each) => risksOf(slot, each)))) {
      risk.count += 1;
      risk.example ||= `${image.slotTopic(slot)?.name}/${image.slotPartition(slot)}`;
    }
  });

  const members = nodes.filter(({ memberId }) => voters.includes(memberId));
  const quorum = { width: members.length, members: Int32Array.from(members, ({ node }) => node) };
  const majority = Math.floor(members.length / 2) + 1;
  return risks.flatMap(({ kind, name, survivors, remedy, count, example }) => {
    const stopped = [];
    if (losesQuorum(quorum, majority, survivors)) stopped.push("the controller");
    if (count > 0) stopped.push(pluralWithExample(count, "partition", example));
    if (stopped.length === 0) return [];
    const message = `the loss of ${kind} ${name} would stop ${stopped.join(" and ")}`;
    const code = kind === "rack" ? "rack-at-risk" : "machine-at-risk";
    return [{ code, severity: "degraded", node: none, message, remedy }];
  });
}

function losesQuorum(table: CopysetList, quorum: number, survivors: readonly NodeId[]): boolean {
  return minCopysetOverlap(table, survivors) < Math.min(quorum, table.width - 1);
}
