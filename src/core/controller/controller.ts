// The control thread's state machine, which replicates cluster metadata with Raft. The Raft leader
// is the controller. It plans each command into a log entry, and the proposing node returns the
// outcome once it has applied that entry. A single node runs the same code with one voter.
//
//   startup    snapshot-read, replay..., start; then proposals and messages
//   proposal   [forward to the controller] -> plan -> entry -> committed(bytes) -> outcome
//   snapshot   after `snapshotAfterBytes` of entries: ticks -> snapshot -> snapshot-done -> trim
//
// Invariants: an outcome is delivered after the metadata that it depends on; a committed entry is
// durable on a majority of voters; a command is planned only when the store can accept it.

import { noBytes } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import type { Command, Outcome, QuorumMember } from "../../contracts/host/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type MemberId,
  metadataIndex,
  type NodeId,
  none,
  type LogPosition,
} from "../../base/ids.ts";
import {
  commandBytesMax,
  metadataEntryBytesMax,
  planningWorkPerTick,
} from "../../limits/limits.ts";
import type { ControllerState, QuorumState } from "../../contracts/host/node_contract.ts";
import { Random } from "../../base/random.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import {
  type ClusterImage,
  findDiskConflict,
  findIdConflict,
  isBulk,
  type MetadataChange,
  plan,
  planningWorkOf,
  planRestore,
  tooLarge,
  validateUnregister,
} from "../metadata/metadata.ts";
import {
  type Configuration,
  type Entry,
  type Index,
  emptyConfiguration,
  Raft,
  type RaftEffects,
  type RaftInput,
  type SnapshotMetadata,
  type Term,
} from "../raft/raft.ts";
import { decodeMetadata, encodeMetadata } from "../../wire/metadata_records.ts";
import { type DecodeRejection, isRejected } from "../../wire/rejection.ts";
import { tryEncode } from "../../wire/writer.ts";
import {
  type CommandRequest,
  type ControlMessage,
  decodeControl,
  encodeControl,
} from "./control_codec.ts";
import { decodeCommand, decodeOutcome, encodeCommand, encodeOutcome } from "./command_codec.ts";
import type { ControlEffects, ControlInput, ControlOptions } from "./control_contract.ts";
import { Bootstrap } from "./bootstrap.ts";
import { Discovery } from "./discovery.ts";
import { Journal, type Origin } from "./journal.ts";
import { Membership } from "./cluster_membership.ts";
import { historyOf, MetadataReplica } from "./metadata_replica.ts";
import {
  type Proposer,
  duplicateNode,
  internalProposer,
  internalRequest,
  type Proposal,
  Proposals,
  timedOut,
  unknownCommand,
} from "./proposals.ts";
import { initialConfiguration } from "./raft_values.ts";
import { Reachability } from "./reachability.ts";
import { Snapshots } from "./snapshots.ts";

export { encodeImage } from "./image_codec.ts";

export type * from "./control_contract.ts";
export { controlLimits, controlLimitsOf } from "./control_contract.ts";

/** Keeps the control thread's random streams separate from the data thread's. */
const randomStream = 0x10000;

export class ControlNode {
  /** A peer has reported that this data directory can never rejoin the cluster. */
  isRemoved = false;
  readonly #settings: Settings;
  readonly #options: ControlOptions;
  readonly #journal: Journal;
  readonly #replica: MetadataReplica;
  readonly #snapshots: Snapshots;
  readonly #proposals: Proposals;
  /** Proposals waiting for Raft to confirm leadership, by read request. */
  readonly #reads = new Map<number, Proposal>();
  #lastRead = 0;
  /** Null until this node has bootstrapped or joined a cluster. */
  #raft: Raft | null = null;
  #startupSnapshot: SnapshotMetadata | null = null;
  readonly #discovery: Discovery = new Discovery(this, {
    send: (node, message) => this.#sendToNode(node, message),
    stepRaft: (input) => this.#stepRaft(input),
  });
  readonly #membership: Membership;
  readonly #reachability: Reachability;
  #random: Random | null = null;
  /** The `planningWorkOf` of the commands since the last tick. */
  #planningWork = 0;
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
    this.#proposals = new Proposals((proposer, outcome, index) =>
      this.#respond(proposer, outcome, index),
    );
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
    const [controller, term, { voters }] = [this.leader, this.#raft?.term ?? 0, this.members];
    const [last, snapshotBytes] = [this.#reportedQuorum, this.#raft?.snapshotBytes ?? 0];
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
      case "propose": {
        const proposer = { node: null, bootId: this.#settings.bootId, request: input.request };
        // Bounds the planning work, and the messages to and from the active controller.
        const encoded = tryEncode(() => encodeCommand(input.command));
        if (encoded === null || encoded.byteLength > commandBytesMax)
          return this.#respond(proposer, tooLarge, 0);
        return this.#proposals.add(proposer, input.command, this.#now);
      }
      case "appended": {
        const newest = this.#journal.onProgress(input.durable, input.credit, this.#append);
        if (newest > 0) this.#stepRaft({ kind: "persisted", position: newest as LogPosition }); // proof: from the journal
        return;
      }
      case "snapshot-done":
      case "snapshot-failed":
        return this.#onSnapshotWritten(input.index, input.kind === "snapshot-done");
      case "servers-discovered":
        return this.#discovery.bootstrap?.setServers(input.nodes);
      case "peer-up":
        return this.#onPeerUp(input.node, input.member);
      case "peer-down":
        return this.#onPeerDown(input.node, input.isRejected);
      case "inbound-closed":
        return this.#proposals.onInboundClosed(input.node);
      case "frame":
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
    send: (message) => this.#send(message.to, message),
    sendChunk: (chunk, bytesMax) => {
      const { snapshot, position } = chunk;
      const part = this.#snapshots.readChunk(snapshot.index, position, bytesMax, this.#out);
      if (part !== null) this.#send(chunk.to, { ...chunk, chunk: part });
    },
    persist: (write) => this.#journal.write(write, this.#append),
    apply: (entry) => this.#apply(entry),
    receiveChunk: (mark, position, chunk) => this.#receiveSnapshotChunk(mark, position, chunk),
    restore: (mark) => this.#restore(mark),
    trim: (index) => this.#out.trim(this.#journal.trim(index)),
    // Outcomes are delivered from `#apply`.
    outcome: () => {},
    readable: (request) => this.#completeRead(request, true),
    readRejected: (request) => this.#completeRead(request, false),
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

  // Proposals.

  #processProposals(): void {
    const { leader } = this;
    if (this.#raft !== null && this.#leaderTerm > 0) this.#plan(this.#raft);
    else this.#proposals.forward(leader, (proposal) => this.#forward(leader, proposal));
    if (this.#raft !== null) this.#snapshotIfDue(this.#raft);
  }

  #forward(leader: NodeId | null, { bootId, request, command }: Proposal): boolean {
    if (leader === null) return false;
    const isRolledBack = command.kind === "register" && this.#raft?.hasLostEntries === true;
    if (isRolledBack)
      this.#out.log("warn", "disk-rolled-back", { node: command.node, reason: rolledBackMessage });
    this.#sendToNode(leader, {
      kind: "command-request",
      bootId,
      request,
      // The node needs the same repair as after a failed fsync.
      command: encodeCommand(
        isRolledBack ? { ...command, failedBoot: command.bootCount } : command,
      ),
    });
    return true;
  }

  /** Plans queued proposals until the store is full. */
  #plan(raft: Raft): void {
    if (this.#replica.isLoading) return;
    const { waiting } = this.#proposals;
    const deferred: Proposal[] = [];
    let count = 0;
    for (const proposal of waiting) {
      const mustWait = this.#planningWork >= planningWorkPerTick && isBulk(proposal.command);
      if (mustWait || this.#removeOldMember(raft, proposal)) deferred.push(proposal);
      else if (!this.#accept(raft, proposal)) break;
      count += 1;
    }
    waiting.splice(0, count, ...deferred);
  }

  /**
   * Before a node registers with a new disk or is unregistered, its old member ID must leave the
   * Raft group so that it can never vote again. Returns true if the proposal must wait for that.
   * The new disk takes over the vote in the same change. Otherwise the node would look recovered
   * while two voters remain, and one more failure would end the quorum.
   */
  #removeOldMember(raft: Raft, { command }: Proposal): boolean {
    if (command.kind !== "register" && command.kind !== "unregister") return false;
    if (command.kind === "unregister" && validateUnregister(this.image, command) !== null)
      return false;
    if (command.kind === "register" && findIdConflict(this.image, command) !== null) return false;
    const old = this.image.nodeOf(command.node)?.memberId;
    if (old === undefined || (command.kind === "register" && command.diskId === old)) return false;
    const { voters, learners, outgoing } = raft.configuration;
    // A connected member is not removed. Planning rejects the conflicting command instead.
    const isUsed = old === this.#options.member || this.#discovery.nodeByMember.has(old);
    if (isUsed || ![...voters, ...learners, ...outgoing].includes(old)) return false;
    const isNewVoter = (member: MemberId): boolean =>
      command.kind === "register" && member === command.diskId && voters.includes(old);
    this.#stepRaft({
      kind: "change",
      request: 0,
      voters: [...voters.filter((member) => member !== old), ...learners.filter(isNewVoter)],
      learners: learners.filter((member) => member !== old && !isNewVoter(member)),
    });
    return true;
  }

  /** If two running processes have the same node ID, the one that registered first wins. */
  #isDuplicateNode({ command }: Proposal): boolean {
    if (command.kind !== "register") return false;
    const old = this.image.nodeOf(command.node)?.memberId;
    return old !== undefined && old !== command.diskId && this.#discovery.nodeByMember.has(old);
  }

  /**
   * Returns false if the log cannot accept the entry now. The proposal is then planned again later.
   */
  #accept(raft: Raft, proposal: Proposal): boolean {
    if (this.#isDuplicateNode(proposal)) {
      this.#respond(proposal, duplicateNode, 0);
      return true;
    }
    const hasRoom = (bytes: number) => this.#journal.canAccept(bytes) && raft.canPropose(bytes);
    // Every input gets here while the proposal waits, and planning a large one takes milliseconds.
    if (proposal.entryBytes !== undefined && !hasRoom(proposal.entryBytes)) return false;
    // Seeding with the metadata index keeps successive controllers from repeating topic IDs.
    this.#random ??= new Random(this.#settings.seed, randomStream + this.image.index);
    let { command } = proposal;
    if (isBulk(command))
      for (const work of planningWorkOf(this.image, command)) this.#planningWork += work;
    if (command.kind === "resigns") {
      const { disks } = this.#membership;
      const resigns = command.resigns.filter((each) => !disks.isWaitingForDisks(this.image, each));
      command = { ...command, resigns };
    }
    if (command.kind === "describe-quorum") {
      // Partition leaders use this as a read barrier, so a deposed controller must not respond.
      this.#reads.set(++this.#lastRead, proposal);
      this.#stepRaft({ kind: "read", request: this.#lastRead });
      return true;
    }
    const { records, outcome, validated } =
      command.kind === "restore"
        ? planRestore(this.image, decodeMetadata(command.records))
        : plan(this.image, command, this.#random);
    const base = metadataIndex(this.image.index + 1);
    const planned = validated ?? records;
    const payload =
      planned.length === 0 ? noBytes : tryEncode(() => encodeMetadata(planned, base, this.#wall));
    if (payload === null || payload.byteLength > metadataEntryBytesMax) {
      this.#respond(proposal, tooLarge, 0);
      return true;
    }
    if (records.length > 0) {
      proposal.entryBytes = payload.byteLength;
      if (!hasRoom(payload.byteLength)) return false;
      const index = raft.last + 1;
      this.#stepRaft({ kind: "propose", request: index, payload });
      if (raft.last < index) return false;
      this.#replica.append(records, base, { index, term: raft.term });
    }
    // A command that the controller has repeated changes nothing, and is not logged again.
    if (records.length === 0 && proposal.request === internalRequest) return true;
    this.#proposals.addPlanned(proposal, outcome, raft.last, raft.term, raft.applied);
    if (outcome.kind === "register" && outcome.result.code === ErrorCode.NONE)
      this.#logRegistration(proposal.command, outcome.result.message);
    return true;
  }

  #completeRead(request: number, isConfirmed: boolean): void {
    const proposal = this.#reads.get(request);
    assert(proposal !== undefined && this.#raft !== null, "a read completes once");
    this.#reads.delete(request);
    if (isConfirmed) this.#respond(proposal, this.#describe(this.#raft), this.#raft.applied);
    else this.#respond(proposal, timedOut("the controller could not confirm its leadership"), 0);
  }

  #describe(raft: Raft): Outcome {
    const nodes = new Map([...this.image.nodes()].map(({ memberId, node }) => [memberId, node]));
    const progressOf = (member: MemberId): QuorumMember => ({
      member,
      node: nodes.get(member) ?? none,
      end: raft.matchOf(member) + 1,
    });
    const { voters, learners } = raft.configuration;
    return {
      kind: "describe-quorum",
      leader: this.#settings.nodeId,
      term: raft.term,
      committed: raft.commit + 1,
      voters: voters.map(progressOf),
      learners: learners.map(progressOf),
    };
  }

  #logRegistration(command: Command, warning: string | null): void {
    if (command.kind !== "register") return;
    const { index, partitionCount } = this.image;
    const fields = { node: command.node, incarnation: index, partitions: partitionCount };
    this.#out.log("info", "registered", fields);
    if (warning !== null)
      this.#out.log("warn", "disk-rolled-back", { node: command.node, reason: warning });
  }

  #respond(proposer: Proposer, outcome: Outcome | null, index: Index): void {
    if (proposer.request === internalRequest)
      return outcome?.kind === "rejected" ? undefined : proposer.onCommitted?.();
    if (proposer.node === null) {
      assert(outcome !== null, "a local proposal always has an outcome");
      if (outcome.kind === "register") this.#replica.startPublishing();
      return this.#out.outcome(proposer.request, outcome);
    }
    const { bootId, request } = proposer;
    const bytes = outcome === null ? null : encodeOutcome(outcome);
    this.#sendToNode(proposer.node, {
      kind: "command-response",
      bootId,
      request,
      index,
      outcome: bytes,
    });
  }

  // Peers.

  #tick(now: number, wall: number): void {
    assert(now >= this.#now, "monotonic time does not go backward");
    this.#now = now;
    this.#wall = wall;
    this.#planningWork = 0;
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
    this.#stepRaft({ kind: "tick", now, rotatesHeartbeats, isLoading });
    this.#membership.sample(this.image, this.#raft?.journalWaitMs ?? 0);
    this.#maintainMembership();
    if (this.#raft !== null) this.#replaceSilentController(this.#raft);
    if (this.#raft?.isSendingSnapshot === false) this.#snapshots.releaseOutgoing();
    const origin = this.#discovery.greet(now, this.#raft, this.#options.isReplacement);
    if (origin !== null) this.#join(origin);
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
        return this.#handleCommandRequest(from, message);
      case "command-response": {
        if (message.bootId !== this.#settings.bootId) return;
        const { request, index } = message;
        const outcome = message.outcome === null ? null : decodeOutcome(message.outcome);
        if (isRejected(outcome)) return this.#logMalformed(from, outcome);
        return this.#proposals.onResponse(request, outcome, index, this.#raft?.applied ?? 0);
      }
      default:
        // A copy of a member's disk must not vote or acknowledge in its name.
        if (this.#discovery.isCopy(from, message.from)) return;
        return this.#stepRaft({ kind: "message", message });
    }
  }

  #handleCommandRequest(from: NodeId, { bootId, request, command }: CommandRequest): void {
    const proposer = { node: from, bootId, request };
    const decoded = decodeCommand(command);
    // A registering node has not sent heartbeats yet and must not be fenced for that.
    if (!isRejected(decoded) && decoded.kind === "register") this.#membership.onProcessStart(from);
    if (!isRejected(decoded)) return this.#proposals.add(proposer, decoded, this.#now);
    this.#logMalformed(from, decoded);
    this.#respond(proposer, unknownCommand, 0);
  }

  #logMalformed(from: NodeId, { reason }: DecodeRejection): void {
    this.#out.log("error", "peer-message-unreadable", { from, reason });
  }

  // Snapshots.

  #snapshotIfDue(raft: Raft): void {
    if (this.#snapshots.isDue(this.#replica, raft, this.#now))
      this.#snapshots.take(this.#replica, raft, this.#wall, this.#out);
  }

  #onSnapshotWritten(index: Index, isDurable: boolean): void {
    if (!isDurable) this.#out.log("error", "snapshot-failed", { index });
    const input = this.#snapshots.onWritten(index, isDurable);
    if (input === null) return;
    this.#stepRaft(input);
    // Release the snapshot even if the log caught up meanwhile and it was not restored.
    if (input.kind === "snapshot-installed") this.#snapshots.takeIncoming(this.#replica);
  }

  #receiveSnapshotChunk(mark: SnapshotMetadata, position: number, chunk: Uint8Array): void {
    const complete = this.#snapshots.receive(mark, position, chunk, this.#now, this.#out);
    if (complete !== null) this.#out.snapshot(mark.index, complete);
  }

  #restore(mark: SnapshotMetadata): void {
    const bytes = this.#snapshots.takeIncoming(this.#replica);
    assert(bytes !== null, "a restored snapshot was received first");
    this.#proposals.abandon();
    this.#replica.restore(bytes);
    this.#out.log("info", "metadata-restored", { index: mark.index });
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

const rolledBackMessage =
  "this disk lacks metadata that it has acknowledged, so it was restored or ignores fsync; the node repairs its replicas from the others";

const divergedMessage =
  'this node has committed metadata that the controller lacks, because disks were restored to an earlier time; keep this data directory for "pyralog recover --from", and start the node with an empty one and cluster.replace_node = true';
