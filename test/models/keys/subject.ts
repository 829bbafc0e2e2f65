// Joins the model of a keyed topic with its steps, and lists the views that are compared after each step.

import type { Subject, View } from "../harness/subject.ts";
import { erasureConfig, Ledger, name, ownRetentionMs, partitionerConfig } from "./ledger.ts";
import * as model from "./model.ts";
import type { Key, Read, State, Topic } from "./model.ts";
import { openDifferences } from "./open_differences.ts";
import { asRead, steps } from "./steps.ts";

function view(
  title: string,
  read: (ledger: Ledger) => Promise<unknown>,
  expected: (topic: Topic, actual: unknown) => unknown,
): View<State, Ledger> {
  return {
    name: title,
    isEnabled: ({ topic }) => topic !== null,
    read,
    expected: ({ topic }, actual) => topic && expected(topic, actual),
  };
}

function withoutVersion({ values, isPartial, isUnordered }: Read): Read {
  return { values, isPartial, isUnordered };
}

const configs = view(
  "configs",
  async ({ admin }) => {
    const all = await admin.topicConfigs(name);
    const find = (config: string) => all.find((each) => each.name === config);
    const retention = find("retention.ms");
    return {
      partitions: (await admin.topic(name)).partitions.length,
      isKeyed: find(partitionerConfig)?.value === "murmur2",
      isErasable: find(erasureConfig)?.value === "true",
      retention: retention?.source === "topic" ? retention.value : "default",
    };
  },
  ({ partitions, isKeyed, isErasable, retention }) => ({
    partitions,
    isKeyed,
    isErasable,
    retention: { default: "default", unlimited: "-1", own: ownRetentionMs }[retention],
  }),
);

function viewsOf(key: Key): View<State, Ledger>[] {
  const reads = [Infinity, 1, 2].flatMap((last) => {
    const what = last === Infinity ? key : `the last ${last} of ${key}`;
    const expected = (topic: Topic, actual: unknown) =>
      model.read(topic, key, last, asRead(actual));
    return [
      view(
        `client: read ${what}`,
        (ledger) => ledger.readWithClient(key, last).then(withoutVersion),
        expected,
      ),
      view(
        `http: read ${what}`,
        (ledger) => ledger.readOverHttp(key, last, 2).then(withoutVersion),
        expected,
      ),
    ];
  });
  const plainRead = view(
    `client: read ${key} without options`,
    async (ledger) => ({
      read: withoutVersion(await ledger.readWithClient(key, Infinity)),
      isRefused: await ledger.isReadRefused(key),
    }),
    (topic, actual) => {
      const read = asRead((actual as { read?: Read }).read);
      return { read, isRefused: model.refusesRead(topic, read) };
    },
  );
  const search = view(
    `search for ${key}`,
    (ledger) => ledger.search(key),
    (topic, actual) => model.search(topic, key, asRead(actual)),
  );
  const erasure: View<State, Ledger> = {
    ...view(
      `whether ${key} was erased`,
      (ledger) => ledger.wasErased(key),
      (topic, actual) => [0, 1, 2].map((i) => model.wasErased(topic, key, Object(actual)[i])),
    ),
    isEnabled: ({ topic }) => topic?.isErasable === true,
  };
  return [...reads, plainRead, search, erasure];
}

export const keyedTopic: Subject<State, Ledger> = {
  initialState: () => ({ topic: null, hasDeletedTopic: false, versions: {} }),
  setUp: async (deployment) => new Ledger(deployment),
  steps,
  stepsMax: 70,
  views: [configs, ...model.keys.flatMap(viewsOf)],
  openDifferences,
};
