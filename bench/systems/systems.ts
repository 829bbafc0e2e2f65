// The systems that `--vs` accepts.

import { freePort, freePorts } from "../../test/harness/process/child.ts";
import { prepare as prepareBare } from "./bare.ts";
import { prepare as prepareEtcd } from "./etcd.ts";
import { prepare as prepareKafka } from "./kafka.ts";
import { prepare as prepareNats } from "./nats.ts";
import { prepare as prepareNull } from "./null.ts";
import {
  type Durability,
  type System,
  type LaunchConfig,
  type NodeConfig,
  startCluster,
} from "./system.ts";
import { prepare as prepareNode } from "./pyralog.ts";

/** `os` is Pyralog with durability `os`, and `baseline` is another Pyralog executable. */
export const systemNames = [
  "pyralog",
  "baseline",
  "os",
  "null",
  "bare",
  "kafka",
  "nats",
  "etcd",
] as const;
export type SystemName = (typeof systemNames)[number];

/** Hardware limits; see harness/limits.ts. */
export const limitNames = ["floor", "fdatasync", "fio"] as const;
export type LimitName = (typeof limitNames)[number];
/** Pyralog's copyset strategies. */
export const strategies = ["per_record_coordinator", "per_record_hybrid", "per_partition"] as const;
export type Strategy = (typeof strategies)[number];

/** The cluster sizes of the scale case. */
export const clusterSizes = { three: 3, five: 5, ten: 10 } as const;
export type ClusterSize = keyof typeof clusterSizes;

/** `one` is Pyralog with a single partition, the control of the density case. */
export type SideName = SystemName | LimitName | Strategy | ClusterSize | "one" | "plain";

/** Controls are reported as `ours / control`. All other sides are competitors. */
export const controlNames: readonly SideName[] = [
  ...(["null", "bare", "baseline", "os", "one", "plain", "three", "five", "ten"] as const),
  ...strategies,
  ...limitNames,
];

export interface SystemOptions {
  /** The executable from the `baseline` system. */
  readonly baseline?: string | undefined;
  readonly durability: Durability;
  /** Pyralog settings as `section.key=value`. */
  readonly settings: readonly string[];
  /** Further settings of one cluster member, for Pyralog and for Kafka. */
  readonly memberSettings?: (node: NodeConfig) => readonly string[];
  readonly kafkaMemberSettings?: (node: NodeConfig) => Readonly<Record<string, string>>;
  /** The cluster size and replication factor both default to 1. */
  readonly nodes?: number;
  readonly replicationFactor?: number;
}

const readyDeadlineMs = 90_000;

/** Kafka's own default leaves deleted files for a minute; here they would pile up between runs. */
const kafkaExtra = { "log.segment.delete.delay.ms": "1000" };

/** With `fixedPort`, Pyralog's address is known before it starts. */
export function prepareSystem(
  name: SystemName,
  options: SystemOptions,
  fixedPort = false,
): LaunchConfig {
  return prepareMember(name, options, fixedPort ? freePort() : 0);
}

function prepareMember(
  name: SystemName,
  options: SystemOptions,
  port: number,
  config?: NodeConfig,
): LaunchConfig {
  const node = config === undefined ? {} : { node: config };
  const { durability, baseline, memberSettings, kafkaMemberSettings } = options;
  const settings = [...options.settings, ...((config && memberSettings?.(config)) ?? [])];
  const extra = { ...kafkaExtra, ...(config && kafkaMemberSettings?.(config)) };
  switch (name) {
    case "pyralog":
      return prepareNode({ durability, settings, port, ...node });
    case "baseline":
      if (baseline === undefined) throw new Error("pass the executable with --baseline PATH");
      return {
        ...prepareNode({ executable: baseline, durability, settings, port, ...node }),
        name,
      };
    case "os":
      return {
        ...prepareNode({ durability: "os", settings, port, ...node }),
        name: "os",
      };
    case "null":
      return prepareNull();
    case "bare":
      return prepareBare();
    case "kafka":
      return prepareKafka({ flush: durability === "fsync", extra, ...node });
    case "nats":
      return prepareNats({ flush: durability === "fsync", ...node });
    case "etcd":
      return prepareEtcd(
        config ?? { id: 1, port: freePort(), peerPorts: [freePort()], replicationFactor: 1 },
      );
  }
}

/** These systems run as one process regardless of `--nodes`. */
const singleProcess: readonly SystemName[] = ["null", "bare"];

export function startSystem(name: SystemName, options: SystemOptions): Promise<System> {
  const { nodes = 1, replicationFactor = 1 } = options;
  if (nodes === 1 || singleProcess.includes(name))
    return startCluster(prepareSystem(name, options), [], readyDeadlineMs);
  const ports = freePorts(2 * nodes);
  const peerPorts = ports.slice(nodes);
  const [first, ...others] = ports.slice(0, nodes).map((port, index) => {
    return prepareMember(name, options, port, {
      id: index + 1,
      port,
      peerPorts,
      replicationFactor,
    });
  });
  if (first === undefined) throw new Error("a cluster needs at least one node");
  return startCluster(first, others, readyDeadlineMs);
}
