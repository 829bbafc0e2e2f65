// Queue administration.

import * as admin from "../../admin/admin.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { listedGroupsMax } from "../../contracts/log/share.ts";
import { checkArgument, checkOptions, groupName, topicName } from "../arguments/arguments.ts";
import { clearRules, deleteRules, queueRules } from "../arguments/declaration_rules.ts";
import { KafkaError, UsageError } from "../errors.ts";
import type { Connection } from "../network/connection.ts";
import type { Network, TopicMetadata } from "../network/network.ts";
import { QueueJobs } from "../queue/queue_jobs.ts";

interface TopicWaiter {
  /** @internal */
  findTopic(name: string): Promise<TopicMetadata | null>;
  waitForTopic(name: string, partitions: number): Promise<unknown>;
}

/** Default: the topic's name. */
type InGroup = { readonly group?: string | undefined };

const usageCodes: readonly number[] = [ErrorCode.INVALID_CONFIG, ErrorCode.INVALID_REQUEST];

function explain(cause: unknown): never {
  const isUsage = cause instanceof KafkaError && usageCodes.includes(cause.code);
  throw isUsage ? new UsageError(cause.message, { cause }) : cause;
}

/**
 * Lists, declares, clears and deletes queues. `admin.groups` resets, retries and pauses them.
 * @example
 * const { queues } = await client.admin.queues.list();
 */
export class Queues {
  readonly #network: Network;
  readonly #admin: TopicWaiter;
  readonly #removals: admin.RemovalHost;
  readonly #jobs = new Map<string, QueueJobs>();
  /** The counts that have not been requested yet. */
  #counting: {
    readonly groups: Set<string>;
    readonly listing: Promise<admin.QueueListing>;
  } | null = null;

  constructor(network: Network, owner: TopicWaiter, removals: admin.RemovalHost) {
    this.#removals = removals;
    this.#network = network;
    this.#admin = owner;
  }

  /** @internal */
  jobsOf({ topic, group }: admin.QueueId): QueueJobs {
    const name = `${topic} ${group}`;
    const jobs = this.#jobs.get(name) ?? new QueueJobs(this.#network, { topic, group });
    this.#jobs.set(name, jobs);
    return jobs;
  }

  /** Lists every queue with its settings and its jobs by state. */
  list(): Promise<admin.QueueListing> {
    return admin.listQueues(this.#network);
  }

  /**
   * Returns the queues whose topic or group has this name.
   * @throws KafkaError GROUP_ID_NOT_FOUND if there is none, or INVALID_REQUEST for a consumer group.
   */
  async describe(name: string): Promise<readonly admin.QueueSummary[]> {
    checkArgument("queues.describe", "name", name, groupName);
    const { queues } = await admin.listQueues(this.#network, name);
    return this.#require(name, queues);
  }

  /**
   * The queues of a group, without ages. An admin page counts all its queues at once, so the calls of one
   * turn share their requests.
   * @internal
   */
  async countJobs(group: string): Promise<readonly admin.QueueSummary[]> {
    if (this.#counting === null || this.#counting.groups.size >= listedGroupsMax) {
      const groups = new Set<string>();
      const listing = Promise.resolve().then(() => {
        if (this.#counting?.groups === groups) this.#counting = null;
        const groupIds = [...groups];
        return admin.listQueues(this.#network, null, { includeAges: false, groupIds });
      });
      this.#counting = { groups, listing };
    }
    this.#counting.groups.add(group);
    const { queues } = await this.#counting.listing;
    return this.#require(
      group,
      queues.filter((each) => each.group === group),
    );
  }

  /** The coordinator knows why a name has no queue. */
  async #require(name: string, queues: readonly admin.QueueSummary[]) {
    if (queues.length === 0)
      await this.#network.atCoordinator(name, (node) => admin.requireQueue(node, name));
    return queues;
  }

  /**
   * Like a queue's own `declare`. Without a group, it uses the topic's name, but fails instead of adding a
   * second queue to the topic.
   */
  declare(
    topic: string,
    options: admin.QueueSettings & { readonly group?: string | undefined } = {},
  ): Promise<admin.DeclaredQueue> {
    checkArgument("queues.declare", "topic", topic, topicName);
    checkOptions("queues.declare", options, { ...queueRules, group: groupName });
    const { group, ...settings } = options;
    return this.#declare({ topic, group }, settings);
  }

  /** Like a queue's own `clear`. */
  clear(topic: string, options: admin.ClearOptions & InGroup = {}): Promise<admin.QueueRemoval> {
    checkArgument("queues.clear", "topic", topic, topicName);
    checkOptions("queues.clear", options, { ...clearRules, group: groupName });
    const id = { topic, group: options.group ?? topic };
    return admin.clearQueue(this.#removals, id, options).catch(explain);
  }

  /** Like a queue's own `delete`. */
  delete(topic: string, options: admin.DeleteOptions & InGroup = {}): Promise<admin.QueueRemoval> {
    checkArgument("queues.delete", "topic", topic, topicName);
    checkOptions("queues.delete", options, { ...deleteRules, group: groupName });
    const id = { topic, group: options.group ?? topic };
    return admin
      .deleteQueue(this.#removals, id, options)
      .catch(explain)
      .finally(() => this.jobsOf(id).forgetTracking());
  }

  /**
   * Lets the default retention delete the queue's unfinished jobs, until its next worker or declaration.
   * @throws UsageError if the queue has no hold.
   */
  endHold(topic: string, options: InGroup = {}): Promise<void> {
    checkArgument("queues.endHold", "topic", topic, topicName);
    checkOptions("queues.endHold", options, { group: groupName });
    return admin.endHold(this.#removals, { topic, group: options.group ?? topic }).catch(explain);
  }

  async #declare(
    id: { readonly topic: string; readonly group: string | undefined },
    settings: admin.QueueSettings,
  ): Promise<admin.DeclaredQueue> {
    const { topic, group = topic } = id;
    const declare = async (node: Connection): Promise<admin.DeclaredQueue> => {
      if (node.newestVersion("DeclareQueue") < 0)
        throw new UsageError(
          `queue ${topic}: ${node.address} cannot declare queues; use Pyralog 0.10.0 or later`,
        );
      return admin.declareQueue(node, id, settings);
    };
    this.#network.connectAheadOfLookup(group);
    // If the topic exists already, this lookup spares the wait for it.
    const existing = this.#admin.findTopic(topic);
    const queue = await this.#network.atCoordinator(group, declare).catch(explain);
    if (settings.allowExpiry === true) this.jobsOf({ topic, group }).allowsExpiry = true;
    this.#jobs.get(`${topic} ${group}`)?.forgetTracking();
    if (((await existing)?.partitions.length ?? 0) < queue.partitions)
      await this.#admin.waitForTopic(topic, queue.partitions);
    return queue;
  }
}
