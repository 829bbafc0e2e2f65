// Takes a command from this node, from another one or from the controller itself, to its outcome. The
// controller plans it into a log entry, and any other node forwards it. proposals.ts tracks it meanwhile.
//
// Invariant: a command is planned only when the store can accept it.

import { noBytes } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import type { Command, Outcome, QuorumMember } from "../../contracts/host/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type MemberId, metadataIndex, type NodeId, none } from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import {
  commandBytesMax,
  metadataEntryBytesMax,
  planningWorkPerTick,
} from "../../limits/limits.ts";
import { Random } from "../../base/random.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import {
  type ClusterImage,
  findIdConflict,
  isBulk,
  plan,
  planningWorkOf,
  planRestore,
  tooLarge,
  validateUnregister,
} from "../metadata/metadata.ts";
import type { Index, Raft, RaftInput } from "../raft/raft.ts";
import { decodeMetadata, encodeMetadata } from "../../wire/metadata_records.ts";
import { type DecodeRejection, isRejected } from "../../wire/rejection.ts";
import { tryEncode } from "../../wire/writer.ts";
import type { CommandRequest, ControlMessage } from "./control_codec.ts";
import { decodeCommand, decodeOutcome, encodeCommand, encodeOutcome } from "./command_codec.ts";
import type { ControlEffects } from "./control_contract.ts";
import { type Discovery } from "./discovery.ts";
import type { Journal } from "./journal.ts";
import { type Membership } from "./cluster_membership.ts";
import type { MetadataReplica } from "./metadata_replica.ts";
import {
  type Proposer,
  duplicateNode,
  internalRequest,
  type Proposal,
  Proposals,
  timedOut,
  unknownCommand,
} from "./proposals.ts";

type CommandResponse = Extract<ControlMessage, { kind: "command-response" }>;

/** The parts of `ControlNode` that commands need. */
interface IntakeHost {
  readonly settings: Settings;
  readonly member: MemberId;
  readonly journal: Journal;
  readonly replica: MetadataReplica;
  readonly discovery: Discovery;
  readonly membership: Membership;
  /** Null until this node has bootstrapped or joined a cluster. */
  raft(): Raft | null;
  effects(): ControlEffects;
  stepRaft(input: RaftInput): void;
  sendToNode(node: NodeId, message: ControlMessage): void;
  /** Follows the message that was just sent to the node. */
  watch(node: NodeId): PeerWait;
  logMalformed(from: NodeId, rejection: DecodeRejection): void;
}

/** Keeps the control thread's random streams separate from the data thread's. */
const randomStream = 0x10000;

const rolledBackMessage =
  "this disk lacks metadata that it has acknowledged, so it was restored or ignores fsync; the node repairs its replicas from the others";

export class CommandIntake {
  readonly proposals = new Proposals((proposer, outcome, index) =>
    this.#respond(proposer, outcome, index),
  );
  readonly #host: IntakeHost;
  /** Proposals waiting for Raft to confirm leadership, by read request. */
  readonly #reads = new Map<number, Proposal>();
  #lastRead = 0;
  #random: Random | null = null;
  /** The `planningWorkOf` of the commands since the last tick. */
  #planningWork = 0;
  #now = 0;
  #wall = 0;

  constructor(host: IntakeHost) {
    this.#host = host;
  }

  get #image(): ClusterImage {
    return this.#host.replica.image;
  }

  tick(now: number, wall: number): void {
    this.#now = now;
    this.#wall = wall;
    this.#planningWork = 0;
  }

  /** For a command of this node's data thread. */
  propose(request: number, command: Command): void {
    const proposer = { node: null, bootId: this.#host.settings.bootId, request };
    // Bounds the planning work, and the messages to and from the active controller.
    const encoded = tryEncode(() => encodeCommand(command));
    if (encoded === null || encoded.byteLength > commandBytesMax)
      return this.#respond(proposer, tooLarge, 0);
    this.proposals.add(proposer, command, this.#now);
  }

  onResponse(from: NodeId, { bootId, request, index, outcome: bytes }: CommandResponse): void {
    if (bootId !== this.#host.settings.bootId) return;
    const outcome = bytes === null ? null : decodeOutcome(bytes);
    if (isRejected(outcome)) return this.#host.logMalformed(from, outcome);
    this.proposals.onResponse(request, outcome, index, this.#host.raft()?.applied ?? 0);
  }

  onRequest(from: NodeId, { bootId, request, command }: CommandRequest): void {
    const proposer = { node: from, bootId, request };
    const decoded = decodeCommand(command);
    // A registering node has not sent heartbeats yet and must not be fenced for that.
    if (!isRejected(decoded) && decoded.kind === "register")
      this.#host.membership.onProcessStart(from);
    if (!isRejected(decoded)) return this.proposals.add(proposer, decoded, this.#now);
    this.#host.logMalformed(from, decoded);
    this.#respond(proposer, unknownCommand, 0);
  }

  /** On any node but the controller. `leader` is null if none is known. */
  forward(leader: NodeId | null): void {
    this.proposals.forward(leader, (to, proposal) => this.#forward(to, proposal));
  }

  #forward(leader: NodeId, { bootId, request, command }: Proposal): PeerWait {
    const isRolledBack = command.kind === "register" && this.#host.raft()?.hasLostEntries === true;
    if (isRolledBack)
      this.#host
        .effects()
        .log("warn", "disk-rolled-back", { node: command.node, reason: rolledBackMessage });
    this.#host.sendToNode(leader, {
      kind: "command-request",
      bootId,
      request,
      // The node needs the same repair as after a failed fsync.
      command: encodeCommand(
        isRolledBack ? { ...command, failedBoot: command.bootCount } : command,
      ),
    });
    return this.#host.watch(leader);
  }

  /** On the controller. Plans queued proposals until the store is full. */
  plan(raft: Raft): void {
    if (this.#host.replica.isLoading) return;
    const { waiting } = this.proposals;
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
    if (command.kind === "unregister" && validateUnregister(this.#image, command) !== null)
      return false;
    if (command.kind === "register" && findIdConflict(this.#image, command) !== null) return false;
    const old = this.#image.nodeOf(command.node)?.memberId;
    if (old === undefined || (command.kind === "register" && command.diskId === old)) return false;
    const { voters, learners, outgoing } = raft.configuration;
    // A connected member is not removed. Planning rejects the conflicting command instead.
    const isUsed = old === this.#host.member || this.#host.discovery.nodeByMember.has(old);
    if (isUsed || ![...voters, ...learners, ...outgoing].includes(old)) return false;
    const isNewVoter = (member: MemberId): boolean =>
      command.kind === "register" && member === command.diskId && voters.includes(old);
    this.#host.stepRaft({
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
    const old = this.#image.nodeOf(command.node)?.memberId;
    return (
      old !== undefined && old !== command.diskId && this.#host.discovery.nodeByMember.has(old)
    );
  }

  /**
   * Returns false if the log cannot accept the entry now. The proposal is then planned again later.
   */
  #accept(raft: Raft, proposal: Proposal): boolean {
    if (this.#isDuplicateNode(proposal)) {
      this.#respond(proposal, duplicateNode, 0);
      return true;
    }
    const hasRoom = (bytes: number) =>
      this.#host.journal.canAccept(bytes) && raft.canPropose(bytes);
    // Every input gets here while the proposal waits, and planning a large one takes milliseconds.
    if (proposal.entryBytes !== undefined && !hasRoom(proposal.entryBytes)) return false;
    // Seeding with the metadata index keeps successive controllers from repeating topic IDs.
    this.#random ??= new Random(this.#host.settings.seed, randomStream + this.#image.index);
    let { command } = proposal;
    if (isBulk(command))
      for (const work of planningWorkOf(this.#image, command)) this.#planningWork += work;
    if (command.kind === "resigns") {
      const { disks } = this.#host.membership;
      const resigns = command.resigns.filter((each) => !disks.isWaitingForDisks(this.#image, each));
      command = { ...command, resigns };
    }
    if (command.kind === "describe-quorum") {
      // Partition leaders use this as a read barrier, so a deposed controller must not respond.
      this.#reads.set(++this.#lastRead, proposal);
      this.#host.stepRaft({ kind: "read", request: this.#lastRead });
      return true;
    }
    const { records, outcome, validated } =
      command.kind === "restore"
        ? planRestore(this.#image, decodeMetadata(command.records))
        : plan(this.#image, command, this.#random);
    const base = metadataIndex(this.#image.index + 1);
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
      this.#host.stepRaft({ kind: "propose", request: index, payload });
      if (raft.last < index) return false;
      this.#host.replica.append(records, base, { index, term: raft.term });
    }
    // A command that the controller has repeated changes nothing, and is not logged again.
    if (records.length === 0 && proposal.request === internalRequest) return true;
    this.proposals.addPlanned(proposal, outcome, raft.last, raft.term, raft.applied);
    if (outcome.kind === "register" && outcome.result.code === ErrorCode.NONE)
      this.#logRegistration(proposal.command, outcome.result.message);
    return true;
  }

  /** Raft has confirmed its leadership for a read, or could not. */
  completeRead(request: number, isConfirmed: boolean): void {
    const proposal = this.#reads.get(request);
    const raft = this.#host.raft();
    assert(proposal !== undefined && raft !== null, "a read completes once");
    this.#reads.delete(request);
    if (isConfirmed) this.#respond(proposal, this.#describe(raft), raft.applied);
    else this.#respond(proposal, timedOut("the controller could not confirm its leadership"), 0);
  }

  #describe(raft: Raft): Outcome {
    const nodes = new Map([...this.#image.nodes()].map(({ memberId, node }) => [memberId, node]));
    const progressOf = (member: MemberId): QuorumMember => ({
      member,
      node: nodes.get(member) ?? none,
      end: raft.matchOf(member) + 1,
    });
    const { voters, learners } = raft.configuration;
    return {
      kind: "describe-quorum",
      leader: this.#host.settings.nodeId,
      term: raft.term,
      committed: raft.commit + 1,
      voters: voters.map(progressOf),
      learners: learners.map(progressOf),
    };
  }

  #logRegistration(command: Command, warning: string | null): void {
    if (command.kind !== "register") return;
    const { index, partitionCount } = this.#image;
    const fields = { node: command.node, incarnation: index, partitions: partitionCount };
    this.#host.effects().log("info", "registered", fields);
    if (warning !== null)
      this.#host.effects().log("warn", "disk-rolled-back", { node: command.node, reason: warning });
  }

  #respond(proposer: Proposer, outcome: Outcome | null, index: Index): void {
    if (proposer.request === internalRequest)
      return outcome?.kind === "rejected" ? undefined : proposer.onCommitted?.();
    if (proposer.node === null) {
      assert(outcome !== null, "a local proposal always has an outcome");
      if (outcome.kind === "register") this.#host.replica.startPublishing();
      return this.#host.effects().outcome(proposer.request, outcome);
    }
    const { bootId, request } = proposer;
    const bytes = outcome === null ? null : encodeOutcome(outcome);
    this.#host.sendToNode(proposer.node, {
      kind: "command-response",
      bootId,
      request,
      index,
      outcome: bytes,
    });
  }
}
