// LeasePartitions: from a node that serves an HTTP poll or acknowledgment to the group's
// coordinator (ADR 53). Only the peer transport carries it.

import { api, array, bool, int8, int16, int32, int64, string, uuid } from "../schema.ts";

/** Each action applies to all of its partitions or to none, and is safe to repeat. */
export const LeaseAction = {
  /** Returns the partitions without a lease, in the order in which to read them. */
  list: 0,
  /** Leases partitions that are free and committed at `start`. */
  lease: 1,
  /** Commits `end` for partitions that are free and committed at `start`. */
  skip: 2,
  /** Commits `end` for the partitions that are below it, if `token` still has their lease. */
  acknowledge: 3,
  /** Ends the lease of `token`, and leaves its partitions at `start`. */
  release: 4,
  /** The sender knows no such topic. Unless the group has begun it, none of its records are old. */
  awaitTopic: 5,
} as const;

export const LeasePartitions = api("LeasePartitions", {
  key: 1040,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    topic: string,
    topicId: uuid,
    action: int8,
    /** Identifies a lease. The sender chooses it. */
    token: string,
    leaseMs: int32,
    partitions: array({ partition: int32, start: int64, end: int64 }),
    /** For `skip`: applies to every partition, free or not, unless the group has begun the topic. */
    isStart: bool.tag(0),
  },
  response: {
    errorCode: int16,
    /** Always empty. It keeps its place in the encoding. */
    slug: string,
    /** With an error: the detail of the HTTP client's problem. */
    detail: string,
    /** False if the action's condition did not hold. */
    isApplied: bool,
    /** Always empty and 0. They keep their places in the encoding. */
    memberId: string,
    memberEpoch: int32,
    /** For `lease`: the end of the lease in Unix ms. */
    expiresAt: int64,
    /** For `list`. The offset is -1 if none is committed. */
    free: array({ partition: int32, offset: int64 }),
  },
});
