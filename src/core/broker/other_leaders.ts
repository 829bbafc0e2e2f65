// The other nodes that a Metadata response lists as leaders. Finding them visits every partition if
// some node leads none, and one metadata change resumes all waiting requests, so they share the result.

import type { NodeId, Slot } from "../../base/ids.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { Environment, Partitions } from "../partition/partition.ts";
import type { Availability } from "./health/availability.ts";

/** Each leader with one partition that it leads. */
type Leaders = ReadonlyMap<NodeId, Slot>;

interface Host extends Environment {
  readonly availability: Availability;
  readonly partitions: Partitions;
}

export class OtherLeaders {
  readonly #host: Host;
  readonly #cached = new Map<Topic | "all", Leaders>();
  #cachedVersion = -1;
  /** The image's index does not count the parts of a snapshot. */
  #changeCount = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Changes whenever the leaders may have. */
  get version(): number {
    return this.#changeCount + this.#host.availability.version;
  }

  onMetadataChange(): void {
    this.#changeCount += 1;
    this.#cached.clear();
  }

  ofAllTopics(): Leaders {
    return this.#get("all");
  }

  of(topics: Iterable<Topic>): Leaders {
    const found = new Map<NodeId, Slot>();
    for (const topic of topics) {
      if (found.size === this.#host.image.nodeCount - 1) break;
      for (const [leader, slot] of this.#get(topic))
        if (!found.has(leader)) found.set(leader, slot);
    }
    return found;
  }

  #get(key: Topic | "all"): Leaders {
    if (this.#cachedVersion !== this.version) this.#cached.clear();
    this.#cachedVersion = this.version;
    const leaders =
      this.#cached.get(key) ?? this.#find(key === "all" ? this.#host.image.topics() : [key]);
    this.#cached.set(key, leaders);
    return leaders;
  }

  #find(topics: Iterable<Topic>): Leaders {
    const { availability, image, partitions } = this.#host;
    const statuses = availability.statuses();
    const found = new Map<NodeId, Slot>();
    for (const topic of topics) {
      for (const each of topic.slots) {
        if (found.size === image.nodeCount - 1) return found;
        const slot = each as Slot; // proof: the image stores only valid slots
        const leader = image.leaderOf(slot);
        if (partitions.isLeader(slot) || found.has(leader)) continue;
        if (statuses.leaderOf(slot) !== null) found.set(leader, slot);
      }
    }
    return found;
  }
}
