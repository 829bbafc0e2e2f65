// Matches regex subscriptions against the cluster's topic names, a slice per tick, so that neither
// a large cluster nor an expensive pattern holds up the data thread.

import { filterByRegex } from "../../../text/regex.ts";
import type { Job } from "../runtime/background_work.ts";
import type { ClusterView } from "./cluster_view.ts";
import type { ConsumerGroup } from "./consumer_group.ts";

/** The cost of recording one matched topic in one group. */
const storeCost = 100;

export interface Resolution {
  readonly regex: string;
  readonly topics: readonly string[];
  readonly group: ConsumerGroup;
}

export class RegexResolver {
  readonly #cluster: ClusterView;
  /** The groups that wait for each regex, in arrival order. */
  readonly #queue = new Map<string, Set<ConsumerGroup>>();
  readonly #startJob: (job: Job) => void;
  readonly #store: (resolution: Resolution) => void;
  #isRunning = false;
  #names: readonly string[] = [];
  /** Increases when a topic is created or deleted. */
  #version = 0;

  constructor(
    cluster: ClusterView,
    startJob: (job: Job) => void,
    store: (resolution: Resolution) => void,
  ) {
    this.#cluster = cluster;
    this.#startJob = startJob;
    this.#store = store;
  }

  enqueue(group: ConsumerGroup, regex: string): void {
    this.#queue.set(regex, (this.#queue.get(regex) ?? new Set<ConsumerGroup>()).add(group));
    if (!this.#isRunning) this.#startJob(this.#drain());
    this.#isRunning = true;
  }

  cancel(group: ConsumerGroup, regex: string): void {
    const groups = this.#queue.get(regex);
    if (groups?.delete(group) && groups.size === 0) this.#queue.delete(regex);
  }

  /** Queues all of the group's regexes if the topics or the ACLs have changed. */
  refresh(group: ConsumerGroup): void {
    if (group.regexes.size === 0) return;
    const names = this.#cluster.topicNames();
    if (names !== this.#names) this.#version += 1;
    this.#names = names;
    const version = this.#version + this.#cluster.authorizer.version;
    if (group.regexVersion === version) return;
    group.regexVersion = version;
    for (const regex of group.regexes.keys()) this.enqueue(group, regex);
  }

  *#drain(): Job {
    for (const [regex, groups] of this.#queue) {
      this.#queue.delete(regex);
      const topics = yield* this.#match(regex);
      for (const group of groups) {
        this.#store({ regex, topics, group });
        yield storeCost * (topics.length + 1);
      }
    }
    this.#isRunning = false;
  }

  *#match(regex: string): Job<string[]> {
    const names = this.#cluster.topicNames();
    const matches = yield* filterByRegex(regex, names);
    // A version with other limits may have accepted the regex.
    return typeof matches === "string" ? [] : names.filter((name) => matches.has(name));
  }
}
