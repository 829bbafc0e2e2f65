// Serializes an image as the records that rebuild it. Equal images produce equal snapshots.

import { emptyKeyIndex } from "../../../contracts/log/key_index.ts";
import { nodeStates } from "../../../contracts/host/commands.ts";
import { none, partitionIndex, slot as slotOf } from "../../../base/ids.ts";
import { portionOf } from "../../../limits/portions.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import { ConfigResource } from "../configs/configs.ts";
import type { ClusterImage } from "./image.ts";
import { PlacementListBuilder } from "../placement/placement_table.ts";
import { singleReplicaOrigins, type Topic } from "./topics.ts";
import { emptyRemoteLog, remoteChangesOf } from "../../../contracts/log/remote_log.ts";

/** Emits the records of a snapshot of the image, in order. */
export function snapshotRecords(image: ClusterImage, emit: (record: MetadataRecord) => void): void {
  const steps = snapshotSteps(image, emit);
  while (steps.next().done !== true);
}

/** Like `snapshotRecords`, with pauses. The image must not change until the last step. */
export function* snapshotSteps(
  image: ClusterImage,
  emit: (record: MetadataRecord) => void,
): Generator<void> {
  let records = 0;
  const count = (record: MetadataRecord): void => {
    records += 1;
    emit(record);
  };
  emit({ kind: "snapshot", index: image.index });
  count({ kind: "cluster", clusterId: image.clusterId });
  count({ kind: "feature-level", level: image.featureLevel });
  if (image.linkKey.generation > 0) count({ kind: "link-key", ...image.linkKey });
  if (image.bucketMarker !== "") count({ kind: "bucket", marker: image.bucketMarker });
  if (image.bucketClaim.generation > 0) count({ kind: "bucket-claim", claim: image.bucketClaim });
  if (image.restoreCount > 0) count({ kind: "restore", state: image.restoreState });
  for (const node of image.nodes()) {
    const machine = node.machine === node.node ? none : node.machine;
    count({ kind: "node", ...node, machine, state: nodeStates.indexOf(node.state) });
  }
  for (const user of image.users.sorted()) yield count({ kind: "user", ...user });
  for (const resource of [
    ConfigResource.broker,
    ConfigResource.clientMetrics,
    ConfigResource.group,
  ]) {
    for (const name of image.configs.names(resource)) {
      yield count({
        kind: "configs",
        resource,
        name,
        changes: [...pairs(image.configs.of(resource, name))],
      });
    }
  }
  for (const topic of image.topics()) yield* snapshotTopic(image, topic, count);
  if (image.rebalance.state !== "idle") count({ kind: "rebalance", status: image.rebalance });
  count({ kind: "producer-ids", first: image.nextProducerId, count: 0 });
  for (const acl of image.authorizer.acls.values())
    yield count({ kind: "acls", added: [acl], removed: [] });
  for (const { entity, values } of image.quotas.entries.values()) {
    const ops = Array.from(values, ([key, value]) => ({ key, value, remove: false }));
    yield count({ kind: "quotas", changes: [{ entity, ops }] });
  }
  emit({ kind: "snapshot-end", records });
}

function* pairs(values: ReadonlyMap<string, string>): Generator<{ name: string; value: string }> {
  for (const [name, value] of values) yield { name, value };
}

function* snapshotTopic(
  image: ClusterImage,
  topic: Topic,
  emit: (record: MetadataRecord) => void,
): Generator<void> {
  const first = topic.slotOf(0);
  if (first === undefined) return;
  const list = new PlacementListBuilder();
  const assignment = {
    leader: image.leaderOf(first),
    placement: list.add(image.placementOf(first)),
  };
  emit({
    kind: "topic",
    topicId: topic.id,
    name: topic.name,
    partitions: topic.slots.length,
    replicationFactor: topic.replicationFactor,
    pendingReplicationFactor: topic.pendingReplicationFactor,
    isRecovered: topic.isRecovered,
    recovery: topic.recovery,
    truncations: topic.truncations,
    singleReplica: singleReplicaOrigins.indexOf(topic.singleReplica),
    growths: topic.growths,
    wasKeyedLater: topic.isKeyed && !topic.wasAlwaysKeyed,
    ...list.placementList,
    assignments: [assignment],
    configs: [...pairs(image.configs.of(ConfigResource.topic, topic.name))],
  });
  const rowsMax = portionOf(image.settings, "rowsPerSnapshotRecord", topic.slots.length);
  for (let from = 0; from < topic.slots.length;) {
    const states = image.statesOf(topic, partitionIndex(from), rowsMax);
    const slots = [...topic.slots.subarray(from, from + states.partitions.length)];
    const elections = slots.flatMap((slot, i) => {
      const election = image.uncleanElectionOf(slotOf(slot));
      return election === undefined ? [] : [{ partition: partitionIndex(from + i), ...election }];
    });
    if (elections.length > 0)
      emit({ kind: "unclean-elections", topics: [{ topicId: topic.id, partitions: elections }] });
    yield emit(states);
    const partitions = slots.flatMap((slot, i) =>
      image.gaps.of(slotOf(slot)).map((gap) => ({ partition: partitionIndex(from + i), ...gap })),
    );
    if (partitions.length > 0)
      emit({ kind: "out-of-sync", topics: [{ topicId: topic.id, partitions }] });
    from += slots.length;
  }
  for (const slot of topic.partitionSlots()) {
    const index = image.keyIndexOf(slot);
    if (index !== emptyKeyIndex)
      yield emit({
        kind: "key-index",
        topicId: topic.id,
        partition: image.slotPartition(slot),
        index,
      });
    const log = image.remoteLogOf(slot);
    if (log === emptyRemoteLog) continue;
    for (const change of remoteChangesOf(log))
      yield emit({
        kind: "remote-log",
        topicId: topic.id,
        partition: image.slotPartition(slot),
        change,
      });
  }
  const reassignments = image.reassignmentsOf(topic);
  if (reassignments !== null) emit(reassignments);
}
