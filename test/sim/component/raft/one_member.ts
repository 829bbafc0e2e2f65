// A single Raft member for unit tests. The test supplies its inputs, and its effects are recorded.

import {
  memberId,
  type MemberId,
  toLogPosition,
  type LogPosition,
} from "../../../../src/base/ids.ts";
import {
  type Entry,
  type Index,
  type Message,
  emptyConfiguration,
  Raft,
  type RaftEffects,
  type RaftInput,
  type RaftLimits,
  raftLimits,
  type RaftOutcome,
  type Rejection,
  type SnapshotChunk,
  type SnapshotMetadata,
  type Stored,
  unknownTerm,
  type Write,
} from "../../../../src/core/raft/raft.ts";

export const [a, b, c, d, e] = ["a", "b", "c", "d", "e"].map((id) => memberId(id)) as [
  MemberId,
  MemberId,
  MemberId,
  MemberId,
  MemberId,
];
export const timeoutMs = 100;
export const heartbeatMs = 20;

/** A message without its header fields. */
export type MessageBody<K extends Message["kind"]> = Omit<
  Extract<Message, { kind: K }>,
  "kind" | "from" | "to" | "term"
>;

export function command(index: Index, term: number, text = `${term}.${index}`): Entry {
  return { kind: "command", index, term, payload: new TextEncoder().encode(text) };
}

export function corrupt(index: Index, term = unknownTerm): Entry {
  return { kind: "corrupt", index, term };
}

export function bootstrapped(voters: readonly MemberId[], more: Partial<Stored> = {}): Stored {
  const configuration = { ...emptyConfiguration, voters };
  const snapshot = { index: 0, term: 0, configuration, bytes: 0 };
  return { term: 0, vote: null, commit: 0, snapshot, reset: null, entries: [], ...more };
}

export class OneMember implements RaftEffects {
  readonly raft: Raft;
  readonly self: MemberId;
  sent: Message[] = [];
  readonly writes: Write[] = [];
  readonly applied: Entry[] = [];
  readonly outcomes = new Map<number, RaftOutcome>();
  readonly reads = new Map<number, Index | Rejection>();
  readonly chunks: Omit<SnapshotChunk, "chunk">[] = [];
  readonly receivedChunks: Uint8Array[] = [];
  readonly restored: Index[] = [];
  readonly trimmed: Index[] = [];
  readonly logged: string[] = [];
  /** Syncs writes immediately after the step that issued them. */
  autoSync = true;
  now = 0;
  #position = 0;
  #request = 0;

  constructor(stored: Stored, limits: Partial<RaftLimits> = {}, self: MemberId = a) {
    this.self = self;
    const seed = [1, 2, 3, 4] as const;
    const times = { electionTimeoutMs: timeoutMs, heartbeatMs };
    const all = { ...raftLimits, ...limits };
    this.raft = new Raft({ member: self, ...times, seed, limits: all }, stored);
  }

  step(input: RaftInput): void {
    this.raft.step(input, this);
    if (this.autoSync) this.sync();
  }

  sync(): void {
    while (this.raft.machine.journal.pending.length > 0)
      this.raft.step({ kind: "persisted", position: toLogPosition(this.#position) }, this);
  }

  tick(ms: number): void {
    this.now += ms;
    this.step({ kind: "tick", now: this.now });
  }

  receive<K extends Message["kind"]>(
    kind: K,
    from: MemberId,
    term: number,
    body: MessageBody<K>,
  ): void {
    const message = { kind, from, to: this.self, term, ...body } as unknown as Message;
    this.step({ kind: "message", message });
  }

  append(
    from: MemberId,
    term: number,
    prev: readonly [Index, number],
    entries: Entry[],
    commit = 0,
  ): void {
    const [prevIndex, prevTerm] = prev;
    this.receive("append", from, term, { prevIndex, prevTerm, entries, commit });
  }
  accept(from: MemberId, term: number, index: Index): void {
    this.receive("append-reply", from, term, { accepted: true, index, hintIndex: 0, hintTerm: 0 });
  }

  reject(from: MemberId, term: number, index: Index, hintIndex = 0): void {
    this.receive("append-reply", from, term, { accepted: false, index, hintIndex, hintTerm: term });
  }

  propose(bytes = 1): number {
    this.#request += 1;
    this.step({ kind: "propose", request: this.#request, payload: new Uint8Array(bytes) });
    return this.#request;
  }
  read(): number {
    this.#request += 1;
    this.step({ kind: "read", request: this.#request });
    return this.#request;
  }
  change(voters: readonly MemberId[], learners: readonly MemberId[] = []): number {
    this.#request += 1;
    this.step({ kind: "change", request: this.#request, voters, learners });
    return this.#request;
  }

  /** Removes and returns the sent messages of one kind. */
  takeSent<K extends Message["kind"]>(kind: K): Extract<Message, { kind: K }>[] {
    const found = this.sent.filter((each) => each.kind === kind);
    this.sent = this.sent.filter((each) => each.kind !== kind);
    return found as Extract<Message, { kind: K }>[];
  }

  /** Wins the next election and replicates its first entry to `others`. */
  elect(others: readonly MemberId[]): this {
    this.tick(2 * timeoutMs);
    const { term } = this.raft;
    for (const from of others)
      this.receive("vote-reply", from, term, { pre: true, campaign: term + 1, granted: true });
    for (const from of others)
      this.receive("vote-reply", from, term + 1, { pre: false, campaign: term + 1, granted: true });
    for (const from of others) this.accept(from, term + 1, this.raft.machine.log.last);
    this.sent = [];
    return this;
  }

  send(message: Message): void {
    this.sent.push(message);
  }
  sendChunk(chunk: Omit<SnapshotChunk, "chunk">): void {
    this.chunks.push(chunk);
  }
  persist(write: Write): LogPosition {
    this.writes.push(write);
    this.#position += 1;
    return toLogPosition(this.#position);
  }
  apply(entry: Entry): void {
    this.applied.push(entry);
  }
  receiveChunk(_snapshot: SnapshotMetadata, _position: number, chunk: Uint8Array): void {
    this.receivedChunks.push(chunk);
  }
  restore(snapshot: SnapshotMetadata): void {
    this.restored.push(snapshot.index);
  }
  trim(index: Index): void {
    this.trimmed.push(index);
  }
  outcome(request: number, outcome: RaftOutcome): void {
    this.outcomes.set(request, outcome);
  }
  readable(request: number, index: Index): void {
    this.reads.set(request, index);
  }
  readRejected(request: number, rejection: Rejection): void {
    this.reads.set(request, rejection);
  }
  log(_level: string, event: string): void {
    this.logged.push(event);
  }
  rejection(request: number): Rejection | null {
    const outcome = this.outcomes.get(request);
    return outcome?.kind === "rejected" ? outcome.rejection : null;
  }
}
