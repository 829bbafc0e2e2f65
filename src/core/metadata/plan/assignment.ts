// Finds other homes for partitions when nodes come and go: a leader that can work, and rows without
// nodes that cannot, as far as there are others. What has a good home stays where it is.
//
// A node that is fenced keeps its places in rows that have enough others: most return soon, and would
// come back to nothing. It loses them when it is given up.
//
// It looks at kinds of partitions: all with the same leader and placement get the same homes, dealt
// out over them. So a node that dies costs a record whose size does not follow the partitions.
//
// Invariants: a partition whose copies all lie on nodes that cannot be asked stays with its leader; a
// row keeps its width; of a row on one partition's own nodes, those that work stay.

import { assert } from "../../../base/assert.ts";
import { isAway } from "../../../base/commands.ts";
import { type CopysetTable, nodesetOf, type Placement } from "../../../base/copyset.ts";
import type { NodeId } from "../../../base/ids.ts";
import { homesPerRecordMax } from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import type { ClusterImage, HomeKind } from "../image/image.ts";
import { type SettledNode, tableUnder } from "../placement/placement.ts";
import { placementOf, PlacingList } from "../placement/placement_table.ts";

interface Home {
  readonly leader: NodeId;
  readonly placement: Placement;
}

export interface Settled {
  readonly moves: readonly MetadataRecordOf<"moves">[];
  /** False: there are more than one record takes; settle again behind it. */
  readonly isWhole: boolean;
}

/** `nodes`: all of them, as they will be. */
export function settle(
  image: ClusterImage,
  nodes: readonly SettledNode[],
  random: Random,
): Settled {
  const kinds = image.homeKinds();
  const settlement = new Settlement(nodes, kinds, random);
  const list = new PlacingList();
  const moves: MetadataRecordOf<"moves">["moves"][number][] = [];
  let homes = 0;
  for (const kind of kinds) {
    const to = settlement.homesOf(kind);
    if (to.length === 0) continue;
    homes += to.length;
    if (homes > homesPerRecordMax) {
      return { moves: [{ kind: "moves", ...list.placing, moves }], isWhole: false };
    }
    moves.push({
      leader: kind.leader,
      from: list.add(kind.placement),
      to: to.map(({ leader, placement }) => ({ leader, placement: list.add(placement) })),
    });
  }
  if (moves.length === 0) return { moves: [], isWhole: true };
  return { moves: [{ kind: "moves", ...list.placing, moves }], isWhole: true };
}

/** How much each node has to do, counted in partitions. */
class Loads {
  readonly #loads = new Map<NodeId, number>();

  add(node: NodeId, load: number): void {
    this.#loads.set(node, (this.#loads.get(node) ?? 0) + load);
  }

  /** The least loaded of some nodes, which has `load` more from now on. */
  take(nodes: readonly NodeId[], load: number): NodeId {
    let least = nodes[0];
    for (const node of nodes)
      if ((this.#loads.get(node) ?? 0) < (this.#loads.get(least ?? node) ?? 0)) least = node;
    assert(least !== undefined, "a choice has choices");
    this.add(least, load);
    return least;
  }
}

class Settlement {
  readonly #nodes: readonly SettledNode[];
  /** Of these, who is sure to have what it should. */
  readonly #whole = new Set<NodeId>();
  readonly #active = new Map<NodeId, SettledNode>();
  /** Active or draining: whoever takes their place can ask them. */
  readonly #present = new Set<NodeId>();
  /** Away, and not given up. */
  readonly #awaited = new Set<NodeId>();
  readonly #random: Random;
  readonly #tables = new Map<string, CopysetTable>();
  readonly #leads = new Loads();
  readonly #keeps = new Loads();

  constructor(nodes: readonly SettledNode[], kinds: readonly HomeKind[], random: Random) {
    this.#nodes = nodes;
    this.#random = random;
    // Where all others are away, nodes that are drained go on: they run and have the records.
    const working = nodes.some(({ state }) => state === "active") ? "active" : "draining";
    for (const node of nodes) {
      if (!isAway(node.state)) this.#present.add(node.node);
      if (node.state === "fenced") this.#awaited.add(node.node);
      if (node.state !== working) continue;
      this.#active.set(node.node, node);
      if (!node.isLimbo) this.#whole.add(node.node);
    }
    for (const { leader, placement, count } of kinds) {
      this.#leads.add(leader, count);
      for (const node of nodesetOf(placement.table)) this.#keeps.add(node, count);
    }
  }

  /** Homes that the partitions of a kind are dealt out over; none = they stay. */
  homesOf(kind: HomeKind): readonly Home[] {
    const { leader, placement } = kind;
    const nodes = nodesetOf(placement.table);
    if (!nodes.some((node) => this.#present.has(node))) return [];
    if (placement.table.strategy !== "per_partition") return this.#stripedHomes(kind, nodes);
    const live = nodes.filter((node) => this.#active.has(node));
    const isPatient = live.length >= enoughOf(placement);
    const staying = isPatient
      ? nodes.filter((node) => this.#active.has(node) || this.#awaited.has(node))
      : live;
    if (this.#active.has(leader) && staying.length === nodes.length) return [];
    return this.#rowHomes(kind, nodes, live, staying);
  }

  #leadersAmong(nodes: readonly NodeId[]): readonly NodeId[] {
    const whole = nodes.filter((node) => this.#whole.has(node));
    return whole.length > 0 ? whole : nodes;
  }

  #rowHomes(
    kind: HomeKind,
    row: readonly NodeId[],
    live: readonly NodeId[],
    staying: readonly NodeId[],
  ): readonly Home[] {
    const { leader, placement, count } = kind;
    const isLed = this.#active.has(leader);
    const isWhole = staying.length === row.length;
    const spares = isWhole ? [] : [...this.#active.keys()].filter((node) => !row.includes(node));
    if (spares.length === 0 && (isLed || live.length === 0)) return [];
    const leaders = isLed ? [leader] : this.#leadersAmong(live.length > 0 ? live : spares);
    const homes: Home[] = [];
    const different = Math.min(count, leaders.length * Math.max(1, spares.length));
    for (let i = 0; i < different; i += 1) {
      const to = isLed ? leader : this.#leads.take(leaders, count / different);
      const place =
        spares.length === 0 ? placement : this.#mended(kind, to, row, staying, spares, different);
      homes.push({ leader: to, placement: place });
    }
    return homes;
  }

  /**
   * The row with spares where nodes are away, those of other racks first. A spare has the very place of
   * the node that it replaces, so that it comes to lead as much.
   */
  #mended(
    { placement, count }: HomeKind,
    leader: NodeId,
    row: readonly NodeId[],
    staying: readonly NodeId[],
    spares: readonly NodeId[],
    different: number,
  ): Placement {
    const isMember = staying.includes(leader);
    const members = isMember || staying.length === 0 ? [leader] : [];
    members.push(...staying.filter((node) => node !== leader));
    const racks = new Set(members.map((node) => this.#active.get(node)?.rack));
    let left = spares.filter((node) => !members.includes(node));
    while (members.length < row.length && left.length > 0) {
      const apart = left.filter((node) => !racks.has(this.#active.get(node)?.rack));
      const spare = this.#keeps.take(apart.length > 0 ? apart : left, count / different);
      members.push(spare);
      racks.add(this.#active.get(spare)?.rack);
      left = left.filter((node) => node !== spare);
    }
    const away = row.filter((node) => !staying.includes(node));
    members.push(...away.slice(0, row.length - members.length));
    const fresh = members.filter((node) => !row.includes(node));
    const places = row.map((node) => (members.includes(node) ? node : (fresh.shift() ?? node)));
    const table = { ...placement.table, members: Int32Array.from(places) };
    return placementOf(table, placement.salt, placement.shift, placement.writeQuorum);
  }

  /** Striped copies lie on all nodes that work or are awaited: the table changes with them. */
  #stripedHomes(kind: HomeKind, nodes: readonly NodeId[]): readonly Home[] {
    const { leader, placement, count } = kind;
    const isLed = this.#active.has(leader);
    if (isLed) {
      const next = nodesetOf(this.#tableFor(placement, leader));
      if (next.length === nodes.length && next.every((node) => nodes.includes(node))) return [];
    }
    const leaders = isLed ? [leader] : this.#leadersAmong([...this.#active.keys()]);
    const homes: Home[] = [];
    const different = Math.min(count, leaders.length);
    for (let i = 0; i < different; i += 1) {
      const to = isLed ? leader : this.#leads.take(leaders, count / different);
      const { salt, shift, writeQuorum } = placement;
      const table = this.#tableFor(placement, to);
      homes.push({ leader: to, placement: placementOf(table, salt, shift, writeQuorum) });
    }
    return homes;
  }

  #tableFor(placement: Placement, leader: NodeId): CopysetTable {
    const { table } = placement;
    // Any row may have all of those who are away.
    const isPatient = table.width - this.#awaited.size >= enoughOf(placement);
    const key = `${table.strategy} ${table.width} ${leader} ${isPatient}`;
    let known = this.#tables.get(key);
    if (known === undefined) {
      const nodes = isPatient ? this.#nodes.map(asIfReturned) : this.#nodes;
      known = tableUnder(table, leader, nodes, this.#random);
      this.#tables.set(key, known);
    }
    return known;
  }
}

/** Members that a row needs to wait for the others: a write quorum, and not too few copies. */
function enoughOf({ table, writeQuorum }: Placement): number {
  return Math.max(writeQuorum, Math.floor(table.width / 2) + 1);
}

function asIfReturned(node: SettledNode): SettledNode {
  return node.state === "fenced" ? { ...node, state: "active" } : node;
}
