// Client errors: the cluster rejected a request (KafkaError), no node responded (UnreachableError),
// or the caller made a mistake (UsageError). Branch on the class and on `retriable`, never on the
// message.

import { ErrorCode } from "../base/error_code.ts";
import { isRetriable, isStale } from "../base/retriable.ts";

export { isRetriable, isStale };

const nameByCode: ReadonlyMap<number, string> = new Map(
  Object.entries(ErrorCode).map(([name, code]): readonly [number, string] => [code, name]),
);

/**
 * Kafka's name for an error code; "ERROR_999" for one that this library does not know.
 * @example
 * codeName(36); // "TOPIC_ALREADY_EXISTS"
 */
export function codeName(code: number): string {
  return nameByCode.get(code) ?? `ERROR_${code}`;
}

/** Retriable produce errors that the leader returns before it appends. */
const notAppendedCodes: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.CORRUPT_MESSAGE,
  ErrorCode.UNKNOWN_TOPIC_ID,
]);

/** True if a batch that failed with this code may be in the log, now or later. */
export function mayBeAppended(code: number): boolean {
  return !notAppendedCodes.has(code);
}

/**
 * The cluster rejected a request. If `retriable`, the same request may succeed later.
 * @example
 * if (error instanceof KafkaError && error.codeName === "TOPIC_ALREADY_EXISTS") return;
 */
export class KafkaError extends Error {
  override readonly name = "KafkaError";
  /** The Kafka error code. */
  readonly code: number;
  /** Kafka's name, such as "TOPIC_ALREADY_EXISTS". */
  readonly codeName: string;
  readonly retriable: boolean;
  /** The affected resource, such as "topic orders" or "orders/3"; empty for the whole request. */
  readonly subject: string;

  constructor(
    code: number,
    subject: string,
    message: string | null = null,
    retriable = isRetriable(code),
  ) {
    const text =
      message === null || message === "" ? codeName(code) : `${message} (${codeName(code)})`;
    super(subject === "" ? text : `${subject}: ${text}`);
    this.code = code;
    this.codeName = codeName(code);
    this.retriable = retriable;
    this.subject = subject;
  }
}

/**
 * A connection failed or timed out. A request that was in flight may have been executed.
 * @example
 * if (error instanceof UnreachableError) response.writeHead(503).end();
 */
export class UnreachableError extends Error {
  override readonly name = "UnreachableError";
  /** `host:port`, or the partition for a delivery timeout. */
  readonly address: string;
  /** For a delivery timeout, the last broker error, such as "NOT_ENOUGH_REPLICAS"; or null. */
  readonly lastError: string | null;

  constructor(address: string, message: string, lastError: string | null = null) {
    super(`${address}: ${message}`);
    this.address = address;
    this.lastError = lastError;
  }
}

/** True if the same request may succeed later. */
export function isTransient(error: unknown): boolean {
  return error instanceof UnreachableError || (error instanceof KafkaError && error.retriable);
}

export function isUnknownTopic(error: unknown): boolean {
  return error instanceof KafkaError && error.code === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
}

const tlsProblems = {
  "only-tls": "the node requires TLS",
  "no-tls": "the node closed the connection during the TLS handshake; it may not use TLS",
  "not-trusted": "the node's certificate is not trusted",
} as const;

/**
 * The node is listening, but its TLS settings do not match the client's.
 * @example
 * if (error instanceof TlsMismatchError && error.problem === "not-trusted") console.error("set tls.ca");
 */
export class TlsMismatchError extends UnreachableError {
  readonly problem: keyof typeof tlsProblems;

  constructor(address: string, problem: keyof typeof tlsProblems, detail: string | null = null) {
    super(address, `${tlsProblems[problem]}${detail === null ? "" : ` (${detail})`}`);
    this.problem = problem;
  }
}

/**
 * The port belongs to another protocol.
 * @example
 * if (error instanceof NotKafkaError) console.error(`${error.address} is not the Kafka port`);
 */
export class NotKafkaError extends UnreachableError {
  constructor(address: string, isHttp: boolean) {
    super(address, `does not speak the Kafka protocol${isHttp ? "; it is an HTTP port" : ""}`);
  }
}

const loginProblems = {
  login: "it may require authentication",
  certificate:
    "it may require a client certificate that it trusts, or this client may have too many connections",
} as const;

/**
 * The node disconnected after ApiVersions, which is all that a SASL listener allows without a login, or
 * after the TLS handshake, as an mTLS listener does.
 * @example
 * if (error instanceof LoginRequiredError) console.error("pass the option sasl");
 */
export class LoginRequiredError extends UnreachableError {
  readonly missing: keyof typeof loginProblems;

  constructor(address: string, missing: keyof typeof loginProblems = "login") {
    super(address, `the node closed the connection; ${loginProblems[missing]}`);
    this.missing = missing;
  }
}

/**
 * The node disconnected before it served a request. The protocol cannot say why.
 * @example
 * if (error instanceof ConnectionRejectedError) console.error("share one Client per process");
 */
export class ConnectionRejectedError extends UnreachableError {
  constructor(address: string) {
    super(
      address,
      "the node closed the connection at once; this user or address may have too many",
    );
  }
}

/** True if the client's settings do not fit the listener. */
export function isSetupError(
  error: unknown,
): error is TlsMismatchError | NotKafkaError | LoginRequiredError {
  return [TlsMismatchError, NotKafkaError, LoginRequiredError].some(
    (kind) => error instanceof kind,
  );
}

/**
 * An invalid call, such as naming a nonexistent partition or using a closed client.
 * @example
 * if (error instanceof UsageError) response.writeHead(400).end(error.message);
 */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

/**
 * The key has changed since the version that a `send` depends on. The record was not stored.
 * @example
 * if (error instanceof ConflictError) continue; // read the key again
 */
export class ConflictError extends Error {
  override readonly name = "ConflictError";
}

/**
 * A key's history may be incomplete, because its topic has lost its oldest records or is compacted.
 * @example
 * if (error instanceof PartialHistoryError) await ledger.read({ key, acceptPartial: true });
 */
export class PartialHistoryError extends Error {
  override readonly name = "PartialHistoryError";
}

/**
 * A keyed topic has a key's records in several partitions, and cannot tell in which order they were written.
 * @example
 * if (error instanceof UnorderedHistoryError) await ledger.read({ key, acceptUnordered: true });
 */
export class UnorderedHistoryError extends Error {
  override readonly name = "UnorderedHistoryError";
}

/**
 * Makes `instanceof` hold between copies of these classes. A process has two copies of the client if one of
 * its modules uses `import` and another `require`. Subclasses that are not listed keep the usual test.
 */
export function shareAcrossCopies(classes: Record<string, new (...args: never) => Error>): void {
  for (const [name, shared] of Object.entries(classes)) {
    const mark = Symbol.for(`pyralog-client.${name}`);
    Object.defineProperty(shared.prototype, mark, { value: true });
    Object.defineProperty(shared, Symbol.hasInstance, {
      value(this: unknown, value: unknown): boolean {
        if (this !== shared) return Function.prototype[Symbol.hasInstance].call(this, value);
        return typeof value === "object" && value !== null && mark in value;
      },
    });
  }
}

shareAcrossCopies({ KafkaError, UnreachableError, UsageError, ConflictError, PartialHistoryError });
shareAcrossCopies({ UnorderedHistoryError });
shareAcrossCopies({ TlsMismatchError, NotKafkaError, LoginRequiredError, ConnectionRejectedError });

/** An exception in the application's callback must not affect other records, and has no caller to go to. */
export function logCallbackError(name: string, error: unknown): void {
  console.error(`pyralog-client: the ${name} callback threw:`, error);
}
