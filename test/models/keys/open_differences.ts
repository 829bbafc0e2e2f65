// The faults of keyed topics that the sequences have found, and that are not fixed yet.

import type { Difference, OpenDifference } from "../harness/subject.ts";
import { homeOf, isInOnePartition, keys, type Read, type State } from "./model.ts";
import { asRead } from "./steps.ts";

/** Matches a view, or the result of a step, that reads a key. */
function onRead(
  matches: (read: {
    readonly topic: NonNullable<State["topic"]>;
    readonly key: (typeof keys)[number];
    readonly expected: Read;
    readonly actual: Read;
    readonly text: string;
  }) => boolean,
) {
  return ({ view, script, state: { topic }, expected, actual }: Difference<State>): boolean => {
    const text = view === "result" ? (script.at(-1) ?? "") : view;
    const key = keys.find((each) => text.includes(each));
    const [wanted, found] = view === "result" ? [expected, actual].flat() : [expected, actual];
    if (topic === null || key === undefined || !Object.hasOwn(Object(found), "values"))
      return false;
    return matches({ topic, key, expected: asRead(wanted), actual: asRead(found), text });
  };
}

export const openDifferences: readonly OpenDifference<State>[] = [
  {
    name: "default-retention",
    fault: "only Pyralog's own tools give a keyed topic an unlimited retention, and only a new one",
    matches: ({ view, expected, actual }) =>
      view === "configs" &&
      Bun.deepMatch({ isKeyed: true, retention: "-1" }, Object(expected)) &&
      Bun.deepEquals({ ...Object(expected), retention: "default" }, actual),
  },
  {
    name: "compaction-without-force",
    fault: "a keyed topic starts compaction without force",
    matches: ({ view, script, before, actual }) =>
      view === "result" &&
      before.topic?.isKeyed === true &&
      /cleanup.policy=compact/.test(script.at(-1) ?? "") &&
      Bun.deepEquals(actual, ["done"]),
  },
  {
    name: "compacted-as-complete",
    fault: "a read of a compacted history is not partial",
    matches: onRead(
      ({ topic, expected, actual }) =>
        topic.hasCompacted && Bun.deepEquals({ ...expected, isPartial: false }, actual),
    ),
  },
  {
    name: "ordered-by-timestamp",
    fault: "a key's records in several partitions of a keyed topic are ordered by their timestamps",
    continues: true,
    matches: onRead(
      ({ topic, key }) =>
        topic.isKeyed &&
        !isInOnePartition(topic, key) &&
        topic.history[key].some(({ stamp }) => stamp !== "now"),
    ),
  },
  {
    name: "search-guesses-partitions",
    fault: "a search by key reads only the partitions that common partitioners choose",
    continues: true,
    matches: onRead(
      ({ topic, key, expected, actual, text }) =>
        /^search|^cli: consume/.test(text) &&
        !Bun.deepEquals(expected.values.toSorted(), actual.values.toSorted()) &&
        topic.history[key].some(({ partition }) => partition !== homeOf(topic, key)),
    ),
  },
];
