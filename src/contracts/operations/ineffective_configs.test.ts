import { expect, test } from "bun:test";
import { topicConfigWarning } from "./ineffective_configs.ts";

test("configs: min.insync.replicas=1 gets a warning only on a replicated topic", () => {
  const warning = (value: string, replicas: number) =>
    topicConfigWarning("min.insync.replicas", value, 3, replicas);
  expect(warning("1", 3)).toContain("cannot fail over while any of its 3 replicas is down");
  expect([warning("1", 1), warning("2", 3), warning("", 3)]).toEqual([null, null, null]);
});
