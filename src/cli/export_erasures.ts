// Leaves erased records out of an export, although the cleaner may not have removed them yet (ADR 421).
//
// An export has one partition after another, and an import by key joins a key's partitions into one. A marker
// from a later partition would then erase the key's newer records from an earlier one. So the export writes
// all markers of a key together, before any record of the key.

import type { Assignment, Client, ConsumedRecord } from "../client/client.ts";
import { hasMarkers, recordsOf } from "../client/internal.ts";
import { keyTextOf } from "../record_codec/record_codec.ts";

type PlacedRecord = readonly [partition: number, record: ConsumedRecord];

export class ExportedErasures {
  /** By `keyTextOf`: the key's last marker in each partition. */
  readonly #markers = new Map<string, Map<number, ConsumedRecord>>();
  readonly #written = new Set<string>();

  /** Reads the exported partitions ahead. It decodes only the batches of markers. */
  static async find(client: Client, assignments: readonly Assignment[]): Promise<ExportedErasures> {
    const erasures = new ExportedErasures();
    const options = { untilEnd: true, isolation: "read_committed" } as const;
    for await (const fetched of client.consumer(assignments, options).fetchedBatches()) {
      if (!hasMarkers(fetched)) continue;
      // A view would keep its whole response in memory.
      for (const marker of recordsOf({ ...fetched, batch: new Uint8Array(fetched.batch) }))
        if (marker.key !== null)
          erasures.#markers
            .getOrInsertComputed(keyTextOf(marker.key), () => new Map())
            .set(fetched.partition, marker);
    }
    return erasures;
  }

  /** Returns what to write in place of the record. */
  replace(partition: number, record: ConsumedRecord): readonly PlacedRecord[] {
    const key = record.key && keyTextOf(record.key);
    const markers = key === null ? undefined : this.#markers.get(key);
    if (key === null || markers === undefined) return [[partition, record]];
    const erasedBelow = markers.get(partition)?.offset ?? -1;
    if (record.offset < erasedBelow) return [];
    const lines: PlacedRecord[] = this.#written.has(key) ? [] : [...markers];
    this.#written.add(key);
    if (record.offset > erasedBelow) lines.push([partition, record]);
    return lines;
  }
}
