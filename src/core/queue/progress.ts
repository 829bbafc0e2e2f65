// Counts a share group's unfinished records. The coordinator has the stored state, and surveys the
// partition leaders for their end offsets and for the records that are acquired.

import type { ShareMessage } from "../../../proto/records/share_messages.ts";
import { elementAt } from "../../base/arrays.ts";
import {
  type NodeId,
  type PartitionIndex,
  partitionIndex,
  type Slot,
  slot as slotOf,
  type TopicId,
} from "../../base/ids.ts";
import { run, type Steps, waitFor } from "../../base/steps.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import { countRecords, type StoredState } from "../../contracts/log/share.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import type { Shard } from "../coordinator/coordinator.ts";
import { countdown, shareEnvelope } from "../coordinator/groups.ts";
import type { ClusterImage, Topic } from "../metadata/metadata.ts";
import { isOnline } from "../partition/partition.ts";
import type { DeadLetters } from "./dead_letters.ts";
import type { Waiters } from "./fetch/waiters.ts";
import { resume } from "./leader_commands.ts";
import type { OldestJobs } from "./oldest_jobs.ts";
import type { JobLock } from "./select/selector.ts";
import { storedLocksOf } from "./select/stored_locks.ts";
import type { LoadedPartitions } from "./store/loaded_partitions.ts";
import { unread } from "./reset_plans.ts";
import type { ShareHost } from "./share_host.ts";

/** See DescribeShareProgress for the counts. */
export interface PartitionProgress {
  readonly topicId: TopicId;
  readonly topic: string;
  readonly partition: PartitionIndex;
  readonly leaderEpoch: number;
  readonly startOffset: number;
  readonly lag: number;
  readonly inFlight: number;
  readonly retried: number;
  readonly archiving: number;
  readonly dead: number;
  readonly deleted: number;
  readonly deadLetterFailure: string;
  readonly isFull: boolean;
  /** Of the oldest unfinished job, or -1. A survey finds it only on request. */
  readonly ageMs: number;
  /** A request of an HTTP worker waits for a job. */
  readonly isPolled: boolean;
}

type Stored = {
  readonly group: string;
  /** The client that is charged if a leader must load the state. */
  readonly owner: string;
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
  /** A function, because measuring the size of the runs would cost far more than counting them. */
  readonly stateOf: () => StoredState;
};
type Surveyed = ShareMessage<"share-surveyed">["partitions"][number];

/** Bounds the work of one step, and the size of a request to a leader. */
const surveyPartitionsMax = 2000;
const surveyResendMs = 500;
const surveyTimeoutMs = 2000;
const unknown: Surveyed = {
  end: -1,
  inFlight: 0,
  deadLetterFailure: "",
  isFull: false,
  isUnloaded: false,
  heldCount: 0,
  heldRetried: 0,
  ageMs: -1,
  isPolled: false,
};

/** `locks` are those whose records the log has deleted. */
function countHeld(locks: readonly JobLock[]) {
  return { heldCount: locks.length, heldRetried: locks.filter(({ count }) => count > 1).length };
}

/**
 * Calls `done` with a coordinator error, or with NONE and null if this is not a share group. Returns the
 * number of partitions to survey, or 0 if the coordinator is still loading. See `queueTopicsOf` for
 * `heldTopics`.
 */
export function describeProgress(
  host: ShareHost,
  call: Call,
  group: string,
  done: (code: number, partitions: PartitionProgress[] | null) => void,
  heldTopics: readonly string[] | null = null,
): number {
  let count = 0;
  host.groups.execute(
    group,
    (shard) => {
      if (!shard.shares.byId.has(group)) return null;
      const stored = queuePartitions(host, shard, group, heldTopics);
      count = stored.length;
      return stored;
    },
    (code, stored) => {
      if (stored === null) return done(code, null);
      survey(host, stored, false, (byGroup) => done(code, byGroup.get(group) ?? []));
    },
    call,
  );
  return count;
}

type States = ReadonlyMap<PartitionIndex, StoredState>;

/** The partitions of one topic that count for a group. */
export interface QueueTopic {
  readonly size: number;
  states(): States;
}

/**
 * Returns the topics of a group with these stored states. With `heldTopics`, a group that starts at the
 * oldest record counts a partition that no worker has read from its log start. That applies to those topics,
 * and to a topic that the group only has been declared for.
 */
export function queueTopicsOf(
  image: ClusterImage,
  group: string,
  stored: ReadonlyMap<TopicId, States> | undefined,
  heldTopics: readonly string[] | null,
): Map<Topic, QueueTopic> {
  const isUnread = ({ startOffset }: StoredState): boolean => startOffset < 0;
  const countsUnread =
    heldTopics !== null && image.configs.shareRules(group).offsetReset === "earliest";
  const allOf = (topic: Topic): QueueTopic => ({
    size: topic.slots.length,
    states: () =>
      new Map(
        Array.from(topic.slots, (each, i) => {
          const state = stored?.get(topic.id)?.get(partitionIndex(i));
          const startOffset = image.logStartOf(slotOf(each));
          const isStarted = state !== undefined && !isUnread(state);
          return [partitionIndex(i), isStarted ? state : { ...unread, startOffset }] as const;
        }),
      ),
  });
  const topics = new Map<Topic, QueueTopic>();
  for (const [id, states] of stored ?? []) {
    const topic = image.topicById(id);
    if (topic === undefined) continue;
    const isNew = countsUnread && states.values().every(isUnread);
    topics.set(topic, isNew ? allOf(topic) : { size: states.size, states: () => states });
  }
  for (const name of countsUnread ? heldTopics : []) {
    const topic = image.topicByName(name);
    if (topic !== undefined) topics.set(topic, allOf(topic));
  }
  return topics;
}

/** The partitions of `queueTopicsOf`, for a survey. The group need not exist. */
export function queuePartitions(
  { image }: ShareHost,
  shard: Shard | null,
  group: string,
  heldTopics: readonly string[] | null,
): Stored[] {
  const topics = queueTopicsOf(image, group, shard?.shares.byId.get(group)?.partitions, heldTopics);
  const owner = shard?.ownerOf(group) ?? nodeOwner;
  return [...topics].flatMap(([{ id: topicId }, each]) =>
    Array.from(each.states(), ([partition, state]) => {
      return { group, owner, topicId, partition, stateOf: () => state };
    }),
  );
}

/** Surveys many groups, a portion at a time. `stored` has the partitions of each group. */
export function* surveyAll(
  host: ShareHost,
  stored: readonly (readonly Stored[])[],
  findsAges: boolean,
): Steps<Map<string, PartitionProgress[]>> {
  const progress = new Map<string, PartitionProgress[]>();
  for (let at = 0; at < stored.length;) {
    const portion: Stored[] = [];
    for (; at < stored.length && portion.length < surveyPartitionsMax; at += 1)
      for (const partition of elementAt(stored, at)) portion.push(partition);
    const surveyed = yield* waitFor<ReadonlyMap<string, PartitionProgress[]>>((done) =>
      survey(host, portion, findsAges, done),
    );
    for (const [group, partitions] of surveyed) progress.set(group, partitions);
  }
  return progress;
}

/** Sends one request to each leader, for all groups. The result has each group's partitions in order. */
function survey(
  host: ShareHost,
  stored: readonly Stored[],
  findsAges: boolean,
  done: (byGroup: ReadonlyMap<string, PartitionProgress[]>) => void,
): void {
  const { image, partitions } = host;
  const known = stored.flatMap((each) => {
    const topic = image.topicById(each.topicId);
    const slot = topic?.slotOf(each.partition);
    if (topic === undefined || slot === undefined) return [];
    const epoch = image.epochOf(slot);
    const gaps = topic.offsetGapsOf(each.partition);
    return { ...each, slot, topic: topic.name, epoch, logStart: image.logStartOf(slot), gaps };
  });
  const requests = Map.groupBy(known, ({ slot }) => image.leaderOf(slot));
  const results = new Map<string, PartitionProgress[]>();
  const finishOne = countdown(requests.size, () => {
    for (const each of results.values())
      each.sort((a, b) =>
        a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1,
      );
    done(results);
  });
  for (const led of requests.values()) {
    const { slot, group } = elementAt(led, 0);
    const leader = image.leaderOf(slot);
    const finish = (surveyed: readonly Surveyed[]): void => {
      for (const [i, each] of led.entries()) {
        const { topicId, topic, partition, epoch, stateOf, logStart, gaps } = each;
        if (hasDeletedJobs(stateOf(), logStart)) resume(host, each.group, each.owner, each.slot);
        const found = withStoredLocks(host, each, surveyed[i] ?? unknown);
        const { end, inFlight, deadLetterFailure, isFull, ageMs, isPolled } = found;
        const held = { count: found.heldCount, retried: found.heldRetried };
        const atLeader = { inFlight, deadLetterFailure, isFull, ageMs, isPolled };
        const counts = { ...countRecords(stateOf(), logStart, end, gaps, held), ...atLeader };
        const own = results.getOrInsertComputed(each.group, () => []);
        own.push({ topicId, topic, partition, leaderEpoch: epoch, ...counts });
      }
      finishOne();
    };
    if (!isOnline(host, leader)) {
      finish([]);
      continue;
    }
    const request = partitions.peers.requests.open({
      responses: ["share-surveyed"],
      resendMs: surveyResendMs,
      timeoutMs: surveyTimeoutMs,
      send: () => {
        const named = led.map((each) => {
          const start = findsAges ? each.stateOf().startOffset : -1;
          return {
            topicId: each.topicId,
            partition: each.partition,
            group: each.group === group ? "" : each.group,
            ageFrom: start < 0 ? -1 : Math.max(start, each.logStart),
          };
        });
        const message = { request: request.id, group, partitions: named };
        partitions.peers.send(leader, shareEnvelope(slot, { kind: "share-survey", ...message }));
        request.watch(leader);
      },
      onResponse: (_, response: ShareMessage<"share-surveyed">) => {
        request.end();
        finish(response.partitions);
      },
      onFailure: () => finish([]),
    });
    request.send();
  }
}

/** The state does not say which of its retrying jobs, or of the jobs of its keys, the log has deleted. */
function hasDeletedJobs(
  { startOffset, backoffs, ordered }: StoredState,
  logStart: number,
): boolean {
  return startOffset < logStart && (ordered?.unfinished ?? backoffs?.count ?? 0) > 0;
}

/** Stored locks outlast their leader. They expire only once the next one has loaded them. */
function withStoredLocks(
  host: ShareHost,
  { group, owner, slot, logStart, stateOf }: Stored & { slot: Slot; logStart: number },
  surveyed: Surveyed,
): Surveyed {
  const locks = surveyed.isUnloaded ? storedLocksOf(stateOf()) : [];
  if (locks.length === 0 || host.image.slotTopic(slot)?.isMirrored) return surveyed;
  resume(host, group, owner, slot);
  const held = countHeld(locks.filter(({ offset }) => offset < logStart));
  return { ...surveyed, inFlight: locks.length, ...held };
}

interface Leader {
  readonly loaded: LoadedPartitions;
  readonly deadLetters: DeadLetters;
  readonly oldestJobs: OldestJobs;
  readonly fetches: { readonly waiters: Waiters };
}

/** The leader's side of the survey. */
export function onSurvey(
  { image, partitions }: ShareHost,
  { loaded, deadLetters: { failures }, oldestJobs, fetches }: Leader,
  from: NodeId,
  envelope: Slot,
  { group, request, partitions: requested }: ShareMessage<"share-survey">,
): void {
  const slots = requested.map(({ topicId, partition }) =>
    image.topicById(topicId)?.slotOf(partition),
  );
  const positionOf = (slot: Slot, i: number) => {
    const named = elementAt(requested, i);
    return { group: named.group || group, slot, from: named.ageFrom };
  };
  const respond = (): void => {
    const surveyed = slots.map((slot, i) => {
      if (slot === undefined || !partitions.isOpen(slot)) return unknown;
      const found = loaded.find(elementAt(requested, i).group || group, slot);
      const inFlight = found?.state?.inFlightCount ?? 0;
      const deadLetterFailure = (found && failures.get(found)?.reason) ?? "";
      const isFull = found?.state?.isFull(found.rules) ?? false;
      const held = countHeld(found?.state?.locksBelow(image.logStartOf(slot)) ?? []);
      const end = partitions.highWatermarkOf(slot);
      const ageMs = oldestJobs.ageOf(positionOf(slot, i));
      const isUnloaded = !found?.state;
      const isPolled = found !== undefined && fetches.waiters.isPolled(found);
      return { end, inFlight, deadLetterFailure, isFull, isUnloaded, ageMs, isPolled, ...held };
    });
    const response = { kind: "share-surveyed", request, partitions: surveyed } as const;
    partitions.peers.send(from, shareEnvelope(envelope, response));
  };
  const onOpened = countdown(slots.length, () => {
    const positions = slots.flatMap((slot, i) => (slot === undefined ? [] : positionOf(slot, i)));
    run(oldestJobs.lookUp(positions.filter((each) => each.from >= 0)), respond);
  });
  // A partition that is recovering its epoch would delay the others.
  for (const slot of slots)
    if (slot !== undefined && image.epochStateOf(slot) !== "recovering")
      partitions.whenOpen(slot, onOpened);
    else onOpened();
}
