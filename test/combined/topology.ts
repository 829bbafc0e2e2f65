// Five machines in three racks. The last machine runs two nodes, so every rack has two.

import { elementAt } from "../../src/base/arrays.ts";

export const machines = [
  { rack: "a", nodes: [1] },
  { rack: "a", nodes: [2] },
  { rack: "b", nodes: [3] },
  { rack: "b", nodes: [4] },
  { rack: "c", nodes: [5, 1005] },
] as const;

export function machineOf(id: number): {
  readonly rack: string;
  readonly nodes: readonly number[];
} {
  return elementAt(machines, id - 1);
}

/** The server.memory_limit of each node. */
export const memoryBytesMax = 512 * 1024 ** 2;
