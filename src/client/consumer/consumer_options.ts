// What a consumer reads and how, with the rules that check the application's values.

import { parseStartPosition, type StartAt, startPositionForms } from "../../admin/admin.ts";
import type { Isolation } from "../../wire/markers.ts";
import {
  callback,
  fieldOf,
  flag,
  int32From,
  integerFrom,
  millisecondsFrom,
  numberFrom,
  oneOf,
  orNull,
  type Rule,
  text,
} from "../arguments/arguments.ts";
import type { RetryOptions } from "./retry_policy.ts";
import { assert } from "../../base/assert.ts";

export type { StartAt };

export interface Assignment {
  readonly topic: string;
  /** Default: all. Without `untilEnd`, partitions that are added later are read from their start. */
  readonly partition?: number;
  /** Default earliest. */
  readonly from?: StartAt | (string & {});
}

export interface ConsumerOptions extends RetryOptions {
  /**
   * Stop at the end offsets that the partitions had when the consumer started. If a partition is
   * corrupt or stays unavailable, the iteration reads the others before it throws. Default false.
   */
  readonly untilEnd?: boolean;
  /**
   * Like Kafka's auto.offset.reset. Default "throw". With either other value, a position beyond the
   * log end resets to the log end, and one after records that the cluster has lost resets to the first
   * of their offsets.
   */
  readonly onOutOfRange?: "earliest" | "latest" | "throw";
  /** Kafka's fetch.max.wait.ms. Default 500 ms. */
  readonly maxWaitMs?: number;
  /** Maximum bytes per fetch response, and buffered for the caller. Default 16 MiB. */
  readonly fetchBytes?: number;
  /** Maximum bytes per partition in a fetch response. Default 1 MiB. */
  readonly partitionBytes?: number;
  /** Kafka's client.rack: prefer replicas in this rack. Default: none. */
  readonly rack?: string | null;
  /**
   * Kafka's isolation.level. "read_committed" skips aborted records, and uses the last stable offset
   * wherever the high watermark is mentioned. Default "read_committed".
   */
  readonly isolation?: Isolation;
}

/** A position of several partitions is no start. */
function parseStartAt(spelled: string): StartAt | null {
  const parsed = parseStartPosition(spelled);
  return typeof parsed === "object" && parsed !== null && "positions" in parsed ? null : parsed;
}

/** `from` must have passed the rule `startAt`. */
export function toStartAt(from: StartAt | (string & {})): StartAt {
  const parsed = typeof from === "string" ? parseStartAt(from) : from;
  assert(parsed !== null, "the start position was checked");
  return parsed;
}

export const startAt: Rule = [
  `{ offset }, { timestamp }, { last }, ${startPositionForms}`,
  (value) => {
    if (typeof value !== "object" || value === null)
      return typeof value === "string" && parseStartAt(value) !== null;
    const hasEpoch = "offset" in value && integerFrom(0)[1](fieldOf(value, "leaderEpoch"));
    const [name = "", ...others] = Object.keys(value).filter(
      (each) => !hasEpoch || each !== "leaderEpoch",
    );
    const isKnown = ["offset", "timestamp", "last"].includes(name) && others.length === 0;
    return isKnown && integerFrom(name === "timestamp" ? -Infinity : 0)[1](fieldOf(value, name));
  },
];

export const consumerRules = {
  untilEnd: flag,
  onOutOfRange: oneOf("earliest", "latest", "throw"),
  isolation: oneOf("read_committed", "read_uncommitted"),
  maxWaitMs: millisecondsFrom(0),
  fetchBytes: int32From(1),
  partitionBytes: int32From(1),
  rack: orNull(text),
  retryMs: numberFrom(0),
  onRetry: callback,
};
