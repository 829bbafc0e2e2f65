// Sides that get a new cluster for each round: what a round leaves behind would be measured in the next.

import type { Description, Peer } from "../systems/system.ts";
import type { SideName } from "../systems/systems.ts";
import type { SideReport } from "../report/report.ts";
import type { Figures, Run, Side } from "./rounds.ts";

const logTailCharacters = 3_000;

export interface Fresh {
  readonly name: SideName;
  readonly fillsBytes?: number;
  readonly start: () => Promise<Peer>;
  /** Everything that must not count. */
  readonly settle?: (peer: Peer) => Promise<void>;
  readonly measure: (peer: Peer) => Promise<Figures>;
}

export class FreshClusters {
  readonly #seen = new Map<string, Description>();

  side({ name, fillsBytes = 0, start, settle, measure }: Fresh): Side {
    let peer: Peer | undefined;
    return {
      name,
      fillsBytes,
      prepare: async () => {
        peer = await start();
        this.#seen.set(name, peer);
        await settle?.(peer);
      },
      async measure() {
        if (peer === undefined) throw new Error("a round begins with a cluster");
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
    const { version = "", config = "" } = this.#seen.get(name) ?? {};
    return { name, description: { version, config }, runs: runs.get(name) ?? [] };
  }
}
