// ExportShareState (1040), v0, a Pyralog extension: returns the stored state of a share group's partitions
// with their pages. The group's coordinator serves it. An unknown group, topic or partition has no state.
//
// Errors: coordinator errors, INVALID_GROUP_ID, TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED (a
// state has results, and the caller may not look them up).

import type {
  ExportShareStateRequest as Request,
  ExportShareStateResponse as Response,
} from "../../../../proto/kafka/1040_export_share_state.ts";
import { noBytes } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { hasResults, isOutcomesPage } from "../../../contracts/log/outcome_pages.ts";
import { coordinatorBatchBytes } from "../../../limits/limits.ts";
import {
  checksumOf,
  encodeExportedState,
  exportState,
  type Shard,
  versionAt,
} from "../../coordinator/coordinator.ts";
import { moveState, OffsetMap, recoveryDigestOf } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, partitions } = call.request;
  const reply = (code: number, results: Response["partitions"] | null): void =>
    broker.reply(call, { ...groupErrorOf(groupId, code), partitions: results ?? [] });
  const isDenied = partitions.some(
    ({ topic }) => broker.access.check(call, "Topic", topic) !== null,
  );
  const code = isDenied ? ErrorCode.TOPIC_AUTHORIZATION_FAILED : checkGroupId(groupId);
  if (code !== ErrorCode.NONE) return reply(code, null);
  const readGroup = ["Read", "Group", groupId] as const;
  const mayRead = broker.access.isAllowed(call, readGroup);
  broker.groups.execute(
    groupId,
    (shard) => resultsOf(broker, shard, call.request, mayRead),
    (outcome, results) =>
      results === "denied"
        ? reply(broker.access.deny(call, readGroup).code, null)
        : reply(outcome, results),
    call,
  );
}

function resultsOf(
  broker: Broker,
  { shares }: Shard,
  request: Request,
  mayReadResults: boolean,
): Response["partitions"] | "denied" {
  const { image } = broker;
  const results = [];
  let bytes = 0;
  for (const { topic: name, partition, knownVersion, knownPages } of request.partitions) {
    if (bytes >= coordinatorBatchBytes) break;
    const topic = image.topicByName(name);
    const slot = topic?.slotOf(partition);
    if (topic === undefined || slot === undefined) {
      results.push({ origin: "", version: "", state: noBytes, pageChecksums: [], keptPages: [] });
      continue;
    }
    const key = { group: request.groupId, topicId: topic.id, partition };
    const version = versionAt(shares, key);
    let exported =
      request.omitsStates || version === knownVersion ? null : exportState(shares, key);
    if (
      !mayReadResults &&
      exported?.pages.some((each) => isOutcomesPage(each.bytes) && hasResults(each.bytes))
    )
      return "denied";
    if (exported !== null) {
      // If the log has lost records since the state was saved, new jobs have their offsets.
      const { end } = image.epochEnd(slot, exported.logEpoch, offset(Number.MAX_SAFE_INTEGER));
      const kept = end < 0 ? null : OffsetMap.of([{ from: 0, to: end }], 0);
      if (kept !== null) exported = moveState(exported, kept, broker.partitions.clock.time).state;
      // No leader has loaded the state since a recovery.
      if (exported.tracked && exported.tracked.recovery !== recoveryDigestOf(topic))
        exported = { ...exported, tracked: { ...exported.tracked, replayOffset: -1 } };
    }
    const known = new Map(knownPages.map(({ id, checksum }) => [id, checksum]));
    const { true: same = [], false: pages = [] } = Object.groupBy(
      exported?.pages ?? [],
      (each) => `${known.has(each.id) && known.get(each.id) === checksumOf(each.bytes)}` as const,
    );
    const state = exported === null ? noBytes : encodeExportedState({ ...exported, pages });
    const listed = request.includesChecksums ? (exportState(shares, key)?.pages ?? []) : [];
    bytes += state.byteLength;
    results.push({
      origin: `${image.clusterId}/${topic.id}`,
      version,
      state,
      pageChecksums: listed.map((each) => ({ id: each.id, checksum: checksumOf(each.bytes) })),
      keptPages: same.map(({ id }) => id),
    });
  }
  return results;
}

export const exportShareState = defineHandler<Request, Response>("ExportShareState", handle);
