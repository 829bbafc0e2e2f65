// Converts Elysia's errors and schema violations into problems (RFC 9457).

import { KindGuard, type Static, type TSchema } from "@sinclair/typebox";
import {
  type TypeCheck,
  TypeCompiler,
  type ValueError,
  ValueErrorType,
} from "@sinclair/typebox/compiler";
import { NotFoundError, ParseError } from "elysia";
import { abbreviate, stackOf } from "../../text/abbreviate.ts";
import { plural } from "../../text/plural.ts";
import { nearest } from "../../text/suggestion.ts";
import { RegistryError } from "../../registry/contract.ts";
import { Problem } from "../gateway/problems.ts";
import type { Log } from "../../server/observability/log.ts";
import { dropNulls } from "./null_fields.ts";
import { RecordError } from "../../record_codec/record_codec.ts";
import { EncodingError } from "../../text/decode.ts";

/** A body can contain an error every few bytes, so only the first ones are examined. */
const errorsExaminedMax = 100;
export const pointerCharsMax = 256;

/** Anything that the client did not cause is a bug: it is logged and becomes a 500. */
export function toProblem(error: unknown, log: Log): Problem {
  if (error instanceof Problem) return error;
  if (error instanceof RecordError) return new Problem(error.kind, error.message, error.extra);
  if (error instanceof EncodingError) return new Problem("malformed-json", `${error.message}.`);
  if (error instanceof ParseError) return toProblem(error.cause, log);
  if (error instanceof RegistryError) {
    if (error.status >= 500) return new Problem("busy", error.message);
    const remedy = "GET /registry/schemas lists the registered schemas.";
    return new Problem(
      error.status === 404 ? "not-found" : "validation",
      `${error.message.replace(/\.$/, "")}. ${remedy}`,
    );
  }
  if (error instanceof NotFoundError)
    return new Problem("not-found", "no route matches this path. See /docs for the API reference.");
  if (error instanceof Error && error.name === "AbortError")
    return new Problem(
      "bad-parameter",
      "the connection closed before the body was complete. Retry the request.",
    );
  log.error("http-internal-error", { error: stackOf(error) });
  return new Problem(
    "internal-error",
    "unexpected server error. Please report it with the stack trace from the node's log.",
  );
}

/**
 * Returns a validator for values that Elysia does not parse, such as a MessagePack body. It returns
 * the value or throws a `validation` problem that refers to it as `subject`.
 */
export function validator<T extends TSchema>(schema: T) {
  let compiled: TypeCheck<T> | undefined;
  return (value: unknown, subject: string): Static<T> => {
    compiled ??= TypeCompiler.Compile(schema);
    if (compiled.Check(value)) return value;
    dropNulls(schema, value);
    if (compiled.Check(value)) return value;
    throw validationProblem(compiled.Errors(value), subject);
  };
}

export function validationProblem(all: Iterable<ValueError>, subject: string): Problem {
  let error: ValueError | undefined;
  for (const each of Iterator.from(all).take(errorsExaminedMax)) {
    error ??= each;
    // The search for further errors would visit all of its elements.
    if (each.type === ValueErrorType.ArrayMaxItems) break;
    if (each.type !== ValueErrorType.ObjectAdditionalProperties) continue;
    // A misspelled field usually explains the other errors.
    error = each;
    break;
  }
  if (error === undefined) return new Problem("validation", `${subject} is invalid. See /docs.`);
  const pointer = abbreviate(error.path, pointerCharsMax);
  return new Problem("validation", describeError({ ...error, path: pointer }, subject), {
    pointer,
  });
}

/** Says what to send, where TypeBox's message would name its own check. */
function describeBound({
  type,
  schema,
  message,
}: Pick<ValueError, "type" | "schema" | "message">): string {
  switch (type) {
    case ValueErrorType.StringMinLength:
      return `Use at least ${plural(Number(schema["minLength"]), "character")}`;
    case ValueErrorType.StringMaxLength:
      return `Use at most ${plural(Number(schema["maxLength"]), "character")}`;
    case ValueErrorType.IntegerMinimum:
    case ValueErrorType.NumberMinimum:
      return `Use ${schema["minimum"]} or more`;
    case ValueErrorType.IntegerMaximum:
    case ValueErrorType.NumberMaximum:
      return `Use ${schema["maximum"]} or less`;
    case ValueErrorType.Integer:
      return "Use an integer";
    default:
      return schema["type"] === "boolean" ? "Use true or false" : message;
  }
}

function describeUnion(schema: TSchema): string {
  if (!KindGuard.IsUnion(schema) || !schema.anyOf.every(KindGuard.IsLiteral))
    return schema.description ?? "See /docs.";
  return `Use one of ${schema.anyOf.map((each) => JSON.stringify(each["const"])).join(", ")}.`;
}

function describeError({ type, path, schema, message }: ValueError, subject: string): string {
  const names = path.split("/").slice(1);
  const field = path === "" ? subject : `"${names.join(".")}" in ${subject}`;
  if (type === ValueErrorType.ObjectRequiredProperty) return `${field} is required. See /docs.`;
  if (type === ValueErrorType.Union) return `${field} is invalid. ${describeUnion(schema)}`;
  if (type !== ValueErrorType.ObjectAdditionalProperties)
    return `${field} is invalid. ${describeBound({ type, schema, message })}.`;
  const allowed = KindGuard.IsObject(schema) ? Object.keys(schema.properties) : [];
  const suggestion = nearest(names.at(-1) ?? "", allowed);
  if (suggestion !== null) return `unknown field ${field}. Did you mean "${suggestion}"?`;
  return `unknown field ${field}. Allowed fields: ${allowed.join(", ") || "none"}.`;
}
