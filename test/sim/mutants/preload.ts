// Plants a bug in any Bun program:
//
//   PLANTED_BUG=NAME bun --preload ./test/sim/mutants/preload.ts test/sim/main.ts --seed 1 --trace

import { bugNamed } from "./catalog.ts";
import { mutate } from "./plant.ts";
import { scriptedBugs } from "./scripted.ts";

const name = process.env["PLANTED_BUG"];
const sources = mutate(scriptedBugs.find((bug) => bug.name === name) ?? bugNamed(name));

Bun.plugin({
  name: "planted-bug",
  setup(build) {
    for (const [path, contents] of sources) {
      const filter = new RegExp(`^${path.replace(/\W/g, "\\$&")}$`);
      build.onLoad({ filter }, () => ({ contents, loader: "ts" }));
    }
  },
});
