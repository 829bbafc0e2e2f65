// DescribeTraffic (1010): one node's traffic counters since it started. A Pyralog extension that lets
// any node report the throughput of the whole cluster. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  float64,
  int16,
  int32,
  int64,
  int64Saturated,
  uuid,
} from "../schema.ts";

const counters = {
  /** Appended as leader, including internal topics. */
  producedRecords: int64Saturated,
  producedBytes: int64,
  fetchedBytes: int64,
  /** Produce requests, including those that were slower than the last bucket. */
  produceCount: int64,
  /** Cumulative: `count` Produce requests took at most `ms`. */
  produceLatency: array({ ms: float64, count: int64 }),
};

export const topicRates = {
  recordsPerSecond: float64,
  bytesInPerSecond: float64,
  bytesOutPerSecond: float64,
};

export const DescribeTraffic = api("DescribeTraffic", {
  key: 1010,
  versions: [0, 0],
  flexible: 0,
  request: {
    includeHistory: bool.tag(0),
    /** A node that keeps copies sends the time of its newest one, or 0 (ADR 162). */
    copyAfterMs: int64.default(-1).tag(1),
  },
  response: {
    errorCode: int16,
    ...counters,
    /** Earlier values of the counters, oldest first. `timeMs` is Unix ms. */
    history: array({ timeMs: int64, ...counters }).tag(0),
    /** With `includeHistory`, the samples that this node has copied from other nodes. */
    peerHistory: array({ node: int32, timeMs: int64, ...counters }).tag(1),
    /** This node's latest samples after `copyAfterMs`, with its busiest topics. */
    copies: array({
      timeMs: int64,
      ...counters,
      topics: array({ topicId: uuid, ...topicRates }),
    }).tag(2),
  },
});
export type DescribeTrafficRequest = RequestOf<typeof DescribeTraffic>;
export type DescribeTrafficResponse = ResponseOf<typeof DescribeTraffic>;
