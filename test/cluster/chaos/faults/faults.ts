// The list of faults.

import { ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { produce } from "../../../harness/kafka/apis.ts";
import { encodeBatch } from "../../../harness/kafka/batch.ts";
import { Connection } from "../../../harness/kafka/connection.ts";
import type { Member } from "../cluster/members.ts";
import { disrupt, heal, isolate } from "../cluster/network.ts";
import { report, waitFor } from "../tasks.ts";
import type { Fault, Round } from "../workload.ts";
import { cutPower, diskFaults } from "./disks.ts";
import { linkFaults } from "./links.ts";
import { operations } from "./operations.ts";

export const faults = {
  kill: (round) => kill(round, round.victim),

  async stop({ victim, hold }) {
    await victim.server.stop();
    await hold([victim]);
    await victim.server.start();
  },

  /** Kills the leader of each of the workloads' partitions in turn. */
  async leader(round) {
    const { access, members, workloads, inTurn } = round;
    const names = workloads.flatMap(({ topics }) => topics ?? []);
    ok(names.length > 0, "no workload names a topic for the fault leader");
    let leader = -1;
    await waitFor("the partition has a leader", async () => {
      const topics = await Promise.all(names.map((name) => access.admin.topic(name)));
      ({ leader } = inTurn(topics.flatMap(({ partitions }) => partitions)));
      return leader > 0;
    });
    await kill(round, members.of(leader));
  },

  /** Kills each of the workloads' own processes in turn. */
  application({ workloads, inTurn }) {
    const all = workloads.flatMap(({ applications }) => applications ?? []);
    ok(all.length > 0, "no workload has an application to kill");
    return inTurn(all).killAndRestart();
  },

  /** One node stays down for as long as the workloads need, while another is killed three times. */
  async absence({ access, members, random, hold }) {
    const { topics } = await access.admin.cluster();
    const copysets = topics.flatMap(({ partitions }) => partitions.map(({ replicas }) => replicas));
    const absent = members.of(random.pick(copysets.flat()));
    // A copyset with two fenced members gets spares (ADR 21). Killing the node that shares the fewest
    // leaves the absent one assigned to some partitions, with its stale data.
    const sharedWith = ({ id }: Member): number =>
      copysets.filter((nodes) => nodes.includes(id) && nodes.includes(absent.id)).length;
    const other = elementAt(
      members.except([absent]).sort((a, b) => sharedWith(a) - sharedWith(b)),
      0,
    );
    const killOther = async (): Promise<void> => {
      for (let i = 0; i < 3; i += 1) {
        await Bun.sleep(random.below(3000));
        await other.kill();
        await other.server.start();
      }
    };
    await absent.kill();
    await Promise.all([hold([absent]), killOther()]);
    await absent.server.start();
  },

  async pause({ victim, hold }) {
    victim.signal("SIGSTOP");
    await hold([victim]);
    victim.signal("SIGCONT");
  },

  /** Pauses each machine in turn for longer than the failure timeout, as a CPU limit does. */
  async "short-pause"({ members, inTurn }) {
    const victim = inTurn(members.all);
    victim.signal("SIGSTOP");
    await Bun.sleep(800);
    victim.signal("SIGCONT");
  },

  /** Drops, resets or thins the packets between two random groups, in one or both directions. */
  async network({ members, random, hold }) {
    const { all } = members;
    const fault = random.pick(["drop", "drop", "reset", "lose"] as const);
    const from = random.below(all.length);
    const group = [...all, ...all].slice(from, from + 1 + random.below(all.length - 1));
    disrupt(group, members.except(group), fault);
    if (random.chance(70)) disrupt(members.except(group), group, fault);
    await hold();
    heal();
  },

  /** Drops all packets of each machine in turn, until every workload has continued without it. */
  async drop({ access, members, inTurn, hold, waitForProgress }) {
    const victims = [inTurn(members.all)];
    await access.waitForHealth();
    isolate(victims);
    await hold(victims);
    await waitForProgress();
    heal();
  },

  /** Drops all packets of a majority of the machines. */
  async outage({ members, victim, plan }) {
    isolate(members.except([victim]).slice(0, (members.all.length >> 1) + 1));
    await Bun.sleep(plan.sizes.outageMs ?? 5000);
    heal();
  },

  /** Cuts off the largest minority. A leader there must stop acknowledging, and be replaced. */
  async split({ access, members, random, hold }) {
    const name = `split-${random.below(1e9)}`;
    await access.admin.createTopic({ name, partitions: 1, replicas: 3 });
    await access.client("admin").producer().send({ topic: name, value: "before" });
    const { leader, replicas } = elementAt((await access.admin.topic(name)).partitions, 0);
    const minority = [
      members.of(leader),
      ...members.all.filter(({ id }) => !replicas.includes(id)),
    ].slice(0, (members.all.length - 1) >> 1);
    const majority = members.except(minority);
    disrupt(minority, majority, "drop");
    disrupt(majority, minority, "drop");
    const viewOf = async (member: Member) =>
      (await access.metadataAt(member)).topics.toSorted((a, b) =>
        `${a.name}`.localeCompare(`${b.name}`),
      );
    await waitFor(
      "the majority elects a new leader",
      async () => {
        const topic = (await viewOf(elementAt(majority, 0))).find((each) => each.name === name);
        return majority.some(({ id }) => id === topic?.partitions[0]?.leaderId);
      },
      30_000,
    );
    const connection = await Connection.open(members.of(leader).address);
    const batch = encodeBatch([
      { timestamp: 0, key: null, value: Buffer.from("from the minority") },
    ]);
    const { error } = await produce(connection, name, 0, batch, -1, 1000);
    connection.close();
    ok(error !== 0, `node ${leader} acknowledged a write in the minority`);
    report(`  node ${leader} rejected a write with error code ${error}`);
    await hold(minority);
    heal();
    await waitFor(
      "all nodes report the same leaders",
      async () => {
        const views = await Promise.all(members.all.map(viewOf));
        return views.every((view) => Bun.deepEquals(view, views[0]));
      },
      30_000,
    );
  },

  async power({ victim, random, hold }) {
    await cutPower([victim], random);
    await hold([victim]);
    await victim.server.start();
  },

  /** Cuts the power of all machines at once. */
  async blackout({ members, random }) {
    await cutPower(members.all, random);
    await members.startAll();
  },

  machine: (round) => lose(round, [round.inTurn(round.members.all)]),

  rack(round) {
    ok(round.plan.racks !== undefined, "the fault rack needs a preset with racks");
    return lose(
      round,
      round.inTurn([...Map.groupBy(round.members.all, ({ rack }) => rack).values()]),
    );
  },

  /** The bucket is unreachable. For the whole run, some of its requests also fail or time out. */
  async bucket({ plan, proxy, hold }) {
    ok(proxy !== null, "the fault bucket needs a preset with an object store server");
    proxy.isDown = true;
    await Promise.all([hold([]), Bun.sleep(plan.sizes.outageMs ?? 2000)]);
    proxy.isDown = false;
  },

  ...diskFaults,
  ...linkFaults,
  ...operations,
} satisfies Record<string, Fault>;

export type FaultName = keyof typeof faults;

/** The faults that stop heartbeats without a refused connection, and the machines that they affect. */
export const silencingFaults: Partial<Record<FaultName, "victims" | "all">> = {
  pause: "victims",
  drop: "victims",
  machine: "victims",
  rack: "victims",
  // A controller on either side may fence the other.
  network: "all",
  outage: "all",
  split: "all",
};

/** Expands a list such as "kill=2,pause". */
export function faultsOf(text: string): FaultName[] {
  return text.split(",").flatMap((part) => {
    const [, name = "", count = "1"] = /^([\w-]+)(?:=(\d+))?$/.exec(part) ?? [];
    ok(Object.hasOwn(faults, name), `there is no fault "${part}"; see --help`);
    return Array.from({ length: Number(count) }, () => name as FaultName);
  });
}

async function kill({ hold, announce }: Round, victim: Member): Promise<void> {
  announce([victim]);
  await victim.kill();
  await hold([victim]);
  await victim.server.start();
}

/** Cuts the machines' network and power. They return after every workload has continued without them. */
async function lose(round: Round, lost: readonly Member[]): Promise<void> {
  isolate(lost);
  for (const { namespace } of lost) namespace?.setPlugged(false);
  await Promise.all(lost.map((member) => member.cutPower("everything")));
  await round.hold(lost);
  await round.waitForProgress();
  heal();
  for (const { namespace } of lost) namespace?.setPlugged(true);
  await round.members.startAll();
  await round.access.waitForHealth();
}
