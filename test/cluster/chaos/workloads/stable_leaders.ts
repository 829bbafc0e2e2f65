// Checks that only faults change a leader. A partition may lose a leader that a fault has hit. It may then
// go back to its preferred leader, or move once to each node that has returned, because such a node gets
// an even share of the striped partitions (ADR 65). Between faults, no other epoch may begin, except for
// new replicas, and health must not report a link as missing. Only a node that a fault has hit may resign
// or be fenced.
//
// Only the faults that call `announce` can be combined with this check.

import { deepEqual, ok } from "node:assert/strict";
import { isTransient } from "../../../../src/client/errors.ts";
import type { Member } from "../cluster/members.ts";
import { missingLinkCodes } from "../faults/links.ts";
import { report } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

interface Leadership {
  readonly leader: number;
  readonly epoch: number;
  readonly replicas: readonly number[];
}

/** The time in Unix ms from a fault's start until the cluster is healthy again. */
interface Hit {
  readonly nodes: readonly number[];
  readonly from: number;
  to: number;
}

export async function startStableLeaders({ access, members, tasks }: Fixture): Promise<Workload> {
  const partitions = new Map<string, Leadership>();
  /** The partitions that have lost a leader to a fault, and have not moved back to their preferred one. */
  const displaced = new Set<string>();
  /** For each node that a fault has hit: the partitions that have moved to it since. */
  const returns = new Map<number, Set<string>>();
  const hits: Hit[] = [];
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
    partitions.set(name, current);
    if (last === undefined) return;
    const message = `no fault explains that ${name} went from node ${last.leader} in epoch ${last.epoch} to node ${leader} in epoch ${epoch}`;
    // A fence also changes the copysets of partitions that keep their leader.
    if (leader === last.leader)
      return check(victims.length > 0 || !Bun.deepEquals(replicas, last.replicas), message);
    changeCount += 1;
    if (victims.includes(last.leader)) return void displaced.add(name);
    const isReturn = returns.get(leader)?.has(name) === false;
    returns.get(leader)?.add(name);
    check((leader === replicas[0] && displaced.delete(name)) || isReturn, message);
  }

  function checkLogs({ id, server }: Member): void {
    for (const line of server.runs.flatMap((run) => run.log().split("\n"))) {
      if (!/"event":"(node-fenced|leader-resigning)"/.test(line)) continue;
      const { event, node, time } = JSON.parse(line);
      const subject = event === "node-fenced" ? node : id;
      const at = Date.parse(time);
      const isHit = hits.some(
        ({ nodes, from, to }) => nodes.includes(subject) && from <= at && at <= to,
      );
      check(isHit, `no fault explains that node ${id} logged ${line}`);
    }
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
        skipsLeaderPings: false,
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
    beforeHit(machines) {
      victims = machines.flatMap(({ nodes }) => nodes);
      hits.push({ nodes: victims, from: Date.now(), to: Infinity });
      for (const node of victims) returns.set(node, new Set());
    },
    async afterFault(): Promise<void> {
      await access.waitForHealth();
      await readLeaders();
      victims = [];
      for (const hit of hits) hit.to = Math.min(hit.to, Date.now());
    },
    async finish() {
      for (const member of members.all) checkLogs(member);
      deepEqual(violations, []);
      return `${changeCount} changes of leader in ${partitions.size} partitions, all explained by faults`;
    },
  };
}
