// The control thread's node: the metadata of the cluster, agreed on by Raft. A command is planned by
// the leader, becomes an entry, and is answered where it was asked, once it is committed and applied
// there. One node is the same machine with one voter.
//
//   start      snapshot-read, replay ..., start; then proposals and messages
//   proposal   plan -> entry -> committed -> committed(bytes) -> outcome
//              elsewhere: ask the leader -> outcome, when its entry is applied here
//   snapshot   after `snapshotAfterBytes` of entries: snapshot(index, bytes) -> snapshot-done -> trim
//
// Invariants: outcomes come behind the metadata that they rest on; what is committed is durable on a
// majority; nothing is planned that the store has no room for.

import { assert } from "../../base/assert.ts";
import type { Command, Outcome, QuorumMember } from "../../base/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type MemberId, metadataIndex, type NodeId, none, type Ticket } from "../../base/ids.ts";
import {
  commandBytesMax,
  greetEveryMs,
  leaderlessTimeoutsMax,
  metadataEntryBytesMax,
} from "../../base/limits.ts";
import { Random } from "../../base/random.ts";
import type { Settings } from "../../base/settings.ts";
import { type ClusterImage, type MetadataChange, plan, stillNeeded } from "../metadata/metadata.ts";
import {
  type Configuration,
  type Entry,
  type Index,
  type Message,
  emptyConfiguration,
  Raft,
  type RaftEffects,
  type RaftInput,
  type SnapshotMetadata,
  type Term,
} from "../raft/raft.ts";
import { encodeMetadata } from "../../wire/metadata_records.ts";
import { type DecodeRejection, isRejected } from "../../wire/rejection.ts";
import {
  type Ask,
  type ControlMessage,
  decodeControl,
  encodeControl,
  type Greeting,
  type Invitation,
} from "./control_codec.ts";
import { decodeCommand, decodeOutcome, encodeCommand, encodeOutcome } from "./command_codec.ts";
import type { ControlEffects, ControlInput, KnownNode, Seat } from "./control_contract.ts";
import { Founding } from "./bootstrap.ts";
import { Journal, type Origin } from "./journal.ts";
import { Keeper } from "./membership.ts";
import { MetadataCopy } from "./metadata_replica.ts";
import { type Asker, ownRequest, type Proposal, Proposals } from "./proposals.ts";
import { founders } from "./raft_values.ts";
import { Snapshots } from "./snapshots.ts";

export type * from "./control_contract.ts";
export { controlLimits } from "./control_contract.ts";

/** Streams of randomness of the control thread, apart from those of the data thread. */
const randomConcern = 0x10000;

interface Stranger extends KnownNode {
  /** Of its last registration, which says where it was then; undefined: it has none. */
  readonly incarnation: number | undefined;
}

export class ControlNode {
  readonly #settings: Settings;
  readonly #seat: Seat;
  readonly #journal: Journal;
  readonly #copy: MetadataCopy;
  readonly #snapshots: Snapshots;
  readonly #proposals: Proposals;
  /** Null until this disk belongs to a cluster. */
  #raft: Raft | null = null;
  #founding: Founding | null = null;
  #greetAt = 0;
  /** The newest snapshot that was found at the start. */
  #stored: SnapshotMetadata | null = null;
  /** Connected nodes, by their disks. */
  readonly #nodes = new Map<MemberId, NodeId>();
  readonly #members = new Map<NodeId, MemberId>();
  readonly #keeper: Keeper;
  /** Nodes that greeted from where they are, and have not registered since. */
  readonly #strangers = new Map<NodeId, Stranger>();
  #nodesChanged = false;
  #random: Random | null = null;
  #now = 0;
  #wall = 0;
  /** When a leader was known last; null: no time has passed yet. */
  #ledAt: number | null = null;
  /** The term that this node leads in; 0 = none. */
  #leads: Term = 0;
  #effects: ControlEffects | null = null;
  #dead = false;

  constructor(settings: Settings, seat: Seat) {
    this.#settings = settings;
    this.#seat = seat;
    this.#journal = new Journal(seat.limits.journalStretchBytes);
    this.#snapshots = new Snapshots(seat.limits.snapshotAfterBytes);
    this.#copy = new MetadataCopy(settings, !seat.hasPeers, {
      committed: (batches) => this.#out.committed(batches),
      readSnapshot: () => this.#out.readSnapshot(),
      changed: (change) => this.#changed(change),
      rebuilt: (index) => this.#out.log("info", "metadata-rebuilt", { index }),
      fatal: (event, because) => this.#fatal(event, because),
    });
    this.#keeper = new Keeper(settings.nodeId, seat);
    this.#proposals = new Proposals((asker, outcome, index) => this.#tell(asker, outcome, index));
  }

  get image(): ClusterImage {
    return this.#copy.image;
  }

  /** Nothing waits and nothing is on its way. */
  get idle(): boolean {
    return this.#proposals.idle && this.#journal.idle;
  }

  /** Others count on hearing from this node, or have to be found. */
  get hasCompany(): boolean {
    const { configuration } = this.#raft ?? { configuration: emptyConfiguration };
    return this.#seat.hasPeers || configuration.voters.length + configuration.learners.length > 1;
  }

  /** Who agrees on the metadata. */
  get members(): Configuration {
    return this.#raft?.configuration ?? emptyConfiguration;
  }

  get address(): { readonly host: string; readonly port: number } {
    return this.#seat.address();
  }

  /** The cluster that this disk belongs to; null: none yet. */
  get clusterId(): string | null {
    if (this.#raft === null) return null;
    return this.#journal.origin?.clusterId ?? this.image.clusterId;
  }

  /** Who leads the metadata, as far as this node knows; null: nobody, or it is not connected. */
  get leader(): NodeId | null {
    const leader = this.#raft?.leader ?? null;
    if (leader === null) return null;
    return leader === this.#seat.member ? this.#settings.nodeId : (this.#nodes.get(leader) ?? null);
  }

  /** False: there has been no leader for longer than an election takes. */
  get hasController(): boolean {
    const limitMs = leaderlessTimeoutsMax * this.#seat.electionTimeoutMs;
    return this.#now - (this.#ledAt ?? this.#now) < limitMs;
  }

  step(input: ControlInput, effects: ControlEffects): void {
    assert(this.#effects === null, "a step ends before the next one begins");
    if (this.#dead) return;
    this.#effects = effects;
    this.#take(input);
    this.#run();
    if (this.#nodesChanged) this.#know();
    this.#effects = null;
  }

  get #out(): ControlEffects {
    assert(this.#effects !== null, "effects belong to a step");
    return this.#effects;
  }

  #take(input: ControlInput): void {
    switch (input.kind) {
      case "tick":
        return this.#tick(input.now, input.wall);
      case "snapshot-read":
        this.#stored = this.#copy.read(input.bytes)?.mark ?? null;
        if (this.#stored !== null) this.#journal.snapshot = this.#stored;
        return;
      case "replay": {
        const refusal = this.#journal.replay(input.batches);
        return refusal === null ? undefined : this.#fatal("journal-unreadable", refusal.reason);
      }
      case "replay-damaged":
        return this.#journal.lost(input.offset);
      case "start":
        return this.#start();
      case "leave":
        return this.#leave();
      case "propose": {
        const asker = { node: null, life: this.#settings.life, request: input.request };
        // Bounds the planning work, and the messages to and from the active controller.
        if (encodeCommand(input.command).byteLength > commandBytesMax)
          return this.#tell(asker, tooLarge, 0);
        return this.#proposals.add(asker, input.command, this.#now);
      }
      case "appended": {
        const newest = this.#journal.progress(input.durable, input.credit, this.#append);
        if (newest > 0) this.#step({ kind: "persisted", position: newest as Ticket }); // proof: from the journal
        return;
      }
      case "snapshot-done":
      case "snapshot-failed":
        return this.#snapshotWritten(input.index, input.kind === "snapshot-done");
      case "listed":
        return this.#founding?.listed(input.nodes);
      case "peer-up":
        this.#nodes.set(input.member, input.node);
        this.#members.set(input.node, input.member);
        this.#keeper.begins(input.node);
        this.#greetAt = 0;
        return;
      case "peer-down":
        return this.#peerDown(input.node, input.isRejected);
      case "frame":
        return this.#frame(input.from, input.bytes);
    }
  }

  // Start.

  #start(): void {
    const { member, hasPeers } = this.#seat;
    const { nodeId, clusterId } = this.#settings;
    if (this.#journal.isTorn) return this.#fatal("journal-torn", tornWords);
    if (!this.#journal.empty) return this.#begin();
    if (this.#stored !== null)
      return this.#fatal("journal-missing", "the snapshot is there, the log behind it is not");
    if (hasPeers) {
      this.#founding = new Founding({ node: nodeId, member, clusterId });
      return;
    }
    this.#join({ clusterId, configuration: founders([member], 1) });
  }

  #leave(): void {
    if (this.#leads === 0) return;
    const { voters = [] } = this.#raft?.configuration ?? {};
    const next = voters.find((voter) => voter !== this.#seat.member && this.#nodes.has(voter));
    if (next !== undefined) this.#step({ kind: "transfer", to: next });
  }

  /** A new disk belongs to a cluster from now on. */
  #join(origin: Origin): void {
    this.#journal.begin(origin, this.#append);
    this.#founding = null;
    this.#begin();
    const { clusterId, configuration } = origin;
    const voters = configuration.voters.length;
    this.#out.log("info", voters > 0 ? "cluster-founded" : "cluster-joined", { clusterId, voters });
  }

  #begin(): void {
    const { member, electionTimeoutMs, heartbeatMs, limits } = this.#seat;
    const configuration = this.#journal.origin?.configuration ?? emptyConfiguration;
    const mark = this.#stored ?? { index: 0, term: 0, configuration, bytes: 0 };
    const { seed } = this.#settings;
    const settings = { member, electionTimeoutMs, heartbeatMs, seed, limits: limits.raft };
    this.#raft = new Raft(settings, this.#journal.stored(mark));
    if (this.#raft.isUnrecoverable)
      return this.#fatal("journal-corrupt", "there is no other copy of it");
    this.#step({ kind: "tick", now: this.#now });
  }

  // Raft.

  #step(input: RaftInput): void {
    const raft = this.#raft;
    if (raft === null || this.#dead) return;
    raft.step(input, this.#raftEffects);
    const leads = raft.role === "leader" ? raft.term : 0;
    if (leads === this.#leads) return;
    if (this.#leads > 0) this.#proposals.abandon();
    this.#leads = leads;
    if (leads > 0) this.#copy.lead(raft);
  }

  readonly #append = (offset: number, batch: Uint8Array): Ticket => this.#out.append(offset, batch);

  readonly #raftEffects: RaftEffects = {
    send: (message) => this.#send(message.to, message),
    sendChunk: (chunk, bytesMax) => {
      const { snapshot, position } = chunk;
      const part = this.#snapshots.part(snapshot.index, position, bytesMax, this.#out);
      if (part !== null) this.#send(chunk.to, { ...chunk, chunk: part });
    },
    persist: (write) => this.#journal.write(write, this.#append),
    apply: (entry) => this.#apply(entry),
    receiveChunk: (mark, position, chunk) => this.#receive(mark, position, chunk),
    restore: (mark) => this.#restore(mark),
    trim: (index) => this.#out.trim(this.#journal.trim(index)),
    // What was planned is answered where its entry is applied.
    outcome: () => {},
    readable: () => {},
    readRejected: () => {},
    log: (level, event, fields) => this.#out.log(level, event, fields),
  };

  #send(to: MemberId, message: Message): void {
    const node = this.#nodes.get(to);
    if (node !== undefined) this.#say(node, message);
  }

  #say(node: NodeId, message: ControlMessage): void {
    this.#out.send(node, encodeControl(message));
  }

  #apply(entry: Entry): void {
    const { index, term } = entry;
    if (this.#raft !== null) this.#copy.apply(entry, this.#raft);
    if (this.#dead) return;
    if (entry.kind === "configuration" && this.#leads > 0) {
      const { voters, learners } = entry.configuration;
      const counts = { voters: voters.length, learners: learners.length };
      this.#out.log("info", "metadata-members", counts);
    }
    this.#proposals.applied(index, term);
  }

  #changed(change: MetadataChange): void {
    if (change.kind !== "node-changed") return;
    this.#nodesChanged = true;
    this.#keeper.changed(change.node, this.image.nodeOf(change.node));
  }

  #know(): void {
    this.#nodesChanged = false;
    const known: KnownNode[] = [];
    for (const { node, peerHost: host, peerPort: port } of this.image.nodes())
      if (node !== this.#settings.nodeId && port > 0) known.push({ node, host, port });
    for (const { node, host, port, incarnation } of this.#strangers.values())
      if (this.image.nodeOf(node)?.incarnation === incarnation) known.push({ node, host, port });
      else this.#strangers.delete(node);
    this.#out.know(known);
  }

  // Proposals.

  #run(): void {
    const { leader } = this;
    if (this.#raft !== null && this.#leads > 0) this.#plan(this.#raft);
    else this.#proposals.ask(leader, (proposal) => this.#ask(leader, proposal));
    if (this.#raft !== null) this.#snapshotIfDue(this.#raft);
  }

  #ask(leader: NodeId | null, { life, request, command }: Proposal): boolean {
    if (leader === null) return false;
    this.#say(leader, { kind: "ask", life, request, command: encodeCommand(command) });
    return true;
  }

  /** Plans what waits, as far as credit and a due snapshot let it. */
  #plan(raft: Raft): void {
    const { waiting } = this.#proposals;
    const early: Proposal[] = [];
    let taken = 0;
    for (const proposal of waiting) {
      // Nothing new is planned until what is on its way is committed and in the snapshot.
      if (this.#snapshots.isDue(this.#copy, raft, this.#now)) {
        if (!this.#copy.isSettled) break;
        this.#snapshotIfDue(raft);
      }
      if (this.#leavesFirst(raft, proposal)) early.push(proposal);
      else if (!this.#accept(raft, proposal)) break;
      taken += 1;
    }
    waiting.splice(0, taken, ...early);
  }

  /**
   * The disk that a node had before has to be out of the Raft when the node registers with another
   * one, or is gone for good: it must never vote again.
   */
  #leavesFirst(raft: Raft, { command }: Proposal): boolean {
    if (command.kind !== "register" && command.kind !== "unregister") return false;
    if (command.kind === "unregister" && stillNeeded(this.image, command) !== null) return false;
    const old = this.image.nodeOf(command.node)?.memberId;
    if (old === undefined || (command.kind === "register" && command.diskId === old)) return false;
    const { voters, learners, outgoing } = raft.configuration;
    // A disk that is in use is no old one: whoever is wrong is told when the command is planned.
    const isUsed = old === this.#seat.member || this.#nodes.has(old);
    if (isUsed || ![...voters, ...learners, ...outgoing].includes(old)) return false;
    const rest = (members: readonly MemberId[]) => members.filter((member) => member !== old);
    this.#step({ kind: "change", request: 0, voters: rest(voters), learners: rest(learners) });
    return true;
  }

  /** Two processes with one number: the first one stays. */
  #isTaken({ command }: Proposal): boolean {
    if (command.kind !== "register") return false;
    const old = this.image.nodeOf(command.node)?.memberId;
    return old !== undefined && old !== command.diskId && this.#nodes.has(old);
  }

  /** False: there is no room for it now; it is planned anew when there is. */
  #accept(raft: Raft, proposal: Proposal): boolean {
    if (this.#isTaken(proposal)) {
      this.#tell(proposal, taken, 0);
      return true;
    }
    // Every term begins at another index, so no two draw the same topic ids.
    this.#random ??= new Random(this.#settings.seed, randomConcern + this.image.index);
    const { command } = proposal;
    const { records, outcome } =
      command.kind === "describe-quorum"
        ? { records: [], outcome: this.#describe(raft) }
        : plan(this.image, command, this.#random);
    if (records.length > 0) {
      const base = metadataIndex(this.image.index + 1);
      const payload = encodeMetadata(records, base, this.#wall);
      if (payload.byteLength > metadataEntryBytesMax) {
        this.#tell(proposal, tooLarge, 0);
        return true;
      }
      if (!this.#journal.takes(payload.byteLength)) return false;
      const index = raft.last + 1;
      this.#step({ kind: "propose", request: index, payload });
      if (raft.last < index) return false;
      this.#copy.append(records, base, payload.byteLength, { index, term: raft.term });
    }
    this.#proposals.planned(proposal, outcome, raft.last, raft.term, raft.applied);
    if (outcome.kind === "register" && outcome.verdict.code === ErrorCode.NONE)
      this.#logRegistration(proposal.command, outcome.verdict.message);
    return true;
  }

  #describe(raft: Raft): Outcome {
    const nodes = new Map([...this.image.nodes()].map(({ memberId, node }) => [memberId, node]));
    const standing = (member: MemberId): QuorumMember => ({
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
      voters: voters.map(standing),
      learners: learners.map(standing),
    };
  }

  #logRegistration(command: Command, warning: string | null): void {
    if (command.kind !== "register") return;
    const { index, partitionCount } = this.image;
    const fields = { node: command.node, incarnation: index, partitions: partitionCount };
    this.#out.log("info", "registered", fields);
    if (warning !== null)
      this.#out.log("warn", "disk-rolled-back", { node: command.node, because: warning });
  }

  #tell(asker: Asker, outcome: Outcome | null, index: Index): void {
    if (asker.request === ownRequest) return;
    if (asker.node === null) {
      assert(outcome !== null, "this node knows what became of its own");
      if (outcome.kind === "register") this.#copy.tellAll();
      return this.#out.outcome(asker.request, outcome);
    }
    const { life, request } = asker;
    const bytes = outcome === null ? null : encodeOutcome(outcome);
    this.#say(asker.node, { kind: "answer", life, request, index, outcome: bytes });
  }

  // Other nodes.

  #tick(now: number, wall: number): void {
    assert(now >= this.#now, "monotonic time does not fall");
    this.#now = now;
    this.#wall = wall;
    if (this.#ledAt === null || this.leader !== null) this.#ledAt = now;
    this.#proposals.expire(now);
    this.#keeper.tick(now);
    this.#step({ kind: "tick", now });
    this.#keep();
    if (this.#raft?.isSendingSnapshot === false) this.#snapshots.sentAll();
    this.#greet();
  }

  /** Tells the voters that this node lives; the leader looks after everybody. */
  #keep(): void {
    const raft = this.#raft;
    if (raft === null) return;
    const { life } = this.#settings;
    const dataAgeMs = this.#keeper.beat();
    if (dataAgeMs !== null)
      for (const voter of raft.configuration.voters) {
        const node = this.#nodes.get(voter);
        if (node !== undefined) this.#say(node, { kind: "beat", life, dataAgeMs });
      }
    if (this.#leads === 0) return;
    for (const command of this.#keeper.commands(this.image)) {
      const { kind, node } = command;
      if (kind === "fence")
        this.#out.log("warn", "node-fenced", { node, ...this.#keeper.why(node) });
      else if (kind === "unfence") this.#out.log("info", "node-returned", { node });
      else this.#out.log("warn", "node-lost", { node, ...this.#keeper.why(node) });
      this.#proposals.add(nobodyAsks, command, this.#now);
    }
    const transfer = this.#keeper.leadersBack(this.image);
    if (transfer !== null) {
      this.#out.log("info", "leaders-back", { partitions: transfer.partitions.length });
      this.#proposals.add(nobodyAsks, transfer, this.#now);
    }
    const better = this.#keeper.members(this.image, raft.configuration);
    if (better !== null) this.#step({ kind: "change", request: 0, ...better });
  }

  /** Whoever has no leader makes itself known: to found a cluster, or to be let into one. */
  #greet(): void {
    if (this.#now < this.#greetAt || this.#members.size === 0) return;
    if (this.#raft !== null && this.#raft.leader !== null) return;
    this.#greetAt = this.#now + greetEveryMs;
    const { clusterId, seen } = this.#founding?.greeting() ?? { clusterId: "", seen: [] };
    const greeting: Greeting = { kind: "greeting", ...this.address, clusterId, seen };
    for (const node of this.#members.keys()) this.#say(node, greeting);
    const origin = this.#founding?.founded() ?? null;
    if (origin !== null) this.#join(origin);
  }

  #peerDown(node: NodeId, isRejected: boolean): void {
    const member = this.#members.get(node);
    this.#members.delete(node);
    if (member !== undefined) this.#nodes.delete(member);
    const dead = this.#keeper.peerDown(node, member, isRejected);
    if (dead !== null) {
      this.#step({ kind: "member-exited", member: dead });
      this.#keep();
    }
    this.#founding?.lost(node);
    this.#proposals.lost(node);
  }

  #frame(from: NodeId, bytes: Uint8Array): void {
    const message = decodeControl(bytes);
    if (isRejected(message)) return this.#unreadable(from, message);
    switch (message.kind) {
      case "greeting":
        return this.#greeted(from, message);
      case "invitation":
        return this.#invited(message);
      case "referral": {
        const { node, host, port } = message;
        return this.#meet({ node, host, port });
      }
      case "beat":
        if (this.image.nodeOf(from)?.life !== message.life) return this.#keeper.begins(from);
        return this.#keeper.heard(from, message.dataAgeMs);
      case "ask":
        return this.#asked(from, message);
      case "answer": {
        if (message.life !== this.#settings.life) return;
        const { request, index } = message;
        const outcome = message.outcome === null ? null : decodeOutcome(message.outcome);
        if (isRejected(outcome)) return this.#unreadable(from, outcome);
        return this.#proposals.answered(request, outcome, index, this.#raft?.applied ?? 0);
      }
      default:
        return this.#step({ kind: "message", message });
    }
  }

  #asked(from: NodeId, { life, request, command }: Ask): void {
    const asker = { node: from, life, request };
    const read = decodeCommand(command);
    // A node that begins has had no time for signs of life, and must not be fenced for that.
    if (!isRejected(read) && read.kind === "register") this.#keeper.begins(from);
    if (!isRejected(read)) return this.#proposals.add(asker, read, this.#now);
    this.#unreadable(from, read);
    this.#tell(asker, notUnderstood, 0);
  }

  #unreadable(from: NodeId, { reason: because }: DecodeRejection): void {
    this.#out.log("error", "peer-message-unreadable", { from, because });
  }

  /** A node that is not registered here, or is somewhere else than it was when it registered. */
  #meet(known: KnownNode): void {
    const incarnation = this.image.nodeOf(known.node)?.incarnation;
    this.#strangers.set(known.node, { ...known, incarnation });
    this.#nodesChanged = true;
  }

  #greeted(from: NodeId, greeting: Greeting): void {
    const member = this.#members.get(from);
    if (member === undefined) {
      // It is answered on the connection that leads to it.
      return this.#meet({ node: from, host: greeting.host, port: greeting.port });
    }
    if (this.#founding !== null) return this.#founding.heard(from, member, greeting);
    const raft = this.#raft;
    if (raft === null) return;
    const configuration = this.#journal.origin?.configuration ?? emptyConfiguration;
    const isFounder = [...configuration.voters, ...configuration.learners].includes(member);
    if (this.#leads > 0 && !isFounder) this.#admit(raft, member);
    if (this.#leads === 0 && !isFounder) return this.#refer(from);
    if (greeting.clusterId === "") return;
    const clusterId = this.#journal.origin?.clusterId ?? this.image.clusterId;
    const invitation = { clusterId, configuration: isFounder ? configuration : emptyConfiguration };
    this.#say(from, { kind: "invitation", ...invitation });
  }

  /** Only the leader lets a disk in, and a new node knows only whom its configuration names. */
  #refer(to: NodeId): void {
    const { leader } = this;
    const known = leader === null ? undefined : this.image.nodeOf(leader);
    if (known === undefined || known.peerPort === 0) return;
    const { node, peerHost: host, peerPort: port } = known;
    this.#say(to, { kind: "referral", node, host, port });
  }

  /** Lets a new disk learn the log. */
  #admit(raft: Raft, member: MemberId): void {
    const { voters, learners, outgoing } = raft.configuration;
    if ([...voters, ...learners, ...outgoing].includes(member)) return;
    this.#step({ kind: "change", request: 0, voters, learners: [...learners, member] });
  }

  #invited({ clusterId, configuration }: Invitation): void {
    if (this.#founding !== null) this.#join({ clusterId, configuration });
  }

  // Snapshots.

  #snapshotIfDue(raft: Raft): void {
    if (!this.#copy.isSettled || !this.#snapshots.isDue(this.#copy, raft, this.#now)) return;
    const bytes = this.#snapshots.take(this.#copy, raft, this.#wall, this.#out);
    this.#out.log("info", "snapshot", { index: raft.applied, bytes });
  }

  #snapshotWritten(index: Index, isDurable: boolean): void {
    if (!isDurable) this.#out.log("error", "snapshot-failed", { index });
    const input = this.#snapshots.written(index, isDurable);
    if (input === null) return;
    this.#step(input);
    // The log may have reached as far meanwhile: then nothing was restored.
    if (input.kind === "snapshot-installed") this.#snapshots.received(this.#copy);
  }

  #receive(mark: SnapshotMetadata, position: number, chunk: Uint8Array): void {
    const whole = this.#snapshots.receive(mark, position, chunk, this.#now);
    if (whole !== null) this.#out.snapshot(mark.index, whole);
  }

  #restore(mark: SnapshotMetadata): void {
    const bytes = this.#snapshots.received(this.#copy);
    assert(bytes !== null, "what is restored was received");
    this.#proposals.abandon();
    this.#copy.restore(bytes);
    this.#out.log("info", "metadata-restored", { index: mark.index });
  }

  #fatal(event: string, because: string): void {
    this.#dead = true;
    this.#out.fatal(event, { index: this.image.index, because });
  }
}

const tornWords =
  "its newest record is damaged, so nobody knows whom this disk voted for; where other nodes vote, start this one with an empty data directory, and it joins them again";

const nobodyAsks: Asker = { node: null, life: 0, request: ownRequest };

const taken: Outcome = {
  kind: "register",
  verdict: {
    code: ErrorCode.DUPLICATE_BROKER_REGISTRATION,
    message: "another node with this server.node_id is running; give each its own",
  },
};

const notUnderstood: Outcome = {
  kind: "refused",
  verdict: {
    code: ErrorCode.UNSUPPORTED_VERSION,
    message: "the leader of the metadata runs another version, which does not know this command",
  },
};

const tooLarge: Outcome = {
  kind: "refused",
  verdict: {
    code: ErrorCode.POLICY_VIOLATION,
    message: "the command is larger than one entry of the metadata log",
  },
};
