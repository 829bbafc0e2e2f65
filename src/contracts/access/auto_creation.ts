// Records the automatic creation of a topic in the audit log.

import { ErrorCode, errorNameOf } from "../../base/error_code.ts";
import type { CommandResult } from "../host/commands.ts";
import type { Caller, Effects } from "../host/node_contract.ts";

/** A Metadata response has no error message, so only this line says why a creation failed. */
export function auditAutoCreation(
  effects: Pick<Effects, "recordAudit">,
  caller: Caller,
  fields: { readonly api: string; readonly createdTopic: string; readonly group?: string },
  { code, message }: CommandResult,
): void {
  if (code === ErrorCode.TOPIC_ALREADY_EXISTS) return;
  if (code === ErrorCode.NONE) return effects.recordAudit("admin-change", caller, fields);
  const failure = { ...fields, result: errorNameOf(code) };
  // A creation that timed out may still take effect.
  if (code === ErrorCode.REQUEST_TIMED_OUT) effects.recordAudit("admin-change", caller, failure);
  else effects.recordAudit("admin-change-failed", caller, { ...failure, reason: message ?? "" });
}
