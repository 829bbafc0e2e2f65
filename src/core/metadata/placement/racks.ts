// The rule for placing a group of nodes, such as a copyset or the voters, in racks (ADR 64). A group
// is spread if no rack has two members more than a rack with a free node. It then spans as many
// racks as it can, and the loss of one rack takes as few members as possible.
//
// As in Kafka, the nodes without a rack count as one rack.

import { type CopysetList, copysetCount, memberAt } from "../../../contracts/log/copyset.ts";
import type { NodeId } from "../../../base/ids.ts";

export type RackOf<T = NodeId> = (member: T) => string | null;

export function rackLookup(
  nodes: Iterable<{ readonly node: NodeId; readonly rack: string | null }>,
): RackOf {
  const racks = new Map(Array.from(nodes, ({ node, rack }) => [node, rack]));
  return (node) => racks.get(node) ?? null;
}

export function countInRack<T>(
  members: readonly T[],
  rack: string | null,
  rackOf: RackOf<T>,
): number {
  let count = 0;
  for (const member of members) if (rackOf(member) === rack) count += 1;
  return count;
}

/**
 * Returns the candidates that can join the group next, in their given order: the non-members in the
 * racks with the fewest members. A group that is built only from these is spread.
 */
export function inEmptiestRacks<T>(
  members: readonly T[],
  candidates: readonly T[],
  rackOf: RackOf<T>,
): readonly T[] {
  const free = candidates.filter((candidate) => !members.includes(candidate));
  const counts = free.map((candidate) => countInRack(members, rackOf(candidate), rackOf));
  const fewest = Math.min(...counts);
  return free.filter((_, i) => counts[i] === fewest);
}

export function copysetsOf(table: CopysetList): readonly (readonly NodeId[])[] {
  return Array.from({ length: copysetCount(table) }, (_, copyset) =>
    Array.from({ length: table.width }, (_each, position) => memberAt(table, copyset, position)),
  );
}

/** The most members that the group has in one rack. */
export function largestRackShare(members: readonly NodeId[], rackOf: RackOf): number {
  return Math.max(...members.map((member) => countInRack(members, rackOf(member), rackOf)));
}

/** Whether no copyset could be spread further with one of `candidates`. */
export function isSpread(
  table: CopysetList,
  candidates: readonly NodeId[],
  rackOf: RackOf,
): boolean {
  return copysetsOf(table).every((copyset) => {
    const share = largestRackShare(copyset, rackOf);
    if (share === 1) return true;
    const [free] = inEmptiestRacks(copyset, candidates, rackOf);
    return free === undefined || share - countInRack(copyset, rackOf(free), rackOf) < 2;
  });
}
