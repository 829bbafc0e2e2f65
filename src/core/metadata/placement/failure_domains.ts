// The rule for placing a group of nodes, such as a copyset or the voters, on machines and in racks
// (ADRs 64 and 94). The next member comes from a machine that has the fewest members, and among those
// from a rack that has the fewest. A group is spread if no exchange of a member would improve on
// that. The loss of one machine or rack then takes as few members as possible.
//
// As in Kafka, the nodes without a rack count as one rack.

import { type CopysetList, copysetCount, memberAt } from "../../../contracts/log/copyset.ts";
import type { NodeId } from "../../../base/ids.ts";

export interface Location {
  readonly rack: string | null;
  /** The ID of the first node on the same machine. */
  readonly machine: NodeId;
}

export type LocationOf<T = NodeId> = (member: T) => Location;

/** More than the members of any group, so that a shared machine outweighs any shared rack. */
const machineWeight = 1000;

/** An unknown node is alone on its machine, and has no rack. */
export function locationLookup(nodes: Iterable<Location & { readonly node: NodeId }>): LocationOf {
  const locations = new Map(Array.from(nodes, (each) => [each.node, each]));
  return (node) => locations.get(node) ?? { rack: null, machine: node };
}

/** Ranks a node by the `others` that would fail with it: 0 if none shares its machine or rack. */
export function crowding<T>(node: T, others: readonly T[], locationOf: LocationOf<T>): number {
  const { rack, machine } = locationOf(node);
  let total = 0;
  for (const other of others) {
    const location = locationOf(other);
    if (location.machine === machine) total += machineWeight;
    if (location.rack === rack) total += 1;
  }
  return total;
}

/**
 * Returns the candidates that can join the group next, in their given order: the non-members with
 * the lowest `crowding`. A group that is built only from these is spread.
 */
export function leastCrowded<T>(
  members: readonly T[],
  candidates: readonly T[],
  locationOf: LocationOf<T>,
): readonly T[] {
  const free = candidates.filter((candidate) => !members.includes(candidate));
  const ranks = free.map((candidate) => crowding(candidate, members, locationOf));
  const lowest = Math.min(...ranks);
  return free.filter((_, i) => ranks[i] === lowest);
}

export function copysetsOf(table: CopysetList): readonly (readonly NodeId[])[] {
  return Array.from({ length: copysetCount(table) }, (_, copyset) =>
    Array.from({ length: table.width }, (_each, position) => memberAt(table, copyset, position)),
  );
}

/** Whether no copyset could be spread further with one of `candidates`. */
export function isSpread(
  table: CopysetList,
  candidates: readonly NodeId[],
  locationOf: LocationOf,
): boolean {
  return copysetsOf(table).every((copyset) =>
    copyset.every((member) => {
      const others = copyset.filter((node) => node !== member);
      const rank = crowding(member, others, locationOf);
      const isBetter = (node: NodeId): boolean =>
        !copyset.includes(node) && crowding(node, others, locationOf) < rank;
      return rank === 0 || !candidates.some(isBetter);
    }),
  );
}
