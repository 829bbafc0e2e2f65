// Log fields for corruption that the storage engine detected: cause, file and position.

import { type Completion, corruptIndexFile, Status } from "../../../storage/storage.ts";

/** A segment file is named by its zero-padded number. */
const slotDigits = 10;

interface CorruptionFields {
  readonly cause: "checksum" | "io-error";
  readonly file: string;
  readonly fileOffset: number;
  /** Byte position in the log that all partitions share. */
  readonly position: number;
  /** The affected offset range, or -1 if it is unknown. */
  readonly firstOffset: number;
  readonly nextOffset: number;
}

/** `store` is the store's folder within the data directory. */
export function corruptionFields(store: "log" | "meta", at: Completion): CorruptionFields {
  const suffix = at.file === corruptIndexFile ? "index" : "seg";
  return {
    cause: at.status === Status.io ? "io-error" : "checksum",
    file: `${store}/${String(at.segment).padStart(slotDigits, "0")}.${suffix}`,
    fileOffset: at.fileOffset,
    position: at.position,
    firstOffset: at.firstOffset,
    nextOffset: at.nextOffset,
  };
}

const rememberedLocationsMax = 4096;
const linesPerFileMax = 20;
const windowMs = 60_000;

/** Logs a location once, and only some per file and minute, because one extent can have thousands. */
export class CorruptionLogFilter {
  readonly #logged = new Set<string>();
  readonly #linesByFile = new Map<number, number>();
  #windowEnd = 0;

  /** `now` is in monotonic ms. A rejected location is admitted if it is reported again later. */
  admit(at: Pick<Completion, "stream" | "segment" | "file" | "position">, now: number): boolean {
    if (now >= this.#windowEnd) {
      this.#windowEnd = now + windowMs;
      this.#linesByFile.clear();
    }
    const location = `${at.stream} ${at.file} ${at.position}`;
    const lines = this.#linesByFile.get(at.segment) ?? 0;
    if (lines === linesPerFileMax || this.#logged.has(location)) return false;
    if (this.#logged.size === rememberedLocationsMax) this.#logged.clear();
    this.#logged.add(location);
    this.#linesByFile.set(at.segment, lines + 1);
    return true;
  }
}
