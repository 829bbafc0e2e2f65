// Small versions of `bun run operations`.

import { setDefaultTimeout, test } from "bun:test";
import { runCatchUp } from "../operations/catch_up.ts";
import { deadlineMs } from "../operations/operator.ts";
import { runResize } from "../operations/resize.ts";

setDefaultTimeout(2 * deadlineMs);

test("cluster: every health signal stays bad until a returning node has its data", () =>
  runCatchUp(30e6, () => {}));

test("[long] cluster: grows from 1 to 3 to 5 nodes and shrinks to 3 under transactions", () =>
  runResize({ strategy: "per_partition", records: 2000 }, () => {}));
