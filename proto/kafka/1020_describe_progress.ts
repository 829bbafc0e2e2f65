// DescribeProgress (1020): how a group has advanced recently, from the samples that its coordinator
// takes. A Pyralog extension. Flexible from v0.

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
  string,
} from "../schema.ts";

/** `GroupProgress` in src/contracts/operations/recent_activity.ts documents the fields. */
export const DescribeProgress = api("DescribeProgress", {
  key: 1020,
  versions: [0, 0],
  flexible: 0,
  request: { groupId: string },
  response: {
    /** NONE, GROUP_AUTHORIZATION_FAILED or a coordinator error. */
    errorCode: int16,
    coordinator: int32,
    /** Topics with committed offsets that the members do not subscribe to. */
    unsubscribedTopics: array(string),
    isStandalone: bool,
    rebalanceAgesMs: array(int64),
    /** Empty unless the caller may describe all of the group's topics. */
    history: array({ ageMs: int64, lag: int64Saturated }),
    partitions: array({
      topic: string,
      partition: int32,
      offset: int64,
      stalledMs: int64,
      delayMs: int64,
      commitIntervalMs: int64,
      produceRate: float64,
      consumeRate: float64,
    }),
    activeMs: int64.tag(0),
  },
});
export type DescribeProgressRequest = RequestOf<typeof DescribeProgress>;
export type DescribeProgressResponse = ResponseOf<typeof DescribeProgress>;
