// Sides of a comparison that start a new cluster for each round, so that rounds are independent.

import type { System } from "../systems/system.ts";
import type { Figures, Side } from "./rounds.ts";

const logTailCharacters = 3_000;

interface FreshClusterSide {
  readonly name: string;
  readonly fillsBytes?: number;
  readonly start: () => Promise<System>;
  /** Unmeasured setup. */
  readonly setUp?: (system: System) => Promise<void>;
  readonly measure: (system: System) => Promise<Figures>;
}

export function freshClusterSide({
  name,
  fillsBytes = 0,
  start,
  setUp,
  measure,
}: FreshClusterSide): Side {
  let system: System | undefined;
  return {
    name,
    fillsBytes,
    prepare: async () => {
      system = await start();
      await setUp?.(system);
    },
    async measure() {
      if (system === undefined) throw new Error("call prepare before measure");
      try {
        return await measure(system);
      } catch (error) {
        console.error(`log of ${name}:\n${system.log().slice(-logTailCharacters)}`);
        throw error;
      } finally {
        await system.stop();
      }
    },
  };
}
