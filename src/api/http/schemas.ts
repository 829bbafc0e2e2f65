// Schemas shared by several routes. Requests and responses are checked against them
// (schema_checks.ts), and the OpenAPI document is generated from them.

import {
  Kind,
  KindGuard,
  type ObjectOptions,
  type Static,
  type TLiteral,
  type TProperties,
  type TSchema,
  Type,
  TypeRegistry,
} from "@sinclair/typebox";
import { httpPageMax } from "../../limits/limits.ts";
import { MediaType } from "./media_types.ts";

export { isoTime } from "../../record_codec/record_codec.ts";

/**
 * Our own kind for a boolean. Elysia replaces a `Type.Boolean` in a query with a schema that has a default
 * and a transform, and then walks the whole schema for every request. That adds a third to a small write.
 */
const flagKind = "Flag";
TypeRegistry.Set(flagKind, (_, value) => typeof value === "boolean");

/** An object schema that rejects unknown fields. Use it for every query that has a boolean. */
export function strictObject<P extends TProperties>(properties: P) {
  const fields: TProperties = {};
  for (const [name, field] of Object.entries(properties))
    fields[name] = KindGuard.IsBoolean(field) ? { ...field, [Kind]: flagKind } : field;
  return Type.Object(fields as P, { additionalProperties: false }); // proof: a flag is a boolean
}

/** An object schema whose `title` is the name of its type in a generated client. */
export function model<P extends TProperties>(
  title: string,
  properties: P,
  options: ObjectOptions = {},
) {
  return Type.Object(properties, { ...options, title });
}

/** A model for requests. It rejects unknown fields, and treats an optional null as absent. */
export function strictModel<P extends TProperties>(title: string, properties: P) {
  return model(title, properties, { additionalProperties: false });
}

export function openModel<P extends TProperties>(title: string, properties: P) {
  return model(title, properties, { additionalProperties: true });
}

export function nullable<T extends TSchema>(schema: T, description?: string) {
  return Type.Union([schema, Type.Null()], description === undefined ? {} : { description });
}

export function oneOf<const T extends string>(values: readonly T[]) {
  const literals: TLiteral<string>[] = values.map((value) => Type.Literal(value));
  return Type.Unsafe<T>(Type.Union(literals, { description: `Use one of ${values.join(", ")}.` }));
}

/**
 * Requests are checked against `schema`, but the OpenAPI document has `keywords` instead. Use it where
 * generators would make a wrapper class of a union, or where a handler checks the format.
 */
export function documentedAs<T extends TSchema>(schema: T, keywords: object): T {
  return { ...schema, documentedAs: keywords };
}

/** A text that the handler passes to `timeOf`. */
export function timeParameter(description: string) {
  return documentedAs(Type.String({ description }), { type: "string", format: "date-time" });
}

export const noQuery = strictObject({});
export const offsetSchema = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
export const partitionSchema = Type.Integer({ minimum: 0, maximum: 2_147_483_647 });
export const nodeSchema = Type.Integer({ minimum: 0, maximum: 2_147_483_647 });
export const timeSchema = timeParameter("RFC 3339, with milliseconds.");
export const topicNameSchema = Type.String({ minLength: 1, maxLength: 249, examples: ["orders"] });
export const topicPartition = model("TopicPartition", {
  topic: Type.String(),
  partition: partitionSchema,
});
export const isolationSchema = Type.Union(
  [Type.Literal("read_uncommitted"), Type.Literal("read_committed")],
  {
    description:
      "With read_committed (default), a read skips aborted transactions and ends before an open one. Use read_uncommitted to get all records.",
  },
);
export const recordParams = Type.Object({
  topic: Type.String(),
  partition: partitionSchema,
  offset: offsetSchema,
});

/** A documented response. The schema describes the first media type; the others are opaque. */
export function responseSchema<T extends TSchema>(
  schema: T,
  description: string,
  mediaTypes: readonly string[] = [MediaType.json],
): T {
  // Elysia changes the copy when it compiles the route, so the document needs the original.
  return { ...schema, response: { schema, description, mediaTypes }, noValidate: true };
}

export function emptyResponse(description: string) {
  return responseSchema(Type.Void(), description, []);
}

export const problemSchema = model(
  "Problem",
  {
    type: Type.String(),
    title: Type.String(),
    status: Type.Integer(),
    detail: Type.String({ description: "What went wrong and what to do next." }),
    instance: Type.Optional(Type.String()),
    kafkaCode: Type.Optional(Type.Integer({ description: "The equivalent Kafka error code." })),
    retryable: Type.Optional(Type.Boolean()),
  },
  { additionalProperties: true },
);
const problemResponse = responseSchema(problemSchema, "Problem details (RFC 9457).", [
  "application/problem+json",
]);

/** Statuses with which reading a request body can fail. */
export const bodyErrors = [400, 408, 413, 415] as const;

/** Error responses for a route: the given statuses, plus those that every route can return. */
export function problems<const S extends number = never>(...statuses: S[]) {
  const entries = [401, 403, 422, 429, 503, ...statuses].map((status) => [status, problemResponse]);
  type Status = S | 401 | 403 | 422 | 429 | 503;
  return Object.fromEntries(entries) as Record<Status, typeof problemResponse>; // proof: the keys are listed above
}

/**
 * A `transform` hook that converts the named path and query parameters to numbers before validation.
 * Elysia's `t.Integer` is no substitute: it recognizes range errors by class name, so the minified
 * executable would let them pass.
 */
export function parseIntegers(...names: string[]) {
  type Values = Record<string, unknown>;
  return ({ params, query }: { readonly params?: Values; readonly query: Values }): void => {
    for (const values of [params ?? {}, query]) {
      for (const name of names) {
        const text = values[name];
        if (typeof text === "string" && /^-?\d{1,16}$/.test(text)) values[name] = Number(text);
      }
    }
  };
}

export const pageQuery = strictObject({
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: httpPageMax,
      description: "Maximum items per page (default 100). A page with long names has fewer.",
    }),
  ),
  cursor: Type.Optional(Type.String({ description: "nextCursor from the previous page." })),
  prefix: Type.Optional(Type.String({ description: "Only list names with this prefix." })),
});

/** The responses of a route that returns a page of `items`, such as "topics". */
export function pageResponses<T extends TSchema>(element: T, items: string, ...statuses: 404[]) {
  const page = model(`${element.title}Page`, {
    items: Type.Array(element),
    nextCursor: nullable(Type.String()),
  });
  return { 200: responseSchema(page, `A page of ${items}.`), ...problems(...statuses) };
}

const sortedCharsMax = 255;
/** Otherwise one user's long names could make a page too large for another user's response. */
const pageCharsMax = 512 * 1024;

function charsOf(row: unknown): number {
  const fields: unknown[] = typeof row === "object" && row !== null ? Object.values(row) : [row];
  return fields.reduce(
    (sum: number, each) => sum + (typeof each === "string" ? each.length : 0),
    0,
  );
}

/** A cursor must fit in a URL, and a group ID or transactional ID can have 32 KB. */
function pageKeyOf(name: string): string {
  if (name.length <= sortedCharsMax) return name;
  return name.slice(0, sortedCharsMax).toWellFormed() + Bun.SHA256.hash(name, "base64url");
}

/** Returns the page after the cursor, sorted by name. */
export function paginate<T>(
  rows: readonly T[],
  nameOf: (row: T) => string,
  { limit = 100, cursor = "", prefix = "" }: Static<typeof pageQuery>,
) {
  const sorted = rows
    .filter((row) => nameOf(row).startsWith(prefix))
    .map((row) => ({ row, key: pageKeyOf(nameOf(row)) }))
    .filter(({ key }) => key > cursor)
    .sort((a, b) => (a.key < b.key ? -1 : 1));
  const page: typeof sorted = [];
  let chars = 0;
  for (const each of sorted) {
    if (page.length >= limit || chars > pageCharsMax) break;
    page.push(each);
    chars += charsOf(each.row);
  }
  const last = page.length < sorted.length ? page.at(-1) : undefined;
  return { items: page.map(({ row }) => row), nextCursor: last?.key ?? null };
}

/** For a route's `detail`. As `headers`, the schema would make Elysia copy and check every header. */
export function describeHeaders(properties: TProperties): object {
  return { headers: Type.Object(properties) };
}
