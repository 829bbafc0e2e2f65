// What a bench knows about a broker under load, whoever made it: one process, or several that are one
// cluster.

import { join } from "node:path";
import { Child, removeScratchDir, waitUntil } from "../../test/harness/child.ts";
import { answers } from "../kafka_client.ts";
import { treeCpuSeconds, type TreeIo, treeIo, treeRssBytes } from "../../test/harness/proc.ts";

/** When a peer acknowledges: after a sync, or with the bytes in the operating system's cache. */
export type Durability = "fsync" | "os";

export interface Description {
  /** Short name for the result line: "kafka", "null", "pyralog". */
  readonly name: string;
  readonly version: string;
  /** What sets this run apart, as in the peer's own configuration. */
  readonly config: string;
  /** Working directory; holds the server's own output, is removed at the end. */
  readonly folder: string;
  /** Folder of the records; empty for a peer that keeps nothing. */
  readonly dataDir: string;
  /** Configs that the bench's topics need so that this peer acknowledges as `config` says. */
  readonly topicConfigs: Readonly<Record<string, string>>;
  /** Copies of the bench's topics; one where nothing is said. */
  readonly copies?: number;
}

/** What a member of a cluster is told of the others. */
export interface Seat {
  /** From 1 on. */
  readonly id: number;
  /** Where clients find it. */
  readonly port: number;
  /** Where the members talk to each other, in the order of their ids. */
  readonly peerPorts: readonly number[];
  /** Copies of a topic. */
  readonly copies: number;
}

/** Everything up to, but without, starting the server. */
export interface Prepared extends Description {
  readonly command: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** host:port of the Kafka listener; undefined when the server chooses and says so in its log. */
  readonly address: string | undefined;
  /** Finds the address in the log of a server that chooses it. */
  readonly addressIn?: RegExp;
  /** True once it takes requests; default: it answers a Kafka client. */
  readonly ready?: (address: string) => Promise<true | undefined>;
}

/** One process of a peer. */
export interface Member {
  readonly address: string;
  readonly dataDir: string;
  readonly pid: number;
  kill(signal: NodeJS.Signals): void;
  cpuSeconds(): number;
  io(): TreeIo;
  /** Everything it has written so far. */
  log(): string;
}

export interface Peer extends Description {
  /** host:port of the Kafka listener, of the first member. */
  readonly address: string;
  /** The process of the first member. */
  readonly pid: number;
  readonly members: readonly Member[];
  /** Resolves when all processes are gone and their folders are removed. */
  stop(): Promise<void>;
  /** User + system seconds of the servers and their descendants so far. */
  cpuSeconds(): number;
  rssBytes(): number;
  /** What the servers and their descendants did with files and disks so far. */
  io(): TreeIo;
  /** Everything the servers have written so far. */
  log(): string;
}

const stopDeadlineMs = 20_000;

function launch({ command, env, folder }: Prepared): Child {
  const logPath = join(folder, "server.log");
  return new Child({ command, logPath, cwd: folder, ...(env === undefined ? {} : { env }) });
}

/** Waits until it answers ApiVersions and Metadata, or as it is asked whether it is ready. */
async function whenReady(prepared: Prepared, child: Child, deadlineMs: number): Promise<Member> {
  const { name, addressIn, dataDir } = prepared;
  const address =
    prepared.address ??
    (await waitUntil(`${name} says where it listens`, child, deadlineMs, () =>
      addressIn === undefined ? undefined : addressIn.exec(child.log())?.[1],
    ));
  const ready = prepared.ready ?? answers;
  await waitUntil(`${name} answers at ${address}`, child, deadlineMs, () => ready(address));
  return {
    address,
    dataDir,
    pid: child.pid,
    kill: (signal) => child.kill(signal),
    cpuSeconds: () => treeCpuSeconds(child.pid),
    io: () => treeIo(child.pid),
    log: () => child.log(),
  };
}

/** The members start together: none of a new cluster is ready alone. */
export async function startTogether(
  first: Prepared,
  others: readonly Prepared[],
  readyDeadlineMs: number,
): Promise<Peer> {
  const all = [first, ...others];
  const children = all.map(launch);
  const stop = async (): Promise<void> => {
    // One that stands still cannot end by itself.
    for (const child of children) child.kill("SIGCONT");
    await Promise.all(children.map((child) => child.stop(stopDeadlineMs)));
    for (const { folder } of all) removeScratchDir(folder);
  };
  try {
    const started = children.map((child, index) =>
      whenReady(all[index] ?? first, child, readyDeadlineMs),
    );
    const members = await Promise.all(started);
    const [{ address, pid } = { address: "", pid: 0 }] = members;
    const sum = (of: (member: Member) => number): number =>
      members.reduce((total, member) => total + of(member), 0);
    return {
      ...first,
      address,
      pid,
      members,
      stop,
      cpuSeconds: () => sum((member) => member.cpuSeconds()),
      rssBytes: () => sum((member) => treeRssBytes(member.pid)),
      io: () => ({
        fileReadBytes: sum((member) => member.io().fileReadBytes),
        diskReadBytes: sum((member) => member.io().diskReadBytes),
        diskWrittenBytes: sum((member) => member.io().diskWrittenBytes),
      }),
      log: () => members.map((member) => member.log()).join("\n"),
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

export function startPrepared(prepared: Prepared, readyDeadlineMs: number): Promise<Peer> {
  return startTogether(prepared, [], readyDeadlineMs);
}
