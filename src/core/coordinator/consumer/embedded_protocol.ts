// Translates the subscriptions and assignments that classic consumers embed in JoinGroup and
// SyncGroup.

import {
  ConsumerProtocolAssignment,
  ConsumerProtocolSubscription,
} from "../../../../proto/records/consumer_protocol.ts";
import { partitionIndex } from "../../../base/ids.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import {
  decodeVersioned,
  type ElementBudget,
  encodeVersioned,
  versionOf,
} from "../../../wire/codec.ts";
import { isRejected } from "../../../wire/rejection.ts";
import { type MemberFields, noBytes } from "../group/group.ts";
import { Assignment } from "./assignment.ts";
import { canDescribe, type ClusterView, withTopicNames } from "./cluster_view.ts";
import {
  blankMetadata,
  type ConsumerMember,
  type MemberMetadata,
  noPartitions,
} from "./consumer_group.ts";

export const hiddenTopicsReason = "its members use topics that this client may not describe";

/** Leaves out partitions that do not exist. */
function resolve(
  cluster: ClusterView,
  topics: ConsumerProtocolAssignment["assignedPartitions"],
): Assignment {
  return new Assignment(
    topics.flatMap(({ topic: name, partitions }) => {
      const topic = cluster.topicByName(name);
      if (topic === undefined) return [];
      const exists = (partition: number): boolean => topic.slotOf(partition) !== undefined;
      return { topicId: topic.id, partitions: partitions.filter(exists) };
    }),
  );
}

/**
 * Returns null if the subscription is malformed or exceeds `elements`. Leaves out the subscribed topics
 * that the caller may not describe, because an assignment would reveal their IDs and partitions.
 */
export function parseClassicMember(
  cluster: ClusterView,
  caller: Caller,
  member: Omit<MemberFields, "id" | "assignment">,
  elements: ElementBudget,
): { metadata: MemberMetadata; owned: Assignment; hasHiddenTopics: boolean } | null {
  const { instanceId, clientId, clientHost, rebalanceTimeoutMs, sessionTimeoutMs, protocols } =
    member;
  const subscription = decodeVersioned(
    ConsumerProtocolSubscription,
    protocols[0]?.metadata ?? noBytes,
    elements,
  );
  if (isRejected(subscription)) return null;
  const { topics, ownedPartitions } = subscription;
  const visible = topics.filter((topic) => canDescribe(cluster, caller, topic));
  const hasHiddenTopics =
    visible.length < topics.length ||
    ownedPartitions.some(({ topic }) => !canDescribe(cluster, caller, topic));
  const metadata = {
    ...blankMetadata,
    instanceId,
    clientId,
    clientHost,
    rebalanceTimeoutMs,
    rackId: subscription.rackId || null,
    subscribedTopicNames: [...new Set(visible)].sort(),
    classic: { sessionTimeoutMs, protocols },
  };
  return { metadata, owned: resolve(cluster, ownedPartitions), hasHiddenTopics };
}

/** Returns the partitions, or the reason why a server-side assignor cannot take them over. */
export function parseClassicAssignment(
  cluster: ClusterView,
  caller: Caller,
  bytes: Uint8Array,
  elements: ElementBudget,
): Assignment | string {
  if (bytes.length === 0) return noPartitions;
  const assignment = decodeVersioned(ConsumerProtocolAssignment, bytes, elements);
  if (isRejected(assignment))
    return "a member's assignment is malformed, or the group is too large";
  if (assignment.userData?.length)
    return "its assignor uses custom data; switch to a built-in assignor first";
  if (assignment.assignedPartitions.some(({ topic }) => !canDescribe(cluster, caller, topic)))
    return hiddenTopicsReason;
  return resolve(cluster, assignment.assignedPartitions);
}

/** Encodes a classic member's partitions in the version of its subscription. */
export function encodeClassicAssignment(
  cluster: ClusterView,
  { metadata, current }: ConsumerMember,
): Uint8Array {
  const subscription = metadata.classic?.protocols[0]?.metadata ?? noBytes;
  const version = Math.min(versionOf(subscription), ConsumerProtocolAssignment.versions[1]);
  const assignedPartitions = withTopicNames(cluster, current.assigned).map(
    ({ topicName, partitions }) => ({
      topic: topicName,
      partitions: partitions.map((partition) => partitionIndex(partition)),
    }),
  );
  return encodeVersioned(ConsumerProtocolAssignment, version, {
    assignedPartitions,
    userData: null,
  });
}
