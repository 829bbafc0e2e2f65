// Responses to denied requests, for the APIs whose clients look for more than a top-level error.

import type { RequestOf } from "../../../../proto/schema.ts";
import type { ApiName, apis } from "../../../wire/apis.ts";
import { resultsOf } from "../api/34_alter_replica_log_dirs.ts";
import type { ApiError } from "./access.ts";

type Request<N extends ApiName> = RequestOf<(typeof apis)[N]>;

export function offsetCommit(
  { topics }: Pick<Request<"OffsetCommit">, "topics">,
  { errorCode }: ApiError,
) {
  return {
    topics: topics.map(({ name, topicId, partitions }) => ({
      name,
      topicId,
      partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode })),
    })),
  };
}

export function joinGroup(_request: unknown, _error: ApiError, version: number) {
  const nullProtocolSince = 7;
  return { protocolName: version >= nullProtocolSince ? null : "" };
}

export function addPartitionsToTxn(
  request: Request<"AddPartitionsToTxn">,
  { errorCode }: ApiError,
) {
  return {
    resultsByTopicV3AndBelow: request.v3AndBelowTopics.map(({ name, partitions }) => ({
      name,
      resultsByPartition: partitions.map((partitionIndex) => ({
        partitionIndex,
        partitionErrorCode: errorCode,
      })),
    })),
  };
}

export function writeTxnMarkers({ markers }: Request<"WriteTxnMarkers">, { errorCode }: ApiError) {
  return {
    markers: markers.map(({ producerId, topics }) => ({
      producerId,
      topics: topics.map(({ name, partitionIndexes }) => ({
        name,
        partitions: partitionIndexes.map((partitionIndex) => ({ partitionIndex, errorCode })),
      })),
    })),
  };
}

export function electLeaders({ topicPartitions }: Request<"ElectLeaders">, error: ApiError) {
  return {
    replicaElectionResults: (topicPartitions ?? []).map(({ topic, partitions }) => ({
      topic,
      partitionResult: partitions.map((partitionId) => ({ partitionId, ...error })),
    })),
  };
}

export function alterReassignments(
  { topics }: Request<"AlterPartitionReassignments">,
  error: ApiError,
) {
  return {
    responses: topics.map(({ name, partitions }) => ({
      name,
      partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, ...error })),
    })),
  };
}

export function alterReplicaLogDirs({ dirs }: Request<"AlterReplicaLogDirs">, error: ApiError) {
  return { results: resultsOf(dirs, () => error.errorCode) };
}
