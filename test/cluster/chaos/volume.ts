// A loop-mounted file system that can lose power, freeze or fill up. The shutdown ioctl of ext4 and
// XFS discards unwritten data and fails all later I/O, like a power loss.

import { dlopen, ptr } from "bun:ffi";
import {
  closeSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  rmSync,
  statfsSync,
} from "node:fs";
import { rename } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  type DeviceLimits,
  ThrottledDevice,
  type Traffic,
} from "../../harness/disks/throttled_device.ts";
import { output } from "../../harness/process/child.ts";
import { needRoot } from "../../harness/tier.ts";
import { needTool, run } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";

export type FileSystem = "ext4" | "xfs";

/** Which unsynced changes are lost. */
export type LossMode =
  /** All appends, renames and size changes since the last sync. */
  | "everything"
  /** Only file data. The journal is flushed, so names and sizes survive. */
  | "data-only";

/** FS_IOC_SHUTDOWN = _IOR('X', 125, u32), and its flags, the same for both file systems. */
const shutdownRequest = 0x8004587d;
const dropFlags: Readonly<Record<LossMode, number>> = { everything: 2, "data-only": 1 };

/** XFS needs at least 300 MiB, and its log takes half of a small image. */
const imageSize: Readonly<Record<FileSystem, string>> = { ext4: "512M", xfs: "1G" };

const cachedBytesMax = 512e6;
/** In another process, so that it does not delay the clients in this one. */
const evictScript = `
import contextlib, os, sys
for folder, _, names in os.walk(sys.argv[1]):
    for name in names:
        with contextlib.suppress(FileNotFoundError), open(os.path.join(folder, name)) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
`;

const mounted = new Set<Volume>();

process.on("exit", () => {
  for (const volume of mounted) volume.abandon();
});

/** Returns a function that returns what the volumes have read since this call. */
export function countReads(volumes: () => readonly Volume[]) {
  const total = (key: "reads" | "readBytes") =>
    volumes().reduce((sum, volume) => sum + volume.totalReads()[key], 0);
  const reads = total("reads");
  const bytes = total("readBytes");
  return () => ({ reads: total("reads") - reads, read_mb: (total("readBytes") - bytes) / 1e6 });
}

export class Volume {
  readonly fileSystem: FileSystem;
  readonly #folder: string;
  readonly #image: string;
  /** Where the file system is mounted. */
  readonly path: string;
  readonly #limits: DeviceLimits | undefined;
  #device: ThrottledDevice | undefined;
  #isMounted = false;
  #isFrozen = false;
  #evictedAtBytes = 0;
  #earlierReads = { reads: 0, readBytes: 0 };

  /** The image is stored in `parent`. With `limits`, the volume is as slow as a network volume. */
  constructor(
    fileSystem: FileSystem,
    size = imageSize[fileSystem],
    parent = tmpdir(),
    limits?: DeviceLimits,
  ) {
    needRoot("mount loop devices");
    this.fileSystem = fileSystem;
    this.#limits = limits;
    this.#folder = mkdtempSync(join(parent, "pyralog-volume-"));
    this.#image = join(this.#folder, "image");
    this.path = join(this.#folder, "mount");
    mkdirSync(this.path);
    mounted.add(this);
    run(["truncate", "-s", size, this.#image], this.#folder);
    const tool =
      fileSystem === "ext4" ? needTool("mkfs.ext4", "e2fsprogs") : needTool("mkfs.xfs", "xfsprogs");
    // Otherwise ext4 zeroes its inode tables in the background, which uses up the limits.
    const options = limits && fileSystem === "ext4" ? ["-E", "assume_storage_prezeroed=1"] : [];
    run([tool, "-q", ...options, this.#image], this.#folder);
    this.mount();
  }

  mount(): void {
    this.#device = this.#limits && new ThrottledDevice(this.#image, this.#limits);
    const source = this.#device ? ["noatime", this.#device.path] : ["loop", this.#image];
    run(["mount", "-o", ...source, this.path], this.#folder);
    this.#isMounted = true;
    this.#evictedAtBytes = 0;
  }

  /** Fails if any process still has a file open. */
  unmount(): void {
    run(["umount", this.path], this.#folder);
    this.#isMounted = false;
    this.#earlierReads = this.totalReads();
    this.#device?.detach();
    this.#device = undefined;
  }

  /** The totals since the last mount. */
  traffic(): Traffic {
    if (this.#device === undefined) throw new Error("only a mounted volume with limits counts I/O");
    return this.#device.traffic();
  }

  /** See `ThrottledDevice.setFailing`. */
  setFailing(isFailing: boolean): void {
    if (this.#device === undefined) throw new Error("only a mounted volume with limits can fail");
    this.#device.setFailing(isFailing);
  }

  /** Over all mounts. Zero without limits. */
  totalReads(): Pick<Traffic, "reads" | "readBytes"> {
    const { reads = 0, readBytes = 0 } = this.#device?.traffic() ?? {};
    const earlier = this.#earlierReads;
    return { reads: earlier.reads + reads, readBytes: earlier.readBytes + readBytes };
  }

  /** Removes the volume's files from the page cache. */
  async evict(): Promise<void> {
    await output(["sync", "--file-system", this.path]);
    await this.#dropCleanPages();
  }

  /** Call this often to keep the page cache far smaller than the data. It syncs nothing. */
  async limitCache(): Promise<void> {
    if (this.transferredBytes - this.#evictedAtBytes > cachedBytesMax) await this.#dropCleanPages();
  }

  get transferredBytes(): number {
    const { readBytes = 0, writtenBytes = 0 } = this.#device?.traffic() ?? {};
    return readBytes + writtenBytes;
  }

  async #dropCleanPages(): Promise<void> {
    this.#evictedAtBytes = this.transferredBytes;
    await output([needTool("python3", "python3"), "-c", evictScript, this.path]);
  }

  /**
   * Simulates a reboot. A mount namespace created while the volume was mounted holds its own mount,
   * and the file system stays shut down until the last mount is gone.
   */
  async remount(): Promise<void> {
    this.unmount();
    await until("no mount namespace of another process holds the volume", () => {
      return Bun.spawnSync(["losetup", "-j", this.#image]).stdout.byteLength === 0;
    });
    this.mount();
  }

  /** Copies the image as it is at one moment, and returns the path of the copy. */
  async snapshot(): Promise<string> {
    const copy = `${this.#image}.snapshot`;
    this.freeze();
    await output(["cp", "--sparse=always", this.#image, copy]).finally(() => this.thaw());
    // A later writeback would block this process, in which the clients run.
    await output(["sync", copy]);
    return copy;
  }

  /** Replaces the contents with a snapshot of any volume, which this uses up. */
  async restore(snapshot: string): Promise<void> {
    this.unmount();
    // Freeing a large image takes long, and the clients run in this process.
    await rename(snapshot, this.#image);
    this.mount();
  }

  /**
   * Data synced before this call survives. A concurrent sync may report success and still lose its
   * data, which a real power loss cannot cause, so callers must not trust it. With 64 KiB synced
   * writes on Linux 6.18, that happened in 28 of 400 runs on ext4 and 2 of 100 on XFS.
   */
  cutPower(drop: LossMode): void {
    const library = dlopen("libc.so.6", {
      ioctl: { args: ["i32", "u64", "ptr"], returns: "i32" },
    });
    const descriptor = openSync(this.path, "r");
    const flag = new Uint32Array([dropFlags[drop]]);
    const result = library.symbols.ioctl(descriptor, shutdownRequest, ptr(flag));
    closeSync(descriptor);
    library.close();
    if (result !== 0) throw new Error(`${this.fileSystem} failed to shut down (needs root)`);
  }

  /** Blocks every write until `thaw`, like a network volume that is cut off. */
  freeze(): void {
    run([needTool("fsfreeze", "util-linux"), "--freeze", this.path], this.#folder);
    this.#isFrozen = true;
  }

  thaw(): void {
    if (this.#isFrozen) run(["fsfreeze", "--unfreeze", this.path], this.#folder);
    this.#isFrozen = false;
  }

  /** Allocates every free block, including reserved ones, to a ballast file. */
  fill(): void {
    const library = dlopen("libc.so.6", {
      fallocate: { args: ["i32", "i32", "i64", "i64"], returns: "i32" },
    });
    const ballast = openSync(this.#ballast, "a");
    let size = fstatSync(ballast).size;
    for (let step = 64 * 2 ** 20; step >= 1024; step /= 2) {
      while (library.symbols.fallocate(ballast, 0, size, step) === 0) size += step;
    }
    closeSync(ballast);
    library.close();
  }

  free(): void {
    rmSync(this.#ballast);
  }

  get #ballast(): string {
    return join(this.path, "ballast");
  }

  /** Returns the used fraction of the volume, from 0 to 1. */
  usedFraction(): number {
    const { blocks, bfree } = statfsSync(this.path);
    return 1 - bfree / blocks;
  }

  dispose(): void {
    // Unmounting after a failed mount would hide the original error.
    if (this.#isMounted) this.unmount();
    mounted.delete(this);
    rmSync(this.#folder, { recursive: true });
  }

  /** Best-effort cleanup at process exit. */
  abandon(): void {
    mounted.delete(this);
    this.thaw();
    this.#device?.detach();
    Bun.spawnSync(["umount", "-l", this.path], { stderr: "ignore" });
    // rmdir fails if the volume is still mounted, so it cannot delete its contents.
    Bun.spawnSync(["rmdir", this.path], { stderr: "ignore" });
    Bun.spawnSync(["rm", "-f", this.#image, `${this.#image}.snapshot`], { stderr: "ignore" });
    Bun.spawnSync(["rmdir", this.#folder], { stderr: "ignore" });
  }
}
