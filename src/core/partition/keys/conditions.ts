// The conditions of a produced batch: it is appended only if none of their keys has changed (ADR 237).

import { ErrorCode } from "../../../base/error_code.ts";
import { describeUnkeyed, type KeyVersion } from "../../../contracts/operations/keys.ts";
import type { AppendRejection, ClientAppend } from "../features.ts";

export type Verdict =
  | { readonly kind: "unchanged" }
  /** The leader cannot tell yet. */
  | { readonly kind: "undecided" }
  /** The key has a committed record that the version does not cover. Every later leader agrees. */
  | { readonly kind: "changed"; readonly offset: number }
  /** The log cannot tell. */
  | { readonly kind: "lost"; readonly reason: string };

const undecidedMessage = "the leader is still checking the version of the key";

/**
 * Returns null if every condition holds. Otherwise `recordErrors` names the conflicts, with
 * OFFSET_OUT_OF_RANGE, or if there are none, the undecided conditions, with OFFSET_NOT_AVAILABLE.
 */
export function checkConditions(
  { topic, extras }: ClientAppend,
  check: (version: KeyVersion) => Verdict,
): AppendRejection | null {
  const conditions = extras?.conditions ?? [];
  if (conditions.length === 0) return null;
  if (!topic.isKeyed) {
    const message = describeUnkeyed(topic.name);
    return { code: ErrorCode.INVALID_CONFIG, message, recordErrors: [], needsLeadership: true };
  }
  const conflicts: { batchIndex: number; message: string }[] = [];
  const undecided: { batchIndex: number; message: null }[] = [];
  let needsLeadership = false;
  for (const { batchIndex, version } of conditions) {
    const verdict = check(version);
    if (verdict.kind === "undecided") undecided.push({ batchIndex, message: null });
    else if (verdict.kind === "changed")
      conflicts.push({
        batchIndex,
        message: `the key has a newer record at offset ${verdict.offset}`,
      });
    else if (verdict.kind === "lost") conflicts.push({ batchIndex, message: verdict.reason });
    needsLeadership ||= verdict.kind === "lost";
  }
  const message = conflicts[0]?.message;
  if (message !== undefined)
    return {
      code: ErrorCode.OFFSET_OUT_OF_RANGE,
      message,
      recordErrors: conflicts,
      needsLeadership,
    };
  if (undecided.length === 0) return null;
  const code = ErrorCode.OFFSET_NOT_AVAILABLE;
  return { code, message: undecidedMessage, recordErrors: undecided, needsLeadership };
}
