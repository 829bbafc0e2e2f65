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
