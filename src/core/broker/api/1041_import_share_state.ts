// ImportShareState (1041), v0, a Pyralog extension: replaces the stored state of a share group's partitions
// with what another cluster has exported. It creates a missing group. Like a mirrored batch, a state is not
// validated again, so the caller needs ClusterAction.
//
// Errors: coordinator errors, INVALID_GROUP_ID, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND (a group of another
// type), TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST, UNSUPPORTED_VERSION (a
// state that this release cannot read), POLICY_VIOLATION (no memory), FENCED_STATE_EPOCH (the partition has
// another version, or its topic is not a mirror of the origin).

import type {
  ImportShareStateRequest as Request,
  ImportShareStateResponse as Response,
} from "../../../../proto/kafka/1041_import_share_state.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { isOutcomesPage, shiftAddresses } from "../../../contracts/log/outcome_pages.ts";
import type { DeliveryState } from "../../../contracts/log/share.ts";
import { mirrorSourceConfig } from "../../../contracts/operations/mirror.ts";
import { coordinatorBatchBytes, shareStateBytesMax } from "../../../limits/limits.ts";
import { isRejected } from "../../../wire/rejection.ts";
import {
  decodeExportedState,
  exportState,
  type Operation,
  planImport,
  type Shard,
  versionAt,
} from "../../coordinator/coordinator.ts";
import { ConfigResource } from "../../metadata/metadata.ts";
import { moveState, OffsetMap, recoveryDigestOf } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { changeGroups, type GroupChange } from "../group_steps.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

type Partition = Request["partitions"][number];
type Result = Response["partitions"][number];

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId } = call.request;
  const results: Result[] = [];
  const responseOf = (code: number): Response => ({
    ...groupErrorOf(groupId, code),
    partitions: code === ErrorCode.NONE ? results : [],
  });
  // The states are views of the request, and the steps outlast its bytes.
  const partitions = call.request.partitions.map((each) => ({
    ...each,
    state: new Uint8Array(each.state),
  }));
  const isDenied = partitions.some(
    ({ topic }) => broker.access.check(call, "Topic", topic) !== null,
  );
  const code = isDenied ? ErrorCode.TOPIC_AUTHORIZATION_FAILED : checkGroupId(groupId);
  if (code !== ErrorCode.NONE) return broker.reply(call, responseOf(code));
  const change: GroupChange = {
    groupId,
    step(shard, operation, countMax) {
      for (let bytes = 0; results.length < partitions.length;) {
        const next = elementAt(partitions, results.length);
        // The records of a step share one batch.
        const isFull = bytes > 0 && bytes + next.state.byteLength > coordinatorBatchBytes;
        if (isFull || operation.records.length >= countMax) return null;
        const result = importPartition(broker, shard, operation, groupId, next);
        if (typeof result === "number") return result;
        results.push(result);
        bytes += next.state.byteLength;
      }
      return ErrorCode.NONE;
    },
    done(result, isInDoubt) {
      if (isInDoubt) broker.replyInDoubt(call, responseOf(result), responseOf(ErrorCode.NONE));
      else broker.reply(call, responseOf(result));
    },
  };
  changeGroups(broker, call, [change]);
}

function importPartition(
  { image, partitions }: Broker,
  { shares }: Shard,
  operation: Operation,
  group: string,
  given: Partition,
): Result | number {
  const {
    topic: name,
    partition,
    origin,
    expectedVersion,
    state: bytes,
    ranges,
    baseOffset,
  } = given;
  const { keptPages, resultsFrom, resultsShift } = given;
  const topic = image.topicByName(name);
  const slot = topic?.slotOf(partition);
  if (topic === undefined || slot === undefined) return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
  const map = OffsetMap.of(ranges, baseOffset);
  if (map === null || bytes.byteLength > shareStateBytesMax) return ErrorCode.INVALID_REQUEST;
  const exported = decodeExportedState(bytes);
  if (isRejected(exported)) return ErrorCode.UNSUPPORTED_VERSION;
  const key = { group, topicId: topic.id, partition };
  const source = image.configs.of(ConfigResource.topic, name).get(mirrorSourceConfig);
  if ((origin !== null && origin !== source) || versionAt(shares, key) !== expectedVersion)
    return ErrorCode.FENCED_STATE_EPOCH;
  // With the same version, the state still has these pages, except for outcomes that it has had to drop.
  const kept = new Set(keptPages);
  const own = kept.size === 0 ? [] : (exportState(shares, key)?.pages ?? []);
  const pages = [...exported.pages, ...own.filter(({ id }) => kept.has(id))].map((page) =>
    resultsShift !== 0 && isOutcomesPage(page.bytes)
      ? { id: page.id, bytes: shiftAddresses(page.bytes, resultsFrom, resultsShift) }
      : page,
  );
  const { state, isWhole } = moveState({ ...exported, pages }, map, partitions.clock.time);
  const stored = shares.byId.get(group)?.partitions.get(topic.id)?.get(partition);
  // A mirror that is still running copies the state again after its promotion has done so.
  const isExact = isWhole && (given.isFinal || (origin !== null && hasSameProgress(stored, state)));
  // Any other copy may be older than the jobs that have run, so the next leader sets a new replay offset.
  const tracked = state.tracked && {
    ...state.tracked,
    replayOffset: isExact ? state.tracked.replayOffset : -1,
    recovery: recoveryDigestOf(topic),
  };
  // The epochs of the other cluster mean nothing here.
  const logEpoch = image.epochOf(slot);
  const code = planImport(shares, operation, key, { ...state, tracked, logEpoch });
  return code === ErrorCode.NONE ? { version: versionAt(shares, key), isWhole } : code;
}

/** A stored state has the replay offset of the source only if its import was exact. */
function hasSameProgress(stored: DeliveryState | undefined, next: DeliveryState): boolean {
  return (
    stored?.tracked?.replayOffset === next.tracked?.replayOffset &&
    stored?.ordered?.scanOffset === next.ordered?.scanOffset &&
    stored?.ordered?.unfinished === next.ordered?.unfinished
  );
}

export const importShareState = defineHandler<Request, Response>("ImportShareState", handle);
