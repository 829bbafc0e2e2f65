// The rule for placing a group of nodes, such as a copyset or the voters, on machines and in racks
// (ADRs 64 and 94). The next member comes from a machine that has the fewest members, and among those
// from a rack that has the fewest. A group is spread if no exchange of a member would improve on
// that. The loss of one machine or rack then takes as few members as possible.
//
// As in Kafka, the nodes without a rack count as one rack.

import { f64At, i32At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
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

/**
 * Builds groups from a fixed list of candidates, which it identifies by their index. It chooses as
 * `leastCrowded` does, but the cost of a member does not grow with the size of the group.
 */
export class GroupBuilder {
  readonly #machines: Int32Array;
  readonly #racks: Int32Array;
  readonly #rackNumbers: ReadonlyMap<string | null, number>;
  /** The `crowding` of each candidate, or infinity for a member. */
  readonly #ranks: Float64Array;

  constructor(candidates: readonly Location[]) {
    const racks = new Map(candidates.map(({ rack }, index) => [rack, index]));
    this.#rackNumbers = racks;
    this.#machines = new Int32Array(candidates.map(({ machine }) => machine));
    this.#racks = new Int32Array(candidates.map(({ rack }) => racks.get(rack) ?? -1));
    this.#ranks = new Float64Array(candidates.length);
  }

  /** Starts an empty group. */
  clear(): void {
    this.#ranks.fill(0);
  }

  add(index: number): void {
    this.#crowd(i32At(this.#machines, index), i32At(this.#racks, index));
    this.#ranks[index] = Infinity;
  }

  /** Adds a member that is not a candidate. */
  addOutsider({ machine, rack }: Location): void {
    this.#crowd(machine, this.#rackNumbers.get(rack) ?? -1);
  }

  #crowd(machine: number, rack: number): void {
    const ranks = this.#ranks;
    const machines = this.#machines;
    const racks = this.#racks;
    for (let i = 0; i < ranks.length; i += 1) {
      const added = (machines[i] === machine ? machineWeight : 0) + (racks[i] === rack ? 1 : 0);
      ranks[i] = f64At(ranks, i) + added;
    }
  }

  /**
   * Adds the least crowded candidate and returns its index. Ties go to the lowest of `loads`, and then
   * to the first candidate in cyclic order from the index `from`.
   */
  addNext(loads: Float64Array | null = null, from = 0): number {
    const ranks = this.#ranks;
    const { length } = ranks;
    let best = -1;
    let bestRank = Infinity;
    let bestLoad = 0;
    for (
      let left = length, i = from % length;
      left > 0;
      left -= 1, i = i + 1 < length ? i + 1 : 0
    ) {
      const rank = f64At(ranks, i);
      if (rank > bestRank || rank === Infinity) continue;
      const load = loads === null ? 0 : f64At(loads, i);
      if (rank === bestRank && load >= bestLoad) continue;
      best = i;
      bestRank = rank;
      bestLoad = load;
    }
    assert(best >= 0, "a candidate is left");
    this.add(best);
    return best;
  }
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
