// DescribeLogDirs (35): disk usage on this broker. v2 flexible; v3 top-level error code;
// v4 size of the volume (KIP-827); v5 cordoned directories (KIP-1066).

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

export const DescribeLogDirs = api("DescribeLogDirs", {
  key: 35,
  versions: [1, 5],
  flexible: 2,
  request: {
    /** Null = all topics. */
    topics: array({ topic: string, partitions: array(partitionIndex) }).nullable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** NONE or CLUSTER_AUTHORIZATION_FAILED. */
    errorCode: int16.since(3).ignorable(),
    results: array({
      /** NONE or KAFKA_STORAGE_ERROR. */
      errorCode: int16,
      /** Absolute path. */
      logDir: string,
      topics: array({
        name: string,
        partitions: array({
          partitionIndex,
          /** Size of the partition on disk, in bytes. */
          partitionSize: int64,
          /** How many offsets this replica lags. */
          offsetLag: int64,
          /** Always false: replicas do not move between log directories. */
          isFutureKey: bool,
        }),
      }),
      /** Bytes of the volume; -1 = unknown. */
      totalBytes: int64.since(4).default(-1).ignorable(),
      /** Bytes free on the volume; -1 = unknown. */
      usableBytes: int64.since(4).default(-1).ignorable(),
      /** A cordoned directory accepts no new partitions. */
      isCordoned: bool.since(5).ignorable(),
    }),
  },
});
export type DescribeLogDirsRequest = RequestOf<typeof DescribeLogDirs>;
export type DescribeLogDirsResponse = ResponseOf<typeof DescribeLogDirs>;
