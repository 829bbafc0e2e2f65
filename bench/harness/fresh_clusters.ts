// Sides of a comparison that start a new cluster for each round, so that rounds are independent.

import type { Description, System } from "../systems/system.ts";
import type { SideName } from "../systems/systems.ts";
import type { SideReport } from "../report/report.ts";
import type { Figures, Run, Side } from "./rounds.ts";

const logTailCharacters = 3_000;

export interface FreshClusterSide {
  readonly name: SideName;
  readonly fillsBytes?: number;
  readonly start: () => Promise<System>;
  /** Unmeasured setup. */
  readonly setUp?: (system: System) => Promise<void>;
  readonly measure: (system: System) => Promise<Figures>;
}

export class FreshClusters {
  readonly #descriptions = new Map<string, Description>();

  side({ name, fillsBytes = 0, start, setUp, measure }: FreshClusterSide): Side {
    let system: System | undefined;
    return {
      name,
      fillsBytes,
      prepare: async () => {
        system = await start();
        this.#descriptions.set(name, system);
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

  report(name: SideName, runs: ReadonlyMap<string, readonly Run[]>): SideReport {
    const { version = "", config = "" } = this.#descriptions.get(name) ?? {};
    return { name, description: { version, config }, runs: runs.get(name) ?? [] };
  }
}
