// Matches regex subscriptions against the cluster's topic names, a slice per tick, so that neither
// a large cluster nor an expensive pattern holds up the data thread.

import { assert } from "../../../base/assert.ts";
import { mainTopicOf } from "../../../contracts/log/internal_topics.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { filterByRegex } from "../../../text/regex.ts";
import type { Job } from "../../../limits/work_queue.ts";
import type { ClusterView } from "./cluster_view.ts";
import type { ConsumerGroup } from "./consumer_group.ts";

/** The cost of recording one matched topic in one group. */
const storeCost = 100;
/** The cost of each of the group's topics in the epoch bump that follows. */
const hashCost = 10;

export interface Resolution {
  readonly regex: string;
  readonly topics: readonly string[];
  readonly group: ConsumerGroup;
}

interface Waiting {
  readonly regex: string;
  readonly groups: Set<ConsumerGroup>;
}

/**
 * The regexes of one owner. An iterator of `byRegex` cannot replace `order`: while it is paused, it keeps
 * the entries that are deleted meanwhile in memory, and a match can take minutes.
 */
interface Queue {
  readonly byRegex: Map<string, Waiting>;
  readonly order: FairQueue<string, Waiting>;
}

/** Runs the job over the next ticks. */
type Start = (owner: string, job: Job) => void;
type Store = (resolution: Resolution, owner: string) => void;

export class RegexResolver {
  readonly #cluster: ClusterView;
  /** By the owner of the groups' `regexCaller`. Each queue has one job. */
  readonly #queues = new Map<string, Queue>();
  readonly #start: Start;
  readonly #store: Store;

  constructor(cluster: ClusterView, start: Start, store: Store) {
    this.#cluster = cluster;
    this.#start = start;
    this.#store = store;
  }

  enqueue(group: ConsumerGroup, regex: string): void {
    assert(group.regexCaller !== null, "a regex is resolved for a caller");
    const owner = ownerOf(group.regexCaller);
    const queue: Queue = this.#queues.get(owner) ?? {
      byRegex: new Map(),
      order: new FairQueue(),
    };
    const waiting = queue.byRegex.get(regex) ?? { regex, groups: new Set<ConsumerGroup>() };
    if (waiting.groups.size === 0) queue.order.add(owner, waiting);
    waiting.groups.add(group);
    queue.byRegex.set(regex, waiting);
    if (!this.#queues.has(owner)) this.#start(owner, this.#resolveNext(owner, queue));
    this.#queues.set(owner, queue);
  }

  cancel(group: ConsumerGroup, regex: string): void {
    for (const queue of this.#queues.values()) {
      const waiting = queue.byRegex.get(regex);
      if (waiting?.groups.delete(group) && waiting.groups.size === 0) remove(queue, waiting);
    }
  }

  /**
   * Queues all of the group's regexes if the topics or the ACLs have changed. A new coordinator first
   * waits for a heartbeat from a member with a regex.
   */
  refresh(group: ConsumerGroup): void {
    if (group.regexes.size === 0 || group.regexCaller === null) return;
    const version = this.#cluster.topicNamesVersion + this.#cluster.authorizer.version;
    if (group.regexVersion === version) return;
    group.regexVersion = version;
    for (const regex of group.regexes.keys()) this.enqueue(group, regex);
  }

  /** Each regex is a job of its own, so that the owner's other jobs run in between. */
  *#resolveNext(owner: string, queue: Queue): Job {
    const next = queue.order.first;
    if (next !== undefined) {
      const { regex, groups } = next;
      remove(queue, next);
      const topics = yield* this.#match(regex);
      for (const group of groups) {
        this.#store({ regex, topics, group }, owner);
        yield storeCost * (topics.length + 1) + hashCost * group.topicNames.size;
      }
    }
    if (queue.order.size === 0) this.#queues.delete(owner);
    else this.#start(owner, this.#resolveNext(owner, queue));
  }

  *#match(regex: string): Job<string[]> {
    const names = this.#cluster.topicNames();
    const matches = yield* filterByRegex(regex, names);
    // A version with other limits may have accepted the regex.
    if (typeof matches === "string") return [];
    // The group would read the records of a delay topic before they are due, and results as if they were jobs.
    return names.filter((name) => matches.has(name) && mainTopicOf(name) === null);
  }
}

function remove({ byRegex, order }: Queue, waiting: Waiting): void {
  byRegex.delete(waiting.regex);
  order.cancel(waiting);
}
