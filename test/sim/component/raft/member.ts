// One member of the Raft simulation: the production Raft, a disk, a state machine and clients. It
// performs the effects and reports them to the checker.

import { type MemberId, toLogPosition, type LogPosition } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  type Entry,
  type Index,
  type Message,
  Raft,
  type RaftEffects,
  type RaftInput,
  type RaftLimits,
  type RaftOutcome,
  type Rejection,
  type SnapshotChunk,
  type SnapshotMetadata,
  type Write,
} from "../../../../src/core/raft/raft.ts";
import { Disk } from "../../disk.ts";
import { Violation } from "../../violation.ts";
import { RaftDisk, type SavedSnapshot } from "./store.ts";
import { type RaftChecker, textOf } from "./checker.ts";

/** The services that the simulation provides to a member. */
export interface Environment {
  readonly random: Random;
  readonly now: number;
  readonly checker: RaftChecker;
  readonly limits: RaftLimits;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /** Sends a message, which may be lost. */
  send(message: Message): void;
  /** Runs `work` after one disk latency, unless the process crashes first. */
  afterDiskLatency(member: SimMember, work: () => void): void;
  note(what: string): void;
}

const state = { count: 0, hash: 0 };

export class SimMember implements RaftEffects {
  readonly id: MemberId;
  readonly disk: RaftDisk;
  readonly #environment: Environment;
  raft: Raft | null = null;
  /** Incremented at every start and stop, to invalidate the previous process's events. */
  bootCount = 0;
  pausedUntil = 0;
  /** Clock speed as a percentage of simulated time. */
  drift = 100;
  /** When this process began, in simulated time. */
  #startedAt = 0;
  /** The state machine: an entry count and a running hash. */
  state = { ...state };
  stateIndex: Index = 0;
  readonly #device: Disk;
  #pendingSnapshot: Index = 0;
  #chunks: Uint8Array[] = [];
  readonly #proposals = new Map<number, string>();
  readonly #reads = new Map<number, Index>();
  #request = 0;
  acknowledged = 0;
  readsDone = 0;
  restored = 0;

  constructor(id: MemberId, initialVoters: readonly MemberId[], environment: Environment) {
    this.id = id;
    this.disk = new RaftDisk(initialVoters);
    this.#environment = environment;
    this.#device = new Disk(this.disk, {
      // Raft observes only syncs, whose latency and stalls the simulation draws.
      latency: () => ({ write: 0, sync: 1 }),
      schedule: (delay, run) => (delay === 0 ? run() : environment.afterDiskLatency(this, run)),
      onProgress: (stage) => {
        if (stage === "synced")
          this.step({ kind: "persisted", position: toLogPosition(this.disk.durable) });
      },
    });
  }

  start(now: number): void {
    this.bootCount += 1;
    this.#startedAt = now;
    this.#device.reset();
    this.#pendingSnapshot = 0;
    this.#chunks = [];
    this.#proposals.clear();
    this.#reads.clear();
    this.#load(this.disk.saved);
    const { random, limits, electionTimeoutMs, heartbeatMs } = this.#environment;
    const seed = [random.uint32(), random.uint32(), random.uint32(), random.uint32()] as const;
    const settings = { member: this.id, electionTimeoutMs, heartbeatMs, seed, limits };
    this.raft = new Raft(settings, this.disk.stored());
  }

  /** Ends the process. A power failure may also lose unsynced writes. */
  stop(power: boolean): void {
    const { unsynced } = this.disk;
    this.disk.loseUnsynced(power ? this.#environment.random.below(unsynced + 1) : unsynced);
    this.raft = null;
    this.bootCount += 1;
  }

  #load(saved: SavedSnapshot): void {
    this.stateIndex = saved.mark.index;
    const text = new TextDecoder().decode(saved.bytes);
    const [count = "0", hash = "0"] = text.split(" ");
    this.state = { count: Number(count), hash: Number(hash) };
  }

  step(input: RaftInput): void {
    const { raft } = this;
    if (raft === null) return;
    const { commit, configuration } = raft;
    raft.step(input, this);
    this.#environment.checker.checkStep(this, commit, configuration);
  }

  tick(now: number): void {
    const elapsed = ((now - this.#startedAt) * this.drift) / 100;
    this.step({ kind: "tick", now: Math.floor(elapsed) });
  }

  propose(text: string): void {
    this.#request += 1;
    this.#proposals.set(this.#request, text);
    const payload = new TextEncoder().encode(text);
    this.step({ kind: "propose", request: this.#request, payload });
  }

  read(): void {
    this.#request += 1;
    this.#reads.set(this.#request, this.#environment.checker.committedIndex);
    this.step({ kind: "read", request: this.#request });
  }

  change(voters: readonly MemberId[], learners: readonly MemberId[]): void {
    this.#request += 1;
    this.step({ kind: "change", request: this.#request, voters, learners });
  }

  /** Snapshots the applied state, unless a snapshot is in progress. */
  snapshot(): void {
    const { raft } = this;
    if (raft === null || this.#pendingSnapshot > 0 || raft.isSendingSnapshot) return;
    if (this.stateIndex <= this.disk.saved.mark.index) return;
    const index = this.stateIndex;
    this.#pendingSnapshot = index;
    const { count, hash } = this.state;
    const text = `${count} ${hash} `.padEnd(40 + (hash % 40), ".");
    const bytes = new TextEncoder().encode(text);
    const { log } = raft.machine;
    const configuration = log.configurationAt(index);
    const mark = { index, term: log.termAt(index) ?? 0, configuration, bytes: bytes.byteLength };
    this.#environment.afterDiskLatency(this, () => {
      this.#pendingSnapshot = 0;
      if (index <= this.disk.saved.mark.index) return;
      this.disk.saved = { mark, bytes };
      this.step({ kind: "snapshot-saved", index, bytes: bytes.byteLength });
    });
  }

  // Effects.

  send(message: Message): void {
    this.#environment.checker.checkMessage(this, message);
    this.#environment.send(message);
  }

  sendChunk(chunk: Omit<SnapshotChunk, "chunk">, bytesMax: number): void {
    const { mark, bytes } = this.disk.saved;
    if (mark.index !== chunk.snapshot.index) return;
    const { position } = chunk;
    this.send({ ...chunk, chunk: bytes.slice(position, position + bytesMax) });
  }

  persist(write: Write): LogPosition {
    const { raft, disk } = this;
    if (raft !== null) {
      for (const entry of [...write.entries, ...write.repaired])
        this.#environment.checker.checkWrite(
          this.id,
          entry,
          raft.machine.log.termAt(entry.index - 1),
        );
    }
    const at = disk.stage(write);
    this.#device.flush();
    return toLogPosition(at);
  }

  apply(entry: Entry): void {
    if (entry.index !== this.stateIndex + 1)
      throw new Violation(`${this.id} applies ${entry.index} after ${this.stateIndex}`);
    this.#environment.checker.applied(this, entry);
    this.stateIndex = entry.index;
    const text = textOf(entry);
    let { hash } = this.state;
    for (let i = 0; i < text.length; i += 1)
      hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193) >>> 0;
    this.state = { count: this.state.count + 1, hash };
  }

  receiveChunk(snapshot: SnapshotMetadata, position: number, chunk: Uint8Array): void {
    if (position === 0) this.#chunks = [];
    this.#chunks.push(chunk);
    if (position + chunk.byteLength < snapshot.bytes) return;
    const bytes = new Uint8Array(Buffer.concat(this.#chunks));
    const { index } = snapshot;
    this.#environment.afterDiskLatency(this, () => {
      const rejected = this.#environment.random.below(20) === 0;
      if (rejected || bytes.byteLength !== snapshot.bytes) {
        return this.step({ kind: "snapshot-rejected", index });
      }
      if (index > this.disk.saved.mark.index) this.disk.saved = { mark: snapshot, bytes };
      this.step({ kind: "snapshot-installed", index });
    });
  }

  restore(snapshot: SnapshotMetadata): void {
    if (this.disk.saved.mark.index !== snapshot.index)
      throw new Violation(`${this.id} restores ${snapshot.index}, which is not durable`);
    this.#load(this.disk.saved);
    if (this.state.count !== snapshot.index)
      throw new Violation(`${this.id} restores ${this.state.count} entries at ${snapshot.index}`);
    this.restored += 1;
    this.#environment.note(`${this.id} restores ${snapshot.index}`);
  }

  trim(index: Index): void {
    if (index > this.disk.saved.mark.index)
      throw new Violation(`${this.id} trims ${index} without a snapshot`);
    this.disk.trim(index);
  }

  outcome(request: number, outcome: RaftOutcome): void {
    const text = this.#proposals.get(request);
    if (text === undefined) return;
    this.#proposals.delete(request);
    if (outcome.kind === "committed") {
      this.acknowledged += 1;
      this.#environment.checker.acknowledged(outcome.index, `command ${text}`);
    } else if (outcome.rejection !== "unknown") {
      this.#environment.checker.rejected(`command ${text}`);
    }
  }

  readable(request: number, index: Index): void {
    const committedBefore = this.#reads.get(request);
    if (committedBefore === undefined || this.raft === null)
      throw new Violation("a read completed that was never requested");
    this.#reads.delete(request);
    this.readsDone += 1;
    if (index > this.stateIndex) throw new Violation(`a read of ${index} at ${this.stateIndex}`);
    this.#environment.checker.read(this.raft, committedBefore);
  }

  readRejected(request: number, _rejection: Rejection): void {
    this.#reads.delete(request);
  }

  log(level: string, event: string): void {
    this.#environment.note(`${this.id} ${event}`);
    if (level === "error") throw new Violation(`${this.id} logged ${event}`);
  }
}
