// Authorization for schemas that a request names by ID or by reference, not by a subject in its path.

import type { SchemaId } from "../../contracts/log/schema_frame.ts";
import type { SchemaVersion } from "../../registry/contract.ts";
import type { RegistryState } from "../../registry/registry.ts";
import type { Session } from "../gateway/session.ts";

export function canRead(session: Session, subject: string): boolean {
  return session.isAllowed("Describe", "Subject", subject);
}

/** A schema is readable through any of its subjects. */
export function findReadable(
  session: Session,
  state: RegistryState,
  id: SchemaId,
): SchemaVersion | undefined {
  for (const version of state.versionsWithId(id))
    if (canRead(session, version.subject)) return version;
  return undefined;
}
