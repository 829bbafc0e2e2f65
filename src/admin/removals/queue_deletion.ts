// Deletes a queue, or ends only its hold (ADR 441).
//
// A deletion checks everything first, and then takes these steps. After a failure, a repeat finds what is left:
//
// 1. The dead letters, while the group still says where they are and whether they share a topic.
// 2. The topic, if the caller wants that.
// 3. The group with its holds, or only its state in this topic if it has others.
// 4. The group's configs, which are the queue's settings. A worker that has started meanwhile makes step 3 fail,
//    so it never runs without its limits.

import { ErrorCode } from "../../base/error_code.ts";
import { noTopicId } from "../../base/ids.ts";
import { deadLetterNameOf, QueueConfig } from "../../contracts/log/share.ts";
import { formatHold, holdsConfig } from "../../contracts/operations/queue_holds.ts";
import { describeQueueDeletion } from "../../text/removals.ts";
import { alterConfigs, describeConfigs, subtractFromConfig } from "../configs.ts";
import { checkResult } from "../endpoint.ts";
import { countDeadSelection, deleteDeadJobs } from "../job_protocol/dead_jobs.ts";
import type { QueueId } from "../queues.ts";
import { checkNoJobRuns, deleteShareOffsets } from "../share_groups.ts";
import {
  noJobs,
  noSuchQueue,
  type QueueRemoval,
  type QueueSurvey,
  requireOnlyQueue,
  surveyQueue,
} from "./queue_survey.ts";
import { countDelayed, listHolders, noDelays, type RemovalHost } from "./removal_host.ts";

export interface DeleteOptions {
  /** Also delete the topic with its records, delayed jobs and schedules, which fails if it has another queue. */
  readonly topic?: boolean | undefined;
  /** Only say what would be deleted. */
  readonly dryRun?: boolean | undefined;
}

/** Of the authorized operations in a response. Source: KIP-430. */
const deleteBit = 1 << 6;

/** Fails with NON_EMPTY_GROUP while the group has workers or running jobs, except in a dry run. */
export async function deleteQueue(
  host: RemovalHost,
  id: QueueId,
  { topic: deletesTopic = false, dryRun = false }: DeleteOptions,
): Promise<QueueRemoval> {
  const { topic, group } = id;
  const survey = await surveyQueue(host, id);
  const { queue, listed, hasOtherTopics, otherQueueCount } = survey;
  if (queue === undefined && hasOtherTopics) throw noSuchQueue(host, id);
  const configs = hasOtherTopics ? [] : await listOwnConfigs(host, group);
  const letters = configs.find(({ name }) => name === QueueConfig.deadLetterTopic);
  // Every queue has that config, which outlasts its group.
  if (listed === undefined && letters === undefined) throw noSuchQueue(host, id);
  if (deletesTopic)
    requireOnlyQueue(host, id, survey, "which would lose its jobs; delete the queue without it");
  const letterTopic = listed?.deadLetterTopic ?? letters?.value ?? "";
  const topics = await describeTopics(host, letterTopic === "" ? [topic] : [topic, letterTopic]);
  const ownsLetters = await ownsDeadLetterTopic(host, group, survey);
  const isDeleted = (name: string): boolean => (name === topic ? deletesTopic : ownsLetters);
  const deletedTopics = [...topics.keys()].filter(isDeleted);
  const keptTopics = [...topics.keys()].filter((name) => !isDeleted(name));
  const resets = Object.fromEntries(configs.map(({ name }) => [name, null]));

  for (const name of deletedTopics)
    if (topics.get(name) === false) throw denial(host, "topic", name);
  if (listed !== undefined) await requireGroupDeletion(host, group);
  if (configs.length > 0)
    await host.atController((node) => alterConfigs(node, { group }, resets, true));

  const counts = { ...survey.counts };
  if (queue === undefined && topics.has(topic))
    Object.assign(counts, await countDelayed(host, topic));
  const delays = { delayed: counts.delayed, schedules: counts.schedules };
  // Without its topic, a queue has no count of its dead letters.
  let dead = queue === undefined && topics.has(letterTopic) ? null : counts.dead;
  const marksDead = !ownsLetters && queue !== undefined && topics.has(letterTopic) && dead !== 0;
  // That also checks the permissions.
  if (marksDead) dead = await countDeadSelection(host, id, { all: true });
  const losesDead = ownsLetters || marksDead;
  const lost = { ...counts, ...(deletesTopic ? {} : noDelays), dead: losesDead ? dead : 0 };
  const kept = { ...noJobs, ...(deletesTopic ? {} : delays), dead: losesDead ? 0 : dead };
  const removal = { ...id, lost, kept, deletedTopics, keptTopics, otherQueueCount };
  const hasWorkers = (listed?.memberCount ?? 0) > 0 || survey.isPolled || counts.running !== 0;
  const summary = describeQueueDeletion({ ...removal, keepsGroup: hasOtherTopics, hasWorkers });
  if (dryRun) return { ...removal, summary };

  requireStopped(host, id, survey);
  if (marksDead) await deleteDeadJobs(host, id, { all: true });
  for (const name of deletedTopics.toReversed()) await host.deleteTopic(name);
  if (listed !== undefined && !hasOtherTopics) await host.deleteGroup(group);
  if (hasOtherTopics && !deletesTopic)
    await host.atCoordinator(group, (node) => deleteShareOffsets(node, group, topic));
  if (configs.length > 0) await host.atController((node) => alterConfigs(node, { group }, resets));
  return { ...removal, summary };
}

async function listOwnConfigs(host: RemovalHost, group: string) {
  const configs = await host.atCoordinator(group, (node) => describeConfigs(node, { group }));
  return configs.filter(({ source }) => source === "group");
}

/** Returns the topics that exist, with whether the caller may delete each. One that it may not describe counts. */
async function describeTopics(host: RemovalHost, names: readonly string[]) {
  const { topics } = await host.atController((node) =>
    node.call("Metadata", {
      topics: names.map((name) => ({ topicId: noTopicId, name })),
      allowAutoTopicCreation: false,
      includeClusterAuthorizedOperations: false,
      includeTopicAuthorizedOperations: true,
      includeOffsetHistory: false,
      skipsLeaderPings: false,
    }),
  );
  return new Map(
    names.flatMap((name) => {
      const found = topics.find((each) => each.name === name);
      if (found === undefined || found.errorCode === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return [];
      const isDenied = found.errorCode === ErrorCode.TOPIC_AUTHORIZATION_FAILED;
      return [[name, !isDenied && (found.topicAuthorizedOperations & deleteBit) !== 0] as const];
    }),
  );
}

/** A topic with a name that the user has chosen can also have the dead letters of consumer groups. */
async function ownsDeadLetterTopic(
  host: RemovalHost,
  group: string,
  { listed, hasOtherTopics }: QueueSurvey,
): Promise<boolean> {
  if (listed === undefined || hasOtherTopics || listed.sharesDeadLetterTopic) return false;
  const name = listed.deadLetterTopic;
  return name === deadLetterNameOf(group) && (await listHolders(host, name)).length === 0;
}

async function requireGroupDeletion(host: RemovalHost, group: string): Promise<void> {
  const { authorizedOperations } = await host.atCoordinator(group, async (node) => {
    const request = { groupIds: [group], includeAuthorizedOperations: true };
    const { groups } = await node.call("ShareGroupDescribe", request);
    // A queue that a mirror has copied may have no group yet. DeleteGroups then checks the permission.
    if (groups[0]?.errorCode === ErrorCode.GROUP_ID_NOT_FOUND)
      return { authorizedOperations: deleteBit };
    return checkResult(node, groups[0], `group ${group}`);
  });
  if ((authorizedOperations & deleteBit) === 0) throw denial(host, "group", group);
}

function denial(host: RemovalHost, type: "topic" | "group", name: string): Error {
  const { TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED } = ErrorCode;
  return host.errorOf(
    type === "topic" ? TOPIC_AUTHORIZATION_FAILED : GROUP_AUTHORIZATION_FAILED,
    `${type} ${name}`,
    `deleting the queue needs the permission Delete on ${type} ${name}, so nothing was changed`,
  );
}

function requireStopped(host: RemovalHost, { group }: QueueId, survey: QueueSurvey): void {
  const { listed, isPolled } = survey;
  if (listed === undefined) return;
  // An HTTP worker is no member. Its next request would create the queue again, and repeat every finished job.
  if (listed.memberCount > 0 || isPolled) {
    const workers = listed.memberCount > 0 ? "members" : "an HTTP worker that waits for a job";
    const message = `group ${group} has ${workers}; stop its workers before you delete the queue`;
    throw host.errorOf(ErrorCode.NON_EMPTY_GROUP, `group ${group}`, message);
  }
  checkNoJobRuns(host, group, listed.partitions);
}

/**
 * Lets the default retention delete the queue's unfinished jobs, and leaves everything else. The next worker or
 * declaration sets the hold again. It needs AlterConfigs on the topic, and no group.
 */
export async function endHold(host: RemovalHost, { topic, group }: QueueId): Promise<void> {
  await host.partitionCount(topic);
  const kinds = [formatHold(group, "declared"), formatHold(group, "first-use")];
  const holders = await listHolders(host, topic);
  // This comes first, so that a caller without the permission learns that.
  await host.atController((node) => subtractFromConfig(node, topic, holdsConfig, kinds));
  if (holders.includes(group)) return;
  const message = `group ${group} has no hold on topic ${topic}; "pyralog queue list" shows the holds`;
  throw host.errorOf(ErrorCode.INVALID_REQUEST, "", message);
}
