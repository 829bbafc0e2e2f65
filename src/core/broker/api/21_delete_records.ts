// DeleteRecords (21), v0-2: advances the log start offset, with -1 meaning the high watermark. An
// offset below the current log start succeeds without a change. The response's low watermark is the
// resulting log start offset.
//
// The log may start inside a batch. Replicas store whole batches, so the metadata also records
// where that batch begins, and reassignment and repair keep it.
//
// Errors per partition: OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, REQUEST_TIMED_OUT,
// INVALID_TOPIC_EXCEPTION (internal topic), POLICY_VIOLATION (cleanup.policy lacks delete, unless mirrored),
// KAFKA_STORAGE_ERROR.

import type {
  DeleteRecordsRequest,
  DeleteRecordsResponse,
} from "../../../../proto/kafka/21_delete_records.ts";
import { elementAt, viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, offset, type Offset, type Slot } from "../../../base/ids.ts";
import { run } from "../../../base/steps.ts";
import { partitionsPerCommandMax } from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call, ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { batchBaseOffset } from "../../../wire/batch.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { lookupWeightMax } from "../../partition/partition.ts";
import { type Broker, defineHandler } from "../broker.ts";

type PartitionResponse = DeleteRecordsResponse["topics"][number]["partitions"][number];
type RequestPartition = DeleteRecordsRequest["topics"][number]["partitions"][number];
type DeleteCall = Call<DeleteRecordsRequest, DeleteRecordsResponse>;

/** Stands for the high watermark. */
const highWatermark = -1;

/** The state of one requested partition. `slot` is -1 if it does not exist. */
interface Job {
  readonly topic: number;
  readonly requested: RequestPartition;
  readonly slot: number;
  /** Another topic can get the slot while the job waits. */
  readonly topicMetadata: Topic | undefined;
  code: number;
  /** The new log start offset, and the number of records before it in its batch. */
  to: Offset;
  intoBatch: number;
  /** The leader epoch in which `to` was committed. */
  target: number;
}

function handle(broker: Broker, call: DeleteCall): void {
  // Each job may read a batch, so a repeated partition counts once. The last entry wins, as in Kafka.
  const jobsBySlot = new Map<number, Job>();
  for (const [topic, { name, partitions }] of call.request.topics.entries()) {
    const denial = broker.access.check(call, "Topic", name);
    const topicMetadata = denial === null ? broker.image.topicByName(name) : undefined;
    for (const requested of partitions) {
      const slot = topicMetadata?.slotOf(requested.partitionIndex) ?? -1;
      jobsBySlot.set(slot < 0 ? -1 - jobsBySlot.size : slot, {
        topic,
        requested,
        slot,
        topicMetadata,
        code: denial?.code ?? (slot < 0 ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION : ErrorCode.NONE),
        to: offset(0),
        intoBatch: 0,
        target: 0,
      });
    }
  }
  const jobs = [...jobsBySlot.values()];
  let pending = 1;
  const finishOne = (): void => {
    pending -= 1;
    if (pending === 0) trim(broker, call, jobs, 0);
  };
  for (const job of jobs) {
    if (job.slot < 0) continue;
    pending += 1;
    broker.partitions.whenOpen(slotOf(job), (code) => {
      job.code = code === ErrorCode.NONE ? validate(broker, job) : code;
      if (job.code === ErrorCode.NONE)
        findBatch(broker, call, job, () =>
          awaitQueues(broker, call, job, () => awaitSnapshot(broker, job, finishOne)),
        );
      else finishOne();
    });
  }
  finishOne();
}

/** Reads the batch that contains the new log start offset, if there is one. */
function findBatch(broker: Broker, call: DeleteCall, job: Job, done: () => void): void {
  const { partitions } = broker;
  const slot = slotOf(job);
  const limit = partitions.highWatermarkOf(slot);
  job.target = broker.image.targetOf(slot);
  job.to = job.requested.offset === highWatermark ? limit : offset(job.requested.offset);
  if (job.to <= partitions.logStartOf(slot) || job.to === limit) return done();
  const onRead = ([outcome]: readonly ReadOutcome[]): void => {
    if (outcome?.status === "ok" && outcome.records.byteLength > 0)
      job.intoBatch = Math.max(0, job.to - batchBaseOffset(viewOf(outcome.records), 0));
    else job.code = ErrorCode.KAFKA_STORAGE_ERROR;
    done();
  };
  broker.clientLookups.add(call, {
    weight: lookupWeightMax,
    fail: () => onRead([]),
    start: (release) => {
      const finish = (outcomes: readonly ReadOutcome[]): void => {
        onRead(outcomes);
        release();
      };
      if (broker.image.slotTopic(slot) !== job.topicMetadata) return finish([]);
      partitions.reads.read([{ slot, offset: job.to, limit, bytesMax: 1 }], 1, finish, call);
    },
  });
}

function awaitSnapshot({ image, partitions }: Broker, job: Job, done: () => void): void {
  const slot = slotOf(job);
  if (job.code !== ErrorCode.NONE || image.slotTopic(slot) !== job.topicMetadata) return done();
  partitions.trimBarrier.wait(slot, job.to, (code) => {
    job.code = code;
    done();
  });
}

/** Only its record has the ID of a waiting job, which a tracked queue needs to report the job as removed. */
function awaitQueues(broker: Broker, call: DeleteCall, job: Job, done: () => void): void {
  const topic = job.topicMetadata;
  if (topic === undefined || topic.holds.size === 0) return done();
  run(broker.shares.jobs.index(ownerOf(call), topic), done);
}

function slotOf(job: Job): Slot {
  return job.slot as Slot; // proof: not negative, so it came from the image
}

/**
 * Proposes the jobs from index `from` on, and then responds. A request can name every partition of the
 * cluster, which takes several commands. If one is rejected, the later jobs fail with its error.
 */
function trim(broker: Broker, call: DeleteCall, jobs: readonly Job[], from: number): void {
  const { image, partitions } = broker;
  const trims = [];
  let end = from;
  for (; end < jobs.length && trims.length < partitionsPerCommandMax; end += 1) {
    const job = elementAt(jobs, end);
    if (job.code !== ErrorCode.NONE) continue;
    const { to, intoBatch, target } = job;
    const slot = slotOf(job);
    const topic = image.slotTopic(slot);
    if (topic === undefined || topic !== job.topicMetadata)
      job.code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
    else if (to > partitions.logStartOf(slot))
      trims.push({
        topic: topic.id,
        partition: image.slotPartition(slot),
        offset: to,
        intoBatch,
        target,
      });
  }
  const finish = (code: number): void => {
    for (const job of jobs.slice(from)) if (job.code === ErrorCode.NONE) job.code = code;
    respond(broker, call, jobs);
  };
  // Success is audited even if it changes nothing.
  if (trims.length === 0)
    return finish(broker.access.checkAuditBacklog(call)?.code ?? ErrorCode.NONE);
  // The request is audited when it ends, which must be before the node exits.
  if (from > 0 && broker.clientProposals.isStopping)
    return finish(ErrorCode.THROTTLING_QUOTA_EXCEEDED);
  broker.clientProposals.propose(call, { kind: "trim", trims }, (outcome) => {
    if (outcome.kind === "rejected") finish(outcome.result.code);
    else trim(broker, call, jobs, end);
  });
}

function validate(broker: Broker, job: Job): number {
  const slot = slotOf(job);
  const topic = broker.image.slotTopic(slot);
  if (topic === undefined) return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
  if (topic.internal) return ErrorCode.INVALID_TOPIC_EXCEPTION;
  if (!topic.allowsDeleteRecords) return ErrorCode.POLICY_VIOLATION;
  const target = job.requested.offset;
  if (target < highWatermark || target > broker.partitions.highWatermarkOf(slot))
    return ErrorCode.OFFSET_OUT_OF_RANGE;
  return ErrorCode.NONE;
}

function respond(broker: Broker, call: DeleteCall, jobs: readonly Job[]): void {
  const topics = call.request.topics.map(({ name }) => ({
    name,
    partitions: new Array<PartitionResponse>(),
  }));
  for (const job of jobs) {
    // The controller has skipped a trim that was out of date. A retry is validated again.
    if (job.code === ErrorCode.NONE && lowWatermarkOf(broker, job) < job.to)
      job.code = ErrorCode.NOT_LEADER_OR_FOLLOWER;
    const { topic, requested, code } = job;
    const { partitionIndex } = requested;
    const lowWatermark = code === ErrorCode.NONE ? lowWatermarkOf(broker, job) : none;
    topics[topic]?.partitions.push({ partitionIndex, lowWatermark, errorCode: code });
  }
  broker.reply(call, { throttleTimeMs: 0, topics });
}

function lowWatermarkOf({ image, partitions }: Broker, job: Job): Offset {
  const slot = slotOf(job);
  return image.slotTopic(slot) === job.topicMetadata ? partitions.logStartOf(slot) : job.to;
}

export const deleteRecords = defineHandler("DeleteRecords", handle);
