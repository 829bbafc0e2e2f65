// The rules that explain a group's lag (ADR 88). docs/operations/consumer_lag.md states them for users.

import type { DescribeProgressResponse } from "../../proto/kafka/1020_describe_progress.ts";
import type { DescribeBacklogResponse } from "../../proto/kafka/1021_describe_backlog.ts";
import type { ListQueuesResponse } from "../../proto/kafka/1034_list_queues.ts";
import { elementAt } from "../base/arrays.ts";
import { firstSoloRun, parseCrashMark } from "../contracts/log/crash_mark.ts";
import {
  localProblems,
  type PartitionProblem,
  replicaProblems,
} from "../contracts/operations/partition_problems.ts";
import type { PartitionProgress } from "../contracts/operations/recent_activity.ts";
import { resetCommand, shellWord } from "../text/group_commands.ts";
import { formatRate, type LagTrend } from "../text/lag_summary.ts";
import { formatPartitionIds } from "../text/partitions.ts";
import { explainStandstill, standstills } from "../text/queue_standstill.ts";
import { count, roughDuration } from "../text/units.ts";
import { keyOf, type PartitionId } from "./endpoint.ts";
import type { GroupDescription, GroupLag, GroupMember } from "./groups.ts";
import { PartitionMap } from "./partition_map.ts";
import type { ShareProgress } from "./share_groups.ts";
import { countUsed } from "../contracts/operations/offset_gaps.ts";

export const lagFindingCodes = [
  "unsubscribed-topic",
  "unavailable-partition",
  "open-transaction",
  "crashing-record",
  "no-members",
  "quota",
  "rebalancing",
  "stalled-member",
  "no-commits",
  "hot-partition",
  "slow-consumers",
  "records-deleted",
  "retention",
  "dead-letters-failing",
  "queue-full",
  "queue-paused",
  "queue-no-worker",
  "queue-failing",
] as const;

export interface LagFinding {
  readonly code: (typeof lagFindingCodes)[number];
  readonly reason: string;
  readonly remedy: string;
  readonly partitions: PartitionId[];
}

type TopicBacklog = DescribeBacklogResponse["topics"][number];

export interface PartitionFacts
  extends GroupLag,
    Pick<TopicBacklog, "retentionMs" | "retentionBytes"> {
  readonly member: GroupMember | undefined;
  /** Undefined if no leader responded. */
  readonly backlog: TopicBacklog["partitions"][number] | undefined;
  readonly progress: PartitionProgress | undefined;
  readonly problem: PartitionProblem | undefined;
}

export interface GroupFacts extends Omit<DescribeProgressResponse, "errorCode" | "partitions"> {
  readonly group: GroupDescription;
  readonly partitions: readonly PartitionFacts[];
  readonly throttled: DescribeBacklogResponse["throttled"];
  /** By producer id. */
  readonly transactionalIds: ReadonlyMap<number, string>;
}

/** Kafka Connect commits once a minute, so a shorter wait is normal. */
const waitMsMin = 60_000;
const transactionMsMin = 10_000;
/** Sample intervals with a rebalance: in the last minute, or in the history of a group that is behind. */
const rebalancesMin = { lastMinute: 4, history: 3 };
/** A hot partition has this share of its topic's lag, and this multiple of the others' mean rate. */
const hotShareMin = 0.8;
const hotRateFactor = 2;
const retentionWarningMs = 86_400_000;
const trendWindowsMs = [30_000, 120_000];
/** A change below this share of the produce rate is noise. */
const trendShareMin = 0.05;

/** The problems that block consumers although the leader responds. */
const readProblems: ReadonlySet<string | undefined> = new Set([
  replicaProblems.recordsOffline.code,
  localProblems.producersBlocked.code,
  localProblems.readsFailing.code,
  localProblems.chunksLost.code,
]);

function hasUnread({ offset, backlog }: PartitionFacts): boolean {
  return offset !== null && backlog !== undefined && backlog.unreadOffset < backlog.end;
}

/** Whether a read_committed consumer has read everything before a transaction that stays open. */
export function isBlocked({
  offset,
  backlog,
}: Pick<PartitionFacts, "offset" | "backlog">): boolean {
  if (backlog === undefined || backlog.transactionAgeMs < transactionMsMin) return false;
  const { transactionOffset, unreadOffset } = backlog;
  return (offset ?? 0) <= transactionOffset && transactionOffset <= unreadOffset;
}

/** How often the first unread record has crashed Pyralog's client, once it has done so alone. Otherwise 0. */
function crashesOf(facts: PartitionFacts): number {
  // The mark's last run may still be going on.
  const crashes = (parseCrashMark(facts.metadata)?.runs ?? 0) - 1;
  return crashes >= firstSoloRun && hasUnread(facts) ? crashes : 0;
}

/** The samples count a trailing marker as lag, so the age of the first unread record limits them. */
function waitOf(facts: PartitionFacts, kind: "stalledMs" | "delayMs"): number {
  const { offset, backlog, progress } = facts;
  if (progress === undefined || !hasUnread(facts)) return 0;
  if (kind === "stalledMs" && (offset ?? 0) > progress.offset) return 0;
  const ageMs = backlog?.unreadAgeMs ?? -1;
  return ageMs < 0 ? progress[kind] : Math.min(progress[kind], ageMs);
}

function waitMsMax({ progress }: PartitionFacts): number {
  return Math.max(waitMsMin, 2 * (progress?.commitIntervalMs ?? 0));
}

function isStalled(facts: PartitionFacts): boolean {
  return waitOf(facts, "stalledMs") >= waitMsMax(facts);
}

function isBehind(facts: PartitionFacts): boolean {
  return waitOf(facts, "delayMs") >= waitMsMax(facts);
}

/** Behind, but still committing. */
function isSlow(facts: PartitionFacts): boolean {
  const isReading = (facts.progress?.consumeRate ?? 0) > 0;
  return isReading && isBehind(facts) && waitOf(facts, "stalledMs") < waitMsMax(facts) / 2;
}

function sum<T>(all: readonly T[], valueOf: (each: T) => number | null | undefined): number {
  return all.reduce((total, each) => total + (valueOf(each) ?? 0), 0);
}

function max<T>(all: readonly T[], valueOf: (each: T) => number | undefined): number {
  return all.reduce((most, each) => Math.max(most, valueOf(each) ?? 0), 0);
}

/**
 * Fits a line to the recent lag. Commits make the lag a sawtooth, so the line counts only if it rises
 * or falls by more than the samples scatter around it.
 */
function trendOf({ history, partitions }: GroupFacts): LagTrend {
  const constant = { growthRate: 0, catchUpSeconds: null };
  if (partitions.length === 0 || partitions.some(({ end }) => end === null))
    return { trend: null, ...constant };
  // A new group often reads one partition after another, and has no offset for the rest.
  const unstarted = partitions.filter(({ lag }) => lag === null);
  // The records that were deleted unread count as lag until the group commits an offset after them.
  const isBehindStart = partitions.some((each) => deletedCount(each) > 0);
  if (!partitions.some(hasUnread))
    return { trend: unstarted.length === 0 && !isBehindStart ? "caught-up" : null, ...constant };
  // The other partitions advance between two crashes, but the group will not catch up.
  if (history.length < 4 || partitions.some(crashesOf)) return { trend: null, ...constant };
  const commitIntervalMs = max(partitions, ({ progress }) => progress?.commitIntervalMs);
  const noise = trendShareMin * sum(partitions, ({ progress }) => progress?.produceRate);
  for (const windowMs of trendWindowsMs) {
    const points = history.filter(({ ageMs }) => ageMs <= Math.max(windowMs, 3 * commitIntervalMs));
    if (points.length < 4) continue;
    const meanAgeMs = sum(points, ({ ageMs }) => ageMs) / points.length;
    const slope =
      sum(points, ({ ageMs, lag }) => (meanAgeMs - ageMs) * lag) /
      sum(points, ({ ageMs }) => (meanAgeMs - ageMs) ** 2);
    const residuals = points.map(({ ageMs, lag }) => lag + slope * ageMs);
    const change = Math.abs(slope) * max(points, ({ ageMs }) => ageMs);
    const scatter = Math.max(...residuals) - Math.min(...residuals);
    const growthRate = 1000 * slope;
    if (!(change > Math.max(1, 1.5 * scatter) && Math.abs(growthRate) > noise)) continue;
    if (growthRate > 0) return { trend: "growing", growthRate, catchUpSeconds: null };
    const unstartedCount = sum(
      unstarted,
      ({ backlog }) => backlog && countUsed(backlog.gaps, backlog.start, backlog.end),
    );
    const catchUpSeconds = Math.ceil(((history.at(-1)?.lag ?? 0) + unstartedCount) / -growthRate);
    return { trend: "shrinking", growthRate, catchUpSeconds };
  }
  return { trend: "steady", ...constant };
}

interface DerivedFacts extends GroupFacts {
  /** Members that work through a backlog. They may read one partition after another. */
  readonly busyMembers: ReadonlySet<GroupMember | undefined>;
  /** The group reads clearly faster than producers write. */
  readonly isGaining: boolean;
  readonly hasCommits: boolean;
  readonly hasCrashes: boolean;
  /** Sums over each topic's partitions. */
  readonly totals: ReadonlyMap<string, { count: number; lag: number; produceRate: number }>;
  readonly unsubscribed: ReadonlySet<string>;
  readonly throttles: ReadonlyMap<
    GroupMember | undefined,
    GroupFacts["throttled"][number] | undefined
  >;
}

interface Rule {
  readonly code: LagFinding["code"];
  /** Returns false if the rule does not apply. Partitions with equal results share a finding. */
  select(partition: PartitionFacts, facts: DerivedFacts): unknown;
  explain(
    selected: readonly [PartitionFacts, ...PartitionFacts[]],
    facts: DerivedFacts,
  ): [reason: string, remedy: string];
}

function memberName({ clientId, host }: Pick<GroupMember, "clientId" | "host">): string {
  return `client "${clientId}" on ${host}`;
}

function throttlesOf({ group, throttled }: GroupFacts): DerivedFacts["throttles"] {
  const byName = new Map(throttled.toReversed().map((each) => [memberName(each), each]));
  return new Map(group.members.map((member) => [member, byName.get(memberName(member))]));
}

/** The members have had time to show how fast they are. */
function isSettled({ rebalanceAgesMs }: GroupFacts): boolean {
  return rebalanceAgesMs.every((ageMs) => ageMs >= waitMsMin / 2);
}

function ratesOf(partitions: readonly PartitionFacts[]): string {
  const produced = sum(partitions, ({ progress }) => progress?.produceRate);
  const consumed = sum(partitions, ({ progress }) => progress?.consumeRate);
  return `producers write ${formatRate(produced)} and the group reads ${formatRate(consumed)}`;
}

const noCommitsRemedy =
  "check whether the consumer fails on its first record, does not commit, or skips the records because of auto.offset.reset=latest";

export type BlockedPartition = PartitionId & Pick<PartitionFacts, "backlog">;

/** One transaction blocks all of `selected`. */
function explainTransaction(
  selected: readonly BlockedPartition[],
  transactionalIds: GroupFacts["transactionalIds"],
): [reason: string, remedy: string] {
  const { topic, backlog } = elementAt(selected, 0);
  const producerId = backlog?.transactionProducerId ?? -1;
  const id = transactionalIds.get(producerId);
  const name = id === undefined ? `a transaction of producer ${producerId}` : `transaction "${id}"`;
  const age = roughDuration(max(selected, (each) => each.backlog?.transactionAgeMs));
  return [
    `${name} has been open for ${age}, and read_committed consumers cannot read past it in ${formatPartitionIds(selected)}`,
    id === undefined
      ? `check whether it hangs: pyralog txn list --hanging ${topic}`
      : `let its producer finish, or abort it: pyralog txn abort ${shellWord(id, "TRANSACTIONAL_ID")}`,
  ];
}

/** Returns one cause for each transaction that a queue waits for. */
export function diagnoseBlockedQueue(
  blocked: readonly BlockedPartition[],
  transactionalIds: GroupFacts["transactionalIds"],
): LagFinding[] {
  const byProducer = Map.groupBy(blocked, ({ backlog }) => backlog?.transactionProducerId);
  return Array.from(byProducer.values(), (selected) => {
    const [reason, remedy] = explainTransaction(selected, transactionalIds);
    const partitions = selected.map(({ topic, partition }) => ({ topic, partition }));
    return { code: "open-transaction", reason, remedy, partitions };
  });
}

/** A partition's cause is the first rule that applies. */
const causeRules: readonly Rule[] = [
  {
    code: "unsubscribed-topic",
    select: ({ topic, lag }, { group, unsubscribed }) =>
      group.state === "Stable" &&
      group.protocol === "consumer" &&
      lag !== 0 &&
      unsubscribed.has(topic) &&
      topic,
    explain: ([{ topic }], { group }) => [
      `no member subscribes to ${topic}, but its old offsets still count as lag`,
      `if the group is done with the topic: pyralog group delete-offsets ${shellWord(group.group, "GROUP")} --topic ${topic}`,
    ],
  },
  {
    code: "unavailable-partition",
    select: (each) =>
      (each.end === null || (hasUnread(each) && readProblems.has(each.problem?.code))) &&
      each.problem?.code,
    explain(selected) {
      const { reason, remedy } = selected[0].problem ?? {
        reason: "cannot be read: the leader did not respond",
        remedy: "check the nodes: pyralog health",
      };
      return [`${formatPartitionIds(selected)} ${reason}`, remedy];
    },
  },
  {
    code: "open-transaction",
    select: (each) => isBlocked(each) && each.backlog?.transactionProducerId,
    explain: (selected, { transactionalIds }) => explainTransaction(selected, transactionalIds),
  },
  {
    code: "crashing-record",
    select: (each) => crashesOf(each) > 0 && each,
    explain: ([each], { group }) => [
      `the record at offset ${each.offset} of ${keyOf(each)} has crashed its consumer at least ${crashesOf(each)} times`,
      `fix the handler, give the consumer a deadLetterTopic, or stop its members and skip the record: ${resetCommand(group.group, each, (each.offset ?? 0) + 1)}`,
    ],
  },
  {
    code: "no-members",
    select: (each, { group, isStandalone }) =>
      group.members.length === 0 && (isStandalone ? isStalled(each) : hasUnread(each)),
    explain: (selected, { group }) => [
      `the group has no members, and no consumer is committing offsets for ${formatPartitionIds(selected)}`,
      `start its consumers, or delete the group if it is unused: pyralog group delete ${shellWord(group.group, "GROUP")}`,
    ],
  },
  {
    code: "quota",
    select: (each, facts) => hasUnread(each) && (facts.throttles.get(each.member) ?? false),
    explain([first], facts) {
      const {
        quota = "",
        limit = 0,
        clientId = "",
        host = "",
      } = facts.throttles.get(first.member) ?? {};
      const option = quota === "consumer_byte_rate" ? "--fetch RATE" : "--request PERCENT";
      return [
        `${memberName({ clientId, host })} is throttled by the quota ${quota}=${limit}`,
        `find the quota with "pyralog quota list", and raise it: pyralog quota set ENTITY ${option}`,
      ];
    },
  },
  {
    code: "rebalancing",
    select(each, { group, rebalanceAgesMs: ages, hasCrashes }) {
      if (!hasUnread(each) || group.members.length === 0 || hasCrashes) return false;
      return (
        ages.filter((ageMs) => ageMs <= 60_000).length >= rebalancesMin.lastMinute ||
        (ages.length >= rebalancesMin.history && isBehind(each) && !isStalled(each)) ||
        (group.state !== "Stable" && isStalled(each))
      );
    },
    explain: (_, { rebalanceAgesMs: ages, coordinator }) => [
      ages.length >= rebalancesMin.history
        ? `the group has rebalanced at least ${ages.length} times in ${roughDuration(ages[0] ?? 0)}`
        : "a rebalance is waiting for a member that does not respond",
      `search the log of node ${coordinator} for "group-rebalance"; fix members that restart or exceed max.poll.interval.ms, or give them a group.instance.id`,
    ],
  },
  {
    code: "stalled-member",
    select: (each, { busyMembers }) =>
      isStalled(each) && !busyMembers.has(each.member) && each.member,
    explain(selected) {
      const [{ member }] = selected;
      const wait = roughDuration(max(selected, (each) => waitOf(each, "stalledMs")));
      if (member === undefined)
        return [
          `${formatPartitionIds(selected)} has not been assigned to a member for ${wait}`,
          "check the group's assignor, and that the members have the topic's current metadata",
        ];
      return [
        `${memberName(member)} has not committed a new offset for ${formatPartitionIds(selected)} in ${wait}`,
        "check that consumer for a blocked thread or a record that it keeps retrying, or restart it",
      ];
    },
  },
  {
    code: "no-commits",
    select({ offset, backlog, member }, facts) {
      const ageMs = backlog?.unreadAgeMs ?? 0;
      if (offset !== null || Math.min(ageMs, facts.activeMs) < waitMsMin) return false;
      if (!facts.hasCommits) return true;
      // A group that works elsewhere may have started after the records that are older than itself.
      // A member that is busy there takes another minute to recognize.
      const isOverdue = 2 * waitMsMin <= ageMs && ageMs < facts.activeMs;
      return isOverdue && isSettled(facts) && !facts.busyMembers.has(member);
    },
    explain: (selected, { activeMs }) => [
      `the group has run for at least ${roughDuration(activeMs)} without committing an offset for the records in ${formatPartitionIds(selected)}`,
      noCommitsRemedy,
    ],
  },
  {
    code: "hot-partition",
    select(each, facts) {
      const total = facts.totals.get(each.topic);
      if (total === undefined || total.count < 2 || !isSlow(each) || !isSettled(facts))
        return false;
      const rate = each.progress?.produceRate ?? 0;
      if (rate < (1 - trendShareMin) * (each.progress?.consumeRate ?? 0)) return false;
      const othersRate = (total.produceRate - rate) / (total.count - 1);
      return (
        (each.lag ?? 0) >= hotShareMin * total.lag && rate >= hotRateFactor * othersRate && each
      );
    },
    explain([hot], { totals }) {
      const percent = Math.floor((100 * (hot.lag ?? 0)) / (totals.get(hot.topic)?.lag ?? 1));
      return [
        `${keyOf(hot)} gets more records than the other partitions and has ${percent}% of the topic's lag: ${ratesOf([hot])}`,
        "more members cannot help; choose keys that spread the records, or speed up the consumer",
      ];
    },
  },
  {
    code: "slow-consumers",
    select: (each, facts) => isSlow(each) && isSettled(facts) && !facts.isGaining,
    explain: (selected, { group, partitions }) => [
      `the consumers are not catching up in ${formatPartitionIds(selected)}: ${ratesOf(selected)}`,
      group.members.length < partitions.length
        ? `speed up the consumers, or add more: the group can use ${partitions.length}`
        : "speed up the consumers, or add partitions and consumers: pyralog topic add-partitions TOPIC COUNT",
    ],
  },
];

/** When retention reaches the first unread record at the current rates, or Infinity. */
function deletionInMs(facts: PartitionFacts, isStuck: boolean): number {
  const { backlog, progress, retentionMs, retentionBytes } = facts;
  if (backlog === undefined || !hasUnread(facts) || !(isStuck || isBehind(facts))) return Infinity;
  const { start, end, gaps, bytes, unreadOffset, unreadAgeMs } = backlog;
  const produceRate = progress?.produceRate ?? 0;
  const growthRate = Math.max(0, produceRate - (isStuck ? 0 : (progress?.consumeRate ?? 0)));
  const until = (headroom: number, perMs: number): number => (headroom <= 0 ? 0 : headroom / perMs);
  // The first unread record of a group that reads at half the produce rate ages half as fast.
  const aging = isStuck ? 1 : growthRate > 0 ? growthRate / produceRate : 0;
  const recordBytes = bytes / countUsed(gaps, start, end);
  return Math.min(
    retentionMs < 0 || unreadAgeMs < 0 ? Infinity : until(retentionMs - unreadAgeMs, aging),
    retentionBytes < 0 || bytes < 0
      ? Infinity
      : until(
          retentionBytes - countUsed(gaps, unreadOffset, end) * recordBytes,
          (growthRate * recordBytes) / 1000,
        ),
  );
}

function deletedCount({ offset, backlog }: PartitionFacts): number {
  return offset === null || backlog === undefined
    ? 0
    : countUsed(backlog.gaps, offset, backlog.start);
}

function warningRules(isStuck: (partition: PartitionFacts) => boolean): readonly Rule[] {
  const inMs = (each: PartitionFacts): number => deletionInMs(each, isStuck(each));
  return [
    {
      code: "records-deleted",
      select: (each) => deletedCount(each) > 0 && each.topic,
      explain: (selected, { group }) => [
        `${count(sum(selected, deletedCount))} offsets of ${formatPartitionIds(selected)} were deleted before the group read them`,
        `Pyralog's consumers report the gap, and Kafka's apply auto.offset.reset; to continue at the oldest record: pyralog group reset ${shellWord(group.group, "GROUP")} --topic TOPIC/PARTITION --to earliest`,
      ],
    },
    {
      code: "retention",
      select: (each) => inMs(each) < retentionWarningMs && each.topic,
      explain(selected) {
        const ms = selected.reduce((least, each) => Math.min(least, inMs(each)), Infinity);
        return [
          `retention will delete unread records of ${formatPartitionIds(selected)} ${ms < 1000 ? "at its next check" : `in about ${roughDuration(ms)}`}`,
          `fix the lag, or raise retention.ms or retention.bytes: pyralog topic config ${selected[0].topic} --set NAME=VALUE`,
        ];
      },
    },
  ];
}

function apply(rule: Rule, partitions: readonly PartitionFacts[], facts: DerivedFacts) {
  const groups = Map.groupBy(partitions, (each) => rule.select(each, facts));
  groups.delete(false);
  return [...groups.values()].flatMap(([first, ...rest]): LagFinding[] => {
    if (first === undefined) return [];
    const [reason, remedy] = rule.explain([first, ...rest], facts);
    const ids = [first, ...rest].map(({ topic, partition }) => ({ topic, partition }));
    return [{ code: rule.code, reason, remedy, partitions: ids }];
  });
}

const stuckCodes: ReadonlySet<LagFinding["code"] | undefined> = new Set([
  "unavailable-partition",
  "crashing-record",
  "no-members",
  "stalled-member",
] as const);

/** Awaits `pause` before each pass over the partitions. */
export async function diagnose(
  group: GroupFacts,
  pause: () => Promise<void> | null = () => null,
): Promise<LagTrend & Record<"causes" | "warnings", LagFinding[]>> {
  const trend = trendOf(group);
  const totals = [...Map.groupBy(group.partitions, ({ topic }) => topic)].map(([topic, all]) => {
    const produceRate = sum(all, ({ progress }) => progress?.produceRate);
    return [topic, { count: all.length, lag: sum(all, ({ lag }) => lag), produceRate }] as const;
  });
  const busyMembers = new Set(group.partitions.filter(isSlow).map(({ member }) => member));
  const netRate = sum(group.partitions, ({ progress }) =>
    progress ? (1 - trendShareMin) * progress.consumeRate - progress.produceRate : 0,
  );
  const isGaining = trend.trend === "shrinking" || netRate > 0;
  const facts = {
    ...group,
    totals: new Map(totals),
    busyMembers,
    isGaining,
    hasCommits: group.partitions.some(({ offset }) => offset !== null),
    hasCrashes: group.partitions.some(crashesOf),
    unsubscribed: new Set(group.unsubscribedTopics),
    throttles: throttlesOf(group),
  };
  const causes: LagFinding[] = [];
  // A consumer that keeps crashing leaves no assignment to diagnose between its runs.
  const { members, protocol } = group.group;
  if (
    protocol === "consumer" &&
    members.length + group.partitions.length === 0 &&
    group.activeMs >= waitMsMin
  ) {
    const reason = "the group's members have left, and it has no committed offsets";
    causes.push({ code: "no-commits", reason, remedy: noCommitsRemedy, partitions: [] });
  }
  const causeOf = new PartitionMap<LagFinding["code"]>();
  let unexplained = group.partitions;
  for (const rule of causeRules) {
    await pause();
    const findings = apply(rule, unexplained, facts);
    if (findings.length === 0) continue;
    for (const finding of findings) {
      causes.push(finding);
      for (const id of finding.partitions) causeOf.set(id, rule.code);
    }
    unexplained = unexplained.filter((each) => causeOf.get(each) === undefined);
  }
  const isStuck = (each: PartitionFacts) => isStalled(each) || stuckCodes.has(causeOf.get(each));
  const wanted = group.partitions.filter((each) => causeOf.get(each) !== "unsubscribed-topic");
  let warnings: LagFinding[] = [];
  for (const rule of warningRules(isStuck)) {
    await pause();
    warnings = warnings.concat(apply(rule, wanted, facts));
  }
  return { ...trend, causes, warnings };
}

/** The group's coordinator has decided whether the queue stands still. */
export function diagnoseStandstill(
  group: string,
  topic: ListQueuesResponse["groups"][number]["topics"][number],
): LagFinding[] {
  const standstill = standstills.find((each) => each === topic.standstill);
  if (standstill === undefined) return [];
  const { reason, remedy } = explainStandstill(standstill, { topic: topic.name, group }, topic);
  const code = `queue-${standstill}` as const;
  return [{ code, reason: `queue ${topic.name} ${reason}`, remedy, partitions: [] }];
}

/** An unusable dead-letter topic is a warning, and becomes a cause once dead letters wait for it. */
export function diagnoseQueue(
  group: string,
  progress: ShareProgress,
  problem: string,
  isPaused = false,
) {
  const findingOf = (reason: string, ids: ShareProgress): LagFinding => ({
    code: "dead-letters-failing",
    reason: `dead letters cannot be written, and will stop the queue once they fill its locks: ${reason}`,
    remedy: `fix the dead-letter topic, or discard such records: pyralog group config ${shellWord(group, "GROUP")} --set errors.deadletterqueue.topic.name=`,
    partitions: ids.map(({ topic, partition }) => ({ topic, partition })),
  });
  const waiting = progress.filter(({ archiving }) => archiving > 0);
  const byReason = Map.groupBy(waiting, (each) => problem || each.deadLetterFailure);
  byReason.delete("");
  const causes = Array.from(byReason, ([reason, ids]) => findingOf(reason, ids));
  const warnings = problem && causes.length === 0 ? [findingOf(problem, [])] : [];
  const full = progress.filter(({ isFull }) => isFull);
  if (full.length > 0)
    causes.push({
      code: "queue-full",
      reason: "as many jobs wait for a retry as a partition can hold, so it delivers no new job",
      remedy: `fix what makes the jobs fail, and then retry them: pyralog group retry ${shellWord(group, "GROUP")}`,
      partitions: full.map(({ topic, partition }) => ({ topic, partition })),
    });
  if (isPaused)
    causes.push({
      code: "queue-paused",
      reason: "the queue is paused, so it delivers no job",
      remedy: `when its workers may go on: pyralog group resume ${shellWord(group, "GROUP")}`,
      partitions: [],
    });
  return { causes, warnings };
}
