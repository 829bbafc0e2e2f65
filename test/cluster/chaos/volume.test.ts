// Checks that the simulated power loss really drops unsynced data. Otherwise the other tests would
// prove nothing.

import { afterAll, expect, test } from "bun:test";
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { cloudLimits } from "../../harness/disks/throttled_device.ts";
import { Volume, type LossMode, type FileSystem } from "./volume.ts";

const testMsMax = 60_000;
const volumes: Volume[] = [];

afterAll(() => {
  for (const volume of volumes) volume.dispose();
});

function write(path: string, text: string, sync: boolean): void {
  const file = openSync(path, "a");
  writeSync(file, text);
  if (sync) fsyncSync(file);
  closeSync(file);
}

for (const fileSystem of ["ext4", "xfs"] satisfies FileSystem[]) {
  for (const drop of ["everything", "data-only"] satisfies LossMode[]) {
    test(
      `power failure: synced bytes survive and unsynced bytes are lost (${fileSystem}, ${drop})`,
      async () => {
        const volume = new Volume(fileSystem);
        volumes.push(volume);
        const synced = join(volume.path, "synced");
        const unsynced = join(volume.path, "unsynced");
        write(synced, "first ", true);
        write(synced, "second", false);
        write(unsynced, "third", false);
        volume.cutPower(drop);
        expect(() => write(synced, "too late", false)).toThrow();
        await volume.remount();
        expect(readFileSync(synced, "utf8").slice(0, 6)).toBe("first ");
        expect(readFileSync(synced, "utf8")).not.toContain("second");
        expect(existsSync(unsynced) ? readFileSync(unsynced, "utf8") : "").not.toContain("third");
      },
      testMsMax,
    );
  }
}

test(
  "volume: with limits, counts uncached reads and still loses unsynced bytes",
  async () => {
    const volume = new Volume("ext4", undefined, undefined, cloudLimits);
    volumes.push(volume);
    const path = join(volume.path, "file");
    const size = 4 << 20;
    write(path, "x".repeat(size), true);
    expect(volume.traffic().writtenBytes).toBeGreaterThanOrEqual(size);
    const readBytes = () => {
      const before = volume.traffic().readBytes;
      expect(readFileSync(path).length).toBe(size);
      return volume.traffic().readBytes - before;
    };
    expect(readBytes()).toBeLessThan(size);
    await volume.evict();
    expect(readBytes()).toBeGreaterThanOrEqual(size);
    write(path, "unsynced", false);
    volume.cutPower("everything");
    await volume.remount();
    expect(readBytes()).toBeGreaterThanOrEqual(size);
  },
  testMsMax,
);
