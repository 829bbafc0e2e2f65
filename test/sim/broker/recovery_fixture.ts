// Runs the code of `pyralog recover` on a simulated drive.

import { viewOf } from "../../../src/base/arrays.ts";
import { leaderEpoch, memberId, nodeId, offset, type Slot } from "../../../src/base/ids.ts";
import type { Settings } from "../../../src/contracts/host/settings.ts";
import {
  initialMetadata,
  newClusterImage,
  StoredMetadata,
} from "../../../src/core/disaster_recovery/disaster_recovery.ts";
import type { ClusterImage } from "../../../src/core/metadata/metadata.ts";
import { CopyPass } from "../../../src/server/disaster_recovery/copy_pass.ts";
import {
  type SurvivingDirectory,
  Survivors,
} from "../../../src/server/disaster_recovery/survivors.ts";
import { batchBaseOffset, batchEndOffset, batchLeaderEpoch } from "../../../src/wire/batch.ts";
import { ChunkStore } from "../node/chunk_store.ts";
import { LogStore } from "../node/log_store.ts";
import { MetadataStore } from "../node/metadata_store.ts";
import type { Drive } from "../node/node.ts";

export function readImage({ metadata }: Drive, settings: Settings): ClusterImage {
  const stored = new StoredMetadata(settings, metadata.snapshot);
  for (const { batch } of metadata.journal) stored.journal.replay(batch);
  const problem = stored.finish();
  if (problem !== null) throw new Error(`the drive ${problem}`);
  return stored.image;
}

/** Returns the drive of node 1 of a new cluster. `image` is the survivor's metadata. */
export async function recoverDrive(
  survivor: Drive,
  image: ClusterImage,
  missingUploads: ReadonlyMap<Slot, number> | null,
  clusterId: string,
): Promise<Drive> {
  const log = new LogStore();
  const chunks = new ChunkStore();
  const metadata = new MetadataStore();
  const slot = 0 as Slot;
  const append = (topic: string, partition: number, batches: readonly Uint8Array[]) => {
    log.open(slot, `${topic}/${partition}`);
    for (const batch of batches) {
      const view = viewOf(batch);
      const base = offset(batchBaseOffset(view, 0));
      const epoch = batchLeaderEpoch(view, 0);
      const count = batchEndOffset(view, 0) - base;
      log.append(slot, leaderEpoch(Math.max(1, epoch)), base, count, base, false, batch);
    }
    return Promise.resolve();
  };
  const survivors = new Survivors([directoryOf(survivor)]);
  const target = { log: { append }, chunks };
  const { logs } = await new CopyPass(image, survivors, missingUploads, target, () => {}).run();
  const identity = { clusterId, node: nodeId(1), memberId: memberId(clusterId) };
  const initial = initialMetadata(newClusterImage(image, logs, identity), identity.memberId, 0);
  metadata.snapshot = initial.snapshot;
  for (const batch of initial.batches) metadata.append(batchBaseOffset(viewOf(batch), 0), batch);
  metadata.syncAll();
  return { id: clusterId, log: log.copy(), chunks, metadata, bootCount: 0 };
}

function directoryOf({ id, log, chunks }: Drive): SurvivingDirectory {
  const streams = [...log.streams.values()];
  return {
    path: id,
    opened: { diskId: id },
    chunks,
    log: {
      find(topic, partition) {
        const stream = streams.findIndex(({ key }) => key === `${topic}/${partition}`);
        const opened = stream < 0 ? null : log.copy().open(0 as Slot, `${topic}/${partition}`);
        return opened && { ...opened, stream, isDeleted: false };
      },
      async *pages({ stream }, from) {
        for (const { end, bytes } of streams[stream]?.batches ?? [])
          if (end > from) yield await Promise.resolve(bytes.slice());
      },
    },
  };
}
