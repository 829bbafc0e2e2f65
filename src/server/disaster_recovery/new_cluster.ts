// Creates the data directory of a new single-node cluster from the metadata of a lost one.
// It is built in a subdirectory, so an interruption leaves the old contents as they were.

import { rmSync } from "node:fs";
import { join } from "node:path";
import { memberId, nodeId, noTopicId, partitionIndex, type Slot } from "../../base/ids.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import {
  initialMetadata,
  newClusterImage,
  type RecoveredLog,
} from "../../core/disaster_recovery/disaster_recovery.ts";
import type { Config } from "../config/config.ts";
import { ExitCode, FatalError } from "../process/exit.ts";
import { install, type Installed, stagingName } from "./install.ts";
import { OfflineDirectory } from "./offline_directory.ts";

/** `fill` writes the partitions' data and describes every partition of `old`. */
export async function createCluster(
  config: Config,
  old: ClusterImage,
  pausesDelays: boolean,
  fill: (target: OfflineDirectory) => Promise<ReadonlyMap<Slot, RecoveredLog>>,
): Promise<Installed> {
  const { data_dir: dataDir, node_id } = config.server;
  const staging = join(dataDir, stagingName);
  rmSync(staging, { recursive: true, force: true });
  const target = new OfflineDirectory(config, staging, "write");
  const { clusterId, diskId } = target.opened;
  try {
    const identity = { clusterId, node: nodeId(node_id), memberId: memberId(diskId) };
    const image = newClusterImage(old, await fill(target), identity, { pausesDelays });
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
  return install(dataDir, clusterId);
}
