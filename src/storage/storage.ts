// The TypeScript interface to the Zig storage engine: a data directory and its two stores.
// Opening and closing block on the disk. store.ts has the operations on a store.

import { creditRequiredMax, streamsMax } from "../limits/limits.ts";
import { layouts, Status } from "./abi.gen.ts";
import { type Library, library } from "./library.ts";
import { idOfBytes } from "./topic_id_bytes.ts";
import { readSlotsMax, readSlotBytes, u32, safeInteger, statusName, Store } from "./store.ts";

export {
  convertJson,
  JsonConversion,
  nativeCompress,
  nativeCrc32c,
  nativeDecompress,
  scanJson,
  writeRecordTable,
  summarizeBatch,
  summarizeRecords,
} from "./codec.ts";
export { library, libraryPath } from "./library.ts";
export { resolveLibrary } from "./load.ts";
export { libcNames } from "./load.ts";
export { Status } from "./abi.gen.ts";
export {
  deliveryOf,
  receiveFrom,
  sendTo,
  setUserTimeout,
  type SocketStatistics,
  statisticsOf,
} from "./sockets.ts";
export {
  type Completion,
  CompletionKind,
  corruptIndexFile,
  type ReadResult,
  Store,
  type StreamEntry,
} from "./store.ts";

/** In the order of `IoMode` in zig/abi/abi_types.zig. `mixed` is for fault tests. */
export const ioModes = ["buffered", "direct", "auto", "mixed"] as const;
export type IoMode = (typeof ioModes)[number];

export interface DirectoryOptions {
  readonly segmentBytes: number;
  /** Free segment files that may be kept for reuse. */
  readonly spareSegmentsMax: number;
  readonly ringBytes: number;
  /** Bounds the in-memory index of the newest segments, which roll early to stay within it. */
  readonly activeIndexBytes?: number;
  readonly indexInterval: number;
  readonly enableMmap: boolean;
  readonly io: IoMode;
  readonly flushIntervalMs: number;
  readonly retentionCheckMs: number;
  /** 0 disables scrubbing. */
  readonly scrubBytesPerSecond: number;
  readonly scrubIntervalMs: number;
  /** 0 disables segment merges. */
  readonly mergeBytesPerSecond: number;
  /** Deleted batches leave the files at multiples of this time. Without it, they may stay. */
  readonly erasureIntervalMs?: number;
  /** Threads for reads from disk. */
  readonly readerThreads?: number;
  /** At most `readSlotsMax`, which is the default. */
  readonly readSlots?: number;
  /** The directory has symbolic links to files that must not change. Nothing may be appended. */
  readonly isOverlay?: boolean;
  /** `storage.full_fsync`. Default: true. */
  readonly fullFsync?: boolean;
}

export type BootKind = "first" | "clean" | "process-crash" | "power-cut" | "failed-sync";
const bootKinds: readonly BootKind[] = [
  "first",
  "clean",
  "process-crash",
  "power-cut",
  "failed-sync",
];

export interface Opened {
  readonly bootKind: BootKind;
  readonly bootCount: number;
  /** The `bootCount` of the last boot in which a write or sync failed, or 0. */
  readonly failedBoot: number;
  readonly logTail: number;
  readonly corruptRanges: number;
  readonly tornBytes: number;
  /** The requested mode, or `buffered` if the file system does not support that. */
  readonly io: IoMode;
  readonly diskId: string;
  readonly clusterId: string;
}

export interface OpenFailure {
  readonly status: keyof typeof Status;
  readonly lockPid: number;
  /** The directory's format version if that caused the failure, otherwise 0. */
  readonly rejectedVersion: number;
  readonly reason: string;
  /** The last read that failed, if any. `file` is relative to the directory, and `position` in bytes. */
  readonly failedRead: { readonly file: string; readonly position: number } | null;
}

/** Metadata is small: 16 MiB segments, and a ring that holds several of its largest batches. */
const metaSegmentBytes = 16 * 1024 * 1024;
/** A new segment file holds `creditRequiredMax` besides its header and 1 MiB for state frames. */
const initialFileBytes = creditRequiredMax + 2 * 1024 * 1024;
const metaRingBytes = 16 * 1024 * 1024;
const prezeroMibPerSecond = 256;
const failedPathBytes = 32;
const flagMmap = 1;
const flagOverlay = 4;
const flagNoFullFsync = 8;
/** One data directory: lock, identity, boot record and the stores `log` and `meta`. */
export class Directory {
  readonly log: Store;
  readonly meta: Store;
  readonly opened: Opened;
  readonly #library: Library;
  readonly #handle: number;

  /** Blocks while both stores recover; its cost does not depend on the size of the log. */
  static open(
    libraryPath: string,
    path: string,
    options: DirectoryOptions,
  ): Directory | OpenFailure {
    const lib = library(libraryPath);
    const input = optionsStruct(options);
    const out = new Uint8Array(new ArrayBuffer(layouts.OpenResult.size));
    const name = Buffer.from(path, "utf8");
    const status = lib.pyralog_dir_open(name, name, input, out);
    const view = new DataView(out.buffer);
    if (status !== Status.ok) return openFailure(status, view);
    return new Directory(lib, view, options.readSlots);
  }

  private constructor(lib: Library, view: DataView, readSlots?: number) {
    const at = layouts.OpenResult;
    this.#library = lib;
    this.#handle = view.getUint32(at.dir, true);
    this.log = new Store(lib, view.getUint32(at.log, true), readSlots);
    this.meta = new Store(lib, view.getUint32(at.meta, true));
    this.opened = {
      bootKind: bootKinds[view.getUint32(at.boot_kind, true)] ?? "power-cut",
      bootCount: view.getFloat64(at.boot_count, true),
      failedBoot: view.getFloat64(at.failed_boot, true),
      logTail: view.getFloat64(at.log_tail, true),
      corruptRanges: view.getUint32(at.corrupt_ranges, true),
      tornBytes: view.getUint32(at.torn_bytes, true),
      io: ioModes[view.getUint32(at.io_mode, true)] ?? "buffered",
      diskId: idOfBytes(view, at.disk_id),
      clusterId: idOfBytes(view, at.cluster_id),
    };
  }

  /**
   * Drains and joins the engine threads. `clean` records a clean shutdown, which speeds up
   * crash recovery. Returns false if a write or sync has failed.
   */
  close(clean: boolean): boolean {
    this.log.detach();
    return this.#library.pyralog_dir_close(this.#handle, clean ? 1 : 0) === Status.ok;
  }
}

function optionsStruct(options: DirectoryOptions): Uint8Array {
  const at = layouts.OpenOptions;
  const bytes = new Uint8Array(new ArrayBuffer(at.size));
  const view = new DataView(bytes.buffer);
  view.setFloat64(at.log_segment_bytes, safeInteger(options.segmentBytes), true);
  view.setFloat64(at.meta_segment_bytes, metaSegmentBytes, true);
  view.setFloat64(at.log_ring_bytes, safeInteger(options.ringBytes), true);
  view.setFloat64(at.meta_ring_bytes, metaRingBytes, true);
  view.setFloat64(at.log_index_bytes, safeInteger(options.activeIndexBytes ?? 0), true);
  view.setUint32(at.initial_file_bytes, initialFileBytes, true);
  view.setUint32(at.spare_segments_max, u32(options.spareSegmentsMax), true);
  view.setUint32(at.streams_max, streamsMax, true);
  view.setUint32(at.index_interval, u32(options.indexInterval), true);
  view.setUint32(at.readers, u32(options.readerThreads ?? 2), true);
  view.setUint32(at.read_slots, u32(options.readSlots ?? readSlotsMax), true);
  view.setUint32(at.read_slot_bytes, readSlotBytes, true);
  const flags =
    (options.enableMmap ? flagMmap : 0) | (options.fullFsync === false ? flagNoFullFsync : 0);
  view.setUint32(at.flags, flags | (options.isOverlay === true ? flagOverlay : 0), true);
  view.setUint32(at.io_mode, u32(ioModes.indexOf(options.io)), true);
  view.setUint32(at.flush_interval_ms, u32(options.flushIntervalMs), true);
  view.setUint32(at.prezero_mib_per_s, prezeroMibPerSecond, true);
  view.setUint32(at.retention_check_ms, u32(options.retentionCheckMs), true);
  view.setUint32(at.scrub_bytes_per_s, u32(options.scrubBytesPerSecond), true);
  view.setUint32(at.merge_bytes_per_s, u32(options.mergeBytesPerSecond), true);
  view.setUint32(
    at.erasure_interval_s,
    u32(Math.floor((options.erasureIntervalMs ?? 0) / 1000)),
    true,
  );
  view.setFloat64(at.scrub_interval_ms, safeInteger(options.scrubIntervalMs), true);
  return bytes;
}

function openFailure(status: number, view: DataView): OpenFailure {
  const at = layouts.OpenResult;
  const name = statusName(status);
  const reason =
    name === "format"
      ? "has an unsupported format version"
      : name === "corrupt_directory"
        ? "has a corrupt or missing identity file, boot record, checkpoint or segment"
        : `${name}, errno ${view.getInt32(at.error_number, true)}`;
  const pathEnd = Buffer.from(view.buffer, at.failed_path_end, failedPathBytes).toString();
  const file = /\/((?:(?:log|meta)\/)?[^/\0]+)\0*$/.exec(pathEnd)?.[1];
  const position = view.getFloat64(at.failed_position, true);
  return {
    failedRead: file === undefined ? null : { file, position },
    status: name,
    lockPid: view.getUint32(at.lock_pid, true),
    rejectedVersion: view.getUint32(at.rejected_version, true),
    reason,
  };
}
