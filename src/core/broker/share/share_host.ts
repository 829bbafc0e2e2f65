// What share groups need from the broker, and the group configs that partition leaders apply.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot, TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { Groups } from "../../coordinator/groups.ts";
import { type Configs, shareOffsetReset } from "../../metadata/metadata.ts";
import type { DeliveryRules, Environment, Partitions } from "../../partition/partition.ts";
import type { Access } from "../access/access.ts";
import type { TopicCounts } from "../topic_counts.ts";

export interface ShareHost extends Environment {
  readonly partitions: Partitions;
  readonly groups: Groups;
  readonly access: Access;
  readonly topicCounts: TopicCounts;
}

/** A request to another node is sent again after this long, or at once if the leader changes. */
export const resendMs = 1500;
/** Long enough to hide a failover of the other node from the client. */
export const timeoutMs = 5000;

/** Finds a partition of a request. The code is NONE if this node leads it and the caller may read it. */
export function locate(
  { image, access, partitions }: ShareHost,
  call: Call,
  { topicId, partition }: { readonly topicId: TopicId; readonly partition: number },
): { readonly slot?: Slot; readonly code: number } {
  const topic = image.topicById(topicId);
  if (topic === undefined) return { code: ErrorCode.UNKNOWN_TOPIC_ID };
  const denial = access.check(call, "Topic", topic.name);
  if (denial !== null) return { code: denial.code };
  const slot = topic.slotOf(partition);
  if (slot === undefined) return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION };
  return {
    slot,
    code: partitions.isLeader(slot) ? ErrorCode.NONE : ErrorCode.NOT_LEADER_OR_FOLLOWER,
  };
}

export type ShareRules = ReturnType<typeof readRules>;

export function readRules(configs: Configs, group: string) {
  const text = (name: string): string => configs.groupValue(group, name);
  const delivery: DeliveryRules = {
    lockMs: configs.groupNumber(group, "share.record.lock.duration.ms"),
    deliveryLimit: configs.groupNumber(group, "share.delivery.count.limit"),
    locksMax: configs.groupNumber(group, "share.partition.max.record.locks"),
    backoffMs: Number(text("pyralog.share.retry.backoff.ms")),
    backoffMsMax: Number(text("pyralog.share.retry.backoff.max.ms")),
    deadLetterTopic: text("errors.deadletterqueue.topic.name"),
  };
  return {
    ...delivery,
    copiesRecords: text("errors.deadletterqueue.copy.record.enable").toLowerCase() === "true",
    isReadCommitted: text("share.isolation.level") === "read_committed",
    canRenew: text("share.renew.acknowledge.enable").toLowerCase() === "true",
    offsetReset: parseOffsetReset(text("share.auto.offset.reset")),
  };
}

/** Returns "latest", "earliest", or a duration in ms. */
function parseOffsetReset(text: string): "latest" | "earliest" | number {
  const match = shareOffsetReset.exec(text);
  if (text === "earliest") return text;
  if (text === "latest" || match === null) return "latest";
  const part = (index: number): number => Number(match[index] ?? 0);
  return Math.round(1000 * (((part(1) * 24 + part(2)) * 60 + part(3)) * 60 + part(4)));
}
