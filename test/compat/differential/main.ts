// `bun run differential`: compares Pyralog with Apache Kafka on generated request sequences.
// TEST_EXECUTABLE selects another Pyralog executable. See docs/reference/kafka_compatibility.md.

import { Command, InvalidArgumentError, Option } from "commander";
import { exitOnSignals } from "../../harness/process/child.ts";
import { families } from "./families.ts";
import { offerPath } from "./kafka_offer.ts";
import { runDifferential } from "./runner.ts";

function count(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError("Expected a non-negative integer.");
  return Number(text);
}

const names = families.map(({ name }) => name);
const options = new Command("bun run differential")
  .option("--sequences <count>", "number of sequences", count, 2000)
  .option("--seed <seed>", "seed of the first sequence", count, Math.floor(Math.random() * 1e9))
  .option("--shrink-seconds <seconds>", "time limit for shrinking a failure", count, 30)
  .option("--kafka-address <host:port>", "reuse a disposable Kafka configured as in runner.ts")
  .option("--record", "record the APIs and features of Kafka for the compatibility page")
  .addOption(new Option("--family <names...>", "command families").choices(names).default(names))
  .parse()
  .opts<{
    sequences: number;
    seed: number;
    shrinkSeconds: number;
    family: string[];
    record?: true;
  }>();

exitOnSignals();
const selected = families.filter(({ name }) => options.family.includes(name));
const report = await runDifferential({ ...options, families: selected });
if (options.record) await Bun.write(offerPath, `${JSON.stringify(report.kafkaOffer, null, 2)}\n`);
for (const failure of report.failures) console.log(`${failure}\n`);
for (const [{ title }, times] of report.intended) console.log(`intended: ${title} (${times})`);
const responses = report.responses.values().reduce((sum, each) => sum + each, 0);
console.log(
  `${options.sequences} sequences from seed ${options.seed}: ${responses} responses of ` +
    `${report.responses.size} APIs compared, ${report.failedSequences} sequences failed`,
);
process.exit(report.failures.length === 0 ? 0 : 1);
