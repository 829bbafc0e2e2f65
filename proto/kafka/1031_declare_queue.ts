// DeclareQueue (1031): creates or updates a topic, a share group and its dead-letter topic. A Pyralog
// extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  int64,
  string,
} from "../schema.ts";

const configs = array({ name: string, value: string });

/** A limit of 0 is none. */
export const jobSettings = {
  isPaused: bool.tag(10),
  isTracked: bool.tag(11),
  isFair: bool.tag(12),
  concurrency: int32.tag(13),
  concurrencyPerKey: int32.tag(14),
  rateLimitMax: int32.tag(15),
  /** At most 2^31 - 1. A longer period is in `longRateLimitPerMs`, which is otherwise 0. */
  rateLimitPerMs: int32.tag(16),
  longRateLimitPerMs: int64.tag(17),
  repeatsAfterCrash: bool.default(true).tag(18),
};

export const DeclareQueue = api("DeclareQueue", {
  key: 1031,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    topic: string,
    /** A topic with fewer partitions gets more. -1 selects num.partitions for a new topic. */
    partitions: int32.default(-1),
    /** For the topics that do not exist yet. -1 selects default.replication.factor. */
    replicationFactor: int16.default(-1),
    /** Configs that are not listed keep their values. */
    topicConfigs: configs,
    groupConfigs: configs,
    /** Succeed although the queue has no hold, and the caller may not set one. */
    allowsExpiry: bool.tag(0),
    /** The user has named no group, so the request must not add a second queue to the topic. */
    isGroupImplied: bool.tag(1),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    partitions: int32,
    attempts: int32,
    backoffMs: int32,
    maxBackoffMs: int32,
    /** Empty if the queue drops failed jobs. */
    deadLetterTopic: string,
    /** Whether the cluster's default retention leaves the queue's unfinished jobs alone. */
    isHeld: bool,
    isOrdered: bool,
    allowsCompaction: bool.tag(0),
    ...jobSettings,
  },
});
export type DeclareQueueRequest = RequestOf<typeof DeclareQueue>;
export type DeclareQueueResponse = ResponseOf<typeof DeclareQueue>;
