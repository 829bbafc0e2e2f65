// The HTTP polls of consumer groups on the node that received them (ADR 53). A poll lists the free
// partitions at the coordinator, fetches as its own caller, and then leases what it has read:
//
//   1. Polls A and B both find partition 0 free at offset 7.
//   2. Records arrive. A leases the partition at offset 7 and responds.
//   3. The coordinator rejects B's lease, so B discards its records and starts over.

import { LeaseAction } from "../../../../proto/records/lease_partitions.ts";
import { elementAt } from "../../../base/arrays.ts";
import { partitionIndex } from "../../../base/ids.ts";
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
  /** If set, `ends` skip only this record. */
  readonly undecodable?: UndecodableRecord;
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
  const reader = new Poll(session, topic, new Map(starts), fetchBytes, true, poll.isolation);
  try {
    return await claim(poll, starts, await read(poll, starts, reader));
  } finally {
    reader.stop();
  }
}

/** If an offset is new or was reset, no records come with the result. */
async function read(poll: GroupPoll, starts: Positions, reader: Poll): Promise<ReadResult> {
  // "latest" must be committed first, or an expired lease would resume at a later offset.
  const unset = [...starts].flatMap(([partition, offset]) => (offset < 0 ? [partition] : []));
  if (unset.length > 0) {
    const time = poll.from === "latest" ? latest : earliest;
    const offsets = await offsetsAt(poll.session, poll.topic, time, poll.isolation, unset);
    return {
      page: new Page(),
      ends: new Map(unset.map((each) => [each, elementAt(offsets, each)])),
    };
  }
  try {
    const page = await reader.readOnce(poll.maxRecords, poll.waitMs);
    const ends = reader.positions;
    const rewound = new Map(
      ends.entries().filter(([partition, end]) => end < (starts.get(partition) ?? 0)),
    );
    return rewound.size > 0 ? { page: new Page(), ends: rewound } : { page, ends };
  } catch (error) {
    if (!(error instanceof UndecodableRecord)) throw error;
    return { page: new Page(), ends: new Map([[error.partition, error.next]]), undecodable: error };
  }
}

/** Leases the partitions that the read has advanced, or commits them if it has nothing to deliver. */
async function claim(
  { session, group, topic, leaseMs, signal, client }: GroupPoll,
  starts: Positions,
  { page, ends, undecodable }: ReadResult,
): Promise<Outcome> {
  const partitions = [...starts]
    .map(([partition, start]) => ({ partition, start, end: ends.get(partition) ?? start }))
    .filter(({ start, end }) => start !== end);
  if (partitions.length === 0 || signal.aborted) return "empty";
  const action =
    page.count === 0 && undecodable === undefined ? LeaseAction.skip : LeaseAction.lease;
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
    member: { id: response.memberId, epoch: response.memberEpoch },
    token,
    expiresAt: response.expiresAt,
    ends: partitions.map(({ partition, end }) => ({ partition, offset: end })),
  };
  if (undecodable === undefined) return { page, lease };
  // The record is leased like any other, so the next polls serve the remaining partitions.
  throw new Problem(
    undecodable.slug,
    `${undecodable.summary}. To skip it, acknowledge the lease in "skipLease".`,
    { ...undecodable.extra, skipLease: encodeLease(lease) },
  );
}
