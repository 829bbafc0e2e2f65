// The networks that a seed can draw: the delay, rate and stalls of the link between any two machines.

import { idealLink, type Link } from "./network.ts";
import { SimRandom } from "./random.ts";
import type { Overrides } from "./simulators.ts";

export const topologyNames = ["rack", "zones", "regions", "slowLink"] as const;
export type TopologyName = (typeof topologyNames)[number];

/** For the cluster simulator. It has its own random stream, so that a seed keeps its other parameters. */
export function chooseTopology(seed: number, choice: Overrides[string]): TopologyName | null {
  if (choice === "none") return null;
  if (choice === "any") return new SimRandom(Math.imul(seed, 31) >>> 0).pick(topologyNames);
  const name = topologyNames.find((each) => each === choice);
  if (name === undefined)
    throw new Error(`topology must be none, any or ${topologyNames.join(", ")}`);
  return name;
}

/** In bytes per ms. */
export const megabit = 125;

const local: Link = { delayMs: 0.05, bytesPerMs: 1000 * megabit, stallsPerMille: 0 };

/**
 * Returns the links between network addresses (`addressOf`). The nodes alternate between three zones or
 * regions, and the clients are in a fourth. With `slowLink`, one node or the clients have a thin line.
 *
 * A stall on a control connection outlasts the failure timeout, so it is a failure. Those happen only
 * while `stallsHeartbeats` returns true.
 */
export function drawTopology(
  name: TopologyName,
  random: SimRandom,
  nodeCount: number,
  stallsHeartbeats = (): boolean => false,
): (from: number, to: number) => Link {
  const remote = drawRemoteLink(name, random);
  const steady = { ...remote, stallsPerMille: 0 };
  const slowMachine = random.below(nodeCount + 1);
  const siteOf = (machine: number): number => {
    if (name === "slowLink") return Number(machine === slowMachine);
    return machine === 0 ? 3 : machine % 3;
  };
  return (from, to) => {
    if (siteOf(Math.abs(from)) === siteOf(Math.abs(to))) return local;
    const isControl = from > 0 && to > 0;
    return isControl && !stallsHeartbeats() ? steady : remote;
  };
}

function drawRemoteLink(name: TopologyName, random: SimRandom): Link {
  switch (name) {
    case "rack":
      return local;
    case "zones":
      return {
        delayMs: 1,
        bytesPerMs: random.pick([100, 250]) * megabit,
        stallsPerMille: random.pick([0, 2]),
      };
    case "regions":
      return {
        delayMs: random.pick([15, 32.5]),
        bytesPerMs: random.pick([10, 50]) * megabit,
        stallsPerMille: random.pick([0, 2, 10]),
      };
    case "slowLink":
      return {
        delayMs: random.pick([1, 10]),
        bytesPerMs: random.pick([2, 5, 20]) * megabit,
        stallsPerMille: random.pick([0, 2]),
      };
  }
}

/** The same link between any two machines, and for the clients. */
export function uniformLinks(link: Partial<Link>): () => Link {
  const uniform = { ...idealLink, ...link };
  return () => uniform;
}
