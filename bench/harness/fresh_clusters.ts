// Sides of a comparison that start a new cluster for each round, so that rounds are independent.

import type { Description, Peer } from "../systems/system.ts";
import type { SideName } from "../systems/systems.ts";
import type { SideReport } from "../report/report.ts";
import type { Figures, Run, Side } from "./rounds.ts";

const logTailCharacters = 3_000;

export interface Fresh {
  readonly name: SideName;
  readonly fillsBytes?: number;
  readonly start: () => Promise<Peer>;
  /** Unmeasured setup. */
  readonly settle?: (peer: Peer) => Promise<void>;
  readonly measure: (peer: Peer) => Promise<Figures>;
}

export class FreshClusters {
  readonly #descriptions = new Map<string, Description>();

  side({ name, fillsBytes = 0, start, settle, measure }: Fresh): Side {
    let peer: Peer | undefined;
    return {
      name,
      fillsBytes,
      prepare: async () => {
        peer = await start();
        this.#descriptions.set(name, peer);
        await settle?.(peer);
      },
      async measure() {
        if (peer === undefined) throw new Error("call prepare before measure");
        try {
          return await measure(peer);
        } catch (error) {
          console.error(`last words of ${name}:\n${peer.log().slice(-logTailCharacters)}`);
          throw error;
        } finally {
          await peer.stop();
        }
      },
    };
  }

  report(name: SideName, runs: ReadonlyMap<string, readonly Run[]>): SideReport {
    const { version = "", config = "" } = this.#descriptions.get(name) ?? {};
    return { name, description: { version, config }, runs: runs.get(name) ?? [] };
  }
}
