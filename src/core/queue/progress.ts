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
import type { Call } from "../../contracts/host/node_contract.ts";
import { countRecords, type StoredState } from "../../contracts/log/share.ts";
import { countdown, shareEnvelope } from "../coordinator/groups.ts";
import { isOnline } from "../partition/partition.ts";
import type { DeadLetters } from "./dead_letters.ts";
import type { LoadedPartitions } from "./store/loaded_partitions.ts";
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
}

type Stored = {
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
  /** A function, because measuring the size of the runs would cost far more than counting them. */
  readonly stateOf: () => StoredState;
};
type Surveyed = ShareMessage<"share-surveyed">["partitions"][number];

const surveyResendMs = 500;
const surveyTimeoutMs = 2000;
const unread = { runs: [], packedRuns: [], deadCount: 0, deletedCount: 0 };
const unknown: Surveyed = { end: -1, inFlight: 0, deadLetterFailure: "", isFull: false };

/**
 * Calls `done` with a coordinator error, or with NONE and null if this is not a share group. Returns the
 * number of partitions to survey, or 0 if the coordinator is still loading. In `queueTopics`, a partition
 * that no worker has read counts from its log start.
 */
export function describeProgress(
  host: ShareHost,
  call: Call,
  group: string,
  done: (code: number, partitions: PartitionProgress[] | null) => void,
  queueTopics: readonly string[] = [],
): number {
  let count = 0;
  host.groups.execute(
    group,
    ({ shares }) => {
      const topics = shares.byId.get(group)?.partitions;
      if (topics === undefined) return null;
      const all = new Map<TopicId, ReadonlyMap<PartitionIndex, StoredState>>(topics);
      for (const topic of queueTopics.flatMap((name) => host.image.topicByName(name) ?? [])) {
        const states = Array.from(topic.slots, (each, i) => {
          const state = topics.get(topic.id)?.get(partitionIndex(i));
          const isStarted = state !== undefined && state.startOffset >= 0;
          const startOffset = host.image.logStartOf(slotOf(each));
          return [partitionIndex(i), isStarted ? state : { ...unread, startOffset }] as const;
        });
        all.set(topic.id, new Map(states));
      }
      return [...all].flatMap(([topicId, partitions]) =>
        Array.from(partitions, ([partition, state]) => {
          count += 1;
          return { topicId, partition, stateOf: () => state };
        }),
      );
    },
    (code, stored) => {
      if (stored === null) return done(code, null);
      survey(host, group, stored, (partitions) => done(code, partitions));
    },
    call,
  );
  return count;
}

function survey(
  host: ShareHost,
  group: string,
  stored: readonly Stored[],
  done: (partitions: PartitionProgress[]) => void,
): void {
  const { image, partitions } = host;
  const known = stored.flatMap((each) => {
    const topic = image.topicById(each.topicId);
    const slot = topic?.slotOf(each.partition);
    if (topic === undefined || slot === undefined) return [];
    const epoch = image.epochOf(slot);
    return { ...each, slot, topic: topic.name, epoch, logStart: image.logStartOf(slot) };
  });
  const byLeader = Map.groupBy(known, ({ slot }) => image.leaderOf(slot));
  const results: PartitionProgress[] = [];
  const finishOne = countdown(byLeader.size, () =>
    done(
      results.sort((a, b) =>
        a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1,
      ),
    ),
  );
  for (const [leader, led] of byLeader) {
    const finish = (surveyed: readonly Surveyed[]): void => {
      for (const [i, { topicId, topic, partition, epoch, stateOf, logStart }] of led.entries()) {
        const { end, ...atLeader } = surveyed[i] ?? unknown;
        const counts = { ...countRecords(stateOf(), logStart, end), ...atLeader };
        results.push({ topicId, topic, partition, leaderEpoch: epoch, ...counts });
      }
      finishOne();
    };
    // A listing describes one group after another, and would wait for the timeout of each.
    if (!isOnline(host, leader)) {
      finish([]);
      continue;
    }
    const request = partitions.peers.requests.open({
      responses: ["share-surveyed"],
      resendMs: surveyResendMs,
      timeoutMs: surveyTimeoutMs,
      send: () => {
        const message = {
          kind: "share-survey",
          request: request.id,
          group,
          partitions: led,
        } as const;
        partitions.peers.send(leader, shareEnvelope(elementAt(led, 0).slot, message));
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

/** The leader's side of the survey. */
export function onSurvey(
  { image, partitions }: ShareHost,
  loaded: LoadedPartitions,
  { failures }: DeadLetters,
  from: NodeId,
  envelope: Slot,
  { group, request, partitions: requested }: ShareMessage<"share-survey">,
): void {
  const slots = requested.map(({ topicId, partition }) =>
    image.topicById(topicId)?.slotOf(partition),
  );
  const onOpened = countdown(slots.length, () => {
    const surveyed = slots.map((slot) => {
      if (slot === undefined || !partitions.isOpen(slot)) return unknown;
      const found = loaded.find(group, slot);
      const inFlight = found?.state?.inFlightCount ?? 0;
      const deadLetterFailure = (found && failures.get(found)?.reason) ?? "";
      const isFull = found?.state?.isFull(found.rules) ?? false;
      return { end: partitions.highWatermarkOf(slot), inFlight, deadLetterFailure, isFull };
    });
    const response = { kind: "share-surveyed", request, partitions: surveyed } as const;
    partitions.peers.send(from, shareEnvelope(envelope, response));
  });
  // A partition that is recovering its epoch would delay the others.
  for (const slot of slots)
    if (slot !== undefined && image.epochStateOf(slot) !== "recovering")
      partitions.whenOpen(slot, onOpened);
    else onOpened();
}
