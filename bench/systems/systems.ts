// The systems that `--vs` accepts.

import type { EmulatedHost } from "../../test/harness/network/emulated_links.ts";
import { freePort, freePorts } from "../../test/harness/process/child.ts";
import { prepare as prepareEtcd } from "./etcd.ts";
import { prepare as prepareKafka } from "./kafka.ts";
import { prepare as prepareNats } from "./nats.ts";
import { prepare as preparePostgres } from "./postgres.ts";
import { type System, type LaunchConfig, type NodeConfig, startCluster } from "./system.ts";
import { prepare as prepareNode } from "./pyralog.ts";

/** `direct` is Pyralog with direct I/O, and `baseline` is another Pyralog executable. */
export type SystemName =
  | "pyralog"
  | "direct"
  | "baseline"
  | "kafka"
  | "kafka-fsync"
  | "etcd"
  | "nats"
  | "nats-fsync"
  | "postgres";

export interface SystemOptions {
  /** Replaces this checkout's build. */
  readonly executable?: string | undefined;
  /** The executable of the `baseline` system. */
  readonly baseline?: string | undefined;
  /** Pyralog settings as `section.key=value`. */
  readonly settings: readonly string[];
  /** Further settings of one cluster member, for Pyralog and for Kafka. */
  readonly memberSettings?: (node: NodeConfig) => readonly string[];
  readonly kafkaMemberSettings?: (node: NodeConfig) => Readonly<Record<string, string>>;
  /** The folder in which the node with this ID, from 1, keeps its files. */
  readonly parentOf?: (id: number) => string;
  /** One for each member of a Pyralog or Kafka cluster. Default: loopback. */
  readonly hosts?: readonly EmulatedHost[];
  /** Defaults to 1. The replication factor is the same, up to 3. */
  readonly nodes?: number;
}

const readyDeadlineMs = 300_000;

const kafkaExtra = {
  // By default, deleted records stay on disk for minutes and would pile up between runs.
  "log.retention.check.interval.ms": "500",
  "log.segment.delete.delay.ms": "0",
};

/** Configures a single node, whose address is known before it starts. */
export function prepareSystem(name: SystemName, options: SystemOptions): LaunchConfig {
  return prepareMember(name, options, freePort());
}

function prepareMember(
  name: SystemName,
  options: SystemOptions,
  port: number,
  config?: NodeConfig,
): LaunchConfig {
  const node = { parent: options.parentOf?.(config?.id ?? 1), ...(config && { node: config }) };
  const { executable, baseline, memberSettings, kafkaMemberSettings } = options;
  const settings = [...options.settings, ...((config && memberSettings?.(config)) ?? [])];
  const extra = { ...kafkaExtra, ...(config && kafkaMemberSettings?.(config)) };
  const member = () => config ?? { id: 1, port, peerPorts: [freePort()], replicationFactor: 1 };
  switch (name) {
    case "pyralog":
      return prepareNode({ executable, settings, port, ...node });
    case "direct":
      return {
        ...prepareNode({ executable, settings: [...settings, "storage.io=direct"], port, ...node }),
        name,
      };
    case "baseline":
      if (baseline === undefined) throw new Error("pass the executable with --baseline PATH");
      return {
        ...prepareNode({ executable: baseline, settings, port, ...node }),
        name,
      };
    case "kafka":
    case "kafka-fsync":
      return prepareKafka({ flush: name === "kafka-fsync", extra, ...node });
    case "etcd":
      return prepareEtcd(member());
    case "nats":
    case "nats-fsync":
      return prepareNats(member(), name === "nats-fsync");
    case "postgres":
      return preparePostgres(port);
  }
}

export function startSystem(name: SystemName, options: SystemOptions): Promise<System> {
  const { nodes = 1 } = options;
  const replicationFactor = Math.min(nodes, 3);
  if (nodes === 1) return startCluster(prepareSystem(name, options), [], readyDeadlineMs);
  const ports = freePorts(2 * nodes);
  const peerPorts = ports.slice(nodes);
  const [first, ...others] = ports.slice(0, nodes).map((port, index) => {
    const launch = prepareMember(name, options, port, {
      id: index + 1,
      port,
      peerPorts,
      replicationFactor,
      hosts: options.hosts?.map(({ address }) => address),
    });
    return { ...launch, command: [...(options.hosts?.[index]?.prefix ?? []), ...launch.command] };
  });
  if (first === undefined) throw new Error("a cluster needs at least one node");
  return startCluster(first, others, readyDeadlineMs);
}
