// PreviewRetention (1022): the records that a config change would delete from the partitions that one
// node leads. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int64Saturated,
  int8,
  string,
} from "../schema.ts";

export const PreviewRetention = api("PreviewRetention", {
  key: 1022,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** A topic or a broker, as in IncrementalAlterConfigs. */
    resourceType: int8,
    resourceName: string,
    /** Null deletes the config. */
    configs: array({ name: string, value: string.nullable() }),
  },
  response: {
    /** NONE or an authorization error. */
    errorCode: int16,
    /** The topics whose retention becomes stricter, whose compaction begins, or whose tiering ends. */
    topics: array({
      name: string,
      /** All counts are offsets, and the one for retention.bytes is an estimate. */
      retained: int64Saturated,
      expired: int64Saturated,
      startsCompaction: bool,
      /** False if an unavailable partition is not counted. */
      isComplete: bool,
    }),
  },
});
export type PreviewRetentionRequest = RequestOf<typeof PreviewRetention>;
export type PreviewRetentionResponse = ResponseOf<typeof PreviewRetention>;
