// Component simulation of Raft. Faults include lost, duplicated, delayed and reordered messages,
// symmetric and asymmetric partitions, crashes, power failures, disk stalls, pauses, corrupt
// entries, membership changes and leadership transfers. Safety is checked throughout, and the group
// must converge within a deadline after the faults stop.

import { type MemberId, memberId } from "../../../../src/base/ids.ts";
import { Random } from "../../../../src/base/random.ts";
import {
  type Entry,
  type Configuration,
  type Message,
  type Raft,
  raftLimits,
  type RaftLimits,
  unknownTerm,
} from "../../../../src/core/raft/raft.ts";
import { Clock } from "../../clock.ts";
import { Network } from "../../network.ts";
import { SimRandom } from "../../random.ts";
import type { Overrides, Trace } from "../../simulators.ts";
import { Violation } from "../../violation.ts";
import { SimMember, type Environment } from "./member.ts";
import { RaftChecker } from "./checker.ts";

/** Parameters drawn from the seed. A planted bug may override them. */
export interface Knobs {
  /** Initial voters. */
  readonly members: number;
  readonly safetyMs: number;
  /** Faults per second of each kind; 0 = none. */
  readonly crashes: number;
  readonly partitions: number;
  readonly stalls: number;
  readonly pauses: number;
  readonly changes: number;
  readonly transfers: number;
  /** Reports of a failure detector that the leader has failed, whether it has or not. */
  readonly suspicions: number;
  readonly corruption: number;
  readonly snapshots: number;
  /** Per 1,000 messages. */
  readonly lost: number;
  readonly duplicated: number;
  readonly delayMsMax: number;
  readonly syncMsMax: number;
  readonly proposals: number;
  readonly reads: number;
  readonly limits: RaftLimits;
}

export interface RaftRun {
  readonly steps: number;
  readonly messages: number;
  readonly committed: number;
  readonly acknowledged: number;
  readonly reads: number;
  readonly terms: number;
  readonly crashes: number;
  readonly repaired: number;
  readonly restored: number;
  readonly changes: number;
  readonly simulatedMs: number;
  readonly traceHash: number;
}

const electionTimeoutMs = 150;
const heartbeatMs = 30;
const tickMs = 10;
const livenessMsMax = 10_000;
/** The longest disk stall. Its backlog can still depose a leader after the last fault. */
const stallMsMax = 1500;
/** A leader without a quorum or a working disk must step down within this time. */
const stepDownMsMax = 4 * electionTimeoutMs;
/**
 * Limit on consecutive terms without a leader. PreVote keeps unelectable members from adding any.
 */
const termsMax = 12;
/** Messages per simulated second and member. */
const messagesPerSecondMax = 12_000;
const identityMax = 12;

function knobsOf(random: Random): Knobs {
  const some = (most: number): number => (random.below(2) === 0 ? 0 : 1 + random.below(most));
  const tiny = random.below(2) === 0;
  return {
    members: [1, 3, 3, 3, 5][random.below(5)] ?? 3,
    safetyMs: 4000,
    crashes: some(4),
    partitions: some(4),
    stalls: some(2),
    pauses: some(2),
    changes: some(3),
    transfers: some(3),
    corruption: some(6),
    snapshots: some(6),
    lost: some(100),
    duplicated: some(100),
    delayMsMax: 1 + random.below(40),
    syncMsMax: 1 + random.below(20),
    proposals: 10 + random.below(60),
    reads: some(20),
    limits: tiny
      ? {
          ...raftLimits,
          appendBytes: 1 + random.below(200),
          inflightMax: 1 + random.below(4),
          inflightBytesMax: 100 + random.below(500),
          uncommittedBytesMax: 500 + random.below(2000),
          requestsMax: 4 + random.below(20),
          heldMax: 4 + random.below(100),
          readsMax: 1 + random.below(5),
          chunkBytes: 8 + random.below(40),
          retainedBytes: random.below(400),
          promotionLagMax: random.below(5),
        }
      : { ...raftLimits, retainedBytes: random.below(2000), chunkBytes: 50 },
    suspicions: some(4),
  };
}

function isIntact(entry: Entry): boolean {
  return entry.kind !== "corrupt";
}

/** True if the current or the committed configuration has one voter, and so no second replica. */
function isSoleVoter({ configuration, commit, machine }: Raft): boolean {
  const { voters, outgoing } = configuration;
  const before = machine.log.configurationAt(commit).voters;
  return voters.length < 2 || outgoing.length === 1 || before.length < 2;
}

function hasHeader(entry: Entry): boolean {
  return entry.term !== unknownTerm;
}

class Simulation implements Environment {
  readonly random: Random;
  readonly #faults: Random;
  readonly #detector: Random;
  readonly #network: Network<MemberId>;
  readonly knobs: Knobs;
  readonly checker: RaftChecker;
  readonly electionTimeoutMs = electionTimeoutMs;
  readonly heartbeatMs = heartbeatMs;
  readonly members = new Map<MemberId, SimMember>();
  readonly #clock = new Clock();
  #hasFaults = true;
  #steps = 0;
  #messages = 0;
  #messagesBefore = 0;
  /** When each stale leader was first seen alongside a newer one. */
  readonly #deposedAt = new Map<MemberId, number>();
  #commitAtHeal = 0;
  #crashes = 0;
  #corrupted = 0;
  #changes = 0;
  #proposal = 0;
  #identity = 0;
  trace: ((line: string) => void) | null = null;

  constructor(seed: number, knobs: Partial<Knobs> = {}) {
    const words = [seed, seed ^ 0x5bd1e995, 0x1b873593, 0xcc9e2d51] as const;
    this.random = new Random(words, 0);
    this.#faults = new Random(words, 1);
    this.#detector = new Random(words, 4);
    this.knobs = { ...knobsOf(new Random(words, 3)), ...knobs };
    const random = new SimRandom(seed);
    this.#network = new Network(this.#clock, random, () => {
      const outlierMs = this.#hasFaults && random.chance(10) ? 300 : 0;
      return 1 + random.below(this.knobs.delayMsMax) + outlierMs;
    });
    this.#network.dropPerMille = this.knobs.lost;
    this.#network.duplicatePerMille = this.knobs.duplicated;
    this.checker = new RaftChecker(this.members);
    const initialVoters = Array.from({ length: this.knobs.members }, () => this.#nextId());
    for (const id of initialVoters) this.#join(id, initialVoters);
  }

  get now(): number {
    return this.#clock.now;
  }
  get limits(): RaftLimits {
    return this.knobs.limits;
  }

  #nextId(): MemberId {
    this.#identity += 1;
    return memberId(`m${this.#identity}`);
  }

  #join(id: MemberId, initialVoters: readonly MemberId[]): SimMember {
    const member = new SimMember(id, initialVoters, this);
    member.drift = 95 + this.random.below(11);
    this.members.set(id, member);
    member.start(this.now);
    return member;
  }

  note(what: string): void {
    this.trace?.(`${this.now} ${what}`);
  }

  #at(time: number, work: () => void): void {
    this.#clock.schedule(Math.max(1, time - this.now), work);
  }

  afterDiskLatency(member: SimMember, work: () => void): void {
    const { bootCount, disk } = member;
    const delay = 1 + this.#faults.below(this.knobs.syncMsMax);
    const run = (): void => {
      if (member.bootCount !== bootCount) return;
      if (disk.stalledUntil > this.now) return this.#at(disk.stalledUntil, run);
      this.#steps += 1;
      work();
    };
    this.#at(this.now + delay, run);
  }

  send(message: Message): void {
    this.#messages += 1;
    this.trace?.(`${this.now} ${JSON.stringify(message)}`);
    const arrive = (): void => {
      const to = this.members.get(message.to);
      if (to === undefined || to.raft === null) return;
      if (to.pausedUntil > this.now) return this.#at(to.pausedUntil, arrive);
      this.#steps += 1;
      to.step({ kind: "message", message });
    };
    this.#network.sendDatagram(message.from, message.to, arrive);
  }

  run(): RaftRun {
    while (this.now < this.knobs.safetyMs) {
      this.#advance();
      this.#injectFaults();
    }
    this.#heal();
    const members = [...this.members.values()];
    const sum = (of: (member: SimMember) => number): number =>
      members.reduce((total, member) => total + of(member), 0);
    return {
      steps: this.#steps,
      messages: this.#messages,
      committed: this.checker.committedIndex,
      acknowledged: sum((member) => member.acknowledged),
      reads: sum((member) => member.readsDone),
      terms: Math.max(...members.map((member) => member.raft?.term ?? 0)),
      crashes: this.#crashes,
      repaired: this.#corrupted,
      restored: sum((member) => member.restored),
      changes: this.#changes,
      simulatedMs: this.now,
      traceHash: this.#clock.traceHash,
    };
  }

  /** Advances time by one tick. */
  #advance(): void {
    this.#clock.runTo(this.now + tickMs);
    this.#tick();
    if (this.now % 1000 === 0) this.#checkMessageRate();
  }

  #tick(): void {
    for (const member of this.members.values()) {
      if (member.raft === null || member.pausedUntil > this.now) continue;
      this.#steps += 1;
      member.tick(this.now);
      if (this.knobs.snapshots > 0 && this.#chance(this.knobs.snapshots)) member.snapshot();
    }
    this.#runClients();
    this.#checkLeadership();
    this.#checkTerms();
  }

  /** Stale leaders and leaders with a stalled disk must step down. */
  #checkLeadership(): void {
    const leaders = this.#leaders();
    const newest = Math.max(0, ...leaders.map(({ raft }) => raft?.term ?? 0));
    for (const member of this.members.values()) {
      const { id, raft, pausedUntil } = member;
      const isLeader = raft?.role === "leader" && pausedUntil <= this.now;
      if (isLeader && raft.term < newest) {
        const since = this.#deposedAt.get(id) ?? this.now;
        this.#deposedAt.set(id, since);
        if (this.now - since > stepDownMsMax)
          throw new Violation(`${id} remains leader without a quorum`);
      } else this.#deposedAt.delete(id);
    }
  }

  /** Terms must not grow without elections being won. */
  #checkTerms(): void {
    const highest = Math.max(0, ...[...this.members.values()].map(({ raft }) => raft?.term ?? 0));
    if (highest - this.checker.lastLeaderTerm > termsMax)
      throw new Violation(
        `terms rise to ${highest}, and the last with a leader was ${this.checker.lastLeaderTerm}`,
      );
  }

  /** Detects message storms. */
  #checkMessageRate(): void {
    const sent = this.#messages - this.#messagesBefore;
    this.#messagesBefore = this.#messages;
    if (sent > messagesPerSecondMax * this.members.size)
      throw new Violation(`event budget: ${sent} messages in a second`);
  }

  /** Called once per tick, returns true `perSecond` times per second on average. */
  #chance(perSecond: number): boolean {
    return this.#faults.below(1000 / tickMs) < perSecond;
  }

  #randomMember(): SimMember | undefined {
    const members = [...this.members.values()];
    return members[this.#faults.below(members.length)];
  }

  /** All members in the leader role, including stale ones. */
  #leaders(): SimMember[] {
    return [...this.members.values()].filter((member) => member.raft?.role === "leader");
  }

  #runClients(): void {
    for (const member of this.members.values()) {
      if (member.raft?.role !== "leader" && this.#faults.below(50) > 0) continue;
      if (member.pausedUntil > this.now) continue;
      // After the faults, propose slowly enough for every follower to catch up.
      if (this.#chance(this.#hasFaults ? this.knobs.proposals : 5)) {
        this.#proposal += 1;
        member.propose(`p${this.#proposal}`.padEnd(this.#faults.below(60), "-"));
      }
      if (this.#chance(this.knobs.reads)) member.read();
    }
  }

  #injectFaults(): void {
    const { crashes, partitions, stalls, pauses, changes, transfers } = this.knobs;
    if (this.#detector.below(1000 / tickMs) < this.knobs.suspicions) this.#suspectLeader();
    if (this.#chance(crashes)) this.#crash();
    if (this.#chance(partitions)) this.#partition();
    if (this.#chance(partitions)) this.#network.unblockAll();
    const victim = this.#randomMember();
    if (victim === undefined) return;
    if (this.#chance(stalls)) victim.disk.stalledUntil = this.now + this.#faults.below(stallMsMax);
    if (this.#chance(pauses)) victim.pausedUntil = this.now + this.#faults.below(500);
    const [leader] = this.#leaders();
    if (leader === undefined) return;
    if (this.#chance(changes)) this.#change(leader);
    if (this.#chance(transfers)) leader.step({ kind: "transfer", to: victim.id });
  }

  /** Most members give up on their leader, each after its own delay. */
  #suspectLeader(): void {
    for (const member of this.members.values()) {
      const leader = member.raft?.leader ?? null;
      if (leader === null || this.#detector.below(4) === 0) continue;
      this.#at(this.now + this.#detector.below(2 * heartbeatMs), () => {
        if (member.raft === null || member.pausedUntil > this.now) return;
        this.note(`${member.id} suspects ${leader}`);
        member.step({ kind: "member-failed", member: leader });
      });
    }
  }

  #crash(): void {
    const all = this.#faults.below(8) === 0;
    const victim = this.#randomMember();
    for (const member of this.members.values()) {
      if (member.raft === null || (!all && member !== victim)) continue;
      this.#crashes += 1;
      const power = this.#faults.below(3) > 0;
      this.note(`${member.id} ${power ? "loses power" : "is killed"}`);
      const alone = isSoleVoter(member.raft);
      member.stop(power);
      if (!alone) this.#corrupt(member);
      const restart = (): void => {
        if (member.raft !== null) return;
        this.note(`${member.id} starts`);
        member.start(this.now);
      };
      this.#at(this.now + 1 + this.#faults.below(400), restart);
    }
  }

  /** Corrupts at most one replica of an entry, so that acknowledged entries stay recoverable. */
  #corrupt(member: SimMember): void {
    if (!this.#chance(this.knobs.corruption * 10)) return;
    const { durableImage, saved } = member.disk;
    const from = Math.max(durableImage.first, saved.mark.index + 1);
    const count = 1 + this.#faults.below(3);
    for (let i = 0; i < count; i += 1) {
      for (const { disk } of this.members.values())
        if (!disk.durableImage.entries.every(hasHeader)) return;
      const span = durableImage.last - from + 1;
      if (span <= 0) return;
      const index = from + this.#faults.below(span);
      const entry = durableImage.at(index);
      if (entry === undefined || entry.kind === "corrupt" || !this.#hasOtherReplica(member, index))
        continue;
      this.#corrupted += 1;
      const keepsHeader = !this.#canLoseHeader() || this.#faults.below(3) > 0;
      this.note(`${member.id} entry ${index} is corrupted, header intact: ${keepsHeader}`);
      member.disk.corrupt(index, keepsHeader);
    }
  }

  /** A lost term can be recovered from a majority only if nothing else is corrupt. */
  #canLoseHeader(): boolean {
    const members = [...this.members.values()];
    const isSmall = ({ voters }: Configuration): boolean =>
      voters.length === 1 || voters.length === 2;
    if (members.some(({ raft, disk }) => isSmall(raft?.configuration ?? disk.configuration)))
      return false;
    return members.every(({ disk }) => disk.durableImage.entries.every(isIntact));
  }

  /** True if the entry is uncommitted or intact on another member. */
  #hasOtherReplica(member: SimMember, index: number): boolean {
    const term = this.checker.committed[index - 1]?.term;
    let replicas = 0;
    for (const { disk } of [...this.members.values()].filter((other) => other !== member)) {
      const stored = disk.durableImage.at(index);
      if (stored?.kind === "corrupt") return false;
      if (stored?.term === term || disk.saved.mark.index >= index) replicas += 1;
    }
    return term === undefined || replicas > 0;
  }

  #partition(): void {
    const oneWay = this.#faults.below(2) === 0;
    const alone = this.#randomMember()?.id;
    const halves = this.#faults.below(2) === 0;
    const all = [...this.members.keys()];
    const side = all.filter((id) => (halves ? this.#faults.below(2) === 0 : id === alone));
    this.#network.partition(side, all, oneWay ? "outbound" : "both");
    this.note(`partitioned: ${side.join(" ")}`);
  }

  #change(leader: SimMember): void {
    const { voters = [], learners = [] } = leader.raft?.configuration ?? {};
    this.#changes += 1;
    const kind = this.#faults.below(4);
    if (kind === 0 && this.#identity < identityMax) {
      const fresh = this.#join(this.#nextId(), []);
      return leader.change(voters, [...learners, fresh.id]);
    }
    if (kind === 1) return leader.change([...voters, ...learners], []);
    if (kind === 2 && voters.length > 1) {
      const gone = voters[this.#faults.below(voters.length)];
      const stays = voters.filter((each) => each !== gone);
      const demoted = this.#faults.below(2) === 0 && gone !== undefined ? [gone] : [];
      return leader.change([...stays, ...learners], demoted);
    }
    // Try to add a removed member again, which must be rejected.
    const [back] = leader.raft?.configuration.removed ?? [];
    leader.change(voters, back === undefined ? learners.slice(1) : [...learners, back]);
  }

  /** Stops the faults. The group must elect a leader, commit and converge. */
  #heal(): void {
    this.#hasFaults = false;
    this.#network.heal();
    for (const member of this.members.values()) {
      member.disk.stalledUntil = 0;
      member.pausedUntil = 0;
      if (member.raft === null) member.start(this.now);
    }
    const until = this.now + livenessMsMax;
    this.#commitAtHeal = this.checker.committedIndex;
    while (this.now < until) {
      this.#advance();
      if (this.now % 100 === 0 && this.#hasConverged(this.now - until + livenessMsMax))
        return this.#checkStableLeader();
    }
    throw new Violation(`liveness: ${this.#describe()}`);
  }

  /** Without faults, the leader must not change. */
  #checkStableLeader(): void {
    const { lastLeaderTerm } = this.checker;
    for (let ms = 0; ms < 2 * electionTimeoutMs; ms += tickMs) this.#advance();
    const highest = Math.max(...[...this.members.values()].map(({ raft }) => raft?.term ?? 0));
    if (highest !== lastLeaderTerm)
      throw new Violation(`term ${highest} comes after ${lastLeaderTerm} without a fault`);
  }

  /** True when every member is repaired and caught up, and a new entry has committed. */
  #hasConverged(elapsed: number): boolean {
    const [leader, ...more] = this.#leaders();
    if (elapsed < stallMsMax + electionTimeoutMs || leader === undefined || more.length > 0)
      return false;
    const { raft } = leader;
    if (raft === null) return false;
    const { voters, outgoing, learners } = raft.configuration;
    if (outgoing.length > 0 || raft.machine.log.configurationIndex > raft.commit) return false;
    if (raft.commit < (raft.machine.leaderState?.firstIndex ?? 0)) return false;
    if (this.checker.committed.slice(this.#commitAtHeal).every(({ text }) => text === "no-op"))
      return false;
    return [...voters, ...learners].every((id) => {
      const member = this.members.get(id);
      if (member === undefined || member.raft === null) return false;
      const { machine } = member.raft;
      return machine.log.corrupt.length === 0 && raft.commit - machine.applied < 20;
    });
  }

  #describe(): string {
    return JSON.stringify(
      [...this.members.values()].map(({ id, raft }) => ({
        id,
        role: raft?.role,
        term: raft?.term,
        commit: raft?.commit,
        applied: raft?.applied,
        last: raft?.machine.log.last,
        corrupt: raft?.machine.log.corrupt,
        terms: raft?.machine.log.entries
          .slice(-8)
          .map((each) => `${each.index}:${each.term}`)
          .join(" "),
        voters: raft?.configuration.voters.join(),
        outgoing: raft?.configuration.outgoing.join(),
        learners: raft?.configuration.learners.join(),
      })),
    );
  }
}

/** Runs one seed. `overrides` replaces numeric `Knobs`. Throws on a violation. */
export function simulate(seed: number, overrides: Overrides = {}, trace: Trace = null): RaftRun {
  const simulation = new Simulation(seed, overrides);
  simulation.trace = trace;
  return simulation.run();
}
