// Builds the response of a request that fails without being executed, from the API's schema. The error
// goes in the outermost structure that has an error code. If that is an array's element, such as a
// partition, the response repeats the entries of the request.

import type { FieldSpec } from "../../../proto/schema.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { AnyApi } from "../../wire/apis.ts";
import { defaultOf, isNullable, isPresent, membersOf } from "../../wire/layout.ts";

type Struct = Readonly<Record<string, unknown>>;

/** The fields by which a client matches an entry to its request. */
const keyField =
  /^(name|user|entity|index|topic(Id|Name)?|partition(Index)?|groupId|producerId|resource(Type|Name))$/;
const namesInRequest: Struct = { partitionIndex: "partition", user: "name" };
const codeField = /^(errorCode|partitionErrorCode)$/;
/** Fetch reports all other errors by partition. */
const fetchSessionErrors: readonly number[] = [
  ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
  ErrorCode.INVALID_FETCH_SESSION_EPOCH,
];

export function errorResponse(
  api: AnyApi,
  version: number,
  request: unknown,
  code: number,
): Struct {
  const root = api.response.root.spec;
  const isByPartition = api.name === "Fetch" && !fetchSessionErrors.includes(code);
  const build = (spec: FieldSpec, source: unknown): Struct => {
    const present = membersOf(spec).filter(([, field]) => isPresent(field, version));
    const takesError =
      present.some(([name]) => codeField.test(name)) && !(isByPartition && spec === root);
    // The request may list plain names or numbers.
    const [firstKey = ""] = present.find(([name]) => !name.startsWith("error")) ?? [];
    const fields: Struct = typeof source === "object" ? { ...source } : { [firstKey]: source };
    const entries = Object.values(fields).find(isFilledArray) ?? [];
    const valueOf = (name: string, field: FieldSpec): unknown => {
      const element = field.of;
      if (takesError && codeField.test(name)) return code;
      if (takesError && name === "errorMessage") return "a test injected this error";
      if (!takesError && element !== null && hasErrorCode(element))
        return entries.map((entry) => build(element, entry));
      const isKey = spec !== root && (keyField.test(name) || name === firstKey);
      const key = isKey ? (fields[name] ?? fields[String(namesInRequest[name])]) : null;
      return key ?? emptyValueOf(field, version);
    };
    return Object.fromEntries(
      membersOf(spec).map(([name, field]) => [
        name,
        isPresent(field, version) ? valueOf(name, field) : defaultOf(field),
      ]),
    );
  };
  return build(root, request);
}

function isFilledArray(value: unknown): value is readonly unknown[] {
  return Array.isArray(value) && value.length > 0;
}

function hasErrorCode(spec: FieldSpec): boolean {
  if (spec.fields === null) return spec.of !== null && hasErrorCode(spec.of);
  return membersOf(spec).some(([name, field]) => codeField.test(name) || hasErrorCode(field));
}

function emptyValueOf(field: FieldSpec, version: number): unknown {
  if (field.kind === "int64") return field.default ?? -1;
  // librdkafka rejects null records.
  if (field.kind === "records") return new Uint8Array(0);
  const value = defaultOf(field);
  if (value !== null || isNullable(field, version)) return value;
  return defaultOf({ ...field, default: undefined, nullableSince: Infinity });
}
