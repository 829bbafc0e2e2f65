// The client's connections and its cache of nodes, partition leaders and group coordinators. When a
// response shows that the cache is stale, the caller invalidates it and retries.

import { formatAddress } from "../base/address.ts";
import { ErrorCode } from "../base/error_code.ts";
import { noTopicId } from "../base/ids.ts";
import type { RequestOf, ResponseOf } from "../../proto/schema.ts";
import { apis } from "../wire/apis.ts";
import { Connection, type ConnectionOptions, parseAddress } from "./connection.ts";
import { isStale, isTransient, KafkaError, UnreachableError, UsageError } from "./errors.ts";

export interface NetworkOptions extends ConnectionOptions {
  /** Bootstrap servers as `host:port`. */
  readonly bootstrap: readonly string[];
  /** How long to retry a request while nodes are unreachable or leaders change. */
  readonly retryMs: number;
}

/** Applies the defaults of `ClientOptions`. */
export function networkOptionsOf(
  options: Pick<NetworkOptions, "bootstrap"> & Partial<NetworkOptions>,
): NetworkOptions {
  if (options.sasl?.mechanism === "PLAIN" && !options.tls)
    throw new UsageError("PLAIN would send the password unencrypted; use TLS or SCRAM");
  return {
    bootstrap: options.bootstrap,
    clientId: options.clientId ?? "pyralog-bun",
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
  readonly internal: boolean;
  /** Indexed by partition number. */
  readonly partitions: readonly PartitionMetadata[];
}

export interface ClusterMetadata {
  readonly clusterId: string | null;
  /** Node id; -1 = unknown. */
  readonly controller: number;
  readonly nodes: readonly NodeAddress[];
  readonly topics: readonly TopicMetadata[];
}

/** A long poll blocks later requests on its connection, so each purpose has its own connection. */
export type Purpose = "admin" | `produce${string}` | `fetch${string}`;

type CoordinatorKind = "group" | "transaction";

const metadataAgeMsMax = 300_000;
const backoffMsMin = 25;
/** Wait for metadata from another node after one reported no controller. */
const fallbackMetadataMs = 1000;
/** Without a controller, a node that was that slow to connect to is skipped for this long. */
const unresponsiveMs = 10_000;
const backoffMsMax = 1000;

type MetadataResponse = ResponseOf<typeof apis.Metadata>;
type TopicResponse = MetadataResponse["topics"][number];

interface CachedTopic {
  readonly topic: TopicMetadata;
  readonly since: number;
}

export class Network {
  readonly options: NetworkOptions;
  readonly #connections = new Map<string, Promise<Connection>>();
  readonly #nodes = new Map<number, NodeAddress>();
  readonly #topics = new Map<string, CachedTopic>();
  readonly #coordinators = new Map<string, number>();
  /** Lookups in flight, so that concurrent callers share one request. */
  readonly #lookups = new Map<string, Promise<TopicMetadata>>();
  #controller = -1;
  /** Whether the last Metadata response had no controller. It then lists failed nodes too. */
  #isInOutage = false;
  /** By address: when a connection attempt last timed out during an outage. */
  readonly #timedOutAt = new Map<string, number>();
  /** Address of the node that `any` returned last. */
  #preferredAddress: string | null = null;
  /** Address of the node at which a request timed out last. It may be frozen. */
  #slowAddress: string | null = null;
  /** Index of the node to try first if there is no preferred address. */
  #rotation = 0;
  #closed = false;

  constructor(options: NetworkOptions) {
    if (options.bootstrap.length === 0)
      throw new UsageError("specify at least one bootstrap address");
    for (const address of options.bootstrap) {
      if (parseAddress(address) === null) {
        throw new UsageError(
          `"${address}" is not a valid address; use host:port, or [host]:port for IPv6`,
        );
      }
    }
    this.options = options;
  }

  async close(): Promise<void> {
    this.#closed = true;
    const open = await Promise.allSettled(this.#connections.values());
    this.#connections.clear();
    for (const each of open) if (each.status === "fulfilled") each.value.close();
  }

  /** Returns a topic's metadata, from the cache if it is fresh. */
  async topic(name: string): Promise<TopicMetadata> {
    const cached = this.#topics.get(name);
    if (cached !== undefined && performance.now() - cached.since < metadataAgeMsMax) {
      return cached.topic;
    }
    let lookup = this.#lookups.get(name);
    if (lookup === undefined) {
      lookup = this.withRetries(() => this.#lookUp(name)).finally(() => this.#lookups.delete(name));
      this.#lookups.set(name, lookup);
    }
    return lookup;
  }

  /** Fetches the nodes and the named topics (null: all). `timeoutMs` applies to each attempt. */
  async cluster(
    names: readonly string[] | null = null,
    timeoutMs?: number,
  ): Promise<ClusterMetadata> {
    return this.withRetries(async () => {
      const response = await this.#freshMetadata(names, timeoutMs);
      return {
        clusterId: response.clusterId,
        controller: response.controllerId,
        nodes: [...this.#nodes.values()],
        topics: response.topics
          .filter(({ errorCode, name }) => errorCode === ErrorCode.NONE && name !== null)
          .map((topic) => topicOf(topic)),
      };
    });
  }

  /** Marks a topic's cached metadata as stale. */
  invalidate(name: string): void {
    const cached = this.#topics.get(name);
    if (cached !== undefined) this.#topics.set(name, { ...cached, since: -Infinity });
  }

  /**
   * Retries `attempt` with exponential backoff until it succeeds, throws a non-retriable error, or
   * `retryMs` expires.
   */
  async withRetries<T>(attempt: () => Promise<T>, retryMs = this.options.retryMs): Promise<T> {
    const deadline = performance.now() + retryMs;
    for (let attempts = 0; ; attempts += 1) {
      try {
        return await attempt();
      } catch (error) {
        const pauseMs = backoffMs(attempts);
        if (!isTransient(error) || this.#closed || performance.now() + pauseMs > deadline)
          throw error;
        await Bun.sleep(pauseMs);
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
        const connection = await this.#open("admin", address);
        this.#preferredAddress = address;
        return connection;
      } catch (error) {
        if (!(error instanceof UnreachableError)) throw error;
        last = error;
      }
    }
    throw last;
  }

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
    return this.#open(purpose, node.address);
  }

  /**
   * Sends a request to every node. Unreachable nodes are omitted from the result.
   * @throws UnreachableError if no node responds.
   */
  async eachNode<T>(
    send: (connection: Connection, id: number) => Promise<T>,
  ): Promise<readonly T[]> {
    await this.cluster([]);
    const errors: UnreachableError[] = [];
    const requests = this.nodes.map(({ id }) =>
      this.withRetries(async () => {
        try {
          return [await send(await this.node(id), id)];
        } catch (error) {
          if (!(error instanceof UnreachableError)) throw error;
          errors.push(error);
          return [];
        }
      }),
    );
    const responses = (await Promise.all(requests)).flat();
    if (responses.length === 0 && errors[0] !== undefined) throw errors[0];
    return responses;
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
  ): Promise<T> {
    return this.withRetries(async () => {
      try {
        return await use(await this.#coordinator(kind, id));
      } catch (error) {
        if (invalidatesCache(error)) this.#coordinators.delete(`${kind} ${id}`);
        throw error;
      }
    });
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

  async #coordinator(kind: CoordinatorKind, id: string): Promise<Connection> {
    const subject = `${kind} ${id}`;
    const cached = this.#coordinators.get(subject);
    if (cached !== undefined) return this.node(cached);
    const connection = await this.any();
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
      throw new KafkaError(found.errorCode, subject, found.errorMessage);
    }
    this.#coordinators.set(subject, found.nodeId);
    return this.node(found.nodeId);
  }

  async #lookUp(name: string): Promise<TopicMetadata> {
    const before = this.#topics.get(name)?.topic;
    const response = await this.#metadata([name]);
    const topic = response.topics[0];
    if (topic === undefined) throw new KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR, `topic ${name}`);
    if (topic.errorCode !== ErrorCode.NONE) {
      const retriable = topic.errorCode === ErrorCode.LEADER_NOT_AVAILABLE;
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
    timeoutMs?: number,
  ): Promise<MetadataResponse> {
    let response = await this.#metadata(names, timeoutMs);
    for (let left = this.#nodes.size; response.controllerId < 0 && left > 1; left -= 1) {
      try {
        response = await this.#metadata(names, fallbackMetadataMs);
      } catch (error) {
        if (!(error instanceof UnreachableError)) throw error;
        this.#rotateNode();
      }
    }
    return response;
  }

  async #metadata(
    names: readonly string[] | null,
    timeoutMs = this.options.requestTimeoutMs,
  ): Promise<MetadataResponse> {
    const connection = await this.any();
    const version = connection.versionOf(apis.Metadata, 12);
    const request = metadataRequest(names);
    const response = await connection.request(apis.Metadata, version, request, timeoutMs);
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
      const found = newest(this.#topics.get(topic.name)?.topic, topicOf(topic));
      this.#topics.set(topic.name, { topic: found, since });
    }
    return response;
  }

  async #open(purpose: Purpose, address: string): Promise<Connection> {
    if (this.#closed) throw new UsageError("the client is closed");
    const key = `${purpose} ${address}`;
    const cached = this.#connections.get(key);
    if (cached !== undefined) {
      const connection = await cached;
      if (!connection.isClosed) return connection;
      if (this.#connections.get(key) === cached) this.#connections.delete(key);
      return this.#open(purpose, address);
    }
    const opening = this.#connect(address);
    this.#connections.set(key, opening);
    try {
      const connection = await opening;
      connection.onTimeout = () => (this.#slowAddress = address);
      return connection;
    } catch (error) {
      this.#connections.delete(key);
      throw error;
    }
  }

  /** A frozen node accepts connections, and would hold each request for its whole timeout. */
  async #connect(address: string): Promise<Connection> {
    const { bootstrap, connectTimeoutMs, requestTimeoutMs } = this.options;
    if (!this.#isInOutage) {
      // Giving up early helps only if there is another node to try.
      const isOnlyNode = bootstrap.length === 1 && this.#nodes.size <= 1;
      const timeoutMs = Math.min(requestTimeoutMs, isOnlyNode ? Infinity : connectTimeoutMs);
      return Connection.open(address, this.options, timeoutMs);
    }
    const startedAt = performance.now();
    if (startedAt - (this.#timedOutAt.get(address) ?? -Infinity) < unresponsiveMs)
      throw new UnreachableError(address, "did not respond to the last connection attempt");
    try {
      return await Connection.open(address, this.options, fallbackMetadataMs);
    } catch (error) {
      if (performance.now() - startedAt >= fallbackMetadataMs)
        this.#timedOutAt.set(address, performance.now());
      throw error;
    }
  }
}

/** True if the error invalidates the cached coordinator or controller. */
function invalidatesCache(error: unknown): boolean {
  return error instanceof UnreachableError || (error instanceof KafkaError && isStale(error.code));
}

/** Exponential backoff up to one second, with ±17% jitter. */
export function backoffMs(attempts: number, random = Math.random()): number {
  const base = Math.min(backoffMsMin * 2 ** attempts, backoffMsMax);
  return base * (0.83 + random / 3);
}

function metadataRequest(names: readonly string[] | null): RequestOf<typeof apis.Metadata> {
  return {
    topics: names?.map((name) => ({ topicId: noTopicId, name })) ?? null,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
  };
}

/**
 * Keeps the higher leader epoch of each partition, since a lagging node reports old ones (KIP-320).
 */
function newest(before: TopicMetadata | undefined, found: TopicMetadata): TopicMetadata {
  if (before?.topicId !== found.topicId) return found;
  const partitions = found.partitions.map((each, i) => {
    const cached = before.partitions[i];
    return cached !== undefined && cached.leaderEpoch > each.leaderEpoch ? cached : each;
  });
  return { ...found, partitions };
}

function hasNewerEpoch(before: TopicMetadata, found: TopicMetadata): boolean {
  if (before.topicId !== found.topicId) return true;
  return found.partitions.some(
    ({ leaderEpoch }, i) => leaderEpoch > (before.partitions[i]?.leaderEpoch ?? -1),
  );
}

function topicOf({ name, topicId, isInternal, partitions }: TopicResponse): TopicMetadata {
  return {
    name: name ?? "",
    topicId,
    internal: isInternal,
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
  };
}
