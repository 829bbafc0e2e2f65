// The systems that `--vs` accepts.

import { freePort, freePorts } from "../../test/harness/child.ts";
import { prepare as prepareBare } from "./bare.ts";
import { prepare as prepareEtcd } from "./etcd.ts";
import { prepare as prepareKafka } from "./kafka.ts";
import { prepare as prepareNats } from "./nats.ts";
import { prepare as prepareNull } from "./null.ts";
import { type Durability, type Peer, type Prepared, type Seat, startTogether } from "./system.ts";
import { prepare as prepareNode } from "./pyralog.ts";

/** `os` is Pyralog with durability `os`, and `baseline` is another Pyralog executable. */
export const peerNames = [
  "pyralog",
  "baseline",
  "os",
  "null",
  "bare",
  "kafka",
  "nats",
  "etcd",
] as const;
export type PeerName = (typeof peerNames)[number];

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
export type SideName = PeerName | LimitName | Strategy | ClusterSize | "one";

/** Controls are reported as `ours / control`. All other sides are competitors. */
export const controlNames: readonly SideName[] = [
  ...(["null", "bare", "baseline", "os", "one", "three", "five", "ten"] as const),
  ...strategies,
  ...limitNames,
];

export interface PeerOptions {
  /** The executable of the `baseline` system. */
  readonly baseline?: string | undefined;
  readonly durability: Durability;
  /** Pyralog settings as `section.key=value`. */
  readonly settings: readonly string[];
  /** The cluster size and replication factor both default to 1. */
  readonly nodes?: number;
  readonly copies?: number;
}

const readyDeadlineMs = 90_000;

/** Kafka's own default leaves deleted files for a minute; here they would pile up between runs. */
const kafkaExtra = { "log.segment.delete.delay.ms": "1000" };

/** With `fixedPort`, Pyralog's address is known before it starts. */
export function preparePeer(name: PeerName, options: PeerOptions, fixedPort = false): Prepared {
  return prepareMember(name, options, fixedPort ? freePort() : 0);
}

function prepareMember(
  name: PeerName,
  { durability, settings, baseline }: PeerOptions,
  port: number,
  config?: Seat,
): Prepared {
  const seat = config === undefined ? {} : { seat: config };
  switch (name) {
    case "pyralog":
      return prepareNode({ durability, settings, port, ...seat });
    case "baseline":
      if (baseline === undefined) throw new Error("pass the executable with --baseline PATH");
      return {
        ...prepareNode({ executable: baseline, durability, settings, port, ...seat }),
        name,
      };
    case "os":
      return {
        ...prepareNode({ durability: "os", settings, port, ...seat }),
        name: "os",
      };
    case "null":
      return prepareNull();
    case "bare":
      return prepareBare();
    case "kafka":
      return prepareKafka({ flush: durability === "fsync", extra: kafkaExtra, ...seat });
    case "nats":
      return prepareNats({ flush: durability === "fsync", ...seat });
    case "etcd":
      return prepareEtcd(config ?? { id: 1, port: freePort(), peerPorts: [freePort()], copies: 1 });
  }
}

/** These systems run as one process regardless of `--nodes`. */
const singleProcess: readonly PeerName[] = ["null", "bare"];

export function startPeer(name: PeerName, options: PeerOptions): Promise<Peer> {
  const { nodes = 1, copies = 1 } = options;
  if (nodes === 1 || singleProcess.includes(name))
    return startTogether(preparePeer(name, options), [], readyDeadlineMs);
  const ports = freePorts(2 * nodes);
  const peerPorts = ports.slice(nodes);
  const [first, ...others] = ports.slice(0, nodes).map((port, index) => {
    return prepareMember(name, options, port, { id: index + 1, port, peerPorts, copies });
  });
  if (first === undefined) throw new Error("a cluster needs at least one node");
  return startTogether(first, others, readyDeadlineMs);
}
