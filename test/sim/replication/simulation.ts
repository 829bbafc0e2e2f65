// Many nodes under one seed: the replication that ships, on disks that lose and a network that harms,
// with a metadata log that is linearizable and late. First everything fails, then nothing does: what
// was promised must hold all the time, and in the end everything must work again.
//
// The same seed gives the same run, step by step. Each seed draws its own rates of faults, many of
// them zero, so that seeds differ in kind.

import { isAway } from "../../../src/base/commands.ts";
import { type CopysetStrategy } from "../../../src/base/copyset.ts";
import type { Durability } from "../../../src/base/epochs.ts";
import { type NodeId, offset, type Slot } from "../../../src/base/ids.ts";
import type { Proposal } from "../../../src/core/replication/effects.ts";
import type { PeerMessage } from "../../../src/core/replication/messages.ts";
import { Agenda } from "./agenda.ts";
import { Clients } from "./clients.ts";
import { Copies } from "./copies.ts";
import { Host, type World } from "./host.ts";
import { Judge, Violation } from "./judge.ts";
import { Metadata } from "./metadata.ts";
import { drawRates, limits, type Rates } from "./rates.ts";
import {
  Dice,
  DrawnStrikes,
  NamedStrikes,
  type PartitionStrike,
  type Strike,
  type Strikes,
} from "./strikes.ts";

export const strategies: readonly CopysetStrategy[] = [
  "per_partition",
  "per_record_hybrid",
  "per_record_coordinator",
];

export interface Options {
  readonly seed: number;
  /** Null: the seed decides. */
  readonly strategy: CopysetStrategy | null;
  /** Rates that the seed does not decide; `os` = 1 makes copies count before they are synced. */
  readonly knobs: Readonly<Record<string, number>>;
  /** Null: the seed decides. */
  readonly strikes?: readonly Strike[] | null;
  /** How long everything fails; null: the seed decides. */
  readonly lengthMs?: number | null;
  /** The disk of each node. */
  readonly disk?: (node: NodeId, durability: Durability) => Copies;
}

export interface Outcome {
  readonly nodes: number;
  readonly strategy: CopysetStrategy;
  readonly virtualMs: number;
  readonly steps: number;
  readonly messages: number;
  readonly acked: number;
  readonly reads: number;
  readonly seals: number;
  readonly softBumps: number;
  readonly losses: number;
  readonly gathered: number;
  readonly lossyFailures: number;
  readonly crashes: number;
  readonly stale: number;
  readonly fingerprint: number;
}

const tickMs = 10;
const roundMs = 100;
const healMsMax = 60_000;
/** Messages that one virtual second may cost per node: a storm of resends is a bug. */
const messagesPerNodeSecondMax = 20_000;

export class Simulation implements World {
  readonly limits = limits;
  readonly #dice: Dice;
  readonly #agenda = new Agenda();
  readonly #rates: Rates;
  readonly #strikes: Strikes;
  readonly #lengthMs: number;
  readonly #strategy: CopysetStrategy;
  readonly #metadata: Metadata;
  readonly #judge: Judge;
  readonly #hosts: Host[] = [];
  readonly #slots: readonly Slot[];
  readonly #cuts = new Set<number>();
  readonly #stalled = new Set<NodeId>();
  readonly #slow = new Set<NodeId>();
  /** Nodes that may lose copies for good in this run. */
  readonly #lossyMax: number;
  readonly #clients: Clients;
  #messages = 0;
  #crashes = 0;
  #isHealing = false;
  /** Nothing more is written. */
  #isQuiet = false;
  /** Each delivered message and step in words; nothing is put in words while nobody listens. */
  #trace: ((text: string) => void) | null = null;

  constructor(options: Options) {
    const { seed, strategy, knobs, disk = () => new Copies() } = options;
    const dice = new Dice(seed);
    this.#dice = dice;
    this.#strategy = strategy ?? dice.pick(strategies);
    this.#rates = { ...drawRates((of) => dice.pick(of)), ...knobs };
    const count = dice.chance(20) ? 50 : 3 + dice.below(8);
    const width = dice.chance(100) ? 1 : 3;
    const writeQuorum = width === 1 ? 1 : dice.pick([2, 2, 2, 2, 3, 1]);
    const drawn = dice.pick(["fsync", "fsync", "os"] as const);
    const durability = knobs["os"] === 1 ? "os" : knobs["os"] === 0 ? "fsync" : drawn;
    this.#lossyMax = writeQuorum === 2 ? 1 : 0;
    const rules = { width, writeQuorum, durability, shift: dice.below(3) };
    this.#metadata = new Metadata(rules, dice, {
      ended: (slot, record, partition) => this.#judge.ended(slot, record, partition),
      gathered: (slot, record, partition) => this.#judge.gathered(slot, record, partition),
    });
    this.#judge = new Judge(
      () => this.#metadata,
      () => this.#hosts,
    );
    for (let node = 0; node < count; node += 1) {
      this.#metadata.register(node as NodeId, false);
      this.#hosts.push(new Host(node as NodeId, this, disk(node as NodeId, durability)));
    }
    this.#slots = Array.from({ length: 1 + dice.below(3) }, (_, slot) => slot as Slot);
    const lengthMs = 2000 + dice.below(6000);
    this.#lengthMs = options.lengthMs ?? lengthMs;
    const named = options.strikes ?? null;
    this.#strikes =
      named === null
        ? new DrawnStrikes(seed, this.#rates, count, this.#slots.length)
        : new NamedStrikes(named);
    this.#clients = new Clients({
      ...{ dice, hosts: this.#hosts, slots: this.#slots },
      ...{ judge: this.#judge, metadata: this.#metadata },
      deliver: (from, to, message) =>
        void this.#agenda.plan(this.#delay(), () => this.#deliver(from, to, message)),
      note: (text) => this.#trace?.(text),
    });
    for (const slot of this.#slots) this.#metadata.create(slot, this.#strategy);
    for (const host of this.#hosts) this.#boot(host);
  }

  // ---- the world of a host

  plan(host: Host, delay: number, run: () => void): void {
    const { life } = host;
    this.#agenda.plan(delay, () => {
      if (host.life === life) run();
    });
  }

  send(from: Host, to: NodeId, message: PeerMessage): void {
    this.#judge.sent(from.node, to, message);
    this.#messages += 1;
    if (message.kind === "read-answer") {
      const { slot, request, answer } = message;
      const epochs = from.replicator?.member.epochsOf(slot);
      const asked = this.#clients.askedOf(request);
      if (asked === undefined || epochs === undefined) this.#judge.shown(slot, from.node, answer);
      else this.#judge.read(slot, from.node, asked, answer, epochs);
      this.#agenda.plan(this.#delay(), () => this.#clients.answered(message));
      return;
    }
    if (from.node === to) return this.plan(from, 0, () => this.#deliver(from.node, to, message));
    if (!this.#isHealing && this.#dice.chance(this.#rates.drop)) return;
    const deliver = (): void => this.#deliver(from.node, to, message);
    this.#agenda.plan(this.#delay(), deliver);
    if (!this.#isHealing && this.#dice.chance(this.#rates.double))
      this.#agenda.plan(this.#delay() * 3, deliver);
  }

  #delay(): number {
    const max = this.#isHealing ? 2 : this.#rates.delay;
    const heavy = !this.#isHealing && this.#dice.chance(10) ? 20 : 1;
    return (0.1 + (this.#dice.below(1000) / 1000) * max) * heavy;
  }

  #deliver(from: NodeId, to: NodeId, message: PeerMessage): void {
    const host = this.#host(to);
    if (this.#cuts.has(from * 1000 + to)) return;
    if (host.isPaused) {
      this.#agenda.plan(5, () => this.#deliver(from, to, message));
      return;
    }
    if (host.replicator === null) return;
    this.#trace?.(`${from}>${to} ${message.kind} ${textOf(message)}`);
    host.receive(from, message);
    this.#bounds(host);
  }

  propose(from: Host, proposal: Proposal): void {
    if (!this.#isHealing && this.#dice.chance(this.#rates.drop)) return;
    const delay = this.#metadataDelay(from.node);
    this.#agenda.plan(delay, () => {
      this.#trace?.(`propose ${from.node} ${JSON.stringify(proposal)}`);
      const before = this.#metadata.log.length;
      this.#metadata.apply(proposal);
      this.#spread(before);
    });
  }

  pull(host: Host): void {
    this.plan(host, this.#delay() + 1, () => this.#catchUp(host, this.#metadata.log.length));
  }

  diskDelay(host: Host): { readonly write: number; readonly sync: number } {
    const isStuck =
      !this.#isHealing && (this.#dice.chance(this.#rates.slowSync) || this.#slow.has(host.node));
    const sync = isStuck ? this.#dice.below(400) : 0.2 + this.#dice.below(300) / 100;
    return { write: 0.1 + this.#dice.below(100) / 100, sync };
  }

  readDelay(): number {
    return 0.1 + this.#dice.below(200) / 100;
  }

  coin(): boolean {
    return this.#dice.below(2) === 0;
  }

  listen(listener: (text: string) => void): void {
    this.#trace = (text) => listener(`${this.#agenda.now.toFixed(2)} ${text}`);
  }

  // ---- metadata

  #metadataDelay(node: NodeId): number {
    if (this.#isHealing) return 1 + this.#dice.below(3);
    const stall = this.#stalled.has(node) ? 500 : 0;
    return 1 + this.#dice.below(this.#rates.metadataDelay * 4) / 2 + stall;
  }

  /** Everybody learns what is new, each with its own delay and in order. */
  #spread(before: number): void {
    const { length } = this.#metadata.log;
    if (length === before) return;
    for (const host of this.#hosts) {
      if (!host.isUp) continue;
      this.plan(host, this.#metadataDelay(host.node), () => this.#catchUp(host, length));
    }
  }

  #catchUp(host: Host, upTo: number): void {
    while (host.isUp && host.applied < upTo) {
      const change = this.#metadata.log[host.applied];
      if (change === undefined) return;
      this.#trace?.(`learn ${host.node} ${host.applied}`);
      host.learn(change);
    }
  }

  /** A process starts: its registration is applied, and from that state on it learns. */
  #boot(host: Host, isLossy = false): void {
    const streams = host.copies.recover();
    const before = this.#metadata.log.length;
    const record =
      (host.life === 0 ? this.#metadata.node(host.node) : undefined) ??
      this.#metadata.register(host.node, isLossy);
    this.#trace?.(`boot ${host.node} ${isLossy}`);
    const { log, partitions } = this.#metadata;
    host.start(record, streams, this.#metadata.nodes(), partitions, log.length);
    this.#spread(before);
  }

  // ---- faults

  #host(node: number): Host {
    const host = this.#hosts[node];
    if (host === undefined) throw new Error("the node exists");
    return host;
  }

  #kill(host: Host, how: "crash" | "power" | "disk", dice: Dice, least = 5): void {
    if (!host.isUp) return;
    this.#trace?.(`${how} ${host.node}`);
    this.#crashes += 1;
    host.stop();
    const isOs = this.#metadata.rules.durability === "os";
    let isLossy = false;
    const registeredAt = { index: Number.MAX_SAFE_INTEGER };
    const lose = (copy: Parameters<Judge["lost"]>[1]): void => {
      const limit = isOs ? host.copies.written : host.copies.durable;
      if (copy.ticket <= limit) this.#judge.lost(host.node, copy, () => registeredAt.index);
    };
    if (how === "crash") host.copies.crash();
    else if (how === "power") {
      isLossy = isOs;
      host.copies.cutPower(dice, this.#rates.survive, lose);
    } else {
      isLossy = true;
      host.copies.lose(lose);
    }
    const back = this.#isHealing ? 5 : least + dice.below(dice.chance(300) ? 4000 : 400);
    this.plan(host, back, () => {
      this.#boot(host, isLossy);
      registeredAt.index = this.#metadata.log.length;
    });
  }

  #strike({ name, on, seed }: Strike): void {
    const dice = new Dice(seed);
    const isOs = this.#metadata.rules.durability === "os";
    const mayLose = this.#judge.lossyFailures < this.#lossyMax;
    this.#trace?.(`strike ${name} ${on}`);
    switch (name) {
      case "crash":
        return this.#kill(this.#host(on), "crash", dice);
      case "power-cut":
        if (!this.#host(on).isUp || (isOs && !mayLose)) return;
        if (isOs) this.#judge.lossyFailures += 1;
        return this.#kill(this.#host(on), "power", dice);
      case "disk-loss":
        if (!this.#host(on).isUp || !mayLose) return;
        this.#judge.lossyFailures += 1;
        return this.#kill(this.#host(on), "disk", dice);
      case "power-cut-of-all":
        this.#judge.powerCutsOfAll += 1;
        for (const host of this.#hosts) this.#kill(host, "power", dice);
        return;
      case "pause":
        return this.#pause(this.#host(on), 50 + dice.below(1500));
      case "damage":
        if (mayLose) this.#damage(this.#host(on), dice);
        return;
      case "cut":
        return this.#cut(this.#host(on), dice);
      case "metadata-stall":
        return this.#hamper(this.#stalled, this.#host(on), dice.below(3000));
      case "slow-disk":
        return this.#hamper(this.#slow, this.#host(on), dice.below(2000));
      case "clock-jump":
        this.#host(on).clockAhead += dice.below(5000);
        return;
      case "wrong-fence":
        return this.#fence(this.#host(on));
      default:
        this.#operate(name, on as Slot, dice);
    }
  }

  #pause(host: Host, ms: number): void {
    if (!host.isUp) return;
    host.isPaused = true;
    this.plan(host, ms, () => {
      host.isPaused = false;
    });
  }

  #hamper(hampered: Set<NodeId>, { node }: Host, ms: number): void {
    hampered.add(node);
    this.#agenda.plan(ms, () => hampered.delete(node));
  }

  /** One copy of one node is unreadable from now on. */
  #damage(host: Host, dice: Dice): void {
    const slot = dice.pick(this.#slots);
    const copies = [...host.copies.copiesOf(slot).values()];
    const isLast = dice.chance(500);
    const copy = isLast ? copies.at(-1) : copies[dice.below(Math.max(1, copies.length))];
    if (copy === undefined || copy.ticket > host.copies.durable) return;
    if (!host.copies.damage(copy)) return;
    // It hurts most when all others that hold the last copy are away and a recovery asks for it.
    if (isLast)
      for (const other of this.#hosts)
        if (other !== host && other.copies.find(slot, copy.epoch, copy.copy.base) !== undefined)
          this.#kill(other, "crash", dice, 500 + dice.below(3000));
    this.#judge.lossyFailures += 1;
    this.#judge.lost(host.node, copy, () => Number.MAX_SAFE_INTEGER);
    this.plan(host, dice.below(3000), () => host.replicator?.damaged(slot));
  }

  /** A node, or a group of nodes, is cut off: from all, or in one direction only. */
  #cut(host: Host, dice: Dice): void {
    const side = this.#hosts.filter((one) => one === host || dice.chance(300));
    const ways = dice.below(3);
    const cuts: number[] = [];
    for (const { node: a } of side)
      for (const { node: b } of this.#hosts) {
        if (side.some(({ node }) => node === b)) continue;
        if (ways !== 1) cuts.push(a * 1000 + b);
        if (ways !== 2) cuts.push(b * 1000 + a);
      }
    for (const cut of cuts) this.#cuts.add(cut);
    this.#agenda.plan(50 + dice.below(2500), () => {
      for (const cut of cuts) this.#cuts.delete(cut);
    });
  }

  // ---- the controller and the operator

  /** Silent nodes are fenced, or given up, and those that are heard again return. */
  #control(): void {
    const before = this.#metadata.log.length;
    for (const { node, isUp, isPaused } of this.#hosts) {
      const { incarnation = 0, state = "fenced" } = this.#metadata.image.nodeOf(node) ?? {};
      const isSilent = !isUp || isPaused;
      const isGone = state === "fenced" && isSilent && this.#dice.chance(this.#rates.giveUp);
      const kind = isGone ? "give-up" : isSilent ? "fence" : "unfence";
      if (!isGone && (isAway(state) === isSilent || !this.#dice.chance(300))) continue;
      this.#trace?.(`${kind} ${node}`);
      this.#metadata.run({ kind, node, incarnation });
    }
    this.#spread(before);
  }

  /** It is heard, and yet the controller takes it for silent. */
  #fence({ node }: Host): void {
    const before = this.#metadata.log.length;
    const { incarnation = 0, state = "fenced" } = this.#metadata.image.nodeOf(node) ?? {};
    if (!isAway(state)) this.#metadata.run({ kind: "fence", node, incarnation });
    this.#spread(before);
  }

  #operate(name: PartitionStrike, slot: Slot, dice: Dice): void {
    const metadata = this.#metadata;
    const before = metadata.log.length;
    const { epoch } = metadata.current(slot);
    if (name === "resign") metadata.apply({ kind: "resign", slot, epoch });
    else if (name === "strategy") metadata.stripe(slot, dice.pick(strategies));
    else if (name === "replace") this.#replace(slot, dice);
    else if (name === "trim") this.#trim(slot, epoch, dice);
    else metadata.transfer(slot, dice.pick(metadata.members(slot)));
    this.#spread(before);
  }

  /** Other rows: of any nodes, or of those that are not drained. */
  #replace(slot: Slot, dice: Dice): void {
    const { width } = this.#metadata.rules;
    const { strategy } = this.#metadata.partition(slot).placement.table;
    if (strategy === "per_partition") {
      const left = this.#hosts.map(({ node }) => node);
      const nodes = Array.from({ length: width }, () =>
        left.splice(dice.below(left.length), 1),
      ).flat();
      return this.#metadata.place(slot, nodes);
    }
    const { node } = dice.pick(this.#hosts);
    const isDrained = this.#metadata.image.nodeOf(node)?.state === "draining";
    this.#metadata.run({ kind: isDrained ? "undrain" : "drain", node });
  }

  /** Only the leader of the current epoch says how far it may go. */
  #trim(slot: Slot, epoch: number, dice: Dice): void {
    for (const host of this.#hosts) {
      const leader = host.replicator?.leaderOf(slot);
      if (leader === undefined || leader.currentEpoch !== epoch) continue;
      const bases = this.#judge.ackedOf(slot).filter(({ end }) => end <= leader.committedTo);
      const acked = bases[dice.below(Math.max(1, bases.length))];
      if (acked === undefined || dice.chance(500)) return;
      const isAll = dice.chance(300);
      // Clients cut batches in two; copies stay whole.
      const intoBatch = isAll || dice.chance(500) ? 0 : dice.below(acked.end - acked.base);
      const logStart = isAll ? leader.committedTo : acked.base;
      this.#judge.trimmed(slot, logStart);
      this.#metadata.trim(slot, offset(logStart + intoBatch), intoBatch);
      return;
    }
  }

  /** Invariant 18. */
  #bounds(host: Host): void {
    for (const slot of this.#slots) {
      const leader = host.replicator?.leaderOf(slot);
      if (leader === undefined) continue;
      if (leader.bytesInFlight > limits.bytesInFlightMax)
        throw new Violation(`I18: ${leader.bytesInFlight} bytes in flight`);
      if (leader.bytesHeld > limits.laggingBytesMax + limits.bytesInFlightMax)
        throw new Violation(`I18: ${leader.bytesHeld} bytes held for members that lag`);
    }
  }

  // ---- the run

  /** What has gone wrong so far, for a run that repeats it. */
  get strikes(): readonly Strike[] {
    return this.#strikes.all;
  }

  get lengthMs(): number {
    return this.#lengthMs;
  }

  run(): Outcome {
    this.#every(tickMs, () => this.#tick());
    this.#every(this.#rates.produceMs, () => {
      if (!this.#isQuiet) this.#clients.produce();
    });
    this.#every(7, () => this.#clients.read());
    this.#every(50, () => this.#control());
    this.#every(roundMs, () => {
      if (this.#isHealing) return;
      for (const strike of this.#strikes.due(this.#agenda.now)) this.#strike(strike);
    });
    this.#agenda.runTo(this.#lengthMs);
    this.#heal();
    const { softBumps, seals, losses, rejected, gathered } = this.#metadata;
    const seconds = this.#agenda.now / 1000;
    const perNodeSecond = this.#messages / this.#hosts.length / seconds;
    if (perNodeSecond > messagesPerNodeSecondMax)
      throw new Violation(`I20: ${Math.round(perNodeSecond)} messages per node and second`);
    return {
      nodes: this.#hosts.length,
      strategy: this.#strategy,
      virtualMs: Math.round(this.#agenda.now),
      steps: this.#agenda.steps,
      messages: this.#messages,
      acked: this.#judge.ackedCount,
      reads: this.#judge.reads,
      seals,
      softBumps,
      losses,
      gathered,
      lossyFailures: this.#judge.lossyFailures,
      crashes: this.#crashes,
      stale: rejected,
      fingerprint: this.#agenda.fingerprint,
    };
  }

  #every(ms: number, run: () => void): void {
    this.#agenda.plan(ms, () => {
      run();
      this.#every(ms, run);
    });
  }

  #tick(): void {
    for (const host of this.#hosts) if (!host.isPaused) host.tick(this.#agenda.now);
  }

  /** No more faults: every partition takes writes again, and every copy grows back. */
  #heal(): void {
    this.#isHealing = true;
    this.#cuts.clear();
    this.#stalled.clear();
    this.#slow.clear();
    for (const host of this.#hosts) {
      host.isPaused = false;
      this.#catchUp(host, this.#metadata.log.length);
    }
    const away = this.#sendAway();
    const acked = this.#slots.map((slot) => this.#judge.ackedOf(slot).length);
    this.#until("a partition takes no writes", () =>
      this.#slots.every((slot) => this.#judge.ackedOf(slot).length > (acked[slot] ?? 0) + 2),
    );
    if (away !== null) this.#boot(away);
    // Whether or not anybody goes on writing.
    this.#isQuiet = true;
    this.#growBack();
    if (this.#judge.lossyFailures < this.#lossyMax && this.#dice.chance(300)) {
      this.#judge.lossyFailures += 1;
      this.#kill(this.#dice.pick(this.#hosts), "disk", this.#dice);
      this.#growBack();
    }
    this.#until("a batch is never answered", this.#clients.settled());
  }

  #growBack(): void {
    this.#until("a copy is never pulled", () =>
      this.#hosts.every(({ replicator }) => replicator?.repairCount === 0),
    );
    const isLimbo = ({ isLimbo: limbo }: { readonly isLimbo: boolean }): boolean => limbo;
    this.#until("a node stays in limbo", () => !this.#metadata.nodes().some(isLimbo));
    this.#until("a partition is never gathered", () =>
      this.#slots.every((slot) => this.#metadata.image.gatheringOf(slot) === null),
    );
    const lacking = (): string | null =>
      this.#slots.reduce<string | null>((words, slot) => words ?? this.#judge.lacking(slot), null);
    this.#until(
      () => `a copy never grows back: ${lacking()}`,
      () => lacking() === null,
    );
  }

  /** One silent node must hold up nobody, unless others have lost what it may have. */
  #sendAway(): Host | null {
    const { writeQuorum, width, durability } = this.#metadata.rules;
    const isWhole = this.#judge.lossyFailures === 0 && this.#judge.powerCutsOfAll === 0;
    const host = this.#dice.pick(this.#hosts);
    if (!isWhole || writeQuorum !== 2 || width !== 3 || durability === "os" || !host.isUp)
      return null;
    this.#trace?.(`away ${host.node}`);
    host.stop();
    host.copies.crash();
    return host;
  }

  #until(words: string | (() => string), isDone: () => boolean): void {
    const end = this.#agenda.now + healMsMax;
    while (!isDone()) {
      if (this.#agenda.now > end)
        throw new Violation(`I20: ${typeof words === "string" ? words : words()}`);
      this.#agenda.runTo(this.#agenda.now + 50);
    }
  }
}

function textOf(message: PeerMessage): string {
  const shown = (_: string, value: unknown): unknown =>
    ArrayBuffer.isView(value) ? [...(value as Float64Array)].join() : value;
  return JSON.stringify(message, shown);
}
