// State exploration with small bounds. The command line explores larger ones.

import { expect, test } from "bun:test";
import { Explorer } from "./raft.ts";

const testMsMax = 120_000;
const none = { timeouts: 1, proposals: 0, crashes: 0, repeats: 0, states: 1_000_000 };

test(
  "raft explorer: every state is safe with one timeout and one duplicated message",
  () => {
    const explored = new Explorer({ ...none, repeats: 1 }).run();
    expect(explored.finished).toBe(true);
    expect(explored.leaders).toBeGreaterThan(0);
    expect(explored.committed).toBeGreaterThan(0);
  },
  testMsMax,
);

test(
  "raft explorer: the first 50,000 states are safe with two timeouts, a proposal and a crash",
  () => {
    const bounds = { timeouts: 2, proposals: 1, crashes: 1, repeats: 0, states: 50_000 };
    const explored = new Explorer(bounds).run();
    expect(explored.states).toBeGreaterThanOrEqual(bounds.states);
    expect(explored.leaders).toBeGreaterThan(0);
  },
  testMsMax,
);
