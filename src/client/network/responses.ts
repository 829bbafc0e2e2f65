// Error checks shared by all responses.

import { ErrorCode } from "../../base/error_code.ts";
import { KafkaError } from "../errors.ts";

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

/**
 * Wraps a request that fails with `code` when it is repeated, such as creating a topic. If an earlier
 * attempt ended without a definite result, that error goes to `recover`, which may rethrow it.
 */
export function tolerateRepeat<C, T>(
  attempt: (connection: C) => Promise<T>,
  code: number,
  recover: (error: KafkaError) => T | Promise<T>,
): (connection: C) => Promise<T> {
  let mayBeApplied = false;
  return (connection) =>
    attempt(connection).catch((error: unknown) => {
      if (mayBeApplied && error instanceof KafkaError && error.code === code) return recover(error);
      mayBeApplied ||= !(error instanceof KafkaError) || indefiniteCodes.has(error.code);
      throw error;
    });
}

/** A deposed controller or coordinator may have appended the change before it responded. */
const indefiniteCodes: ReadonlySet<number> = new Set([
  ErrorCode.REQUEST_TIMED_OUT,
  ErrorCode.NOT_CONTROLLER,
  ErrorCode.NOT_COORDINATOR,
]);
