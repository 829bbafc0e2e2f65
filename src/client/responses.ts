// Error checks shared by all responses.

import { ErrorCode } from "../base/error_code.ts";
import { KafkaError } from "./errors.ts";

export function check(code: number, subject: string, message: string | null = null): void {
  if (code !== ErrorCode.NONE) throw new KafkaError(code, subject, message);
}

/** Like `check`, but an unknown topic is not retriable. */
export function checkTopic(code: number, subject: string, message: string | null): void {
  if (code === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) {
    throw new KafkaError(code, subject, null, false);
  }
  check(code, subject, message);
}

export function firstEntry<T>(entries: readonly T[], subject: string): T {
  const [first] = entries;
  if (first === undefined) {
    throw new KafkaError(
      ErrorCode.UNKNOWN_SERVER_ERROR,
      subject,
      "the response has no entry for it",
    );
  }
  return first;
}
