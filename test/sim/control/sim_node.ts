// One node in the simulation: a process with the shipping control node, what src/server/workers/control.ts
// does around it, the image of its data thread, and a disk.

import type { Command, Outcome } from "../../../src/base/commands.ts";
import { memberId, nodeId, type Ticket, ticket } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import type { Settings } from "../../../src/base/settings.ts";
import { ClusterImage } from "../../../src/core/metadata/metadata.ts";
import {
  type ControlEffects,
  type ControlInput,
  ControlNode,
  type KnownNode,
  type Seat,
} from "../../../src/core/node/node.ts";
import type { Agenda } from "../replication/agenda.ts";
import { Violation } from "../truth.ts";
import type { Judge } from "./judge.ts";
import type { Network, Station } from "./network.ts";

const registerRequest = 0;
const ringBytes = 16 * 1024 * 1024;
const tickMs = 10;

interface Written {
  readonly offset: number;
  readonly batch: Uint8Array;
  readonly ticket: number;
}

/** What a disk holds; a wiped one is another one. */
interface SimDisk {
  readonly id: string;
  readonly clusterId: string;
  starts: number;
  journal: Written[];
  tail: number;
  durable: number;
  /** Offset of a record whose bytes are bad; -1 = none. */
  damaged: number;
  snapshot: { readonly index: number; readonly bytes: Uint8Array } | null;
}

export interface Surroundings {
  readonly agenda: Agenda;
  readonly random: Random;
  readonly network: Network;
  readonly judge: Judge;
  readonly founders: readonly number[];
  readonly limits: Seat["limits"];
  settings(node: number, clusterId: string): Settings;
  note(what: string): void;
}

export class SimNode implements Station, ControlEffects {
  readonly id: number;
  readonly #world: Surroundings;
  #disk: SimDisk;
  #settings: Settings;
  control: ControlNode | null = null;
  image: ClusterImage;
  life = 0;
  ready = false;
  /** Inputs wait while the process is stopped. */
  pausedUntil = 0;
  dataHungUntil = 0;
  readonly #held: ControlInput[] = [];
  #registration: "none" | "asked" | "done" = "none";
  /** Who answered once since the start. */
  readonly #met = new Set<number>();
  readonly #asked = new Map<number, Command>();
  #request = 0;
  #syncing = false;
  /** A snapshot is being written. */
  #writes = false;

  constructor(id: number, world: Surroundings) {
    this.id = id;
    this.#world = world;
    this.#disk = this.#fresh();
    this.#settings = world.settings(id, this.#disk.clusterId);
    this.image = new ClusterImage(this.#settings);
  }

  #fresh(): SimDisk {
    const { random } = this.#world;
    const [disk, clusterId] = [random.id(), random.id()];
    return {
      id: disk,
      clusterId,
      starts: 0,
      journal: [],
      tail: 0,
      durable: 0,
      damaged: -1,
      snapshot: null,
    };
  }

  get runs(): boolean {
    return this.control !== null;
  }

  start(): void {
    const { agenda, network, limits } = this.#world;
    const disk = this.#disk;
    this.life += 1;
    disk.starts += 1;
    this.#settings = this.#world.settings(this.id, disk.clusterId);
    this.image = new ClusterImage(this.#settings);
    this.ready = false;
    this.#registration = "none";
    this.#met.clear();
    this.#met.add(this.id);
    this.#asked.clear();
    this.#syncing = false;
    this.#writes = false;
    this.pausedUntil = 0;
    this.#held.length = 0;
    this.control = new ControlNode(this.#settings, {
      member: memberId(disk.id),
      hasPeers: true,
      address: () => ({ host: `node-${this.id}`, port: this.id }),
      dataAgeMs: () => (agenda.now < this.dataHungUntil ? 5000 : 0),
      electionTimeoutMs: 500,
      heartbeatMs: 50,
      rebuildDelayMs: 600_000,
      limits,
    });
    if (disk.snapshot !== null) this.step({ kind: "snapshot-read", bytes: disk.snapshot.bytes });
    for (const { offset, batch } of disk.journal) {
      if (disk.damaged === offset) this.step({ kind: "replay-damaged", offset });
      else this.step({ kind: "replay", batches: batch });
    }
    this.#progress();
    this.step({ kind: "start" });
    for (const each of this.#world.founders) if (each !== this.id) network.dial(this, each);
    this.#ticks(this.life);
  }

  /** With the power, what was not synced may go as well, from the end. */
  stop(power: boolean): void {
    if (this.control === null) return;
    this.control = null;
    this.life += 1;
    const disk = this.#disk;
    if (power) {
      const kept = disk.durable + this.#world.random.below(disk.tail - disk.durable + 1);
      disk.journal = disk.journal.filter((each) => each.ticket <= kept);
      disk.tail = disk.journal.at(-1)?.ticket ?? disk.durable;
    }
    disk.durable = disk.tail;
    this.#world.network.ended(this.id);
  }

  /** Bytes of the journal go bad, but not those of its newest record. */
  rot(): boolean {
    const { journal } = this.#disk;
    const at = journal[this.#world.random.below(Math.max(1, journal.length - 1))];
    if (this.runs || at === undefined || journal.length < 2) return false;
    this.#disk.damaged = at.offset;
    return true;
  }

  get isDamaged(): boolean {
    return this.#disk.journal.some(({ offset }) => offset === this.#disk.damaged);
  }

  wipe(): void {
    this.#disk = this.#fresh();
  }

  /** The process takes it when it runs on, unless it is another one by then. */
  step(input: ControlInput): void {
    if (this.#world.agenda.now < this.pausedUntil || this.#held.length > 0) {
      this.#held.push(input);
      return;
    }
    this.#run(input);
  }

  #run(input: ControlInput): void {
    this.control?.step(input, this);
    if (input.kind !== "snapshot-read" && input.kind !== "replay") this.#belong();
  }

  #belong(): void {
    const { control } = this;
    const clusterId = control?.clusterId ?? null;
    if (control === null || clusterId === null || clusterId === "") return;
    if (this.#registration !== "none") return;
    this.#registration = "asked";
    const { host: peerHost, port: peerPort } = control.address;
    const command: Command = {
      kind: "register",
      ...{ node: nodeId(this.id), host: peerHost, port: 9092, peerHost, peerPort, dataPort: 1 },
      ...{
        rack: null,
        isLossy: false,
        lostCache: false,
        diskId: this.#disk.id,
        life: this.#settings.life,
      },
      ...{ starts: this.#disk.starts, ticket: 0, clusterId },
    };
    control.step({ kind: "propose", request: registerRequest, command }, this);
  }

  #ticks(life: number): void {
    const { agenda, founders } = this.#world;
    if (this.life !== life) return;
    const { now } = agenda;
    if (now >= this.pausedUntil) {
      // The store tells of what is written as well, before it is durable.
      if (this.#world.random.below(4) === 0) this.#progress();
      for (const input of this.#held.splice(0)) this.#run(input);
      if (this.control?.clusterId === null && founders.every((each) => this.#met.has(each)))
        this.step({ kind: "listed", nodes: founders.map(nodeId) });
      this.step({ kind: "tick", now, wall: 1_700_000_000_000 + now });
    }
    agenda.plan(tickMs, () => this.#ticks(life));
  }

  propose(command: Command): void {
    if (!this.ready) return;
    this.#request += 1;
    this.#asked.set(this.#request, command);
    this.step({ kind: "propose", request: this.#request, command });
  }

  // What the network tells.

  up(node: number): void {
    this.#met.add(node);
    const other = this.#world.network.diskOf(node);
    this.step({ kind: "peer-up", node: nodeId(node), member: memberId(other) });
  }

  down(node: number, isRefused: boolean): void {
    this.step({ kind: "peer-down", node: nodeId(node), isRefused });
  }

  frame(from: number, bytes: Uint8Array): void {
    this.step({ kind: "frame", from: nodeId(from), bytes });
  }

  get diskId(): string {
    return this.#disk.id;
  }

  // Effects.

  append(offset: number, batch: Uint8Array): Ticket {
    const disk = this.#disk;
    disk.tail += batch.byteLength + 72;
    disk.journal.push({ offset, batch: new Uint8Array(batch), ticket: disk.tail });
    this.#sync();
    return ticket(disk.tail);
  }

  /** One sync at a time covers everything that was written when it began. */
  #sync(): void {
    if (this.#syncing) return;
    this.#syncing = true;
    const { agenda, random } = this.#world;
    const [{ life }, disk] = [this, this.#disk];
    const slow = random.below(50) === 0 ? 300 : 0;
    agenda.plan(random.below(4) + slow, () => {
      if (this.life !== life) return;
      this.#syncing = false;
      const upTo = disk.tail;
      disk.durable = upTo;
      this.#progress();
      if (disk.tail > upTo) this.#sync();
    });
  }

  #progress(): void {
    const { tail, durable } = this.#disk;
    const credit = ringBytes - (tail - durable);
    this.step({ kind: "appended", written: ticket(tail), durable: ticket(durable), credit });
  }

  committed(batches: Uint8Array): void {
    this.#world.judge.told(this.id, this.image, batches);
  }

  outcome(request: number, outcome: Outcome): void {
    if (request === registerRequest) return this.#registered(outcome);
    const command = this.#asked.get(request);
    if (command === undefined) throw new Violation(`request ${request} is answered twice`);
    this.#asked.delete(request);
    const { judge } = this.#world;
    if (outcome.kind === "allocate-producer-ids") judge.allocated(outcome.first, outcome.count);
    if (outcome.kind !== "create-topics") return;
    for (const { name, code } of outcome.topics) {
      if (code === 0) judge.created(this.id, this.image, name);
      else if (code === 36) judge.exists(name);
    }
  }

  #registered(outcome: Outcome): void {
    if (outcome.kind === "refused") {
      this.#registration = "none";
      return;
    }
    if (outcome.kind !== "register") throw new Violation("a registration is answered as one");
    if (outcome.verdict.code === 0) {
      this.#registration = "done";
      this.ready = true;
      return;
    }
    // Another disk with this id is connected still: the process ends, and is started again.
    this.#world.note(`node ${this.id} ends: ${outcome.verdict.message}`);
    const { life } = this;
    this.#world.agenda.plan(0, () => {
      if (this.life === life) this.stop(false);
    });
  }

  snapshot(index: number, bytes: Uint8Array): void {
    const { agenda, random } = this.#world;
    const [{ life }, disk] = [this, this.#disk];
    // The store takes one at a time.
    const isBusy = this.#writes;
    this.#writes = true;
    agenda.plan(isBusy ? 0 : 1 + random.below(30), () => {
      if (this.life !== life) return;
      if (isBusy) return this.step({ kind: "snapshot-failed", index });
      this.#writes = false;
      if (random.below(10) === 0) return this.step({ kind: "snapshot-failed", index });
      disk.snapshot = { index, bytes: new Uint8Array(bytes) };
      this.step({ kind: "snapshot-done", index });
    });
  }

  readSnapshot(): Uint8Array | null {
    return this.#disk.snapshot?.bytes ?? null;
  }

  trim(offset: number): void {
    const disk = this.#disk;
    disk.journal = disk.journal.filter((each) => each.offset >= offset);
  }

  send(to: number, message: Uint8Array): void {
    this.#world.network.send(this.id, to, message);
  }

  know(nodes: readonly KnownNode[]): void {
    for (const { node } of nodes) this.#world.network.dial(this, node);
  }

  log(level: string, event: string, fields: Readonly<Record<string, string | number>>): void {
    this.#world.note(`${this.id} ${event} ${JSON.stringify(fields)}`);
    if (level === "error" && event !== "snapshot-failed")
      throw new Violation(`node ${this.id} says ${event}`);
  }

  fatal(event: string, fields: Readonly<Record<string, string | number>>): void {
    throw new Violation(`node ${this.id} gives up: ${event} ${JSON.stringify(fields)}`);
  }
}
