// Bounded state exploration of seal and recovery, using the production replicator: five nodes,
// copysets of three, W = 2, two records, and two epochs.
//
//   bun test/sim/explore/replication.ts [--states 10000000] [--walks 1000] [--restarts 1]
//                                       [--lossy 1] [--ticks 0]
//
// The search stops at `--states`; `isComplete` in the output says whether it finished first.
//
// A sent message stays in the network forever, which models any reordering, loss and duplication. A
// node's step depends only on its state and input, so steps are memoized and a cluster state is a
// short list of interned ids.

import type { ReplicaBatch } from "../../../src/contracts/log/replica_batch.ts";
import { parseArgs } from "node:util";
import { memberAt, type Placement, copysetIndex } from "../../../src/contracts/log/copyset.ts";
import {
  type EpochRecord,
  epochRecord,
  epochContaining,
  type PartitionEpochs,
  listEpochs,
  packEpochs,
} from "../../../src/contracts/log/epochs.ts";
import type { LeaderEpoch, NodeId, Offset, Slot } from "../../../src/base/ids.ts";
import { Random } from "../../../src/base/random.ts";
import type { Proposal } from "../../../src/core/replication/effects.ts";
import type { PeerMessage } from "../../../src/core/replication/messages.ts";
import { Replicator } from "../../../src/core/replication/replicator.ts";
import { replicationLimits } from "../../../src/core/replication/settings.ts";
import { deepClone, textOf } from "./clone.ts";
import { Machine, Recorder, type Registry } from "./replication_node.ts";
import { NumberSet } from "./number_set.ts";
import type { Change } from "../component/replication/metadata.ts";

export interface Bounds {
  readonly states: number;
  /** Random walks to a terminal state, run before the systematic search. */
  readonly walks: number;
  /** Maximum power failures, disk losses and ticks of the first leader, respectively. */
  readonly restarts: number;
  readonly lossy: number;
  readonly ticks: number;
}

export interface Explored {
  readonly states: number;
  /** Distinct states visited by the random walks. */
  readonly walked: number;
  readonly transitions: number;
  readonly machineStates: number;
  readonly sealed: number;
  readonly deepest: number;
  /** False if the search stopped at the state cap. */
  readonly isComplete: boolean;
}

const nodes = [0, 1, 2, 3, 4] as NodeId[];
const slot = 0 as Slot;
const records = 2;
const width = 3;
const writeQuorum = 2;
const tickMs = 1000;
const payload = new Uint8Array(1);

function ring(): Placement {
  const members = nodes.flatMap((node) => [node, (node + 1) % 5, (node + 2) % 5]);
  const strategy = "per_record_coordinator";
  const table = { id: 1, strategy, width, members: Int32Array.from(members) } as const;
  return { table, salt: 0, shift: 0, writeQuorum };
}

const placement = ring();
/** The counters of send windows would multiply the states, and safety does not depend on them. */
const limits = {
  ...replicationLimits,
  earlyMessagesMax: 2,
  sendWindowBytes: Infinity,
  repairTasksMax: 1,
};

function epochOf(epoch: number, leader: number, state: EpochRecord["state"]): EpochRecord {
  return {
    epoch: epoch as LeaderEpoch,
    leader: leader as NodeId,
    leaderIncarnation: leader + 1,
    state,
    start: (state === "open" ? 0 : -1) as Offset,
    end: -1,
    placement,
    lossPossible: false,
  };
}

/** A node's new state and output after one input. */
interface Step {
  readonly host: number;
  readonly messages: readonly number[];
  readonly proposals: readonly number[];
  /** High watermark of the first epoch's leader; -1 = not its leader. */
  readonly committed: number;
}

type MachineInput =
  | { readonly kind: "message"; readonly id: number }
  | { readonly kind: "sync" | "append" | "tick" }
  | { readonly kind: "learn"; readonly change: Change; readonly name: string }
  | {
      readonly kind: "restart";
      readonly isLossy: boolean;
      readonly log: readonly Change[];
      readonly name: string;
    };

/** An enabled action. It yields zero or more successor states. */
type Move = (take: (after: State) => void) => void;

/** A cluster state, as interned ids. */
interface State {
  readonly hosts: readonly number[];
  /** Ascending ids. */
  readonly messages: readonly number[];
  readonly proposals: readonly number[];
  readonly metadata: number;
  readonly restarts: number;
  readonly lossy: number;
}

class Interner<T> {
  readonly ids = new Map<string, number>();
  readonly values: T[] = [];

  id(text: string, value: () => T): number {
    let id = this.ids.get(text);
    if (id === undefined) {
      id = this.values.length;
      this.ids.set(text, id);
      this.values.push(value());
    }
    return id;
  }

  of(id: number): T {
    const value = this.values[id];
    if (value === undefined) throw new Error("unknown id");
    return value;
  }
}

interface Sent {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: PeerMessage;
}

const shared = new WeakSet<object>([placement, payload, limits]);

export class Explorer implements Registry {
  readonly #bounds: Bounds;
  readonly #messages = new Interner<Sent>();
  readonly #proposals = new Interner<Proposal>();
  readonly #machines = new Interner<Machine>();
  readonly #logs = new Interner<readonly Change[]>();
  /** Memoized steps, keyed by node state and input. */
  readonly #steps = new Map<number, Step>();
  /** Inputs other than messages. */
  readonly #inputs = new Interner<string>();
  readonly #seen = new NumberSet();
  readonly #walked = new NumberSet();
  #transitions = 0;
  #sealed = 0;
  #deepest = 0;

  constructor(bounds: Bounds) {
    this.#bounds = bounds;
  }

  /** Runs the random walks, then a depth-first search. */
  run(): Explored {
    const random = new Random([1, 2, 3, 4], 0);
    const first = this.#start();
    for (let walk = 0; walk < this.#bounds.walks; walk += 1) this.#walk(first, random);
    const waiting: { readonly state: State; readonly depth: number }[] = [];
    const from = { state: first, depth: 0 };
    for (let next: typeof from | undefined = from; next !== undefined; next = waiting.pop()) {
      const { state, depth } = next;
      if (this.#seen.size >= this.#bounds.states) return this.#outcome(false);
      this.#deepest = Math.max(this.#deepest, depth);
      this.#forEachSuccessor(state, (after) => {
        if (this.#visit(after)) waiting.push({ state: after, depth: depth + 1 });
      });
    }
    return this.#outcome(true);
  }

  /** Walks until no action changes the state. It terminates because messages are only added. */
  #walk(first: State, random: Random): void {
    for (let state: State | undefined = first, depth = 0; state !== undefined; depth += 1) {
      this.#deepest = Math.max(this.#deepest, depth);
      const moves = this.#moves(state);
      const next: State[] = [];
      while (next.length === 0 && moves.length > 0)
        for (const move of moves.splice(random.below(moves.length), 1))
          move((after) => next.push(after));
      this.#transitions += next.length;
      state = next[random.below(Math.max(1, next.length))];
      if (state !== undefined) this.#walked.add(hashOf(state));
    }
  }

  /** Returns true if the state is new. */
  #visit(state: State): boolean {
    this.#transitions += 1;
    return this.#seen.add(hashOf(state));
  }

  #outcome(isComplete: boolean): Explored {
    const { size } = this.#seen;
    const walked = this.#walked.size;
    const machineStates = this.#machines.values.length;
    const [transitions, sealed, deepest] = [this.#transitions, this.#sealed, this.#deepest];
    return { states: size, walked, transitions, machineStates, sealed, deepest, isComplete };
  }

  #start(): State {
    const first = epochOf(1, 0, "open");
    const epochs: PartitionEpochs = {
      current: first.epoch,
      logStart: 0 as Offset,
      durability: "fsync",
      placement,
      reassignment: null,
      ...packEpochs([first]),
    };
    const log: Change[] = nodes.map((node) => {
      const record = { node, incarnation: node + 1, state: "active", isLimbo: false } as const;
      return { kind: "node", record };
    });
    log.push({ kind: "partition", slot, epochs });
    const metadata = this.#log(log);
    const hosts = nodes.map((node) => {
      const record = { node, incarnation: node + 1, state: "active", isLimbo: false } as const;
      const machine = new Machine(new Replicator(record, limits, []));
      const effects = new Recorder(this, node, machine);
      for (const change of this.#logs.of(metadata)) effects.learn(change);
      return this.#machine(machine);
    });
    return { hosts, messages: [], proposals: [], metadata, restarts: 0, lossy: 0 };
  }

  // Interning.

  #log(log: readonly Change[]): number {
    const text = JSON.stringify(log, (_, value: unknown) =>
      ArrayBuffer.isView(value) ? 0 : value,
    );
    return this.#logs.id(text, () => {
      for (const change of log) if (change.kind === "partition") this.#share(change.epochs);
      return log;
    });
  }

  /** Returns the id of the log with one more entry. `what` identifies the entry for memoization. */
  #extendLog(metadata: number, what: string, entry: (log: readonly Change[]) => Change): number {
    const key = `${metadata} ${what}`;
    const cached = this.#extensions.get(key);
    if (cached !== undefined) return cached;
    const log = this.#logs.of(metadata);
    const longer = this.#log([...log, entry(log)]);
    this.#extensions.set(key, longer);
    return longer;
  }

  readonly #extensions = new Map<string, number>();

  #share(epochs: PartitionEpochs): void {
    shared.add(epochs);
    for (const record of epochs.ranges) shared.add(record);
  }

  message(from: NodeId, to: NodeId, message: PeerMessage): number {
    const text = JSON.stringify([from, to, message], (_, value: unknown) =>
      ArrayBuffer.isView(value) ? [...(value as Float64Array)] : value,
    );
    return this.#messages.id(text, () => {
      shared.add(message);
      return { from, to, message };
    });
  }

  proposal(proposal: Proposal): number {
    return this.#proposals.id(JSON.stringify(proposal), () => proposal);
  }

  #machine(machine: Machine): number {
    const text = textOf(machine, (value) => this.#nameOf(value));
    return this.#machines.id(text, () => machine);
  }

  readonly #names = new WeakMap<object, string>();

  #nameOf(value: object): string | null {
    if (value === payload) return "payload";
    if (value === limits) return "limits";
    if (Array.isArray(value) && value[0]?.by !== undefined && "logPosition" in value[0])
      return queueText(value);
    if (!shared.has(value)) return null;
    let name = this.#names.get(value);
    if (name === undefined) {
      name = JSON.stringify(value, (_, one: unknown) =>
        ArrayBuffer.isView(one) ? [...(one as Float64Array)] : one,
      );
      this.#names.set(value, name);
    }
    return name;
  }

  // ---- steps

  #step(node: number, host: number, input: MachineInput): Step {
    const key = host * 2 ** 20 + this.#inputId(input);
    const cached = this.#steps.get(key);
    if (cached !== undefined) return cached;
    const machine = deepClone(this.#machines.of(host), (value) => shared.has(value));
    const recorder = new Recorder(this, node as NodeId, machine);
    this.#perform(recorder, machine, node as NodeId, input);
    recorder.runUntilIdle();
    const leader = machine.replicator.leaderOf(slot);
    const committed = leader?.currentEpoch === 1 ? leader.committedTo : -1;
    const { messages, proposals } = recorder;
    const step = { host: this.#machine(machine), messages, proposals, committed };
    this.#steps.set(key, step);
    return step;
  }

  /** Messages have even ids and other inputs odd ids. */
  #inputId(input: MachineInput): number {
    if (input.kind === "message") return input.id * 2;
    const name = input.kind === "learn" || input.kind === "restart" ? input.name : input.kind;
    return this.#inputs.id(name, () => name) * 2 + 1;
  }

  #perform(recorder: Recorder, machine: Machine, node: NodeId, input: MachineInput): void {
    switch (input.kind) {
      case "message": {
        const { from, message } = this.#messages.of(input.id);
        machine.replicator.receive(from, message, recorder);
        return;
      }
      case "sync":
        machine.store.write();
        machine.store.sync(machine.store.written);
        recorder.report();
        return;
      case "append":
        machine.appended += 1;
        machine.replicator.produce(slot, 1, machine.appended, payload, null, recorder);
        return;
      case "tick":
        machine.ticks += 1;
        machine.replicator.tick(machine.ticks * tickMs, recorder);
        return;
      case "learn":
        recorder.learn(input.change);
        return;
      case "restart": {
        const lose = (entry: {
          readonly replica: ReplicaBatch;
          readonly logPosition: number;
        }): void => {
          if (entry.logPosition <= machine.store.durable) machine.lost.push(entry.replica.base);
        };
        if (input.isLossy) machine.store.lose(lose);
        else machine.store.crashToDurable();
        const streams = machine.store.recover();
        const registration = input.log.at(-1);
        if (registration?.kind !== "node") throw new Error("the restarted node did not register");
        machine.replicator = new Replicator(registration.record, limits, streams);
        machine.applied = input.log.length;
        recorder.report();
        for (const change of input.log) {
          if (change.kind === "node") machine.replicator.applyNode(change.record, recorder);
        }
        const newest = input.log.findLast(({ kind }) => kind === "partition");
        if (newest?.kind === "partition")
          machine.replicator.applyRegistration(slot, newest.epochs, recorder);
        return void node;
      }
    }
  }

  // ---- the cluster

  #forEachSuccessor(state: State, take: (after: State) => void): void {
    for (const move of this.#moves(state)) move(take);
  }

  #moves(state: State): Move[] {
    const log = this.#logs.of(state.metadata);
    const moves: Move[] = state.messages.map((id) => {
      const { to } = this.#messages.of(id);
      return (take) => this.#move(state, to, { kind: "message", id }, take);
    });
    const add = (node: number, input: MachineInput): void => {
      moves.push((take) => this.#move(state, node, input, take));
    };
    for (const node of nodes) {
      const machine = this.#machines.of(state.hosts[node] ?? 0);
      if (machine.store.staged > machine.store.durable) add(node, { kind: "sync" });
      const change = log[machine.applied];
      const name = `l${state.metadata}.${machine.applied}`;
      if (change !== undefined) add(node, { kind: "learn", change, name });
    }
    const leader = this.#machines.of(state.hosts[0] ?? 0);
    if (leader.replicator.leaderOf(slot)?.currentEpoch === 1) {
      if (leader.appended < records) add(0, { kind: "append" });
      if (leader.ticks < this.#bounds.ticks) add(0, { kind: "tick" });
    }
    moves.push((take) => this.#restarts(state, log, take));
    if (latestEpochs(log).current === 1) moves.push((take) => take(this.#assign(state)));
    for (const id of state.proposals)
      moves.push((take) => this.#decide(state, log, this.#proposals.of(id), take));
    return moves;
  }

  #move(state: State, node: number, input: MachineInput, take: (after: State) => void): void {
    const before = state.hosts[node] ?? 0;
    const { host, messages, proposals, committed } = this.#step(node, before, input);
    const isNew =
      host !== before ||
      messages.some((id) => !state.messages.includes(id)) ||
      proposals.some((id) => !state.proposals.includes(id));
    if (!isNew) return;
    const after = {
      ...state,
      hosts: state.hosts.with(node, host),
      messages: union(state.messages, messages),
      proposals: union(state.proposals, proposals),
    };
    this.#check(after, node, committed);
    take(after);
  }

  /** Restarts only followers, because restarting a leader would need a third epoch. */
  #restarts(state: State, log: readonly Change[], take: (after: State) => void): void {
    for (const node of nodes.slice(2)) {
      for (const isLossy of [false, true]) {
        const isAllowed = isLossy
          ? state.lossy < this.#bounds.lossy
          : state.restarts < this.#bounds.restarts;
        if (!isAllowed) continue;
        const metadata = this.#extendLog(state.metadata, `r${node}${isLossy}`, () => {
          const record = {
            node,
            incarnation: log.length + 1,
            state: "active",
            isLimbo: isLossy,
          } as const;
          return { kind: "node", record };
        });
        const registered = this.#logs.of(metadata);
        const name = `r${metadata}`;
        const after = {
          ...state,
          metadata,
          lossy: state.lossy + (isLossy ? 1 : 0),
          restarts: state.restarts + (isLossy ? 0 : 1),
        };
        const input = { kind: "restart", isLossy, log: registered, name } as const;
        this.#move(after, node, input, take);
      }
    }
  }

  #assign(state: State): State {
    const metadata = this.#extendLog(state.metadata, "assign", (log) => {
      const epochs = latestEpochs(log);
      const record = epochOf(2, 1, "recovering");
      const next = {
        ...epochs,
        current: record.epoch,
        ...packEpochs([...listEpochs(epochs), record]),
      };
      return { kind: "partition", slot, epochs: next };
    });
    return { ...state, metadata };
  }

  #decide(
    state: State,
    log: readonly Change[],
    proposal: Proposal,
    take: (after: State) => void,
  ): void {
    if (proposal.kind !== "commit-seal") return;
    const epochs = latestEpochs(log);
    const first = epochRecord(epochs, 1);
    const second = epochRecord(epochs, 2);
    if (second?.state !== "recovering" || first === undefined || first.end >= 0) return;
    const { end } = proposal;
    this.#checkEnd(state, end);
    this.#sealed += 1;
    const metadata = this.#extendLog(state.metadata, `end${end}`, () => {
      const sealed: EpochRecord = { ...first, state: "sealed", end };
      const opened: EpochRecord = { ...second, state: "open", start: end };
      const retained = end > 0 ? [sealed, opened] : [opened];
      return { kind: "partition", slot, epochs: { ...epochs, ...packEpochs(retained) } };
    });
    take({ ...state, metadata });
  }

  // ---- invariants

  #check(state: State, node: number, committed: number): void {
    const epochs = latestEpochs(this.#logs.of(state.metadata));
    const second = epochRecord(epochs, 2);
    // The first leader has acknowledged everything that it committed.
    if (second?.state === "open" && committed > second.start)
      throw new Error(`offset ${second.start} is acknowledged, the end is ${second.start}`);
    if (committed > 0) this.#checkReplicated(state, 0, committed, "acknowledged");
    const { replicator, store } = this.#machines.of(state.hosts[node] ?? 0);
    const known = replicator.member.epochsOf(slot);
    if (known === undefined || second?.state !== "open") return;
    for (let at = second.start; at < replicator.member.highWatermarkOf(slot); at += 1) {
      const owner = epochContaining(known, at);
      if (owner?.epoch === 1 && store.find(slot, 1, at) !== undefined)
        throw new Error(`node ${node} exposes an orphan at ${at}`);
    }
  }

  #checkEnd(state: State, end: number): void {
    const leader = this.#machines.of(state.hosts[0] ?? 0).replicator.leaderOf(slot);
    const acked = leader?.currentEpoch === 1 ? leader.committedTo : 0;
    if (acked > end) throw new Error(`offset ${end} was acknowledged, the end is ${end}`);
    this.#checkReplicated(state, 0, end, "sealed");
  }

  #checkReplicated(state: State, from: number, to: number, how: string): void {
    for (let base = from; base < to; base += 1) {
      const copyset = copysetIndex(placement, base);
      let replicas = 0;
      for (let position = 0; position < width; position += 1) {
        const machine = this.#machines.of(
          state.hosts[memberAt(placement.table, copyset, position)] ?? 0,
        );
        const entry = machine.store.find(slot, 1, base);
        const isDurable = entry !== undefined && entry.logPosition <= machine.store.durable;
        if (isDurable || machine.lost.includes(base)) replicas += 1;
      }
      if (replicas < writeQuorum)
        throw new Error(`offset ${base} is ${how} with ${replicas} replicas`);
    }
  }
}

/** Serializes a member's pending acknowledgments, ignoring duplicates. */
function queueText(queue: readonly unknown[]): string {
  return [...new Set(queue.map((ack) => JSON.stringify(ack)))].join();
}

function latestEpochs(log: readonly Change[]): PartitionEpochs {
  for (let at = log.length - 1; at >= 0; at -= 1) {
    const change = log[at];
    if (change?.kind === "partition") return change.epochs;
  }
  throw new Error("partition not found");
}

function union(a: readonly number[], b: readonly number[]): readonly number[] {
  const added = b.filter((id) => !a.includes(id));
  return added.length === 0 ? a : [...new Set([...a, ...added])].sort((x, y) => x - y);
}

/** 53 bits of two FNV-1a hashes; never 0. Two of ten million states collide with a chance of 0.6 %. */
function hashOf(state: State): number {
  const { hosts, messages, proposals, metadata, restarts, lossy } = state;
  let high = 0x811c9dc5;
  let low = 0x2b5a3f17;
  const mix = (value: number): void => {
    high = Math.imul(high ^ value, 0x01000193);
    low = Math.imul(low ^ (value + 0x9e3779b9), 0x85ebca6b);
    high ^= high >>> 15;
    low ^= low >>> 13;
  };
  for (const host of hosts) mix(host);
  mix(-1);
  for (const id of messages) mix(id);
  mix(-2);
  for (const id of proposals) mix(id);
  mix(metadata * 16 + restarts * 4 + lossy);
  return ((high >>> 0) & 0x1fffff) * 2 ** 32 + (low >>> 0) + 1;
}

if (import.meta.main) {
  const { values } = parseArgs({
    options: {
      states: { type: "string", default: "10000000" },
      walks: { type: "string", default: "1000" },
      restarts: { type: "string", default: "1" },
      lossy: { type: "string", default: "1" },
      ticks: { type: "string", default: "0" },
    },
  });
  const bounds = {
    states: Number(values.states),
    walks: Number(values.walks),
    restarts: Number(values.restarts),
    lossy: Number(values.lossy),
    ticks: Number(values.ticks),
  };
  const began = process.cpuUsage();
  const explored = new Explorer(bounds).run();
  const used = process.cpuUsage(began);
  const cpuSeconds = Math.round((used.user + used.system) / 1e6);
  console.log(JSON.stringify({ case: "replication-explorer", ...bounds, ...explored, cpuSeconds }));
}
