// A search returns only when it has visited every state.

import { expect, test } from "bun:test";
import { defaultBounds, Explorer } from "./raft.ts";

const small = { timeouts: 2, proposals: 0, crashes: 0 };

for (const bounds of [small, ...defaultBounds])
  test(`${bounds === small ? "" : "[long] "}raft explorer: every state is safe (${JSON.stringify(bounds)})`, () => {
    const { leaders, committed } = new Explorer(bounds).run();
    expect([leaders, committed]).toEqual([bounds.timeouts, bounds.timeouts + bounds.proposals]);
  }, 600_000);
