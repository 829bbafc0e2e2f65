// Makes a new data directory look like one that has been written to for years.

import { closeSync, openSync, readdirSync, readSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";
import { crc32c } from "../../../src/wire/crc32c.ts";

/** `SegmentHeader` in zig/store/format/frame.zig. */
const layout = { copies: [0, 2048], firstPosition: 56, crc: 76, size: 80 };

/**
 * Adds `distance` to every position of the partition log. The node must have been killed in its
 * first boot, after it stored a record and before it deleted a segment.
 */
export function moveLog(dataDir: string, distance: bigint): void {
  const folder = join(dataDir, "log");
  for (const name of readdirSync(folder)) {
    if (!name.endsWith(".seg")) {
      rmSync(join(folder, name));
      continue;
    }
    const file = openSync(join(folder, name), "r+");
    for (const start of layout.copies) {
      const header = Buffer.alloc(layout.size);
      readSync(file, header, 0, layout.size, start);
      // The node was killed before it wrote this header.
      if (header[0] === 0) continue;
      const position = header.readBigUInt64LE(layout.firstPosition);
      header.writeBigUInt64LE(position + distance, layout.firstPosition);
      header.writeUInt32LE(crc32c(header, 0, layout.crc), layout.crc);
      writeSync(file, header, 0, layout.size, start);
    }
    closeSync(file);
  }
}
