// The options with which a topic or a queue is declared.

import { rateExamples, rateOf } from "../../text/units.ts";
import {
  fieldOf,
  flag,
  int32From,
  integerFrom,
  millisecondsFrom,
  object,
  oneOf,
  orNull,
  type Rule,
  topicName,
} from "./arguments.ts";

const limit = int32From(1);
const rateLimit: Rule = [
  `an object such as { max: 100, perMs: 60000 }, or a text such as ${rateExamples}`,
  (value) =>
    typeof value === "string"
      ? rateOf(value) !== null
      : object[1](value) &&
        Object.keys(new Object(value)).length === 2 &&
        limit[1](fieldOf(value, "max")) &&
        integerFrom(1)[1](fieldOf(value, "perMs")),
];

export const topicRules = {
  partitions: integerFrom(1),
  replicas: integerFrom(1),
  configs: object,
  orderBy: oneOf("key"),
};
export const queueRules = {
  ...topicRules,
  attempts: integerFrom(1),
  backoffMs: millisecondsFrom(0),
  maxBackoffMs: millisecondsFrom(0),
  deadLetterTopic: orNull(topicName),
  orderBy: oneOf("key", "none"),
  allowCompaction: flag,
  allowExpiry: flag,
  repeatAfterCrash: flag,
  trackJobs: flag,
  fairBy: oneOf("key", "none"),
  concurrency: orNull(limit),
  concurrencyPerKey: orNull(limit),
  rateLimit: orNull(rateLimit),
};

export const clearRules = { delayed: flag, dryRun: flag };
export const deleteRules = { topic: flag, dryRun: flag };
