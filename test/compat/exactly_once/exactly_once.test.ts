// The short version of `bun run exactly-once`.

import { test } from "bun:test";
import { applications } from "./applications.ts";
import { runExactlyOnce } from "./scenario.ts";

test.each([
  ["[long] ", "java"],
  ["", "librdkafka"],
  ["[long] ", "kafkajs"],
] as const)(
  "%sexactly once: %s survives the loss of its coordinator and its own restart",
  async (_, name) => {
    await runExactlyOnce(applications[name], {
      nodes: 3,
      strategy: "per_partition",
      records: 5000,
      rounds: 1,
    });
  },
  300_000,
);
