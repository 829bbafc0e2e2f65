// The faults of keyed topics that the sequences can find, and that are not fixed yet.

import type { OpenDifference } from "../harness/subject.ts";
import { keys, type State } from "./model.ts";

export const openDifferences: readonly OpenDifference<State>[] = [
  {
    name: "unchecked-write",
    fault:
      "a topic does not record where its logs ended when it became keyed, so a read can misorder a record that was misplaced before that, and an earlier version can miss the record",
    matches({ view, script, state: { topic }, actual }) {
      const text = view === "result" ? (script.at(-1) ?? "") : view;
      const isMisplaced = keys.some(
        (key) => text.includes(key) && topic?.history[key].some((each) => each.isMisplaced),
      );
      if (topic?.isKeyed !== true || !isMisplaced) return false;
      const results = [actual].flat();
      if (/with the kept version/.test(text) && view === "result") return results.includes("done");
      const canMisorder = topic.growthCount > 0 || topic.hasDeleted;
      const isRead = /: (read|consume) /.test(text);
      return canMisorder && isRead && results.some((each) => Object(each).isUnordered === false);
    },
  },
];
