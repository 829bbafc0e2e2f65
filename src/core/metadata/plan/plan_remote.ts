// Plans changes to remote logs. The proposer sees the result only in the metadata.

import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import type { Command } from "../../../contracts/host/commands.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import type { BucketClaim } from "../../../contracts/log/bucket_claim.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import { isManifest } from "../../../contracts/log/remote_log.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Topic } from "../image/topics.ts";
import type { Plan } from "./plan_result.ts";

type CommitUpload = Extract<Command, { kind: "commit-upload" }>;

/** Nodes with different buckets may propose at the same time. The first one wins. */
export function planBucket(image: ClusterImage, marker: string): Plan {
  const records: MetadataRecord[] = image.bucketMarker === "" ? [{ kind: "bucket", marker }] : [];
  return { records, outcome: { kind: "choose-bucket" } };
}

export function planClaim(image: ClusterImage, claim: BucketClaim): Plan {
  const current = image.bucketClaim;
  const starts = current.starts.concat(claim.starts.filter((id) => !current.starts.includes(id)));
  const records: MetadataRecord[] = [];
  if (claim.generation === current.generation + 1) records.push({ kind: "bucket-claim", claim });
  else if (claim.generation === current.generation && starts.length > current.starts.length)
    records.push({ kind: "bucket-claim", claim: { ...current, starts } });
  return { records, outcome: { kind: "claim-bucket" } };
}

export function planUpload(image: ClusterImage, command: CommitUpload): Plan {
  const { kind, topic: topicId, partition, change } = command;
  const slot = image.topicById(topicId)?.slotOf(partition);
  if (slot === undefined || !canCommit(image, slot, command))
    return { records: [], outcome: { kind } };
  return { records: [{ kind: "remote-log", topicId, partition, change }], outcome: { kind } };
}

function canCommit(image: ClusterImage, slot: Slot, { parent, change }: CommitUpload): boolean {
  // In both cases the objects may already have been deleted as garbage.
  if (change.version.epoch < image.leaderSinceOf(slot)) return false;
  if (compareIds(parent, image.remoteLogOf(slot).version) !== 0) return false;
  const isTruncation = change.chunks.length === 0 && change.from < change.to;
  if (isTruncation && change.from < image.localStartOf(slot)) return false;
  // Disabling tiering removes chunks without a new version, and a fold must not bring them back.
  // The upload of a prefix ends with a chunk, and its manifest lists only new objects.
  const last = change.chunks.at(-1);
  if (last !== undefined && isManifest(last) && change.to > image.remoteEndOf(slot)) return false;
  // Tiering may have been disabled, and even enabled again, during the upload.
  return (
    (change.chunks.length === 0 || image.isTiered(slot)) && change.from <= image.remoteEndOf(slot)
  );
}

/** Deletes a topic's remote data. Its logs then start at the oldest local offset (KIP-950). */
export function deleteRemoteData(image: ClusterImage, topic: Topic): MetadataRecord[] {
  const records: MetadataRecord[] = [];
  for (const slot of topic.partitionSlots()) {
    const topicId = topic.id;
    const partition = image.slotPartition(slot);
    const log = image.remoteLogOf(slot);
    if (log.chunks.length === 0) continue;
    const trim = { partition, offset: offset(image.localStartOf(slot)), intoBatch: 0 };
    const change = { ...log, chunks: [], compactedTo: 0, from: 0, to: image.remoteEndOf(slot) };
    records.push(
      { kind: "trims", topics: [{ topicId, partitions: [trim] }] },
      { kind: "remote-log", topicId, partition, change },
    );
  }
  return records;
}
