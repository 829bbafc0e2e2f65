// Authorization for schemas that a request names by ID or by reference, not by a subject in its path,
// and for writes, which the node appends as itself after they have waited in a queue.

import { ErrorCode } from "../../base/error_code.ts";
import type { SchemaId } from "../../contracts/log/schema_frame.ts";
import type { SchemaVersion } from "../../registry/contract.ts";
import type { RegistryState, Writer } from "../../registry/registry.ts";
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
  return state.findWithId(id, ({ subject }) =>
    session.tryAuthorize("Describe", "Subject", subject),
  );
}

/** The route has authorized the write. `api` names the audit line. */
export function writerOf<T>(
  session: Session,
  api: string,
  detailsOf: (result: T) => object,
): Writer<T> {
  return {
    owner: session.owner,
    pendingAudits: session.gateway.pendingAudits,
    authorize() {
      session.checkLogin();
      session.checkAuditBacklog();
    },
    record: (result, isCommitted) =>
      session.audit(
        api,
        detailsOf(result),
        isCommitted ? ErrorCode.NONE : ErrorCode.REQUEST_TIMED_OUT,
      ),
  };
}
