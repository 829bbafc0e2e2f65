// A short, seeded part of `bun run openapi`.

import { expect, test } from "bun:test";
import { checkDocument } from "./generated.ts";

test("http: the OpenAPI document is valid, and generated requests get only documented responses", async () => {
  expect(await checkDocument(2, 1, "examples,fuzzing")).toContain("passed");
}, 900_000);
