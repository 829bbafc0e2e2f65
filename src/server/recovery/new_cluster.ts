// Creates the data directory of a new single-node cluster from the metadata of a lost one.
//
// The new directory is built in a subdirectory of `server.data_dir`, which is often a mount point and
// cannot be renamed. Until the final renames, an interruption leaves the old contents as they were.

import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { memberId, nodeId, noTopicId, partitionIndex, type Slot } from "../../base/ids.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import {
  initialMetadata,
  newClusterImage,
  type RecoveredLog,
} from "../../core/recovery/recovery.ts";
import type { Config } from "../config/config.ts";
import { ExitCode, FatalError } from "../lifecycle/exit.ts";
import { interruptedRecoveryFile } from "../startup.ts";
import { isDataDirectory, OfflineDirectory } from "./offline_directory.ts";

const directoryEntries = ["identity", "boot", "LOCK", "reserve", "log", "chunks", "meta"];

/**
 * `fill` writes the partitions' data and describes every partition of `old`. Returns the new cluster
 * ID, and where the previous contents of `server.data_dir` now are, if it had any.
 */
export async function createCluster(
  config: Config,
  old: ClusterImage,
  fill: (target: OfflineDirectory) => Promise<ReadonlyMap<Slot, RecoveredLog>>,
): Promise<{ readonly clusterId: string; readonly previous: string | null }> {
  const { data_dir: dataDir, node_id } = config.server;
  const staging = join(dataDir, "recovering");
  rmSync(staging, { recursive: true, force: true });
  const target = new OfflineDirectory(config, staging);
  const { clusterId, diskId } = target.opened;
  try {
    const identity = { clusterId, node: nodeId(node_id), memberId: memberId(diskId) };
    const image = newClusterImage(old, await fill(target), identity);
    const { index, snapshot, batches } = initialMetadata(image, identity.memberId, Date.now());
    await target.meta.writeSnapshot(index, snapshot);
    await target.meta.append(noTopicId, partitionIndex(0), batches);
  } catch (error) {
    target.close();
    rmSync(staging, { recursive: true, force: true });
    throw error;
  }
  if (!target.close())
    throw new FatalError(
      ExitCode.diskFailed,
      `${staging} could not be synced. Check the disk and run the command again.`,
    );
  const previous = isDataDirectory(dataDir) ? join(dataDir, `before-recovery-${Date.now()}`) : null;
  install(dataDir, staging, previous);
  return { clusterId, previous };
}

function install(dataDir: string, staging: string, previous: string | null): void {
  const marker = join(dataDir, interruptedRecoveryFile);
  const steps = `For each entry that is still in ${staging}:
1. If ${dataDir} has an entry of that name, move it to ${previous ?? "another directory"}.
2. Move the entry to ${dataDir}.
Then delete this file and start the node.
`;
  writeFileSync(marker, steps, { flush: true });
  syncDirectory(dataDir);
  if (previous !== null) moveEntries(dataDir, previous);
  moveEntries(staging, dataDir);
  rmSync(staging, { recursive: true });
  rmSync(marker);
  syncDirectory(dataDir);
}

function moveEntries(from: string, to: string): void {
  mkdirSync(to, { recursive: true, mode: 0o750 });
  for (const name of directoryEntries)
    if (existsSync(join(from, name))) renameSync(join(from, name), join(to, name));
  syncDirectory(to);
  syncDirectory(from);
}

function syncDirectory(path: string): void {
  const directory = openSync(path, "r");
  fsyncSync(directory);
  closeSync(directory);
}
