// The peers by the names that `--vs` takes.

import { freePort, freePorts } from "../../test/harness/child.ts";
import { prepare as prepareBare } from "./bare.ts";
import { prepare as prepareEtcd } from "./etcd.ts";
import { prepare as prepareKafka } from "./kafka.ts";
import { prepare as prepareNats } from "./nats.ts";
import { prepare as prepareNull } from "./null.ts";
import { type Durability, type Peer, type Prepared, type Seat, startTogether } from "./system.ts";
import { prepare as prepareNode } from "./pyralog.ts";

/** `os` is our own node with the other durability: the price of the sync. */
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

/** Physical limits: programs without a server, see limits.ts. */
export const limitNames = ["floor", "fdatasync", "fio"] as const;
export type LimitName = (typeof limitNames)[number];
/** Our own topics by where their copies lie. */
export const strategies = ["per_record_coordinator", "per_record_hybrid", "per_partition"] as const;
export type Strategy = (typeof strategies)[number];

/** Our own cluster in several sizes. */
export const clusterSizes = { three: 3, five: 5, ten: 10 } as const;
export type ClusterSize = keyof typeof clusterSizes;

/** `one` is our own node with one partition, the control of density. */
export type SideName = PeerName | LimitName | Strategy | ClusterSize | "one";

/** Controls show what is possible and come as `ours / control`; the others are rivals. */
export const controlNames: readonly SideName[] = [
  ...(["null", "bare", "baseline", "os", "one", "three", "five", "ten"] as const),
  ...strategies,
  ...limitNames,
];

export interface PeerOptions {
  /** The executable of the `baseline` system. */
  readonly baseline?: string | undefined;
  readonly durability: Durability;
  /** `section.key=value` settings for our node. */
  readonly settings: readonly string[];
  /** Members of the cluster, and copies of a topic; one of each where nothing is said. */
  readonly nodes?: number;
  readonly copies?: number;
}

const readyDeadlineMs = 90_000;

/** Kafka's own default leaves deleted files for a minute; here they would pile up between runs. */
const kafkaExtra = { "log.segment.delete.delay.ms": "1000" };

/** `fixedPort`: also our node listens where the caller can know before it runs. */
export function preparePeer(name: PeerName, options: PeerOptions, fixedPort = false): Prepared {
  return prepareMember(name, options, fixedPort ? freePort() : 0);
}

function prepareMember(
  name: PeerName,
  { durability, settings, baseline }: PeerOptions,
  port: number,
  given?: Seat,
): Prepared {
  const seat = given === undefined ? {} : { seat: given };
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
      return prepareEtcd(given ?? { id: 1, port: freePort(), peerPorts: [freePort()], copies: 1 });
  }
}

/** What has no others to talk to: one process stands for all. */
const alone: readonly PeerName[] = ["null", "bare"];

export function startPeer(name: PeerName, options: PeerOptions): Promise<Peer> {
  const { nodes = 1, copies = 1 } = options;
  if (nodes === 1 || alone.includes(name))
    return startTogether(preparePeer(name, options), [], readyDeadlineMs);
  const ports = freePorts(2 * nodes);
  const peerPorts = ports.slice(nodes);
  const [first, ...others] = ports.slice(0, nodes).map((port, index) => {
    return prepareMember(name, options, port, { id: index + 1, port, peerPorts, copies });
  });
  if (first === undefined) throw new Error("a cluster has members");
  return startTogether(first, others, readyDeadlineMs);
}
