// The part of the metadata image that consumer groups read.

import { type LeaderEpoch, type Slot, type TopicId } from "../../../base/ids.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import type { Configs, Topic, Authorizer } from "../../metadata/metadata.ts";
import type { Assignment } from "./assignment.ts";

export interface ClusterView {
  readonly index: number;
  readonly configs: Pick<Configs, "brokerValue" | "brokerNumber" | "groupNumber">;
  readonly authorizer: Pick<Authorizer, "isEnabled" | "isAllowed" | "version">;
  readonly users: { get(name: string): object | undefined };
  topicByName(name: string): Topic | undefined;
  topicById(id: TopicId): Topic | undefined;
  logStartOf(slot: Slot): number;
  /** The leader epoch that has not been sealed. */
  targetOf(slot: Slot): LeaderEpoch;
  /** Increases when a topic is created or deleted. */
  readonly topicNamesVersion: number;
  topicNames(): readonly string[];
}

/** Does not depend on whether the topic exists. */
export function canDescribe({ authorizer }: ClusterView, caller: Caller, topic: string): boolean {
  return !authorizer.isEnabled || authorizer.isAllowed(caller, "Describe", "Topic", topic);
}

/** The enabled assignors. The first is the default. */
export function assignorNames({ configs }: ClusterView): string[] {
  return (configs.brokerValue("group.consumer.assignors") ?? "")
    .split(",")
    .map((name) => name.trim());
}

/** Lists an assignment with topic names, leaving out deleted topics. */
export function withTopicNames(cluster: ClusterView, assignment: Assignment) {
  return assignment.list().flatMap(({ topicId, partitions }) => {
    const topicName = cluster.topicById(topicId)?.name;
    return topicName === undefined ? [] : [{ topicId, topicName, partitions }];
  });
}
