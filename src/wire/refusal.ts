// Decode failures. Inside a decoder, a single reused exception unwinds the stack. The codec's entry
// points convert it to a `DecodeRejection` value, so malformed input never throws.

export type DecodeFault =
  /** The input ends before the message does. */
  | "truncated"
  /** An array count exceeds the remaining input or the element limit. */
  | "count"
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

export class DecodeRefusal {
  readonly kind = "rejected";
  readonly refusal: DecodeFault;

  constructor(refusal: DecodeFault) {
    this.refusal = refusal;
  }
}

export function isRefused(value: unknown): value is DecodeRefusal {
  return value instanceof DecodeRefusal;
}

const rejections: Readonly<Record<DecodeFault, DecodeRefusal>> = {
  truncated: new DecodeRefusal("truncated"),
  count: new DecodeRefusal("count"),
  null: new DecodeRefusal("null"),
  varint: new DecodeRefusal("varint"),
  string: new DecodeRefusal("string"),
  tags: new DecodeRefusal("tags"),
  "unsafe-int64": new DecodeRefusal("unsafe-int64"),
  version: new DecodeRefusal("version"),
};

export function refuse(reason: DecodeFault): DecodeRefusal {
  return rejections[reason];
}

class DecodeError extends Error {
  override readonly name = "DecodeError";
  reason: DecodeFault = "truncated";
}

/** Reused, because capturing a stack trace costs more than decoding a message. */
const decodeError = new DecodeError("malformed message");

export function fail(reason: DecodeFault): never {
  decodeError.reason = reason;
  throw decodeError;
}

/**
 * Converts the exception from `fail` to a rejection. Any other exception is a bug and is rethrown.
 */
export function refusalOf(error: unknown): DecodeRefusal {
  if (error !== decodeError) throw error;
  return rejections[decodeError.reason];
}
