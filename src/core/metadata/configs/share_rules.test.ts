import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { parseShareRules } from "./share_rules.ts";

test.each([
  ["errors.deadletterqueue.topic.name", "dead-letters-of-orders", " "],
  ["errors.deadletterqueue.topic.name", "dead-letters-of-orders", "x"],
  ["share.auto.offset.reset", "earliest", " "],
])("share rules: they do not keep the text of %s (%s padded with %p)", (config, value, padding) => {
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  const bytes = Buffer.from(value.padEnd(30_000, padding));
  const textOf = (name: string) => (name === config ? bytes.toString().trim() : "");
  const before = heapSize();
  const rules = Array.from({ length: 1000 }, () => parseShareRules(textOf, () => 1));
  expect((heapSize() - before) / rules.length).toBeLessThan(5000);
});
