// Matches regex subscriptions against the cluster's topic names, a slice per tick, so that neither
// a large cluster nor an expensive pattern holds up the data thread.

import { assert } from "../../../base/assert.ts";
import { NameMap } from "../../../base/name_map.ts";
import { ownerOf } from "../../../contracts/host/memory_plan.ts";
import { filterByRegex } from "../../../text/regex.ts";
import type { Job, ShardWork } from "../runtime/background_work.ts";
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

/** The groups that wait for each regex, in arrival order. */
type Queue = Map<string, Set<ConsumerGroup>>;
type Store = (resolution: Resolution, owner: string) => void;

export class RegexResolver {
  readonly #cluster: ClusterView;
  /** By the owner of the groups' `regexCaller`. Each queue has one job. */
  readonly #queues = new NameMap<string, Queue>();
  readonly #work: ShardWork;
  readonly #store: Store;

  constructor(cluster: ClusterView, work: ShardWork, store: Store) {
    this.#cluster = cluster;
    this.#work = work;
    this.#store = store;
  }

  enqueue(group: ConsumerGroup, regex: string): void {
    assert(group.regexCaller !== null, "a regex is resolved for a caller");
    const owner = ownerOf(group.regexCaller);
    const queue: Queue = this.#queues.get(owner) ?? new NameMap();
    queue.set(regex, (queue.get(regex) ?? new Set<ConsumerGroup>()).add(group));
    if (!this.#queues.has(owner)) this.#work.start(owner, this.#resolveNext(owner, queue));
    this.#queues.set(owner, queue);
  }

  cancel(group: ConsumerGroup, regex: string): void {
    for (const queue of this.#queues.values()) {
      const groups = queue.get(regex);
      if (groups?.delete(group) && groups.size === 0) queue.delete(regex);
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

  /**
   * Each regex is a job of its own, so that the owner's other jobs run in between. They share an
   * iterator, because finding the first entry of a Map takes linear time after deletions.
   */
  *#resolveNext(owner: string, queue: Queue, entries = queue.entries()): Job {
    // An iterator that has reached the end would miss later entries.
    const next = queue.size > 0 ? entries.next().value : undefined;
    if (next !== undefined) {
      const [regex, groups] = next;
      queue.delete(regex);
      const topics = yield* this.#match(regex);
      for (const group of groups) {
        this.#store({ regex, topics, group }, owner);
        yield storeCost * (topics.length + 1) + hashCost * group.topicNames.size;
      }
    }
    if (queue.size === 0) this.#queues.delete(owner);
    else this.#work.start(owner, this.#resolveNext(owner, queue, entries));
  }

  *#match(regex: string): Job<string[]> {
    const names = this.#cluster.topicNames();
    const matches = yield* filterByRegex(regex, names);
    // A version with other limits may have accepted the regex.
    return typeof matches === "string" ? [] : names.filter((name) => matches.has(name));
  }
}
