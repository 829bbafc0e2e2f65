// Copies topics from a Kafka or Pyralog cluster so that every committed record keeps its offset
// (ADR 89). It runs in its own process, and the source sees an ordinary consumer.
//
//   topics    every 5 s   creates topics and partitions, and copies their configs and holds
//   records   always      copier.ts, with the state of each partition in partition_copy.ts
//   delays    every 0.1 s lets a delay topic follow its target (delay_gate.ts)
//   groups    every 5 s   group_offsets.ts, with the state of queues in queue_states.ts
//   schemas   every 1 s   the caller's `copySchemas`
//   access    every 10 s  access.ts
//   ownership every 30 s  saves the promotions that their commands could not (ownership.ts)
//   reports   every 2 s   commits each topic's progress to the destination
//
// Invariant: the process has no state of its own that matters. The destination marks the mirrored
// topics, and accepts a batch only at its log end. So a mirror can be killed, or run twice.

import { setTimeout as sleep } from "node:timers/promises";
import { keyOf } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { type TopicMetadata, UsageError } from "../client/client.ts";
import { type MirrorReport, mirrorSourceConfig } from "../contracts/operations/mirror.ts";
import { plural } from "../text/plural.ts";
import { acls, entryCopier, findMovedAcls, findMovedQuotas, quotas } from "./access.ts";
import {
  type Clusters,
  forEachConcurrently,
  ignoring,
  messageOf,
  type Selector,
  type TopicReport,
} from "./cluster.ts";
import {
  type ConfigOverrides,
  configChanges,
  erasesKeys,
  isCompacted,
  valueOf,
} from "./configs.ts";
import { Copier } from "./copier.ts";
import { describeUnerasableCopy } from "./erasures.ts";
import { keyErasureConfig } from "../contracts/operations/keys.ts";
import { type Ends, findHiddenGroups, GroupOffsets } from "./group_offsets.ts";
import { findLeftBehind, findUnmatched } from "./obstacles.ts";
import { findOwnership, isPromoted, savePromotions } from "./ownership.ts";
import { type Log, type MirroredTopic, PartitionCopy } from "./partition_copy.ts";
import { queueConfigChanges } from "./queue_configs.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";
import { overridesFor } from "./companions.ts";
import { offsetGapsConfig } from "../contracts/operations/offset_gaps.ts";
import { DelayGate } from "./delay_gate.ts";
import { SeenEntries } from "./seen_entries.ts";

export { check } from "./check.ts";
export {
  Cluster,
  type Clusters,
  forEachConcurrently,
  messageOf,
  type Selector,
} from "./cluster.ts";
export { noGroups } from "./group_offsets.ts";
export { type Finding, findUnmatched } from "./obstacles.ts";
export { findOwnership, type Ownership } from "./ownership.ts";
export { failOver, promote, type PromotedPartition } from "./promotion.ts";
export { rollBack } from "./rollback.ts";
export {
  type NamedSchema,
  readSchemasTopic,
  sampleSchemaIds,
  schemasEndOf,
} from "./schema_uses.ts";
export { verify } from "./verify.ts";

export interface MirrorOptions {
  readonly topics: Selector;
  readonly groups: Selector;
  /** The topics that continue after the source has deleted records that were not copied yet. */
  readonly allowsGaps: Selector;
  /** The promoted topics that are copied again if the destination has deleted them. */
  readonly recopies: Selector;
  /** Replace the source's values in every topic. */
  readonly configs: ConfigOverrides;
  /** Of new topics. Default: the destination's. */
  readonly replicas?: number | undefined;
  /** Of fetched batches. Infinity means no limit. */
  readonly bytesPerSecond: number;
  readonly copiesAcls: boolean;
  readonly copiesQuotas: boolean;
  /** Called periodically with the mirrored topics, while there are any. */
  readonly copySchemas?: ((topics: ReadonlySet<string>) => Promise<SchemaProblems>) | undefined;
}

export interface SchemaProblems {
  /** A message for each subject that is not copied in full. */
  readonly failures: ReadonlyMap<string, string>;
  /** A message for each topic whose records could decode with another schema in the destination. */
  readonly conflicts: ReadonlyMap<string, string>;
  /** The source has no registry whose address is known. */
  readonly isUncompared?: boolean;
}

const intervalsMs = {
  topics: 5000,
  delays: 100,
  schemas: 1000,
  configs: 30_000,
  groups: 5000,
  access: 10_000,
  reports: 2000,
};
/** The time remaining is estimated from how the lag has changed in this period. */
const estimateMs = 60_000;
/** How long a look at the topics waits for missing ones. The next one finds those created later. */
const creationWaitMs = 1000;
/** How long a first copy waits for the comparison of its schemas, which a large registry makes slow. */
const schemaWaitMs = 30_000;
const errorCharsMax = 500;
const noticesMax = 10_000;

interface Topic extends MirroredTopic {
  readonly copies: PartitionCopy[];
  /** The lag at recent reports, oldest first. */
  readonly lags: { readonly at: number; readonly lag: number }[];
  /** Until its configs are copied once, the topic gets no records. */
  isConfigured: boolean;
  error: string | null;
  /** While the topic has one, it gets no records. It lasts until a comparison of the schemas has succeeded. */
  schemaConflict: string | null;
  hasUncomparedSchemas: boolean;
  /** As last reported. It does not advance while the topic has an error. */
  syncedAt: number;
}

export class Mirror {
  readonly #clusters: Clusters;
  readonly #options: MirrorOptions;
  readonly #log: Log;
  readonly #signal: AbortSignal;
  readonly #copier: Copier;
  readonly #topics = new Map<string, Topic>();
  readonly #notices = new Set<string>();
  /** The destination's topics that are not mirrors and lack records. */
  #skipped: readonly TopicReport[] = [];
  /** Creates the topics that an earlier look found missing, while the others are copied. */
  #creation: Promise<void> | null = null;
  #configsCopiedAt = -Infinity;
  /** Why the last copy of the schemas failed: as a whole, or by subject. */
  #schemaErrors: string | ReadonlyMap<string, string> = new Map();

  constructor(clusters: Clusters, options: MirrorOptions, log: Log, signal: AbortSignal) {
    this.#clusters = clusters;
    this.#options = options;
    this.#log = log;
    this.#signal = signal;
    this.#copier = new Copier(clusters, options.bytesPerSecond, signal);
  }

  /** Runs until the signal fires. Throws only if the first look at the two clusters fails. */
  async run(): Promise<void> {
    const { groups, copiesAcls, copiesQuotas, copySchemas } = this.#options;
    await this.#syncTopics();
    if (this.#topics.size === 0 && this.#creation === null)
      this.#log("no topic is mirrored yet; waiting for one that matches");
    const hidden = await findHiddenGroups(this.#clusters.source, groups).catch(() => null);
    if (hidden !== null) this.#log(hidden.message);
    const offsets = new GroupOffsets(this.#clusters, this.#notify);
    const gate = new DelayGate(this.#clusters.source);
    const memoryOf = (noun: string) => new SeenEntries(this.#clusters, noun, this.#notify);
    // After the last promotion, the source no longer has a say in the destination.
    const whileMirroring = (
      what: string,
      ms: number,
      task: (() => Promise<void>) | false = false,
    ) => task && this.#repeat(what, ms, async () => this.#topics.size > 0 && task());
    await Promise.all([
      this.#copier.run(),
      this.#repeat("follow the source's topics", intervalsMs.topics, () => this.#syncTopics()),
      this.#repeat("save promotions", intervalsMs.configs, () =>
        savePromotions(this.#clusters.destination, this.#notify),
      ),
      this.#repeat("copy delayed records", intervalsMs.delays, () => gate.update(this.#topics)),
      this.#repeat("report progress", intervalsMs.reports, () => this.#report()),
      whileMirroring("copy group offsets", intervalsMs.groups, () =>
        offsets.copyAll(groups, () => this.#findEnds()),
      ),
      whileMirroring(
        "copy ACLs",
        intervalsMs.access,
        copiesAcls &&
          entryCopier(acls, this.#clusters, this.#log, findMovedAcls, memoryOf(acls.noun)),
      ),
      whileMirroring(
        "copy quotas",
        intervalsMs.access,
        copiesQuotas &&
          entryCopier(quotas, this.#clusters, this.#log, findMovedQuotas, memoryOf(quotas.noun)),
      ),
      whileMirroring(
        "copy schemas",
        intervalsMs.schemas,
        copySchemas && (() => this.#copySchemas(copySchemas)),
      ),
    ]);
  }

  /** Logs the first of consecutive failures, and the recovery. */
  async #repeat(what: string, intervalMs: number, task: () => Promise<unknown>): Promise<void> {
    for (let isFailing = false; !this.#signal.aborted;) {
      const error = await task().then(() => null, messageOf);
      if (this.#signal.aborted) return;
      if (isFailing !== (error !== null))
        this.#log(
          error === null ? `can ${what} again` : `cannot ${what}, and will retry: ${error}`,
        );
      isFailing = error !== null;
      await sleep(intervalMs, undefined, { signal: this.#signal }).catch(() => {});
    }
  }

  /** Logs a message once. */
  readonly #notify: Log = (message) => {
    if (this.#notices.has(message)) return;
    if (this.#notices.size >= noticesMax) this.#notices.clear();
    this.#notices.add(message);
    this.#log(message);
  };

  async #copySchemas(copy: NonNullable<MirrorOptions["copySchemas"]>): Promise<void> {
    const topics = [...this.#topics.values()];
    try {
      const {
        failures,
        conflicts,
        isUncompared = false,
      } = await copy(new Set(this.#topics.keys()));
      this.#schemaErrors = failures;
      for (const message of failures.values()) this.#notify(message);
      for (const [name, message] of conflicts) this.#notify(`${name}: stopped: ${message}`);
      for (const topic of topics) {
        topic.schemaConflict = conflicts.get(topic.name) ?? null;
        topic.hasUncomparedSchemas &&= isUncompared;
      }
    } catch (error) {
      this.#schemaErrors = `cannot copy schemas: ${messageOf(error)}`;
      throw error;
    } finally {
      for (const topic of topics) topic.heldUntil = topic.schemaConflict === null ? 0 : Infinity;
    }
  }

  /** The failure of another subject is only a warning, and its name may be hidden by ACLs. */
  #errorFields(topic: string, copyError: string | null): Pick<MirrorReport, "isWarning" | "error"> {
    const errors = this.#schemaErrors;
    const schemaError =
      typeof errors === "string"
        ? errors
        : (errors.get(`${topic}-value`) ?? errors.get(`${topic}-key`) ?? errors.get(topic));
    const error = (copyError ?? schemaError)?.slice(0, errorCharsMax) ?? null;
    if (error !== null || typeof errors === "string" || errors.size === 0)
      return { isWarning: false, error };
    const warning = `warning: cannot import ${plural(errors.size, "subject")} of the schema registry; see the mirror's log`;
    return { isWarning: true, error: warning };
  }

  async #syncTopics(): Promise<void> {
    const { source, destination } = this.#clusters;
    const { topics: selects, recopies } = this.#options;
    const wasCreating = this.#creation !== null;
    // The destination comes first, so that a failover takes effect while the source is down.
    let mirrored = await destination.mirroredTopics(selects);
    this.#forgetAllBut(mirrored);
    const theirs = await source.topics(selects);
    const ours = await destination.topics(selects);
    if (theirs.id === ours.id)
      throw new UsageError("the source and the destination are the same cluster");
    findUnmatched(selects, [...theirs.topics.keys()]).forEach(this.#notify);
    const absent = [...theirs.topics.values()].filter(({ name }) => !ours.topics.has(name));
    const owned = absent.length > 0 && (await findOwnership(this.#clusters));
    const missing = absent.filter(
      (each) =>
        recopies(each.name) ||
        recopies(mainTopicOf(each.name) ?? each.name) ||
        !(owned && isPromoted(owned, each)),
    );
    if (missing.length > 0 && !wasCreating) {
      const create = (isCompanion: boolean) =>
        forEachConcurrently(
          missing.filter(({ name }) => (mainTopicOf(name) !== null) === isCompanion),
          (topic) => this.#create(theirs.id, topic),
        );
      // A companion cannot exist before its main topic.
      this.#creation = create(false)
        .then(() => create(true))
        .finally(() => (this.#creation = null));
      await Promise.race([this.#creation, sleep(creationWaitMs, undefined, { ref: false })]);
    }
    // Otherwise a new topic that `ours` has would not count as a mirror.
    if (missing.length > 0 || wasCreating) mirrored = await destination.mirroredTopics(selects);
    const marked = new Set(mirrored.map(({ name }) => name));
    mirrored = mirrored.filter((topic) => topic.source.startsWith(`${theirs.id}/`));
    const isNew = ({ name }: TopicMetadata) => !this.#topics.has(name);
    const reports = mirrored.some(isNew) ? await destination.reports() : null;
    for (const topic of mirrored.filter(isNew))
      this.#add(topic, topic.source.slice(theirs.id.length + 1), reports?.get(topic.name));
    for (const name of marked)
      if (theirs.topics.has(name) && !this.#topics.has(name))
        this.#notify(`skipping ${name}: the destination's topic is a mirror of another cluster`);
    await this.#copyConfigs(theirs.topics);
    await forEachConcurrently(mirrored, (topic) =>
      this.#extend(topic, theirs.topics.get(topic.name)),
    );
    const created = new Set(missing.map(({ name }) => name));
    const others = [...theirs.topics.values()].filter(
      ({ name }) => !created.has(name) && !marked.has(name),
    );
    const behind = await findLeftBehind(this.#clusters, theirs.id, others);
    this.#skipped = behind.flatMap(({ subject: topic, message }) => {
      this.#notify(message);
      const { topicId, partitions = [] } = ours.topics.get(topic) ?? {};
      return topicId ? [{ topic, topicId, report: skippedReport(message, partitions.length) }] : [];
    });
  }

  async #create(clusterId: string, { name, topicId, partitions }: TopicMetadata): Promise<void> {
    if (this.#signal.aborted) return;
    const { configs, replicas } = this.#options;
    await this.#clusters.destination.admin
      .createTopic({
        name,
        partitions: partitions.length,
        replicas,
        configs: {
          ...overridesFor(name, configs),
          [mirrorSourceConfig]: `${clusterId}/${topicId}`,
        },
      })
      .catch(ignoring(ErrorCode.TOPIC_ALREADY_EXISTS))
      .catch((error: unknown) => this.#notify(`cannot create ${name}: ${messageOf(error)}`));
  }

  #add(
    { name, topicId, partitions }: TopicMetadata,
    sourceId: string,
    report?: MirrorReport,
  ): void {
    const copiesSchemas = this.#options.copySchemas !== undefined;
    const isFirstCopy = report?.isFirstCopy ?? true;
    const schemaConflict = copiesSchemas && report?.hasSchemaConflict ? report.error : null;
    const waitMs = copiesSchemas && isFirstCopy ? schemaWaitMs : 0;
    this.#topics.set(name, {
      name,
      sourceId,
      destinationId: topicId,
      allowsGaps: this.#options.allowsGaps(name),
      isCompacted: false,
      tombstoneMs: Infinity,
      isFirstCopy,
      heldUntil: schemaConflict === null ? performance.now() + waitMs : Infinity,
      schemaConflict,
      hasUncomparedSchemas: copiesSchemas && (isFirstCopy || report?.hasUncomparedSchemas === true),
      copies: [],
      lags: [],
      isConfigured: false,
      error: null,
      syncedAt: report?.syncedAt ?? Date.now(),
    });
    this.#log(`mirroring ${name} (${plural(partitions.length, "partition")})`);
  }

  #forgetAllBut(mirrored: readonly TopicMetadata[]): void {
    const ids = new Set(mirrored.map(({ topicId }) => topicId));
    for (const { name, destinationId, copies } of this.#topics.values()) {
      if (ids.has(destinationId)) continue;
      this.#topics.delete(name);
      for (const copy of copies) this.#copier.copies.delete(copy);
      this.#log(`stopped mirroring ${name}: it was promoted or deleted in the destination`);
    }
  }

  async #copyConfigs(originals: ReadonlyMap<string, TopicMetadata>): Promise<void> {
    const { source, destination } = this.#clusters;
    const isDue = performance.now() - this.#configsCopiedAt >= intervalsMs.configs;
    // The destination rejects a topic's first erasure marker until it has the config.
    const needsConfigs = ({ isConfigured, lacksErasure, copies }: Topic) =>
      !isConfigured || lacksErasure || copies.some(({ state }) => state === "resuming");
    const topics = [...this.#topics.values()].filter(
      (topic) =>
        (isDue || needsConfigs(topic)) && originals.get(topic.name)?.topicId === topic.sourceId,
    );
    const names = topics.map(({ name }) => name);
    const theirs = await source.configs(names, (name) =>
      this.#onError(name, "the source's user lacks DescribeConfigs on the topic"),
    );
    const ours = await destination.configs(names);
    await forEachConcurrently(topics, async (topic) => {
      const wanted = theirs.get(topic.name);
      const current = ours.get(topic.name);
      if (wanted === undefined || current === undefined) return;
      if (valueOf(current, mirrorSourceConfig) === "") return;
      const overrides = overridesFor(topic.name, this.#options.configs);
      const changes = configChanges(wanted, current, overrides);
      // These come first, in case of a failover in between. During an upgrade, the records still go on.
      for (const change of queueConfigChanges(wanted, current, this.#options.groups, {
        changes,
        overrides,
      }))
        await destination.admin
          .configureTopic(topic.name, change)
          .catch((error: unknown) =>
            this.#notify(
              `${topic.name}: cannot protect the jobs of queues yet: ${messageOf(error)}`,
            ),
          );
      topic.gaps = valueOf(wanted, offsetGapsConfig);
      if (topic.gaps !== valueOf(current, offsetGapsConfig))
        await destination.admin
          .configureTopic(topic.name, { [offsetGapsConfig]: topic.gaps })
          .catch((error: unknown) =>
            this.#notify(
              `${topic.name}: lags and counts include its unused offsets: ${messageOf(error)}`,
            ),
          );
      topic.isCompacted ||= isCompacted(wanted) || isCompacted(current);
      topic.tombstoneMs = Number(
        wanted.find(({ name }) => name === "delete.retention.ms")?.value ?? Infinity,
      );
      topic.lacksErasure = erasesKeys(wanted) && !erasesKeys(current);
      try {
        if (Object.keys(changes).length > 0)
          await destination.admin.configureTopic(topic.name, changes);
        topic.lacksErasure &&= changes[keyErasureConfig] !== "true";
        [topic.isConfigured, topic.error] = [true, null];
        if (topic.lacksErasure)
          this.#onError(
            topic.name,
            `stopped: ${describeUnerasableCopy(topic.name, "destination")}`,
          );
      } catch (error) {
        this.#onError(
          topic.name,
          `cannot copy the configs: ${messageOf(error)}; replace a value with --config`,
        );
      }
    });
    if (isDue) this.#configsCopiedAt = performance.now();
  }

  /** The error lasts until the topic's configs are copied again. */
  #onError(name: string, error: string): void {
    const topic = this.#topics.get(name);
    if (topic !== undefined) topic.error = error;
    this.#notify(`${name}: ${error}`);
  }

  /** Starts a copy for each new partition. If the source's topic is gone, the copies report that. */
  async #extend({ name, partitions }: TopicMetadata, original?: TopicMetadata): Promise<void> {
    const topic = this.#topics.get(name);
    const isIntact = original !== undefined && original.topicId === topic?.sourceId;
    if (topic === undefined || (isIntact && !topic.isConfigured)) return;
    const count = (isIntact ? original.partitions : partitions).length;
    try {
      if (count > partitions.length)
        await this.#clusters.destination.admin
          .addPartitions(name, count)
          .catch(ignoring(ErrorCode.INVALID_PARTITIONS));
    } catch (error) {
      return this.#onError(name, `cannot add partitions: ${messageOf(error)}`);
    }
    const syncedAt = topic.copies[0]?.syncedAt ?? topic.syncedAt;
    for (let index = topic.copies.length; index < count; index += 1) {
      const copy = new PartitionCopy(topic, index, syncedAt, this.#log);
      topic.copies.push(copy);
      this.#copier.copies.add(copy);
    }
  }

  /** Only of the partitions in which an offset means the same record in both clusters. */
  async #findEnds(): Promise<Ends> {
    const { source, destination } = this.#clusters;
    const { topics } = await source.topics(this.#options.topics);
    const mirrored = await destination.mirroredTopics((name) => this.#topics.has(name));
    const ids = new Set(mirrored.map(({ topicId }) => topicId));
    const intact = [...this.#copier.copies].filter(
      ({ state, of }) =>
        state === "copying" &&
        ids.has(of.destinationId) &&
        topics.get(of.name)?.topicId === of.sourceId,
    );
    return new Map(intact.map((copy) => [keyOf(copy), copy.end]));
  }

  async #report(): Promise<void> {
    const reports = new Map(this.#skipped.map((each) => [each.topic, each]));
    for (const topic of this.#topics.values()) {
      // The lag is unknown until every partition has tried to resume.
      const isStarting = topic.copies.length === 0 || topic.copies.some((each) => each.isStarting);
      if (isStarting && topic.error === null) continue;
      const { name, destinationId: topicId } = topic;
      reports.set(name, { topic: name, topicId, report: this.#reportOn(topic) });
    }
    await this.#clusters.destination.commitReports([...reports.values()]);
  }

  #reportOn(topic: Topic): MirrorReport {
    const { copies, lags, error, schemaConflict } = topic;
    const now = Date.now();
    if (error === null) {
      topic.isFirstCopy &&= copies.some(({ hasCaughtUp }) => !hasCaughtUp);
      topic.syncedAt = copies.reduce((earliest, copy) => Math.min(earliest, copy.syncedAt), now);
    }
    const sum = (of: (copy: PartitionCopy) => number) =>
      copies.reduce((total, copy) => total + of(copy), 0);
    const lag = sum((copy) => copy.lag);
    while (now - (lags[0]?.at ?? now) > estimateMs) lags.shift();
    const oldest = lags[0] ?? { at: now, lag };
    lags.push({ at: now, lag });
    const errorOf = (copy: PartitionCopy) => copy.error ?? this.#copier.trimErrors.get(copy);
    const failed = copies.find(({ isStopped }) => isStopped) ?? copies.find(errorOf);
    const copyError = failed ? `${keyOf(failed)}: ${errorOf(failed)}` : error;
    return {
      reportedAt: now,
      syncedAt: topic.syncedAt,
      isFirstCopy: topic.isFirstCopy,
      isSkipped: false,
      offsets: sum((copy) => copy.countFrom(copy.sourceStart)),
      lag,
      remainingMs:
        lag < oldest.lag ? Math.round((lag * (now - oldest.at)) / (oldest.lag - lag)) : null,
      stoppedPartitions: sum((copy) =>
        Number(copy.isStopped || schemaConflict !== null || topic.lacksErasure === true),
      ),
      hasSchemaConflict: schemaConflict !== null,
      // A topic that still waits for its comparison has got no records.
      hasUncomparedSchemas:
        topic.hasUncomparedSchemas && performance.now() >= (topic.heldUntil ?? 0),
      ...this.#errorFields(topic.name, schemaConflict ?? copyError),
    };
  }
}

function skippedReport(message: string, partitions: number): MirrorReport {
  return {
    reportedAt: Date.now(),
    syncedAt: Date.now(),
    isFirstCopy: true,
    isSkipped: true,
    offsets: 0,
    lag: 0,
    remainingMs: null,
    stoppedPartitions: partitions,
    hasSchemaConflict: false,
    hasUncomparedSchemas: false,
    isWarning: false,
    error:
      message.length > errorCharsMax
        ? `${message.slice(0, errorCharsMax)}... (see the mirror's log)`
        : message,
  };
}
