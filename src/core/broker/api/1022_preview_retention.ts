// PreviewRetention (1022), v0, a Pyralog extension: counts the records that a config change would
// delete. A client validates the change first, and then sends the request to every node.
//
// Errors: TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED, REQUEST_TIMED_OUT (the owner has
// too many results pending).

import type {
  PreviewRetentionRequest,
  PreviewRetentionResponse,
} from "../../../../proto/kafka/1022_preview_retention.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ConfigResource, type Topic } from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { type FoundBatch, lookup } from "./02_list_offsets.ts";
import { estimateBytes, type LogExtent, surveyLogs } from "./log_survey.ts";
import { countUsed } from "../../../contracts/operations/offset_gaps.ts";

/** Infinity if the limit does not apply. */
interface Limits {
  readonly ms: number;
  readonly bytes: number;
}

type PreviewCall = Call<PreviewRetentionRequest, PreviewRetentionResponse>;

function handle(broker: Broker, call: PreviewCall): void {
  if (!admit(broker, call)) return;
  const statuses = broker.availability.statuses();
  const affected = changedTopics(broker, call.request).flatMap(({ topic, next }) => {
    const before = limitsOf(topic, topic.configs);
    const limits = limitsOf(topic, next);
    const startsCompaction = next.compacts && !topic.compacts;
    const endsTiering = topic.configs.isTiered && !next.isTiered;
    const isStricter = limits.ms < before.ms || limits.bytes < before.bytes;
    if (!startsCompaction && !endsTiering && !isStricter) return [];
    // A partition without a leader stays in the list, so that it makes the count incomplete.
    const slots = [...topic.partitionSlots()].filter((slot) =>
      [null, broker.settings.nodeId].includes(statuses.leaderOf(slot)),
    );
    const counts = { retained: 0, expired: 0, unchecked: slots.length };
    return { name: topic.name, startsCompaction, endsTiering, limits, slots, counts };
  });
  const targets = affected.flatMap(({ slots, ...change }) =>
    slots.map((slot) => ({ slot, ...change })),
  );
  surveyLogs(
    broker,
    call,
    targets,
    function* ({ slot, endsTiering, limits, counts }, extent, canSearch) {
      const countTo = (end: number) =>
        countUsed(broker.image.offsetGapsOf(slot), extent.start, end);
      const remoteOnly = endsTiering ? countTo(broker.image.localStartOf(slot)) : 0;
      const expired = canSearch ? yield* countExpired(broker, call, slot, extent, limits) : null;
      counts.retained += countTo(extent.end);
      counts.expired += Math.max(expired ?? 0, remoteOnly);
      if (expired !== null) counts.unchecked -= 1;
    },
    () => {
      // The ACLs may have changed during the survey.
      if (!admit(broker, call)) return;
      broker.reply(call, {
        errorCode: ErrorCode.NONE,
        topics: affected.map(({ name, startsCompaction, counts: { unchecked, ...counts } }) => ({
          name,
          ...counts,
          startsCompaction,
          isComplete: unchecked === 0,
        })),
      });
    },
  );
}

/** Responds and returns false if the caller may not change the resource's configs. */
function admit(broker: Broker, call: PreviewCall): boolean {
  const { resourceType, resourceName } = call.request;
  const denial =
    resourceType === ConfigResource.topic
      ? broker.access.check(call, "Topic", resourceName)
      : broker.access.check(call, "Cluster");
  if (denial !== null) broker.reply(call, { errorCode: denial.code, topics: [] });
  return denial === null;
}

/** The topics that the change applies to, with the configs that they would have. */
function changedTopics({ image }: Broker, request: PreviewRetentionRequest) {
  const { resourceType, resourceName, configs: changes } = request;
  const overridesOf = ({ name }: Topic) => image.configs.of(ConfigResource.topic, name);
  if (resourceType === ConfigResource.broker) {
    const configs = image.configs.withBrokerChanges(resourceName, changes);
    return Array.from(image.topics(), (topic) => ({
      topic,
      next: configs.topicConfigs(overridesOf(topic)),
    }));
  }
  const topic = image.topicByName(resourceName);
  if (resourceType !== ConfigResource.topic || topic === undefined) return [];
  const overrides = new Map(overridesOf(topic));
  for (const { name, value } of changes) {
    if (value === null) overrides.delete(name);
    else overrides.set(name, value);
  }
  return [{ topic, next: image.configs.topicConfigs(overrides) }];
}

function limitsOf(topic: Topic, configs: Topic["configs"]): Limits {
  const limit = (value: number): number => (configs.deletes && value >= 0 ? value : Infinity);
  return { ms: limit(topic.retentionMsUnder(configs)), bytes: limit(configs.retentionBytes) };
}

/** Returns null if a read fails. */
function* countExpired(
  broker: Broker,
  call: Call,
  slot: Slot,
  { start, end }: LogExtent,
  limits: Limits,
): Steps<number | null> {
  const bytes = limits.bytes === Infinity ? 0 : yield* estimateBytes(broker, call, slot, true);
  if (bytes === null || !broker.partitions.isOpen(slot)) return null;
  const gaps = broker.image.offsetGapsOf(slot);
  const bySize =
    bytes > limits.bytes ? Math.floor(countUsed(gaps, start, end) * (1 - limits.bytes / bytes)) : 0;
  const timestamp = Math.floor(broker.wall - limits.ms);
  if (timestamp < 0 || start >= end) return bySize;
  const found = yield* waitFor<FoundBatch | null | number>((done) =>
    lookup(broker, call, slot, "timestamp", { timestamp }, offset(start), done),
  );
  if (typeof found === "number") return null;
  const firstRetained = found === null ? end : (found.record?.offset ?? start);
  return Math.max(bySize, countUsed(gaps, start, Math.min(firstRetained, end)));
}

export const previewRetention = defineHandler("PreviewRetention", handle);
