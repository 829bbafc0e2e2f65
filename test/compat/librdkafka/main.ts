// `bun run conformance`: librdkafka's own suite against the server under test.
//
//   --class A,B,C   only these classes (default: all)
//   --quick         pass -Q to the runner and omit the tests that it would skip
//   --entry 0045    only tests with this name prefix; may be repeated
//   --add           write entries that passed for the first time to the allow-list
//
// Fails if a selected test on the allow-list fails or an entry was removed from the list. Against
// Apache Kafka (PYRALOG_TEST_BROKER=kafka), every selected test must pass.

import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { exitOnSignals } from "../../harness/process/child.ts";
import { cacheDir } from "../../harness/tools/tools.ts";
import { testsKafka } from "../../harness/servers/server.ts";
import {
  allowListPath,
  classes as allClasses,
  loadAllowList,
  loadEntries,
  removedFromAllowList,
  runEntries,
  type Outcome,
} from "./suite.ts";

const { values } = parseArgs({
  options: {
    class: { type: "string", default: allClasses.join() },
    quick: { type: "boolean", default: false },
    entry: { type: "string", multiple: true, default: [] },
    add: { type: "boolean", default: false },
  },
});

exitOnSignals();

const classes = values.class.split(",");
const selected = loadEntries()
  .filter((entry) => classes.includes(entry.class))
  // The harness cannot start three Kafka brokers.
  .filter((entry) => !testsKafka || entry.mode !== "sasl")
  .filter((entry) => !values.quick || entry.quick)
  .filter(
    (entry) =>
      values.entry.length === 0 || values.entry.some((each) => entry.name.startsWith(each)),
  );
if (selected.length === 0) {
  console.error("no entry of test/compat/librdkafka/entries.tsv matches");
  process.exit(2);
}

const logFolder = join(cacheDir, "logs");
const outcomes = await runEntries(selected, { quick: values.quick, logFolder });
const allowed = loadAllowList();
const hasPassed = (outcome: Outcome): boolean => outcome.state === "PASSED";
const isRequired = (outcome: Outcome): boolean => testsKafka || allowed.has(outcome.entry.name);

for (const { entry, state, seconds, attempts } of outcomes) {
  const time = `${seconds.toFixed(1).padStart(7)} s`;
  const note = attempts > 1 ? `  (try ${attempts})` : "";
  console.error(`${entry.class} ${state.padEnd(7)} ${time}  ${entry.name}${note}`);
}
const newlyPassing = outcomes.filter(
  (outcome) => hasPassed(outcome) && !allowed.has(outcome.entry.name),
);
if (!testsKafka && newlyPassing.length > 0) {
  const names = newlyPassing.map((outcome) => outcome.entry.name);
  if (values.add) appendFileSync(allowListPath, names.map((name) => `${name}\n`).join(""));
  else console.error(`newly passing (use --add to put them on the allow-list): ${names.join(" ")}`);
}
const failed = outcomes.filter((outcome) => isRequired(outcome) && !hasPassed(outcome));
for (const { entry, state } of failed) console.error(`${state}: ${entry.name} is required to pass`);
const removed = removedFromAllowList();
for (const name of removed) console.error(`${name} was removed from the allow-list; restore it`);
if (failed.length > 0) console.error(`see the runner's output in ${logFolder}`);

const passedCount = outcomes.filter((outcome) => hasPassed(outcome)).length;
console.log(
  `${outcomes.length} entries: ${passedCount} passed, ${failed.length + removed.length} failed, ` +
    `${outcomes.length - passedCount - failed.length} not required`,
);
process.exit(failed.length + removed.length > 0 ? 1 : 0);
