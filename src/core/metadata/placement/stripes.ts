// Chooses the nodes of striped partitions (ADR 97). A table is a function of the nodes, the leader and
// the partition's salt, so the controller regenerates it after any change and compares.
//
// Invariants: a nodeset has at most `nodesetSize` nodes besides the leader; it includes a fenced node
// only if the copysets would otherwise be incomplete or less spread; the failure of a node changes
// only the nodesets that contain it.

import { elementAt } from "../../../base/arrays.ts";
import { type NodeId, none } from "../../../base/ids.ts";
import {
  type CopysetTable,
  minCopysetOverlap,
  type Placement,
} from "../../../contracts/log/copyset.ts";
import { type Candidate, generateTable } from "./copyset_tables.ts";
import { crowding, GroupBuilder } from "./failure_domains.ts";
import { candidatesFor, liveMembersMin, type PlacementNode, storageNodes } from "./node_roles.ts";
import { placementOf } from "./placement_table.ts";

/** Bounds the distinct placements of striped partitions, and so the size of a failover's record. */
export const saltCount = 128;
/** Near the golden section of `saltCount`, so any run of consecutive salts is spread evenly. */
const saltStride = 79;

/** Caches its results, so it is valid for one list of nodes. */
export class Stripes {
  readonly #nodes: readonly PlacementNode[];
  readonly #active: readonly PlacementNode[];
  readonly #nodesetSize: number;
  readonly #positions: ReadonlyMap<NodeId, number>;
  /** By replication factor. */
  readonly #pools = new Map<number, readonly Candidate[]>();
  readonly #windows = new Map<readonly Candidate[], Map<string, readonly Candidate[]>>();
  readonly #tables = new Map<string, CopysetTable>();

  /** `nodes` are all registered nodes, after `fenceImpaired`. */
  constructor(nodes: readonly PlacementNode[], nodesetSize: number) {
    this.#nodes = storageNodes(nodes);
    this.#active = this.#nodes.filter(({ state }) => state === "active");
    this.#nodesetSize = nodesetSize;
    this.#positions = ringPositions(this.#nodes);
  }

  /** Returns the placement under this leader. Only the copysets of a striped one change. */
  place(placement: Placement, leader: NodeId): Placement {
    const { table, salt, shift, writeQuorum } = placement;
    if (table.strategy === "per_partition") return placement;
    // Never reduce the replication factor.
    if (this.#nodes.length < table.width) return placement;
    const next = this.#pinnedTable(table, leader) ?? this.#tableFor(placement, leader);
    const { pinned } = table;
    return placementOf(pinned === undefined ? next : { ...next, pinned }, salt, shift, writeQuorum);
  }

  /** Null unless enough of the nodes that an operator has chosen are active. */
  #pinnedTable(table: CopysetTable, leader: NodeId): CopysetTable | null {
    const candidates = this.#active.filter(({ node }) => table.pinned?.includes(node) === true);
    if (candidates.length < table.width) return null;
    // A coordinator that the operator has listed stores its share.
    return this.#generate(
      table,
      table.strategy === "per_record_hybrid" ? leader : none,
      candidates,
    );
  }

  #tableFor({ table, salt, writeQuorum }: Placement, leader: NodeId): CopysetTable {
    const { width } = table;
    const tableOn = (pool: readonly Candidate[]): CopysetTable =>
      this.#generate(table, leader, this.#nodesetIn(pool, table, salt, leader));
    const pool = this.#poolFor(width);
    if (pool.length >= width) {
      const next = tableOn(pool);
      if (pool === this.#active) return next;
      const active = this.#active.map(({ node }) => node);
      if (minCopysetOverlap(next, active) >= liveMembersMin(width, writeQuorum)) return next;
    }
    if (this.#active.length >= width) return tableOn(this.#active);
    return this.#generate(table, leader, candidatesFor(this.#nodes, { width, writeQuorum }));
  }

  /** The active nodes, and the fenced ones that they cannot replace. */
  #poolFor(width: number): readonly Candidate[] {
    let pool = this.#pools.get(width);
    if (pool === undefined) {
      const active = this.#active;
      const least = crowdingOf(active, width);
      const needed = this.#nodes.filter(
        (node) =>
          node.state === "fenced" &&
          (active.length < width || crowdingOf([...active, node], width) < least),
      );
      pool = needed.length === 0 ? active : [...active, ...needed];
      this.#pools.set(width, pool);
    }
    return pool;
  }

  /** The nodes that follow the salt's position on the ring, and the leader if it may be needed. */
  #nodesetIn(
    pool: readonly Candidate[],
    { strategy, width }: CopysetTable,
    salt: number,
    leader: NodeId,
  ): readonly Candidate[] {
    const size = Math.max(this.#nodesetSize, width + 1);
    if (pool.length <= size) return pool;
    const windows = this.#windows.get(pool) ?? new Map<string, readonly Candidate[]>();
    const key = `${salt} ${size}`;
    let window = windows.get(key);
    if (window === undefined) {
      const start = ((salt * saltStride) % saltCount) / saltCount;
      const distance = ({ node }: Candidate): number =>
        ((this.#positions.get(node) ?? 0) - start + 1) % 1;
      const nearestFirst = pool.toSorted((a, b) => distance(a) - distance(b));
      window = spreadGroup(nearestFirst, size + 1);
      this.#windows.set(pool, windows.set(key, window));
    }
    if (window.some(({ node }) => node === leader)) return window;
    const own = strategy === "per_record_hybrid" ? pool.filter(({ node }) => node === leader) : [];
    return [...own, ...window.slice(0, size)];
  }

  #generate(
    { strategy, width }: CopysetTable,
    leader: NodeId | typeof none,
    candidates: readonly Candidate[],
  ): CopysetTable {
    const nodes = candidates.map(({ node }) => node).sort((a, b) => a - b);
    const key = `${strategy} ${width} ${nodes.find((node) => node === leader)} ${nodes.join()}`;
    let table = this.#tables.get(key);
    if (table === undefined) {
      table = generateTable({ strategy, width, leader, candidates, variant: 0 });
      this.#tables.set(key, table);
    }
    return table;
  }
}

/** Takes `size` nodes that are spread over machines and racks, earlier ones first. */
function spreadGroup(nodes: readonly Candidate[], size: number): readonly Candidate[] {
  const group = new GroupBuilder(nodes);
  const length = Math.min(size, nodes.length);
  return Array.from({ length }, () => elementAt(nodes, group.addNext()));
}

/** How crowded the best copyset of these nodes is. */
function crowdingOf(nodes: readonly Candidate[], width: number): number {
  const group = spreadGroup(nodes, width);
  return group.reduce((sum, node, i) => sum + crowding(node, group.slice(0, i), (each) => each), 0);
}

/**
 * Puts the nodes on a ring of length 1, so that those of each rack and of each machine are evenly
 * spaced. Any arc then has its share of every rack, and each node is in equally many arcs.
 */
function ringPositions(nodes: readonly Candidate[]): ReadonlyMap<NodeId, number> {
  const space = (ordered: readonly Candidate[], domain: "machine" | "rack") => {
    const groups = [...Map.groupBy(ordered, (node) => node[domain]).values()];
    return groups.flatMap((group, at) =>
      group.map((each, i) => ({ each, position: (i + (at + 0.5) / groups.length) / group.length })),
    );
  };
  const byMachine = space(
    nodes.toSorted((a, b) => a.node - b.node),
    "machine",
  )
    .sort((a, b) => a.position - b.position)
    .map(({ each }) => each);
  return new Map(space(byMachine, "rack").map(({ each, position }) => [each.node, position]));
}
