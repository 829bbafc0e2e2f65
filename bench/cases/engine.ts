// Measures the storage engine without a server; see zig/bench/engine.zig.

import { findZig } from "../../release/build/toolchain.ts";
import { output } from "../../test/harness/process/child.ts";
import { root } from "../../test/harness/tools/tools.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures } from "../harness/rounds.ts";

export async function benchEngine(options: Options): Promise<void> {
  const command = [await findZig(), "build", "bench", "-Dstrip-bench", "--", "engine"];
  const measure = async () => {
    // proof: every field but the benchmark's name is a number
    const line = JSON.parse(await output(command, { cwd: root })) as Figures;
    return Object.fromEntries(Object.entries(line).filter(([name]) => name.includes("_wall_")));
  };
  await compare([{ name: "pyralog", measure }], options);
}
