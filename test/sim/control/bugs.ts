// Mistakes that a control node could make around its Raft, each planted in a copy of the sources:
// the measure of the simulator of control threads.

export interface ControlBug {
  readonly name: string;
  /** Below src/core/node. */
  readonly file: string;
  readonly right: string;
  readonly wrong: string;
  /** What the simulator says. */
  readonly found: RegExp;
  readonly seeds: number;
}

export const bugs: readonly ControlBug[] = [
  {
    name: "keeps_what_another_leader_replaced",
    file: "metadata_replica.ts",
    right: "if (wrong) this.#rebuild(raft, index - 1);",
    wrong: "",
    found: /metadata-gap|images differ|restores another|snapshot holds/,
    seeds: 25,
  },
  {
    name: "plans_without_the_log_that_it_found",
    file: "metadata_replica.ts",
    right: "for (let index = from + 1; index <= raft.last; index += 1) {",
    wrong: "for (let index = from + 1; index < 0; index += 1) {",
    found: /gap|misses|two logs|whoever is first|twice/,
    seeds: 10,
  },
  {
    name: "answers_before_it_knows",
    file: "proposals.ts",
    right: "if (outcome !== null && index > applied) {",
    wrong: "if (outcome !== null && index < 0) {",
    found: /before it knows it/,
    seeds: 10,
  },
  {
    name: "trims_what_a_start_needs",
    file: "journal.ts",
    right: "(this.#stretches[0]?.reach ?? 0) <= index",
    wrong: "index > 0",
    found: /./,
    seeds: 25,
  },
  {
    name: "the_old_disk_keeps_its_vote",
    file: "controller.ts",
    right: "if (this.#leavesFirst(raft, proposal)) early.push(proposal);\n      else if",
    wrong: "if",
    found: /no rest: \d vote|a disk that is lost votes/,
    seeds: 10,
  },
  {
    name: "a_stranger_is_told_nothing",
    file: "controller.ts",
    right: "if (this.#leads === 0 && !isFounder) return this.#refer(from);",
    wrong: "if (this.#leads === 0 && !isFounder) return;",
    found: /no rest: node \d is not ready/,
    seeds: 10,
  },
  {
    name: "a_fenced_node_stays_fenced",
    file: "failure_detector.ts",
    right: 'now - steadyAt >= rejoinHoldMs ? "unfence" : null',
    wrong: 'now - steadyAt < 0 ? "unfence" : null',
    found: /no rest: node \d is fenced/,
    seeds: 10,
  },
  {
    name: "who_comes_and_goes_stays_away",
    file: "failure_detector.ts",
    right: 'return lives && now - steadyAt >= rejoinHoldMs ? "unfence"',
    wrong: 'return this.isSteady(node, now) ? "unfence"',
    found: /no rest: node \d is fenced/,
    seeds: 10,
  },
  {
    name: "a_snapshot_holds_what_is_not_committed",
    file: "controller.ts",
    right: "if (!this.#copy.isSettled || !this.#snapshots.isDue",
    wrong: "if (!this.#snapshots.isDue",
    found: /holds what is committed/,
    seeds: 10,
  },
];
