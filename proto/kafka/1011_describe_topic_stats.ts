// DescribeTopicStats (1011): one node's share of the size and traffic of many topics, and their state
// as that node sees it. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int32,
  int64,
  int64Saturated,
  string,
} from "../schema.ts";
import { topicRates } from "./1010_describe_traffic.ts";

export const DescribeTopicStats = api("DescribeTopicStats", {
  key: 1011,
  versions: [0, 0],
  flexible: 0,
  request: { topics: array(string), includeReplicas: bool, includeHistory: bool },
  response: {
    /** Without the topics that do not exist or that the caller may not describe. */
    topics: array({
      name: string,
      /** The topic's retained data on this node. */
      localBytes: int64,
      /** The partitions that this node serves as the leader. The next two fields cover only those. */
      servedCount: int32,
      /** The offsets from the log start offset to the high watermark. */
      offsetCount: int64Saturated,
      remoteBytes: int64,
      /** The waiting records and schedules, or -1 unless this node serves the topic's delay partition. */
      waitingCount: int64.default(-1).tag(0),
      /** In the latest sample. */
      ...topicRates,
      /** The unavailable partitions that this node leads. */
      failingCount: int32,
      /** With `includeReplicas`, the state of all partitions. Otherwise 0 and empty. */
      unavailableCount: int32,
      underReplicatedCount: int32,
      replicas: array({
        node: int32,
        leaderCount: int32,
        replicaCount: int32,
        outOfSyncCount: int32,
      }),
    }),
    /** With `includeHistory`, the samples of the first topic that this node has taken or copied. */
    history: array({ node: int32, timeMs: int64, ...topicRates }),
  },
});
export type DescribeTopicStatsRequest = RequestOf<typeof DescribeTopicStats>;
export type DescribeTopicStatsResponse = ResponseOf<typeof DescribeTopicStats>;
