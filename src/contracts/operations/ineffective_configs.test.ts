import { expect, test } from "bun:test";
import { topicConfigWarning } from "./ineffective_configs.ts";

test("configs: a write quorum without a floor gets a warning only on a replicated topic", () => {
  const warning = (value: string, replicas: number) =>
    topicConfigWarning("pyralog.write.quorum.floor", value, 3, replicas);
  expect(warning("none", 3)).toContain("cannot fail over while any of its 3 replicas is down");
  expect([warning("none", 1), warning("majority", 3)]).toEqual([null, null]);
  expect(topicConfigWarning("min.insync.replicas", "1", 3, 3)).toBeNull();
});
