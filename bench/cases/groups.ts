// Measures how long 2,000 KIP-848 groups of five members take to stabilize when all join at once.
// Moving a partition takes a heartbeat of each owner, so the default interval of 5 s dominates.

import type { Network } from "../../src/client/network.ts";
import { heartbeatTransport } from "../../src/client/group_consumer.ts";
import { Membership } from "../../src/membership/membership.ts";
import { openNetwork } from "../../test/harness/kafka/transactional_producer.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, compare } from "../harness/rounds.ts";
import { type Server, withTopic } from "../harness/servers.ts";
import type { System } from "../systems/system.ts";
import { elementAt } from "../../src/base/arrays.ts";

const topic = "groups";
const shape = { members: 5, partitions: 10, clients: 100 };

/** Resolves once every member has an equal share of the partitions. The members stay in the group. */
function stabilize(network: Network, group: string): Promise<Membership[]> {
  return new Promise((resolve, onFailure) => {
    const onAssignment = (): void => {
      if (members.some(({ assigned }) => assigned.length !== shape.partitions / shape.members))
        return;
      const owned = new Set(
        members.flatMap(({ assigned }) => assigned.map(({ partition }) => partition)),
      );
      if (owned.size === shape.partitions) resolve(members);
      else onFailure(new Error(`a partition has two owners in group ${group}`));
    };
    const onLost = (): void => onFailure(new Error(`a member was removed from group ${group}`));
    const host = {
      ...heartbeatTransport(network, 0),
      partitionsInUse: () => [],
      onAssignment,
      onLost,
      onFailure,
    };
    const members = Array.from(
      { length: shape.members },
      () => new Membership({ group, topics: [topic], rebalanceTimeoutMs: 300_000 }, host),
    );
  });
}

async function measure(system: System, groups: number, round: number): Promise<Figures> {
  await using cleanup = new AsyncDisposableStack();
  const networks = Array.from({ length: shape.clients }, () =>
    cleanup.adopt(openNetwork([system.address]), (each) => each.close()),
  );
  const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
  const members = await Promise.all(
    Array.from({ length: groups }, (_, i) =>
      stabilize(elementAt(networks, i % networks.length), `group-${round}-${i}`),
    ),
  );
  const figures = { stable_ms: performance.now() - startMs, cpu_s: system.cpuSeconds() - startCpu };
  await Promise.all(members.flat().map((member) => member.leave()));
  return figures;
}

export async function benchGroups(servers: readonly Server[], options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 200 : 2000);
  const sides = servers.map(({ name, system }) => ({
    name,
    measure: (round: number) => measure(system, count, round),
  }));
  await withTopic(servers, topic, shape.partitions, () =>
    compare(sides, options, { ...shape, count }),
  );
}
