// The control thread's state machine, which replicates cluster metadata with Raft. The Raft leader
// is the controller. It plans each command into a log entry, and the proposing node returns the
// outcome once it has applied that entry (command_intake.ts). A single node runs the same code with
// one voter.
//
//   startup    snapshot-read, replay..., start; then proposals and messages
//   proposal   [forward to the controller] -> plan -> entry -> committed(bytes) -> outcome
//   snapshot   after `snapshotAfterBytes` of entries: ticks -> snapshot -> snapshot-done -> trim
//
// Invariants: an outcome is delivered after the metadata that it depends on; a committed entry is
// durable on a majority of voters.

import { assert } from "../../base/assert.ts";
import type { MemberId, NodeId, LogPosition } from "../../base/ids.ts";
import type { ControllerState, QuorumState } from "../../contracts/host/node_contract.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { type ClusterImage, findDiskConflict, type MetadataChange } from "../metadata/metadata.ts";
import {
  type Configuration,
  type Entry,
  emptyConfiguration,
  Raft,
  type RaftEffects,
  type RaftInput,
  type SnapshotMetadata,
  type Term,
} from "../raft/raft.ts";
import { type DecodeRejection, isRejected } from "../../wire/rejection.ts";
import { CommandIntake } from "./command_intake.ts";
import { type ControlMessage, decodeControl, encodeControl } from "./control_codec.ts";
import type { ControlEffects, ControlInput, ControlOptions } from "./control_contract.ts";
import { Bootstrap } from "./bootstrap.ts";
import { Discovery } from "./discovery.ts";
import { Journal, type Origin } from "./journal.ts";
import { Membership } from "./cluster_membership.ts";
import { historyOf, MetadataReplica } from "./metadata_replica.ts";
import { internalProposer, type Proposals } from "./proposals.ts";
import { initialConfiguration } from "./raft_values.ts";
import { RaftTransfers } from "./raft_transfers.ts";
import { Reachability } from "./reachability.ts";
import { Snapshots } from "./snapshots.ts";

export { encodeImage } from "./image_codec.ts";

export type * from "./control_contract.ts";
export { controlLimits, controlLimitsOf } from "./control_contract.ts";

export class ControlNode {
  /** A peer has reported that this data directory can never rejoin the cluster. */
  isRemoved = false;
  readonly #settings: Settings;
  readonly #options: ControlOptions;
  readonly #journal: Journal;
  readonly #replica: MetadataReplica;
  readonly #snapshots: Snapshots;
  readonly #intake: CommandIntake;
  readonly #proposals: Proposals;
  /** Null until this node has bootstrapped or joined a cluster. */
  #raft: Raft | null = null;
  #startupSnapshot: SnapshotMetadata | null = null;
  readonly #discovery: Discovery = new Discovery(this, {
    send: (node, message) => this.#sendToNode(node, message),
    stepRaft: (input) => this.#stepRaft(input),
  });
  readonly #membership: Membership;
  readonly #transfers = new RaftTransfers(() => this.#options.linkMeter());
  readonly #reachability: Reachability;
  #now = 0;
  #wall = 0;
  /** The term in which this node is the controller, or 0. */
  #leaderTerm: Term = 0;
  #effects: ControlEffects | null = null;
  #hasFailed = false;
  #reportedQuorum: QuorumState | null = null;

  constructor(settings: Settings, options: ControlOptions) {
    this.#settings = settings;
    this.#options = options;
    this.#journal = new Journal(options.limits.journalChunkBytes);
    this.#snapshots = new Snapshots(settings, options.limits);
    this.#replica = new MetadataReplica(settings, options.limits.sliceBytes, !options.hasPeers, {
      committed: (batches) => this.#out.committed(batches),
      readSnapshot: () => this.#out.readSnapshot(),
      changed: (change) => this.#onMetadataChange(change),
      rebuilt: (index) => this.#out.log("info", "metadata-rebuilt", { index }),
      fatal: (event, reason) => this.#fatal(event, reason),
    });
    this.#membership = new Membership(settings.nodeId, options);
    this.#reachability = new Reachability(settings.nodeId, options.electionTimeoutMs);
    this.#intake = new CommandIntake({
      settings,
      member: options.member,
      journal: this.#journal,
      replica: this.#replica,
      discovery: this.#discovery,
      membership: this.#membership,
      raft: () => this.#raft,
      effects: () => this.#out,
      stepRaft: (input) => this.#stepRaft(input),
      sendToNode: (node, message) => this.#sendToNode(node, message),
      watch: (node) => this.#transfers.watch(node),
      logMalformed: (from, rejection) => this.#logMalformed(from, rejection),
    });
    this.#proposals = this.#intake.proposals;
  }

  get image(): ClusterImage {
    return this.#replica.image;
  }

  /** No proposal, journal write or work on a snapshot is pending. */
  get isIdle(): boolean {
    if (this.#replica.isLoading || this.#snapshots.isBuilding) return false;
    return this.#proposals.isIdle && this.#journal.isIdle;
  }

  /** Whether there are other nodes, or bootstrap servers to discover. */
  get hasPeers(): boolean {
    const { configuration } = this.#raft ?? { configuration: emptyConfiguration };
    return (
      this.#options.hasPeers || configuration.voters.length + configuration.learners.length > 1
    );
  }

  /** The Raft membership. */
  get members(): Configuration {
    return this.#raft?.configuration ?? emptyConfiguration;
  }

  /** The longest recent wait for the disk, as this node's heartbeats report it. */
  get reportedDiskWaitMs(): number {
    return this.#membership.report.diskWaitMs;
  }

  get address(): { readonly host: string; readonly port: number } {
    return this.#options.address();
  }

  /** Null until this node has bootstrapped or joined a cluster. */
  get clusterId(): string | null {
    if (this.#raft === null) return null;
    return this.#journal.origin?.clusterId ?? this.image.clusterId;
  }

  /** The controller, or null if none is known or connected. */
  get leader(): NodeId | null {
    const leader = this.#raft?.leader ?? null;
    if (leader === null) return null;
    return leader === this.#options.member
      ? this.#settings.nodeId
      : (this.#discovery.nodeByMember.get(leader) ?? null);
  }

  /** Returns the state if it has changed since the last call. */
  pollControllerState(): ControllerState | null {
    return this.#reachability.poll(this.image, this.members);
  }

  /** Returns the state of the quorum if it has changed since the last call. */
  pollQuorum(): QuorumState | null {
    const controller = this.leader;
    const term = this.#raft?.term ?? 0;
    const { voters } = this.members;
    const last = this.#reportedQuorum;
    const snapshotBytes = this.#raft?.snapshotBytes ?? 0;
    const isSame = last?.controller === controller && last.term === term && last.voters === voters;
    const disconnected = this.#discovery.disconnected(this.#settings.nodeId);
    if (isSame && last.snapshotBytes === snapshotBytes && last.disconnected === disconnected)
      return null;
    this.#reportedQuorum = { controller, term, voters, snapshotBytes, disconnected };
    return this.#reportedQuorum;
  }

  /** Returns batches that build the committed image. `snapshot` is the durable one. */
  copyMetadata(snapshot: Uint8Array | null): readonly Uint8Array[] {
    assert(this.#raft !== null, "the node is in a cluster");
    const { state, entries } = historyOf(snapshot, this.#raft, this.#raft.applied);
    return [state, ...entries];
  }

  step(input: ControlInput, effects: ControlEffects): void {
    assert(this.#effects === null, "steps are not reentrant");
    if (this.#hasFailed) return;
    this.#effects = effects;
    const termBefore = this.#leaderTerm;
    this.#handleInput(input);
    // The first job of a new controller is usually to fence the previous one.
    if (this.#leaderTerm > termBefore) this.#maintainMembership();
    this.#processProposals();
    if (this.#raft !== null)
      this.#snapshots.takeIfDue(this.#replica, this.#raft, this.#now, this.#wall, effects);
    if (this.#discovery.hasPeerChanges)
      effects.setPeers(this.#discovery.pollPeers(this.#settings.nodeId));
    this.#effects = null;
  }

  get #out(): ControlEffects {
    assert(this.#effects !== null, "effects are used only during a step");
    return this.#effects;
  }

  #handleInput(input: ControlInput): void {
    switch (input.kind) {
      case "tick":
        return this.#tick(input.now, input.wall);
      case "snapshot-read":
        this.#startupSnapshot = this.#replica.read(input.bytes)?.mark ?? null;
        if (this.#startupSnapshot !== null) this.#journal.snapshot = this.#startupSnapshot;
        return;
      case "replay": {
        const rejection = this.#journal.replay(input.batches);
        return rejection === null ? undefined : this.#fatal("journal-unreadable", rejection.reason);
      }
      case "replay-corrupt":
        return this.#journal.markCorrupt(input.offset);
      case "start":
        return this.#start();
      case "stopping":
        for (const voter of this.members.voters) this.#send(voter, { kind: "stopping" });
        return void this.#membership.stopping.add(this.#settings.nodeId);
      case "leave":
        return this.#transferLeadership();
      case "propose":
        return this.#intake.propose(input.request, input.command);
      case "appended": {
        const newest = this.#journal.onProgress(input.durable, input.credit, this.#append);
        if (newest > 0) this.#stepRaft({ kind: "persisted", position: newest as LogPosition }); // proof: from the journal
        return;
      }
      case "snapshot-done":
      case "snapshot-failed":
        return this.#snapshots.onWritten(input, this.#replica, this.#out, (each) =>
          this.#stepRaft(each),
        );
      case "servers-discovered":
        return this.#discovery.bootstrap?.setServers(input.nodes);
      case "peer-up":
        return this.#onPeerUp(input.node, input.member);
      case "peer-down":
        return this.#onPeerDown(input.node, input.isRejected);
      case "inbound-closed":
        return this.#proposals.onInboundClosed(input.node);
      case "frame":
        this.#transfers.onFrame(input.from);
        this.#handleMessage(input.from, input.bytes);
        return this.#proposals.onFrame(input.from);
    }
  }

  // Startup.

  #start(): void {
    const { member, hasPeers } = this.#options;
    const { nodeId, clusterId } = this.#settings;
    if (this.#journal.isTorn) return this.#fatal("journal-torn", tornJournalMessage);
    if (!this.#journal.isEmpty) return this.#restart();
    if (this.#startupSnapshot !== null)
      return this.#fatal("journal-missing", "a snapshot exists, but the log after it is missing");
    if (hasPeers) {
      this.#discovery.bootstrap = new Bootstrap({ node: nodeId, member, clusterId });
      return;
    }
    this.#join({ clusterId, configuration: initialConfiguration([member], 1) });
  }

  #restart(): void {
    this.#startRaft(true);
    // Before the first connection, because the peers know this member under its original's node ID.
    const conflict = findDiskConflict(this.image, this.#settings.nodeId, this.#options.member);
    if (conflict !== null && !this.#hasFailed) this.#fatal("node-rejected", conflict);
  }

  #transferLeadership(): void {
    if (this.#leaderTerm === 0) return;
    const { voters = [] } = this.#raft?.configuration ?? {};
    const next = voters.find((voter) => {
      const node = this.#discovery.nodeByMember.get(voter);
      if (voter === this.#options.member || node === undefined) return false;
      return !this.#membership.stopping.has(node);
    });
    if (next !== undefined) this.#stepRaft({ kind: "transfer", to: next });
  }

  /** Records the cluster in an empty journal and starts Raft. */
  #join(origin: Origin): void {
    this.#journal.begin(origin, this.#append);
    this.#discovery.bootstrap = null;
    this.#startRaft(false);
    const { clusterId, configuration } = origin;
    const voters = configuration.voters.length;
    this.#out.log("info", voters > 0 ? "cluster-bootstrapped" : "cluster-joined", {
      clusterId,
      voters,
    });
  }

  #startRaft(isUnverified: boolean): void {
    const { member, electionTimeoutMs, heartbeatMs, limits } = this.#options;
    const configuration = this.#journal.origin?.configuration ?? emptyConfiguration;
    const mark = this.#startupSnapshot ?? { index: 0, term: 0, configuration, bytes: 0 };
    const { seed } = this.#settings;
    const settings = { member, electionTimeoutMs, heartbeatMs, seed, limits: limits.raft };
    const stored = this.#journal.takeState(mark);
    this.#replica.checkStoredLevel(member, stored.entries);
    if (this.#hasFailed) return;
    this.#raft = new Raft(settings, { ...stored, isUnverified });
    if (this.#raft.isUnrecoverable)
      return this.#fatal("journal-corrupt", "there is no other replica to repair it from");
    this.#stepRaft({ kind: "tick", now: this.#now });
  }

  // Raft.

  #stepRaft(input: RaftInput): void {
    const raft = this.#raft;
    if (raft === null || this.#hasFailed) return;
    raft.step(input, this.#raftEffects);
    if (raft.hasDiverged) return this.#fatal("metadata-diverged", divergedMessage);
    const leaderTerm = raft.role === "leader" ? raft.term : 0;
    if (leaderTerm === this.#leaderTerm) return;
    if (this.#leaderTerm > 0) this.#proposals.abandon();
    this.#leaderTerm = leaderTerm;
    if (leaderTerm > 0) this.#replica.becomeLeader(raft);
  }

  readonly #append = (offset: number, batch: Uint8Array): LogPosition =>
    this.#out.append(offset, batch);

  readonly #raftEffects: RaftEffects = {
    send: (message) => {
      this.#send(message.to, message);
      const node = this.#discovery.nodeByMember.get(message.to);
      if (message.kind === "heartbeat" && node !== undefined)
        this.#transfers.onSent(message.to, node);
    },
    sendChunk: (chunk, bytesMax) => {
      const { snapshot, position } = chunk;
      const part = this.#snapshots.readChunk(snapshot.index, position, bytesMax, this.#out);
      if (part !== null) this.#send(chunk.to, { ...chunk, chunk: part });
    },
    persist: (write) => this.#journal.write(write, this.#append),
    apply: (entry) => this.#apply(entry),
    receiveChunk: (mark, position, chunk) =>
      this.#snapshots.receive(mark, position, chunk, this.#now, this.#out),
    restore: (mark) => {
      this.#proposals.abandon();
      this.#snapshots.restore(mark, this.#replica, this.#out);
    },
    trim: (index) => this.#out.trim(this.#journal.trim(index)),
    // Outcomes are delivered from `#apply`.
    outcome: () => {},
    readable: (request) => this.#intake.completeRead(request, true),
    readRejected: (request) => this.#intake.completeRead(request, false),
    log: (level, event, fields) => this.#out.log(level, event, fields),
  };

  #send(to: MemberId, message: ControlMessage): void {
    const node = this.#discovery.nodeByMember.get(to);
    if (node !== undefined) this.#sendToNode(node, message);
  }

  #sendToNode(node: NodeId, message: ControlMessage): void {
    this.#out.send(node, encodeControl(message));
  }

  #apply(entry: Entry): void {
    const { index, term } = entry;
    if (this.#raft !== null) this.#replica.apply(entry, this.#raft);
    if (this.#hasFailed) return;
    if (entry.kind === "configuration" && this.#leaderTerm > 0) {
      const { voters, learners } = entry.configuration;
      const counts = { voters: voters.length, learners: learners.length };
      this.#out.log("info", "metadata-members", counts);
    }
    this.#proposals.onApplied(index, term);
  }

  #onMetadataChange(change: MetadataChange): void {
    if (change.kind !== "node-changed") return;
    this.#discovery.hasPeerChanges = true;
    this.#membership.onNodeChange(change.node, this.image.nodeOf(change.node));
  }

  #processProposals(): void {
    const raft = this.#raft;
    if (raft !== null && this.#leaderTerm > 0) this.#intake.plan(raft);
    else this.#intake.forward(this.leader);
  }

  // Peers.

  #tick(now: number, wall: number): void {
    assert(now >= this.#now, "monotonic time does not go backward");
    const elapsedMs = now - this.#now;
    this.#now = now;
    this.#wall = wall;
    this.#intake.tick(now, wall);
    if (this.#raft !== null && this.#leaderTerm === 0) this.#replica.dropOverwritten(this.#raft);
    this.#replica.tick();
    if (this.#raft !== null) this.#snapshots.dropOvertaken(this.#raft.applied);
    this.#snapshots.tick(this.#out);
    // A starved node's metadata is as stale as if it had no controller.
    const isStarved = this.#raft?.isStarved === true;
    this.#reachability.tick(now, isStarved ? null : this.leader);
    this.#proposals.expire(now, this.leader, isStarved);
    this.#membership.tick(now);
    const rotatesHeartbeats = this.#membership.ring.isEnabled;
    // A controller without a current image could not fence a node.
    const { isLoading } = this.#replica;
    if (this.#raft !== null) this.#reportTransfers(this.#raft, elapsedMs);
    this.#stepRaft({ kind: "tick", now, rotatesHeartbeats, isLoading });
    this.#membership.sample(this.image, this.#raft?.journalWaitMs ?? 0);
    this.#maintainMembership();
    if (this.#raft !== null) this.#replaceSilentController(this.#raft);
    if (this.#raft?.isSendingSnapshot === false) this.#snapshots.releaseOutgoing();
    const origin = this.#discovery.greet(now, this.#raft, this.#options.isReplacement);
    if (origin !== null) this.#join(origin);
  }

  #reportTransfers(raft: Raft, elapsedMs: number): void {
    const { leader } = this;
    if (raft.role === "leader")
      for (const member of this.#transfers.pollFollowers(this.#now, raft.configuration.voters))
        this.#stepRaft({ kind: "member-progress", member });
    else if (this.#transfers.pollLeader(this.#now, leader) && raft.leader !== null) {
      if (leader !== null) this.#proposals.postpone(leader, elapsedMs);
      this.#stepRaft({ kind: "member-progress", member: raft.leader });
    }
  }

  /** A controller that is only paused keeps its grace, and loses its role after the election timeout. */
  #replaceSilentController(raft: Raft): void {
    const { leader } = this;
    if (leader === null || raft.leader === null || this.#leaderTerm > 0) return;
    if (!this.#membership.isSilent(leader, raft.leaderSilenceMs)) return;
    if (raft.configuration.voters.includes(this.#options.member))
      this.#stepRaft({ kind: "member-failed", member: raft.leader });
  }

  /** From the first chunk of the controller's snapshot until the data thread has applied it. */
  get isLoadingSnapshot(): boolean {
    const isApplied = this.#options.dataIndex() >= this.#replica.restoredIndex;
    return !isApplied || this.#snapshots.isReceiving(this.#now);
  }

  /** The node cannot serve yet, so it must not regain its leaderships. */
  get #isStarting(): boolean {
    const { nodeId, bootId } = this.#settings;
    return this.isLoadingSnapshot || this.image.nodeOf(nodeId)?.bootId !== bootId;
  }

  #sendHeartbeats(raft: Raft): void {
    const { nodeId, bootId } = this.#settings;
    // A new node registers before it has received the snapshot that names the voters.
    const known = raft.configuration.voters;
    const voters =
      raft.leader === null || known.includes(raft.leader) ? known : [...known, raft.leader];
    const membership = this.#membership;
    const { ring } = membership;
    membership.updateRing(this.image, raft.configuration);
    const dataAgeMs = membership.pollHeartbeat(this.#isStarting);
    if (dataAgeMs !== null) {
      const heartbeat = {
        kind: "node-heartbeat",
        bootId,
        dataAgeMs,
        ...membership.report,
      } as const;
      const isRegistered = this.image.nodeOf(nodeId)?.bootId === bootId;
      for (const monitor of ring.monitors) this.#sendToNode(monitor, heartbeat);
      if (
        ring.monitors.length === 0 ||
        !isRegistered ||
        membership.hasReport ||
        this.leader === null ||
        !membership.isSelfAlive
      )
        for (const voter of voters) this.#send(voter, heartbeat);
    }
    for (const node of membership.pollLateReports()) {
      membership.onLateReport(node);
      for (const voter of voters) this.#send(voter, { kind: "heartbeat-late", node });
    }
    if (this.#leaderTerm > 0 || voters.includes(this.#options.member))
      for (const node of membership.pollHeartbeatRequests(this.image, raft))
        this.#sendToNode(node, { kind: "heartbeat-request" });
  }

  /** Sends heartbeats. The controller also fences nodes and rebalances leaders. */
  #maintainMembership(): void {
    const raft = this.#raft;
    if (raft === null) return;
    this.#sendHeartbeats(raft);
    if (this.#leaderTerm === 0 || this.#replica.isLoading) return;
    for (const command of this.#membership.pollCommands(this.image)) {
      const { kind, node } = command;
      const failure = { node, ...this.#membership.describeFailure(node) };
      const isStopping = this.#membership.stopping.has(node);
      const onCommitted = (): void => {
        if (kind === "unfence") this.#out.log("info", "node-unfenced", { node });
        else if (kind !== "fence") this.#out.log("warn", "node-lost", failure);
        else if (isStopping) this.#out.log("info", "node-stopped", { node });
        else this.#out.log("warn", "node-fenced", failure);
      };
      this.#proposals.add({ ...internalProposer, onCommitted }, command, this.#now);
    }
    const transfer = this.#membership.pollLeaderTransfers(this.image);
    if (transfer !== null) {
      this.#out.log("info", "leaders-rebalanced", { partitions: transfer.partitions.length });
      this.#proposals.add(internalProposer, transfer, this.#now);
    }
    const drained = this.#membership.pollDrains(this.image);
    if (drained !== null) this.#proposals.add(internalProposer, drained, this.#now);
    if (this.#membership.pollDrainCheck(this.image))
      this.#proposals.add(internalProposer, { kind: "resume-drains" }, this.#now);
    const voterChange = this.#membership.pollVoterChange(this.image, raft.configuration);
    if (voterChange !== null) this.#stepRaft({ kind: "change", request: 0, ...voterChange });
    this.#avoidImpairedNodes(raft);
  }

  #avoidImpairedNodes(raft: Raft): void {
    const { image } = this;
    const to = this.#membership.pollSuccessor(image, raft, 4 * this.#options.electionTimeoutMs);
    if (to !== null) this.#stepRaft({ kind: "transfer", to });
    for (const command of this.#membership.pollMarks(image)) {
      const { node, isDiskImpaired, isIsolated } = command;
      const waitMs = this.#membership.disks.waitMsOf(node);
      if (isDiskImpaired !== image.nodeOf(node)?.isDiskImpaired) {
        if (isDiskImpaired) this.#out.log("warn", "node-disk-impaired", { node, waitMs });
        else this.#out.log("info", "node-disk-recovered", { node });
      }
      if (isIsolated !== image.nodeOf(node)?.isIsolated) {
        if (isIsolated) this.#out.log("warn", "node-isolated", { node });
        else this.#out.log("info", "node-reconnected", { node });
      }
      this.#proposals.add(internalProposer, command, this.#now);
    }
  }

  #onPeerUp(node: NodeId, member: MemberId): void {
    this.#discovery.onPeerUp(node, member);
    // A process that keeps starting without the node's disk must not postpone its fencing or rebuild.
    if ((this.image.nodeOf(node)?.memberId ?? member) === member)
      this.#membership.onProcessStart(node);
    this.#reachability.refused.delete(node);
    this.#stepRaft({ kind: "member-connected", member });
  }

  #onPeerDown(node: NodeId, isRefused: boolean): void {
    const member = this.#discovery.onPeerDown(node);
    if (isRefused) this.#reachability.refused.add(node);
    const dead = this.#membership.onPeerDown(node, member, isRefused);
    if (dead !== null) {
      this.#stepRaft({ kind: "member-failed", member: dead });
      this.#maintainMembership();
    }
    this.#proposals.onDisconnect(node);
  }

  #handleMessage(from: NodeId, bytes: Uint8Array): void {
    const message = decodeControl(bytes);
    if (isRejected(message)) return this.#logMalformed(from, message);
    switch (message.kind) {
      case "greeting":
        this.#reachability.onGreeting(from);
        if (this.#leaderTerm > 0 && this.image.nodeOf(from) !== undefined)
          this.#membership.onAnnouncement(from);
        return this.#discovery.onGreeting(from, message, this.#raft, this.#journal.origin);
      case "invitation": {
        const { clusterId, configuration } = message;
        if (this.#discovery.bootstrap !== null) this.#join({ clusterId, configuration });
        return;
      }
      case "removed":
        if (this.isRemoved || message.member !== this.#options.member) return;
        // Exiting would also stop the other nodes of its machine.
        this.isRemoved = true;
        return this.#out.log("warn", "node-removed", removedFields);
      case "node-rejected":
        return message.member === this.#options.member
          ? this.#fatal("node-rejected", message.reason)
          : undefined;
      case "redirect":
        return this.#discovery.onRedirect(message);
      case "node-heartbeat":
        if (this.image.nodeOf(from)?.bootId !== message.bootId) {
          this.#reachability.unregistered.add(from);
          return this.#membership.onProcessStart(from);
        }
        this.#reachability.unregistered.delete(from);
        this.#membership.onReport(from, message);
        return this.#membership.onHeartbeat(from, message.dataAgeMs);
      case "heartbeat-request": {
        const dataAgeMs = this.#membership.dataAgeMs(this.#isStarting);
        const { bootId } = this.#settings;
        const { report } = this.#membership;
        return this.#sendToNode(from, { kind: "node-heartbeat", bootId, dataAgeMs, ...report });
      }
      case "stopping":
        return void this.#membership.stopping.add(from);
      case "heartbeat-late":
        return this.#membership.onLateReport(message.node);
      case "command-request":
        return this.#intake.onRequest(from, message);
      case "command-response":
        return this.#intake.onResponse(from, message);
      default:
        // A copy of a member's disk must not vote or acknowledge in its name.
        if (this.#discovery.isCopy(from, message.from)) return;
        this.#transfers.onRaftMessage(message.from);
        return this.#stepRaft({ kind: "message", message });
    }
  }

  #logMalformed(from: NodeId, { reason }: DecodeRejection): void {
    this.#out.log("error", "peer-message-unreadable", { from, reason });
  }

  #fatal(event: string, reason: string): void {
    this.#hasFailed = true;
    this.#out.fatal(event, { index: this.image.index, reason });
  }
}

const removedFields = {
  reason: "this node was removed from the cluster, or another data directory has replaced this one",
  remedy:
    'stop it; "pyralog recover --from" can read its records, and a new node needs an empty data directory',
};
const tornJournalMessage =
  "the latest journal record is corrupt, so this node's Raft vote is unknown; if the cluster has other voters, restart this node with an empty data directory and cluster.replace_node = true";

const divergedMessage =
  'this node has committed metadata that the controller lacks, because disks were restored to an earlier time; keep this data directory for "pyralog recover --from", and start the node with an empty one and cluster.replace_node = true';
