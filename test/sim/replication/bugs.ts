// Bugs of replication that others have had, or that our rules exclude, each as a change of one or two
// lines of the sources. The simulator has to find every one: that is its measure.

const core = "src/core/replication";
const cluster = "src/core/metadata";
/** What knows the rules beside the sources is planted as well. */
export const sim = "test/sim/replication";

type Edit = readonly [file: string, right: string, wrong: string];

export interface Planted {
  readonly name: string;
  readonly what: string;
  readonly edits: readonly Edit[];
  /** Invariants that may break, as the judge names them, or the words of an assertion. */
  readonly found: RegExp;
  /** Seeds within which it is found. */
  readonly seeds: number;
  /** Rates that bring it about more often than chance does. */
  readonly knobs: readonly string[];
}

/** Bugs that need rare meetings of faults. */
const knobs: Readonly<Record<string, readonly string[]>> = {
  "damage-is-absence": ["damage=80", "crash=40", "drop=200", "delay=1"],
  "damage-is-no-loss": ["damage=40", "drop=200", "cut=15", "delay=80"],
  "limbo-by-offset": ["os=1", "powerCut=60", "survive=500", "drop=200"],
  "no-sync-at-start": ["crash=40", "powerCut=40", "survive=0", "slowSync=300", "os=0"],
  "loss-unflagged": ["os=1", "powerCutAll=30", "survive=0"],
  "wait-for-the-lost": ["os=1", "powerCutAll=30", "survive=0"],
  "give-up-when-preempted": ["os=1", "powerCutAll=30", "assign=80"],
  "answer-of-a-former-life": ["diskLoss=40", "delay=80", "metadataDelay=1", "metadataStall=0"],
  "votes-outlive-registration": [
    "diskLoss=40",
    "drop=200",
    "delay=80",
    "metadataDelay=1",
    "slowSync=100",
  ],
  "recover-below-log-start": ["trim=150", "assign=80", "crash=40"],
  "taken-before-compared": ["replace=120", "diskLoss=20", "slowSync=100"],
  "trim-cuts-copies": ["trim=150", "assign=80", "crash=40"],
  "recover-below-start": ["assign=80", "metadataDelay=60", "metadataStall=40"],
  "high-watermark-of-the-next-epoch": ["drop=200", "replace=80", "metadataStall=40"],
  "recovering-is-learned": ["assign=80", "metadataDelay=60", "metadataStall=5"],
};

function bug(
  name: string,
  what: string,
  found: RegExp,
  seeds: number,
  ...edits: readonly Edit[]
): Planted {
  return { name, what, edits, found, seeds, knobs: knobs[name] ?? [] };
}

export const bugs: readonly Planted[] = [
  bug(
    "cut-at-high-watermark",
    "a recovery ends where the members' high watermarks end (KIP-101)",
    /I2|I6/,
    25,
    [`${core}/recovery.ts`, "this.end = verdict.end;", "this.end = from;"],
    [`${core}/recovery.ts`, "this.tailFrom(from, verdict.end)", "this.tailFrom(from, from)"],
  ),
  bug(
    "end-at-last-stored",
    "a recovery starts and ends at the highest offset that anybody stored",
    /I2|I6|I13/,
    25,
    [
      `${core}/recovery.ts`,
      "const from = this.lowestEnd();",
      `let from = this.lowestEnd();
    for (const { digest } of this.answers.values())
      for (let i = 0; i < digest.length; i += digestStride)
        from = Math.max(from, (digest[i] ?? 0) + (digest[i + 1] ?? 0));`,
    ],
  ),
  bug(
    "resume-epoch",
    "a process goes on with the epoch that its former life led",
    /I1|I2|I7|never falls|leave no hole/,
    25,
    [
      `${cluster}/image/image.ts`,
      "if (this.#partitions.leaderAt(slot) !== node) continue;",
      "if (this.#partitions.leaderAt(slot) !== -2) continue;",
    ],
  ),
  bug(
    "acknowledge-out-of-order",
    "a batch is acknowledged before the ones below it",
    /I2|I3/,
    25,
    [
      `${core}/leader.ts`,
      "    this.flight.ack(index, position);",
      `    const had = bitsOf(this.flight.acksOf(index));
    this.flight.ack(index, position);
    const { writeQuorum } = this.flight.placementOf(index);
    if (!this.frozen && had < writeQuorum && bitsOf(this.flight.acksOf(index)) >= writeQuorum)
      this.flight.producingOf(index)?.committed(this.slot, message.base, this.flight.endOf(index));`,
    ],
    [`${core}/leader.ts`, "producing?.committed(this.slot, base, end);", "void producing;"],
    [`${core}/leader.ts`, "?.failed(this.slot);", ";"],
  ),
  bug(
    "seal-without-fence",
    "a member answers a seal and goes on taking batches of the old epoch",
    /I8|I3|I2/,
    100,
    [`${core}/member.ts`, "    this.raise(slot, by);\n", ""],
  ),
  bug("fence-on-half", "some members answer a seal and go on taking batches", /I8|I3|I2/, 100, [
    `${core}/member.ts`,
    "this.raise(slot, by);",
    "if (this.node % 2 === 0) this.raise(slot, by);",
  ]),
  bug(
    "fence-at-receipt",
    "a seal overtakes what is staged, and the fence is not compared at the answer (BookKeeper #4701)",
    /I8|I3|I2/,
    25,
    [`${core}/member.ts`, "        if (epoch < fence)\n", "        if (epoch < 0)\n"],
    [
      `${core}/member.ts`,
      "if (ticket <= this.durableTicket) return this.surveyTail",
      "if (ticket >= 0) return this.surveyTail",
    ],
  ),
  bug(
    "recovery-answer-below-fence",
    "a copy of a recovery that was overtaken is answered as if it counted",
    /I8/,
    300,
    [
      `${core}/member.ts`,
      `      case "recovery-stored":
        if (this.isPreempted(to, slot, by, effects)) return;`,
      `      case "recovery-stored":`,
    ],
  ),
  bug(
    "fence-forgotten",
    "a disk that was lost takes the fence with it",
    /I8|I7|I3|I2/,
    1000,
    [`${core}/member.ts`, "    this.raise(slot, current + 1);\n", ""],
    [`${core}/member.ts`, "    this.raise(slot, epochs.current);\n", ""],
    [`${core}/member.ts`, "if ((this.limbos[slot] ?? 0) >= epoch) {", "if (epoch < 0) {"],
  ),
  bug(
    "commit-before-repair",
    "the end is set before the batches below it have W copies",
    /I13|I2/,
    25,
    [
      `${core}/recovery.ts`,
      "if (batch.holders.size >= this.target.placement.writeQuorum) continue;",
      "if (batch.holders.size >= 1) continue;",
    ],
  ),
  bug("one-denial", "one absent answer proves a hole", /I2|I6/, 25, [
    `${core}/recovery.ts`,
    "absent >= negativeQuorum(placement)",
    "absent >= 1",
  ]),
  bug(
    "commit-while-frozen",
    "a leader goes on committing while its bump is under way (BookKeeper #1591)",
    /I2|I3/,
    25,
    [`${core}/leader.ts`, "while (!this.frozen && ", "while ("],
  ),
  bug(
    "bump-at-next",
    "a bump ends the epoch at the next offset instead of the high watermark (BookKeeper #4651)",
    /I13|I6/,
    25,
    [`${core}/leader.ts`, "end: this.committedTo,", "end: this.end,"],
  ),
  bug(
    "trust-a-lossy-restart",
    "a node that may have lost copies denies them (BP-46)",
    /I2|I6|I10|I14/,
    25,
    [`${core}/replicator.ts`, "this.member.enterLimbo(slot, epochs.current);", ""],
  ),
  bug(
    "damage-is-absence",
    "a seal lists what is readable and denies the rest (BookKeeper #2908)",
    /I2|I6|I13|I20/,
    200,
    [
      `${core}/member.ts`,
      "limbo: !isCertain || (this.limbos[slot] ?? 0) >= target,",
      "limbo: (this.limbos[slot] ?? 0) >= target,",
    ],
  ),
  bug("unreadable-is-absent", "a read of a damaged copy says that there is none", /I10/, 200, [
    `${core}/member.ts`,
    `outcome.kind === "absent" && !mayBeLost`,
    "!mayBeLost",
  ]),
  bug("limbo-read-is-absent", "a read of what a disk lost says that there is none", /I10/, 25, [
    `${core}/member.ts`,
    `outcome.kind === "absent" && !mayBeLost`,
    `outcome.kind === "absent"`,
  ]),
  bug(
    "trimmed-is-absent",
    "a read below the log start says that there is nothing",
    /I10|has an owner/,
    25,
    [
      `${core}/member.ts`,
      'if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart };',
      "",
    ],
    [
      `${core}/member.ts`,
      'if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart };',
      "",
    ],
  ),
  bug("retry-elsewhere", "a batch is sent again to other nodes than its row's", /I11/, 25, [
    `${core}/leader.ts`,
    "const to = memberAt(placement.table, row, position);\n      if ((acks",
    `const other = isFirst ? row : (row + 1) % (placement.table.members.length / placement.table.width);
      const to = memberAt(placement.table, other, position);
      if ((acks`,
  ]),
  bug(
    "row-of-newest-table",
    "a recovery looks for the copies where the newest table says",
    /I2|I6|I11|I13|I20/,
    25,
    [
      `${core}/recovery.ts`,
      "this.target = target;",
      "this.target = { ...target, placement: of.placement };",
    ],
  ),
  bug(
    "place-before-commit",
    "a leader uses a new table before its epoch is bumped (BookKeeper #1591)",
    /I11|I20/,
    25,
    [
      `${core}/leader.ts`,
      "if (!samePlacement(epochs.placement, this.placement)) this.freeze(now, effects);",
      "this.placement = epochs.placement;",
    ],
  ),
  bug(
    "commit-unguarded",
    "the metadata takes the end that a stale recovery proposes",
    /set once|I2|I3|I5|never goes back|I6|I7/,
    200,
    [
      `${cluster}/image/partition_table.ts`,
      "if (by !== this.#epoch[at] || target !== this.#target[at] || this.isOpen(at)) return false;",
      "if (target < 0 || by < 0) return false;",
    ],
  ),
  bug(
    "high-watermark-without-epochs",
    "a member adopts a high watermark before it knows the epochs below it",
    /I12|I7|has an owner/,
    500,
    [
      `${core}/member.ts`,
      "if (epochs === undefined || epoch > epochs.current) return false;",
      "return true;",
    ],
  ),
  bug(
    "high-watermark-of-the-next-epoch",
    "a late batch of an epoch that ended brings a high watermark from behind its end",
    /I12/,
    5000,
    [`${core}/leader.ts`, "isOfThisEpoch ? this.committedTo", "true ? this.committedTo"],
  ),
  bug(
    "recovering-is-learned",
    "a member takes an epoch for known that has only been named",
    /I12|I7|I6|has an owner/,
    500,
    [
      `${core}/member.ts`,
      `return epoch < epochs.current || epochRecord(epochs, epoch)?.state === "open";`,
      "return true;",
    ],
  ),
  bug(
    "high-watermark-of-a-client",
    "a member believes the high watermark that a client names",
    /I12|I2|I6|I7|has an owner|I13|I20|stays|hole/,
    25,
    [`${core}/member.ts`, "if (isTrusted && ", "if ("],
  ),
  bug(
    "resend-is-stored",
    "a resend is answered while the first copy is only staged",
    /I4|I13|I2/,
    300,
    [`${sim}/copies.ts`, "return had.ticket as Ticket;", "return this.durable as Ticket;"],
    [
      `${core}/ack_queue.ts`,
      "this.newest = Math.max(this.newest, ticket);",
      "this.newest = ticket;",
    ],
  ),
  bug(
    "no-sync-at-start",
    "copies found in the page cache after a crash count as durable",
    /I4|I13|I14|I2|I6/,
    300,
    [`${sim}/copies.ts`, "    this.durable = this.last;\n", ""],
    [`${sim}/copies.ts`, `level === "os" ? this.written : this.durable;`, "this.written;"],
    [
      `${sim}/host.ts`,
      "replicator.appended(written as Ticket, durable as Ticket, this);",
      "void durable; replicator.appended(written as Ticket, written as Ticket, this);",
    ],
  ),
  bug(
    "seal-lists-what-is-staged",
    "a seal is answered before its fence and the copies that it lists are durable",
    /I13|I2|I6/,
    100,
    [
      `${core}/member.ts`,
      "if (ticket <= this.durableTicket) return this.surveyTail",
      "if (ticket >= 0) return this.surveyTail",
    ],
    [
      `${sim}/copies.ts`,
      `level === "os" ? this.written : this.durable;`,
      `level === "os" ? this.last : this.last;`,
    ],
  ),
  bug("acknowledge-what-is-written", "a copy counts as stored before it is synced", /I4/, 25, [
    `${core}/member.ts`,
    `this.known.get(ack.slot)?.durability === "os";`,
    "true;",
  ]),
  bug(
    "loss-unflagged",
    "what a recovery gives up is cut as if nobody had ever had it",
    /I2|I6/,
    300,
    [`${core}/recovery.ts`, "lossPossible: this.isGivenUp,", "lossPossible: false,"],
  ),
  bug(
    "wait-for-the-lost",
    "a row that lost everything is waited for, after a power cut of all nodes",
    /I20/,
    25,
    [`${core}/recovery.ts`, `this.durability === "os" || this.lossAccepted`, "this.lossAccepted"],
  ),
  bug(
    "give-up-when-preempted",
    "a recovery that meets the fence of a lossy restart gives up and tells nobody",
    /I20/,
    25,
    [
      `${core}/recovery.ts`,
      `        this.resigns = true;
        effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });`,
      "        return;",
    ],
  ),
  bug(
    "wait-for-a-silent-holder",
    "a recovery waits for the one holder of a batch that the rest of its row denies",
    /I20/,
    1000,
    [`${core}/recovery.ts`, "copy === null && asks >= asksMax", "copy === null && asks < 0"],
  ),
  bug("wait-for-all", "a recovery waits for every member (BookKeeper #1067)", /I20/, 300, [
    `${core}/recovery.ts`,
    "    const verdict = this.judgeTail(from);",
    `    if (this.answers.size < nodesetOf(this.target.placement.table).length) return;
    const verdict = this.judgeTail(from);`,
  ]),
  bug("commit-with-all", "a batch is committed when all members of its row have it", /I20/, 300, [
    `${core}/leader.ts`,
    "if (bitsOf(flight.acksOf(index)) < writeQuorum) break;",
    "if (bitsOf(flight.acksOf(index)) < Math.max(writeQuorum, flight.placementOf(index).table.width)) break;",
  ]),
  bug("count-answers", "two answers of one member count as two members", /I4|I20/, 25, [
    `${core}/flight.ts`,
    "(this.acks[at] ?? 0) | (1 << position)",
    "((this.acks[at] ?? 0) << 1) | (position >= 0 ? 1 : 0)",
  ]),
  bug(
    "answer-of-a-former-life",
    "a vote of a node counts after it registered anew without its copies",
    /I4|I2|I13/,
    5000,
    [
      `${core}/replicator.ts`,
      `case "backfilled":
        if (this.incarnations.get(from) !== message.incarnation) return;`,
      `case "backfilled":`,
    ],
  ),
  bug(
    "votes-outlive-registration",
    "votes that a node gave stay when it registers anew without its copies",
    /I4|I2|I13/,
    2000,
    [
      `${core}/leader.ts`,
      "if (position >= 0) this.flight.unack(index, position);",
      "void position;",
    ],
  ),
  bug(
    "trim-cuts-copies",
    "the first batch does not count as a copy where a client has cut it in two",
    /I2|I6|I13|I17|I20|never goes back|hole/,
    25,
    [
      "src/core/metadata/image/partition_epochs.ts",
      "offset(place.logStart - place.intoBatch)",
      "offset(place.logStart)",
    ],
  ),
  bug(
    "recover-below-log-start",
    "a recovery starts below what everybody has trimmed",
    /I2|I6|I13|I20|never goes back|hole/,
    5000,
    [
      `${core}/recovery.ts`,
      "let from = Math.max(this.target.start, this.logStart);",
      "let from: number = this.target.start;",
    ],
    [`${core}/member.ts`, "    this.adopt(slot, epochs.logStart);\n", ""],
  ),
  bug("keep-for-ever", "a leader keeps every batch until the slowest member has it", /I18/, 25, [
    `${core}/leader.ts`,
    "      if (!isLate && this.flight.bytesHeld <= laggingBytesMax) return;",
    "      if (isLate || laggingBytesMax > 0) return;",
  ]),
  bug(
    "no-window",
    "a leader sends without a bound",
    /I18/,
    25,
    [
      `${core}/leader.ts`,
      "this.flight.bytesInFlight + bytes <= bytesInFlightMax",
      "bytes <= bytesInFlightMax",
    ],
    [
      `${core}/leader.ts`,
      "this.flight.count - this.flight.committedCount < batchesInFlightMax &&",
      "batchesInFlightMax > 0 &&",
    ],
    [
      `${core}/leader.ts`,
      "blocks <= blocksInFlightMax &&",
      "blocks <= blocksInFlightMax * 1000 &&",
    ],
  ),
  bug(
    "forget-the-parked",
    "batches that waited for an epoch are dropped without a word",
    /I20/,
    25,
    [
      `${core}/replicator.ts`,
      "for (const { producing } of line.batches) producing?.failed(slot);",
      "",
    ],
  ),
  bug(
    "leave-limbo-early",
    "a node that lost its disk denies again before it has pulled everything",
    /I10|I2|I6|I20/,
    25,
    [
      `${core}/replicator.ts`,
      "if (!this.repair.isWhole(slot, this.member.inLimbo(slot), epochs)) return;",
      "",
    ],
  ),
  bug(
    "keep-orphans",
    "a member keeps what a recovery cut off while it was away (LogDevice's purge)",
    /I12|I7|I6/,
    25,
    [
      `${core}/member.ts`,
      "effects.drop(slot, leaderEpoch(epoch - 1), offset(start));",
      "void start;",
    ],
  ),
  bug(
    "late-copy-is-a-vote",
    "a copy that is taken below the fence counts towards the write quorum",
    /I2|I3|I7|I13/,
    60,
    [
      `${core}/member.ts`,
      "const isCommitted = base + count <= highWatermark;",
      "const isCommitted = base + count > highWatermark - 1;",
    ],
    [
      `${core}/leader.ts`,
      'if (message.kind === "backfilled" && index >= this.flight.committedCount) return;',
      "",
    ],
  ),
  bug(
    "limbo-by-offset",
    "a node that lost some copies denies what lies beside one that it kept",
    /I2|I6/,
    1000,
    [
      `${core}/member.ts`,
      "limbo: !isCertain || (this.limbos[slot] ?? 0) >= target,",
      "limbo: !isCertain || ((this.limbos[slot] ?? 0) >= target && digest.length === 0),",
    ],
  ),
  bug(
    "give-up-when-fenced",
    "a leader that meets the fence of a lossy restart stops and tells nobody",
    /I20/,
    200,
    [
      `${core}/leader.ts`,
      "if (message.epoch === this.epoch) this.freeze(now, effects);\n        return;",
      "if (message.epoch === this.epoch) this.frozen = true;\n        return;",
    ],
    [
      `${core}/leader.ts`,
      "if (this.frozen && now - this.proposedAt >= this.limits.askAgainMs) this.propose(now, effects);",
      "",
    ],
  ),
  bug(
    "recover-below-start",
    "a recovery whose members know no high watermark begins in an older epoch (BookKeeper #2615)",
    /I2|I6|I13|I20|never goes back|hole/,
    5000,
    [
      `${core}/recovery.ts`,
      "let from = Math.max(this.target.start, this.logStart);",
      "let from = this.logStart;",
    ],
  ),
  bug(
    "pull-behind-the-first",
    "a repair passes over the first batch that it lacks",
    /I14|I20/,
    25,
    [
      `${core}/repair.ts`,
      "if (base < job.from || mine.has(base)) continue;",
      "if (base <= job.from || mine.has(base)) continue;",
    ],
  ),
  bug("no-repair", "what a member missed stays away", /I14|I20/, 25, [
    `${core}/repair.ts`,
    "for (const [base, holders] of job.wanted) {",
    "job.wanted.clear();\n    for (const [base, holders] of job.wanted) {",
  ]),
  bug(
    "leaver-denies",
    "a node that gives its copies away while it looks for one says that there never was any",
    /I6|I10/,
    1000,
    [
      `${core}/member.ts`,
      'if (epochs === undefined) return { kind: "unknown" };',
      'if (epochs === undefined) return { kind: outcome.kind === "ok" ? "unknown" : "absent" };',
    ],
  ),
  bug(
    "damage-is-no-loss",
    "a node whose copy is damaged looks for it as if it had never had one",
    /I14|I20/,
    1000,
    [`${core}/repair.ts`, "job.isDoubtful || this.member", "this.member"],
  ),
  bug(
    "damage-is-left",
    "a copy that is damaged stays so until the node starts again",
    /I14|I20/,
    300,
    [
      `${core}/replicator.ts`,
      "this.repair.doubted(slot, epochs.current);\n    this.repair.applied(slot, epochs);",
      "",
    ],
  ),
  bug(
    "gap-stays-open",
    "what a member missed while it was cut off stays in an open epoch, which nobody compares",
    /I20/,
    25,
    [`${core}/replicator.ts`, "leader.hasGap(now, this.away)", "false"],
  ),
  bug(
    "limbo-waits-for-a-write",
    "a node on an empty disk gets back what an open epoch holds only when somebody writes to it",
    /I20/,
    100,
    [`${core}/repair.ts`, "this.doubts.set(slot, epoch);", ""],
  ),
  bug(
    "gathered-before-durable",
    "a node counts as one that holds sealed epochs while their copies are on their way to its disk",
    /I14|I2|I20/,
    100,
    [`${core}/repair.ts`, "return job.ticket <= this.durable;", "return job.ticket >= 0;"],
  ),
  bug(
    "gathered-from-too-few",
    "a node that was not in a row takes the list of one member for all that was committed",
    /I14|I2|I20/,
    100,
    [`${core}/repair.ts`, ": width - writeQuorum + 1;", ": 1;"],
  ),
  bug(
    "taken-before-compared",
    "a node that was to hold sealed epochs, and is to hold them again, takes what it has not compared for whole",
    /I14|I20|I13/,
    200,
    [
      `${core}/repair.ts`,
      "if (isPending) return samePlacement(of.source, source) && samePlacement(of.goal, goal);",
      "void isPending;",
    ],
  ),
  bug(
    "gathered-elsewhere",
    "a node has said that it holds its part, the epochs are to lie elsewhere, and it still counts",
    /I14|I2|I20/,
    300,
    [
      `${cluster}/image/reassignments.ts`,
      "if (this.#under.has(slot)) this.#under.set(slot, { since: index, held: nobody });",
      "void index;",
    ],
  ),
];
