// The registry's log: the topic `_schemas`, which the first write creates. Requests go through the
// gateway like those of any HTTP client, so they reach the leader wherever it is.

import { ErrorCode } from "../../base/error_code.ts";
import { none, offset, partitionIndex } from "../../base/ids.ts";
import { findRegistryProblem, schemasTopic, type Topic } from "../../core/metadata/metadata.ts";
import { RegistryCode, RegistryError } from "../../registry/contract.ts";
import type { LogRecord, LogSnapshot, SchemaLog } from "../../registry/registry.ts";
import { buildBatch } from "../../wire/records.ts";
import { recordsOf } from "../../record_codec/record_codec.ts";
import { Poll } from "../gateway/poll.ts";
import { latest, offsetsAt } from "../gateway/positions.ts";
import { Problem, problemOf } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";

const partition = partitionIndex(0);
/** The data thread applies this much between two turns of the event loop. */
const pageBytes = 256 * 1024;
/** Outlasts an election, but lets a client try another node before its own timeout. */
const controllerTimeoutMs = 5000;
const topicConfigs = {
  "cleanup.policy": "compact",
  "max.message.bytes": "4194304",
  // Compaction can start at this size, so that a load reads few replaced records.
  "segment.bytes": "4194304",
  "pyralog.copyset.strategy": "per_partition",
  "pyralog.durability": "fsync",
};
const decoder = new TextDecoder();

export class TopicLog implements SchemaLog {
  readonly #session: Session;
  #lastOpenMs = performance.now();
  #gapCount = 0;

  constructor(session: Session) {
    this.#session = session;
    session.release();
  }

  async open(): Promise<LogSnapshot> {
    // Stale metadata could hide the topic, or name a deposed leader.
    const { isCurrent: _, isRestoring, ...lineage } = await this.#syncMetadata();
    if (isRestoring)
      throw new RegistryError(RegistryCode.busy, "The cluster is being restored. Retry afterward.");
    const topic = this.#session.findTopic(schemasTopic);
    if (topic === undefined)
      return {
        identity: "",
        lineage,
        end: 0,
        read: async () => ({ records: [], next: 0 }),
        append: () => this.#create(),
      };
    const [end = 0] = await offsetsAt(this.#session, topic, latest);
    // After a long gap, compaction may have removed tombstones that this node has not read.
    if (performance.now() - this.#lastOpenMs > topic.configs.deleteRetentionMs) this.#gapCount += 1;
    this.#lastOpenMs = performance.now();
    return {
      identity: `${topic.id}/${this.#gapCount}`,
      lineage,
      end,
      read: (from) => this.#read(topic, from),
      append: (records, expectedEnd) => this.#append(topic, records, expectedEnd),
    };
  }

  async #syncMetadata() {
    const timeout = Promise.withResolvers<undefined>();
    const timer = setTimeout(timeout.resolve, controllerTimeoutMs);
    const request = this.#session.request("SyncMetadata", {}).finally(() => clearTimeout(timer));
    const response = await Promise.race([request, timeout.promise]);
    if (response?.isCurrent) return response;
    throw problemOf(ErrorCode.LEADER_NOT_AVAILABLE, "the registry cannot reach the controller");
  }

  reportSkipped(count: number): void {
    const reason = `records in ${schemasTopic} are malformed or use an unsupported feature, such as contexts`;
    this.#session.gateway.log.warn("registry-records-skipped", { count, reason });
  }

  /** Another node may create the topic and write first, so the caller has to plan again. */
  async #create(): Promise<"conflict"> {
    const configs = Object.entries(topicConfigs).map(([name, value]) => ({ name, value }));
    const { topics } = await this.#session.request("CreateTopics", {
      topics: [
        { name: schemasTopic, numPartitions: 1, replicationFactor: -1, assignments: [], configs },
      ],
      timeoutMs: 30_000,
      validateOnly: false,
    });
    for (const { errorCode, errorMessage } of topics)
      if (errorCode !== ErrorCode.NONE && errorCode !== ErrorCode.TOPIC_ALREADY_EXISTS)
        throw new RegistryError(
          RegistryCode.storeFailed,
          `The topic ${schemasTopic} cannot be created: ${errorMessage}`,
        );
    return "conflict";
  }

  async #read(topic: Topic, from: number): ReturnType<LogSnapshot["read"]> {
    // A read from memory completes without yielding to other clients.
    await new Promise(setImmediate);
    const positions = new Map([[partition, from]]);
    const poll = new Poll(this.#session, topic, positions, pageBytes, true, "read_uncommitted");
    const records: LogRecord[] = [];
    try {
      const page = await poll.next(Number.MAX_SAFE_INTEGER, 1000);
      for (const [, { key, value, timestamp }] of recordsOf(page))
        records.push({
          key: decoder.decode(key ?? undefined),
          value: value && decoder.decode(value),
          timestamp,
        });
    } finally {
      poll.stop();
    }
    const next = poll.positions.get(partition) ?? from;
    if (next > from) return { records, next };
    throw problemOf(
      ErrorCode.OFFSET_NOT_AVAILABLE,
      `${schemasTopic} cannot be read at offset ${from}`,
    );
  }

  async #append(
    topic: Topic,
    records: readonly LogRecord[],
    expectedEnd: number | null,
  ): ReturnType<LogSnapshot["append"]> {
    const problem = findRegistryProblem(topic);
    if (problem !== null)
      throw new RegistryError(
        RegistryCode.storeFailed,
        `The registry cannot write, because ${problem.message}. To correct that: ${problem.remedy}`,
      );
    const nowMs = this.#session.gateway.wallMs();
    const batch = buildBatch(
      records.map(({ key, value, timestamp = nowMs }) => ({
        key: Buffer.from(key),
        value: value === null ? null : Buffer.from(value),
        timestamp,
      })),
    );
    try {
      await this.#session.produce(
        topic,
        partition,
        batch,
        -1,
        expectedEnd === null ? none : offset(expectedEnd),
      );
      return "committed";
    } catch (error) {
      if (error instanceof Problem && error.slug === "offset-mismatch") return "conflict";
      if (error instanceof Problem && error.slug === "timed-out") return "unknown";
      throw error;
    }
  }
}
