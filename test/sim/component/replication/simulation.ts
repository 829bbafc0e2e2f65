// Component simulation of replication: production replicators on the simulated network and disks,
// with a linearizable metadata log instead of the controller. With tiny limits and no broker, it
// reaches rare interleavings far sooner than the cluster simulator.
//
// Safety invariants are checked throughout. After the faults stop, every partition must accept
// writes and become fully replicated again. Each seed draws its own fault rates.

import { isLeaving, isOffline } from "../../../../src/contracts/host/commands.ts";
import { type CopysetStrategy } from "../../../../src/contracts/log/copyset.ts";
import {
  type Durability,
  type Gap,
  mergeGaps,
  type RecordedGap,
} from "../../../../src/contracts/log/epochs.ts";
import { type NodeId, offset, type Slot } from "../../../../src/base/ids.ts";
import type { Proposal } from "../../../../src/core/replication/effects.ts";
import type { PeerMessage } from "../../../../src/core/replication/messages.ts";
import { Clock } from "../../clock.ts";
import { Network } from "../../network.ts";
import { SimRandom } from "../../random.ts";
import { Violation } from "../../violation.ts";
import { Clients } from "./clients.ts";
import { ModelStore } from "./store.ts";
import { Host, type Environment } from "./node.ts";
import { Checker } from "./checker.ts";
import { Metadata } from "./metadata.ts";
import { drawRates, limits, type Rates } from "./rates.ts";
import {
  RandomFaults,
  ScriptedFaults,
  type PartitionFault,
  type Fault,
  type FaultSchedule,
} from "./faults.ts";

export const strategies: readonly CopysetStrategy[] = [
  "per_partition",
  "per_record_hybrid",
  "per_record_coordinator",
];

export interface Options {
  readonly seed: number;
  /** Null: the seed decides. */
  readonly strategy: CopysetStrategy | null;
  /** Overrides for drawn rates. `os` selects the durability mode: 1 is "os" and 0 is "fsync". */
  readonly knobs: Readonly<Record<string, number>>;
  /** Null: the seed decides. */
  readonly faults?: readonly Fault[] | null;
  /** Duration of the fault phase. Null: the seed decides. */
  readonly lengthMs?: number | null;
  /** The disk of each node. */
  readonly disk?: (node: NodeId, durability: Durability) => ModelStore;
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
  readonly sealsWithSpares: number;
  readonly softBumps: number;
  readonly losses: number;
  readonly reassignedEpochs: number;
  readonly lossyFailures: number;
  readonly crashes: number;
  readonly stale: number;
  readonly traceHash: number;
}

const tickMs = 10;
const roundMs = 100;
const healMsMax = 60_000;
/** Limit on messages per node and virtual second, to detect retry storms. */
const messagesPerNodeSecondMax = 20_000;

export class Simulation implements Environment {
  readonly limits = limits;
  readonly #random: SimRandom;
  readonly #clock = new Clock();
  readonly #rates: Rates;
  readonly #faults: FaultSchedule;
  readonly #lengthMs: number;
  readonly #strategy: CopysetStrategy;
  readonly #metadata: Metadata;
  readonly #checker: Checker;
  readonly #hosts: Host[] = [];
  readonly #slots: readonly Slot[];
  readonly #network: Network;
  readonly #stalled = new Set<NodeId>();
  readonly #slow = new Set<NodeId>();
  /** Data-losing failures that the write quorum tolerates. */
  readonly #lossyMax: number;
  readonly #clients: Clients;
  #messages = 0;
  #crashes = 0;
  #isHealing = false;
  /** Set when the clients stop producing. */
  #isQuiet = false;
  /** Null unless tracing, so that no text is formatted. */
  #trace: ((text: string) => void) | null = null;

  constructor(options: Options) {
    const { seed, strategy, knobs, disk = () => new ModelStore() } = options;
    const random = new SimRandom(seed);
    this.#random = random;
    this.#strategy = strategy ?? random.pick(strategies);
    this.#rates = { ...drawRates((of) => random.pick(of)), ...knobs };
    this.#network = new Network(this.#clock, random, () => this.#delay());
    this.#network.dropPerMille = this.#rates.drop;
    this.#network.duplicatePerMille = this.#rates.duplicate;
    const count = random.chance(20) ? 50 : 3 + random.below(8);
    const share = random.below(1000);
    const width = share < 100 ? 1 : share < 850 ? 3 : 2;
    const writeQuorum = width === 1 ? 1 : Math.min(width, random.pick([2, 2, 2, 2, 3, 1]));
    const drawn = random.pick(["fsync", "fsync", "os"] as const);
    const durability = knobs["os"] === 1 ? "os" : knobs["os"] === 0 ? "fsync" : drawn;
    this.#lossyMax = writeQuorum === 2 ? 1 : 0;
    const rules = { width, writeQuorum, durability, shift: random.below(3) };
    this.#metadata = new Metadata(rules, random, {
      onSealed: (slot, record, partition) => this.#checker.onSealed(slot, record, partition),
      onReassigned: (slot, record, partition) =>
        this.#checker.onReassigned(slot, record, partition),
    });
    this.#checker = new Checker(
      () => this.#metadata,
      () => this.#hosts,
    );
    for (let node = 0; node < count; node += 1) {
      this.#metadata.register(node as NodeId, false);
      this.#hosts.push(new Host(node as NodeId, this, disk(node as NodeId, durability)));
    }
    this.#slots = Array.from({ length: 1 + random.below(3) }, (_, slot) => slot as Slot);
    const lengthMs = 2000 + random.below(6000);
    this.#lengthMs = options.lengthMs ?? lengthMs;
    const scripted = options.faults ?? null;
    this.#faults =
      scripted === null
        ? new RandomFaults(seed, this.#rates, count, this.#slots.length)
        : new ScriptedFaults(scripted);
    this.#clients = new Clients({
      random,
      hosts: this.#hosts,
      slots: this.#slots,
      checker: this.#checker,
      metadata: this.#metadata,
      deliver: (from, to, message) =>
        void this.#clock.schedule(this.#delay(), () => this.#deliver(from, to, message)),
      note: (text) => this.#trace?.(text),
    });
    for (const slot of this.#slots) this.#metadata.create(slot, this.#strategy);
    for (const host of this.#hosts) this.#boot(host);
  }

  // Services for the nodes.

  schedule(host: Host, delay: number, run: () => void): void {
    const { bootCount } = host;
    this.#clock.schedule(delay, () => {
      if (host.bootCount === bootCount) run();
    });
  }

  send(from: Host, to: NodeId, message: PeerMessage): void {
    this.#checker.sent(from.node, to, message);
    this.#messages += 1;
    if (message.kind === "read-response") {
      const { slot, request, result } = message;
      const epochs = from.replicator?.member.epochsOf(slot);
      const requested = this.#clients.requestedOffset(request);
      if (requested === undefined || epochs === undefined)
        this.#checker.checkBatch(slot, from.node, result);
      else this.#checker.read(slot, from.node, requested, result, epochs);
      this.#clock.schedule(this.#delay(), () => this.#clients.onReadResponse(message));
      return;
    }
    if (from.node === to)
      return this.schedule(from, 0, () => this.#deliver(from.node, to, message));
    this.#network.sendDatagram(from.node, to, () => this.#deliver(from.node, to, message));
  }

  #delay(): number {
    const max = this.#isHealing ? 2 : this.#rates.delay;
    const heavy = !this.#isHealing && this.#random.chance(10) ? 20 : 1;
    return (0.1 + (this.#random.below(1000) / 1000) * max) * heavy;
  }

  #deliver(from: NodeId, to: NodeId, message: PeerMessage): void {
    const host = this.#host(to);
    if (this.#network.isBlocked(from, to)) return;
    if (host.isPaused) {
      this.#clock.schedule(5, () => this.#deliver(from, to, message));
      return;
    }
    if (host.replicator === null) return;
    this.#trace?.(`${from}>${to} ${message.kind} ${textOf(message)}`);
    host.receive(from, message);
    this.#checkLimits(host);
  }

  propose(from: Host, proposal: Proposal): void {
    if (!this.#isHealing && this.#random.chance(this.#rates.drop)) return;
    const delay = this.#metadataDelay(from.node);
    this.#clock.schedule(delay, () => {
      this.#trace?.(`propose ${from.node} ${JSON.stringify(proposal)}`);
      const before = this.#metadata.log.length;
      this.#metadata.apply(proposal);
      this.#broadcast(before);
    });
  }

  alterIsr(from: Host, slot: Slot, change: Gap | number): void {
    const { node } = from;
    const incarnation = this.#metadata.node(node)?.incarnation ?? 0;
    const name = this.#metadata.nameOf(slot);
    const gaps = typeof change === "number" ? [] : [{ ...name, ...mergeGaps(change) }];
    const closed = typeof change === "number" ? [{ ...name, version: change }] : [];
    this.schedule(from, this.#metadataDelay(node), () =>
      this.#metadata.run({ kind: "alter-isr", node, incarnation, gaps, closed }),
    );
  }

  gapOf(host: Host, slot: Slot, node: NodeId): RecordedGap | undefined {
    const { log, image } = this.#metadata;
    return host.applied < log.length ? undefined : image.gaps.find(slot, node);
  }

  pull(host: Host): void {
    this.schedule(host, this.#delay() + 1, () => this.#catchUp(host, this.#metadata.log.length));
  }

  diskDelay(host: Host): { readonly write: number; readonly sync: number } {
    const isStuck =
      !this.#isHealing && (this.#random.chance(this.#rates.slowSync) || this.#slow.has(host.node));
    const sync = isStuck ? this.#random.below(400) : 0.2 + this.#random.below(300) / 100;
    return { write: 0.1 + this.#random.below(100) / 100, sync };
  }

  readDelay(): number {
    return 0.1 + this.#random.below(200) / 100;
  }

  coin(): boolean {
    return this.#random.below(2) === 0;
  }

  listen(listener: (text: string) => void): void {
    this.#trace = (text) => listener(`${this.#clock.now.toFixed(2)} ${text}`);
  }

  // ---- metadata

  #metadataDelay(node: NodeId): number {
    if (this.#isHealing) return 1 + this.#random.below(3);
    const stall = this.#stalled.has(node) ? 500 : 0;
    return 1 + this.#random.below(this.#rates.metadataDelay * 4) / 2 + stall;
  }

  /** Delivers new metadata to every node, in order and with independent delays. */
  #broadcast(before: number): void {
    const { length } = this.#metadata.log;
    if (length === before) return;
    for (const host of this.#hosts) {
      if (!host.isUp) continue;
      this.schedule(host, this.#metadataDelay(host.node), () => this.#catchUp(host, length));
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

  /** Registers the node and starts it from the current metadata. */
  #boot(host: Host, isLossy = false): void {
    const streams = host.store.recover();
    const before = this.#metadata.log.length;
    const record =
      (host.bootCount === 0 ? this.#metadata.node(host.node) : undefined) ??
      this.#metadata.register(host.node, isLossy);
    this.#trace?.(`boot ${host.node} ${isLossy}`);
    const { log, partitions } = this.#metadata;
    host.start(record, streams, this.#metadata.nodes(), partitions, log.length);
    this.#broadcast(before);
  }

  // ---- faults

  #host(node: number): Host {
    const host = this.#hosts[node];
    if (host === undefined) throw new Error("node not found");
    return host;
  }

  #kill(host: Host, how: "crash" | "power" | "disk", random: SimRandom, downMsMin = 5): void {
    if (!host.isUp) return;
    this.#trace?.(`${how} ${host.node}`);
    this.#crashes += 1;
    host.stop();
    const isOs = this.#metadata.rules.durability === "os";
    let isLossy = false;
    const registeredAt = { index: Number.MAX_SAFE_INTEGER };
    const lose = (entry: Parameters<Checker["lost"]>[1]): void => {
      const limit = isOs ? host.store.written : host.store.durable;
      if (entry.logPosition <= limit)
        this.#checker.lost(host.node, entry, () => registeredAt.index);
    };
    if (how === "crash") host.store.crash();
    else if (how === "power") {
      isLossy = isOs;
      host.store.cutPower(random, this.#rates.survive, lose);
    } else {
      isLossy = true;
      host.store.lose(lose);
    }
    const downMs = this.#isHealing ? 5 : downMsMin + random.below(random.chance(300) ? 4000 : 400);
    this.schedule(host, downMs, () => {
      this.#boot(host, isLossy);
      registeredAt.index = this.#metadata.log.length;
    });
  }

  #inject({ name, on, seed }: Fault): void {
    const random = new SimRandom(seed);
    const isOs = this.#metadata.rules.durability === "os";
    const mayLose = this.#checker.lossyFailures < this.#lossyMax;
    this.#trace?.(`fault ${name} ${on}`);
    switch (name) {
      case "crash":
        return this.#kill(this.#host(on), "crash", random);
      case "power-cut":
        if (!this.#host(on).isUp || (isOs && !mayLose)) return;
        if (isOs) this.#checker.lossyFailures += 1;
        return this.#kill(this.#host(on), "power", random);
      case "disk-loss":
        if (!this.#host(on).isUp || !mayLose) return;
        this.#checker.lossyFailures += 1;
        return this.#kill(this.#host(on), "disk", random);
      case "power-cut-of-all":
        this.#checker.clusterPowerCuts += 1;
        for (const host of this.#hosts) this.#kill(host, "power", random);
        return;
      case "pause":
        return this.#pause(this.#host(on), 50 + random.below(1500));
      case "corruption":
        if (mayLose) this.#corrupt(this.#host(on), random);
        return;
      case "partition":
        return this.#partition(this.#host(on), random);
      case "metadata-stall":
        return this.#degrade(this.#stalled, this.#host(on), random.below(3000));
      case "slow-disk":
        return this.#degrade(this.#slow, this.#host(on), random.below(2000));
      case "clock-jump":
        this.#host(on).clockAhead += random.below(5000);
        return;
      case "wrong-fence":
        return this.#fence(this.#host(on));
      default:
        this.#operate(name, on as Slot, random);
    }
  }

  #pause(host: Host, ms: number): void {
    if (!host.isUp) return;
    host.isPaused = true;
    this.schedule(host, ms, () => {
      host.isPaused = false;
    });
  }

  #degrade(degraded: Set<NodeId>, { node }: Host, ms: number): void {
    degraded.add(node);
    this.#clock.schedule(ms, () => degraded.delete(node));
  }

  /** Corrupts one batch on one node. */
  #corrupt(host: Host, random: SimRandom): void {
    const slot = random.pick(this.#slots);
    const batches = [...host.store.batchesOf(slot).values()];
    const isLast = random.chance(500);
    const entry = isLast ? batches.at(-1) : batches[random.below(Math.max(1, batches.length))];
    if (entry === undefined || entry.logPosition > host.store.durable) return;
    if (!host.store.corrupt(entry)) return;
    // The worst case: a recovery needs the last batch while its other replicas are down.
    if (isLast)
      for (const other of this.#hosts)
        if (other !== host && other.store.find(slot, entry.epoch, entry.replica.base) !== undefined)
          this.#kill(other, "crash", random, 500 + random.below(3000));
    this.#checker.lossyFailures += 1;
    this.#checker.lost(host.node, entry, () => Number.MAX_SAFE_INTEGER);
    this.schedule(host, random.below(3000), () => host.replicator?.onCorruption(slot));
  }

  /** Partitions a group of nodes from the rest, in one or both directions. */
  #partition(host: Host, random: SimRandom): void {
    const side = this.#hosts.filter((one) => one === host || random.chance(300));
    const direction = random.pick(["both", "inbound", "outbound"] as const);
    const ids = (hosts: readonly Host[]): number[] => hosts.map(({ node }) => node);
    const heal = this.#network.partition(ids(side), ids(this.#hosts), direction);
    this.#clock.schedule(50 + random.below(2500), heal);
  }

  // ---- the controller and the operator

  /** Fences unreachable nodes, declares some of them lost, and unfences those that return. */
  #control(): void {
    const before = this.#metadata.log.length;
    for (const { node, isUp, isPaused } of this.#hosts) {
      const { incarnation = 0, state = "fenced" } = this.#metadata.image.nodeOf(node) ?? {};
      const isUnreachable = !isUp || isPaused;
      const isGone =
        state === "fenced" && isUnreachable && this.#random.chance(this.#rates.declareLost);
      const kind = isGone ? "declare-lost" : isUnreachable ? "fence" : "unfence";
      if (!isGone && (isOffline(state) === isUnreachable || !this.#random.chance(300))) continue;
      this.#trace?.(`${kind} ${node}`);
      this.#metadata.run({ kind, node, incarnation });
    }
    this.#broadcast(before);
  }

  /** A false positive of the failure detector. */
  #fence({ node }: Host): void {
    const before = this.#metadata.log.length;
    const { incarnation = 0, state = "fenced" } = this.#metadata.image.nodeOf(node) ?? {};
    if (!isOffline(state)) this.#metadata.run({ kind: "fence", node, incarnation });
    this.#broadcast(before);
  }

  #operate(name: PartitionFault, slot: Slot, random: SimRandom): void {
    const metadata = this.#metadata;
    const before = metadata.log.length;
    const { epoch } = metadata.current(slot);
    if (name === "resign") metadata.apply({ kind: "resign", slot, epoch });
    else if (name === "strategy") metadata.setStrategy(slot, random.pick(strategies));
    else if (name === "replace") this.#replace(slot, random);
    else if (name === "trim") this.#trim(slot, epoch, random);
    else metadata.transfer(slot, random.pick(metadata.members(slot)));
    this.#broadcast(before);
  }

  /** Changes the copysets, by reassignment or by draining a node. */
  #replace(slot: Slot, random: SimRandom): void {
    const { width } = this.#metadata.rules;
    const { strategy } = this.#metadata.partition(slot).placement.table;
    if (strategy === "per_partition") {
      const left = this.#hosts.map(({ node }) => node);
      const nodes = Array.from({ length: width }, () =>
        left.splice(random.below(left.length), 1),
      ).flat();
      return this.#metadata.place(slot, nodes);
    }
    const { node } = random.pick(this.#hosts);
    const isDrained = this.#metadata.image.nodeOf(node)?.state === "draining";
    this.#metadata.run({ kind: isDrained ? "undrain" : "drain", node, isMachine: false });
  }

  /** Trims up to the current leader's high watermark at most. */
  #trim(slot: Slot, epoch: number, random: SimRandom): void {
    for (const host of this.#hosts) {
      const leader = host.replicator?.leaderOf(slot);
      if (leader === undefined || leader.currentEpoch !== epoch) continue;
      const bases = this.#checker.ackedOf(slot).filter(({ end }) => end <= leader.committedTo);
      const acked = bases[random.below(Math.max(1, bases.length))];
      if (acked === undefined || random.chance(500)) return;
      const isAll = random.chance(300);
      // DeleteRecords can move the log start into a batch. Replicas keep that whole batch.
      const intoBatch = isAll || random.chance(500) ? 0 : random.below(acked.end - acked.base);
      const logStart = isAll ? leader.committedTo : acked.base;
      this.#checker.trimmed(slot, logStart);
      this.#metadata.trim(slot, offset(logStart + intoBatch), intoBatch);
      return;
    }
  }

  /** Invariant 18. */
  #checkLimits(host: Host): void {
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

  /** The faults injected so far, for replay. */
  get faults(): readonly Fault[] {
    return this.#faults.all;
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
      for (const fault of this.#faults.due(this.#clock.now)) this.#inject(fault);
    });
    this.#clock.runTo(this.#lengthMs);
    this.#heal();
    const { softBumps, seals, losses, rejected, reassignedEpochs } = this.#metadata;
    const seconds = this.#clock.now / 1000;
    const perNodeSecond = this.#messages / this.#hosts.length / seconds;
    if (perNodeSecond > messagesPerNodeSecondMax)
      throw new Violation(`I20: ${Math.round(perNodeSecond)} messages per node and second`);
    return {
      nodes: this.#hosts.length,
      strategy: this.#strategy,
      virtualMs: Math.round(this.#clock.now),
      steps: this.#clock.steps,
      messages: this.#messages,
      acked: this.#checker.ackedCount,
      reads: this.#checker.reads,
      seals,
      sealsWithSpares: this.#metadata.sealsWithSpares,
      softBumps,
      losses,
      reassignedEpochs,
      lossyFailures: this.#checker.lossyFailures,
      crashes: this.#crashes,
      stale: rejected,
      traceHash: this.#clock.traceHash,
    };
  }

  #every(ms: number, run: () => void): void {
    this.#clock.schedule(ms, () => {
      run();
      this.#every(ms, run);
    });
  }

  #tick(): void {
    for (const host of this.#hosts) if (!host.isPaused) host.tick(this.#clock.now);
  }

  /** Stops the faults and checks liveness: writes succeed and all replicas are repaired. */
  #heal(): void {
    this.#isHealing = true;
    this.#network.heal();
    this.#stalled.clear();
    this.#slow.clear();
    for (const host of this.#hosts) {
      host.isPaused = false;
      this.#catchUp(host, this.#metadata.log.length);
    }
    const stopped = this.#stopOneNode();
    const acked = this.#slots.map((slot) => this.#checker.ackedOf(slot).length);
    this.#until("a partition accepts no writes", () =>
      this.#slots.every((slot) => this.#checker.ackedOf(slot).length > (acked[slot] ?? 0) + 2),
    );
    if (stopped !== null) this.#boot(stopped);
    // Repair must finish even without further writes.
    this.#isQuiet = true;
    this.#awaitRepair();
    if (this.#checker.lossyFailures < this.#lossyMax && this.#random.chance(300)) {
      this.#checker.lossyFailures += 1;
      this.#kill(this.#random.pick(this.#hosts), "disk", this.#random);
      this.#awaitRepair();
    }
    this.#until("a batch never completes", this.#clients.watchPending());
  }

  #awaitRepair(): void {
    this.#until("a repair never finishes", () =>
      this.#hosts.every(({ replicator }) => replicator?.repair.backlog().partitions === 0),
    );
    const isLimbo = ({ isLimbo: limbo }: { readonly isLimbo: boolean }): boolean => limbo;
    this.#until("a node stays in limbo", () => !this.#metadata.nodes().some(isLimbo));
    this.#until("a reassignment never finishes", () =>
      this.#slots.every((slot) => this.#metadata.image.reassignmentOf(slot) === null),
    );
    const findUnderReplicated = (): string | null =>
      this.#slots.reduce<string | null>(
        (message, slot) => message ?? this.#checker.findUnderReplicated(slot),
        null,
      );
    this.#until(
      () => `a batch stays under-replicated: ${findUnderReplicated()}`,
      () => findUnderReplicated() === null,
    );
  }

  /**
   * One unreachable node must not block writes, unless other replicas have lost data. If a
   * commit needs every node, an operator lowers the write quorum.
   */
  #stopOneNode(): Host | null {
    const { writeQuorum, width, durability } = this.#metadata.rules;
    const isLossless = this.#checker.lossyFailures === 0 && this.#checker.clusterPowerCuts === 0;
    const host = this.#random.pick(this.#hosts);
    const spares = this.#metadata.nodes().filter(({ state }) => !isLeaving(state)).length - width;
    const needsLowerQuorum = writeQuorum === width && spares <= 0;
    const isTolerated = writeQuorum > (needsLowerQuorum ? 2 : 1);
    if (!isLossless || !isTolerated || durability === "os" || !host.isUp) return null;
    for (const slot of needsLowerQuorum ? this.#slots : [])
      this.#metadata.configure(slot, "min.insync.replicas", "2");
    this.#trace?.(`away ${host.node}`);
    host.stop();
    host.store.crash();
    return host;
  }

  #until(message: string | (() => string), isDone: () => boolean): void {
    const end = this.#clock.now + healMsMax;
    while (!isDone()) {
      if (this.#clock.now > end)
        throw new Violation(`I20: ${typeof message === "string" ? message : message()}`);
      this.#clock.runTo(this.#clock.now + 50);
    }
  }
}

function textOf(message: PeerMessage): string {
  const replacer = (_: string, value: unknown): unknown =>
    ArrayBuffer.isView(value) ? [...(value as Float64Array)].join() : value;
  return JSON.stringify(message, replacer);
}
