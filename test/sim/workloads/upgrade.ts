// An operator who upgrades a cluster of the lowest feature level, and finalizes while the faults
// continue. Every node runs the current code, so this covers the switch of formats, not an old executable.

import { featureLevelMax, featureLevelMin } from "../../../src/core/metadata/metadata.ts";
import type { Scenario, Task } from "../scenario.ts";

/** Call this before the nodes start, and spawn the result when the faults begin. */
export function prepareUpgrade(scenario: Scenario): Task {
  for (const node of scenario.cluster.nodes) node.featureLevelMax = featureLevelMin;
  return upgrade(scenario);
}

function* upgrade(scenario: Scenario): Task {
  const { cluster, random, parameters } = scenario;
  for (const node of random.sample(cluster.nodes, cluster.nodes.length)) {
    yield* scenario.sleep(random.below(Math.ceil(parameters.durationMs / 2 / parameters.nodes)));
    node.featureLevelMax = featureLevelMax;
    if (node.process === null) continue;
    node.crash();
    node.start();
  }
  const command = { kind: "update-features", level: featureLevelMax, validateOnly: false } as const;
  while (scenario.areOperatorsActive) {
    if (cluster.image.featureLevel === featureLevelMax) return void scenario.count("upgrades");
    const { isReady, process } = random.pick(cluster.nodes);
    if (isReady) process?.control.propose(command, () => {});
    yield* scenario.think();
  }
}
