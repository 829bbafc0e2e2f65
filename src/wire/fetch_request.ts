// Builds the Fetch request of a consumer that has no fetch session.

import type { FetchRequest } from "../../proto/kafka/01_fetch.ts";
import { leaderEpoch, none, noTopicId, offset, partitionIndex, type TopicId } from "../base/ids.ts";
import { type Isolation, IsolationLevel } from "./markers.ts";

/** A request of version 13 or later has only the ID, and an earlier one only the name. */
interface FetchedTopic {
  readonly name: string;
  readonly id: TopicId;
  readonly partitions: readonly {
    readonly partition: number;
    readonly position: number;
    /** The leader epoch that the node must have. Without it, or with -1, any will do. */
    readonly epoch?: number;
    /** The node reports a divergence if this epoch has ended before `position`. Needs version 12. */
    readonly lastFetchedEpoch?: number;
  }[];
}

interface FetchOptions {
  readonly maxWaitMs: number;
  readonly maxBytes: number;
  /** Default: `maxBytes`. */
  readonly partitionMaxBytes?: number;
  readonly isolation: Isolation;
  /** Lets the node leave out the records of other keys. */
  readonly keys?: readonly Uint8Array[] | undefined;
  /** Lets it leave out all but the last records of each key. See `keyStarts` of the response. */
  readonly keyLast?: number | undefined;
}

export function buildFetchRequest(
  topics: readonly FetchedTopic[],
  {
    maxWaitMs,
    maxBytes,
    partitionMaxBytes = maxBytes,
    isolation,
    keys = [],
    keyLast = 0,
  }: FetchOptions,
): FetchRequest {
  return {
    clusterId: null,
    replicaId: none,
    replicaState: { replicaId: none, replicaEpoch: -1 },
    maxWaitMs,
    minBytes: 1,
    maxBytes,
    isolationLevel: IsolationLevel[isolation],
    sessionId: 0,
    sessionEpoch: -1,
    topics: topics.map(({ name, id, partitions }) => ({
      topic: name,
      topicId: id,
      partitions: partitions.map(
        ({ partition, position, epoch = none, lastFetchedEpoch = none }) => ({
          partition: partitionIndex(partition),
          currentLeaderEpoch: epoch < 0 ? none : leaderEpoch(epoch),
          fetchOffset: offset(position),
          lastFetchedEpoch: lastFetchedEpoch < 0 ? none : leaderEpoch(lastFetchedEpoch),
          logStartOffset: none,
          partitionMaxBytes,
          replicaDirectoryId: noTopicId,
          highWatermark: null,
        }),
      ),
    })),
    forgottenTopicsData: [],
    rackId: "",
    key: keys.length === 1 ? (keys[0] ?? null) : null,
    keys: keys.length > 1 ? keys : [],
    keyLast: keyLast < 2 ** 31 ? keyLast : 0,
  };
}
