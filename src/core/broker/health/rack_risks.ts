// Predicts what the loss of one rack would stop, from where the voters and the copysets are.
//
// A group that cannot survive the loss of a single node, such as a partition with one replica, is
// not reported: no placement would help it. Neither is a cluster that has only one rack.

import { type CopysetList, minCopysetOverlap } from "../../../contracts/log/copyset.ts";
import { negativeQuorum, type Placement } from "../../../contracts/log/copyset.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import { type MemberId, type NodeId, none, slot as slotOf } from "../../../base/ids.ts";
import { pluralWithExample } from "../../../text/plural.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";

/** Returns one reason for each rack that the cluster depends on. Visits every partition once. */
export function findRackRisks(
  image: ClusterImage,
  voters: readonly MemberId[],
): readonly HealthReason[] {
  const nodes = [...image.nodes()];
  const racks = new Set(nodes.map(({ rack }) => rack));
  if (racks.size < 2) return [];
  const risks = [...racks]
    .filter((rack) => rack !== null)
    .sort()
    .map((rack) => {
      const survivors = nodes.filter((node) => node.rack !== rack).map(({ node }) => node);
      return { rack, survivors, count: 0, example: "" };
    });

  const byPlacement = new Map<Placement, typeof risks>();
  const risksOf = (placement: Placement): typeof risks => {
    let found = byPlacement.get(placement);
    if (found === undefined) {
      const quorum = Math.max(placement.writeQuorum, negativeQuorum(placement));
      found = risks.filter(({ survivors }) => losesQuorum(placement.table, quorum, survivors));
      byPlacement.set(placement, found);
    }
    return found;
  };
  for (const { name, slots } of image.topics())
    for (const [index, slot] of slots.entries())
      for (const risk of new Set(image.placementsOf(slotOf(slot)).flatMap(risksOf))) {
        risk.count += 1;
        risk.example ||= `${name}/${index}`;
      }

  const members = nodes.filter(({ memberId }) => voters.includes(memberId));
  const quorum = { width: members.length, members: Int32Array.from(members, ({ node }) => node) };
  const majority = Math.floor(members.length / 2) + 1;
  return risks.flatMap(({ rack, survivors, count, example }) => {
    const stopped = [];
    if (losesQuorum(quorum, majority, survivors)) stopped.push("the controller");
    if (count > 0) stopped.push(pluralWithExample(count, "partition", example));
    if (stopped.length === 0) return [];
    const message = `the loss of rack "${rack}" would stop ${stopped.join(" and ")}`;
    const remedy =
      racks.size < 3
        ? "add a node in a third rack"
        : "spread the replicas with pyralog cluster rebalance; if that moves nothing, add nodes to the other racks";
    return [{ code: "rack-at-risk", severity: "degraded", node: none, message, remedy }];
  });
}

function losesQuorum(table: CopysetList, quorum: number, survivors: readonly NodeId[]): boolean {
  return minCopysetOverlap(table, survivors) < Math.min(quorum, table.width - 1);
}
