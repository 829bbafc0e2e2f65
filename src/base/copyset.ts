// Where the copies of a batch lie: a pure function of its base offset and of the placement that its
// epoch was opened with. Servers, proxies and smart clients in every language compute the same; the
// vectors are in test/data/copyset/rows.json.
//
// Unit of placement = a block of 2^shift offsets; a batch belongs to the block of its base offset.
// Never a hash of a runtime's own: it would differ between languages and versions.

import { i32At } from "./arrays.ts";
import type { NodeId } from "./ids.ts";

/** In the order of their numbers in records. */
export const copysetStrategies = [
  "per_partition",
  "per_record_hybrid",
  "per_record_coordinator",
] as const;
export type CopysetStrategy = (typeof copysetStrategies)[number];

export interface Rows {
  /** Members of every row: the replication factor. Rows are never shorter. */
  readonly width: number;
  /** Row after row, `width` node ids each. */
  readonly members: Int32Array;
}

/** It never changes: other rows are another table. */
export interface CopysetTable extends Rows {
  /** Number within one image of the metadata; 0 = it is in none yet. */
  readonly id: number;
  readonly strategy: CopysetStrategy;
}

/** All that it takes to compute a row. */
export interface PlacedRows {
  readonly table: Rows;
  readonly salt: number;
  /** A block has 2^shift offsets. */
  readonly shift: number;
}

/** What an epoch is opened with; fixed while the cluster remembers the epoch. */
export interface Placement extends PlacedRows {
  readonly table: CopysetTable;
  /** Durable copies that commit a batch, 1 .. width. */
  readonly writeQuorum: number;
}

export function rowsOf(table: Rows): number {
  return table.members.length / table.width;
}

/** Offsets reach 2^53: a shift operator would cut them to 32 bits. */
export function blockOf(shift: number, base: number): number {
  return Math.floor(base / 2 ** shift);
}

/** The row that keeps the batch with this base offset. */
export function rowOf(placement: PlacedRows, base: number): number {
  return (blockOf(placement.shift, base) + placement.salt) % rowsOf(placement.table);
}

export function memberAt(table: Rows, row: number, position: number): NodeId {
  return i32At(table.members, row * table.width + position) as NodeId; // proof: tables hold node ids
}

/** Returns the nodes that store the batch with this base offset. */
export function copysetAt(placement: PlacedRows, base: number): readonly NodeId[] {
  const { table } = placement;
  const row = rowOf(placement, base);
  return Array.from({ length: table.width }, (_, position) => memberAt(table, row, position));
}

/** Whether `node` is the only replica of every batch. */
export function isSoleMember(table: Rows, node: NodeId): boolean {
  for (let i = 0; i < table.members.length; i += 1) if (table.members[i] !== node) return false;
  return true;
}

/** The fraction of a partition's batches that each node of its nodeset stores. */
export function shareOf(table: Rows): number {
  return table.width / nodesetOf(table).length;
}

/** Position of a node in a row; -1 = it is no member. */
export function positionOf(table: Rows, row: number, node: NodeId): number {
  const from = row * table.width;
  for (let position = 0; position < table.width; position += 1)
    if (table.members[from + position] === node) return position;
  return -1;
}

/** True when the node is in a row. */
export function hasMember(table: Rows, node: NodeId): boolean {
  return table.members.includes(node);
}

/** How many of these nodes are in the row that has fewest of them. */
export function fewestOf(table: Rows, nodes: readonly number[]): number {
  let fewest = table.width;
  for (let from = 0; from < table.members.length; from += table.width) {
    let count = 0;
    for (let i = from; i < from + table.width; i += 1)
      if (nodes.includes(i32At(table.members, i))) count += 1;
    fewest = Math.min(fewest, count);
  }
  return fewest;
}

const nodesets = new WeakMap<Rows, readonly NodeId[]>();

/** Every node of the table, once, in the order of the rows. */
export function nodesetOf(table: Rows): readonly NodeId[] {
  let nodeset = nodesets.get(table);
  if (nodeset === undefined) {
    nodeset = [...new Set(table.members)] as NodeId[]; // proof: tables hold node ids
    nodesets.set(table, nodeset);
  }
  return nodeset;
}

/** Absent answers of a row that prove a hole: so many members can never be outvoted by W others. */
export function negativeQuorum(placement: Placement): number {
  return placement.table.width - placement.writeQuorum + 1;
}

/** True when both place every batch alike. */
export function samePlacement(a: Placement, b: Placement): boolean {
  return (
    a.table.id === b.table.id &&
    a.salt === b.salt &&
    a.shift === b.shift &&
    a.writeQuorum === b.writeQuorum
  );
}
