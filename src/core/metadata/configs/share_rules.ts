// The configs of a share group that partition leaders apply.

import { topicNameMax } from "../../../limits/limits.ts";
import { abbreviate, copyOf } from "../../../text/abbreviate.ts";
import { shareOffsetReset } from "./group_configs.ts";

/** Holds no part of a config's text, because idle partitions keep rules that have been replaced. */
export type ShareRules = Readonly<ReturnType<typeof parseShareRules>>;

/** `text` returns the group's trimmed value of a config, and `bounded` one that the broker bounds. */
export function parseShareRules(text: (name: string) => string, bounded: (name: string) => number) {
  return {
    lockMs: bounded("share.record.lock.duration.ms"),
    deliveryLimit: bounded("share.delivery.count.limit"),
    locksMax: bounded("share.partition.max.record.locks"),
    backoffMs: Number(text("pyralog.share.retry.backoff.ms")),
    backoffMsMax: Number(text("pyralog.share.retry.backoff.max.ms")),
    deadLetterTopic: copyOf(abbreviate(text("errors.deadletterqueue.topic.name"), topicNameMax)),
    copiesRecords: text("errors.deadletterqueue.copy.record.enable").toLowerCase() === "true",
    isReadCommitted: text("share.isolation.level") === "read_committed",
    canRenew: text("share.renew.acknowledge.enable").toLowerCase() === "true",
    offsetReset: parseOffsetReset(text("share.auto.offset.reset")),
  };
}

/** Returns "latest", "earliest", or a duration in ms. */
function parseOffsetReset(text: string): "latest" | "earliest" | number {
  const match = shareOffsetReset.exec(text);
  if (text === "earliest") return "earliest";
  if (text === "latest" || match === null) return "latest";
  const part = (index: number): number => Number(match[index] ?? 0);
  return Math.round(1000 * (((part(1) * 24 + part(2)) * 60 + part(3)) * 60 + part(4)));
}
