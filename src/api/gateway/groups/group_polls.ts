// The HTTP polls of consumer groups on the node that received them (ADR 53). A poll lists the free
// partitions at the coordinator, fetches as its own caller, and then leases what it has read:
//
//   1. Polls A and B both find partition 0 free at offset 7.
//   2. Records arrive. A leases the partition at offset 7 and responds.
//   3. The coordinator rejects B's lease, so B discards its records and starts over.

import { LeaseAction } from "../../../../proto/records/lease_partitions.ts";
import { elementAt } from "../../../base/arrays.ts";
import { noTopicId, partitionIndex } from "../../../base/ids.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { Isolation } from "../../../wire/markers.ts";
import { Page } from "../../../record_codec/record_codec.ts";
import { Poll, UndecodableRecord } from "../poll.ts";
import { earliest, latest, offsetsAt, type Positions } from "../positions.ts";
import { Problem, shuttingDown } from "../problems.ts";
import type { Session } from "../session.ts";
import { currentTopic, encodeLease, type Lease, requestLease } from "./lease.ts";

export interface PollOptions {
  readonly maxRecords: number;
  readonly leaseMs: number;
  readonly waitMs: number;
  readonly from: "earliest" | "latest";
  readonly isolation: Isolation;
}

interface GroupPoll extends PollOptions {
  readonly session: Session;
  readonly group: string;
  readonly topic: Topic;
  /** Fires when the client disconnects. */
  readonly client: AbortSignal;
  /** Also fires when the node shuts down. */
  readonly signal: AbortSignal;
}

interface Delivery {
  readonly lease: Lease;
  readonly page: Page;
}

interface ReadResult {
  readonly page: Page;
  readonly ends: Positions;
  /** If set, `ends` skip only the records that cannot be delivered for this reason. */
  readonly obstacle?: Pick<UndecodableRecord, "slug" | "summary" | "extra">;
}

type Outcome = Delivery | "empty" | "retry";

/** How often a waiting poll looks for partitions that have become free. */
const recheckMs = 500;
/** How long a poll may exceed its wait, to skip aborted records or after other polls were faster. */
const overtimeMsMax = 5000;
/** Lets the commit of the faster poll finish. */
const conflictBackoffMs = 2;
const fetchBytes = 1024 * 1024;

export class GroupPolls {
  /**
   * The polls that wait for the same records, as the functions that wake them. Only the first one
   * fetches, so that a new record is not read once for each idle worker.
   */
  readonly #queues = new Map<string, Set<() => void>>();

  /** Returns null if no free partition has records within `waitMs`, or if the client leaves. */
  async poll(request: Omit<GroupPoll, "signal">): Promise<Delivery | null> {
    const { session, waitMs } = request;
    const { gateway } = session;
    const shutdown = new AbortController();
    const poll = { ...request, signal: AbortSignal.any([request.client, shutdown.signal]) };
    gateway.polls.add(shutdown);
    try {
      const now = performance.now();
      const delivery = (await pollUntil(poll, now)) ?? (await this.#wait(poll, now + waitMs));
      if (delivery === null && shutdown.signal.aborted) throw shuttingDown();
      return delivery;
    } finally {
      gateway.polls.delete(shutdown);
    }
  }

  async #wait(poll: GroupPoll, deadline: number): Promise<Delivery | null> {
    const { session, group, topic, isolation, signal } = poll;
    if (signal.aborted || performance.now() >= deadline) return null;
    const key = Bun.SHA256.hash(
      JSON.stringify([session.owner, group, topic.id, isolation]),
      "base64",
    );
    const queue = this.#queues.get(key) ?? new Set();
    const woken = Promise.withResolvers<void>();
    const wake = (): void => woken.resolve();
    this.#queues.set(key, queue.add(wake));
    const timer = setTimeout(wake, deadline - performance.now());
    signal.addEventListener("abort", wake);
    try {
      session.park();
      if (queue.size > 1) await woken.promise;
      return await pollUntil(poll, deadline);
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      queue.delete(wake);
      const [wakeFirst] = queue;
      if (wakeFirst === undefined) this.#queues.delete(key);
      else wakeFirst();
    }
  }
}

/** Throws `unknown-topic`. A group with `latest` has then begun, and later gets all records (ADR 205). */
export async function topicToPoll(
  session: Session,
  group: string,
  name: string,
  from: PollOptions["from"],
): Promise<Topic> {
  if (from === "latest" && session.findTopic(name) === undefined)
    await requestLease(session, group, { name, id: noTopicId }, { action: LeaseAction.awaitTopic });
  return session.topic(name);
}

/** `deadline` is in monotonic ms. */
async function pollUntil(poll: GroupPoll, deadline: number): Promise<Delivery | null> {
  const { session, signal } = poll;
  for (;;) {
    // An attempt visits every partition, and many polls can resume from one timer.
    await session.nextSlice();
    if (signal.aborted) return null;
    const waitMs = Math.ceil(Math.max(0, Math.min(recheckMs, deadline - performance.now())));
    const outcome = await attempt({ ...poll, topic: currentTopic(session, poll.topic), waitMs });
    if (typeof outcome === "object") return outcome;
    if (performance.now() >= deadline + (outcome === "retry" ? overtimeMsMax : 0)) return null;
  }
}

async function attempt(poll: GroupPoll): Promise<Outcome> {
  const { session, group, topic } = poll;
  const { free } = await requestLease(session, group, topic, { action: LeaseAction.list });
  // The coordinator can learn of a new partition before this node does.
  const known = free.filter(({ partition }) => partition < topic.slots.length);
  if (known.length === 0) {
    await Bun.sleep(poll.waitMs);
    return "empty";
  }
  const starts = new Map(known.map(({ partition, offset }) => [partitionIndex(partition), offset]));
  const isNew = starts.values().every((offset) => offset < 0);
  if (isNew && poll.from === "latest" && (await beginAtEnd(poll))) return "retry";
  const reader = new Poll(session, topic, new Map(starts), fetchBytes, true, poll.isolation);
  reader.skipsRedriven = true;
  try {
    return await claim(poll, starts, await read(poll, starts, reader));
  } finally {
    reader.stop();
  }
}

/** Commits the end of every partition. Returns false if the group has begun the topic (ADR 205). */
async function beginAtEnd({ session, group, topic, isolation }: GroupPoll): Promise<boolean> {
  const ends = await offsetsAt(session, topic, latest, isolation);
  const partitions = ends.map((end, partition) => ({ partition, start: -1, end }));
  const request = { action: LeaseAction.skip, isStart: true, partitions };
  return (await requestLease(session, group, topic, request)).isApplied;
}

/** If an offset is new or was reset, no records come with the result. */
async function read(poll: GroupPoll, starts: Positions, reader: Poll): Promise<ReadResult> {
  // A lease needs a committed offset to return to.
  const unset = [...starts].flatMap(([partition, offset]) => (offset < 0 ? [partition] : []));
  if (unset.length > 0) {
    const offsets = await offsetsAt(poll.session, poll.topic, earliest, poll.isolation, unset);
    return {
      page: new Page(),
      ends: new Map(unset.map((each) => [each, elementAt(offsets, each)])),
    };
  }
  try {
    const page = await reader.readOnce(poll.maxRecords, poll.waitMs);
    if (reader.trimmed.size > 0) return gapOf(poll, starts, reader.trimmed);
    const ends = reader.positions;
    const rewound = new Map(
      ends.entries().filter(([partition, end]) => end < (starts.get(partition) ?? 0)),
    );
    return rewound.size > 0 ? { page: new Page(), ends: rewound } : { page, ends };
  } catch (error) {
    if (!(error instanceof UndecodableRecord)) throw error;
    if (reader.trimmed.size > 0) return gapOf(poll, starts, reader.trimmed);
    return { page: new Page(), ends: new Map([[error.partition, error.next]]), obstacle: error };
  }
}

/** `ends` has the log start of the partitions in which that is after the group's offset. */
function gapOf({ group, topic }: GroupPoll, starts: Positions, ends: Positions): ReadResult {
  const gaps = [...starts].flatMap(([partition, offset]) => {
    const next = ends.get(partition);
    return next === undefined ? [] : { partition, offset, next };
  });
  const { partition, offset, next } = elementAt(gaps, 0);
  const others = gaps.length > 1 ? `, and records of the other partitions in "gaps",` : "";
  const summary = `offsets ${offset} to ${next - 1} of partition ${partition} of "${topic.name}"${others} were deleted before group "${group}" read them`;
  return {
    page: new Page(),
    ends,
    obstacle: { slug: "records-deleted", summary, extra: { gaps } },
  };
}

/** Leases the partitions that the read has advanced, or commits them if it has nothing to deliver. */
async function claim(
  { session, group, topic, leaseMs, signal, client }: GroupPoll,
  starts: Positions,
  { page, ends, obstacle }: ReadResult,
): Promise<Outcome> {
  const partitions = [...starts]
    .map(([partition, start]) => ({ partition, start, end: ends.get(partition) ?? start }))
    .filter(({ start, end }) => start !== end);
  if (partitions.length === 0 || signal.aborted) return "empty";
  const action = page.count === 0 && obstacle === undefined ? LeaseAction.skip : LeaseAction.lease;
  const token = crypto.getRandomValues(new Uint8Array(8)).toHex();
  // A lease that no worker receives would block its partitions. If this fails too, the lease expires.
  const release = () =>
    Promise.allSettled([
      requestLease(session, group, topic, { action: LeaseAction.release, token, partitions }),
    ]);
  const request = { action, token, leaseMs, partitions };
  const response = await requestLease(session, group, topic, request).catch((error: unknown) => {
    void release();
    throw error;
  });
  if (!response.isApplied) await Bun.sleep(conflictBackoffMs);
  if (!response.isApplied || action === LeaseAction.skip) return "retry";
  if (client.aborted) return release().then(() => "empty");
  session.checkAccess();
  const lease = {
    group,
    topic: topic.name,
    topicId: topic.id,
    token,
    expiresAt: response.expiresAt,
    ends: partitions.map(({ partition, end }) => ({ partition, offset: end })),
  };
  if (obstacle === undefined) return { page, lease };
  // These records are leased like any others, so the next polls serve the remaining partitions.
  throw new Problem(
    obstacle.slug,
    `${obstacle.summary}. To continue after that, acknowledge the lease in "skipLease".`,
    { ...obstacle.extra, skipLease: encodeLease(lease) },
  );
}
