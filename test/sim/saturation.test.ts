// The saturation simulator under each of its conditions.

import { setDefaultTimeout, test } from "bun:test";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { conditions, simulate } from "./saturation.ts";

// Only ends a hang.
setDefaultTimeout(1_200_000);

const plain = ["calm", "allDisksStall"];

for (const [index, condition] of Object.keys(conditions).entries()) {
  test(`${plain.includes(condition) ? "" : "[system] "}saturation: ${condition}`, () => {
    simulate(index + 1, { condition });
  });
  test.each([...copysetStrategies])(`[long] saturation: ${condition} (%s)`, (strategy) => {
    simulate(100 + index, { condition, strategy });
  });
}
