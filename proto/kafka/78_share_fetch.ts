// ShareFetch (78): acquires records for a member of a share group, after applying the acknowledgments
// that it carries (KIP-932). v2 adds the acquire mode (KIP-1206) and lock renewal (KIP-1222).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int8,
  int16,
  int32,
  int64,
  partitionIndex,
  records,
  string,
  uuid,
} from "../schema.ts";
import {
  acknowledgedTopics,
  currentLeader,
  nodeEndpoints,
  shareSession,
} from "./79_share_acknowledge.ts";

export const ShareFetch = api("ShareFetch", {
  key: 78,
  versions: [1, 2],
  flexible: 0,
  request: {
    ...shareSession,
    maxWaitMs: int32,
    minBytes: int32,
    /** The first batch may exceed it. */
    maxBytes: int32.default(0x7fffffff),
    maxRecords: int32,
    /** The preferred length of the acquired ranges. */
    batchSize: int32,
    /** 0 may exceed `maxRecords` to finish a batch, and 1 may not. */
    shareAcquireMode: int8.since(2).ignorable(),
    /** Must be set if a lock is renewed. The request then fetches nothing. */
    isRenewAck: bool.since(2),
    /** These partitions are added to the session. */
    topics: acknowledgedTopics,
    forgottenTopicsData: array({ topicId: uuid, partitions: array(partitionIndex) }),
    /** A Pyralog extension: the response may set `wasAbandoned`. */
    includeAbandoned: bool.tag(extensionTag),
    /** A Pyralog extension: after a change of leader, the member acknowledges its records at the new one. */
    keepsLocks: bool.tag(extensionTag + 1),
    /** A Pyralog extension: the member renews a record that is `isProvisional` before it starts on it. */
    confirmsStarts: bool.tag(extensionTag + 2),
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    acquisitionLockTimeoutMs: int32,
    responses: array({
      topicId: uuid,
      partitions: array({
        partitionIndex,
        errorCode: int16,
        errorMessage: string.nullable(),
        acknowledgeErrorCode: int16,
        acknowledgeErrorMessage: string.nullable(),
        currentLeader,
        /** Whole batches. They may contain records that were not acquired. */
        records,
        /** The offsets that the member now holds, ascending and inclusive. */
        acquiredRecords: array({
          firstOffset: int64,
          lastOffset: int64,
          deliveryCount: int16,
          /** A Pyralog extension: the previous holder lost its connection or let the lock expire. */
          wasAbandoned: bool.tag(extensionTag),
          /** A Pyralog extension: if the member abandons it before a renewal, this delivery does not count. */
          isProvisional: bool.tag(extensionTag + 1),
        }),
      }),
    }),
    nodeEndpoints,
    /** A Pyralog extension, set only with `includeAbandoned`: a key's next record waits for an outcome. */
    isOrdered: bool.tag(extensionTag + 20),
    /** Likewise: the queue applies the headers of jobs, and takes results and progress. */
    isTracked: bool.tag(extensionTag + 21),
    /** Likewise: each acquired record counts against a limit or would die in a crash, so fetch only what can start at once. */
    isLimited: bool.tag(extensionTag + 22),
    /** Likewise: more jobs will start when the rate limit allows it, so the queue is not empty. */
    isThrottled: bool.tag(extensionTag + 23),
    /** A Pyralog extension, set only with `keepsLocks`: no lock began sooner than this after the request. */
    waitedMs: int32.tag(extensionTag),
  },
});
export type ShareFetchRequest = RequestOf<typeof ShareFetch>;
export type ShareFetchResponse = ResponseOf<typeof ShareFetch>;
