// Which node serves which request. An API that is not listed here is served by any node.

import { assert } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import { type ClusterImage, type Topic } from "../../core/metadata/metadata.ts";
import type { RequestBody, RequestName, ResponseBody } from "../../server/requests/request.ts";
import { redriveGroupSuffix } from "../../contracts/log/share.ts";
import { release11Level } from "../../contracts/operations/features.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";

/** Used only to choose a node. Nothing read from it is returned to a client. */
export interface Topology {
  readonly self: NodeId;
  readonly image: ClusterImage;
  /** The `__consumer_offsets` partition of a group; undefined until the topic exists. */
  groupSlot(groupId: string): Slot | undefined;
  /** The same for a transactional id and `__transaction_state`. */
  transactionSlot(transactionalId: string): Slot | undefined;
}

type Parts<Q> = (readonly [node: NodeId, body: Q])[];

interface Route<N extends RequestName> {
  /** Returns one request per node. */
  split(topology: Topology, body: RequestBody<N>): Parts<RequestBody<N>>;
  /** The entries of a response that can report a wrong node. */
  entries(response: ResponseBody<N>): readonly { readonly errorCode: number }[];
  /** Required if `split` can return several parts. */
  merge?(a: ResponseBody<N>, b: ResponseBody<N>): ResponseBody<N>;
  /** True if this part is worth returning while other parts are unavailable. */
  isSufficient?(response: ResponseBody<N>): boolean;
}

/** An unknown partition goes to the local handler, which returns the proper error. */
export function leaderOf({ self, image }: Topology, slot: Slot | undefined): NodeId {
  return slot === undefined ? self : image.leaderOf(slot);
}

function only<T>([first, second]: readonly T[]): T {
  assert(first !== undefined && second === undefined, "the request names one topic or group");
  return first;
}

function byLeader<Q extends { readonly topics: readonly { partitions: readonly unknown[] }[] }>(
  topology: Topology,
  body: Q,
  metadata: Topic | undefined,
  indexOf: (partition: Q["topics"][number]["partitions"][number]) => number,
): Parts<Q> {
  const topic = only(body.topics);
  const groups = Map.groupBy(topic.partitions, (partition) =>
    leaderOf(topology, metadata?.slotOf(indexOf(partition))),
  );
  return [...groups].map(([node, partitions]) => [
    node,
    { ...body, topics: [{ ...topic, partitions }] },
  ]);
}

function toCoordinator<Q>(topology: Topology, groupId: string, body: Q): Parts<Q> {
  return [[leaderOf(topology, topology.groupSlot(groupId)), body]];
}

function toAllCoordinators<Q>(topology: Topology, name: string, body: Q): Parts<Q> {
  const topic = topology.image.topicByName(name);
  if (topic === undefined) return [[topology.self, body]];
  const coordinators = Array.from(topic.slots, (_, i) => leaderOf(topology, topic.slotOf(i)));
  return [...new Set(coordinators)].map((node) => [node, body]);
}

function toTransaction<Q>(topology: Topology, id: string | null, body: Q): Parts<Q> {
  return [[leaderOf(topology, id === null ? undefined : topology.transactionSlot(id)), body]];
}

/** The partitions of all topic entries of a response. A merged response has an entry per node. */
export function partitionsIn<P>(topics: readonly { readonly partitions: readonly P[] }[]): P[] {
  return topics.flatMap(({ partitions }) => partitions);
}

/** True if the response has records or an error, either of which ends a long poll. */
export function hasFetchResult({ responses }: ResponseBody<"Fetch">): boolean {
  return partitionsIn(responses).some(
    ({ errorCode, records }) => errorCode !== ErrorCode.NONE || (records?.byteLength ?? 0) > 0,
  );
}

/** For a partition that both responses have, the later entry counts. */
export function mergeFetches(a: ResponseBody<"Fetch">, b: ResponseBody<"Fetch">) {
  const skippedBytes = a.skippedBytes + b.skippedBytes;
  return { ...a, responses: [...a.responses, ...b.responses], skippedBytes };
}

function byTopicName<N extends "ListOffsets" | "DeleteRecords">(): Route<N> {
  return {
    split(topology, body) {
      const topic = topology.image.topicByName(only<{ name: string }>(body.topics).name);
      return byLeader(topology, body, topic, ({ partitionIndex }) => partitionIndex);
    },
    entries: ({ topics }) => partitionsIn<{ errorCode: number }>(topics),
    merge: (a, b) => ({ ...a, topics: [...a.topics, ...b.topics] }),
  };
}

function byGroupId<Q extends { readonly groupId: string }>() {
  return {
    split: (topology: Topology, body: Q) => toCoordinator(topology, body.groupId, body),
    entries: (response: { readonly errorCode: number }) => [response],
  };
}

function byDelayTopic<Q extends { readonly topic: string }>() {
  return {
    split(topology: Topology, body: Q): Parts<Q> {
      const slot = topology.image.topicByName(delayTopicOf(body.topic))?.slotOf(0);
      return [[leaderOf(topology, slot), body]];
    },
    entries: (response: { readonly errorCode: number }) => [response],
  };
}

function byQueuePartition<Q extends { readonly topic: string; readonly partition?: number }>() {
  return {
    split(topology: Topology, body: Q): Parts<Q> {
      const slot = topology.image.topicByName(body.topic)?.slotOf(body.partition ?? 0);
      return [[leaderOf(topology, slot), body]];
    },
    entries: (response: { readonly errorCode: number }) => [response],
  };
}

export const routes: { readonly [N in RequestName]?: Route<N> } = {
  Fetch: {
    split(topology, body) {
      const topic = topology.image.topicById(only(body.topics).topicId);
      return byLeader(topology, body, topic, ({ partition }) => partition);
    },
    entries: ({ responses }) => partitionsIn(responses),
    merge: mergeFetches,
    isSufficient: hasFetchResult,
  },
  ListOffsets: byTopicName(),
  DeleteRecords: byTopicName(),
  DescribeProducers: {
    split(topology, body) {
      const { name, partitionIndexes } = only(body.topics);
      return [
        [
          leaderOf(topology, topology.image.topicByName(name)?.slotOf(only(partitionIndexes))),
          body,
        ],
      ];
    },
    entries: ({ topics }) => partitionsIn(topics),
  },
  ListTransactions: {
    split: (topology, body) => toAllCoordinators(topology, "__transaction_state", body),
    entries: (response) => [response],
    merge: (a, b) => ({
      ...(a.errorCode === ErrorCode.NONE ? b : a),
      transactionStates: [...a.transactionStates, ...b.transactionStates],
    }),
  },
  DescribeTransactions: {
    split: (topology, body) => toTransaction(topology, only(body.transactionalIds), body),
    entries: ({ transactionStates }) => transactionStates,
  },
  InitProducerId: {
    split: (topology, body) => toTransaction(topology, body.transactionalId, body),
    entries: (response) => [response],
  },
  ListGroups: {
    split: (topology, body) => toAllCoordinators(topology, "__consumer_offsets", body),
    entries: (response) => [response],
    merge: (a, b) => ({
      ...(a.errorCode === ErrorCode.NONE ? b : a),
      groups: [...a.groups, ...b.groups],
    }),
  },
  DescribeGroups: {
    split: (topology, body) => toCoordinator(topology, only(body.groups), body),
    entries: ({ groups }) => groups,
  },
  ConsumerGroupDescribe: {
    split: (topology, body) => toCoordinator(topology, only(body.groupIds), body),
    entries: ({ groups }) => groups,
  },
  ShareGroupDescribe: {
    split: (topology, body) => toCoordinator(topology, only(body.groupIds), body),
    entries: ({ groups }) => groups,
  },
  ShareAcknowledge: {
    split(topology, body) {
      const topic = topology.image.topicById(only(body.topics).topicId);
      return byLeader(topology, body, topic, ({ partitionIndex }) => partitionIndex);
    },
    entries: ({ responses }) => partitionsIn(responses),
  },
  LeasePartitions: byGroupId(),
  AlterShareGroupOffsets: byGroupId(),
  DeleteShareGroupOffsets: byGroupId(),
  DescribeShareProgress: byGroupId(),
  RetryShareRecords: byGroupId(),
  ExportShareState: byGroupId(),
  ImportShareState: byGroupId(),
  DeclareQueue: byGroupId(),
  UseQueue: byGroupId(),
  DescribeJobs: byQueuePartition(),
  AlterJobs: byQueuePartition(),
  ConfirmJobs: byQueuePartition(),
  AlterDeadJobs: {
    // Until the upgrade is finalized, the coordinator may not know the request.
    split: (topology, body) =>
      topology.image.featureLevel < release11Level
        ? [[topology.self, body]]
        : toCoordinator(topology, body.groupId + redriveGroupSuffix, body),
    entries: (response) => [response],
  },
  DescribeErasures: byQueuePartition(),
  DescribeDelays: byDelayTopic(),
  LookUpDelayed: byDelayTopic(),
  CancelDelayed: byDelayTopic(),
  ListSchedules: byDelayTopic(),
  ListDelayed: byDelayTopic(),
  CancelDelayedByKey: byDelayTopic(),
  OffsetFetch: {
    split: (topology, body) => toCoordinator(topology, only(body.groups).groupId, body),
    entries: ({ groups }) => groups,
  },
  OffsetCommit: {
    split: (topology, body) => toCoordinator(topology, body.groupId, body),
    entries: ({ topics }) => partitionsIn(topics),
  },
  OffsetDelete: {
    split: (topology, body) => toCoordinator(topology, body.groupId, body),
    entries: (response) => [response],
  },
  DescribeProgress: {
    split: (topology, body) => toCoordinator(topology, body.groupId, body),
    entries: (response) => [response],
  },
  DeleteGroups: {
    split: (topology, body) => toCoordinator(topology, only(body.groupsNames), body),
    entries: ({ results }) => results,
  },
};
