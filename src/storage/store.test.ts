import { expect, test } from "bun:test";
import { leaderEpoch, offset } from "../base/ids.ts";
import { Status } from "./abi.gen.ts";
import { library } from "./library.ts";
import { resolveLibrary } from "./load.ts";
import { Store } from "./store.ts";

test("storage: appends to a failed store get rising positions that no log can reach", () => {
  const resolved = resolveLibrary(".");
  if (resolved.kind !== "found") throw new Error("the library is not built");
  // A real failure is reported by the next poll, so a test cannot be sure to append before it.
  const failed = { ...library(resolved.path) };
  Object.assign(failed, { pyralog_append: () => Status.failed });
  const store = new Store(failed, 0);
  let previous = 2 ** 58;
  for (let base = 0; base < 3; base++) {
    const at = offset(base);
    const position = store.append(1, leaderEpoch(1), at, 1, at, true, new Uint8Array(1)) ?? 0;
    expect(position).toBeGreaterThan(previous);
    previous = position;
  }
});
