// Planted bugs for the cluster simulator.

import type { PlantedBug } from "./plant.ts";
export const clusterBugs: readonly PlantedBug[] = [];
