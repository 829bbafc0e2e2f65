// The options with which a topic or a queue is declared.

import {
  flag,
  integerFrom,
  millisecondsFrom,
  object,
  oneOf,
  orNull,
  type Rule,
  topicName,
} from "./arguments.ts";

export const topicRules = {
  partitions: integerFrom(1),
  replicas: integerFrom(1),
  configs: object,
  orderBy: oneOf("key"),
};
export const queueRules = {
  ...topicRules,
  attempts: [
    "an integer of at least 2 (a handler can throw a PermanentError to prevent a retry)",
    integerFrom(2)[1],
  ] satisfies Rule,
  backoffMs: millisecondsFrom(0),
  maxBackoffMs: millisecondsFrom(0),
  deadLetterTopic: orNull(topicName),
  orderBy: oneOf("key", "none"),
  allowCompaction: flag,
  allowExpiry: flag,
};
