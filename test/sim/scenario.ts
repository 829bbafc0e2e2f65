// What the workloads, faults and checkers of one cluster simulation share.
//
// They are written as tasks: generators that read like async functions, with `yield*` in place of
// `await`. Unlike promises, they are resumed by the simulated clock, so a run stays deterministic.

import { watchProducerLoads } from "./checkers/producer_loads.ts";
import { TopicModel } from "./checkers/topic_model.ts";
import { Cluster } from "./cluster.ts";
import type { SimNode } from "./node/node.ts";
import { clusterOptions, type RunParameters } from "./parameters.ts";
import { shrinkPools } from "./pools.ts";
import type { SimRandom } from "./random.ts";
import type { Trace } from "./simulators.ts";
import { drawTopology } from "./topologies.ts";
import { fail } from "./violation.ts";
import type { TopicId } from "../../src/base/ids.ts";
import type { LimitName } from "../../src/limits/portions.ts";

/** A task suspends by yielding a function that arranges for `resume` to be called later. */
export type Task<T = void> = Generator<(resume: () => void) => void, T, void>;

/** Without faults, every task must finish within this much virtual time. */
const livenessTimeoutMs = 40_000;

export class Scenario {
  readonly parameters: RunParameters;
  readonly random: SimRandom;
  readonly cluster: Cluster;
  readonly trace: Trace;
  /** The topic that the standard workloads share. */
  readonly topic: TopicModel;
  /** The topics whose contents are verified at the end. */
  readonly topics = new Set<TopicModel>();
  /** Including deleted ones, which a restore may bring back. */
  readonly createdTopics = new Map<TopicId, TopicModel>();
  readonly counters: Record<string, number> = {};
  readonly limitsReached = new Set<LimitName>();
  /** True until the faults end. A workload then completes its outstanding work and returns. */
  isActive = true;
  /** True until the random faults end. Operators change nothing during an outage. */
  areOperatorsActive = true;
  /** True during the fault phase. */
  areFaultsInjected = false;
  /** Until this virtual time, the clients pause ten times as long. */
  restsUntilMs = 0;
  /** True from the burst at the end of a run (overload.ts). New clients then belong to one user. */
  isOverloaded = false;
  /** The nodes that stay faulty during an outage (outage.ts), and their faults. */
  readonly faultyNodes = new Map<SimNode, string>();
  /** Faults so far that may have destroyed data on one node. */
  lossyFaults = 0;
  /** The node whose disk is unmounted or has gone back in time, if any. */
  nodeWithWrongDisk: number | null = null;
  /** Set when the faults exceed the durability guarantee, so data may be gone (docs/concepts/durability.md). */
  mayHaveLostData = false;
  /** When a node's monotonic clock last jumped, in virtual time. */
  monotonicJumpAt = -Infinity;
  /** The running tasks, each with what it is waiting for. */
  readonly #tasks = new Set<{ readonly name: string; status: string }>();
  #current = { name: "", status: "" };
  /** By task name; see `onProgress`. */
  readonly #progressAt = new Map<string, number>();

  constructor(parameters: RunParameters, random: SimRandom, trace: Trace) {
    this.parameters = parameters;
    this.random = random;
    const options = clusterOptions(parameters, random);
    this.cluster = new Cluster(parameters.nodes, random, {
      ...options,
      settings: {
        ...options.settings,
        portions: { sizes: parameters.portions, onLimit: (name) => this.limitsReached.add(name) },
      },
      createDataThread: (node, settings) => {
        const thread = options.createDataThread(node, settings);
        shrinkPools(this, thread);
        watchProducerLoads(this, thread);
        return thread;
      },
    });
    if (parameters.topology !== null)
      this.cluster.network.linkOf = drawTopology(
        parameters.topology,
        random,
        parameters.nodes,
        () => this.areFaultsInjected && parameters.faults.length > 0,
      );
    this.trace = trace && ((line) => trace(`${this.cluster.clock.now.toFixed(2)} ${line}`));
    this.topic = new TopicModel(this, "events", parameters.partitions);
    this.topics.add(this.topic);
  }

  /** A deposed leader or coordinator still serves reads (docs/reference/known_limits.md). */
  get allowsStaleReads(): boolean {
    return this.cluster.nodes.length > 1;
  }

  get hasFaults(): boolean {
    const { faults, outage, upgrade, longFaults, diskMistakes, workloads } = this.parameters;
    const hasCrashes = upgrade === 1 || longFaults === 1 || workloads.includes("uncleanElections");
    return faults.length + diskMistakes.length > 0 || outage !== "none" || hasCrashes;
  }

  get tasks(): readonly { readonly name: string; readonly status: string }[] {
    return [...this.#tasks];
  }

  /** Adds to a counter in the run's summary, and returns its new value. */
  count(name: string, amount = 1): number {
    this.counters[name] = (this.counters[name] ?? 0) + amount;
    return this.counters[name];
  }

  /** Checks a property that holds only while no acknowledged data has been lost. */
  checkDurable(condition: boolean, describe: () => string): void {
    if (!condition && !this.mayHaveLostData) fail(describe());
  }

  spawn(name: string, task: Task<unknown>): void {
    const state = { name, status: "" };
    const resume = (): void => {
      this.#current = state;
      const next = task.next();
      if (next.done) this.#tasks.delete(state);
      else next.value(resume);
    };
    this.#tasks.add(state);
    this.cluster.clock.schedule(0, resume);
  }

  *sleep(ms: number): Task {
    yield (resume) => this.cluster.clock.schedule(ms, resume);
  }

  /** A random pause between requests, `factor` times as long as usual. */
  think(factor = 1): Task {
    const ms = 1 + this.random.below(2 * factor * this.parameters.thinkMs);
    return this.sleep(Math.max(ms, Math.min(10 * ms, this.restsUntilMs - this.cluster.clock.now)));
  }

  /** Waits until `unmetCondition` returns null. Otherwise it describes what is missing. */
  *waitFor(unmetCondition: () => string | null): Task {
    for (let status = unmetCondition(); status !== null; status = unmetCondition()) {
      this.#current.status = ` (${status})`;
      yield* this.sleep(20);
    }
    this.#current.status = "";
  }

  /** Runs the clock until `unmetCondition` returns null, and fails if that takes too long. */
  runUntil(timeoutMs: number, unmetCondition: () => string | null): void {
    const { clock } = this.cluster;
    const deadline = clock.now + timeoutMs;
    for (let status = unmetCondition(); status !== null; status = unmetCondition()) {
      if (clock.now >= deadline) fail(`liveness: ${status}`);
      clock.runTo(clock.now + 20);
    }
  }

  /**
   * Restarts the liveness bound of the tasks with this name, because the scaled-down sizes can turn a
   * backlog into many steps. Report only a step that gets further in a finite job, so that repeated
   * work cannot hide a hang.
   */
  onProgress(name: string): void {
    this.#progressAt.set(name, this.cluster.clock.now);
  }

  /** The time since which every one of `tasks` has reported progress. */
  progressAtOf(tasks: readonly { readonly name: string }[]): number {
    return Math.min(...tasks.map(({ name }) => this.#progressAt.get(name) ?? -Infinity));
  }

  /** Runs the clock until every task has finished. A task may take longer while it advances. */
  finishTasks(): void {
    const { clock } = this.cluster;
    const deadline = clock.now + livenessTimeoutMs;
    while (this.#tasks.size > 0) {
      if (clock.step(deadline)) continue;
      if (clock.step(this.progressAtOf(this.tasks) + livenessTimeoutMs)) continue;
      fail(
        `liveness: stuck: ${[...this.#tasks].map(({ name, status }) => name + status).join(", ")}`,
      );
    }
  }
}
