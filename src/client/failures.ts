// What can go wrong for a client, as three classes: the cluster said no (KafkaError), nobody could be
// reached (Unreachable), or what was asked for makes no sense (WrongUse). A caller that has to choose
// what to do next reads the class and `retriable`, never the words.

import { ErrorCode } from "../base/error_code.ts";

/** Codes after which the same request may succeed, as Kafka's own clients know them. */
const retriableCodes: ReadonlySet<number> = new Set([
  ErrorCode.CORRUPT_MESSAGE,
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.REQUEST_TIMED_OUT,
  ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ErrorCode.NOT_COORDINATOR,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
  ErrorCode.NOT_CONTROLLER,
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
  ErrorCode.INVALID_FETCH_SESSION_EPOCH,
  ErrorCode.LISTENER_NOT_FOUND,
  ErrorCode.FENCED_LEADER_EPOCH,
  ErrorCode.UNKNOWN_LEADER_EPOCH,
  ErrorCode.OFFSET_NOT_AVAILABLE,
  ErrorCode.UNSTABLE_OFFSET_COMMIT,
  ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  ErrorCode.UNKNOWN_TOPIC_ID,
  ErrorCode.INCONSISTENT_TOPIC_ID,
]);

/** Retriable codes that say that what is known of leaders or coordinators is out of date. */
const staleCodes: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ErrorCode.NOT_COORDINATOR,
  ErrorCode.NOT_CONTROLLER,
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.LISTENER_NOT_FOUND,
  ErrorCode.FENCED_LEADER_EPOCH,
  ErrorCode.UNKNOWN_LEADER_EPOCH,
  ErrorCode.UNKNOWN_TOPIC_ID,
  ErrorCode.INCONSISTENT_TOPIC_ID,
]);

const nameByCode: ReadonlyMap<number, string> = new Map(
  Object.entries(ErrorCode).map(([name, code]): readonly [number, string] => [code, name]),
);

/** Kafka's name of an error code; "ERROR_999" for one that this library does not know. */
export function codeName(code: number): string {
  return nameByCode.get(code) ?? `ERROR_${code}`;
}

export function isRetriable(code: number): boolean {
  return retriableCodes.has(code);
}

export function isStale(code: number): boolean {
  return staleCodes.has(code);
}

/** Retriable refusals of a produce that come before a leader appends; the others may come after it. */
const nothingAppended: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.CORRUPT_MESSAGE,
  ErrorCode.UNKNOWN_TOPIC_ID,
]);

/** A batch that is refused like this may be in the log all the same, or get there. */
export function mayBeAppended(code: number): boolean {
  return !nothingAppended.has(code);
}

/** The cluster refused. `retriable`: the same request may succeed later. */
export class KafkaError extends Error {
  override readonly name = "KafkaError";
  /** Kafka's number. */
  readonly code: number;
  /** Kafka's name, such as "TOPIC_ALREADY_EXISTS". */
  readonly codeName: string;
  readonly retriable: boolean;
  /** What it was about: "topic orders", "orders/3"; empty when the whole request was refused. */
  readonly subject: string;

  constructor(
    code: number,
    subject: string,
    words: string | null = null,
    retriable = isRetriable(code),
  ) {
    const said = words === null || words === "" ? codeName(code) : `${words} (${codeName(code)})`;
    super(subject === "" ? said : `${subject}: ${said}`);
    this.code = code;
    this.codeName = codeName(code);
    this.retriable = retriable;
    this.subject = subject;
  }
}

/**
 * A connection could not be made, broke, or gave no answer in time. Whether a request that was
 * under way has been carried out is unknown.
 */
export class Unreachable extends Error {
  override readonly name = "Unreachable";
  /** host:port, or the partition that records were for. */
  readonly address: string;
  /** Kafka's name of what a node last said to them, such as "NOT_ENOUGH_REPLICAS"; null: nothing. */
  readonly refusal: string | null;

  constructor(address: string, words: string, refusal: string | null = null) {
    super(`${address}: ${words}`);
    this.address = address;
    this.refusal = refusal;
  }
}

const tlsProblems = {
  "only-tls": "the node speaks TLS, and this side does not",
  "no-tls": "the node ended the TLS handshake; it may speak without TLS",
  "not-trusted": "the certificate of the node is not trusted",
} as const;

/** Somebody listens there, and the two sides do not agree on TLS. */
export class TlsMismatch extends Unreachable {
  readonly problem: keyof typeof tlsProblems;

  constructor(address: string, problem: keyof typeof tlsProblems, detail: string | null = null) {
    super(address, `${tlsProblems[problem]}${detail === null ? "" : ` (${detail})`}`);
    this.problem = problem;
  }
}

/** The caller asked for what cannot be: a partition that is not there, a client that is closed. */
export class WrongUse extends Error {
  override readonly name = "WrongUse";
}
