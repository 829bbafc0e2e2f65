// Reading a data directory takes crash recovery, which deletes files and rebuilds indexes. So the engine
// opens an overlay instead: a temporary directory with a symbolic link to each file. It deletes and
// replaces only the links, and opens their targets read-only (`is_overlay` in zig/os/io.zig).

import fs from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { ExitCode, FatalError } from "../process/exit.ts";

/** Returns the overlay's path. Throws `FatalError` if it cannot be created. */
export function createOverlay(dataDir: string): string {
  let overlay: string | undefined;
  try {
    overlay = createTemporaryDirectory();
    linkFiles(resolve(dataDir), overlay);
    return overlay;
  } catch (error) {
    if (overlay !== undefined) removeOverlay(overlay);
    throw new FatalError(
      ExitCode.readOnly,
      `data directory ${dataDir} cannot be read: ${String(error)}. Check that this user may read it, and that TMPDIR names a writable directory.`,
    );
  }
}

export function removeOverlay(overlay: string): void {
  fs.rmSync(overlay, { recursive: true, force: true });
}

function createTemporaryDirectory(): string {
  try {
    return fs.mkdtempSync(join(tmpdir(), "pyralog-overlay-"));
  } catch {
    // A container with a read-only root file system still has this one.
    return fs.mkdtempSync("/dev/shm/pyralog-overlay-");
  }
}

function linkFiles(dataDir: string, overlay: string): void {
  const link = (name: string): void => fs.symlinkSync(join(dataDir, name), join(overlay, name));
  const names = fs.readdirSync(dataDir);
  // The engine does not use `chunks`.
  for (const name of ["identity", "boot", "LOCK", "chunks"]) if (names.includes(name)) link(name);
  if (!names.includes("LOCK")) fs.writeFileSync(join(overlay, "LOCK"), "");
  for (const store of ["log", "meta"].filter((name) => names.includes(name))) {
    fs.mkdirSync(join(overlay, store));
    for (const name of fs.readdirSync(join(dataDir, store))) link(join(store, name));
  }
}
