// The outcome of a redrive, as the CLI and the console word it.

import { plural } from "./plural.ts";

/** What a user must know besides the number of records that were sent. */
export function redriveNotes({
  withoutHeaders,
  superseded,
  missing,
}: Readonly<Record<"withoutHeaders" | "superseded" | "missing", number>>): string[] {
  const notes = [];
  if (withoutHeaders > 0)
    notes.push(
      `the headers of ${plural(withoutHeaders, "record")} are gone, because only the dead letter's copy was left`,
    );
  if (superseded > 0)
    notes.push(
      `skipped ${plural(superseded, "dead letter")} whose record was sent back before or has a newer value`,
    );
  if (missing > 0)
    notes.push(
      `skipped ${plural(missing, "dead letter")} whose record was aborted or no longer exists`,
    );
  return notes;
}
