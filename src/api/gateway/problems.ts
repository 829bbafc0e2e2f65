// Errors of the HTTP and RPC APIs, as RFC 9457 problem details. One table defines the status and
// title of each problem type, and another maps Kafka error codes to them.

import { Denial, denialCodes } from "../../contracts/access/acls.ts";
import { diskFullMessage, diskLowMessage, ErrorCode } from "../../base/error_code.ts";
import { isNodeLimit } from "../../contracts/operations/batch_limits.ts";
import { abbreviate } from "../../text/abbreviate.ts";
import { type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { ResponseBody } from "../../server/requests/request.ts";

export const problems = {
  "malformed-json": [400, "The JSON text is malformed"],
  "bad-parameter": [400, "A parameter is malformed"],
  unauthenticated: [401, "Authentication failed"],
  "cross-origin": [403, "Cross-origin request rejected"],
  forbidden: [403, "Not authorized"],
  "unknown-topic": [404, "No such topic"],
  "unknown-partition": [404, "No such partition"],
  "unknown-group": [404, "No such group"],
  "unknown-transaction": [404, "No such transactional id"],
  "unknown-user": [404, "No such user"],
  "unknown-setting": [404, "No such setting"],
  "not-found": [404, "Not found"],
  "method-not-allowed": [405, "Method not allowed"],
  "not-acceptable": [406, "No acceptable media type"],
  "slow-body": [408, "The request body timed out"],
  "authorization-disabled": [409, "Authorization is off"],
  "topic-exists": [409, "The topic already exists"],
  "offset-mismatch": [409, "The log end offset is not the expected offset"],
  "version-conflict": [409, "The key has changed since the version"],
  "group-not-empty": [409, "The group has members"],
  "lease-expired": [409, "The lease has ended"],
  "lock-lost": [409, "The lock on a record has ended"],
  "transaction-not-ongoing": [409, "The transaction is not ongoing"],
  "restart-unsafe": [409, "The node is not safe to stop"],
  "position-lost": [410, "The topic has lost records before the position"],
  "topic-recreated": [410, "The position belongs to a deleted topic"],
  "precondition-unsupported": [412, "The request cannot have this precondition"],
  "body-too-large": [413, "The body is too large"],
  "record-too-large": [413, "The record is too large"],
  "unsupported-media-type": [415, "Unsupported media type"],
  "offset-out-of-range": [416, "Offset out of range"],
  validation: [422, "Validation failed"],
  "invalid-topic-name": [422, "Invalid topic name"],
  "invalid-config": [422, "Invalid config"],
  "invalid-partitions": [422, "Invalid number of partitions"],
  "invalid-replication-factor": [422, "Invalid replication factor"],
  "invalid-timestamp": [422, "The timestamp is out of range"],
  "corrupt-batch": [422, "The record batch is corrupt"],
  "records-deleted": [422, "Records were deleted before the group read them"],
  "invalid-record": [422, "Invalid record"],
  "idempotency-reused": [422, "The Idempotency-Key was used with a different payload"],
  "internal-topic": [422, "The topic is internal"],
  "too-expensive": [422, "The request or a record takes too much time or memory"],
  rejected: [422, "The cluster rejected the request"],
  "quota-exceeded": [429, "Quota exceeded"],
  "login-throttled": [429, "Too many failed logins"],
  "internal-error": [500, "Internal server error"],
  "records-corrupt": [500, "Stored records are corrupt"],
  "not-leader": [503, "The leader is unavailable"],
  "not-enough-replicas": [503, "Not enough in-sync replicas"],
  "coordinator-loading": [503, "The coordinator is unavailable"],
  "shutting-down": [503, "The node is shutting down"],
  busy: [503, "The client or the node is at capacity"],
  "storage-failed": [503, "Storage error"],
  "timed-out": [504, "The request timed out and its outcome is unknown"],
  "disk-full": [507, "The disk is full"],
} as const satisfies Record<string, readonly [status: number, title: string]>;

export type Slug = keyof typeof problems;

/** Extension members (RFC 9457, section 3.2). */
type Extra = Readonly<Record<string, unknown>>;

const base = "https://pyralog.dev/problems/";

/** Thrown by request handlers. The listener converts it to a response. */
export class Problem extends Error {
  readonly slug: Slug;
  readonly extra: Extra;
  readonly headers: Readonly<Record<string, string>>;

  /** `detail` ends with what to do next. */
  constructor(
    slug: Slug,
    detail: string,
    extra: Extra = {},
    headers: Readonly<Record<string, string>> = {},
  ) {
    super(abbreviate(detail));
    this.slug = slug;
    this.extra = extra;
    this.headers = headers;
  }

  get status(): number {
    return problems[this.slug][0];
  }

  /** Returns the problem as JSON, for embedding in a larger response. */
  body(): Readonly<Record<string, unknown>> {
    const [status, title] = problems[this.slug];
    const detail = this.message;
    return { type: base + this.slug, title, status, detail, ...this.extra };
  }

  response(instance: string): Response {
    const retry = this.status === 503 || this.status === 429 ? { "retry-after": "1" } : {};
    const headers = { "content-type": "application/problem+json", ...retry, ...this.headers };
    return errorResponse(`${JSON.stringify({ ...this.body(), instance })}\n`, this.status, headers);
  }
}

/** The HTTP listener charges an error response by its Content-Length. */
export function errorResponse(
  body: string,
  status: number,
  headers: Readonly<Record<string, string>>,
): Response {
  const length = String(Buffer.byteLength(body));
  return new Response(body, { status, headers: { ...headers, "content-length": length } });
}

type Mapping = readonly [slug: Slug, remedy: string];

const checkFirst = "Check whether it took effect before you retry.";
const retryLater = "Retry after a short delay.";
const byCode: ReadonlyMap<number, Mapping> = new Map<number, Mapping>([
  [
    ErrorCode.OFFSET_OUT_OF_RANGE,
    ["offset-out-of-range", "Use an offset between the log start and the log end."],
  ],
  [ErrorCode.CORRUPT_MESSAGE, ["corrupt-batch", "Rebuild the batch and retry."]],
  [
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ["unknown-topic", "GET /v1/topics lists the topics; POST /v1/topics creates one."],
  ],
  [
    ErrorCode.UNKNOWN_TOPIC_ID,
    ["unknown-topic", "GET /v1/topics lists the topics; POST /v1/topics creates one."],
  ],
  [ErrorCode.LEADER_NOT_AVAILABLE, ["not-leader", retryLater]],
  [ErrorCode.OFFSET_NOT_AVAILABLE, ["not-leader", retryLater]],
  [ErrorCode.NOT_LEADER_OR_FOLLOWER, ["not-leader", retryLater]],
  [ErrorCode.REQUEST_TIMED_OUT, ["timed-out", checkFirst]],
  [
    ErrorCode.MESSAGE_TOO_LARGE,
    ["record-too-large", "Send a smaller record, or raise the topic's max.message.bytes."],
  ],
  [
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ["record-too-large", "Send fewer records at a time, or raise the topic's segment.bytes."],
  ],
  [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ["coordinator-loading", retryLater]],
  [ErrorCode.COORDINATOR_NOT_AVAILABLE, ["coordinator-loading", retryLater]],
  [ErrorCode.NOT_COORDINATOR, ["coordinator-loading", retryLater]],
  [
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    [
      "invalid-topic-name",
      "Use up to 249 letters, digits, dots, dashes and underscores. Internal topic names are reserved.",
    ],
  ],
  [ErrorCode.NOT_ENOUGH_REPLICAS, ["not-enough-replicas", retryLater]],
  [ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, ["timed-out", checkFirst]],
  [
    ErrorCode.INVALID_TIMESTAMP,
    ["invalid-timestamp", "Omit or correct the timestamp, or raise that config of the topic."],
  ],
  [
    ErrorCode.TOPIC_ALREADY_EXISTS,
    ["topic-exists", "Use the existing topic, or choose another name."],
  ],
  [ErrorCode.INVALID_PARTITIONS, ["invalid-partitions", "Use a larger number, up to 10000."]],
  [
    ErrorCode.INVALID_REPLICATION_FACTOR,
    ["invalid-replication-factor", "Use a replication factor no larger than the number of nodes."],
  ],
  [
    ErrorCode.INVALID_CONFIG,
    ["invalid-config", "GET /v1/topics/{topic}/config shows names and values."],
  ],
  [ErrorCode.KAFKA_STORAGE_ERROR, ["storage-failed", retryLater]],
  [ErrorCode.NON_EMPTY_GROUP, ["group-not-empty", "Stop its members first."]],
  [
    ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
    ["group-not-empty", "Stop them or change their subscription first."],
  ],
  [ErrorCode.GROUP_ID_NOT_FOUND, ["unknown-group", "GET /v1/groups lists the groups."]],
  [ErrorCode.RESOURCE_NOT_FOUND, ["unknown-user", "GET /v1/users lists the users."]],
  [ErrorCode.INVALID_GROUP_ID, ["unknown-group", "GET /v1/groups lists the groups."]],
  [
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
    ["unknown-transaction", "GET /v1/transactions lists them."],
  ],
  [
    ErrorCode.INVALID_TXN_STATE,
    ["transaction-not-ongoing", 'If consumers are stuck, run "pyralog txn list --hanging".'],
  ],
  [ErrorCode.CONCURRENT_TRANSACTIONS, ["coordinator-loading", retryLater]],
  [ErrorCode.INVALID_RECORD, ["invalid-record", "Correct the record and send it again."]],
  ...Object.values(denialCodes).map((code): [number, Mapping] => [
    code,
    ["forbidden", 'An administrator can grant access with "pyralog acl add".'],
  ]),
  [ErrorCode.SECURITY_DISABLED, ["authorization-disabled", "The change needs a restart."]],
  [ErrorCode.THROTTLING_QUOTA_EXCEEDED, ["quota-exceeded", retryLater]],
  [ErrorCode.SHARE_SESSION_LIMIT_REACHED, ["busy", retryLater]],
]);

/** For a request that may or may not have been executed. */
export function unknownOutcome(reason: string): Problem {
  const remedy = "Check before you retry, or send the same Idempotency-Key with every attempt.";
  return new Problem("timed-out", `${reason}, so the outcome is unknown. ${remedy}`);
}

const retryable = new Set<Slug>([
  ...(["not-leader", "not-enough-replicas", "coordinator-loading", "shutting-down"] as const),
  ...(["busy", "storage-failed", "quota-exceeded", "login-throttled", "disk-full"] as const),
]);

/** The document served at a problem type's URI. */
export interface ProblemType {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  /** The Kafka error codes that map to this type. */
  readonly kafkaCodes: readonly number[];
  /** The same request may succeed later. */
  readonly retryable: boolean;
}

export const problemTypes: ReadonlyMap<string, ProblemType> = new Map(
  Object.entries(problems).map(([slug, [status, title]]) => {
    const codes = [...byCode].filter(([, mapping]) => mapping[0] === slug).map(([code]) => code);
    const isRetryable = [...retryable].some((each) => each === slug);
    return [slug, { type: base + slug, title, status, kafkaCodes: codes, retryable: isRetryable }];
  }),
);

/** Converts a Kafka error code to a problem. An empty `message` is replaced by the title. */
export function problemOf(code: number, message: string): Problem {
  const mapping = byCode.get(code);
  const slug =
    (message === diskFullMessage || message === diskLowMessage) &&
    code === ErrorCode.KAFKA_STORAGE_ERROR
      ? "disk-full"
      : (mapping?.[0] ?? "rejected");
  if (code === ErrorCode.MESSAGE_TOO_LARGE && isNodeLimit(message))
    return new Problem(slug, `${message}.`, { kafkaCode: code, retryable: false });
  const remedy =
    slug === "disk-full"
      ? "Free disk space, or delete topics or records; writes resume automatically."
      : (mapping?.[1] ?? "Correct the request and send it again.");
  const text = message === "" ? problems[slug][1] : message.replace(/\.$/, "");
  return new Problem(slug, `${text}. ${remedy}`, {
    kafkaCode: code,
    retryable: retryable.has(slug),
  });
}

const notFoundCodes: readonly number[] = [
  ErrorCode.GROUP_ID_NOT_FOUND,
  ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
  ErrorCode.RESOURCE_NOT_FOUND,
];

/** The problem for a failed admin operation on `subject`, such as "group billing" or "orders/3". */
export function adminProblem(code: number, subject: string, message: string | null): Problem {
  const name = subject.replace(/^(\w+) (.*)$/s, '$1 "$2"');
  if (notFoundCodes.includes(code)) return problemOf(code, `${name} does not exist`);
  const title = problems[byCode.get(code)?.[0] ?? "rejected"][1].toLowerCase();
  return problemOf(code, message ?? (name === "" ? "" : `${name}: ${title}`));
}

export function shuttingDown(): Problem {
  return new Problem(
    "shutting-down",
    "the node is shutting down. Retry on another node, or later.",
    {
      retryable: true,
    },
  );
}

export function busy(): Problem {
  return new Problem("busy", "too many requests are in flight. Retry after a short delay.", {
    retryable: true,
  });
}

/** For a request that cannot wait for memory, or has waited too long. */
export function noMemory(owner: string): Problem {
  return new Problem(
    "busy",
    `this node has no memory for another request of ${owner}. Retry after a short delay, send fewer or smaller requests at a time, or raise server.memory_limit.`,
    { retryable: true },
  );
}

export function tooManyStreams(owner: string): Problem {
  return new Problem(
    "busy",
    `${owner} has used its allowance of this node's connections and streams. Close unused ones, give each application its own user, or raise server.memory_limit.`,
    { retryable: true },
  );
}

/** For a request that would not fit even on an idle node. */
export function exceedsMemory(bytesMax: number): Problem {
  return new Problem(
    "too-expensive",
    `the request needs more than the ${bytesMax} bytes of request memory that one client can hold, so a retry cannot succeed. Split it, use the pyralog CLI for a report on a large group, or raise server.memory_limit.`,
    { retryable: false },
  );
}

export function loginEnded(): Problem {
  return new Problem(
    "unauthenticated",
    "the token or link has ended, or the user was deleted. Reconnect with valid credentials.",
  );
}

/** A gateway API responds with a `Denial` in place of its usual response. */
export function throwIfDenied<T>(response: T): T {
  if (response instanceof Denial) throw problemOf(response.code, response.message);
  return response;
}

/** Throws `unknown-partition` if the topic has no such partition. */
export function partitionOf(topic: Topic, index: number): PartitionIndex {
  if (topic.slots[index] !== undefined) return partitionIndex(index);
  throw unknownPartition(topic, index);
}

export function unknownPartition({ name, slots }: Topic, index: number): Problem {
  return new Problem(
    "unknown-partition",
    `topic "${name}" has no partition ${index}. Its partitions are 0 to ${slots.length - 1}; POST /v1/topics/${name}/partitions adds more.`,
    { kafkaCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION },
  );
}

export function versionConflict(detail: string): Problem {
  return new Problem("version-conflict", `${detail}. Read the key again, and decide anew.`);
}

export function produceProblem(
  topic: Topic,
  result: ResponseBody<"Produce">["topics"][number]["partitions"][number],
): Problem {
  const { errorCode, errorMessage, recordErrors } = result;
  const { name, configs, replicationFactor } = topic;
  const detail = recordErrors[0]?.message ?? errorMessage ?? "";
  switch (errorCode) {
    case ErrorCode.OFFSET_OUT_OF_RANGE:
      return new Problem("offset-mismatch", `${detail}. Read the new records, then retry.`);
    case ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
      return new Problem(
        "idempotency-reused",
        "the Idempotency-Key was already used with a different payload. Use a new key for each request.",
      );
    case ErrorCode.REQUEST_TIMED_OUT:
    case ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND:
      return unknownOutcome(errorMessage ?? "the produce request timed out");
    case ErrorCode.NOT_ENOUGH_REPLICAS:
      if (topic.minInsyncReplicas(replicationFactor) <= replicationFactor) break;
      return new Problem(
        "invalid-config",
        `min.insync.replicas of "${name}" is ${configs.minInsyncReplicas}, but its replication factor is ${replicationFactor}. Set it to ${replicationFactor} at most.`,
        { kafkaCode: errorCode, retryable: false },
      );
  }
  return problemOf(errorCode, detail);
}
