// What the registry's routes share: media types, errors, parameters and bodies. Confluent's clients
// differ in what they send, so unknown parameters and fields are ignored and null means absent.

import { type Static, type TProperties, type TSchema, Type } from "@sinclair/typebox";
import {
  guidOf,
  guidPattern,
  latestVersion,
  RegistryCode,
  RegistryError,
  registryLimits,
  schemaFields,
  schemaTypes,
  type SchemaVersion,
} from "../../../../registry/contract.ts";
import type { RegistryState, SchemaRequest } from "../../../../registry/registry.ts";
import { errorResponse } from "../../../gateway/problems.ts";
import type { Session } from "../../../gateway/session.ts";
import type { Log } from "../../../../server/observability/log.ts";
import { registryOf } from "../../../schemas/loader.ts";
import { toProblem } from "../../errors.ts";
import { MediaType } from "../../media_types.ts";
import { model, nullable, openModel, responseSchema } from "../../schemas.ts";

export const registryPrefix = "/registry";
export const v1 = "application/vnd.schemaregistry.v1+json";
export const mediaTypes = [
  v1,
  "application/vnd.schemaregistry+json",
  MediaType.json,
  MediaType.binary,
];

/** Converts any error to Confluent's `{ error_code, message }`. */
export function registryErrorResponse(error: unknown, log: Log): Response {
  const failure = error instanceof RegistryError ? error : toProblem(error, log);
  const { status, message } = failure;
  const [code, headers] =
    failure instanceof RegistryError
      ? [failure.errorCode, {}]
      : [status === 403 ? 40301 : status, failure.headers];
  const body = JSON.stringify({ error_code: code, message });
  return errorResponse(body, status, { ...headers, "content-type": v1 });
}

export function openObject<P extends TProperties>(properties: P) {
  return Type.Object(properties, { additionalProperties: true });
}

export function optional<T extends TSchema>(schema: T) {
  return Type.Optional(nullable(schema));
}

const errorSchema = responseSchema(
  model("RegistryError", { error_code: Type.Integer(), message: Type.String() }),
  "An error with Confluent's code.",
  [v1],
);

/** The options that every route has. */
export function documented<T extends TSchema>(
  operationId: string,
  summary: string,
  description: string,
  result: T,
) {
  const e = errorSchema;
  const errors = { 400: e, 403: e, 404: e, 406: e, 409: e, 413: e, 415: e, 422: e, 500: e, 503: e };
  return {
    detail: { operationId, summary, description },
    response: { 200: responseSchema(result, "Success.", [v1]), ...errors },
  };
}

export function parameter(description: string) {
  return Type.Optional(Type.String({ description }));
}

/** Python's client sends "True". */
export function isTrue(flag: string | undefined): boolean {
  return flag?.toLowerCase() === "true";
}

export const deleted = parameter("true includes what is soft-deleted.");
export const format = parameter(
  "serialized returns a Protobuf schema as a FileDescriptorProto in base64.",
);
export const subjectPrefix = parameter("Only subjects that start with this.");
export const paging = {
  offset: parameter("Results to skip."),
  limit: parameter("Most results to return."),
};

export function page<T>(rows: readonly T[], query: { offset?: string; limit?: string }): T[] {
  const start = Math.max(0, Number(query.offset) || 0);
  const limit = Number(query.limit);
  return rows.slice(start, limit > 0 ? start + limit : undefined);
}

export function parseVersion(text: string): number {
  if (text === "latest" || text === "-1") return latestVersion;
  if (/^[1-9]\d{0,9}$/.test(text) && Number(text) <= registryLimits.idMax) return Number(text);
  throw new RegistryError(
    RegistryCode.invalidVersion,
    `The version '${text}' is invalid. Use 1 to ${registryLimits.idMax}, or "latest".`,
  );
}

export function parseChoice<T extends string>(
  text: string,
  choices: readonly T[],
  code: number,
  what: string,
): T {
  const found = choices.find((choice) => choice === text.toUpperCase());
  if (found !== undefined) return found;
  throw new RegistryError(code, `Invalid ${what}. Use one of ${choices.join(", ")}.`);
}

/** The registry validates the narrower ranges itself, with the error codes that its clients expect. */
const safeRange = { minimum: Number.MIN_SAFE_INTEGER, maximum: Number.MAX_SAFE_INTEGER };
const references = Type.Array(
  openModel("SchemaReference", {
    name: Type.String(),
    subject: Type.String(),
    version: Type.Integer(safeRange),
  }),
);
const schemaType = Type.String({ description: "AVRO (the default), JSON or PROTOBUF." });
const contract = Type.Optional(
  Type.Unknown({ description: "Stored for clients. Rules are not run." }),
);

export const schemaBody = openModel("SchemaRequest", {
  schema: optional(Type.String({ examples: ['{"type":"string"}'] })),
  schemaType: optional(schemaType),
  references: optional(references),
  metadata: optional(openObject({})),
  ruleSet: optional(openObject({})),
  id: optional(Type.Integer({ ...safeRange, description: "Only in IMPORT mode." })),
  guid: optional(Type.String({ description: "Only with an id.", pattern: guidPattern })),
  version: optional(Type.Integer(safeRange)),
});
export const guid = Type.String({ description: "Identifies the schema in record headers." });
export const schemaView = model("RegisteredSchema", {
  guid,
  schemaType: Type.Optional(schemaType),
  references: Type.Optional(references),
  metadata: contract,
  ruleSet: contract,
  schema: Type.String(),
});
export const versionView = model("SchemaVersion", {
  subject: Type.String(),
  version: Type.Integer(),
  id: Type.Integer(),
  ...schemaView.properties,
  deleted: Type.Optional(Type.Boolean()),
});
export type VersionView = Static<typeof versionView>;

export function toRequest(
  session: Session,
  subject: string,
  body: Static<typeof schemaBody>,
  normalize: string | undefined,
): SchemaRequest {
  if (!body.schema?.trim())
    throw new RegistryError(RegistryCode.invalidSchema, 'Invalid schema: "schema" is empty.');
  // A reference would otherwise reveal a schema that the caller may not read.
  for (const each of body.references ?? []) session.authorize("Describe", "Subject", each.subject);
  const ifPositive = (value?: number | null) =>
    typeof value === "number" && value > 0 ? value : null;
  const id = ifPositive(body.id);
  return {
    subject,
    schema: body.schema,
    schemaType: parseChoice(
      body.schemaType || "AVRO",
      schemaTypes,
      RegistryCode.invalidSchema,
      "schema type",
    ),
    references: body.references ?? [],
    metadata: body.metadata ?? undefined,
    ruleSet: body.ruleSet ?? undefined,
    id,
    guid: id === null ? null : (body.guid ?? null),
    version: ifPositive(body.version),
    normalize: isTrue(normalize),
  };
}

export async function currentState(session: Session): Promise<RegistryState> {
  const state = await (await registryOf(session)).current();
  session.checkAccess();
  return state;
}

export function viewOf(stored: SchemaVersion): VersionView {
  const { subject, version, id } = stored;
  return {
    subject,
    version,
    id,
    guid: guidOf(stored),
    ...schemaFields(stored),
    ...(stored.deleted && { deleted: true }),
  };
}

/** Applies the `format` parameter. */
export async function formatted(
  session: Session,
  stored: SchemaVersion,
  query: { format?: string },
): Promise<SchemaVersion> {
  if (query.format !== "serialized" || stored.schemaType !== "PROTOBUF") return stored;
  const schema = await (await registryOf(session)).serialize(stored);
  return { ...stored, guid: guidOf(stored), schema };
}
