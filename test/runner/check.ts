// `bun run check`: the quick half of the suites, for the time of writing.

import { say } from "../../release/build/progress.ts";
import { runSuites } from "./runner.ts";
import { suites } from "./suites.ts";
import { entry, findTools } from "../../release/build/toolchain.ts";

await entry(async () => {
  const tools = await findTools();
  const { passed, failed } = await runSuites(
    suites.filter(({ quick }) => quick),
    tools,
  );
  say(`${passed} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
});
