// Checks that only faults change a leader. A partition may lose a leader that a fault has hit, and may
// later get that leader back. While a fault has hit no machine, no other epoch may begin either, and
// health must not report a link as missing.

import { ok } from "node:assert/strict";
import { missingLinkCodes } from "../faults/links.ts";
import { report } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

interface Leadership {
  readonly leader: number;
  readonly epoch: number;
  /** The earlier leaders that a fault has displaced. */
  readonly displaced: Set<number>;
}

export async function startStableLeaders({ access, tasks }: Fixture): Promise<Workload> {
  const partitions = new Map<string, Leadership>();
  const network = access.network();
  /** The nodes that the current round's fault has hit. */
  let victims: readonly number[] = [];
  let changeCount = 0;

  function observe(name: string, leader: number, epoch: number): void {
    const last = partitions.get(name);
    // The responding node may be behind.
    if (leader < 0 || epoch <= (last?.epoch ?? -1)) return;
    const displaced = last?.displaced ?? new Set();
    partitions.set(name, { leader, epoch, displaced });
    if (last === undefined) return;
    const change = `${name} went from node ${last.leader} in epoch ${last.epoch} to node ${leader} in epoch ${epoch}`;
    // A fence also changes the copysets of partitions that keep their leader.
    if (leader === last.leader) return ok(victims.length > 0, `no fault explains that ${change}`);
    changeCount += 1;
    if (victims.includes(last.leader)) displaced.add(last.leader);
    else ok(displaced.delete(leader), `no fault explains that ${change}`);
  }

  async function readLeaders(): Promise<void> {
    // The node may have been killed.
    const response = await network
      .any()
      .then((connection) =>
        connection.call("Metadata", {
          topics: null,
          allowAutoTopicCreation: false,
          includeClusterAuthorizedOperations: false,
          includeTopicAuthorizedOperations: false,
        }),
      )
      .catch((error: unknown) => report(`  no metadata: ${String(error)}`));
    for (const topic of response?.topics ?? [])
      for (const { partitionIndex, leaderId, leaderEpoch } of topic.partitions)
        observe(`${topic.name}/${partitionIndex}`, leaderId, leaderEpoch);
  }

  await readLeaders();
  tasks.repeat("the check of the leaders", 250, readLeaders);
  tasks.repeat("the check of health", 1000, async () => {
    if (victims.length > 0) return;
    const { reasons } = await access.health();
    const wrong = reasons.find(({ code }) => missingLinkCodes.includes(code));
    ok(wrong === undefined || victims.length > 0, `every link works, but ${wrong?.message}`);
  });
  return {
    beforeHit(members) {
      victims = members.flatMap(({ nodes }) => nodes);
    },
    async afterFault() {
      await access.waitForHealth();
      await readLeaders();
      victims = [];
    },
    finish: async () =>
      `${changeCount} changes of leader in ${partitions.size} partitions, all explained by faults`,
  };
}
