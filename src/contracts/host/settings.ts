// The validated configuration that the core uses. Kafka broker configs stay strings, because
// DescribeConfigs must return int64 values exactly.

import type { CopysetStrategy } from "../log/copyset.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Portions } from "../../limits/portions.ts";
import type { MemoryPlan } from "../../limits/memory_plan.ts";
import type { RemoteSettings } from "./remote_tasks.ts";

export interface Settings {
  readonly nodeId: NodeId;
  /** Kafka's cluster id: 22 characters of base64url. */
  readonly clusterId: string;
  readonly version: string;
  /**
   * A random id for this run of the process. The boot count is not unique: a wiped disk resets it.
   */
  readonly bootId: number;
  /** `cluster.upgrade_to_level`. */
  readonly upgradeToLevel?: number | null;
  /** Whether the audit log says who has read or written each topic. */
  readonly auditsTopicAccess?: boolean;
  /** Whether any client listener authenticates. */
  readonly isAuthenticationEnabled?: boolean;
  /** The result of `describeOpenPorts`, or "" if the node is not open to its network. */
  readonly openPorts?: string;
  readonly authorization?: {
    /** "auto" enforces ACLs if authentication is enabled. */
    readonly mode: "auto" | "on" | "off";
    readonly superUsers: readonly string[];
    /** Kafka's allow.everyone.if.no.acl.found. */
    readonly allowsUnprotected: boolean;
  };
  /** Defaults to the plan for 4 GiB. */
  readonly memory?: MemoryPlan;
  /** Size of a segment of the node's log. */
  readonly segmentBytes: number;
  /** The pace of chunk scrubbing, which is off without a rate. */
  readonly scrubBytesPerSecond?: number;
  readonly scrubIntervalMs?: number;
  readonly erasureIntervalMs?: number;
  /** With storage.merge_rate=0, the store erases nothing from its segments, and sets no deadlines. */
  readonly isMergingOff?: boolean;
  /** Durability of topics that do not set their own. */
  readonly durability: "fsync" | "os";
  readonly replicationFactor: number;
  readonly writeQuorum: number;
  /** Copyset strategy of topics that do not set their own. */
  readonly copysetStrategy: CopysetStrategy;
  /** Overrides the `blockShift` limit, so that short simulated logs span several copysets. */
  readonly blockShift?: number;
  /** Overrides the `epochSettleMs` limit, so that leaderships return during a short simulation. */
  readonly epochSettleMs?: number;
  /** Overrides `featureLevelMin`, so that a simulation can store the metadata of an older release. */
  readonly featureLevelMin?: number;
  /** Overrides `portionSizes`, so that a simulation with few partitions reaches them. */
  readonly portions?: Portions;
  /** The `[kafka]` section, keyed by Kafka's config names ("num.partitions"). */
  readonly kafka: ReadonlyMap<string, string>;
  /** Undefined unless storage.remote.url is set. */
  readonly remote?: RemoteSettings;
  /** 128 bits for the pseudo-random source. */
  readonly seed: readonly [number, number, number, number];
}
