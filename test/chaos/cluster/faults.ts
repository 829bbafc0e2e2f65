// The faults injected into a cluster, one at a time. Each lasts briefly and then heals without an
// operator: the process restarts or the network recovers.

import { treeOf } from "../../harness/process/proc.ts";
import type { Random } from "../payload.ts";
import type { LossMode } from "../volume.ts";
import type { Member, Members } from "./members.ts";
import { type LinkFault, disrupt, heal } from "./network.ts";

export const faultNames = [
  "kill",
  "pause",
  "network",
  "power",
  "blackout",
  "corrupt",
  "roll",
] as const;
export type FaultName = (typeof faultNames)[number];

/** Shown by `--help`. */
export const faultDescriptions: Readonly<Record<FaultName, string>> = {
  kill: "kill -9 of one node",
  pause: "SIGSTOP and SIGCONT of one node",
  network: "two-way and one-way partitions, connection resets, packet loss",
  power: "power failure of one node's volume",
  blackout: "power failure of all nodes at once",
  corrupt: "bit flips in the log of one node per round",
  roll: "rolling restart",
};

/** Bit flips per `corrupt` fault. */
const flips = 10;
const drops: readonly LossMode[] = ["everything", "data-only"];
const linkFaults: readonly LinkFault[] = ["drop", "drop", "reset", "lose"];

export class Faults {
  readonly #members: Members;
  readonly #random: Random;
  readonly #durationMsMax: number;
  /**
   * The only node that gets bit flips in this round. Corrupting two could destroy a write quorum.
   */
  #corruptionTarget: Member;
  /** Injections by fault. For `corrupt`, the number of flipped bits. */
  readonly counts = new Map<FaultName, number>();

  constructor(members: Members, random: Random, durationMsMax = 2_500) {
    this.#durationMsMax = durationMsMax;
    this.#members = members;
    this.#random = random;
    this.#corruptionTarget = this.#randomMember();
  }

  /** Picks a new node to corrupt. Call after the previous round's topic is verified and deleted. */
  startRound(): void {
    this.#corruptionTarget = this.#randomMember();
  }

  #randomMember(): Member {
    const member = this.#members.all[this.#random.below(this.#members.all.length)];
    if (member === undefined) throw new Error("the cluster is empty");
    return member;
  }

  #drop(): LossMode {
    return drops[this.#random.below(drops.length)] ?? "everything";
  }

  async #hold(): Promise<void> {
    await Bun.sleep(this.#random.below(this.#durationMsMax));
  }

  /** Injects a fault and heals it. */
  async inject(name: FaultName): Promise<void> {
    const count = await this.#injectors[name]();
    this.counts.set(name, (this.counts.get(name) ?? 0) + count);
  }

  readonly #injectors: Readonly<Record<FaultName, () => Promise<number>>> = {
    kill: async () => {
      const member = this.#randomMember();
      await member.kill();
      await this.#hold();
      await member.server.start();
      return 1;
    },
    pause: async () => {
      // With server.nodes, the nodes are children.
      const tree = treeOf(this.#randomMember().server.pid);
      for (const pid of tree) process.kill(pid, "SIGSTOP");
      await this.#hold();
      for (const pid of tree) process.kill(pid, "SIGCONT");
      return 1;
    },
    network: async () => {
      this.#partition();
      await this.#hold();
      heal();
      return 1;
    },
    power: async () => {
      const member = this.#randomMember();
      await member.cutPower(this.#drop());
      await this.#hold();
      await member.server.start();
      return 1;
    },
    blackout: async () => {
      const { all } = this.#members;
      await Promise.all(all.map((member) => member.kill()));
      for (const member of all) await member.cutPower(this.#drop());
      await this.#members.startAll();
      return 1;
    },
    corrupt: async () => {
      const member = this.#corruptionTarget;
      await member.kill();
      const count = member.flipBits(this.#random, flips);
      await member.server.start();
      return count;
    },
    roll: async () => {
      for (const { server } of this.#members.all) {
        await server.stop();
        await server.start();
      }
      return 1;
    },
  };

  /** Splits the nodes into two random groups and disrupts traffic in one or both directions. */
  #partition(): void {
    const { all } = this.#members;
    const fault = linkFaults[this.#random.below(linkFaults.length)] ?? "drop";
    const isOneWay = this.#random.chance(30);
    const size = 1 + this.#random.below(all.length - 1);
    const from = this.#random.below(all.length);
    const group = new Set(Array.from({ length: size }, (_, i) => all[(from + i) % all.length]));
    for (const one of all)
      for (const other of all) {
        if (!group.has(one) || group.has(other)) continue;
        disrupt(one, other, fault);
        if (!isOneWay) disrupt(other, one, fault);
      }
  }
}
