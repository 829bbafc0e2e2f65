// Builds the entry of an evaluated partition in a Fetch response.

import type { FetchResponse } from "../../../../proto/kafka/01_fetch.ts";
import { noBytes } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  type NodeId,
  none,
  type None,
  type Offset,
  offset,
  producerId,
  type Slot,
} from "../../../base/ids.ts";
import { IsolationLevel } from "../../../wire/markers.ts";
import type { Environment } from "../../partition/partition.ts";
import { hintOf, noHint } from "../api/leader_hints.ts";
import type { FetchJob } from "./fetch_job.ts";
import type { FetchPartition } from "./fetch_partition.ts";

export type PartitionResponse = FetchResponse["responses"][number]["partitions"][number];

const noDivergence = { epoch: none, endOffset: none } as const;
const noSnapshot = { endOffset: none, epoch: none } as const;

const noAborts: PartitionResponse["abortedTransactions"] = [];

function abortedOf(job: FetchJob, part: FetchPartition): PartitionResponse["abortedTransactions"] {
  if (
    job.call.request.isolationLevel !== IsolationLevel.read_committed ||
    part.code !== ErrorCode.NONE ||
    part.divergence !== null
  )
    return null;
  const aborted = part.records === null ? undefined : job.ranges?.get(part)?.aborted;
  return (
    aborted?.map((each) => ({
      producerId: producerId(each.producerId),
      firstOffset: offset(each.firstOffset),
    })) ?? noAborts
  );
}

function lastStableOf(job: FetchJob, part: FetchPartition, { image }: Environment): Offset | None {
  const isTransactional = image.isTransactional(part.slot as Slot); // proof: false for -1
  const lastStable =
    job.ranges?.get(part)?.lastStable ?? (isTransactional ? -1 : part.highWatermark);
  return lastStable < 0 ? none : offset(lastStable);
}

export function partitionResponse(
  job: FetchJob,
  part: FetchPartition,
  preferred: NodeId | None,
  broker: Environment,
): PartitionResponse {
  const highWatermark = part.highWatermark < 0 ? none : offset(part.highWatermark);
  return {
    partitionIndex: part.partition,
    errorCode: part.code,
    highWatermark,
    lastStableOffset: lastStableOf(job, part, broker),
    logStartOffset: part.logStart < 0 ? none : offset(part.logStart),
    divergingEpoch:
      part.divergence === null
        ? noDivergence
        : {
            epoch: broker.image.asEpoch(part.divergence.epoch),
            endOffset: offset(part.divergence.end),
          },
    currentLeader: needsLeaderHint(part.code) ? hintOf(broker, part.slot as Slot) : noHint, // proof: these errors imply a known slot
    snapshotId: noSnapshot,
    abortedTransactions: abortedOf(job, part),
    preferredReadReplica: preferred,
    records: part.records ?? noBytes,
  };
}

/** The errors for which Kafka includes the current leader (KIP-951). */
function needsLeaderHint(code: number): boolean {
  return code === ErrorCode.NOT_LEADER_OR_FOLLOWER || code === ErrorCode.FENCED_LEADER_EPOCH;
}
