// Any node answers HTTP for the whole cluster: what another node leads or coordinates is asked there,
// as every Kafka client would. A request about partitions of several leaders is cut into one for each,
// and their answers become one again.
//
// A leader that is lost may never answer. When another one leads, it is asked instead, unless that could
// store records twice: then the client is told that the outcome is unknown. When nobody leads and the
// old one answers nobody, the client is told to come again.
//
// The listeners of other nodes are not asked over TLS: there the client is told who leads.

import { Connection } from "../../client/connection.ts";
import type { ProduceRequest } from "../../../proto/kafka/00_produce.ts";
import type { ListGroupsResponse } from "../../../proto/kafka/16_list_groups.ts";
import { isAway } from "../../base/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type NodeId, nodeId, type None, none, type Offset, type TopicId } from "../../base/ids.ts";
import type { Broker } from "../../core/broker/broker.ts";
import { type ApiName, apis } from "../../wire/apis.ts";
import { batchHeaderBytes, batchProducerId } from "../../wire/batch.ts";
import { unknownOutcome } from "./problems.ts";

/** One request to one node; `node` null: this one. */
export interface Part {
  readonly node: NodeId | null;
  /** `maxWaitMs`: of Fetch. */
  readonly request: { readonly maxWaitMs?: number };
}

/** Who has to answer what, as of now; null: this node all of it. */
export type Share = (request: object) => readonly Part[] | null;

interface Partitioned {
  readonly maxWaitMs?: number;
  readonly topics: readonly {
    readonly topicId?: TopicId;
    readonly name?: string;
    readonly partitions: readonly Numbered[];
  }[];
}
interface Numbered {
  readonly index?: number;
  readonly partition?: number;
  readonly partitionIndex?: number;
}

/** API -> the member of its answer that lists topics. */
const partitioned: Partial<Record<ApiName, "topics" | "responses">> = {
  Produce: "topics",
  Fetch: "responses",
  ListOffsets: "topics",
  DeleteRecords: "topics",
};

/** API -> the group that its request is about; HTTP asks about one at a time. */
const grouped: Partial<Record<ApiName, (request: never) => string | undefined>> = {
  DescribeGroups: ({ groups }: { groups: readonly string[] }) => groups[0],
  OffsetFetch: ({ groups }: { groups: readonly { groupId: string }[] }) => groups[0]?.groupId,
  OffsetCommit: ({ groupId }: { groupId: string }) => groupId,
  DeleteGroups: ({ groupsNames }: { groupsNames: readonly string[] }) => groupsNames[0],
};

const connectMsMax = 5000;
const answerMsMax = 30_000;
/** Between two looks at who leads what another node was asked for. */
export const lookMs = 25;
/** Whether a node that owes an answer answers at all is asked so often, and waited for so long. */
const probeMs = 1000;

/** The answer of `ask` when another node has to be asked now. */
export const moved = Symbol("moved");

/** Who answers so has done nothing: another node has to be asked, now or in a moment. */
const elsewhere: ReadonlySet<number> = new Set([
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ErrorCode.NOT_COORDINATOR,
]);

interface Judged {
  readonly errorCode?: number;
}
interface Answer {
  readonly topics?: readonly { readonly partitions: readonly Judged[] }[];
  readonly responses?: Answer["topics"];
  readonly groups?: readonly Judged[];
  readonly results?: readonly Judged[];
}

/** Whether the request should be sent again, to the current leader. */
export function isElsewhere(name: ApiName, answer: unknown, isRepeated: boolean): boolean {
  if (partitioned[name] === undefined && grouped[name] === undefined) return false;
  const { topics, responses, groups, results } = answer as Answer; // proof: an answer of one of these
  const judged =
    groups ?? results ?? (topics ?? responses ?? []).flatMap((each) => each.partitions);
  return judged.some(
    ({ errorCode = 0 }) =>
      elsewhere.has(errorCode) || (isRepeated && errorCode === ErrorCode.REQUEST_TIMED_OUT),
  );
}

function numberOf({ index, partition, partitionIndex }: Numbered): number {
  return index ?? partitionIndex ?? partition ?? 0;
}

/** Asking another node for the same again changes nothing more. */
export function isRepeatable(name: ApiName, request: object): boolean {
  if (name !== "Produce") return name !== "DeleteGroups";
  const { topics } = request as ProduceRequest; // proof: the request of that API
  const records = topics[0]?.partitions[0]?.records ?? new Uint8Array(0);
  if (records.byteLength < batchHeaderBytes) return false;
  const view = new DataView(records.buffer, records.byteOffset, records.byteLength);
  return batchProducerId(view, 0) >= 0;
}

/** Null: this node answers all of it. */
export function partsOf(broker: Broker, name: ApiName, request: object): readonly Part[] | null {
  if (broker.replicas === null) return null;
  const groupOf = grouped[name];
  if (groupOf !== undefined) {
    const slot = broker.groups.slotOf(groupOf(request as never) ?? ""); // proof: the request of that API
    if (slot === undefined || broker.leads(slot)) return null;
    return [{ node: broker.image.leaderOf(slot), request }];
  }
  if (name === "ListGroups") {
    const live = [...broker.image.nodes()].filter(({ state }) => !isAway(state));
    return live.map(({ node }) => ({ node: ownOr(broker, node), request }));
  }
  return partitioned[name] === undefined ? null : byLeader(broker, request as Partitioned); // proof: the table
}

export function ownOr(broker: Broker, node: NodeId): NodeId | null {
  return node === broker.settings.nodeId ? null : node;
}

function byLeader(broker: Broker, request: Partitioned): readonly Part[] | null {
  const [topic] = request.topics;
  if (topic === undefined || request.topics.length > 1) return null;
  const { image } = broker;
  const known =
    image.topicById(topic.topicId ?? ("" as TopicId)) ?? image.topicByName(topic.name ?? ""); // proof: no topic has an empty id
  const byNode = new Map<NodeId | null, Numbered[]>();
  let isLed = true;
  for (const each of topic.partitions) {
    const slot = known?.slotOf(numberOf(each));
    const leader = slot === undefined ? -1 : image.leaderOf(slot);
    if (slot !== undefined && leader < 0) isLed = false;
    const node = leader < 0 ? null : ownOr(broker, nodeId(leader));
    const own = byNode.get(node);
    if (own === undefined) byNode.set(node, [each]);
    else own.push(each);
  }
  if (isLed && byNode.size === 1 && byNode.has(null)) return null;
  return [...byNode].map(([node, partitions]) => ({
    node,
    request: { ...request, topics: [{ ...topic, partitions }] },
  }));
}

/** One answer from those of all parts. */
export function merged(name: ApiName, answers: readonly unknown[]): unknown {
  const [first] = answers;
  if (answers.length === 1) return first;
  if (name === "ListGroups") {
    const all = answers as readonly ListGroupsResponse[]; // proof: answers of that API
    const failed = all.find(({ errorCode }) => errorCode !== ErrorCode.NONE);
    return { ...(failed ?? all[0]), groups: all.flatMap(({ groups }) => groups) };
  }
  const list = partitioned[name] ?? "topics";
  const all = answers as readonly Readonly<Record<string, Partitioned["topics"]>>[]; // proof: the table
  const topics = all.flatMap((answer) => answer[list] ?? []);
  const partitions = topics.flatMap((topic) => topic.partitions);
  partitions.sort((a, b) => numberOf(a) - numberOf(b));
  return { ...all[0], [list]: [{ ...topics[0], partitions }] };
}

/** Connections to other nodes. One answers in order, so whoever may wait long has his own. */
export class Others {
  readonly #broker: Broker;
  readonly #overTls: boolean;
  readonly #connections = new Map<NodeId, Promise<Connection>>();

  constructor(broker: Broker, overTls: boolean) {
    this.#broker = broker;
    this.#overTls = overTls;
  }

  /**
   * What a node answers; `moved` when another has to be asked.
   * @throws Unreachable when it is lost, and may be asked again.
   * @throws Problem when it is lost, and may have done what cannot be done twice.
   */
  async ask(
    node: NodeId,
    name: ApiName,
    request: object,
    share: Share,
    waitMs: number,
    expectedEnd: Offset | None,
  ): Promise<unknown> {
    const { [name]: api } = apis;
    if (this.#overTls) throw new Error("over TLS only the leader itself answers, ask it");
    const isDue = (): boolean => share(request)?.some((part) => part.node === node) === true;
    const connection = await this.#unlessMoved(node, isDue, 0, this.#to(node));
    if (connection === moved) return moved;
    const version = connection.versionOf(api);
    const own = request as never; // proof: the request of that API
    const asked = connection.request(api as never, version, own, waitMs, expectedEnd); // proof: the same
    const answered = this.#unlessMoved(node, isDue, waitMs, asked);
    if (expectedEnd === none && isRepeatable(name, request)) return answered;
    const answer = await answered.catch((error: Error) => {
      throw unknownOutcome(error.message);
    });
    if (answer === moved) throw unknownOutcome("another node leads the partition since");
    return answer;
  }

  async #unlessMoved<T>(
    node: NodeId,
    isDue: () => boolean,
    waitMs: number,
    answer: Promise<T>,
  ): Promise<T | typeof moved> {
    let [isOver, isSilent] = [false, false];
    const watch = async (): Promise<typeof moved> => {
      for (let leftMs = waitMs + probeMs; !isOver; leftMs -= lookMs) {
        await Bun.sleep(lookMs);
        if (!isDue()) break;
        if (isSilent) throw new Error(`node ${node} is silent, and nobody has taken over`);
        if (leftMs > 0) continue;
        leftMs = probeMs;
        this.#open(node, probeMs).then(
          (probe) => probe.close(),
          () => {
            isSilent = true;
          },
        );
      }
      return moved;
    };
    try {
      return await Promise.race([answer, watch()]);
    } finally {
      isOver = true;
    }
  }

  async #to(node: NodeId): Promise<Connection> {
    const known = this.#connections.get(node);
    const connection = await known?.catch(() => null);
    if (connection !== undefined && connection !== null && !connection.lost) return connection;
    // Of all who waited for it, the first opens the next one.
    const newer = this.#connections.get(node);
    if (newer !== undefined && newer !== known) return newer;
    const opening = this.#open(node, answerMsMax);
    this.#connections.set(node, opening);
    return opening;
  }

  /** A connection is there when the node has answered for the first time. */
  #open(node: NodeId, requestTimeoutMs: number): Promise<Connection> {
    const { host = "", port = 0 } = this.#broker.image.nodeOf(node) ?? {};
    const connectTimeoutMs = Math.min(connectMsMax, requestTimeoutMs);
    const limits = { connectTimeoutMs, requestTimeoutMs };
    return Connection.open(`${host}:${port}`, { clientId: "http", tls: false, ...limits });
  }

  close(): void {
    for (const each of this.#connections.values())
      each.then(
        (connection) => connection.close(),
        () => {},
      );
    this.#connections.clear();
  }
}
