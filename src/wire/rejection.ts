// Decode failures. Inside a decoder, a single reused exception unwinds the stack. The codec's entry
// points convert it to a `DecodeRejection` value, so malformed input never throws.

export type RejectionReason =
  /** The input ends before the message does. */
  | "truncated"
  /** An array count exceeds the remaining input. */
  | "count"
  /** The arrays and long strings have more elements than the caller allows. */
  | "elements"
  /** Null where the version does not allow it. */
  | "null"
  /** A varint is overlong or exceeds 32 bits. */
  | "varint"
  /** A string that is longer than Kafka allows. */
  | "string"
  /** Tagged fields are too many, out of order, or do not match their declared size. */
  | "tags"
  /** The magnitude of an int64 is 2^53 or more. */
  | "unsafe-int64"
  /** A version that the message does not have. */
  | "version";

export class DecodeRejection {
  readonly kind = "rejected";
  readonly reason: RejectionReason;

  constructor(reason: RejectionReason) {
    this.reason = reason;
  }
}

export function isRejected(value: unknown): value is DecodeRejection {
  return value instanceof DecodeRejection;
}

const rejections: Readonly<Record<RejectionReason, DecodeRejection>> = {
  truncated: new DecodeRejection("truncated"),
  count: new DecodeRejection("count"),
  elements: new DecodeRejection("elements"),
  null: new DecodeRejection("null"),
  varint: new DecodeRejection("varint"),
  string: new DecodeRejection("string"),
  tags: new DecodeRejection("tags"),
  "unsafe-int64": new DecodeRejection("unsafe-int64"),
  version: new DecodeRejection("version"),
};

export function rejection(reason: RejectionReason): DecodeRejection {
  return rejections[reason];
}

class DecodeError extends Error {
  override readonly name = "DecodeError";
  reason: RejectionReason = "truncated";
}

/** Reused, because capturing a stack trace costs more than decoding a message. */
const decodeError = new DecodeError("malformed message");

export function fail(reason: RejectionReason): never {
  decodeError.reason = reason;
  throw decodeError;
}

/**
 * Converts the exception from `fail` to a rejection. Any other exception is a bug and is rethrown.
 */
export function rejectionFromError(error: unknown): DecodeRejection {
  if (error !== decodeError) throw error;
  return rejections[decodeError.reason];
}
