// The error codes after which the same request may succeed, and what each says about the cause. Nodes and
// clients both decide with this table. Source: the subclasses of RetriableException in Kafka.

import { ErrorCode } from "./error_code.ts";

/** The functions below define these. */
type Cause = "stale" | "not-ready" | "coordinator" | "unknown-topic";

const causesByCode = new Map<number, readonly Cause[]>([
  [ErrorCode.CORRUPT_MESSAGE, []],
  [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ["stale", "unknown-topic"]],
  [ErrorCode.LEADER_NOT_AVAILABLE, ["stale", "not-ready"]],
  [ErrorCode.NOT_LEADER_OR_FOLLOWER, ["stale", "not-ready"]],
  [ErrorCode.REQUEST_TIMED_OUT, []],
  [ErrorCode.REPLICA_NOT_AVAILABLE, []],
  [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ["not-ready", "coordinator"]],
  [ErrorCode.COORDINATOR_NOT_AVAILABLE, ["stale", "not-ready", "coordinator"]],
  [ErrorCode.NOT_COORDINATOR, ["stale", "not-ready", "coordinator"]],
  [ErrorCode.NOT_ENOUGH_REPLICAS, []],
  [ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, []],
  [ErrorCode.NOT_CONTROLLER, ["stale"]],
  [ErrorCode.CONCURRENT_TRANSACTIONS, ["not-ready"]],
  [ErrorCode.KAFKA_STORAGE_ERROR, ["stale"]],
  [ErrorCode.FETCH_SESSION_ID_NOT_FOUND, []],
  [ErrorCode.INVALID_FETCH_SESSION_EPOCH, []],
  [ErrorCode.LISTENER_NOT_FOUND, ["stale"]],
  [ErrorCode.FENCED_LEADER_EPOCH, ["stale"]],
  [ErrorCode.UNKNOWN_LEADER_EPOCH, ["stale"]],
  [ErrorCode.OFFSET_NOT_AVAILABLE, ["not-ready"]],
  [ErrorCode.UNSTABLE_OFFSET_COMMIT, []],
  [ErrorCode.THROTTLING_QUOTA_EXCEEDED, []],
  [ErrorCode.UNKNOWN_TOPIC_ID, ["stale", "unknown-topic"]],
  [ErrorCode.INCONSISTENT_TOPIC_ID, ["stale"]],
  [ErrorCode.SHARE_SESSION_NOT_FOUND, []],
  [ErrorCode.INVALID_SHARE_SESSION_EPOCH, []],
  [ErrorCode.SHARE_SESSION_LIMIT_REACHED, []],
]);

function hasCause(code: number, cause: Cause): boolean {
  return causesByCode.get(code)?.includes(cause) === true;
}

export function isRetriable(code: number): boolean {
  return causesByCode.has(code);
}

/** The sender's leader, coordinator or controller may be out of date, so it should look that up again. */
export function isStale(code: number): boolean {
  return hasCause(code, "stale");
}

/** The leader or coordinator is elsewhere, or cannot serve the request yet. Both usually end shortly. */
export function isNotReady(code: number): boolean {
  return hasCause(code, "not-ready");
}

/** The coordinator is loading, or has moved. */
export function isCoordinatorUnavailable(code: number): boolean {
  return hasCause(code, "coordinator");
}

/** The topic does not exist, or the node has not applied its creation yet. */
export function isUnknownTopicCode(code: number): boolean {
  return hasCause(code, "unknown-topic");
}
