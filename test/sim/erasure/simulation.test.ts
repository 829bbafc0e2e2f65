import { expect, test } from "bun:test";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { simulate } from "./simulation.ts";

test.each([...copysetStrategies.entries()])(
  "erasure simulator: every erasure completes, also after a restore (seed %d, %s)",
  (index, strategy) => {
    const overrides = { strategy, bucket: 1, transactions: 1, retention: 0 };
    expect(simulate(index + 1, overrides).erasedChecks).toBeGreaterThan(0);
  },
  120_000,
);
