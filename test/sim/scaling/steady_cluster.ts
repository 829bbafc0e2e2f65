// A simulated cluster with production limits and intervals, steady latency and no faults.

import type { Command } from "../../../src/contracts/host/commands.ts";
import { controlLimits } from "../../../src/core/controller/control_contract.ts";
import type { Slot } from "../../../src/base/ids.ts";
import type { Settings } from "../../../src/contracts/host/settings.ts";
import { Cluster } from "../cluster.ts";
import { SimRandom } from "../random.ts";
import { fail } from "../violation.ts";

export class SteadyCluster extends Cluster {
  constructor(
    nodeCount: number,
    settings: Partial<Settings> = {},
    rackOf = (_node: number): string | null => null,
    limits = controlLimits,
  ) {
    super(nodeCount, new SimRandom(1), {
      settings,
      rackOf,
      controlLimits: limits,
      latency: { network: () => 0.2, read: () => 0.1, disk: () => ({ write: 0.1, sync: 1 }) },
    });
  }

  /** Starts the nodes at slightly different times and waits until all have registered. */
  start(): this {
    for (const node of this.nodes) this.clock.schedule(this.random.below(50), () => node.start());
    this.runUntil("registration", () => this.nodes.every((node) => node.isReady));
    this.runFor(300);
    return this;
  }

  runFor(ms: number): void {
    this.clock.runTo(this.clock.now + ms);
  }

  /** Returns the virtual milliseconds until `isDone` held. */
  runUntil(description: string, isDone: () => boolean): number {
    for (let ms = 0; ms < 10_000; ms += 1) {
      if (isDone()) return ms;
      this.runFor(1);
    }
    return fail(`liveness: timed out waiting for ${description}`);
  }

  commit(command: Command): void {
    let isDone = false;
    this.controller?.process?.control.propose(command, () => (isDone = true));
    this.runUntil(command.kind, () => isDone);
  }

  /** Returns the leader of each partition. */
  createTopic(name: string, partitions: number, replicationFactor = -1) {
    const defaults = { replicationFactor, assignments: [], configs: [], internal: false };
    this.commit({
      kind: "create-topics",
      topics: [{ name, partitions, ...defaults }],
      validateOnly: false,
    });
    const { slots } = this.image.topicByName(name) ?? fail(`topic ${name} was not created`);
    return Array.from(slots, (slot) => this.node(this.image.leaderOf(slot as Slot)));
  }
}
