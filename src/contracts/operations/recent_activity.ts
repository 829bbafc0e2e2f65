// What a node remembers about the last few minutes, for charts and for the diagnosis of lag (ADR 88).

import type { NodeId, TopicId } from "../../base/ids.ts";

export const sampleIntervalMs = 5000;
export const historyMs = 600_000;

export interface PartitionProgress {
  readonly topic: string;
  readonly partition: number;
  /** The committed offset in the latest sample. */
  readonly offset: number;
  /** How long that offset has stayed below the end offset, since the last rebalance. */
  readonly stalledMs: number;
  /** How long the group takes to pass an end offset. Unlike a record's age, this needs no timestamp. */
  readonly delayMs: number;
  /** How long the offset usually stays below the end offset before it advances. */
  readonly commitIntervalMs: number;
  /** Moving averages, in offsets per second. */
  readonly produceRate: number;
  readonly consumeRate: number;
}

export interface GroupProgress {
  /** The time since this coordinator first saw the group with members, or 0. */
  readonly activeMs: number;
  /** Consumers commit offsets without joining the group, as Flink and Spark do. */
  readonly isStandalone: boolean;
  /** The age of each sample that found a new generation, oldest first. */
  readonly rebalanceAgesMs: readonly number[];
  /** The total lag, oldest first. A sample is missing if a leader did not respond. */
  readonly history: readonly { readonly ageMs: number; readonly lag: number }[];
  readonly partitions: readonly PartitionProgress[];
}

export interface TrafficSample {
  /** Unix ms. A multiple of `sampleIntervalMs`, so that the samples of all nodes line up. */
  readonly timeMs: number;
  readonly producedRecords: number;
  readonly producedBytes: number;
  readonly fetchedBytes: number;
  readonly produceCount: number;
  readonly produceLatency: readonly { readonly ms: number; readonly count: number }[];
}

/** One node's share of a topic's traffic, averaged over a sample interval. */
export interface TopicRates {
  readonly recordsPerSecond: number;
  readonly bytesInPerSecond: number;
  readonly bytesOutPerSecond: number;
}

export interface TrafficCopy extends TrafficSample {
  /** The busiest topics. */
  readonly topics: readonly (TopicRates & { readonly topicId: TopicId })[];
}

/** This node's samples and its copies of those of other nodes. Each node's are oldest first. */
export interface RecentTraffic {
  samples(): readonly (TrafficSample & { readonly node: NodeId })[];
  /** The topic's rates in each of the samples. */
  historyOf(topicId: TopicId): readonly (TopicRates & { node: NodeId; timeMs: number })[];
  /** The topic's rates in this node's latest sample. */
  ratesOf(topicId: TopicId): TopicRates;
  /** This node's latest samples after a time, for another node to keep. */
  copiesAfter(timeMs: number): readonly TrafficCopy[];
}

export interface RecentActivity {
  readonly traffic: RecentTraffic;
  /** Null if the group does not exist. */
  progressOf(groupId: string): GroupProgress | null;
  /** The quota that has recently delayed the client's fetches or requests, or null. */
  throttleOf(clientId: string, address: string): RecentThrottle | null;
}

export interface RecentThrottle {
  readonly principal: string;
  readonly quota: string;
  readonly limit: number;
}
