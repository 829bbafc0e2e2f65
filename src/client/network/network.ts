// The client's connections and its cache of nodes, partition leaders and group coordinators. When a
// response shows that the cache is stale, the caller invalidates it and retries.

import { setTimeout as sleep } from "node:timers/promises";
import { formatAddress } from "../../base/address.ts";
import { elementAt } from "../../base/arrays.ts";
import { exponentialBackoffMs } from "../../base/backoff.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { noTopicId } from "../../base/ids.ts";
import type { RequestOf, ResponseOf } from "../../../proto/schema.ts";
import { isInternal } from "../../contracts/log/internal_topics.ts";
import { apis } from "../../wire/apis.ts";
import { checkClientOptions, type ClientOptions } from "../client_options.ts";
import { activeNow } from "./clock.ts";
import { Connection, type ConnectionOptions } from "./connection.ts";
import {
  isSetupError,
  isStale,
  isTransient,
  isUnknownTopic,
  KafkaError,
  UnreachableError,
  UsageError,
} from "../errors.ts";
import { Failover, type Role } from "./failover.ts";
import { canServe, lookupVersions, type NodeVersions } from "./node_versions.ts";
import { gapsIn, type OffsetGaps } from "../../contracts/operations/offset_gaps.ts";
import type { Losses } from "../../contracts/operations/offset_marks.ts";

export interface NetworkOptions extends ConnectionOptions {
  /** Bootstrap servers as `host:port`. */
  readonly bootstrap: readonly string[];
  /** How long to retry a request while nodes are unreachable or leaders change. */
  readonly retryMs: number;
}

/** Applies the defaults. @throws UsageError */
export function networkOptionsOf(options: ClientOptions): NetworkOptions {
  checkClientOptions(options);
  return {
    bootstrap: options.bootstrap,
    clientId: options.clientId ?? "pyralog-client",
    connectTimeoutMs: options.connectTimeoutMs ?? 5000,
    requestTimeoutMs: options.requestTimeoutMs ?? 30_000,
    retryMs: options.retryMs ?? 30_000,
    tls: options.tls ?? false,
    sasl: options.sasl,
  };
}

/** A node as its cluster advertises it. */
export interface NodeAddress {
  readonly id: number;
  /** host:port. */
  readonly address: string;
  readonly rack: string | null;
}

export interface PartitionMetadata {
  readonly partition: number;
  /** Node ID; -1 if the partition has no leader. */
  readonly leader: number;
  readonly leaderEpoch: number;
  /** Node IDs of the replicas and of the in-sync replicas. */
  readonly replicas: readonly number[];
  readonly inSync: readonly number[];
  /** Node IDs of the offline replicas. */
  readonly offline: readonly number[];
}

export interface TopicMetadata {
  readonly name: string;
  /** 22 characters of base64url. */
  readonly topicId: string;
  /** Whether the cluster itself depends on the topic, as on `__consumer_offsets` and `_schemas`. */
  readonly internal: boolean;
  /** Indexed by partition number. */
  readonly partitions: readonly PartitionMetadata[];
  /** Only for a topic that has lost records, or whose failover has skipped offsets. */
  readonly offsetHistory?: Losses & { readonly gaps: string };
}

/** The offsets of a partition that a failover has left unused. */
export function gapsOf(topic: TopicMetadata | undefined, partition: number): OffsetGaps {
  return gapsIn(topic?.offsetHistory?.gaps ?? "", partition);
}

export interface ClusterMetadata {
  readonly clusterId: string | null;
  /** Node id; -1 = unknown. */
  readonly controller: number;
  readonly nodes: readonly NodeAddress[];
  readonly topics: readonly TopicMetadata[];
}

/** A long poll blocks later requests on its connection, so each purpose has its own connection. */
export type Purpose =
  "admin" | "coordinator" | `${"produce" | "fetch" | "share " | "jobs "}${string}`;

type CoordinatorKind = "group" | "transaction";

const metadataAgeMsMax = 300_000;
/** Many partitions fail together, and one lookup serves them all. */
const refreshIntervalMs = 100;
const backoffMsMin = 25;
const smallClusterNodesMax = 5;
/** Wait for metadata from another node after one reported no controller. */
const fallbackMetadataMs = 1000;
/** Without a controller, a node that was that slow to connect to is skipped for this long. */
const unresponsiveMs = 10_000;
const backoffMsMax = 1000;
/** Kafka reports a topic as unknown while it creates the topic, just as when it will not create it. */
const topicCreationMs = 5000;

type MetadataResponse = ResponseOf<typeof apis.Metadata>;
type TopicResponse = MetadataResponse["topics"][number];

interface LookupOptions {
  readonly timeoutMs?: number | undefined;
  readonly allowAutoTopicCreation?: boolean;
  /**
   * Saves a round trip between the nodes, but may name a leader that has just failed. It is for a lookup that
   * follows no failure, and whose result is not shown as the state of the cluster.
   */
  readonly skipsLeaderPings?: boolean;
}

interface CachedTopic {
  readonly topic: TopicMetadata;
  readonly since: number;
}

interface Coordinator {
  readonly kind: CoordinatorKind;
  readonly id: string;
  readonly node: number;
}

interface PooledConnection {
  readonly connection: Connection;
  readonly role: Role;
  readonly opened: Promise<Connection>;
  /** Resolves once any request may be sent, which can be before the node has responded. */
  readonly usable: Promise<Connection>;
}

export class Network {
  readonly options: NetworkOptions;
  /** A node has responded to Metadata, so the addresses and the credentials are right. */
  hasReachedCluster = false;
  /** To the node that has last responded to Metadata, or 0. */
  roundTripMs = 0;
  /** What every node of the cluster supports, if a node has said so. */
  #commonVersions: NodeVersions | null = null;
  /** The client's first connection. */
  #first: PooledConnection | null = null;
  /** By purpose and address. */
  readonly #connections = new Map<string, PooledConnection>();
  readonly #failover = new Failover({
    connections: () => this.#connections.values(),
    addresses: () =>
      this.#nodes.size > 0 ? this.nodes.map(({ address }) => address) : this.options.bootstrap,
    lookUpRoles: (address, suspects) => this.#lookUpRoles(address, suspects),
  });
  readonly #nodes = new Map<number, NodeAddress>();
  readonly #topics = new Map<string, CachedTopic>();
  /** The topics that were requested by name. The cache may hold every topic of the cluster. */
  readonly #usedTopics = new Set<string>();
  readonly #refreshes = new Map<string, { at: number; lookup: Promise<TopicMetadata> }>();
  readonly #coordinators = new Map<string, number>();
  /** One element for each request to a coordinator that is in flight. */
  readonly #awaitedCoordinators = new Set<Coordinator>();
  /** By address. The error itself is kept, because nested retry loops each check it. */
  readonly #firstSetupErrors = new Map<string, Error>();
  /** Lookups in flight, so that concurrent callers share one request. */
  readonly #lookups = new Map<string, Promise<TopicMetadata>>();
  #controller = -1;
  /** Whether the last Metadata response had no controller. It then lists failed nodes too. */
  #isInOutage = false;
  /** By address: when a connection attempt last timed out during an outage. */
  readonly #timedOutAt = new Map<string, number>();
  /** Address of the node that `any` returned last. */
  #preferredAddress: string | null = null;
  /** Address of the node at which a request timed out or was abandoned last. It may be frozen. */
  #slowAddress: string | null = null;
  /** Index of the node to try first if there is no preferred address. */
  #rotation = 0;
  #closed = false;

  constructor(options: NetworkOptions) {
    this.options = options;
  }

  async close(): Promise<void> {
    this.#closed = true;
    const all = [...this.#connections.values()];
    this.#connections.clear();
    for (const { connection } of all) connection.close();
    await Promise.allSettled(all.map(({ opened }) => opened));
  }

  /** Closes the connections whose purpose is `purpose`, or starts with it and a space. */
  disconnect(purpose: Purpose): void {
    for (const [key, { connection }] of this.#connections) {
      if (!key.startsWith(`${purpose} `)) continue;
      connection.close();
      this.#connections.delete(key);
    }
  }

  /** The last known metadata of a topic, however old. */
  cachedTopic(name: string): TopicMetadata | undefined {
    return this.#topics.get(name)?.topic;
  }

  /** Looks a topic up again. Calls within `refreshIntervalMs` share one lookup. */
  refresh(name: string): Promise<TopicMetadata> {
    const last = this.#refreshes.get(name);
    if (last !== undefined && performance.now() - last.at < refreshIntervalMs) return last.lookup;
    this.invalidate(name);
    const lookup = this.topic(name);
    this.#refreshes.set(name, { at: performance.now(), lookup });
    return lookup;
  }

  /** Returns a topic's metadata, from the cache if it is fresh. */
  async topic(
    name: string,
    options: Pick<LookupOptions, "skipsLeaderPings"> = {},
  ): Promise<TopicMetadata> {
    this.#usedTopics.add(name);
    const cached = this.#topics.get(name);
    if (cached !== undefined && performance.now() - cached.since < metadataAgeMsMax) {
      return cached.topic;
    }
    let lookup = this.#lookups.get(name);
    if (lookup === undefined) {
      lookup = this.withRetries(() => this.#lookUp(name, options)).finally(() =>
        this.#lookups.delete(name),
      );
      this.#lookups.set(name, lookup);
    }
    return lookup;
  }

  /**
   * Like `topic`, but lets the broker create a missing topic for as long as `isNeeded` returns true.
   * That takes a lookup of its own, because `topic` shares its lookups among all callers.
   */
  async topicOrCreate(name: string, isNeeded: () => boolean): Promise<TopicMetadata> {
    try {
      return await this.topic(name, { skipsLeaderPings: !this.#topics.has(name) });
    } catch (error) {
      if (!isUnknownTopic(error) || !isNeeded()) throw error;
    }
    const deadline = activeNow() + topicCreationMs;
    return this.withRetries(() =>
      this.#lookUp(name, { allowAutoTopicCreation: isNeeded() }).catch((error: unknown) => {
        if (!isUnknownTopic(error)) throw error;
        throw new KafkaError(
          ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
          `topic ${name}`,
          "does not exist, and the broker did not create it; create the topic, or set auto.create.topics.enable",
          activeNow() < deadline,
        );
      }),
    );
  }

  /** Fetches the nodes and the named topics (null: all). `timeoutMs` applies to each attempt. */
  cluster(
    names: readonly string[] | null = null,
    timeoutMs?: number,
    retryMs?: number,
  ): Promise<ClusterMetadata> {
    return this.#cluster(names, { timeoutMs }, retryMs);
  }

  /** Like `cluster`, with `skipsLeaderPings`. */
  peekCluster(names: readonly string[] | null, retryMs?: number): Promise<ClusterMetadata> {
    return this.#cluster(names, { skipsLeaderPings: true }, retryMs);
  }

  #cluster(
    names: readonly string[] | null,
    options: LookupOptions,
    retryMs: number | undefined,
  ): Promise<ClusterMetadata> {
    return this.withRetries(async () => {
      const response = await this.#freshMetadata(names, options);
      return {
        clusterId: response.clusterId,
        controller: response.controllerId,
        nodes: [...this.#nodes.values()],
        topics: response.topics
          .filter(({ errorCode, name }) => errorCode === ErrorCode.NONE && name !== null)
          .map((topic) => topicOf(topic)),
      };
    }, retryMs);
  }

  /** Marks a topic's cached metadata as stale. */
  invalidate(name: string): void {
    const cached = this.#topics.get(name);
    if (cached !== undefined) this.#topics.set(name, { ...cached, since: -Infinity });
  }

  /**
   * Whether a request may succeed later. Once the client has reached the cluster, its settings are
   * right, and what looks like a wrong one is a restart or a certificate that will be replaced.
   * Until then, a node that crashes during the first request looks like a node that has no TLS or
   * requires a login, so only the second such error from the same address is final.
   */
  canRetry(error: unknown): boolean {
    if (this.hasReachedCluster || !isSetupError(error)) return isTransient(error);
    if (!this.#firstSetupErrors.has(error.address))
      this.#firstSetupErrors.set(error.address, error);
    return this.#firstSetupErrors.get(error.address) === error;
  }

  /**
   * Retries `attempt` with exponential backoff until it succeeds, throws a non-retriable error, or
   * `retryMs` expires.
   */
  async withRetries<T>(attempt: () => Promise<T>, retryMs = this.options.retryMs): Promise<T> {
    const deadline = activeNow() + retryMs;
    for (let attempts = 0; ; attempts += 1) {
      try {
        return await attempt();
      } catch (error) {
        const pauseMs = backoffMs(attempts);
        if (!this.canRetry(error) || this.#closed || activeNow() + pauseMs > deadline) throw error;
        await sleep(pauseMs);
      }
    }
  }

  /** Connects to the most recently used node, or else to the first reachable one. Tries a slow node last. */
  async any(): Promise<Connection> {
    const nodes = [...this.#nodes.values()].map(({ address }) => address);
    const from = nodes.length === 0 ? 0 : this.#rotation % nodes.length;
    const cached = [...nodes.slice(from), ...nodes.slice(0, from)];
    const preferred = this.#preferredAddress === null ? [] : [this.#preferredAddress];
    let last: unknown = null;
    const addresses = new Set([...preferred, ...cached, ...this.options.bootstrap]);
    if (this.#slowAddress !== null && addresses.delete(this.#slowAddress))
      addresses.add(this.#slowAddress);
    for (const address of addresses) {
      try {
        const connection = await this.#open("admin", address).opened;
        this.#preferredAddress = address;
        return connection;
      } catch (error) {
        if (!(error instanceof UnreachableError)) throw error;
        if (!isSetupError(last) || this.hasReachedCluster) last = error;
      }
    }
    throw last;
  }

  /**
   * Runs `use`, which sends Metadata, FindCoordinator or InitProducerId, against `any` node. A new client
   * sends these before its first node has responded (ADR 366), and repeats them if that node cannot serve them.
   */
  async lookUpAtAny<T>(use: (connection: Connection) => Promise<T>): Promise<T> {
    const { connection } = this.#first ?? this.#open("admin", elementAt(this.options.bootstrap, 0));
    if (connection.isEstablished || connection.isClosed) return use(await this.any());
    const early = connection.usable.then(use);
    early.catch(() => {});
    const [reached] = await Promise.allSettled([this.any()]);
    const isTooOld =
      this.options.sasl === undefined &&
      connection.receivedAt > -Infinity &&
      !canServe(connection.versions, lookupVersions);
    if (isTooOld) connection.close();
    else if (reached.status === "rejected") throw reached.reason;
    else if (reached.value === connection) return early;
    return use(await this.any());
  }

  /** The node may not have responded yet, so a request on the connection can be the first to fail. */
  async node(id: number, purpose: Purpose = "admin"): Promise<Connection> {
    let node = this.#nodes.get(id);
    if (node === undefined) {
      await this.#metadata([]);
      node = this.#nodes.get(id);
    }
    if (node === undefined) {
      throw new KafkaError(
        ErrorCode.LEADER_NOT_AVAILABLE,
        `node ${id}`,
        "not found in the cluster metadata",
      );
    }
    return this.#open(purpose, node.address).usable;
  }

  /**
   * Sends a request to every node. Unreachable nodes are omitted from the result. The known nodes get it while
   * their list is refreshed, so `send` must change nothing.
   * @throws UnreachableError if no node responds.
   */
  async eachNode<T>(
    send: (connection: Connection, id: number) => Promise<T>,
  ): Promise<readonly T[]> {
    const start = (id: number): Promise<PromiseSettledResult<T | UnreachableError>[]> =>
      Promise.allSettled([
        this.withRetries(async () => {
          try {
            return await send(await this.node(id), id);
          } catch (error) {
            if (error instanceof UnreachableError) return error;
            throw error;
          }
        }),
      ]);
    const listed = this.cluster([]);
    const started = new Map(this.nodes.map(({ id, address }) => [`${id} ${address}`, start(id)]));
    const { nodes } = await listed;
    const requests = nodes.map(({ id, address }) => started.get(`${id} ${address}`) ?? start(id));
    const responses: T[] = [];
    let unreachable: UnreachableError | null = null;
    for (const result of (await Promise.all(requests)).flat()) {
      if (result.status === "rejected") throw result.reason;
      if (result.value instanceof UnreachableError) unreachable ??= result.value;
      else responses.push(result.value);
    }
    if (responses.length === 0 && unreachable !== null) throw unreachable;
    return responses;
  }

  /** Begins to connect to a known node, for a request that will follow. That request reports any error. */
  connectAhead(id: number, purpose: Purpose = "admin"): void {
    if (this.#nodes.has(id)) this.node(id, purpose).catch(() => {});
  }

  /**
   * Saves the round trip of connecting to a group's coordinator after its lookup. That takes a connection to
   * every node, so it is only for a small cluster.
   */
  connectAheadOfLookup(group: string): void {
    if (this.#coordinators.has(`group ${group}`) || this.#nodes.size > smallClusterNodesMax) return;
    for (const id of this.#nodes.keys()) this.connectAhead(id, "coordinator");
  }

  /** The partitions of a topic as this connection's node sees them. Empty if it reports no such topic. */
  async partitionsAt(connection: Connection, name: string): Promise<TopicMetadata["partitions"]> {
    const version = connection.versionOf(apis.Metadata, 12);
    const request = { ...metadataRequest([name]), skipsLeaderPings: true };
    const { topics } = await connection.request(apis.Metadata, version, request);
    return topics.flatMap((topic) => topicOf(topic).partitions);
  }

  async controller(): Promise<Connection> {
    if (this.#controller < 0) await this.#metadata([]);
    return this.#controller < 0 ? this.any() : this.node(this.#controller);
  }

  /** The nodes in the latest Metadata response. */
  get nodes(): readonly NodeAddress[] {
    return [...this.#nodes.values()];
  }

  /** Runs `use` against the coordinator of a group or transactional id, and retries if it moves. */
  async atCoordinator<T>(
    id: string,
    use: (connection: Connection) => Promise<T>,
    kind: CoordinatorKind = "group",
    retryMs?: number,
    purpose: Purpose = "coordinator",
  ): Promise<T> {
    const key = `${kind} ${id}`;
    return this.withRetries(async () => {
      const node = this.#coordinators.get(key) ?? (await this.#lookUpCoordinator(kind, id));
      const awaited = { kind, id, node };
      this.#awaitedCoordinators.add(awaited);
      try {
        return await use(await this.node(node, purpose));
      } catch (error) {
        if (invalidatesCache(error)) this.#coordinators.delete(key);
        throw error;
      } finally {
        this.#awaitedCoordinators.delete(awaited);
      }
    }, retryMs);
  }

  /** Runs `use` against the controller, and retries if the controller moves. */
  async atController<T>(use: (connection: Connection) => Promise<T>): Promise<T> {
    return this.withRetries(async () => {
      try {
        return await use(await this.controller());
      } catch (error) {
        if (invalidatesCache(error)) this.#controller = -1;
        throw error;
      }
    });
  }

  /** See `FailoverHost`. */
  async #lookUpRoles(address: string, suspects: ReadonlySet<string>): Promise<string[] | null> {
    const isSuspect = (node: number) => suspects.has(this.#nodes.get(node)?.address ?? "");
    const connection = await this.#open("admin", address).opened;
    const names = [...this.#usedTopics].filter((name) =>
      this.cachedTopic(name)?.partitions.some(({ leader }) => isSuspect(leader)),
    );
    const { controllerId, brokers } = await this.#metadataAt(connection, names);
    if (controllerId < 0) return null;
    const live = brokers.map(({ host, port }) => formatAddress({ host, port }));
    // The retries begin with lookups, which must not go to the failed node.
    if (!live.includes(this.#preferredAddress ?? "")) this.#preferredAddress = address;
    // A connection responds in order, so only its oldest request can be what blocks it.
    for (const [node, [oldest]] of Map.groupBy(this.#awaitedCoordinators, (each) => each.node)) {
      if (oldest === undefined || !isSuspect(node)) continue;
      const found = this.#findCoordinator(connection, oldest.kind, oldest.id);
      if ((await found.catch(() => node)) !== node) this.#recordLoss("coordinator", node);
    }
    return live;
  }

  #recordLoss(role: Role, node: number): void {
    const address = this.#nodes.get(node)?.address;
    if (address !== undefined) this.#failover.recordLoss(role, address);
  }

  /** A new client also needs the coordinator's address. */
  async #lookUpCoordinator(kind: CoordinatorKind, id: string): Promise<number> {
    const [, node] = await Promise.all([
      this.#nodes.size === 0 ? this.#metadata([]) : null,
      this.lookUpAtAny((connection) => this.#findCoordinator(connection, kind, id)),
    ]);
    return node;
  }

  async #findCoordinator(
    connection: Connection,
    kind: CoordinatorKind,
    id: string,
  ): Promise<number> {
    const subject = `${kind} ${id}`;
    const version = connection.versionOf(apis.FindCoordinator);
    const single = version < 4;
    const response = await connection.request(apis.FindCoordinator, version, {
      key: single ? id : "",
      keyType: kind === "group" ? 0 : 1,
      coordinatorKeys: single ? [] : [id],
    });
    const found = single ? response : response.coordinators[0];
    if (found === undefined) {
      throw new KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, subject);
    }
    if (found.errorCode !== ErrorCode.NONE) {
      if (isStale(found.errorCode)) this.#rotateNode();
      throw new KafkaError(found.errorCode, subject, found.errorMessage);
    }
    this.#coordinators.set(subject, found.nodeId);
    return found.nodeId;
  }

  async #lookUp(name: string, options: LookupOptions): Promise<TopicMetadata> {
    const before = this.#topics.get(name)?.topic;
    const response = await this.lookUpAtAny((node) => this.#metadataAt(node, [name], options));
    const topic = response.topics[0];
    if (topic === undefined) throw new KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR, `topic ${name}`);
    if (topic.errorCode !== ErrorCode.NONE) {
      // A node without a controller may never have learned of the topic.
      const mayLag = before !== undefined && response.controllerId < 0 && isStale(topic.errorCode);
      const retriable = mayLag || topic.errorCode === ErrorCode.LEADER_NOT_AVAILABLE;
      if (retriable) this.#rotateNode();
      throw new KafkaError(topic.errorCode, `topic ${name}`, null, retriable);
    }
    const found = topicOf(topic);
    if (before !== undefined && !hasNewerEpoch(before, found)) this.#rotateNode();
    return newest(before, found);
  }

  /** The current node may be partitioned from the cluster, so use another for the next lookup. */
  #rotateNode(): void {
    this.#preferredAddress = null;
    this.#rotation += 1;
  }

  /** A node without a controller may have stale metadata, so try the other nodes in turn. */
  async #freshMetadata(
    names: readonly string[] | null,
    options: LookupOptions,
  ): Promise<MetadataResponse> {
    let response = await this.#metadata(names, options);
    for (let left = this.#nodes.size; response.controllerId < 0 && left > 1; left -= 1) {
      try {
        response = await this.#metadata(names, { ...options, timeoutMs: fallbackMetadataMs });
      } catch (error) {
        if (!(error instanceof UnreachableError)) throw error;
        this.#rotateNode();
      }
    }
    return response;
  }

  async #metadata(
    names: readonly string[] | null,
    options?: LookupOptions,
  ): Promise<MetadataResponse> {
    return this.lookUpAtAny((node) => this.#metadataAt(node, names, options));
  }

  async #metadataAt(
    connection: Connection,
    names: readonly string[] | null,
    { timeoutMs, ...flags }: LookupOptions = {},
  ): Promise<MetadataResponse> {
    const version = connection.versionOf(apis.Metadata, 12);
    const request = { ...metadataRequest(names), ...flags };
    const response = await connection.request(apis.Metadata, version, request, timeoutMs);
    this.hasReachedCluster = true;
    this.roundTripMs = connection.roundTripMs;
    this.#commonVersions = connection.versions.isCommon ? connection.versions : null;
    for (const id of this.#nodes.keys())
      if (!response.brokers.some(({ nodeId }) => nodeId === id)) this.#recordLoss("node", id);
    this.#nodes.clear();
    for (const { nodeId, host, port, rack } of response.brokers) {
      const address = formatAddress({ host, port });
      this.#nodes.set(nodeId, { id: nodeId, address, rack });
    }
    this.#controller = response.controllerId;
    this.#isInOutage = response.controllerId < 0;
    if (this.#isInOutage) this.#rotateNode();
    const since = performance.now();
    for (const topic of response.topics) {
      if (topic.errorCode !== ErrorCode.NONE || topic.name === null) continue;
      const before = this.cachedTopic(topic.name);
      const found = newest(before, topicOf(topic));
      for (const { partition, leader } of found.partitions) {
        const old = before?.partitions[partition]?.leader ?? leader;
        if (leader >= 0 && leader !== old) this.#recordLoss("leader", old);
      }
      this.#topics.set(topic.name, { topic: found, since });
    }
    return response;
  }

  #open(purpose: Purpose, address: string): PooledConnection {
    if (this.#closed) throw new UsageError("the client is closed");
    const key = `${purpose} ${address}`;
    const cached = this.#connections.get(key);
    if (cached !== undefined && !cached.connection.isClosed) return cached;
    const timedOutAt = this.#timedOutAt.get(address) ?? -Infinity;
    if (this.#isInOutage && performance.now() - timedOutAt < unresponsiveMs)
      throw new UnreachableError(address, "did not respond to the last connection attempt");
    const connection = new Connection(address, this.options);
    connection.onTimeout = () => this.#onTimeout(connection);
    connection.onOverdue = () => this.#failover.check(connection);
    const isGuess = this.#first === null && this.options.sasl === undefined;
    // A node that has lost a connection may be frozen, and a write to it would be in doubt for nothing.
    const common = cached === undefined && !this.#isInOutage ? this.#commonVersions : null;
    const opened = this.#connect(connection, isGuess ? lookupVersions : common);
    // The error also reaches a caller that waits only for `usable`.
    opened.catch(() => {});
    const usable = isGuess ? opened : connection.usable;
    const pooled = { connection, role: roleOf(purpose), opened, usable };
    this.#connections.set(key, pooled);
    this.#first ??= pooled;
    return pooled;
  }

  /**
   * A gateway that has silently dropped one connection has probably dropped the others, and each would
   * cost its own timeout. So the idle ones that have been silent for as long are closed. A
   * queue worker's connection stays, because it holds the locks of jobs.
   */
  #onTimeout({ address, waitingSince, receivedAt }: Connection): void {
    this.#slowAddress = address;
    const wasOpen = receivedAt > -Infinity;
    if (!wasOpen || activeNow() - waitingSince < this.options.requestTimeoutMs) return;
    for (const [key, { connection }] of this.#connections) {
      const isSilent = connection.receivedAt > -Infinity && connection.receivedAt <= waitingSince;
      const isUnused = connection.waitingSince === Infinity && !key.startsWith("share ");
      if (isSilent && isUnused) connection.close();
    }
  }

  /** A frozen node accepts connections, and would hold each request for its whole timeout. */
  async #connect(connection: Connection, assumed: NodeVersions | null): Promise<Connection> {
    const { bootstrap, connectTimeoutMs, requestTimeoutMs } = this.options;
    if (!this.#isInOutage) {
      // Giving up early helps only if there is another node to try.
      const isOnlyNode = bootstrap.length === 1 && this.#nodes.size <= 1;
      const timeoutMs = Math.min(requestTimeoutMs, isOnlyNode ? Infinity : connectTimeoutMs);
      return connection.open(timeoutMs, assumed);
    }
    const startedAt = performance.now();
    try {
      return await connection.open(fallbackMetadataMs);
    } catch (error) {
      if (performance.now() - startedAt >= fallbackMetadataMs)
        this.#timedOutAt.set(connection.address, performance.now());
      throw error;
    }
  }
}

function roleOf(purpose: Purpose): Role {
  if (purpose === "admin") return "node";
  if (purpose.startsWith("share ")) return "locks";
  return purpose === "coordinator" ? purpose : "leader";
}

/** True if the error invalidates the cached coordinator or controller. */
function invalidatesCache(error: unknown): boolean {
  return error instanceof UnreachableError || (error instanceof KafkaError && isStale(error.code));
}

/** Exponential backoff up to one second, with ±17% jitter. */
export function backoffMs(attempts: number, random = Math.random()): number {
  const base = exponentialBackoffMs(backoffMsMin, attempts, backoffMsMax);
  return base * (0.83 + random / 3);
}

function metadataRequest(names: readonly string[] | null): RequestOf<typeof apis.Metadata> {
  return {
    topics: names?.map((name) => ({ topicId: noTopicId, name })) ?? null,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: true,
    skipsLeaderPings: false,
  };
}

/**
 * Keeps the added partitions and the higher leader epoch of each, since a node may lag (KIP-320).
 * A partition without a leader is reported with the previous epoch (ADR 68).
 */
function newest(before: TopicMetadata | undefined, found: TopicMetadata): TopicMetadata {
  if (before?.topicId !== found.topicId) return found;
  const partitions = found.partitions.map((each, i) => {
    const cached = before.partitions[i];
    const epoch = each.leaderEpoch + Number(each.leader < 0);
    return cached !== undefined && cached.leaderEpoch > epoch ? cached : each;
  });
  return { ...found, partitions: [...partitions, ...before.partitions.slice(partitions.length)] };
}

function hasNewerEpoch(before: TopicMetadata, found: TopicMetadata): boolean {
  if (before.topicId !== found.topicId) return true;
  return found.partitions.some(
    ({ leaderEpoch }, i) => leaderEpoch > (before.partitions[i]?.leaderEpoch ?? -1),
  );
}

function topicOf({
  name,
  topicId,
  isInternal: isMarked,
  partitions,
  offsetHistory,
}: TopicResponse): TopicMetadata {
  return {
    name: name ?? "",
    topicId,
    internal: isInternal(name ?? "", isMarked),
    partitions: partitions
      .map((each) => ({
        partition: each.partitionIndex,
        leader: each.leaderId,
        leaderEpoch: each.leaderEpoch,
        replicas: each.replicaNodes,
        inSync: each.isrNodes,
        offline: each.offlineReplicas,
      }))
      .sort((a, b) => a.partition - b.partition),
    ...(offsetHistory !== null && { offsetHistory }),
  };
}
