// Share groups. A group's coordinator reports its stored state, which exists without workers too, and
// the partition leaders report locks and traffic. Sum a metric over the nodes.

import { topicMetricsMax } from "../../limits/limits.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import { AcknowledgeType, countFinished, countRecords } from "../../contracts/log/share.ts";
import type { Broker } from "../../core/broker/broker.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { endOffsets, sampleQueues, timeoutMs } from "./group_sampler.ts";
import {
  counter,
  gauge,
  groupGauge,
  groupLabelOf,
  type Metric,
  type MetricSources,
  type Sample,
} from "./metric_sources.ts";
import { UnreadAges, type UnreadSeries } from "./unread_ages.ts";

type LoadedGroup = readonly [id: string, ReturnType<Broker["shares"]["loaded"]["inGroup"]>];

/** The most queues for which one scrape asks the leaders about deleted jobs. */
const surveysMax = 32;
/** The window in which PyralogQueueStalled expects a job to finish. */
const longRatePeriodMsMin = 600_000;

export function shareMetrics(sources: MetricSources): Metric[] {
  const { broker } = sources;
  const { shares } = broker;
  const ages = new UnreadAges(broker, sources.request);
  const deadLetters = new DeadLetterCounts();
  const acknowledged = () =>
    Object.entries(AcknowledgeType).map(
      ([name, type]): Sample => [name, shares.acknowledgedCounts[type] ?? 0],
    );
  return [
    groupGauge(
      "share_group_lag",
      "Unfinished records of a share group, summed over a topic. Absent while a leader does not respond.",
      () => lagsOf(sources),
    ),
    groupGauge(
      "share_group_lag_seconds",
      "The age of a share group's oldest unfinished record in a topic, by its timestamp.",
      () => ages.sample(unfinishedOf(broker)),
    ),
    groupGauge(
      "share_finished_offsets",
      "Offsets of a topic that a share group has finished or started after.",
      () => finishedOf(broker),
    ),
    counter(
      "share_finished_jobs_total",
      "Records that a share group has accepted or given up on. Duplicates and canceled jobs do not count.",
      () => sampleQueues(broker).map((each) => [each.group, each.topic, each.finishedCount]),
      "group",
      "topic",
    ),
    groupGauge(
      "share_group_standstill",
      "1 for a queue whose jobs wait without a worker (no-worker), or all die (failing).",
      () => standstillsOf(sources),
      "cause",
    ),
    groupGauge(
      "share_group_limited",
      "1 for a queue that is paused, or has a rate-limit with a period of at least ten minutes.",
      () => limitedOf(broker),
      "cause",
    ),
    groupGauge(
      "share_records",
      "Records of a share group that are in flight, retried, archiving, dead or deleted.",
      () => recordsOf(broker),
      "state",
    ),
    gauge("share_sessions", "Open share sessions.", () => shares.sessions.size),
    counter(
      "share_deliveries_total",
      "Records that share consumers acquired.",
      () => shares.fetches.stats.delivered,
    ),
    counter(
      "share_redeliveries_total",
      "Those that had been delivered before.",
      () => shares.fetches.stats.redelivered,
    ),
    counter(
      "share_acknowledgments_total",
      "Records that share consumers acknowledged.",
      acknowledged,
      "type",
    ),
    counter(
      "share_locks_expired_total",
      "Records whose lock expired.",
      () => shares.loaded.expiredCount,
    ),
    counter(
      "share_malformed_options_total",
      "Jobs of tracked queues with an option whose value is invalid, and is ignored.",
      () => shares.malformed.count,
    ),
    counter(
      "share_dead_letters_total",
      "Dead letters that were committed.",
      () => shares.deadLetters.writtenCount,
    ),
    counter(
      "dead_letters_total",
      "Records appended as leader to a dead-letter topic, by queues or by consumers.",
      () => deadLetters.sample(broker),
      "topic",
    ),
  ];
}

/** The counts of the dead-letter topics. Beyond the limit of series, it keeps those that were written last. */
class DeadLetterCounts {
  /** In the order of their last change. */
  #counts = new Map<string, number>();

  sample({ topicCounts }: Broker): Sample[] {
    const current = new Map<string, number>();
    // A consumer writes its dead letters like any record, so only the topic's name marks them.
    for (const [{ name, configs }, { producedRecords }] of topicCounts.all())
      if (name.startsWith("dlq.") || configs.acceptsDeadLetters) current.set(name, producedRecords);
    const unchanged = [...this.#counts].filter(([name, count]) => current.get(name) === count);
    this.#counts = new Map([...unchanged, ...current]);
    return [...this.#counts].slice(-topicMetricsMax);
  }
}

async function standstillsOf({ broker, request }: MetricSources): Promise<Sample[]> {
  const { standstills } = broker.shares;
  if (!standstills.hasQueues) return [];
  // The check uses the core, so it must run within a step.
  await request(broker.settings.nodeId, {
    api: "DescribeHealth",
    body: { includeCluster: false },
    caller: internalCaller,
    signal: AbortSignal.timeout(timeoutMs),
  });
  return Array.from(standstills.list(), ({ group, topic, standstill }) => {
    return [groupLabelOf(group), topic.name, standstill, 1];
  });
}

/** The queues that may finish no job for a long time because their settings say so. */
function* limitedOf(broker: Broker): Iterable<Sample> {
  for (const { group, topic } of sampleQueues(broker)) {
    const { isPaused, rateLimitMax, rateLimitPerMs } = broker.image.configs.shareRules(group);
    if (isPaused) yield [group, topic, "paused", 1];
    if (rateLimitMax > 0 && rateLimitPerMs >= longRatePeriodMsMin)
      yield [group, topic, "rate-limit", 1];
  }
}

async function lagsOf({ broker, request }: MetricSources): Promise<Sample[]> {
  const queues = sampleQueues(broker);
  const slots = queues.flatMap(({ partitions }) => partitions.map(({ slot }) => slot));
  const logStarts = new Map(slots.map((slot) => [slot, broker.image.logStartOf(slot)]));
  const trimmed = queues.filter(({ partitions }) =>
    partitions.some(
      ({ slot, state }) => state.startOffset >= 0 && state.startOffset < (logStarts.get(slot) ?? 0),
    ),
  );
  const [ends, surveyed] = await Promise.all([
    endOffsets(broker, slots, request),
    Promise.all(
      trimmed
        .slice(0, surveysMax)
        .map(async (each) => [each, await surveyLags({ broker, request }, each)] as const),
    ),
  ]);
  const exact = new Map(surveyed);
  return queues.flatMap((queue): Sample[] => {
    const { group, topic, partitions } = queue;
    const lags =
      exact.get(queue) ??
      partitions.map(
        ({ slot, state }) =>
          countRecords(
            state,
            logStarts.get(slot) ?? 0,
            ends.get(slot) ?? -1,
            broker.image.offsetGapsOf(slot),
          ).lag,
      );
    return lags.includes(-1) ? [] : [[group, topic, lags.reduce((sum, lag) => sum + lag, 0)]];
  });
}

/** A job whose record is deleted is unfinished only while it runs, which only its leader knows. */
async function surveyLags(
  { broker, request }: Pick<MetricSources, "broker" | "request">,
  { group, topic }: { readonly group: string; readonly topic: string },
): Promise<number[] | undefined> {
  const { body } = await request(broker.settings.nodeId, {
    api: "DescribeShareProgress",
    body: { groupId: group, deadLetterTopic: "", resets: [], previewsDeletion: false },
    caller: internalCaller,
    signal: AbortSignal.timeout(timeoutMs),
  });
  const lags = body?.partitions.filter((each) => each.topic === topic).map(({ lag }) => lag);
  return lags?.length ? lags : undefined;
}

function unfinishedOf(broker: Broker): UnreadSeries[] {
  return sampleQueues(broker).map(({ group, topic, partitions }) => {
    const positions = partitions.map(({ slot, state }) => ({
      slot,
      offset: Math.max(state.startOffset, broker.image.logStartOf(slot)),
    }));
    return { group, topic, positions };
  });
}

/** Retention does not move a stored state, so this stands still without workers. */
function* finishedOf(broker: Broker): Iterable<Sample> {
  for (const { group, topic, partitions } of sampleQueues(broker)) {
    yield [
      group,
      topic,
      partitions.reduce(
        (sum, { slot, state }) => sum + countFinished(state, broker.image.offsetGapsOf(slot)),
        0,
      ),
    ];
  }
}

function* recordsOf(broker: Broker): Iterable<Sample> {
  const { image } = broker;
  for (const { group, topic, partitions } of sampleQueues(broker)) {
    const counts = partitions.map(({ slot, state }) =>
      countRecords(state, image.logStartOf(slot), -1, image.offsetGapsOf(slot)),
    );
    for (const name of ["retried", "archiving", "dead", "deleted"] as const)
      yield [group, topic, name, counts.reduce((sum, each) => sum + each[name], 0)];
  }
  yield* inFlightOf(broker);
}

/** Only the leaders know the locks. The owners of the groups are served in round robin until the limit is reached. */
function* inFlightOf({ shares, image }: Broker): Iterable<Sample> {
  const byOwner = Map.groupBy(shares.loaded.byGroup, ([, [first]]) => first?.owner);
  const queues = Array.from(byOwner.values(), (groups) => inFlightOfGroups(image, groups));
  let room = topicMetricsMax;
  for (const samples of queues) {
    const next = samples.next();
    if (next.done) continue;
    yield next.value;
    room -= 1;
    if (room === 0) return;
    queues.push(samples);
  }
}

/**
 * A client can load 100,000 partitions, and a sample for each would hold the data thread for a second,
 * so they are added up without looking up any name.
 */
function* inFlightOfGroups(
  image: Broker["image"],
  groups: Iterable<LoadedGroup>,
): Generator<Sample> {
  for (const [group, partitions] of groups) {
    const counts = new Map<Topic, number>();
    for (const { slot, state } of partitions) {
      const topic = image.slotTopic(slot);
      if (state !== null && topic !== undefined)
        counts.set(topic, (counts.get(topic) ?? 0) + state.inFlightCount);
    }
    for (const [{ name }, count] of counts) yield [group, name, "in-flight", count];
  }
}
