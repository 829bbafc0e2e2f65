// Finds out what belongs to one queue alone, before it is cleared or deleted.

import { ErrorCode } from "../../base/error_code.ts";
import { plural } from "../../text/plural.ts";
import type { RemovalCounts } from "../../text/removals.ts";
import { listQueues } from "../queue_listing.ts";
import type { QueueId } from "../queues.ts";
import { countDelayed, type RemovalHost } from "./removal_host.ts";

/** What `clear` or `delete` has removed, or in a dry run would remove. */
export interface QueueRemoval extends QueueId {
  readonly lost: RemovalCounts;
  readonly kept: RemovalCounts;
  /** Of the queue's topic and its dead-letter topic. */
  readonly deletedTopics: string[];
  readonly keptTopics: string[];
  /** The other queues of the topic, including those that the caller may not describe. */
  readonly otherQueueCount: number;
  /** Sentences for the user who must confirm. */
  readonly summary: string[];
}

export const noJobs: RemovalCounts = { waiting: 0, running: 0, delayed: 0, schedules: 0, dead: 0 };

export type QueueSurvey = Awaited<ReturnType<typeof surveyQueue>>;

/** `listed` is missing unless the share group exists, and `queue` unless it also has the topic. */
export async function surveyQueue(host: RemovalHost, { topic, group }: QueueId) {
  const [{ queues, isComplete }, responses] = await Promise.all([
    listQueues(host, topic, { includeAges: false }),
    host.eachNode(async (node) =>
      node.newestVersion("ListQueues") < 0
        ? []
        : (
            await node.call("ListQueues", {
              name: group,
              includeRelated: false,
              includeAges: false,
              groupIds: [group],
            })
          ).groups,
    ),
  ]);
  const listed = responses.flat().find(({ groupId }) => groupId === group);
  const ofTopic = queues.filter((each) => each.topic === topic);
  const queue = ofTopic.find((each) => each.group === group);
  const own = listed?.topics.find(({ name }) => name === topic);
  if ((queue === undefined) !== (own === undefined) || (!isComplete && queue === undefined))
    throw incomplete(host, group);
  const otherGroups = ofTopic.flatMap((each) => (each === queue ? [] : each.group));
  const otherHoldCount = (own?.holdCount ?? 0) - Number(queue?.holdsJobs ?? false);
  const topicCount = Math.max(listed?.topicCount ?? 0, listed?.topics.length ?? 0);
  const { waiting = 0, running = 0, dead = 0, deadLetterTopic = null } = queue ?? {};
  const delays = queue === undefined ? {} : await countDelayed(host, topic);
  const counts: RemovalCounts = {
    ...noJobs,
    waiting,
    running,
    // A queue that drops its failed jobs only counts them.
    dead: deadLetterTopic === null ? 0 : dead,
    ...delays,
  };
  return {
    queue,
    listed,
    counts,
    isComplete,
    isPolled: own?.isPolled ?? false,
    otherGroups,
    otherQueueCount: Math.max(otherGroups.length, otherHoldCount),
    hasOtherTopics: topicCount > Number(own !== undefined),
  };
}

function incomplete(host: RemovalHost, group: string): Error {
  const message = `a group coordinator is unavailable, so nothing was changed; check "pyralog health", and try again`;
  return host.errorOf(ErrorCode.COORDINATOR_NOT_AVAILABLE, `group ${group}`, message);
}

export function noSuchQueue(host: RemovalHost, { topic, group }: QueueId): Error {
  const subject = `queue ${topic}${group === topic ? "" : ` with the group ${group}`}`;
  return host.errorOf(ErrorCode.GROUP_ID_NOT_FOUND, subject, "it does not exist");
}

/** Delayed jobs, schedules and records belong to the topic, so one queue must not take them from another. */
export function requireOnlyQueue(
  host: RemovalHost,
  { topic, group }: QueueId,
  { isComplete, otherGroups, otherQueueCount }: QueueSurvey,
  consequence: string,
): void {
  if (!isComplete) throw incomplete(host, group);
  if (otherQueueCount === 0) return;
  const names = otherGroups.length === 0 ? "" : ` (${otherGroups.slice(0, 3).join(", ")})`;
  const message = `topic ${topic} has ${plural(otherQueueCount, "other queue")}${names}, ${consequence}`;
  throw host.errorOf(ErrorCode.INVALID_REQUEST, "", message);
}
