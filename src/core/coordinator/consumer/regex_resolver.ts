// Matches regex subscriptions against the cluster's topic names, a slice per tick, so that neither
// a large cluster nor an expensive pattern holds up the data thread.

import { compileRegex } from "../../../base/regex.ts";
import type { ClusterView } from "./cluster_view.ts";
import type { ConsumerGroup } from "./consumer_group.ts";

/** In regex instructions times input characters. */
const workPerTick = 100_000;
/** Compiling an instruction costs about as much as running it on this many characters. */
const compileCost = 100;

interface Resolution {
  readonly regex: string;
  readonly topics: readonly string[];
  readonly groups: ReadonlySet<ConsumerGroup>;
}

export class RegexResolver {
  readonly #cluster: ClusterView;
  /** The groups that wait for each regex, in arrival order. */
  readonly #queue = new Map<string, Set<ConsumerGroup>>();
  #running: Generator<number, Resolution> | null = null;
  #names: readonly string[] = [];
  /** Increases when a topic is created or deleted. */
  #version = 0;

  constructor(cluster: ClusterView) {
    this.#cluster = cluster;
  }

  enqueue(group: ConsumerGroup, regex: string): void {
    this.#queue.set(regex, (this.#queue.get(regex) ?? new Set<ConsumerGroup>()).add(group));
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

  /** Does one tick's work. Returns a resolution if one was completed. */
  advance(): Resolution | null {
    if (this.#running === null) {
      const [next] = this.#queue;
      if (next === undefined) return null;
      this.#queue.delete(next[0]);
      this.#running = this.#resolve(...next);
    }
    for (let work = 0; work < workPerTick; ) {
      const step = this.#running.next();
      if (step.done) {
        this.#running = null;
        return step.value;
      }
      work += step.value;
    }
    return null;
  }

  /** Yields the work that each step took. */
  *#resolve(regex: string, groups: ReadonlySet<ConsumerGroup>): Generator<number, Resolution> {
    const compiled = compileRegex(regex);
    const topics: string[] = [];
    // A version with other limits may have accepted the regex.
    if (typeof compiled === "string") return { regex, topics, groups };
    yield compiled.instructions * compileCost;
    for (const name of this.#cluster.topicNames()) {
      if (compiled.matches(name)) topics.push(name);
      yield compiled.instructions * name.length;
    }
    return { regex, topics, groups };
  }
}
