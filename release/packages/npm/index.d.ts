// The API of the npm package `pyralog`.

export interface Options {
  /** 1 to 5. Default 1. With three or more, topics get three replicas. */
  readonly nodes?: number;
  /** Topics to create, with their partition counts. */
  readonly topics?: Readonly<Record<string, number>>;
  /** Settings of node.toml, such as `{ "kafka.auto_create_topics_enable": false }`. */
  readonly settings?: Readonly<Record<string, string | number | boolean>>;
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
  createTopic(
    name: string,
    partitions?: number,
    configs?: Readonly<Record<string, string | number>>,
  ): Promise<void>;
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
