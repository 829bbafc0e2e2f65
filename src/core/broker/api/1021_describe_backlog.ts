// DescribeBacklog (1021), v0, a Pyralog extension: what a partition's leader knows about the lag of a
// consumer. A client sends the request to every node, because any of them may throttle the consumer.
//
// It has no errors. A partition that no node describes is unavailable.

import type {
  DescribeBacklogRequest,
  DescribeBacklogResponse,
} from "../../../../proto/kafka/1021_describe_backlog.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { clusterResource } from "../../../contracts/access/acls.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { isDelivered } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { type FoundBatch, lookup } from "./02_list_offsets.ts";
import { describeProblems } from "./1001_describe_storage.ts";
import { estimateBytes, surveyLogs } from "./log_survey.ts";

type Backlog = DescribeBacklogResponse["topics"][number]["partitions"][number];

/** Markers and aborted batches to skip before the next batch counts as unread anyway. */
const skippedBatchesMax = 16;

function handle(broker: Broker, call: Call<DescribeBacklogRequest, DescribeBacklogResponse>): void {
  const requested = new Map(call.request.topics.map(({ name, partitions }) => [name, partitions]));
  const targets: { slot: Slot; from: number; results: Backlog[] }[] = [];
  const faults = broker.health.faults();
  const topics = [...requested].flatMap(([name, partitions]) => {
    const topic = broker.image.topicByName(name);
    if (topic === undefined || !broker.access.isVisible(call, "Topic", name)) return [];
    const results: Backlog[] = [];
    const offsets = new Map<Slot, number>();
    for (const each of partitions) {
      const slot = topic.slotOf(each.partition);
      if (slot !== undefined) offsets.set(slot, each.offset);
    }
    for (const [slot, from] of offsets) targets.push({ slot, from, results });
    return {
      name,
      partitionCount: topic.slots.length,
      retentionMs: topic.deletes ? topic.retentionMs : -1,
      retentionBytes: topic.deletes ? topic.retentionBytes : -1,
      partitions: results,
      problems: describeProblems(broker, offsets.keys(), faults),
    };
  });
  const activity = broker.effects.recentActivity();
  // As in DescribeClientQuotas, but users may also see their own.
  const canSeeQuotas = broker.access.isAllowed(call, [
    "DescribeConfigs",
    "Cluster",
    clusterResource,
  ]);
  const throttled = (topics.length === 0 ? [] : call.request.clients).flatMap((client) => {
    const throttle = activity.throttleOf(client.clientId, client.host);
    if (throttle === null || !(canSeeQuotas || throttle.principal === call.principal)) return [];
    return { ...client, quota: throttle.quota, limit: throttle.limit };
  });
  surveyLogs(
    broker,
    call,
    targets,
    function* ({ slot, from, results }, extent, canSearch) {
      const partition = broker.image.slotPartition(slot);
      const open = broker.partitions.transactions.oldestOpenOf(slot);
      const at = Math.min(Math.max(from, extent.start), extent.end);
      // The size matters only if retention.bytes can delete unread records.
      const isAtRisk = at < extent.end && (broker.image.slotTopic(slot)?.retentionBytes ?? -1) >= 0;
      const bytes = (yield* estimateBytes(broker, call, slot, canSearch && isAtRisk)) ?? -1;
      const canLookUp = canSearch && broker.partitions.isOpen(slot);
      const unread = yield* findUnread(broker, call, slot, at, extent.end, canLookUp);
      results.push({
        partition,
        ...extent,
        bytes,
        ...unread,
        transactionOffset: open?.firstOffset ?? -1,
        transactionProducerId: open?.producerId ?? -1,
        transactionAgeMs: open === undefined ? 0 : ageOf(broker, open.startedAt),
        gaps: broker.image.offsetGapsOf(slot),
      });
    },
    () => broker.reply(call, { topics, throttled }),
  );
}

/** Many consumers never commit past a trailing marker, so its offset must not count as unread. */
function* findUnread(
  broker: Broker,
  call: Call,
  slot: Slot,
  from: number,
  end: number,
  canSearch: boolean,
): Steps<Pick<Backlog, "unreadOffset" | "unreadAgeMs">> {
  for (let at = from, skipped = 0; at < end; skipped += 1) {
    const unknown = { unreadOffset: at, unreadAgeMs: -1 };
    if (!canSearch) return unknown;
    const found = yield* waitFor<FoundBatch | null | number>((done) =>
      lookup(broker, call, slot, "timestamp", { timestamp: 0 }, offset(at), done),
    );
    // Null: the records have no timestamps.
    if (found === null || typeof found === "number") return unknown;
    const { record } = found;
    if (record !== null && record.offset >= end) break;
    if (
      record !== null &&
      (skipped >= skippedBatchesMax || isDelivered(broker.partitions, slot, found))
    )
      return { unreadOffset: record.offset, unreadAgeMs: ageOf(broker, record.timestamp) };
    if (skipped > skippedBatchesMax) return unknown;
    at = found.end;
  }
  return { unreadOffset: end, unreadAgeMs: 0 };
}

function ageOf({ wall }: Broker, timestamp: number): number {
  return Math.max(0, Math.floor(wall - timestamp));
}

export const describeBacklog = defineHandler("DescribeBacklog", handle);
