// Applies confluent.key.schema.validation and confluent.value.schema.validation: the schema ID of each
// key or value, in its prefix or in a header, must be registered under TOPIC-key or TOPIC-value. Payloads
// are not decoded.

import type { BatchRejection } from "../../contracts/log/batch_summary.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { noSchemaId, type SchemaId } from "../../contracts/log/schema_frame.ts";
import { type SchemaIds, schemaIdsMax } from "../../wire/schema_ids.ts";

interface RegisteredIds {
  isRegistered(subject: string, id: SchemaId): boolean;
}

export interface SchemaSource {
  /** What the node already knows, if it has loaded the registry. */
  cached(): RegisteredIds | undefined;
  /** Includes every acknowledged registration. Rejects if the registry is unavailable. */
  current(): Promise<RegisteredIds>;
}

export function checkSchemaIds(
  { name, configs }: Topic,
  ids: SchemaIds,
  registered: RegisteredIds | undefined,
): BatchRejection | null {
  for (const part of ["key", "value"] as const) {
    if (!(part === "key" ? configs.validatesKeySchema : configs.validatesValueSchema)) continue;
    const subject = `${name}-${part}`;
    const code = ErrorCode.INVALID_RECORD;
    for (const [id, batchIndex] of ids[part]) {
      if (registered?.isRegistered(subject, id)) continue;
      const found = id === noSchemaId ? "no schema ID" : `schema ID ${id}`;
      const message = `the ${part} has ${found}, but the topic requires one that is registered under subject ${subject}`;
      return { code, message, recordErrors: [{ batchIndex, message }] };
    }
    if (ids[part].length > schemaIdsMax)
      return {
        code,
        message: `the batch has more than ${schemaIdsMax} schema IDs; send smaller batches`,
      };
  }
  return null;
}

/** An unavailable registry says nothing about the records, so the producer gets a retriable error. */
export async function recheckSchemaIds(
  topic: Topic,
  ids: SchemaIds,
  registered: Promise<RegisteredIds> | undefined,
): Promise<BatchRejection | null> {
  try {
    return checkSchemaIds(topic, ids, await registered);
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    return {
      code: ErrorCode.NOT_ENOUGH_REPLICAS,
      message: `schema IDs cannot be validated: ${reason}`,
    };
  }
}
