// The broker connects the Kafka API handlers (`api/NN_name.ts`) to the data node's components:
// metadata, partition logs, fetches and the coordinators. Handlers depend on `Broker`. The
// components do not: each declares the interface that it needs.

import { WorkQueue } from "../../limits/work_queue.ts";
import { assert } from "../../base/assert.ts";
import { Callbacks } from "../../base/callbacks.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Command, Outcome, OutcomeOf } from "../../contracts/host/commands.ts";
import { type NodeId, none, type Slot } from "../../base/ids.ts";
import type { Call, Effects, Input, HttpEndpoint } from "../../contracts/host/node_contract.ts";
import { Random } from "../../base/random.ts";
import { type Budgets, createBudgets } from "../../limits/memory_plan.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import type { ApiName } from "../../wire/apis.ts";
import { readMetadata } from "../../wire/metadata_records.ts";
import { Groups } from "../coordinator/groups.ts";
import { Transactions } from "../coordinator/transactions.ts";
import { Delays } from "../delays/delays.ts";
import { ClusterImage, type MetadataChange } from "../metadata/metadata.ts";
import {
  ClientLookups,
  type Environment,
  OversizedBatches,
  type PartitionListener,
  Partitions,
} from "../partition/partition.ts";
import { Shares } from "../queue/queue.ts";
import { Access, type RulesByKey } from "./access/access.ts";
import { ClientProposals } from "./client_proposals.ts";
import { type Expiring, ExpiringRequests } from "./expiring_requests.ts";
import { Fetches } from "./fetch/fetches.ts";
import { Availability } from "./health/availability.ts";
import { ClusterHealth } from "./health/cluster_health.ts";
import { NodeHealth } from "./health/node_health.ts";
import { PeerProbes } from "./health/peer_probes.ts";
import { LeaderProbes } from "./leader_probes.ts";
import { OtherLeaders } from "./other_leaders.ts";
import { MetadataBarrier } from "./metadata_barrier.ts";
import { ProducerIds } from "./producer_ids.ts";
import { Handover } from "./rebalance/handover.ts";
import { Rebalancer } from "./rebalance/rebalancer.ts";
import { TopicCounts } from "./topic_counts.ts";
import { TransactionalBatches } from "./produce/transactional_batches.ts";

/** The handler of one Kafka API. ApiVersions advertises those registered in `apis.ts`. */
export interface ApiHandler {
  /** Name of the schema in proto/kafka, which defines the API key and versions. */
  readonly name: ApiName;
  handle(broker: Broker, call: Call): void;
}

/** Binds a typed handler to the name of its schema. */
export function defineHandler<Q, R>(
  name: ApiName,
  handle: (broker: Broker, call: Call<Q, R>) => void,
): ApiHandler {
  return { name, handle: (broker, call) => handle(broker, call as Call<Q, R>) }; // proof: the server decodes by this name
}

/** The code that the audit log gets for a planned result that may or may not commit. */
export function codeInDoubt(planned: number): number {
  return planned === ErrorCode.NONE ? ErrorCode.REQUEST_TIMED_OUT : planned;
}

/** One entry of the ApiVersions response. */
export interface ApiRange {
  readonly apiKey: number;
  readonly minVersion: number;
  readonly maxVersion: number;
}

export class Broker implements Environment, PartitionListener {
  readonly settings: Settings;
  readonly budgets: Budgets;
  readonly image: ClusterImage;
  readonly partitions: Partitions = new Partitions(this, this);
  readonly fetches: Fetches;
  readonly access: Access;
  readonly clientLookups: ClientLookups;
  readonly clientProposals: ClientProposals;
  readonly groups: Groups;
  readonly transactions: Transactions;
  readonly shares: Shares;
  readonly delays: Delays;
  readonly producerIds: ProducerIds = new ProducerIds(this);
  readonly metadataBarrier: MetadataBarrier = new MetadataBarrier(this);
  readonly topicCounts: TopicCounts;
  readonly transactionalBatches: TransactionalBatches = new TransactionalBatches(this);
  readonly leaderProbes: LeaderProbes = this.partitions.features.register(
    new LeaderProbes(this, this.partitions.peers, () => ({
      deletedStreamCount: this.partitions.disk.deletedStreamCount,
      unreachable: Float64Array.from(this.peerProbes.unreachable()),
    })),
  );
  readonly peerProbes: PeerProbes = this.partitions.features.register(
    new PeerProbes(this, this.partitions),
  );
  readonly availability: Availability = new Availability(this);
  readonly oversized: OversizedBatches = new OversizedBatches(this);
  readonly otherLeaders: OtherLeaders = new OtherLeaders(this);
  readonly health: NodeHealth = new NodeHealth(this);
  readonly clusterHealth: ClusterHealth = new ClusterHealth(this);
  readonly rebalancer: Rebalancer = new Rebalancer(this, this.partitions);
  readonly handover: Handover = new Handover(this);
  readonly work = new WorkQueue();
  readonly expiring = new ExpiringRequests();
  readonly random: Random;
  readonly ranges: readonly ApiRange[];
  now = 0;
  ownWall = 0;
  /** The host sets it. */
  http: HttpEndpoint | null = null;

  readonly #pools: readonly Budgets[keyof Budgets][];
  #effects: Effects | null = null;
  readonly #execute: (call: Call) => void;
  readonly proposals = new Callbacks<Outcome>();

  /** `execute` authorizes a request and passes it to its handler. */
  constructor(
    settings: Settings,
    ranges: readonly ApiRange[],
    rules: RulesByKey,
    execute: (call: Call) => void,
  ) {
    this.#execute = execute;
    this.settings = settings;
    this.budgets = createBudgets(settings);
    this.#pools = Object.values(this.budgets);
    this.ranges = ranges;
    this.image = new ClusterImage(settings);
    this.random = new Random(settings.seed, 1);
    this.topicCounts = new TopicCounts(this.image, this.partitions);
    this.access = new Access(this, rules);
    this.clientLookups = new ClientLookups(this);
    this.clientProposals = new ClientProposals(this, () =>
      Math.max(this.partitions.disk.deletedStreamCount, this.peerProbes.deletedStreamCountMax),
    );
    this.fetches = new Fetches(this);
    this.groups = new Groups(this);
    this.transactions = new Transactions(this);
    this.shares = this.partitions.features.register(new Shares(this));
    this.delays = this.partitions.features.register(new Delays(this));
    this.partitions.features.register({
      messages: {
        transaction: (from, { slot, body }) => this.transactions.receive(from, slot, body),
      },
      onLeadershipLost: (slot) => {
        this.groups.resign(slot);
        this.transactions.resign(slot);
      },
    });
  }

  /** False while there is no active controller: metadata cannot change and leaders cannot fail over. */
  get hasController(): boolean {
    return this.availability.controller.hasController;
  }

  /** The controller id for clients. Every node forwards admin requests, so each reports itself. */
  get controller(): NodeId | typeof none {
    return this.hasController ? this.settings.nodeId : none;
  }

  get wall(): number {
    return this.partitions.clock.stamp;
  }

  get effects(): Effects {
    assert(this.#effects !== null, "effects are available only during a step");
    return this.#effects;
  }

  begin(effects: Effects): void {
    this.#effects = effects;
  }

  /** Handles every input except client requests, which go to their API handler. */
  handle(input: Exclude<Input, { kind: "request" }>): void {
    switch (input.kind) {
      case "tick":
        return this.#tick(input.now, input.wall, input.intervalMs);
      case "closed":
        this.availability.onConnectionClosed(input.connection);
        this.shares.onConnectionClosed(input.connection);
        this.groups.onConnectionClosed(input.connection, this.now);
        this.clientLookups.onConnectionClosed(input.connection);
        this.expiring.onConnectionClosed(input.connection);
        this.leaderProbes.onConnectionClosed(input.connection);
        this.work.cancel(input.connection);
        this.fetches.onConnectionClosed(input.connection);
        return this.partitions.reads.onConnectionClosed(input.connection);
      case "controller-state":
        return this.availability.onControllerChange(input.state);
      case "quorum-state":
        this.peerProbes.onQuorumChange(input.quorum);
        return this.clusterHealth.onQuorumChange(input.quorum);
      case "stopping":
        return this.handover.mark(input.hasFinishedWrites);
      case "hand-over":
        this.partitions.producers.writeSnapshots();
        return this.handover.start();
      case "stop":
        this.clientProposals.stop();
        this.groups.resignAll();
        return this.expiring.expireAll();
      case "configured":
        return this.image.configs.updateStatic(input.configs);
      case "certificates":
        this.health.certificatesExpireAt = input.expiresAt;
        return;
      case "links":
        this.health.links = input.links;
        return;
      case "proposed":
        return this.proposals.complete(input.request, input.outcome);
      case "metadata":
        return this.#applyMetadata(input.batches);
      default:
        return this.partitions.handle(input);
    }
  }

  /** Whether work is waiting for ticks, which an idle node would slow down. */
  get isBusy(): boolean {
    return (
      this.partitions.hasBacklog ||
      this.clusterHealth.isBusy ||
      this.rebalancer.isBusy ||
      this.delays.isBusy ||
      this.work.isBusy
    );
  }

  end(): void {
    this.partitions.flush();
    // Delivering a message to this node can queue further ones.
    while (this.transactions.flush() || this.shares.flush() || this.fetches.flush())
      this.partitions.flush();
    this.access.endStep();
    this.#effects = null;
  }

  reply<Q, R>(call: Call<Q, R>, response: R, waited = false): void {
    if (this.access.hasLostGrant(call)) return this.#execute(call);
    this.effects.reply(call, response, waited);
  }

  /** Authorizes and handles the call again in the next tick, unless its client disconnects first. */
  postpone(call: Call): void {
    call.reservation?.park();
    const waiting: Expiring = {
      deadline: this.now,
      connection: call.connection,
      onConnectionClosed: () => void this.expiring.delete(waiting),
      expire: () => {
        this.expiring.delete(waiting);
        this.#execute(call);
      },
    };
    this.expiring.add(waiting);
  }

  /**
   * Responds with an error although the change may still commit. `audited` is the response for the
   * audit log, with REQUEST_TIMED_OUT for each such change.
   */
  replyInDoubt<Q, R>(call: Call<Q, R>, response: R, audited: R): void {
    this.effects.reply(call, response, false, audited);
  }

  /** For the node's own commands. Those of a client go through `clientProposals`. */
  propose<C extends Command>(command: C, done: (outcome: OutcomeOf<C>) => void): void {
    const request = this.proposals.add(done as (outcome: Outcome) => void); // proof: matched by id
    this.effects.propose(request, command);
  }

  onAppend(slot: Slot, records: number, bytes: number): void {
    this.topicCounts.addProduced(slot, records, bytes);
  }

  #tick(now: number, wall: number, intervalMs: number | undefined): void {
    assert(now >= this.now, "monotonic time never decreases");
    this.now = now;
    this.ownWall = wall;
    this.partitions.clock.advance();
    for (const pool of this.#pools) pool.grantWaiting();
    this.work.tick();
    this.partitions.tick(intervalMs);
    this.oversized.tick();
    this.health.tick();
    this.clusterHealth.tick();
    this.rebalancer.tick();
    this.handover.tick();
    this.expiring.tick(now);
    this.fetches.tick(now);
    this.groups.tick(now);
    this.transactions.tick(now);
  }

  #applyMetadata(batches: Uint8Array): void {
    const error = readMetadata(batches, (record, position) => {
      if (record.kind === "moves") this.availability.onMoves(record);
      const keepsEpochs = record.kind === "configs" || record.kind === "placements";
      this.image.apply(record, position, (change) => this.#onMetadataChange(change, keepsEpochs));
      if (record.kind === "snapshot-end") this.partitions.roles.onSnapshotLoaded();
    });
    assert(error === null, "committed metadata can be decoded");
    this.partitions.reserveSlots();
    this.otherLeaders.onMetadataChange();
    this.leaderProbes.onMetadataChange();
    this.shares.onMetadataChange();
  }

  #onMetadataChange(change: MetadataChange, keepsEpochs: boolean): void {
    this.fetches.onMetadataChange(change);
    this.partitions.roles.onMetadataChange(change, keepsEpochs);
    if (change.kind === "epochs-changed") this.availability.onEpochsChange(change.slot);
    else if (change.kind === "topic-deleted") {
      this.availability.onTopicDeleted(change.topic);
      this.groups.onTopicDeleted(change.topic);
      this.topicCounts.remove(change.topic);
    } else if (change.kind === "node-changed") {
      this.clusterHealth.onNodeChange(change.node);
      this.rebalancer.onNodeChange(change.node);
    }
  }
}
