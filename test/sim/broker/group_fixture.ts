// A group shard without a node, for tests that need many or large groups.

import type { ConsumerGroupHeartbeatRequest } from "../../../proto/kafka/68_consumer_group_heartbeat.ts";
import {
  ConsumerProtocolAssignment,
  ConsumerProtocolSubscription,
} from "../../../proto/records/consumer_protocol.ts";
import { leaderEpoch, partitionIndex, type TopicId } from "../../../src/base/ids.ts";
import { ShardFixture } from "../../../src/core/coordinator/group/fixture.ts";
import { subscribedTopics } from "../../../src/core/coordinator/group_records.ts";
import type { Topic } from "../../../src/core/metadata/metadata.ts";
import { encodeVersioned } from "../../../src/wire/codec.ts";
import { heartbeatRequest } from "./consumer_group_requests.ts";

export const sessionMs = 45_000;

export const namesOf = (count: number, prefix = "n") =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`);

export function subscriptionTo(topics: string[]) {
  const fields = { topics, userData: null, ownedPartitions: [], generationId: -1, rackId: null };
  return [{ name: "range", metadata: encodeVersioned(ConsumerProtocolSubscription, 0, fields) }];
}

export function assignmentTo(topic: string, count: number): Uint8Array {
  const partitions = Array.from({ length: count }, (_, i) => partitionIndex(i));
  const assignedPartitions = [{ topic, partitions }];
  return encodeVersioned(ConsumerProtocolAssignment, 0, { assignedPartitions, userData: null });
}

/** A shard in a cluster whose topics are only names and partition counts. A topic's ID is its name. */
export class Coordinator extends ShardFixture {
  constructor(counts: Record<string, number> = { t: 1 }, hidden: string | null = null) {
    const names = Object.keys(counts);
    const topics = new Map(
      Object.entries(counts).map(([name, length]) => [
        name,
        { id: name, name, slots: { length }, slotOf: (index: number) => index } as unknown as Topic,
      ]),
    );
    const cluster = {
      index: 0,
      configs: {
        brokerValue: (name: string) => (name.endsWith("assignors") ? "range" : "bidirectional"),
        brokerNumber: () => Infinity,
        groupNumber: (_: string, name: string) => (name.includes("session") ? sessionMs : 0),
      },
      authorizer: {
        isEnabled: hidden !== null,
        isAllowed: (...[, , , name]: unknown[]) => name !== hidden,
        version: 0,
      },
      users: { get: () => undefined },
      topicByName: (name: string) => topics.get(name),
      topicById: (id: TopicId) => topics.get(id),
      logStartOf: () => 0,
      targetOf: () => leaderEpoch(1),
      topicNamesVersion: 0,
      topicNames: () => names,
    };
    super({ cluster, initialRebalanceDelayMs: 0 }, subscribedTopics);
    this.owner = "User:mallory";
  }

  beat(memberId: string, fields: Partial<ConsumerGroupHeartbeatRequest> = {}) {
    const caller = { principal: this.owner ?? "", clientAddress: "" };
    const request = { ...heartbeatRequest(memberId, 0), caller, clientId: "", clientHost: "" };
    return this.run((operation) =>
      this.shard.consumerHeartbeat(operation, { ...request, ...fields }),
    );
  }

  epochOf(groupId: string): number {
    return this.shard.membershipOf(groupId).epoch;
  }

  /** Loads a classic group whose members all have the same subscription and assignment. */
  loadClassic(group: string, count: number, topics: string[], assignment: Uint8Array): void {
    const subscription = subscriptionTo(topics)[0]?.metadata ?? new Uint8Array();
    const members = namesOf(count).map((memberId) => ({
      memberId,
      instanceId: null,
      clientId: "",
      clientHost: "",
      subscription,
      assignment,
      rebalanceTimeoutMs: sessionMs,
      sessionTimeoutMs: sessionMs,
    }));
    const value = { protocolType: "consumer", generation: 1, protocol: "range", leader: "n0" };
    this.log.push({
      kind: "group-metadata",
      group,
      value: { ...value, stateTimestamp: 0, members },
    });
  }
}
