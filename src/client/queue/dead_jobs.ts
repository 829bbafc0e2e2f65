// The arguments of the calls about dead jobs.

import type * as admin from "../../admin/admin.ts";
import {
  checkArgument,
  checkOptions,
  int32From,
  integerFrom,
  listOf,
  object,
  oneOf,
} from "../arguments/arguments.ts";
import { selectionRules } from "../arguments/job_rules.ts";

/**
 * Selects dead jobs. `offset` and `partition` are those of the job in its queue's topic, and `deadLetters` are
 * the `deadLetter` fields of listed jobs.
 */
export type DeadJobSelection =
  | { readonly id: string }
  | { readonly key: string | Uint8Array }
  | { readonly offset: number; readonly partition?: number | undefined }
  | { readonly deadLetters: readonly (admin.DeadLetterPosition | null)[] }
  | { readonly all: true };

export function deadSelectionOf(call: string, given: DeadJobSelection): admin.DeadJobSelection {
  checkArgument(call, "the argument", given, object);
  checkOptions(call, given, { ...selectionRules, deadLetters: listOf(object), all: oneOf(true) });
  const rules = { partition: int32From(0), offset: integerFrom(0) };
  const deadLetters = ("deadLetters" in given ? given.deadLetters : undefined)?.map((each) => {
    const position = each as admin.DeadLetterPosition; // proof: it is an object, and the next line checks its fields
    checkOptions(call, position, rules, ["partition", "offset"]);
    return position;
  });
  const key = "key" in given ? given.key : undefined;
  return { ...given, key: typeof key === "string" ? Buffer.from(key) : key, deadLetters };
}
