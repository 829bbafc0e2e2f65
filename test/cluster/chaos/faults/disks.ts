// Faults of one machine's disk. A fault that loses data starts and ends with a healthy cluster, so that
// only one disk is faulty at a time.

import { match, ok } from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Connection } from "../../../harness/kafka/connection.ts";
import { type Member, ports } from "../cluster/members.ts";
import type { Random } from "../payload.ts";
import { report, waitFor } from "../tasks.ts";
import type { Fault, Round } from "../workload.ts";
import { ExitCode } from "../../../../src/server/process/exit.ts";
import { loseExtents } from "./extents.ts";

/** No machine of a plan has this ID or its address. */
const spareId = 99;

export const diskFaults = {
  /** Flips bits in a log. Always on the same machine, because two could destroy a write quorum. */
  async corrupt({ members: { all }, random, seed }) {
    const victim = elementAt(all, seed % all.length);
    await victim.kill();
    report(`  flipped ${victim.flipBits(random, 10)} bits on machine ${victim.id}`);
    await victim.server.start();
  },

  extents: loseExtents,

  /** Blocks all writes, every other time the controller's, until every workload has continued. */
  async freeze({ access, members, random, inTurn, hold, waitForProgress }) {
    const { controller } = await access.health();
    // A drained node may have nothing to write.
    const active = members.all.filter(({ isDrained }) => !isDrained);
    const other = random.pick(active);
    const victim = inTurn([
      active.find(({ nodes }) => nodes.includes(controller ?? 0)) ?? other,
      other,
    ]);
    victim.volume.freeze();
    await waitFor(`the disk of machine ${victim.id} is reported as impaired`, async () => {
      const { reasons } = await access.admin.health();
      const impaired = reasons.filter(({ code }) => code === "disk-impaired");
      return impaired.some(({ node }) => victim.nodes.includes(node ?? 0)) || reasons;
    });
    await hold([victim]);
    await waitForProgress();
    victim.volume.thaw();
  },

  /** The operator replaces a disk with an empty one. */
  async wipe({ access, victim, hold, announce }) {
    await access.waitForHealth();
    announce([victim]);
    await victim.wipe();
    await victim.startWith("PYRALOG_CLUSTER_REPLACE_NODE=true");
    await hold([victim]);
    await access.waitForHealth();
  },

  /** One machine of a running cluster returns from an earlier snapshot of its volume. */
  restore: (round) => restore(round, [round.victim]),

  /** The same after a power cut of all machines. */
  "blackout-restore": (round) => restore(round, round.members.all),

  /** A machine starts once before its volume is mounted, and then with it. */
  async unmounted(round) {
    const { access, members, victim, hold } = round;
    await access.waitForHealth();
    await victim.kill();
    await hold([victim]);
    await using empty = await members.prepare(victim.id);
    match(await expectRejection(round, empty), /cluster\.replace_node/);
    await victim.server.start();
    await access.waitForHealth();
  },

  /** A copy of a running machine's volume starts at another address, with the same ID or a new one. */
  async clone(round) {
    const { access, members, victim, inTurn } = round;
    await access.waitForHealth();
    await using clone = await members.prepare(inTurn([victim.id, spareId]), spareId);
    await clone.volume.restore(await victim.volume.snapshot());
    report(`  of machine ${victim.id}, as node ${clone.id}`);
    await expectRejection(round, clone);
    await round.hold();
    await access.waitForHealth();
  },
} satisfies Record<string, Fault>;

export async function cutPower(victims: readonly Member[], random: Random): Promise<void> {
  await Promise.all(victims.map((member) => member.kill()));
  for (const member of victims)
    await member.cutPower(random.pick(["everything", "data-only"] as const));
}

async function restore(round: Round, stopped: readonly Member[]): Promise<void> {
  const { access, members, victim, random } = round;
  await access.waitForHealth();
  // Unlike a cloud's snapshot, the copy blocks the volume, and for long if it has much data.
  if (round.plan.isThrottled) await victim.server.stop();
  const snapshot = await victim.volume.snapshot();
  if (round.plan.isThrottled) await victim.server.start().then(() => access.waitForHealth());
  // The snapshot must lack entries of the metadata log as well as records.
  const name = `after-snapshot-${random.below(1e9)}`;
  await access.admin.createTopic({ name, partitions: 1 });
  await round.hold([victim]);
  await round.waitForProgress();
  await cutPower(stopped, random);
  await victim.volume.restore(snapshot);
  // Only a reachable peer can show that the disk is old. The peers need not have a quorum yet.
  const peers = members.except([victim]);
  for (const { server } of peers) if (!server.running) await server.launch();
  for (const { id, host } of peers)
    await waitFor(`node ${id} accepts peers`, async () => {
      const connection = await Connection.open(`${host}:${ports.peer}`).catch(() => null);
      connection?.close();
      return connection !== null;
    });
  await Promise.all([victim.server.start(), ...peers.map(({ server }) => server.whenReady())]);
  await access.waitForHealth();
  for (const member of members.all) {
    const { topics } = await access.metadataAt(member);
    ok(
      topics.some((each) => each.name === name),
      `node ${member.id} has lost topic ${name}`,
    );
  }
  await access.admin.deleteTopic(name);
}

/** Starts a machine that the cluster must reject. Returns its log. */
async function expectRejection({ logFolder }: Round, { id, server }: Member): Promise<string> {
  await server.launch();
  await waitFor(`the rejected node ${id} exits`, () => !server.running || server.logTail(), 60_000);
  appendFileSync(join(logFolder, "rejected.log"), server.log());
  const code = await server.exited;
  ok(
    code === ExitCode.wrongDisk,
    `the rejected node ${id} exited with ${code}:\n${server.logTail()}`,
  );
  match(server.log(), /could not be registered/);
  return server.log();
}
