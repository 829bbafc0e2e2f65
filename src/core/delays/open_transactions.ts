// The batches of a delay partition whose transactions are open. They take effect at a commit marker.
//
// Compaction keeps the committed record with the highest offset, so the order of the markers must not
// decide which record of an ID counts:
//
// 1. A transaction writes ID x at offset 10.
// 2. Another producer writes or cancels x at offset 11.
// 3. The transaction commits at offset 12. Its record is already replaced.

import { batchHeaderBytes, RecordCursor } from "../../wire/batch.ts";
import { type NewRecord, recordAt } from "../../wire/records.ts";

/** Of a record in `#offsets`, besides its bytes in the batch. */
const recordOverheadBytes = 200;

interface OpenBatch {
  readonly base: number;
  readonly batch: Uint8Array;
  readonly ids: readonly (readonly [id: string, offset: number, hasValue: boolean])[];
}

/** One character for each byte, so that different IDs give different strings. */
export function idText(bytes: Uint8Array, start = 0, end = bytes.length): string {
  let text = "";
  for (const byte of bytes.subarray(start, end)) text += String.fromCharCode(byte);
  return text;
}

export class OpenTransactions {
  memoryBytes = 0;
  /** By producer ID, in offset order. */
  readonly #batches = new Map<number, OpenBatch[]>();
  /** By `idText` and then offset: the records that no committed one has replaced, and whether each has a value. */
  readonly #offsets = new Map<string, Map<number, boolean>>();

  get isEmpty(): boolean {
    return this.#offsets.size === 0;
  }

  /** Takes over `open.batch`. */
  add(producerId: number, open: OpenBatch): void {
    const batches = this.#batches.get(producerId) ?? [];
    this.#batches.set(producerId, batches);
    batches.push(open);
    this.memoryBytes += open.batch.length + open.ids.length * recordOverheadBytes;
    for (const [id, offset, hasValue] of open.ids)
      this.#offsets.set(
        id,
        (this.#offsets.get(id) ?? new Map<number, boolean>()).set(offset, hasValue),
      );
  }

  has(id: string): boolean {
    return this.#offsets.has(id);
  }

  /** Whether the last of them would wait after its commit. */
  hasRecord(id: string): boolean {
    return [...(this.#offsets.get(id)?.values() ?? [])].at(-1) === true;
  }

  /** Infinity if the producer has no open transaction. */
  firstOffsetOf(producerId: number): number {
    return this.#batches.get(producerId)?.[0]?.base ?? Infinity;
  }

  /** The last record of the ID that counts once this producer's transaction commits. */
  lastOf(producerId: number, id: string): NewRecord | undefined {
    const offsets = [...(this.#offsets.get(id)?.keys() ?? [])];
    for (const offset of offsets.reverse()) {
      const open = this.#batches.get(producerId)?.findLast(({ base }) => base <= offset);
      if (open === undefined || offset >= open.base + open.ids.length) continue;
      const records = open.batch.subarray(batchHeaderBytes);
      for (const cursor = new RecordCursor(open.batch, records); cursor.next();)
        if (open.base + cursor.offsetDelta === offset) return recordAt(cursor, records);
    }
    return undefined;
  }

  isCurrent(id: string, offset: number): boolean {
    return this.#offsets.get(id)?.has(offset) === true;
  }

  /** A record of this ID at `offset` has taken effect. */
  supersede(id: string, offset: number): void {
    for (const each of this.#offsets.get(id)?.keys() ?? [])
      if (each < offset) this.#forget(id, each);
  }

  /** Passes each batch of the producer's transaction to `visit`, and then forgets it. */
  end(producerId: number, visit: (open: OpenBatch) => void): void {
    for (const open of this.#batches.get(producerId) ?? []) {
      visit(open);
      for (const [id, offset] of open.ids) this.#forget(id, offset);
      this.memoryBytes -= open.batch.length + open.ids.length * recordOverheadBytes;
    }
    this.#batches.delete(producerId);
  }

  #forget(id: string, offset: number): void {
    const offsets = this.#offsets.get(id);
    if (offsets?.delete(offset) === true && offsets.size === 0) this.#offsets.delete(id);
  }
}
