// What the configuration tells the core, already validated. Kafka's broker settings keep their own
// names and their text, because DescribeConfigs must print every digit that was given.

import type { CopysetStrategy } from "./copyset.ts";
import type { NodeId } from "./ids.ts";

export interface Settings {
  readonly nodeId: NodeId;
  /** Kafka's cluster id: 22 characters of base64url. */
  readonly clusterId: string;
  readonly version: string;
  /** There are or may be other nodes: records travel to their copies by messages. */
  readonly isClustered: boolean;
  /** One life of the process, told from all others by chance: an emptied disk counts its starts anew. */
  readonly life: number;
  /** Size of a segment of the node's log. */
  readonly segmentBytes: number;
  /** Durability of topics that do not set their own. */
  readonly durability: "fsync" | "os";
  readonly replicationFactor: number;
  readonly writeQuorum: number;
  /** How the nodes that keep a record are chosen, for topics that do not say it. */
  readonly copysetStrategy: CopysetStrategy;
  /** Settings of `[kafka]` that the configuration sets, under Kafka's names ("num.partitions"). */
  readonly kafka: ReadonlyMap<string, string>;
  /** 128 bits for the pseudo-random source. */
  readonly seed: readonly [number, number, number, number];
}
