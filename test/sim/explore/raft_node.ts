// One node in the Raft explorer: the production state machine and its disk, serialized to text and
// restored from it. Nodes with equal text behave identically, so steps can be memoized.
//
// Time is modeled only by election timeouts. Heartbeats are never delivered, and a leader's lease has
// always expired. A sync makes the oldest write durable, and a crash loses unsynced writes.

import { memberId, type MemberId, toLogPosition } from "../../../src/base/ids.ts";
import {
  type Entry,
  type Message,
  emptyConfiguration,
  Raft,
  raftLimits,
  type RaftEffects,
  type RaftInput,
  type Stored,
  type Write,
} from "../../../src/core/raft/raft.ts";
import { Progress } from "../../../src/core/raft/progress.ts";
import { Violation } from "../violation.ts";

export type NodeInput =
  | { readonly kind: "deliver"; readonly message: Message }
  /** The election timeout passes. */
  | { readonly kind: "timeout" }
  | { readonly kind: "propose"; readonly payload: number }
  | { readonly kind: "sync" }
  | { readonly kind: "crash" };

export interface NodeStep {
  readonly node: string;
  readonly sent: readonly Message[];
  readonly applied: readonly Entry[];
}

/** The node state that the invariants need. */
export interface NodeView {
  readonly isLeader: boolean;
  readonly term: number;
  /** The term that survives a crash. */
  readonly durableTerm: number;
  readonly commit: number;
  /** Entry terms of the in-memory and the durable log, starting at index 1. */
  readonly log: readonly number[];
  readonly durable: readonly number[];
  readonly unsynced: boolean;
}

export const ids = ["a", "b", "c"].map((id) => memberId(id));
const timeoutMs = 100;
const never = 1_000_000_000;
const seed = [1, 2, 3, 4] as const;
const snapshot = {
  index: 0,
  term: 0,
  configuration: { ...emptyConfiguration, voters: ids },
  bytes: 0,
} as const;

interface Disk {
  stored: Stored;
  waiting: Write[];
}

class ExploredNode implements RaftEffects {
  raft: Raft;
  readonly disk: Disk;
  readonly sent: Message[] = [];
  readonly applied: Entry[] = [];
  writeCount = 0;

  constructor(member: MemberId, disk: Disk) {
    this.disk = disk;
    const times = { electionTimeoutMs: timeoutMs, heartbeatMs: never };
    this.raft = new Raft({ member, ...times, seed, limits: raftLimits }, disk.stored);
    for (const _ of disk.waiting) this.writeCount += 1;
  }

  step(input: RaftInput): void {
    this.raft.step(input, this);
    this.raft.machine.leaderState?.requests.clear();
  }

  send(message: Message): void {
    const { stored } = this.disk;
    const last = stored.entries.length;
    const granted = message.kind === "vote-reply" && message.granted && !message.pre;
    const ackedIndex = message.kind === "append-reply" && message.accepted ? message.index : 0;
    // These vouch for no entry and no vote, so they need not wait for a slow journal.
    const isReceipt =
      message.kind === "heartbeat-reply" || (message.kind === "append-reply" && ackedIndex === 0);
    const hasUnsyncedTerm = message.term > stored.term && !isReceipt;
    if (hasUnsyncedTerm || ackedIndex > last || (granted && stored.vote !== message.to))
      throw new Violation(`unsynced: ${JSON.stringify(message)}`);
    if (message.kind !== "heartbeat" && message.kind !== "heartbeat-reply") this.sent.push(message);
  }
  persist(write: Write): ReturnType<typeof toLogPosition> {
    this.disk.waiting.push(write);
    this.writeCount += 1;
    return toLogPosition(this.writeCount);
  }
  apply(entry: Entry): void {
    this.applied.push(entry);
  }
  sendChunk(): void {
    throw new Violation("no snapshot is needed");
  }
  receiveChunk(): void {
    throw new Violation("no snapshot is sent");
  }
  restore(): void {
    throw new Violation("no snapshot is sent");
  }
  trim(): void {
    throw new Violation("nothing is trimmed");
  }
  outcome(): void {}
  readable(): void {}
  readRejected(): void {}
  log(level: string, event: string): void {
    if (level === "error") throw new Violation(event);
  }
}

function applyWrite(stored: Stored, write: Write): Stored {
  const [first] = write.entries;
  const retained = first === undefined ? stored.entries : stored.entries.slice(0, first.index - 1);
  return { ...stored, ...write, entries: [...retained, ...write.entries], reset: null };
}

/** Serializes all state that affects behavior, with times and log positions made relative. */
function textOf(node: ExploredNode): string {
  const { machine } = node.raft;
  const { journal, log, leaderState, election } = machine;
  const { stored, waiting } = node.disk;
  const leaderFields =
    leaderState === null
      ? null
      : [
          leaderState.firstIndex,
          leaderState.uncommittedBytes,
          [...leaderState.progress].map(
            ([id, { state, match, next, isProbeInFlight, sentCommit, inFlight }]) => [
              ...[id, state, match, next, isProbeInFlight, sentCommit],
              inFlight.map(({ last, bytes }) => [last, bytes]),
            ],
          ),
        ];
  const campaign =
    election === null ? null : [election.pre, election.transfer, [...election.votes].sort()];
  // The network repeats and reorders messages anyway.
  const held = new Set(
    journal.held.map((each) => JSON.stringify([each.position - journal.durable, each.message])),
  );
  return JSON.stringify([
    machine.self,
    [machine.role, machine.term, machine.vote, machine.leader, machine.commit, machine.applied],
    log.entries,
    [journal.stable, Math.max(0, journal.statePosition - journal.durable)],
    journal.pending.map((each) => each.lastIndex),
    [...held].sort().map((each): unknown => JSON.parse(each)),
    leaderFields,
    campaign,
    [stored.term, stored.vote, stored.commit, stored.entries],
    waiting,
  ]);
}

type Parsed = [
  MemberId,
  [Raft["role"], number, MemberId | null, MemberId | null, number, number],
  Entry[],
  [number, number],
  number[],
  [number, Message][],
  (
    | [
        number,
        number,
        [MemberId, Progress["state"], number, number, boolean, number, [number, number][]][],
      ]
    | null
  ),
  [boolean, boolean, [MemberId, boolean][]] | null,
  [number, MemberId | null, number, Entry[]],
  Write[],
];

function nodeOf(text: string): ExploredNode {
  const parsed: Parsed = JSON.parse(text, revivePayload);
  const [self, [role, term, vote, leader, commit, applied], entries, state] = parsed;
  const [, , , , reaches, held, leaderFields, campaign, durable, waiting] = parsed;
  const [storedTerm, storedVote, storedCommit, storedEntries] = durable;
  const stored: Stored = {
    term: storedTerm,
    vote: storedVote,
    commit: storedCommit,
    entries: storedEntries,
    snapshot,
    reset: null,
  };
  const node = new ExploredNode(self, { stored, waiting });
  const { machine } = node.raft;
  machine.log.entries = entries;
  const { journal } = machine;
  [journal.stable, journal.statePosition] = state;
  journal.pending = reaches.map((lastIndex, i) => ({ position: i + 1, lastIndex, since: 0 }));
  journal.held = held.map(([at, message]) => ({ message, position: at }));
  Object.assign(machine, { role, term, vote, leader, commit, applied });
  // The last leader contact was exactly one timeout ago.
  machine.now = timeoutMs;
  machine.lastContactAt = 0;
  machine.electionAt = 3 * timeoutMs;
  if (campaign !== null)
    machine.election = {
      pre: campaign[0],
      transfer: campaign[1],
      votes: new Map(campaign[2]),
      startedAt: 0,
      commit: 0,
      unverified: new Set(),
    };
  if (leaderFields !== null) restoreLeader(machine, leaderFields);
  return node;
}

function restoreLeader(
  machine: Raft["machine"],
  [firstIndex, bytes, members]: NonNullable<Parsed[6]>,
): void {
  const progress = new Map<MemberId, Progress>();
  for (const [id, state, match, next, isProbeInFlight, sentCommit, inFlight] of members) {
    const each = new Progress(next);
    Object.assign(each, { state, match, isProbeInFlight, sentCommit });
    each.inFlight = inFlight.map(([last, size]) => ({ last, bytes: size }));
    each.inFlightBytes = each.inFlight.reduce((sum, one) => sum + one.bytes, 0);
    progress.set(id, each);
  }
  machine.leaderState = {
    behind: new Map(progress),
    progress,
    firstIndex,
    requests: new Map(),
    change: null,
    uncommittedBytes: bytes,
    round: 1,
    reads: [],
    earlyReads: [],
    heartbeatAt: never,
    quorumCheckAt: never,
    transfer: null,
  };
}

/** JSON serializes a Uint8Array as an object. */
function revivePayload(key: string, value: unknown): unknown {
  if (key !== "payload") return value;
  return new Uint8Array(Object.values(value ?? {}));
}

export function firstText(self: MemberId): string {
  const stored = { term: 0, vote: null, commit: 0, snapshot, reset: null, entries: [] };
  return textOf(new ExploredNode(self, { stored, waiting: [] }));
}

/**
 * Executes one step and throws on a local violation. With `autoSync`, writes are durable at once,
 * which reduces the state space when no crash is left in the budget.
 */
export function stepOf(text: string, input: NodeInput, autoSync: boolean): NodeStep {
  const node = applyInput(nodeOf(text), input);
  while (autoSync && node.disk.waiting.length > 0) sync(node);
  return { node: textOf(node), sent: node.sent, applied: node.applied };
}

function sync(node: ExploredNode): void {
  const write = node.disk.waiting.shift();
  if (write !== undefined) node.disk.stored = applyWrite(node.disk.stored, write);
  node.step({ kind: "persisted", position: toLogPosition(node.raft.machine.journal.durable + 1) });
}

function applyInput(node: ExploredNode, input: NodeInput): ExploredNode {
  switch (input.kind) {
    case "deliver":
      node.step({ kind: "message", message: input.message });
      break;
    case "timeout":
      node.step({ kind: "tick", now: node.raft.machine.electionAt });
      break;
    case "propose": {
      const payload = new Uint8Array([input.payload]);
      node.step({ kind: "propose", request: 1, payload });
      break;
    }
    case "sync":
      sync(node);
      break;
    case "crash": {
      const { stored } = node.disk;
      return new ExploredNode(node.raft.machine.self, { stored, waiting: [] });
    }
  }
  return node;
}

export function viewOf(text: string): NodeView {
  const { raft, disk } = nodeOf(text);
  return {
    isLeader: raft.role === "leader",
    term: raft.term,
    durableTerm: disk.stored.term,
    commit: raft.commit,
    log: raft.machine.log.entries.map((entry) => entry.term),
    durable: disk.stored.entries.map((entry) => entry.term),
    unsynced: disk.waiting.length > 0,
  };
}
