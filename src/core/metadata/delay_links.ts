// Which topics have one order for their delayed and their queued jobs (ADR 400), and the stored form of a
// delayed job's place in that order.

import { offset, type Slot } from "../../base/ids.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { release11Level } from "../../contracts/operations/features.ts";
import type { ClusterImage } from "./image/image.ts";
import type { Topic } from "./image/topics.ts";

/** A topic with tracked queues, and its delay topic. */
export interface DelayLink {
  readonly topic: Topic;
  readonly slot: Slot;
  readonly delayTopic: Topic;
  readonly delaySlot: Slot;
  readonly groups: readonly string[];
}

/**
 * The tracked groups that take part in the order, whether or not the topic has a delay topic yet. A group
 * without a hold does not, because a mere reader must not stall writers.
 */
export function orderingGroupsOf(image: ClusterImage, topic: Topic | undefined): string[] {
  if (topic?.hasHolds !== true || topic.isMirrored || topic.slots.length !== 1) return [];
  if (image.featureLevel < release11Level || image.isRestoring) return [];
  return [...topic.holds.keys()].filter((group) => image.configs.shareRules(group).isTracked);
}

/** It parses the topic's holds, so a caller on a hot path keeps the result until `image.index` changes. */
export function delayLinkOf(image: ClusterImage, topic: Topic | undefined): DelayLink | null {
  const delayTopic = topic && image.topicByName(delayTopicOf(topic.name));
  const slot = topic?.slotOf(0);
  const delaySlot = delayTopic?.slotOf(0);
  if (!topic || !delayTopic || slot === undefined || delaySlot === undefined) return null;
  const groups = delayTopic.isMirrored ? [] : orderingGroupsOf(image, topic);
  return groups.length === 0 ? null : { topic, slot, delayTopic, delaySlot, groups };
}

/** The value of `DelayHeader.after`. `epoch` is the leader epoch in which the log had reached the offset. */
export function formatPlace({ topic }: DelayLink, epoch: number, place: number): string {
  return `${topic.id}.${epoch}.${place}`;
}

/** Returns the offset, or -1 if the place is in another log: that of a mirror's source, or a truncated one. */
export function parsePlace(image: ClusterImage, { topic, slot }: DelayLink, text: string): number {
  const [, id, epoch, place] = /^([\w-]{22})\.(\d{1,9})\.(\d{1,15})$/.exec(text) ?? [];
  if (id !== topic.id) return -1;
  // The end is negative for an epoch that this node has not heard of yet.
  const { end } = image.epochEnd(slot, Number(epoch), offset(Number(place)));
  return end >= 0 && end < Number(place) ? -1 : Number(place);
}
