// The control thread's store: the Raft journal and the latest snapshot.

import type { LogPosition } from "../../../src/base/ids.ts";
import { Store } from "./store.ts";

interface JournalRecord {
  readonly offset: number;
  readonly batch: Uint8Array;
  isCorrupt: boolean;
}

export class MetadataStore extends Store {
  journal: JournalRecord[] = [];
  snapshot: Uint8Array | null = null;

  append(offset: number, batch: Uint8Array): LogPosition {
    this.journal.push({ offset, batch: new Uint8Array(batch), isCorrupt: false });
    const position = this.stage(batch.byteLength, () => this.journal.pop());
    this.requestSync();
    return position;
  }

  copy(): MetadataStore {
    const copy = new MetadataStore();
    copy.journal = this.journal.map((record) => ({ ...record }));
    copy.snapshot = this.snapshot;
    return copy;
  }

  trim(offset: number): void {
    const before = this.journal;
    this.journal = before.filter((record) => record.offset >= offset);
    this.stage(0, () => {
      this.journal = before;
    });
  }
}
