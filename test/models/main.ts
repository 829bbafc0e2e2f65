// `bun run models`: compares the product with its models, on random sequences of steps.

import { parseArgs } from "node:util";
import { runSeed } from "./harness/runner.ts";
import type { Subject } from "./harness/subject.ts";

const subjects: Readonly<Record<string, () => Promise<Subject<unknown, unknown>>>> = {
  keys: async () => (await import("./keys/subject.ts")).keyedTopic,
  queue: async () => (await import("./queue/subject.ts")).queue,
};

const usage = `usage: bun run models ${Object.keys(subjects).join(" | ")} [OPTION]...
  --seed S        the seed of the first sequence; the next ones count up (default: a new one)
  --minutes M     start no sequence after this time (default: 1, unless --sequences is given)
  --sequences N   run at most this many sequences
  --keep-going    report every failure, without shrinking it
  --shrink NAME   treat this open difference as a failure, to get its shortest script
  --verbose       print the script of every sequence`;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: "string", default: String(Math.floor(Math.random() * 1e9)) },
    minutes: { type: "string" },
    sequences: { type: "string" },
    "keep-going": { type: "boolean" },
    shrink: { type: "string" },
    verbose: { type: "boolean" },
    help: { type: "boolean" },
  },
});
const [name = ""] = positionals;
const firstSeed = Number(values.seed);
const sequencesMax = Number(values.sequences ?? Infinity);
const minutes = Number(values.minutes ?? (values.sequences === undefined ? 1 : Infinity));
const subject = positionals.length === 1 ? await subjects[name]?.() : undefined;
const isValid = Number.isInteger(firstSeed) && sequencesMax > 0 && minutes > 0;
if (values.help || subject === undefined || !isValid) {
  console.error(usage);
  process.exit(values.help ? 0 : 2);
}
const seedsByDifference = new Map(subject.openDifferences.map((each) => [each, [] as number[]]));
if (values.shrink && !subject.openDifferences.some((each) => each.name === values.shrink)) {
  console.error(`the model "${name}" has no open difference "${values.shrink}"`);
  process.exit(2);
}

const options = { shrinkMs: values["keep-going"] ? 0 : 60_000, unlisted: values.shrink };
const endMs = performance.now() + minutes * 60_000;
const counts = { sequences: 0, steps: 0, failures: 0 };
while (counts.sequences < sequencesMax && performance.now() < endMs) {
  const seed = firstSeed + counts.sequences;
  const { script, met, failure } = await runSeed(subject, seed, options);
  counts.sequences += 1;
  counts.steps += script.length;
  for (const [entry, seeds] of seedsByDifference) if (met.has(entry.name)) seeds.push(seed);
  if (values.verbose) console.log([`seed ${seed}`, ...script].join("\n  "));
  if (failure === null) continue;
  counts.failures += 1;
  console.log(`failed: bun run models ${name} --seed ${seed} --sequences 1\n${failure}\n`);
  if (!values["keep-going"]) break;
}

for (const [entry, seeds] of seedsByDifference) {
  const where = seeds.length === 0 ? "" : ` (seeds ${seeds.slice(0, 5).join(", ")})`;
  console.log(`open: ${entry.name}, met in ${seeds.length} sequences${where}: ${entry.fault}`);
}
console.log(
  `${name}: ${counts.sequences} sequences from seed ${firstSeed}, ${counts.steps} steps, ${counts.failures} failed`,
);
process.exit(counts.failures === 0 ? 0 : 1);
