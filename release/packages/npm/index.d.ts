// The API of the npm package `pyralog`.

export type Configs = Readonly<Record<string, string | number | boolean>>;

export interface Topic {
  readonly partitions?: number;
  readonly configs?: Configs;
}

export interface ClientOptions {
  bootstrap: string[];
  httpUrls: string[];
  tls: boolean | { ca: string };
  sasl?: {
    mechanism: "SCRAM-SHA-256" | "SCRAM-SHA-512" | "PLAIN";
    username: string;
    password: string;
  };
}

export interface KafkaJsConfig {
  brokers: string[];
  ssl: boolean | { ca: string };
  sasl?: (
    | { mechanism: "scram-sha-256" }
    | { mechanism: "scram-sha-512" }
    | { mechanism: "plain" }
  ) & { username: string; password: string };
}

export interface Options {
  /** 1 to 5. Default 1. With three or more, topics get three replicas. */
  readonly nodes?: number;
  /** Topics to create. A number is the partition count. */
  readonly topics?: readonly string[] | Readonly<Record<string, number | Topic>>;
  /** Configs by group. */
  readonly groups?: Readonly<Record<string, Configs>>;
  /** Kafka broker configs, such as `{ "num.partitions": 3 }`, or settings of node.toml. */
  readonly settings?: Configs;
  /** Passwords by name. Requires logins. A user named `admin` is exempt from ACLs. */
  readonly users?: Readonly<Record<string, string>>;
  /** Serves TLS, with a generated certificate authority. */
  readonly tls?: boolean;
  /** Enforces ACLs. Each has the arguments of `pyralog acl add`: "alice --producer --topic t". */
  readonly acls?: readonly string[];
  /** The Kafka port of node 1. Further nodes take the next ports. */
  readonly port?: number;
  /** Also listens on all interfaces, for containers that know this machine by that name. */
  readonly containerHost?: string;
}

/** Nodes are numbered from 1. Every method rejects with the cluster's error message. */
export interface Cluster extends AsyncDisposable {
  /** The Kafka addresses, comma-separated. */
  readonly bootstrapServers: string;
  readonly brokers: string[];
  /** The HTTP API of node 1. */
  readonly httpUrl: string;
  readonly httpUrls: string[];
  /** The schema registry of node 1. */
  readonly registryUrl: string;
  readonly registryUrls: string[];
  /** Holds the nodes' data and logs until the cluster stops. */
  readonly directory: string;
  /** The certificate authority in PEM format. Null without `tls`. */
  readonly caFile: string | null;
  /** Both are null without `containerHost`. */
  readonly containerBootstrapServers: string | null;
  readonly containerRegistryUrl: string | null;
  /** The addresses, TLS and login in librdkafka's names. `user` defaults to the first one. */
  clientProperties(user?: string): Promise<Record<string, string>>;
  /** The same for `new Client()` of pyralog-client. */
  clientOptions(user?: string): Promise<ClientOptions>;
  /** The same for `new Kafka()` of kafkajs. */
  kafkaJsConfig(user?: string): Promise<KafkaJsConfig>;
  createTopic(name: string, partitions?: number, configs?: Configs): Promise<void>;
  configureGroup(name: string, configs: Configs): Promise<void>;
  /** Deletes all topics, groups, transactions and schemas, and undoes all failures. */
  reset(): Promise<void>;
  /** Creates the `topics` and `groups` of the options again, after a reset. */
  setUp(): Promise<void>;
  /** Fails the next requests of an API, such as "Produce", with an error's name or code. */
  failRequests(api: string, error: string | number, count?: number): Promise<void>;
  delayRequests(api: string, ms: number, count?: number): Promise<void>;
  /** Executes the next requests of an API, and closes their connections instead of responding. */
  loseResponses(api: string, count?: number): Promise<void>;
  /** How many requests have yet to fail, be delayed or lose their responses. */
  pendingFailures(): Promise<number>;
  clearFailures(): Promise<void>;
  /** Crashes a node with SIGKILL. */
  kill(node: number): Promise<void>;
  /** Starts a killed node on its former ports and data, and waits until it has rejoined. */
  restart(node: number): Promise<void>;
  /** Suspends a node with SIGSTOP. */
  pause(node: number): Promise<void>;
  resume(node: number): Promise<void>;
  /** Ends the nodes and deletes their data. That also happens when this process ends. */
  stop(): Promise<void>;
}

/** Starts a temporary cluster on free ports, and resolves when it accepts clients. */
export function start(options?: Options): Promise<Cluster>;

/** Returns the path of the executable for this platform. */
export function executable(): string;
