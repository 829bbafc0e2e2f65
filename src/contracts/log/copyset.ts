// A copyset is the set of nodes that store a batch. It is a pure function of the batch's base
// offset and its epoch's placement: offsets are grouped into blocks of 2^shift, and blocks cycle
// through a table.
//
// Clients in any language must compute the same result, so no runtime-specific hash is involved.
// Test vectors are in test/compat/copyset.

import { i32At } from "../../base/arrays.ts";
import type { NodeId } from "../../base/ids.ts";

/** The index is the value stored in metadata records. */
export const copysetStrategies = [
  "per_partition",
  "per_record_hybrid",
  "per_record_coordinator",
] as const;
export type CopysetStrategy = (typeof copysetStrategies)[number];

export interface CopysetList {
  /** Nodes per copyset: the replication factor. */
  readonly width: number;
  /** The copysets, concatenated: `width` node ids each. */
  readonly members: Int32Array;
}

/** Immutable. */
export interface CopysetTable extends CopysetList {
  /** Unique within one metadata image; 0 until the table is added to one. */
  readonly id: number;
  readonly strategy: CopysetStrategy;
  /** The nodeset that an operator has assigned. Later tables of the partition inherit it. */
  readonly pinned?: readonly NodeId[];
}

/** The inputs of the copyset function. */
export interface CopysetLayout {
  readonly table: CopysetList;
  readonly salt: number;
  /** A block has 2^shift offsets. */
  readonly shift: number;
}

/** Where an epoch's batches are stored, and how many replicas commit one. */
export interface Placement extends CopysetLayout {
  readonly table: CopysetTable;
  /** W: the durable replicas needed to commit a batch, from 1 to `width`. */
  readonly writeQuorum: number;
  /** Only in a sealed epoch whose recovery could not reach W members of a copyset (ADR 62). */
  readonly spares?: Spares;
}

/** Additional replicas of every batch from offset `from` on. They count toward its write quorum. */
export interface Spares {
  readonly nodes: readonly NodeId[];
  readonly from: number;
}

export function copysetCount(table: CopysetList): number {
  return table.members.length / table.width;
}

/** Offsets reach 2^53, and a shift operator would truncate them to 32 bits. */
export function blockOf(shift: number, base: number): number {
  // `**` would be a call into the runtime.
  return Math.floor(base / (shift < 31 ? 1 << shift : 2 ** shift));
}

/** Returns the table index of the copyset for the batch with this base offset. */
export function copysetIndex(placement: CopysetLayout, base: number): number {
  const count = copysetCount(placement.table);
  return count === 1 ? 0 : (blockOf(placement.shift, base) + placement.salt) % count;
}

export function memberAt(table: CopysetList, copyset: number, position: number): NodeId {
  return i32At(table.members, copyset * table.width + position) as NodeId; // proof: tables hold node ids
}

/** Returns the nodes that store the batch with this base offset. */
export function copysetAt(placement: CopysetLayout, base: number): readonly NodeId[] {
  const { table } = placement;
  const copyset = copysetIndex(placement, base);
  return Array.from({ length: table.width }, (_, position) => memberAt(table, copyset, position));
}

/** Returns the copyset of the batch with this base offset, followed by its spares. */
export function replicasAt(placement: Placement, base: number): readonly NodeId[] {
  const { spares } = placement;
  const copyset = copysetAt(placement, base);
  if (spares === undefined || base < spares.from) return copyset;
  return [...new Set([...copyset, ...spares.nodes])];
}

/** Whether `replicasAt` includes the node. */
export function isReplicaAt(placement: Placement, base: number, node: NodeId): boolean {
  if (positionOf(placement.table, copysetIndex(placement, base), node) >= 0) return true;
  const { spares } = placement;
  return spares !== undefined && base >= spares.from && spares.nodes.includes(node);
}

/** Returns the nodeset, followed by the spares. */
export function replicaNodesOf({ table, spares }: Placement): readonly NodeId[] {
  const nodeset = nodesetOf(table);
  return spares === undefined ? nodeset : [...new Set([...nodeset, ...spares.nodes])];
}

/** Whether the node is in any copyset, or is a spare. */
export function hasReplica({ table, spares }: Placement, node: NodeId): boolean {
  return hasMember(table, node) || spares?.nodes.includes(node) === true;
}

/** Whether `node` is the only replica of every batch. */
export function isSoleMember(table: CopysetList, node: NodeId): boolean {
  for (let i = 0; i < table.members.length; i += 1) if (table.members[i] !== node) return false;
  return true;
}

/** The fraction of a partition's batches that each node of its nodeset stores. */
export function storedFraction(table: CopysetList): number {
  return table.width / nodesetOf(table).length;
}

/** Returns the node's position in a copyset, or -1 if it is not a member. */
export function positionOf(table: CopysetList, copyset: number, node: NodeId): number {
  const from = copyset * table.width;
  for (let position = 0; position < table.width; position += 1)
    if (table.members[from + position] === node) return position;
  return -1;
}

/** Whether the node is in any copyset. */
export function hasMember(table: CopysetList, node: NodeId): boolean {
  return table.members.includes(node);
}

/** Returns the smallest number of `nodes` that any one copyset contains. */
export function minCopysetOverlap(table: CopysetList, nodes: readonly number[]): number {
  let fewest = table.width;
  for (let from = 0; from < table.members.length; from += table.width) {
    let count = 0;
    for (let i = from; i < from + table.width; i += 1)
      if (nodes.includes(i32At(table.members, i))) count += 1;
    fewest = Math.min(fewest, count);
  }
  return fewest;
}

const nodesets = new WeakMap<CopysetList, readonly NodeId[]>();

/** Returns the nodeset: the distinct nodes of all copysets, in table order. */
export function nodesetOf(table: CopysetList): readonly NodeId[] {
  let nodeset = nodesets.get(table);
  if (nodeset === undefined) {
    nodeset = [...new Set(table.members)] as NodeId[]; // proof: tables hold node ids
    nodesets.set(table, nodeset);
  }
  return nodeset;
}

/** How many members must report a batch absent to prove that it cannot have W replicas. */
export function negativeQuorum(placement: Placement): number {
  return placement.table.width - placement.writeQuorum + 1;
}

/** Whether both placements give every batch the same replicas and write quorum. */
export function samePlacement(a: Placement, b: Placement): boolean {
  return (
    a.table.id === b.table.id &&
    a.salt === b.salt &&
    a.shift === b.shift &&
    a.writeQuorum === b.writeQuorum &&
    a.spares?.from === b.spares?.from &&
    a.spares?.nodes.join() === b.spares?.nodes.join()
  );
}
