// ListQueues (1034): what one node knows about many queues. A client sends it to every node, and joins the
// responses (ADR 268). A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  int64,
  partitionIndex,
  string,
} from "../schema.ts";
import { jobSettings } from "./1031_declare_queue.ts";
import { partitionProgress } from "./1030_describe_share_progress.ts";

export const ListQueues = api("ListQueues", {
  key: 1034,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** Selects the groups that have this name or a topic of this name. */
    name: string.nullable(),
    /**
     * Also return `redrives`, `deadLetterLogs` and `delays`. With a name, they cover the group and the topic
     * of that name, the groups that hold that topic, and the topics that this group holds.
     */
    includeRelated: bool,
    /** Look up each queue's oldest job. Without that, no queue has the standstill "no-worker". */
    includeAges: bool.tag(0),
    /** Unless it is empty, it selects these groups in place of `name`. A node may ignore it. */
    groupIds: array(string).tag(1),
  },
  response: {
    /** With an error, the groups of some shards are missing. */
    errorCode: int16,
    /** The partitions of `__consumer_offsets` that the response covers, and all that there are. */
    servedShardCount: int32,
    shardCount: int32,
    /** The share groups that this node coordinates. */
    groups: array({
      groupId: string,
      memberCount: int32,
      attempts: int32,
      backoffMs: int32,
      maxBackoffMs: int32,
      isOrdered: bool,
      allowsCompaction: bool,
      ...jobSettings,
      /** Empty if the queue drops failed jobs. */
      deadLetterTopic: string,
      /** Another group has the same dead-letter topic. */
      sharesDeadLetterTopic: bool,
      /** 0 if the topic does not exist, and -1 if the caller may not describe it. */
      deadLetterPartitionCount: int32,
      topics: array({
        name: string,
        partitionCount: int32,
        /** "declared", "first-use", or empty. */
        hold: string,
        /** The limits that delete unfinished jobs. -1 means no limit. */
        retentionMs: int64,
        retentionBytes: int64,
        isCompacted: bool,
        /** The topic has had a delayed record. */
        hasDelays: bool,
        /** The members that subscribe to the topic, or -1 if only the group's count is known. */
        memberCount: int32.default(-1).tag(0),
        hasHttpWorker: bool.tag(1),
        /** How long the queue has had no worker, as far as its current coordinator knows. */
        workerIdleMs: int64.tag(2),
        /** -1 without an unfinished job, or if its age is unknown. */
        oldestJobAgeMs: int64.default(-1).tag(3),
        /** The jobs that have died in a row. */
        deathCount: int64.tag(4),
        /** "no-worker", "failing", or empty. */
        standstill: string.tag(5),
        /** A request of an HTTP worker waits for a job at this moment. */
        isPolled: bool.tag(6),
        /** The groups that hold the topic, including those that the caller may not describe. */
        holdCount: int32.tag(20),
      }),
      /** Includes the topics that the caller may not describe. */
      topicCount: int32.tag(20),
      /** As in DescribeShareProgress. */
      deadLetterProblem: string,
      partitions: partitionProgress,
    }),
    /** The progress of redrives that this node stores, by the group of the queue. */
    redrives: array({
      groupId: string,
      topic: string,
      partition: partitionIndex,
      offset: int64,
      metadata: string,
    }),
    /** The partitions of dead-letter topics that this node leads. */
    deadLetterLogs: array({
      topic: string,
      partition: partitionIndex,
      start: int64,
      end: int64,
      /** The offsets [from, to) that a failover has left unused. */
      gaps: array({ from: int64, to: int64 }).tag(0),
    }),
    /** The delayed records that this node has loaded, by the topic that they wait for. */
    delays: array({ topic: string, count: int64 }),
  },
});
export type ListQueuesRequest = RequestOf<typeof ListQueues>;
export type ListQueuesResponse = ResponseOf<typeof ListQueues>;
