// The problems of the queues whose partitions this node leads, or whose groups it coordinates.

import type { Slot } from "../../../base/ids.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import { shellWord } from "../../../text/group_commands.ts";
import { explainStandstill } from "../../../text/queue_standstill.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import type { Environment, Partitions } from "../../partition/partition.ts";
import { describeStall, type Shares } from "../../queue/queue.ts";
import { sampleMs, stallSamples } from "./availability.ts";
import { nameOf } from "./cluster_health.ts";

interface Host extends Environment {
  readonly partitions: Partitions;
  readonly shares: Shares;
}

export const stalledRemedy =
  'fix the other problems that health reports, and check "pyralog txn list"; no job is lost meanwhile';
/** For each kind of problem. The others appear once these are solved. */
const queuesMax = 10;

export function* queueProblems({
  image,
  now,
  partitions,
  settings,
  shares,
}: Host): Iterable<Pick<HealthReason, "code" | "message" | "remedy">> {
  const { disk, holds } = partitions;
  const [stuck] = [...shares.deadLetters.failures].filter(
    ([, { since }]) => now - since >= sampleMs * stallSamples,
  );
  if (stuck !== undefined) {
    const [{ group, slot }, failure] = stuck;
    yield {
      code: "dead-letters-failing",
      message: `group ${truncateGroupId(group)} cannot write the dead letters of ${nameOf(image, slot)}: ${failure.reason}`,
      remedy:
        "fix the dead-letter topic, or set the group's errors.deadletterqueue.topic.name to an empty value to discard the records",
    };
  }
  const full = [...shares.loaded.all()].filter((each) => each.state?.isFull(each.rules));
  for (const { group, slot } of oneForEachGroup(full))
    yield {
      code: "queue-full",
      message: `queue ${group} has as many jobs waiting for a retry in ${nameOf(image, slot)} as a partition can hold, and delivers no new job from there`,
      remedy: `fix what makes the jobs fail, and then retry them: pyralog queue retry ${shellWord(group, "GROUP")}`,
    };
  const crowded = [...shares.loaded.all()].filter(
    ({ state, slot }) =>
      state?.tracked?.isTableFull === true &&
      state.tracked.readOffset < partitions.highWatermarkOf(slot),
  );
  for (const { group, slot } of oneForEachGroup(crowded))
    yield {
      code: "queue-full",
      message: `queue ${group} has more jobs waiting in ${nameOf(image, slot)} than it has memory to track, so later jobs wait whatever their priority, and lookups by ID fail`,
      remedy: "add workers, or raise server.memory_limit",
    };
  const stalled = [...shares.loaded.all()].filter(
    ({ state }) => now - (state?.tracked?.order.stalledSince ?? now) >= sampleMs * stallSamples,
  );
  for (const { group, slot, state } of stalled.slice(0, queuesMax))
    if (state?.tracked)
      yield {
        code: "queue-stalled",
        message: `queue ${truncateGroupId(group)} starts no new job of ${nameOf(image, slot)}, because ${describeStall(state.tracked)}`,
        remedy: stalledRemedy,
      };
  const paused = [...shares.loaded.all()].filter(
    ({ state, rules, slot }) =>
      rules.isPaused &&
      state !== null &&
      (state.backoffs.size > 0 || state.nextWaiting(0, null) < partitions.highWatermarkOf(slot)),
  );
  for (const { group, slot } of oneForEachGroup(paused))
    yield {
      code: "queue-paused",
      message: `queue ${group} is paused, and jobs are waiting in ${nameOf(image, slot)}`,
      remedy: `when its workers may go on: pyralog queue resume ${shellWord(group, "GROUP")}`,
    };
  yield* standstillProblems(shares);
  const isRejecting = disk.isWritable && disk.isNearlyFull(settings.segmentBytes);
  if (isRejecting && [...image.topics()].some((topic) => topic.isHeld))
    yield {
      code: "queues-rejecting",
      message:
        "the disk is nearly full, so the declared queues that this node leads accept no jobs",
      remedy: "delete topics or records, delete unused queues, or add disk space",
    };
  for (const { group, slot } of oneForEachGroup(holds.abandoned())) {
    const queue = `${image.slotTopic(slot)?.name ?? "TOPIC"} -g ${shellWord(group, "GROUP")}`;
    yield {
      code: "queue-abandoned",
      message: `queue ${group} has had no worker for a retention period, and its unfinished jobs keep ${nameOf(image, slot)} from expiring`,
      remedy: `start a worker, or let retention delete the jobs with "pyralog queue end-hold ${queue}"`,
    };
  }
  for (const { group, slot } of oneForEachGroup(holds.losses()))
    yield {
      code: "jobs-deleted",
      message: `the topic's own retention has deleted unfinished jobs of queue ${group} in ${nameOf(image, slot)} within the last hour`,
      remedy:
        'unset the topic\'s retention.ms and retention.bytes, or add workers; "pyralog queue describe" counts the deleted jobs',
    };
}

function* standstillProblems({ standstills }: Shares) {
  for (const [cause, queues] of Map.groupBy(standstills.list(), ({ standstill }) => standstill))
    for (const queue of queues.slice(0, queuesMax)) {
      const { group } = queue;
      const topic = queue.topic.name;
      const { reason, remedy } = explainStandstill(cause, { topic, group }, queue);
      const name = group === topic ? topic : `${truncateGroupId(group)} on topic ${topic}`;
      const code = cause === "no-worker" ? "queue-no-worker" : "queue-failing";
      yield { code, message: `queue ${name} ${reason}`, remedy };
    }
}

function oneForEachGroup(all: Iterable<{ readonly group: string; readonly slot: Slot }>) {
  const slots = new Map<string, Slot>();
  for (const { group, slot } of all) if (!slots.has(group)) slots.set(group, slot);
  return [...slots]
    .slice(0, queuesMax)
    .map(([group, slot]) => ({ group: truncateGroupId(group), slot }));
}
