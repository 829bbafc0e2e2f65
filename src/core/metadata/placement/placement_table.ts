// Where copies lie, each way once: partitions name a placement by its number, so that a column of an
// image says it in four bytes. Numbers belong to one image. Records say placements in full, in the
// lists that `PlacingList` writes and `Placements` reads.

import { assert } from "../../../base/assert.ts";
import {
  type CopysetTable,
  copysetStrategies,
  type Placement,
  rowsOf,
} from "../../../base/copyset.ts";
import type { NodeId } from "../../../base/ids.ts";
import { blockShift, placementsKeptMin } from "../../../base/limits.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";

/** The part of a record that says placements. */
export type Placing = Pick<MetadataRecordOf<"moves">, "tables" | "placements">;

/** Offsets reach 2^53: with this shift a partition is one block. */
const wholeShift = 53;

function tableText({ strategy, width, members }: CopysetTable): string {
  return `${strategy} ${width} ${members.join()}`;
}

function placementText(table: number, { salt, shift, writeQuorum }: Placement): string {
  return `${table} ${salt} ${shift} ${writeQuorum}`;
}

/**
 * One spelling for all placements that keep every batch on the same nodes. A partition that was one
 * block while nodes were away has blocks again when there are more rows.
 */
export function placementOf(
  table: CopysetTable,
  salt: number,
  shift: number,
  writeQuorum: number,
): Placement {
  assert(writeQuorum >= 1 && writeQuorum <= table.width, "a row can commit");
  const rows = rowsOf(table);
  const parted = shift === wholeShift ? blockShift : shift;
  return { table, salt: salt % rows, shift: rows === 1 ? wholeShift : parted, writeQuorum };
}

export class Placements {
  readonly #tables = new Map<string, CopysetTable>();
  readonly #numbers = new Map<string, number>();
  /** A hole: nobody named it any more, and its number is free. */
  readonly #placements: (Placement | undefined)[] = [];
  readonly #free: number[] = [];
  #tableCount = 0;
  /** So many are known when it is time to look for those that nobody names. */
  #dueAt = placementsKeptMin;

  get count(): number {
    return this.#numbers.size;
  }
  get isDue(): boolean {
    return this.count >= this.#dueAt;
  }

  /** Forgets all others. */
  keep(used: ReadonlySet<number>): void {
    const tables = new Set<CopysetTable>();
    for (const [text, number] of this.#numbers) {
      if (used.has(number)) {
        tables.add(this.at(number).table);
        continue;
      }
      this.#numbers.delete(text);
      this.#placements[number] = undefined;
      this.#free.push(number);
    }
    for (const [text, table] of this.#tables) if (!tables.has(table)) this.#tables.delete(text);
    this.#dueAt = Math.max(placementsKeptMin, this.count * 2);
  }

  at(number: number): Placement {
    const placement = this.#placements[number];
    assert(placement !== undefined, "a placement has a number");
    return placement;
  }

  nodes(): readonly NodeId[] {
    const nodes = new Set<number>();
    for (const { members } of this.#tables.values()) for (const node of members) nodes.add(node);
    return [...nodes].sort((a, b) => a - b) as NodeId[]; // proof: tables hold node ids only
  }

  /** Numbers of the placements that keep copies on a node. */
  on(node: NodeId): ReadonlySet<number> {
    const numbers = new Set<number>();
    for (const number of this.#numbers.values())
      if (this.at(number).table.members.includes(node)) numbers.add(number);
    return numbers;
  }

  /** Number of a placement; a new one where no equal one is known. */
  numberOf(placement: Placement): number {
    const table = this.#tableOf(placement.table);
    const text = placementText(table.id, placement);
    let number = this.#numbers.get(text);
    if (number === undefined) {
      number = this.#free.pop() ?? this.#placements.length;
      this.#numbers.set(text, number);
      this.#placements[number] = { ...placement, table };
    }
    return number;
  }

  #tableOf(table: CopysetTable): CopysetTable {
    const text = tableText(table);
    let known = this.#tables.get(text);
    if (known === undefined) {
      this.#tableCount += 1;
      known = { ...table, id: this.#tableCount };
      this.#tables.set(text, known);
    }
    return known;
  }

  /** Numbers of the placements that a record says, in its order. */
  numbersOf(placing: Placing): readonly number[] {
    const tables = placing.tables.map(({ strategy, width, members }): CopysetTable => {
      const named = copysetStrategies[strategy];
      assert(named !== undefined, "a record names a strategy that this version knows");
      return { id: 0, strategy: named, width, members: Int32Array.from(members) };
    });
    return placing.placements.map(({ table: at, salt, shift, writeQuorum }) => {
      const table = tables[at];
      assert(table !== undefined, "a placement uses a table of its record");
      return this.numberOf({ table, salt, shift, writeQuorum });
    });
  }
}

type Writable<T> = { -readonly [K in keyof T]: T[K] extends readonly (infer E)[] ? E[] : T[K] };

/** Gathers the placements of one record, each once. */
export class PlacingList {
  readonly placing: Writable<Placing> = { tables: [], placements: [] };
  /** By object, so that those of an image are compared once, and by what they say. */
  readonly #tables = new Map<CopysetTable | string, number>();
  readonly #numbers = new Map<Placement | string, number>();

  /** Index of the placement in the lists of the record. */
  add(placement: Placement): number {
    const known = this.#numbers.get(placement);
    if (known !== undefined) return known;
    const { salt, shift, writeQuorum } = placement;
    const table = this.#addTable(placement.table);
    const text = placementText(table, placement);
    const index =
      this.#numbers.get(text) ??
      this.placing.placements.push({ table, salt, shift, writeQuorum }) - 1;
    this.#numbers.set(text, index).set(placement, index);
    return index;
  }

  #addTable(table: CopysetTable): number {
    const known = this.#tables.get(table);
    if (known !== undefined) return known;
    const text = tableText(table);
    const { strategy, width } = table;
    const members = [...table.members] as NodeId[]; // proof: generators write node ids only
    const index =
      this.#tables.get(text) ??
      this.placing.tables.push({ strategy: copysetStrategies.indexOf(strategy), width, members }) -
        1;
    this.#tables.set(text, index).set(table, index);
    return index;
  }
}
