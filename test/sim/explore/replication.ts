// Exhaustive state exploration of the production replicator: one partition on three nodes, W = 2. Node
// 0 leads epoch 1, and node 1 takes over in a failover. Node 2 has a slow disk, and restarts.
//
//   bun test/sim/explore/replication.ts [MODEL...] [--records N]
//
// A node's step depends only on its state and input, and is memoized.

import { parseArgs } from "node:util";
import { Interner, search, type SearchState } from "./search.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { nodeId } from "../../../src/base/ids.ts";
import {
  epochContaining,
  listEpochs,
  mergeGaps,
  packEpochs,
  type PartitionEpochs,
} from "../../../src/contracts/log/epochs.ts";
import { epochsOf, placementOf } from "../../../src/core/replication/fixture.ts";
import { fail } from "../violation.ts";
import { deepClone, textOf } from "./clone.ts";
import {
  type Entry,
  firstRecordOf,
  type Input,
  latestEpochs,
  limits,
  Machine,
  type Output,
  payload,
  Recorder,
  slot,
} from "./replication_node.ts";

interface Model {
  readonly records: number;
  readonly hasFailover: boolean;
  /** The disk on which node 2 may restart once. `older` is any earlier state, or a power failure. */
  readonly restart: "older" | "empty" | null;
  /** By node: how often a second may pass. A node with any also ticks after each input. */
  readonly timeouts: readonly [number, number, number];
  /** How many reports of node 2's gaps the controller may record. */
  readonly gaps: number;
  /** A node that receives nothing. */
  readonly cutOff: number | null;
}

const catchUp = { records: 1, hasFailover: false, restart: null, gaps: 0, cutOff: null };
const failover = { ...catchUp, hasFailover: true, timeouts: [0, 0, 0] } as const;

export const models = {
  failover: { ...failover, records: 2 },
  "failover-older-disk": { ...failover, restart: "older" },
  "failover-empty-disk": { ...failover, restart: "empty" },
  "catch-up-older-disk": { ...catchUp, restart: "older", timeouts: [0, 0, 2], gaps: 1 },
  "catch-up-while-writing": {
    ...catchUp,
    restart: "older",
    timeouts: [0, 0, 1],
    records: 2,
    cutOff: 1,
  },
  "catch-up-lag": { ...catchUp, timeouts: [1, 0, 2], gaps: 2 },
} as const satisfies Record<string, Model>;

/** Machines and the log are interned. */
interface State extends SearchState {
  readonly machines: readonly number[];
  readonly log: number;
  readonly parent: State | null;
  /** The node and the input that led here. Node -1 is the controller. */
  readonly node: number;
  readonly input: Input | null;
}

interface Step {
  readonly machine: number;
  readonly sent: bigint;
}

const nodes = [0, 1, 2].map(nodeId);
const follower = nodeId(2);
const placement = placementOf([nodes]);
const sync = { kind: "sync" } as const;
const append = { kind: "append" } as const;
const timeout = { kind: "timeout" } as const;

export class Explorer {
  readonly #model: Model;
  readonly #outputs = new Interner<Output>();
  readonly #machines = new Interner<Machine>();
  readonly #logs = new Interner<readonly Entry[]>();
  readonly #starts = new Interner<Input>();
  /** Immutable objects, with short names. */
  readonly #shared = new Map<object, string>([
    [placement, "p"],
    [payload, "b"],
    [limits, "l"],
  ]);
  /** By machine. */
  readonly #steps: Map<Input, Step>[] = [];
  /** The states in which all records are sealed, or node 2 has caught up with them. */
  #goals = 0;

  constructor(model: Model) {
    this.#model = model;
  }

  run() {
    const entries = nodes.map((node): Entry => ({ kind: "node", record: firstRecordOf(node) }));
    entries.push(this.#partitionEntry(epochsOf({ placement, leader: 0 })));
    const log = this.#logs.idOf("", () => entries);
    const steps = nodes.map((node) => this.#execute(new Machine(node), this.#startOf(log, 0)));
    const machines = steps.map(({ machine }) => machine);
    const sent = steps.reduce((all, step) => all | step.sent, 0n);
    const first = { machines, log, sent, parent: null, node: -1, input: null };
    const counts = search<State>(first, { keyOf, traceOf, expand: (state) => this.#expand(state) });
    return { ...counts, nodeStates: this.#machines.values.length, goals: this.#goals };
  }

  #expand(state: State): State[] {
    this.#check(state);
    const { records, timeouts, hasFailover, restart } = this.#model;
    const log = this.#logs.at(state.log);
    const outputs = this.#outputs.listOf(state.sent);
    const next = outputs.flatMap((each) =>
      each.kind === "message" ? this.#after(state, each.to, each) : [],
    );
    // A step that only sends messages disables nothing, so it can go first.
    const larger = next.find(({ machines }) => machines === state.machines);
    if (larger !== undefined) return [larger];
    for (const node of nodes) {
      const machine = this.#machineOf(state, node);
      const inputs: Input[] = log.slice(machine.applied, machine.applied + 1);
      if (machine.store.staged > machine.store.durable) inputs.push(sync);
      if (machine.timeouts < elementAt(timeouts, node)) inputs.push(timeout);
      if (machine.appended < records && machine.replicator.leaderOf(slot)?.currentEpoch === 1)
        inputs.push(append);
      for (const input of inputs) next.push(...this.#after(state, node, input));
    }
    if (restart !== null && !hasRestarted(log)) next.push(...this.#restarts(state));
    if (hasFailover && latestEpochs(log).current === 1)
      next.push(
        this.#commit(state, "failover", () =>
          this.#partitionEntry(epochsOf({ placement, leader: 0, recoveredBy: 1 })),
        ),
      );
    for (const output of outputs) next.push(...this.#decide(state, output));
    return next;
  }

  /** Returns nothing if the input has no effect. */
  #after(state: State, node: number, input: Input): State[] {
    if (node === this.#model.cutOff) return [];
    // What remains to check after the seal is that node 0 commits nothing more, and what node 2 keeps.
    const isFinished = node === 1 || (node === 0 && input.kind === "partition");
    if (isFinished && sealedEndOf(this.#logs.at(state.log)) !== undefined) return [];
    const before = elementAt(state.machines, node);
    const steps = (this.#steps[before] ??= new Map());
    let step = steps.get(input);
    if (step === undefined) {
      const copy = deepClone(this.#machines.at(before), (value) => this.#shared.has(value));
      steps.set(input, (step = this.#execute(copy, input)));
    }
    const sent = step.sent === 0n ? state.sent : state.sent | step.sent;
    if (step.machine === before && sent === state.sent) return [];
    const machines =
      step.machine === before ? state.machines : state.machines.with(node, step.machine);
    return [{ machines, log: state.log, sent, parent: state, node, input }];
  }

  #execute(machine: Machine, input: Input): Step {
    const recorder = new Recorder(machine);
    const hasTicks = elementAt(this.#model.timeouts, machine.node) > 0;
    recorder.step(input, { syncsAtOnce: machine.node !== follower, hasTicks });
    machine.isProven = machine.replicator.catchUp.isProven(slot);
    machine.hasClosedGap =
      machine.gap !== null && machine.replicator.catchUp.hasClosed(slot, machine.gap);
    const sent = this.#outputs.bitsOf(recorder.outputs);
    const text = textOf(machine, (value) => this.#shared.get(value) ?? acksText(value));
    return { machine: this.#machines.idOf(text, () => machine), sent };
  }

  #restarts(state: State): State[] {
    const isLimbo = this.#model.restart === "empty";
    const record = {
      ...firstRecordOf(follower),
      incarnation: 9,
      bootCount: isLimbo ? 1 : 2,
      isLimbo,
      isUnproven: !isLimbo,
    };
    const registered = this.#commit(state, "restart", () => ({ kind: "node", record }));
    const length = isLimbo ? 1 : this.#machineOf(state, follower).store.staged + 1;
    const starts = Array.from({ length }, (_, count) => this.#startOf(registered.log, count));
    return starts.flatMap((start) => this.#after(registered, follower, start));
  }

  #startOf(log: number, keptCount: number): Input {
    const start = { kind: "start", keptCount, log: this.#logs.at(log) } as const;
    return this.#starts.at(this.#starts.idOf(`${log} ${keptCount}`, () => start));
  }

  /** Acts as the controller. */
  #decide(state: State, output: Output): State[] {
    const log = this.#logs.at(state.log);
    if (output.kind === "report" && output.gap.node === follower) {
      const version = log.filter(({ kind }) => kind === "gap").length + 1;
      if (version > this.#model.gaps) return [];
      const entry = (): Entry => ({ kind: "gap", gap: { ...mergeGaps(output.gap), version } });
      return [this.#commit(state, JSON.stringify(output), entry)];
    }
    if (output.kind !== "commit-seal" || sealedEndOf(log) !== undefined) return [];
    const entry = () =>
      this.#partitionEntry(epochsOf({ placement, leader: 1, ends: [output.end] }));
    return [this.#commit(state, `seal ${output.end}`, entry)];
  }

  /** `name` identifies the entry. */
  #commit(state: State, name: string, entry: () => Entry): State {
    const key = `${state.log} ${name}`;
    const log = this.#logs.idOf(key, () => [...this.#logs.at(state.log), entry()]);
    return { ...state, log, parent: state, node: -1, input: this.#logs.at(log).at(-1) ?? null };
  }

  #partitionEntry(template: PartitionEpochs): Entry {
    const records = listEpochs(template)
      .filter(({ end }) => end !== 0)
      .map((each) => ({ ...each, leaderIncarnation: firstRecordOf(each.leader).incarnation }));
    const epochs = { ...template, ...packEpochs(records) };
    this.#shared.set(epochs, records.map(({ epoch, start }) => `${epoch}@${start}`).join());
    return { kind: "partition", slot, epochs };
  }

  #machineOf(state: State, node: number): Machine {
    return this.#machines.at(elementAt(state.machines, node));
  }

  #check(state: State): void {
    const machines = nodes.map((node) => this.#machineOf(state, node));
    const { committedTo } = elementAt(machines, 0);
    const end = sealedEndOf(this.#logs.at(state.log));
    for (let base = 0; base < Math.max(committedTo, end ?? 0); base += 1) {
      const { length } = machines.filter(
        ({ store }) => store.isDurable(base) || store.lost.includes(base),
      );
      if (length < placement.writeQuorum)
        fail(`offset ${base} is committed with ${length} replicas`);
    }
    this.#checkFollower(state);
    if (end === undefined) return;
    if (committedTo > end) fail(`offset ${end} was acknowledged, and the epoch ends there`);
    if (end === this.#model.records) this.#goals += 1;
    for (const { node, store, replicator } of machines) {
      const known = replicator.member.epochsOf(slot) ?? fail("no metadata");
      if (replicator.member.highWatermarkOf(slot) > end) fail(`node ${node} exposes offset ${end}`);
      for (const { epoch, replica } of store.batchesOf(slot).values())
        if (epochContaining(known, replica.base)?.epoch !== epoch)
          fail(`node ${node} keeps an orphan`);
    }
  }

  #checkFollower(state: State): void {
    const log = this.#logs.at(state.log);
    const { committedTo, committedAtRestart } = this.#machineOf(state, 0);
    const { store, replicator, gap, isProven, hasClosedGap } = this.#machineOf(state, follower);
    const verifiedTo = replicator.repair.tasks.get(slot)?.verifiedTo ?? 0;
    for (let base = 0; base < verifiedTo; base += 1)
      if (store.find(slot, 1, base) === undefined)
        fail(`node 2 has verified offset ${base}, and lacks it`);
    const hasProof = isProven && this.#model.restart === "older" && hasRestarted(log);
    const inSyncTo = Math.max(
      hasProof ? (committedAtRestart ?? committedTo) : 0,
      hasClosedGap && gap?.epoch === 1 ? gap.from + 1 : 0,
    );
    for (let base = 0; base < inSyncTo; base += 1)
      if (!store.isDurable(base)) fail(`node 2 is in sync without offset ${base}`);
    const hasMissed = gap !== null || store.lost.length > 0;
    if (inSyncTo === this.#model.records && hasMissed) this.#goals += 1;
  }
}

function keyOf({ machines, log }: State): string {
  return `${machines.join()} ${log}`;
}

function hasRestarted(log: readonly Entry[]): boolean {
  return log.findLastIndex(({ kind }) => kind === "node") >= nodes.length;
}

function sealedEndOf(log: readonly Entry[]): number | undefined {
  const [unsealed] = latestEpochs(log).unsealed;
  return unsealed?.epoch === 2 ? unsealed.start : undefined;
}

/** Serializes a member's pending acknowledgments, ignoring duplicates. Null for other values. */
function acksText(value: object): string | null {
  if (!Array.isArray(value) || value[0]?.by === undefined || !("logPosition" in value[0]))
    return null;
  return [...new Set(value.map((ack) => JSON.stringify(ack)))].join();
}

function traceOf({ parent, node, input }: State): string {
  if (parent === null) return "";
  const omitted = ["log", "placement", "ranges", "sealed", "slot", "batch"];
  const text = JSON.stringify(input, (key, value: unknown) =>
    omitted.includes(key) ? undefined : value,
  );
  return `${traceOf(parent)}\n  ${node < 0 ? "controller" : `node ${node}`} ${text}`;
}

if (import.meta.main) {
  const options = { records: { type: "string" } } as const;
  const { values, positionals } = parseArgs({ options, allowPositionals: true });
  const all = new Map<string, Model>(Object.entries(models));
  for (const name of positionals.length > 0 ? positionals : all.keys()) {
    const model = all.get(name) ?? fail(`the models are ${[...all.keys()].join(", ")}`);
    const records = Number(values.records ?? model.records);
    const began = process.cpuUsage();
    const explored = new Explorer({ ...model, records }).run();
    const cpuSeconds = Math.round(process.cpuUsage(began).user / 1e6);
    console.log(JSON.stringify({ model: name, records, ...explored, cpuSeconds }));
  }
}
