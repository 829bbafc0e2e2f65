// Several control threads with faults: processes that end, with and without the power, that stop and
// go on, disks that are lost, connections that are cut, reset or slow; and clients that never rest.
// Then the faults end, and everything has to come to rest.

import { noTopicId, nodeId, offset, partitionIndex } from "../../../src/base/ids.ts";
import { Random } from "../../../src/base/random.ts";
import type { Settings } from "../../../src/base/settings.ts";
import { controlLimits } from "../../../src/core/node/node.ts";
import { Agenda } from "../replication/agenda.ts";
import { Violation } from "../truth.ts";
import { Judge } from "./judge.ts";
import { Network } from "./network.ts";
import { SimNode, type Surroundings } from "./sim_node.ts";

const faultyMs = 20_000;
const restMsMax = 5_000;
const actEveryMs = 40;

export interface ControlRun {
  readonly topics: number;
  readonly index: number;
  readonly faults: number;
  readonly steps: number;
  readonly fingerprint: number;
}

export class ControlWorld implements Surroundings {
  readonly agenda = new Agenda();
  readonly random: Random;
  readonly network: Network;
  readonly judge: Judge;
  readonly founders: readonly number[];
  readonly nodes = new Map<number, SimNode>();
  // Small ones, so that snapshots are taken and sent all the time.
  readonly limits = {
    snapshotAfterBytes: 20_000,
    journalStretchBytes: 2000,
    raft: { ...controlLimits.raft, keptBytes: 5000, chunkBytes: 3000, appendBytes: 100_000 },
  };
  trace: ((line: string) => void) | null = null;
  #faults = 0;
  #names = 0;
  #hash = 0;

  constructor(seed: number) {
    this.random = new Random([seed, 1, 2, 3], 7);
    this.network = new Network(this.agenda, this.random, this.nodes);
    this.judge = new Judge(this.settings(1, noTopicId));
    const count = [1, 3, 3, 3, 5][this.random.below(5)] ?? 3;
    this.founders = Array.from({ length: count }, (_, i) => i + 1);
    for (const id of this.founders) this.#add(id);
  }

  settings(node: number, clusterId: string): Settings {
    const { random } = this;
    const seed = [random.uint32(), random.uint32(), random.uint32(), random.uint32()] as const;
    return {
      ...{ nodeId: nodeId(node), clusterId, version: "0.0.0-test", isClustered: true },
      ...{
        segmentBytes: 64 * 1024 * 1024,
        durability: "fsync",
        kafka: new Map(),
        seed,
        life: seed[0],
      },
      ...{ replicationFactor: 1, writeQuorum: 1, copysetStrategy: "per_partition" },
    };
  }

  note(what: string): void {
    for (let i = 0; i < what.length; i += 1)
      this.#hash = Math.imul(this.#hash ^ what.charCodeAt(i), 0x01000193) >>> 0;
    this.trace?.(`${this.agenda.now} ${what}`);
  }

  #add(id: number): void {
    const node = new SimNode(id, this);
    this.nodes.set(id, node);
    this.agenda.plan(this.random.below(300), () => {
      if (!node.runs) node.start();
    });
  }

  run(): ControlRun {
    while (this.agenda.now < faultyMs) {
      this.agenda.runTo(this.agenda.now + this.random.below(actEveryMs));
      this.#propose();
      if (this.random.below(12) === 0) this.#fault();
    }
    this.network.heal();
    this.note("the faults end");
    for (const node of this.nodes.values()) {
      node.pausedUntil = Math.min(node.pausedUntil, this.agenda.now);
      node.dataHungUntil = 0;
    }
    this.#comeToRest();
    this.#loseDisk();
    this.#comeToRest();
    this.judge.rest(
      [...this.nodes.values()].flatMap(({ image, control }) => [image, control?.image ?? image]),
    );
    return {
      topics: this.judge.createdCount,
      index: this.judge.image.index,
      faults: this.#faults,
      steps: this.agenda.steps,
      fingerprint: this.#hash,
    };
  }

  /** One copy at a time, where there are others. */
  #rot(node: SimNode): void {
    if (this.founders.length < 3 || this.random.below(3) > 0) return;
    if ([...this.nodes.values()].some((each) => each.isDamaged)) return;
    if (node.rot()) this.note(`${node.id} has a damaged journal`);
  }

  #comeToRest(): void {
    const end = this.agenda.now + restMsMax;
    while (!this.#rests()) {
      if (this.agenda.now >= end) throw new Violation(`no rest: ${this.#unrest()}`);
      for (const node of this.nodes.values()) if (!node.runs) node.start();
      this.agenda.runTo(this.agenda.now + 100);
    }
  }

  /** One node comes back on another disk, where the others can go on without it. */
  #loseDisk(): void {
    // Who names nobody but himself founds a cluster on every new disk.
    if (this.founders.length === 1 || this.nodes.size < 3) return;
    const node = this.#any();
    this.note(`${node.id} loses its disk`);
    node.stop(false);
    node.wipe();
    node.start();
  }

  #any(): SimNode {
    const node = [...this.nodes.values()][this.random.below(this.nodes.size)];
    if (node === undefined) throw new Error("there are nodes");
    return node;
  }

  #propose(node = this.#any()): void {
    switch (this.random.below(4)) {
      case 0:
        return node.propose({ kind: "allocate-producer-ids", count: 10 });
      case 1: {
        // Of a topic that nobody has: it only makes the log grow.
        const trims = Array.from({ length: 100 }, (_, i) => ({
          topic: noTopicId,
          partition: partitionIndex(i),
          offset: offset(1),
          intoBatch: 0,
        }));
        return node.propose({ kind: "trim", trims });
      }
      default: {
        if (this.#names >= 60) return;
        // Sometimes a name that is taken.
        if (this.random.below(5) > 0) this.#names += 1;
        const topic = {
          ...{ name: `t${this.#names}`, partitions: 1, replicationFactor: 1 },
          ...{ assignments: [], configs: [], internal: false },
        };
        return node.propose({ kind: "create-topics", topics: [topic], validateOnly: false });
      }
    }
  }

  #fault(): void {
    this.#faults += 1;
    const { random, agenda } = this;
    const node = this.#any();
    const other = this.#any();
    const soon = (): void =>
      agenda.plan(100 + random.below(3000), () => {
        if (!node.runs) node.start();
      });
    switch (random.below(10)) {
      case 0:
      case 1:
        this.note(`${node.id} is killed`);
        node.stop(false);
        this.#rot(node);
        return soon();
      case 2:
        this.note(`${node.id} loses its power`);
        node.stop(true);
        return soon();
      case 3:
        this.note(`${node.id} stands still`);
        node.pausedUntil = agenda.now + random.below(2000);
        return;
      case 4:
      case 5:
        this.note(`${node.id} does not reach ${other.id}`);
        if (node !== other) this.network.cut(node.id, other.id, random.below(2000));
        if (random.below(2) === 0) this.network.cut(other.id, node.id, random.below(2000));
        return;
      case 6:
        return this.network.reset(node.id, other.id);
      case 7:
        node.dataHungUntil = agenda.now + random.below(4000);
        return;
      case 8:
        this.note(`${node.id} reaches nobody`);
        for (const each of this.nodes.keys())
          if (each !== node.id) this.network.cut(node.id, each, 1500);
        // What it is asked meanwhile it cannot commit.
        for (let i = 0; i < 3; i += 1) this.#propose(node);
        return;
      default:
        if (this.nodes.size >= 7) return;
        this.note("a node comes");
        return this.#add(this.nodes.size + 1);
    }
  }

  #rests(): boolean {
    return this.#unrest() === null;
  }

  /** Why it is not at rest yet. */
  #unrest(): string | null {
    const { image } = this.judge;
    const wanted = this.nodes.size >= 5 ? 5 : this.nodes.size >= 3 ? 3 : 1;
    for (const node of this.nodes.values()) {
      const { control, id } = node;
      if (control === null || !node.ready) return `node ${id} is not ready`;
      if (control.leader === null) return `node ${id} knows no leader`;
      if (node.image.index !== image.index) return `node ${id} is behind`;
      if (!control.idle) return `something waits at node ${id}`;
      if (image.nodeOf(nodeId(id))?.state !== "active") return `node ${id} is fenced`;
      const disks = new Set([...image.nodes()].map((each) => each.memberId));
      const voters = control.members.voters.filter((voter) => disks.has(voter));
      if (voters.length !== wanted) return `${voters.length} vote`;
      if (control.members.voters.length > wanted) return "a disk that is lost votes";
    }
    return null;
  }
}
