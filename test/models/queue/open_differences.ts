// The open differences between the product and the model of a queue. Each is a fault of the product. The
// change that fixes one deletes its entry. A matcher names the circumstances of its fault, and nothing more.

import type { OpenDifference } from "../harness/subject.ts";
import type { State } from "./step.ts";

/** The values that a redrive has sent. It is the first step of its line. */
function valuesOf(results: unknown): unknown[] {
  return Array.isArray(results) && Array.isArray(results[0]) ? results[0] : [];
}

export const openDifferences: readonly OpenDifference<State>[] = [
  {
    name: "redrive-repeats-after-restore",
    fault: "after a restore, a redrive sends a record back again that has died a second time",
    matches({ view, expected, actual, before, script }) {
      const isRedrive = view === "result" && script.at(-1)?.includes(".redrive(") === true;
      if (!isRedrive || !script.includes("restore()")) return false;
      const wanted = valuesOf(expected);
      const sent = valuesOf(actual);
      const repeats = sent.filter((value) => !wanted.includes(value));
      const wasSent = (value: unknown) =>
        before.topic.deadLetters.some(
          ({ record, state }) => record.job.value === value && state === "handled",
        );
      const isComplete = wanted.every((value) => sent.includes(value));
      return isComplete && repeats.length > 0 && repeats.every(wasSent);
    },
  },
];
