// Runs a rebalance (ADR 42): measures the replicas, plans, and submits the moves in waves.
//
// The active node with the lowest id does this. Only the status is in the metadata, so a node that
// takes over waits for the wave in flight and plans again. Each update names the version that it
// replaces, so a node with stale metadata cannot continue a canceled rebalance.

import {
  type CommandResult,
  noRebalance,
  type PartitionMove,
  type PartitionName,
  type RebalanceStatus,
} from "../../../contracts/host/commands.ts";
import { memberAt } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import { run, Signal, type Steps, waitFor } from "../../../base/steps.ts";
import {
  type BalancePlan,
  Balancer,
  EpochAge,
  hasRecords,
  type PlannedMove,
} from "../../metadata/metadata.ts";
import type { Environment, Partitions } from "../../partition/partition.ts";

/** Sizes change while data moves, so the plan is checked again, but not forever. */
const roundsMax = 3;
const bytesPerWaveAndNode = 1024 * 1024 * 1024;
/** Replicas of an overloaded cluster may not catch up, nor its epochs settle, until it is rebalanced. */
const catchUpWaitMsMax = 60_000;

type Transfer = PartitionName & { readonly leader: NodeId };

/** With `waitingFor`, a rebalance would move nothing until then, and would then plan again. */
export type DryRunPlan = BalancePlan & { readonly waitingFor: string | null };

export class Rebalancer {
  readonly #env: Environment;
  readonly #partitions: Pick<Partitions, "sizes" | "replication">;
  readonly #ticked = new Signal();
  /** The state and incarnation of each node, and how often any of them has changed. */
  readonly #nodes = new Map<NodeId, string>();
  #nodeChanges = 0;
  /** When a node last changed, and the latest rebalance at that time. */
  #trigger: { readonly at: number; readonly after: RebalanceStatus } | null = null;
  #checkAt = 0;
  #isDriving = false;
  #dryRuns: ((plan: DryRunPlan | NodeId) => void)[] = [];

  constructor(env: Environment, partitions: Pick<Partitions, "sizes" | "replication">) {
    this.#env = env;
    this.#partitions = partitions;
  }

  /** Whether work is waiting for ticks. */
  get isBusy(): boolean {
    return this.#isDriving || this.#dryRuns.length > 0;
  }

  /** The committed status, with the finished moves of the current wave counted as done. */
  status(): RebalanceStatus {
    const { rebalance } = this.#env.image;
    const done = rebalance.moving.filter((move) => !this.#isMoving(move));
    return {
      ...rebalance,
      movesDone: rebalance.movesDone + done.length,
      bytesDone: rebalance.bytesDone + bytesOf(done),
      moving: rebalance.moving.filter((move) => !done.includes(move)),
    };
  }

  /** Succeeds without effect if a rebalance is already running. */
  start(
    isAutomatic: boolean,
    done: (result: CommandResult) => void,
    propose: Environment["propose"] = (...proposal) => this.#env.propose(...proposal),
  ): void {
    const { image, wall } = this.#env;
    const { id, version, state } = image.rebalance;
    if (state === "running") return done(success);
    const status = {
      ...noRebalance,
      id: id + 1,
      version,
      state: "running",
      isAutomatic,
      startedAt: Math.floor(wall),
    } as const;
    propose({ kind: "rebalance", status, moves: [] }, ({ result }) =>
      done(image.rebalance.id > id ? success : result),
    );
  }

  /** Plans without moving anything. The result is a node's id if that node does not respond. */
  dryRun(done: (plan: DryRunPlan | NodeId) => void): void {
    if (this.#dryRuns.push(done) > 1) return;
    run(this.#plan(), (plan) => {
      const result =
        typeof plan === "number" ? plan : { ...plan, waitingFor: this.#findFencedNode() };
      for (const each of this.#dryRuns.splice(0)) each(result);
    });
  }

  onNodeChange(node: NodeId): void {
    const { image, now } = this.#env;
    const record = image.nodeOf(node);
    const key = `${record?.state} ${record?.incarnation}`;
    if (this.#nodes.get(node) === key) return;
    this.#nodes.set(node, key);
    this.#nodeChanges += 1;
    if (record?.state !== "fenced" && image.topicCount > 0 && image.nodeCount > 1)
      this.#trigger = { at: now, after: image.rebalance };
  }

  tick(): void {
    const { image, now } = this.#env;
    if (image.isLoadingSnapshot || this.#partitions.replication === null) return;
    this.#ticked.notify();
    const { id, state } = image.rebalance;
    if (this.#isDriving || now < this.#checkAt || (state !== "running" && this.#trigger === null))
      return;
    this.#checkAt = now + retryIntervalMs;
    if (state !== "running") return this.#startIfDue();
    if (!this.#isDriver) return;
    this.#isDriving = true;
    const isCurrent = (): boolean =>
      image.rebalance.id === id && image.rebalance.state === "running" && this.#isDriver;
    run(
      this.#drive(),
      () => (this.#isDriving = false),
      () => (isCurrent() ? undefined : null),
    );
  }

  get #isDriver(): boolean {
    const { image, settings } = this.#env;
    const active = [...image.nodes()].filter(({ state }) => state === "active");
    return Math.min(...active.map(({ node }) => node)) === settings.nodeId;
  }

  /** Every node tracks the trigger, because any of them may be the driver when it is due. */
  #startIfDue(): void {
    const { image, now } = this.#env;
    const isEnabled = image.configs.brokerBoolean("pyralog.auto.rebalance.enable");
    const { id, state } = image.rebalance;
    const wasCanceled = state === "canceled" && this.#trigger?.after.state === "running";
    if (!isEnabled || wasCanceled || this.#trigger?.after.id !== id) {
      this.#trigger = null;
      return;
    }
    const delayMs = image.configs.brokerNumber("pyralog.auto.rebalance.delay.ms");
    if (now - this.#trigger.at < delayMs || !this.#isDriver) return;
    this.#checkAt = Infinity;
    this.start(true, () => (this.#checkAt = now + retryIntervalMs));
  }

  /** Returns early if an update fails or the nodes change. A later tick then starts over. */
  *#drive(): Steps<null> {
    if (!(yield* this.#finishWave())) return null;
    for (let round = 0; round < roundsMax; round += 1) {
      yield* this.#awaitSettled();
      const nodeChanges = this.#nodeChanges;
      const plan = yield* this.#plan();
      if (typeof plan === "number") {
        yield* this.#setWaitingFor(`node ${plan} to report its disk usage`);
        return null;
      }
      if (nodeChanges !== this.#nodeChanges) return null;
      if (plan.moves.length === 0) break;
      const moves = plan.moves.length;
      const bytes = bytesOf(plan.moves);
      this.#env.effects.log("info", "rebalance-planned", { moves, bytes });
      const { movesDone, bytesDone } = this.status();
      const totals = {
        movesTotal: movesDone + moves,
        bytesTotal: bytesDone + bytes,
        waitingFor: null,
      };
      const movesMax = portionOf(this.#env.settings, "movesPerWave", moves);
      // The epochs of all waves age together, so usually only the first wave waits.
      const waves = Array.from(wavesOf(plan, movesMax), (wave) => ({
        wave,
        ages: this.#agesOf(wave),
      }));
      for (const { wave, ages } of waves) {
        yield* this.#awaitEpochs(ages);
        if (nodeChanges !== this.#nodeChanges) return null;
        const moving = wave.map((move) => ({
          topic: move.topic,
          partition: move.partition,
          bytes: move.bytes,
        }));
        if (!(yield* this.#update({ ...totals, moving }, wave))) return null;
        if (!(yield* this.#finishWave()) || nodeChanges !== this.#nodeChanges) return null;
      }
    }
    const { movesDone: movesTotal, bytesDone: bytesTotal } = this.status();
    this.#env.effects.log("info", "rebalance-completed", { moves: movesTotal, bytes: bytesTotal });
    const finishedAt = Math.floor(this.#env.wall);
    yield* this.#update({
      state: "completed",
      finishedAt,
      waitingFor: null,
      movesTotal,
      bytesTotal,
    });
    return null;
  }

  *#plan(): Steps<BalancePlan | NodeId> {
    const { image } = this.#env;
    const usage = yield* this.#partitions.sizes.collect();
    if (typeof usage === "number") return usage;
    const planning = new Balancer(image, usage).plan();
    for (;;) {
      yield* this.#ticked.wait();
      const next = planning.next();
      if (next.done === true) return next.value;
    }
  }

  *#awaitSettled(): Steps {
    const { image } = this.#env;
    const deadline = this.#env.now + catchUpWaitMsMax;
    const isCatchingUp = (slot: Slot): boolean =>
      image.gaps.of(slot).some(({ node }) => image.nodeOf(node)?.state === "active");
    for (;;) {
      let reason = this.#findFencedNode();
      if (image.reassignmentCount > 0) reason ??= "other reassignments to finish";
      if (this.#env.now < deadline && image.gaps.slots().some(isCatchingUp))
        reason ??= "replicas to catch up";
      if (reason === null) return;
      yield* this.#setWaitingFor(reason);
    }
  }

  /** Starts to measure the epoch ages of the partitions whose leader would change. */
  #agesOf(moves: readonly Transfer[]): ReadonlyMap<Slot, EpochAge> {
    const { image, now } = this.#env;
    const ages = new Map<Slot, EpochAge>();
    for (const { topic, partition, leader } of moves) {
      const slot = image.topicById(topic)?.slotOf(partition);
      if (slot !== undefined && !image.isLedBy(slot, leader))
        ages.set(slot, new EpochAge(image, slot, now));
    }
    return ages;
  }

  *#awaitEpochs(ages: ReadonlyMap<Slot, EpochAge>): Steps {
    const { image } = this.#env;
    const deadline = this.#env.now + catchUpWaitMsMax;
    while (this.#env.now < deadline) {
      const recent = [...ages].filter(
        ([slot, age]) =>
          image.slotTopic(slot) !== undefined && !age.pollSettled(image, slot, this.#env.now),
      );
      if (recent.length === 0) return;
      yield* this.#setWaitingFor(null);
    }
  }

  #findFencedNode(): string | null {
    for (const {
      node,
      state,
      isLimbo,
      isUnproven,
      isDiskImpaired,
      isIsolated,
    } of this.#env.image.nodes()) {
      if (state === "fenced") return `node ${node} to return or be drained`;
      if (state === "active" && isLimbo) return `node ${node} to rebuild its replicas`;
      if (state === "active" && isUnproven) return `node ${node} to compare its replicas`;
      if (state === "active" && isDiskImpaired) return `the disk of node ${node} to recover`;
      if (state === "active" && isIsolated) return `the replication port of node ${node} to open`;
    }
    return null;
  }

  /** Publishes the reason, and pauses before the caller checks again. */
  *#setWaitingFor(waitingFor: string | null): Steps {
    if (waitingFor !== this.#env.image.rebalance.waitingFor) yield* this.#update({ waitingFor });
    const end = this.#env.now + retryIntervalMs;
    while (this.#env.now < end) yield* this.#ticked.wait();
  }

  /** Waits for the data to arrive, and then lets new replicas take over as leaders. */
  *#finishWave(): Steps<boolean> {
    const { image } = this.#env;
    if (image.rebalance.moving.length === 0) return true;
    while (this.status().moving.length > 0) yield* this.#setWaitingFor(this.#findFencedNode());
    yield* this.#awaitEpochs(this.#agesOf(this.#findTransfers()));
    const partitions = this.#findTransfers();
    if (partitions.length > 0)
      yield* waitFor((done) => this.#env.propose({ kind: "transfer", partitions }, done));
    while (this.status().moving.length > 0) yield* this.#setWaitingFor(this.#findFencedNode());
    return yield* this.#update(this.status());
  }

  /** The partitions of the wave whose new preferred leader can take over. */
  #findTransfers(): readonly Transfer[] {
    const { image } = this.#env;
    return image.rebalance.moving.flatMap(({ topic, partition }) => {
      const slot = image.topicById(topic)?.slotOf(partition);
      if (slot === undefined) return [];
      const { table } = image.placementOf(slot);
      const leader = memberAt(table, 0, 0);
      if (table.strategy !== "per_partition" || image.isLedBy(slot, leader)) return [];
      return hasRecords(image, slot, leader) ? [{ topic, partition, leader }] : [];
    });
  }

  #isMoving({ topic, partition }: PartitionName): boolean {
    const { image } = this.#env;
    const slot = image.topicById(topic)?.slotOf(partition);
    return slot !== undefined && (image.isReassigning(slot) || image.epochStateOf(slot) !== "open");
  }

  #update(changes: Partial<RebalanceStatus>, moves: readonly PartitionMove[] = []): Steps<boolean> {
    const status = { ...this.#env.image.rebalance, ...changes };
    return waitFor((done) =>
      this.#env.propose({ kind: "rebalance", status, moves }, ({ result }) =>
        done(result.code === ErrorCode.NONE),
      ),
    );
  }
}

const success: CommandResult = { code: ErrorCode.NONE, message: null };

/** Moves that copy nothing come first, because they take effect at once. */
function* wavesOf(
  { moves, nodes }: BalancePlan,
  movesMax: number,
): Iterable<readonly PlannedMove[]> {
  let wave: PlannedMove[] = [];
  for (const move of moves.toSorted((a, b) => a.bytes - b.bytes)) {
    wave.push(move);
    const isLarge =
      wave.length >= nodes.length && bytesOf(wave) >= nodes.length * bytesPerWaveAndNode;
    if (wave.length < movesMax && !isLarge) continue;
    yield wave;
    wave = [];
  }
  if (wave.length > 0) yield wave;
}

function bytesOf(moves: readonly { readonly bytes: number }[]): number {
  return moves.reduce((sum, { bytes }) => sum + bytes, 0);
}
