// When an erasure must be complete. The status of a key and the health of a node use the same rule.

import type { Slot } from "../../../base/ids.ts";
import { delayTopicOf } from "../../../contracts/log/delays.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { type Environment, erasureIntervalOf } from "../environment.ts";

/** The time for the pass, the merges and the confirmations: a day at the default interval. */
const work = { ms: 60_000, intervalFraction: 1 / 7 };

/** The partition that holds the topic's delayed records, if it has one. */
export function delaySlotOf({ image }: Environment, topic: Topic): Slot | undefined {
  return image.topicByName(delayTopicOf(topic.name))?.slotOf(0);
}

/** The deadline of a marker with this timestamp, in Unix ms. */
export function deadlineOf(env: Environment, slot: Slot, topic: Topic, timestamp: number): number {
  const { image, settings } = env;
  const passMs = erasureIntervalOf(env, topic);
  const delayTopic = image.topicByName(delayTopicOf(topic.name));
  const filesMs = Math.max(passMs, delayTopic ? erasureIntervalOf(env, delayTopic) : 0);
  const remote = topic.configs.isTiered ? settings.remote : undefined;
  // The next upload can replace the objects of this one before they are checked, so they can expire twice.
  const bucketMs =
    remote === undefined
      ? 0
      : remote.uploadIntervalMs +
        2 * (remote.snapshotIntervalMs + remote.snapshotRetentionMs + remote.cleanupIntervalMs);
  const workMs = work.ms + work.intervalFraction * passMs;
  // A restore, a mirror and an import bring old markers.
  const start = Math.max(timestamp, image.prefixOf(slot).erasure?.startedAt ?? env.wall);
  const totalMs = topic.configs.minCompactionLagMs + passMs + filesMs + bucketMs + workMs;
  return Math.min(Math.ceil(start + totalMs), Number.MAX_SAFE_INTEGER);
}
