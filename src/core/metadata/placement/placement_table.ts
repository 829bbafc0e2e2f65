// Interns placements, so that a partition can reference one with a 4-byte number. The numbers are
// local to one image. Metadata records therefore contain full placements, in lists that
// `PlacementListBuilder` writes and `Placements` reads.

import { assert } from "../../../base/assert.ts";
import {
  type CopysetTable,
  copysetStrategies,
  type Placement,
  copysetCount,
  hasReplica,
  type Spares,
} from "../../../contracts/log/copyset.ts";
import type { NodeId } from "../../../base/ids.ts";
import { blockShift, metadataEntryBytesMax, placementsKeptMin } from "../../../limits/limits.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";

/** The fields of a metadata record that list its placements. */
export type PlacementList = Pick<MetadataRecordOf<"moves">, "tables" | "placements">;

/** Offsets are below 2^53, so this shift makes the whole partition one block. */
const singleBlockShift = 53;

export function tableKey({ strategy, width, members, pinned = [] }: CopysetTable): string {
  return `${strategy} ${width} ${members.join()} ${pinned.join()}`;
}

function placementKey(table: number, { salt, shift, writeQuorum, spares }: Placement): string {
  const key = `${table} ${salt} ${shift} ${writeQuorum}`;
  return spares === undefined ? key : `${key} ${spares.from} ${spares.nodes.join()}`;
}

/** Converts the two fields in which records store spares. */
export function sparesOf(fields: {
  readonly spares: readonly NodeId[];
  readonly sparesFrom: number;
}): { readonly spares?: Spares } {
  const { spares: nodes, sparesFrom: from } = fields;
  return nodes.length === 0 ? {} : { spares: { nodes, from } };
}

/**
 * Returns a canonical placement, so that equivalent placements compare equal. A partition that
 * shrank to one copyset while nodes were offline is striped again once there are more.
 */
export function placementOf(
  table: CopysetTable,
  salt: number,
  shift: number,
  writeQuorum: number,
): Placement {
  assert(writeQuorum >= 1 && writeQuorum <= table.width, "the write quorum fits in a copyset");
  const copysets = copysetCount(table);
  const stripedShift = shift === singleBlockShift ? blockShift : shift;
  return {
    table,
    salt: table.strategy === "per_partition" ? 0 : salt,
    shift: copysets === 1 ? singleBlockShift : stripedShift,
    writeQuorum,
  };
}

/** Drops the nodes that an operator has chosen. The copysets stay until they are regenerated. */
export function withoutPin(placement: Placement): Placement {
  const { strategy, width, members } = placement.table;
  return { ...placement, table: { id: 0, strategy, width, members } };
}

export class Placements {
  readonly #tables = new Map<string, CopysetTable>();
  readonly #numbers = new Map<string, number>();
  /** Indexed by number. A hole is a pruned placement whose number can be reused. */
  readonly #placements: (Placement | undefined)[] = [];
  readonly #free: number[] = [];
  #tableCount = 0;
  #pruneAtCount = placementsKeptMin;

  get count(): number {
    return this.#numbers.size;
  }
  get needsPruning(): boolean {
    return this.count >= this.#pruneAtCount;
  }

  /** Removes every placement that is not in `used`. */
  prune(used: ReadonlySet<number>): void {
    const tables = new Set<CopysetTable>();
    for (const [key, number] of this.#numbers) {
      if (used.has(number)) {
        tables.add(this.at(number).table);
        continue;
      }
      this.#numbers.delete(key);
      this.#placements[number] = undefined;
      this.#free.push(number);
    }
    for (const [key, table] of this.#tables) if (!tables.has(table)) this.#tables.delete(key);
    this.#pruneAtCount = Math.max(placementsKeptMin, this.count * 2);
  }

  at(number: number): Placement {
    const placement = this.#placements[number];
    assert(placement !== undefined, "the placement number is in use");
    return placement;
  }

  nodes(): readonly NodeId[] {
    const nodes = new Set<number>();
    for (const { members } of this.#tables.values()) for (const node of members) nodes.add(node);
    for (const placement of this.#placements)
      for (const node of placement?.spares?.nodes ?? []) nodes.add(node);
    return [...nodes].sort((a, b) => a - b) as NodeId[]; // proof: tables hold node ids only
  }

  /** Returns the numbers of the placements that have replicas on the node. */
  on(node: NodeId): ReadonlySet<number> {
    const numbers = new Set<number>();
    for (const number of this.#numbers.values())
      if (hasReplica(this.at(number), node)) numbers.add(number);
    return numbers;
  }

  /** Interns a placement and returns its number. */
  numberOf(placement: Placement): number {
    const table = this.#tableOf(placement.table);
    const key = placementKey(table.id, placement);
    let number = this.#numbers.get(key);
    if (number === undefined) {
      number = this.#free.pop() ?? this.#placements.length;
      this.#numbers.set(key, number);
      this.#placements[number] = { ...placement, table };
    }
    return number;
  }

  #tableOf(table: CopysetTable): CopysetTable {
    const key = tableKey(table);
    let known = this.#tables.get(key);
    if (known === undefined) {
      this.#tableCount += 1;
      known = { ...table, id: this.#tableCount };
      this.#tables.set(key, known);
    }
    return known;
  }

  /** Interns the placements of a record and returns their numbers in record order. */
  numbersOf(placementList: PlacementList): readonly number[] {
    const tables = placementList.tables.map(
      ({ strategy, width, members, pinned }): CopysetTable => {
        const strategyName = copysetStrategies[strategy];
        assert(strategyName !== undefined, "the strategy is known to this version");
        const table = { id: 0, strategy: strategyName, width, members: Int32Array.from(members) };
        return pinned.length === 0 ? table : { ...table, pinned };
      },
    );
    return placementList.placements.map(({ table: at, salt, shift, writeQuorum, ...rest }) => {
      const table = tables[at];
      assert(table !== undefined, "a placement uses a table of its record");
      return this.numberOf({ table, salt, shift, writeQuorum, ...sparesOf(rest) });
    });
  }
}

type Writable<T> = { -readonly [K in keyof T]: T[K] extends readonly (infer E)[] ? E[] : T[K] };

/**
 * A lower bound on the encoded size of one command's records. The cost of generating placements is
 * proportional to their size, so planning bounds its work by stopping once they cannot fit in an entry.
 */
export class EntrySize {
  #bytes = 0;

  get isTooLarge(): boolean {
    return this.#bytes > metadataEntryBytesMax;
  }

  addTable({ members, pinned }: PlacementList["tables"][number]): void {
    this.#bytes += 4 * (members.length + pinned.length);
  }

  /** Counts the index of a partition and that of its new placement. */
  addPartition(): void {
    this.#bytes += 8;
  }
}

/** Collects the distinct placements of one metadata record. */
export class PlacementListBuilder {
  readonly placementList: Writable<PlacementList> = { tables: [], placements: [] };
  /** Keyed both by value and by identity, so that an interned object is serialized only once. */
  readonly #tables = new Map<CopysetTable | string, number>();
  readonly #numbers = new Map<Placement | string, number>();
  readonly #size: EntrySize;

  constructor(size = new EntrySize()) {
    this.#size = size;
  }

  /** Returns the index of the placement in the record. */
  add(placement: Placement): number {
    const known = this.#numbers.get(placement);
    if (known !== undefined) return known;
    const { salt, shift, writeQuorum } = placement;
    const { nodes: spares = [], from: sparesFrom = 0 } = placement.spares ?? {};
    const table = this.#addTable(placement.table);
    const key = placementKey(table, placement);
    const index =
      this.#numbers.get(key) ??
      this.placementList.placements.push({ table, salt, shift, writeQuorum, spares, sparesFrom }) -
        1;
    this.#numbers.set(key, index).set(placement, index);
    return index;
  }

  #addTable(table: CopysetTable): number {
    const known = this.#tables.get(table);
    if (known !== undefined) return known;
    const key = tableKey(table);
    let index = this.#tables.get(key);
    if (index === undefined) {
      const { strategy, width, pinned = [] } = table;
      const members = Array.from(table.members) as NodeId[]; // proof: generators write node ids only
      const stored = { strategy: copysetStrategies.indexOf(strategy), width, members, pinned };
      index = this.placementList.tables.push(stored) - 1;
      this.#size.addTable(stored);
    }
    this.#tables.set(key, index).set(table, index);
    return index;
  }
}
