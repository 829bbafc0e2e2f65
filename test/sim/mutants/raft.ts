// Planted bugs for the Raft component simulation.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

export const raftBugs: readonly PlantedBug[] = [
  {
    name: "ack-before-sync",
    description: "a follower acknowledges entries before syncing them",
    edits: [
      [
        "src/core/raft/journal.ts",
        "Math.max(this.statePosition, this.#positionOf(lastIndex))",
        "this.statePosition",
      ],
    ],
    violation: /unsynced: \w+ claims index/,
  },
  {
    name: "vote-not-synced",
    description: "a member sends messages before its term and vote are durable",
    edits: [
      [
        "src/core/raft/journal.ts",
        "Math.max(this.statePosition, this.#positionOf(lastIndex))",
        "this.#positionOf(lastIndex)",
      ],
    ],
    violation: /unsynced/,
  },
  {
    name: "votes-twice",
    description: "a member votes twice in one term",
    edits: [
      [
        "src/core/raft/election.ts",
        "electionTerm === raft.term && (raft.vote === null || raft.vote === request.from)",
        "electionTerm === raft.term",
      ],
    ],
    violation: /not durable|election safety/,
  },
  {
    name: "no-log-check",
    description: "a member votes for a candidate with a shorter log",
    edits: [["src/core/raft/election.ts", "return request.lastIndex >= log.last;", "return true;"]],
    violation: /leader completeness|append-only|never|not replaced|state machine safety/,
  },
  {
    name: "truncate-on-every-append",
    description: "a follower truncates matching entries",
    edits: [
      [
        "src/core/raft/replication.ts",
        "if (local.term === entry.term || local.index <= raft.commit) return false;",
        "if (local.index <= raft.commit) return false;",
      ],
    ],
    violation: /./,
  },
  {
    name: "old-term-commit",
    description: "a leader commits an earlier term's entry by counting replicas (figure 8)",
    edits: [
      [
        "src/core/raft/replication.ts",
        "if (reached > raft.commit && log.termAt(reached) === raft.term)",
        "if (reached > raft.commit)",
      ],
    ],
    violation: /figure 8/,
  },
  {
    name: "own-disk-not-counted",
    description: "a leader counts its own unsynced entries toward the quorum",
    edits: [
      [
        "src/core/raft/replication.ts",
        "member === raft.self ? journal.stable",
        "member === raft.self ? log.last",
      ],
    ],
    violation: /durable on/,
  },
  {
    name: "match-from-next",
    description: "a leader derives matchIndex from nextIndex",
    edits: [
      [
        "src/core/raft/replication.ts",
        "progress.acknowledge(reply.index);",
        "progress.acknowledge(progress.next - 1);",
      ],
    ],
    violation: /durable on|liveness/,
  },
  {
    name: "commit-past-last-new-entry",
    description: "a follower commits past the last entry of an append",
    edits: [
      [
        "src/core/raft/replication.ts",
        "Math.min(message.commit, matches)",
        "Math.min(message.commit, log.lastIntact)",
      ],
    ],
    violation: /state machine safety/,
    overrides: { suspicions: 0 },
  },
  {
    name: "heartbeat-commits-anything",
    description: "a heartbeat carries a commit index above the follower's matchIndex",
    edits: [
      [
        "src/core/raft/replication.ts",
        "const commit = Math.min(raft.commit, progress.match);",
        "const { commit } = raft;",
      ],
    ],
    violation: /state machine safety/,
  },
  {
    name: "no-check-quorum",
    description: "a leader without a quorum does not step down",
    edits: [
      [
        "src/core/raft/election.ts",
        `if (!hasQuorum) raft.becomeFollower(raft.term, null);
  return hasQuorum;`,
        "return true;",
      ],
    ],
    violation: /remains leader without a quorum/,
    overrides: { members: 3, partitions: 2, crashes: 0, transfers: 0, changes: 0 },
  },
  {
    name: "no-prevote",
    description: "a candidate skips PreVote",
    edits: [
      [
        "src/core/raft/election.ts",
        "return campaign(raft, true, false);",
        "return campaign(raft, false, false);",
      ],
    ],
    violation: /terms rise|without a fault/,
  },
  {
    name: "suspicion-frees-vote",
    description: "a member that gives up on its leader forgets its vote in that term",
    edits: [
      [
        "src/core/raft/election.ts",
        "raft.earlyPreVote = null;",
        "raft.earlyPreVote = raft.vote = null;",
      ],
    ],
    violation: /vote|election safety/,
    overrides: { members: 3, suspicions: 8 },
  },
  {
    name: "early-prevote-counts-as-vote",
    description: "a PreVote that is granted late counts as a vote in the election that follows",
    edits: [
      [
        "src/core/raft/election.ts",
        "if (election === null || election.pre !== reply.pre) return;",
        "if (election === null || (election.pre && !reply.pre)) return;",
      ],
      [
        "src/core/raft/election.ts",
        "(reply.pre ? raft.term + 1 : raft.term)",
        "(election.pre ? raft.term + 1 : raft.term)",
      ],
    ],
    violation: /vote|election safety/,
    overrides: { members: 3, suspicions: 8 },
  },
  {
    name: "no-inflight-window",
    description: "a leader does not limit its in-flight appends",
    edits: [
      [
        "src/core/raft/replication.ts",
        "while (hasWindowSpace(raft, progress) && progress.next",
        "while (progress.next",
      ],
    ],
    violation: /the window is bounded/,
  },
  {
    name: "two-changes-in-flight",
    description: "a leader starts a membership change before the previous one commits",
    edits: [
      [
        "src/core/raft/raft_membership.ts",
        "commit >= leaderState.firstIndex && log.configurationIndex <= commit",
        "commit >= leaderState.firstIndex",
      ],
    ],
    violation: /two changes/,
    overrides: { members: 3, changes: 12, crashes: 4, partitions: 4, safetyMs: 2000 },
  },
  {
    name: "change-before-own-term-commit",
    description: "a leader changes membership before committing an entry of its term",
    edits: [
      [
        "src/core/raft/raft_membership.ts",
        "commit >= leaderState.firstIndex && log.configurationIndex <= commit",
        "log.configurationIndex <= commit",
      ],
    ],
    violation: /before anything of its term/,
  },
  {
    name: "joint-counts-the-new-only",
    description: "a joint configuration ignores the outgoing voters",
    edits: [
      [
        "src/core/raft/quorum.ts",
        "return Math.min(incoming, majorityReached(configuration.outgoing, reached));",
        "return incoming;",
      ],
    ],
    violation: /durable on/,
  },
  {
    name: "learners-count",
    description: "learners count toward the quorum",
    edits: [
      [
        "src/core/raft/quorum.ts",
        "const incoming = majorityReached(configuration.voters, reached);",
        "const incoming = majorityReached([...configuration.voters, ...configuration.learners], reached);",
      ],
    ],
    violation: /durable on/,
  },
  {
    name: "configuration-survives-truncation",
    description: "a truncated configuration entry stays in effect",
    edits: [
      [
        "src/core/raft/log.ts",
        "this.configurations = this.configurations.filter((each) => each.index < index);",
        "",
      ],
    ],
    violation: /./,
    overrides: { members: 3, changes: 12, crashes: 4, partitions: 4, safetyMs: 2000 },
  },
  {
    name: "removed-member-returns",
    description: "a removed member can be added again",
    edits: [
      [
        "src/core/raft/raft_membership.ts",
        "all.some((member) => removed.includes(member))",
        "all.some((member) => removed.length < 0 && removed.includes(member))",
      ],
    ],
    violation: /removed member is back/,
  },
  {
    name: "transfer-without-timeout",
    description: "a leadership transfer never times out",
    edits: [["src/core/raft/transfer.ts", "raft.now >= deadline ||", "deadline < 0 ||"]],
    violation: /liveness/,
    overrides: { members: 3, transfers: 10, partitions: 4, crashes: 2, safetyMs: 2000 },
  },
  {
    name: "read-without-quorum",
    description: "a leader serves a read without confirming its leadership",
    edits: [
      ["src/core/raft/reads.ts", "if (!isConfirmed(raft, leaderState, each.round)) break;", ""],
    ],
    violation: /stale read/,
    overrides: { suspicions: 0 },
  },
  {
    name: "read-before-own-term-commit",
    description: "a leader serves a read before committing an entry of its term",
    edits: [
      [
        "src/core/raft/reads.ts",
        "leaderState.earlyReads.length > 0 && raft.commit >= leaderState.firstIndex",
        "leaderState.earlyReads.length > 0",
      ],
    ],
    violation: /stale read/,
  },
  {
    name: "pending-rejected-after-step-down",
    description: "a deposed leader rejects proposals that may still commit",
    edits: [
      [
        "src/core/raft/machine.ts",
        'const unknown = { kind: "rejected", rejection: "unknown", leader: null } as const;',
        'const unknown = { kind: "rejected", rejection: "not-leader", leader: null } as const;',
      ],
    ],
    violation: /rejected/,
  },
  {
    name: "snapshot-over-newer-log",
    description: "a snapshot replaces a log that already extends past it",
    edits: [
      [
        "src/core/raft/snapshots.ts",
        "if (mayMatchSnapshot(log.entries, snapshot)) {",
        "if (snapshot.index < 0) {",
      ],
    ],
    violation: /./,
  },
  {
    name: "chunk-of-unsynced-term",
    description: "a leader sends a snapshot chunk before its term is durable",
    edits: [["src/core/raft/snapshots.ts", "if (!raft.journal.isStateDurable) return;", ""]],
    violation: /unsynced: \w+ sent term/,
  },
  {
    name: "corruption-taken-for-a-torn-tail",
    description: "startup truncates the log at a corrupt entry",
    edits: [
      [
        "src/core/raft/log.ts",
        "if (entry.index > snapshot.index) log.append(entry);",
        `if (entry.kind === "corrupt") break;
    else if (entry.index > snapshot.index) log.append(entry);`,
      ],
    ],
    violation: /./,
  },
  {
    name: "corrupt-log-leads",
    description: "a member with a corrupt log campaigns",
    edits: [
      [
        "src/core/raft/election.ts",
        "isEligible(raft) && raft.log.corrupt.length === 0",
        "isEligible(raft)",
      ],
    ],
    violation: /corrupt/,
    overrides: { members: 3, corruption: 40, crashes: 8, safetyMs: 2000 },
  },
  {
    name: "corruption-acknowledged",
    description: "a follower acknowledges past a corrupt entry",
    edits: [
      [
        "src/core/raft/replication.ts",
        "if (log.termAt(prevIndex) !== message.prevTerm || prevIndex > log.lastIntact)",
        "if (log.termAt(prevIndex) !== message.prevTerm)",
      ],
    ],
    violation: /./,
    overrides: { members: 3, corruption: 40, crashes: 8, safetyMs: 2000 },
  },
  {
    name: "corruption-truncated-early",
    description: "a corrupt entry is truncated as soon as one member lacks it",
    edits: [
      [
        "src/core/raft/repair.ts",
        "if (!isQuorum(voters, (member) => (lacking.get(member) ?? 0) <= bound)) return truncate(raft, index);",
        "if (raft.now >= 0) return truncate(raft, index);",
      ],
    ],
    violation: /./,
    overrides: { members: 3, corruption: 40, crashes: 8, safetyMs: 2000 },
  },
  {
    name: "repair-not-synced",
    description: "a repaired entry counts as durable before it is synced",
    edits: [
      [
        "src/core/raft/journal.ts",
        `this.stable = Math.min(this.stable, entry.index - 1);
    for`,
        "for",
      ],
    ],
    violation: /corrupt/,
  },
];

/** Without one of these rules an election only takes longer, which violates no invariant (ADR 340). */
const successionBugs = [
  {
    name: "early-prevote-stays-rejected",
    description: "a voter does not grant the PreVote that came just before the leader's failure",
    edit: ["if (early !== null) onVoteRequest(raft, early);", ""],
    test: "is granted after all",
  },
  {
    name: "crossed-prevotes-split-vote",
    description: "the later voter in line keeps its PreVote when two of them cross",
    edit: ["|| turnMsOf(raft, succession, candidate) < turnMs", ""],
    test: "two PreVotes that cross",
  },
  {
    name: "voter-waits-for-shorter-log",
    description: "a voter waits for its turn although the candidate before it cannot win",
    edit: ["if (raft.election === null && canCampaign(raft)) campaign(raft, true, false);", ""],
    test: "a candidate that lacks entries",
  },
  {
    name: "split-vote-waits-for-timeout",
    description: "a split vote after the leader's failure waits for the election timeout",
    edit: ["if (!reply.granted) retryIfLost(raft, election);", ""],
    test: "a split vote after",
  },
].map(
  ({ edit: [original = "", replacement = ""], test, ...bug }): ScriptedBug => ({
    ...bug,
    edits: [["src/core/raft/election.ts", original, replacement]],
    test: ["src/core/raft/paper.test.ts", test],
    violation: /error: expect\(received\)/,
  }),
);

/** Too few seeds reach these. */
export const scriptedRaftBugs: readonly ScriptedBug[] = [
  ...successionBugs,
  {
    name: "prevote-of-older-term-ignored",
    description: "a PreVote request from an older term gets no response",
    edits: [["src/core/raft/election.ts", "return message.pre;", "return false;"]],
    test: ["src/core/raft/paper.test.ts", "PreVote of a voter in an older term counts"],
    violation: /Expected: "candidate"/,
  },
  {
    name: "removed-never-campaigns",
    description: "a member does not campaign while its removal is uncommitted",
    edits: [
      [
        "src/core/raft/election.ts",
        "return log.configurationIndex > commit && isVoter(log.configurationAt(commit), self);",
        "return log.configurationIndex < commit && isVoter(log.configurationAt(commit), self);",
      ],
    ],
    test: ["src/core/raft/paper.test.ts", "campaigns until its removal commits"],
    violation: /Received: \[\]/,
  },
  {
    name: "repair-ignores-previous-term",
    description: "a repaired entry is acknowledged after a different predecessor",
    edits: [
      ["src/core/raft/repair.ts", "return prevTerm === log.termAt(index - 1);", "return true;"],
    ],
    test: ["src/core/raft/repair.test.ts", "a committed entry with the same predecessor"],
    violation: /error: expect\(received\)/,
  },
];
