// Lets a search find a key that has a schema by the text that its reader sees.

import { schemasTopic, type Topic } from "../../core/metadata/metadata.ts";
import { RegistryError } from "../../registry/contract.ts";
import { Problem } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { registryOf } from "../schemas/loader.ts";

/** Whether the registry has, or has had, a schema for the topic's keys under the usual subject. */
export async function hasKeySchema(session: Session, { name }: Topic): Promise<boolean> {
  if (session.gateway.describeTopic(schemasTopic) === undefined) return false;
  const state = await (await registryOf(session)).current();
  return state.versionsOf(`${name}-key`).length > 0;
}

/** Like `hasKeySchema`, but true while the registry is unavailable. */
export async function mayHaveKeySchema(session: Session, topic: Topic): Promise<boolean> {
  try {
    return await hasKeySchema(session, topic);
  } catch (error) {
    // A search should work while the registry is unavailable, and a wrong "yes" only makes it read more.
    if (error instanceof Problem || error instanceof RegistryError) return true;
    throw error;
  }
}

/** The JSON texts that a key may decode to. Parsing `text` instead would round a large integer. */
export function decodedFormsOf(text: string): string[] {
  const compact = text.replace(/("(?:[^"\\]|\\.)*(?:"|\\?$))|\s+/gs, "$1");
  return [compact, JSON.stringify(text)];
}
