// Checks that only faults change a leader. A partition may lose a leader that a fault has hit, and may
// later go back to that leader or to its preferred one. Between faults, an epoch may begin only for such
// a return or for new replicas, and health must not report a link as missing.
//
// Only the faults that call `announce` can be combined with this check.

import { deepEqual, ok } from "node:assert/strict";
import { isTransient } from "../../../../src/client/errors.ts";
import { missingLinkCodes } from "../faults/links.ts";
import { report } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

interface Leadership {
  readonly leader: number;
  readonly epoch: number;
  readonly replicas: readonly number[];
}

export async function startStableLeaders({ access, tasks }: Fixture): Promise<Workload> {
  /** With the earlier leaders that faults have displaced. */
  const partitions = new Map<string, Leadership & { readonly displaced: Set<number> }>();
  const network = access.network();
  /** The run continues after a violation, because the next ones help to find its cause. */
  const violations: string[] = [];
  /** The nodes that the current round's fault has hit. */
  let victims: readonly number[] = [];
  let changeCount = 0;

  function check(isValid: boolean, message: string): void {
    if (isValid) return;
    violations.push(message);
    report(`  ${message}`);
  }

  function observe(name: string, current: Leadership): void {
    const { leader, epoch, replicas } = current;
    const last = partitions.get(name);
    // The responding node may be behind.
    if (leader < 0 || epoch <= (last?.epoch ?? -1)) return;
    const displaced = last?.displaced ?? new Set();
    partitions.set(name, { ...current, displaced });
    if (last === undefined) return;
    const message = `no fault explains that ${name} went from node ${last.leader} in epoch ${last.epoch} to node ${leader} in epoch ${epoch}`;
    // A fence also changes the copysets of partitions that keep their leader.
    if (leader === last.leader)
      return check(victims.length > 0 || !Bun.deepEquals(replicas, last.replicas), message);
    changeCount += 1;
    if (victims.includes(last.leader)) displaced.add(last.leader);
    else if (displaced.size > 0 && leader === replicas[0]) displaced.clear();
    else check(displaced.delete(leader), message);
  }

  async function readLeaders(): Promise<void> {
    try {
      const connection = await network.any();
      const { topics } = await connection.call("Metadata", {
        topics: null,
        allowAutoTopicCreation: false,
        includeClusterAuthorizedOperations: false,
        includeTopicAuthorizedOperations: false,
        includeOffsetHistory: false,
      });
      for (const topic of topics)
        for (const each of topic.partitions)
          observe(`${topic.name}/${each.partitionIndex}`, {
            leader: each.leaderId,
            epoch: each.leaderEpoch,
            replicas: Array.from(each.replicaNodes),
          });
    } catch (error) {
      // The node may have been killed.
      if (!isTransient(error)) throw error;
    }
  }

  await readLeaders();
  ok(partitions.size > 0, "stable-leaders must follow a workload that creates topics");
  tasks.repeat("the check of the leaders", 250, readLeaders);
  tasks.repeat("the check of health", 1000, async () => {
    if (victims.length > 0) return;
    const { reasons } = await access.health();
    const wrong = reasons.find(({ code }) => missingLinkCodes.includes(code));
    check(wrong === undefined || victims.length > 0, `every link works, but ${wrong?.message}`);
  });
  return {
    beforeHit(members) {
      victims = members.flatMap(({ nodes }) => nodes);
    },
    async afterFault(): Promise<void> {
      await access.waitForHealth();
      await readLeaders();
      victims = [];
    },
    async finish() {
      deepEqual(violations, []);
      return `${changeCount} changes of leader in ${partitions.size} partitions, all explained by faults`;
    },
  };
}
