// DescribeTopicStats (1011), v0, a Pyralog extension: the figures of a topic listing (ADR 162). A
// client sends the request to every node, and adds up the responses.
//
// It has no errors.

import type {
  DescribeTopicStatsRequest,
  DescribeTopicStatsResponse,
} from "../../../../proto/kafka/1011_describe_topic_stats.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { delayTopicOf } from "../../../contracts/log/delays.ts";
import { totalBytes } from "../../../contracts/log/prefix.ts";
import type { LocalFaults, PartitionStatuses, Topic } from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { surveyLogs } from "./log_survey.ts";
import { countUsed } from "../../../contracts/operations/offset_gaps.ts";

type StatsCall = Call<DescribeTopicStatsRequest, DescribeTopicStatsResponse>;

const noReplicas = { unavailableCount: 0, underReplicatedCount: 0, replicas: [] };

function handle(broker: Broker, call: StatsCall): void {
  const { image, partitions } = broker;
  const { includeReplicas, includeHistory } = call.request;
  const statuses = broker.availability.statuses();
  const faults = broker.health.faults();
  const { traffic } = broker.effects.recentActivity();
  const visible = [...new Set(call.request.topics)].flatMap(
    (name) => (broker.access.isVisible(call, "Topic", name) && image.topicByName(name)) || [],
  );
  const described = visible.map((topic) => {
    const slots = [...topic.partitionSlots()];
    const led = slots.filter((slot) => partitions.isLeader(slot));
    const stats = {
      name: topic.name,
      localBytes: slots.reduce((sum, slot) => sum + partitions.bytesOf(slot), 0),
      servedCount: 0,
      offsetCount: 0,
      remoteBytes: 0,
      waitingCount: waitingCountOf(broker, topic),
      ...traffic.ratesOf(topic.id),
      failingCount: led.filter((slot) => statuses.of(slot, faults).problem !== null).length,
      ...(includeReplicas ? describeReplicas(topic, statuses, faults) : noReplicas),
    };
    return { stats, led };
  });
  const [first] = visible;
  const history = includeHistory && first !== undefined ? traffic.historyOf(first.id) : [];
  surveyLogs(
    broker,
    call,
    described.flatMap(({ stats, led }) => led.map((slot) => ({ slot, stats }))),
    ({ slot, stats }, { start, end }) => {
      stats.servedCount += 1;
      stats.offsetCount += countUsed(broker.image.offsetGapsOf(slot), start, end);
      stats.remoteBytes += totalBytes(partitions.remote.uploader.retainedChunks(slot));
      return null;
    },
    () => broker.reply(call, { topics: described.map(({ stats }) => stats), history }),
  );
}

function waitingCountOf({ image, delays }: Broker, { name }: Topic): number {
  const slot = image.topicByName(delayTopicOf(name))?.slotOf(0);
  const partition = slot === undefined ? undefined : delays.led.get(slot);
  return partition?.isLoaded === true ? delays.statusOf(partition).count : -1;
}

function describeReplicas(topic: Topic, statuses: PartitionStatuses, faults: LocalFaults) {
  const counts = { unavailableCount: 0, underReplicatedCount: 0 };
  const byNode = new Map<
    NodeId,
    Record<"node" | "leaderCount" | "replicaCount" | "outOfSyncCount", number>
  >();
  const entryOf = (node: NodeId) => {
    const entry = byNode.get(node) ?? { node, leaderCount: 0, replicaCount: 0, outOfSyncCount: 0 };
    byNode.set(node, entry);
    return entry;
  };
  for (const slot of topic.partitionSlots()) {
    const { problem, leader, isUnderReplicated } = statuses.of(slot, faults);
    if (problem !== null) counts.unavailableCount += 1;
    if (isUnderReplicated) counts.underReplicatedCount += 1;
    if (leader !== null) entryOf(leader).leaderCount += 1;
    const { replicaNodes, isrNodes } = statuses.replicas.of(slot);
    for (const node of replicaNodes) {
      const entry = entryOf(node);
      entry.replicaCount += 1;
      if (!isrNodes.includes(node)) entry.outOfSyncCount += 1;
    }
  }
  return { ...counts, replicas: [...byNode.values()] };
}

export const describeTopicStats = defineHandler("DescribeTopicStats", handle);
