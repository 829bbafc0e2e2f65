import { expect, test } from "bun:test";
import { join } from "node:path";
import { root } from "../../harness/tools/tools.ts";
import { compatibilityDocument, compatibilityPath } from "./document.ts";
import { families } from "./families.ts";
import { intendedDifferences } from "./intended_differences.ts";
import offer from "./kafka_offer.json";
import { runDifferential } from "./runner.ts";

test("differential: Pyralog differs from Apache Kafka in exactly the listed ways", async () => {
  const extraJobs = families.flatMap((family) =>
    intendedDifferences.flatMap(({ example }) =>
      example?.family === family.name ? [{ family, seed: example.seed }] : [],
    ),
  );
  const report = await runDifferential({
    families,
    sequences: 66,
    seed: 1,
    extraJobs,
    shrinkSeconds: 10,
  });
  expect(report.failures.join("\n\n")).toBe("");
  expect(report.kafkaOffer, "run `bun run differential --record`").toEqual(offer);
  // This catches both a stale entry and a comparison that has stopped seeing differences.
  const unseen = intendedDifferences.filter((each) => !report.intended.has(each));
  expect(unseen.map(({ title }) => title)).toEqual([]);
}, 900_000);

test("differential: the compatibility page is up to date (run `bun run docs`)", async () => {
  expect(await Bun.file(join(root, compatibilityPath)).text()).toBe(compatibilityDocument());
});
