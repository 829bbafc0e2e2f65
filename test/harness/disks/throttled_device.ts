// A block device with the limits and the latency of a network volume, which stores its blocks in an
// image file and counts its traffic. `Volume` in test/cluster/chaos/volume.ts puts a file system on it.

import {
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { cacheDir, installPackages, needTool, root, run } from "../tools/tools.ts";

/** Reads and writes share both limits. */
export interface DeviceLimits {
  readonly iops: number;
  readonly bytesPerSecond: number;
}

/** The baseline of AWS gp3. */
export const cloudLimits: DeviceLimits = { iops: 3000, bytesPerSecond: 125 * 2 ** 20 };

/** An operation is up to 256 KiB, and adjacent requests count as one. */
export type Traffic = Readonly<
  Record<"reads" | "readBytes" | "writes" | "writtenBytes" | "cpuSeconds", number>
>;

/** Returns the path of the program. The first call may install packages. */
export function compileThrottledDevice(): string {
  const source = join(import.meta.dir, "throttled_device.c");
  const program = join(cacheDir, `throttled-device-${Bun.hash(readFileSync(source))}`);
  if (existsSync(program)) return program;
  if (!existsSync("/usr/include/fuse3/fuse.h")) installPackages("libfuse", "libfuse3-dev");
  mkdirSync(cacheDir, { recursive: true });
  const partial = `${program}.${process.pid}`;
  run([needTool("gcc", "gcc libc6-dev"), "-O2", "-o", partial, source, "-lfuse3", "-lm"], root);
  renameSync(partial, program);
  return program;
}

/** See `setFailing`. throttled_device.c has the same text. */
export const failingText = "<fail this write>";

const attached = new Set<ThrottledDevice>();

export class ThrottledDevice {
  /** The loop device, such as /dev/loop3. */
  readonly path: string;
  readonly #folder: string;
  readonly #failingPath: string;

  /** Requires root. */
  constructor(image: string, { iops, bytesPerSecond }: DeviceLimits) {
    const program = compileThrottledDevice();
    this.#folder = `${image}.fuse`;
    this.#failingPath = `${image}.failing`;
    mkdirSync(this.#folder);
    run([program, image, this.#folder, `${iops}`, `${bytesPerSecond}`], root);
    const disk = join(this.#folder, "disk");
    const loop = Bun.spawnSync(["losetup", "--find", "--show", "--direct-io=on", disk]);
    if (!loop.success) {
      this.#unmount();
      throw new Error(`losetup failed: ${loop.stderr.toString()}`);
    }
    this.path = loop.stdout.toString().trim();
    // Linux's usual readahead of 128 KiB, in sectors.
    run(["blockdev", "--setra", "256", this.path], root);
    attached.add(this);
  }

  /** Of all attached devices. Their processes are not descendants of this one. */
  static cpuSeconds(): number {
    return attached.values().reduce((sum, device) => sum + device.traffic().cpuSeconds, 0);
  }

  traffic(): Traffic {
    return JSON.parse(readFileSync(join(this.#folder, "traffic"), "utf8")) as Traffic;
  }

  /** Fails the writes that contain `failingText`. The file system's own journal keeps working. */
  setFailing(isFailing: boolean): void {
    if (isFailing) writeFileSync(this.#failingPath, "");
    else rmSync(this.#failingPath, { force: true });
  }

  /** The device and its process go away once no file system is mounted on it. */
  detach(): void {
    attached.delete(this);
    this.setFailing(false);
    run(["losetup", "--detach", this.path], root);
    this.#unmount();
  }

  #unmount(): void {
    run(["umount", "--lazy", this.#folder], root);
    rmdirSync(this.#folder);
  }
}
