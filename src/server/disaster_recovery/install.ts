// Replaces the contents of a data directory with those of its staging subdirectory. The directory is
// often a mount point, so its entries move one by one. A marker file keeps a node from starting on a
// mixture, and every step can be repeated after an interruption:
//
//   1. The old entries move to `before-recovery-*`.
//   2. `recovering` becomes `recovered`. From here on, an entry in the data directory is a new one.
//   3. The new entries move into the data directory.

import fs from "node:fs";
import { join } from "node:path";
import { syncDirectory } from "../../platform/platform.ts";
import { beforeRecoveryPrefix, interruptedRecoveryFile } from "../startup.ts";

export const stagingName = "recovering";
const directoryEntries = ["identity", "boot", "LOCK", "reserve", "log", "chunks", "meta"];

export interface Installed {
  readonly clusterId: string;
  /** Where the old contents of the data directory now are, if it had any. */
  readonly previous: string | null;
}

/** The staging directory must be complete and synced. */
export function install(dataDir: string, clusterId: string): Installed {
  const draft = join(dataDir, stagingName, interruptedRecoveryFile);
  fs.writeFileSync(draft, `${clusterId} ${Date.now()}`, { flush: true });
  fs.renameSync(draft, join(dataDir, interruptedRecoveryFile));
  return finishInstall(dataDir);
}

export function isInstallInterrupted(dataDir: string): boolean {
  return fs.existsSync(join(dataDir, interruptedRecoveryFile));
}

/** Requires `isInstallInterrupted`. */
export function finishInstall(dataDir: string): Installed {
  const marker = join(dataDir, interruptedRecoveryFile);
  const [clusterId = "", startedAt] = fs.readFileSync(marker, "utf8").split(" ");
  const previous = join(dataDir, `${beforeRecoveryPrefix}${startedAt}`);
  const staging = join(dataDir, stagingName);
  const staged = join(dataDir, "recovered");
  syncDirectory(dataDir, true);
  if (fs.existsSync(staging)) {
    moveEntries(dataDir, previous);
    fs.renameSync(staging, staged);
    syncDirectory(dataDir, true);
  }
  moveEntries(staged, dataDir);
  fs.rmSync(staged, { recursive: true, force: true });
  fs.rmSync(marker);
  syncDirectory(dataDir, true);
  return { clusterId, previous: fs.existsSync(previous) ? previous : null };
}

function moveEntries(from: string, to: string): void {
  const names = directoryEntries.filter((name) => fs.existsSync(join(from, name)));
  if (names.length === 0) return;
  fs.mkdirSync(to, { recursive: true, mode: 0o750 });
  for (const name of names) fs.renameSync(join(from, name), join(to, name));
  syncDirectory(to, true);
  syncDirectory(from, true);
}
