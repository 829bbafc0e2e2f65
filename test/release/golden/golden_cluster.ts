// The cluster that writes or opens a golden directory, and the state that clients see in it.

import { join } from "node:path";
import { Client, type Isolation } from "../../../src/client/client.ts";
import type { Network } from "../../../src/client/network/network.ts";
import { leaderOf } from "../../../src/client/consumer/offsets.ts";
import { check } from "../../../src/client/network/responses.ts";
// Its macro runs the event loop. If the first LZ4 or Snappy read loaded it, a concurrent read would
// find the module empty.
import "../../../src/client/records/wasm_codecs.ts";
import type { NodeDescription } from "../../../src/api/http/routes/cluster.ts";
import { produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { openNetwork } from "../../harness/kafka/transactional_producer.ts";
import { freePort, waitUntil } from "../../harness/process/child.ts";
import { Cluster, type ClusterOptions } from "../../harness/servers/cluster.ts";

export const user = { username: "alice", password: "password-of-alice" };
export const sessionTimeoutMs = 1_800_000;
/** For recording. A node first tries the addresses in its metadata, which must not be another test's. */
export const peerHost = "127.0.0.77";
export const importedGuid = "01234567-89ab-4def-8123-456789abcdef";

/** `expected.json` in a golden directory. A new field must be optional, as older files lack it. */
export interface Expected {
  readonly state: Awaited<ReturnType<GoldenCluster["describe"]>>;
  /** The producer that wrote offset 0 of the topic `trimmed`. */
  readonly producerId: number;
  /** The path of a signed link to the topic `http`. From feature level 8. */
  readonly link?: string;
}

export interface Job {
  readonly offset: number;
  readonly deliveryCount: number;
  readonly receipt: string;
}

const groupOf = (topic: string): string => (topic === "jobs" ? "workers" : topic);

export function digestOf(records: readonly string[]): string {
  return `${records.length} records, SHA-256 ${Bun.SHA256.hash(records.join("\n"), "hex")}`;
}

export async function writeArchive(folder: string, output: string): Promise<void> {
  const tar = await Bun.$`tar -c --sparse --hole-detection=raw -C ${folder} .`.arrayBuffer();
  const size = await Bun.write(output, Bun.zstdCompressSync(tar, { level: 12 }));
  console.log(`${output}: ${size} bytes`);
}

export class GoldenCluster implements AsyncDisposable {
  readonly nodes: Cluster;
  readonly client: Client;
  readonly network: Network;
  readonly saslAddress: string;

  private constructor(nodes: Cluster, saslAddress: string) {
    const bootstrap = [...nodes.servers.values()].map(({ address }) => address);
    this.nodes = nodes;
    this.client = new Client({ bootstrap, retryMs: 120_000 });
    this.network = openNetwork(bootstrap);
    this.saslAddress = saslAddress;
  }

  /** Starts three nodes on new ports, with `node-N` and `bucket` in `folder`. */
  static async start(folder: string, options: ClusterOptions = {}): Promise<GoldenCluster> {
    const saslAddress = `127.0.0.1:${freePort()}`;
    const nodes = await Cluster.start(3, {
      ...options,
      hasRacks: true,
      node: {
        "server.http_addr": "127.0.0.1:0",
        "storage.remote.url": `file://${join(folder, "bucket")}`,
        "listeners.sasl.authentication": "SCRAM-SHA-256,SCRAM-SHA-512",
        "security.super_users": "User:ANONYMOUS",
        "kafka.log_retention_ms": -1,
        "kafka.group_consumer_session_timeout_ms": sessionTimeoutMs,
        "kafka.group_consumer_max_session_timeout_ms": sessionTimeoutMs,
        "kafka.group_share_max_session_timeout_ms": sessionTimeoutMs,
        ...options.node,
      },
      settingsOf: (id) => ({
        "server.data_dir": join(folder, `node-${id}`),
        "listeners.sasl.bind_addr": id === 1 ? saslAddress : `127.0.0.1:${freePort()}`,
        ...options.settingsOf?.(id),
      }),
    });
    return new GoldenCluster(nodes, saslAddress);
  }

  get httpUrl(): string {
    return /HTTP\s+(http:\S+)/.exec(this.nodes.server(1).log())?.[1] ?? "";
  }

  /** Returns the JSON body or null. Retries on a 5xx status, as during a failover, and throws on a 4xx. */
  http(method: string, path: string, body?: object, headers = {}): Promise<unknown> {
    return waitUntil(`${method} ${path}`, undefined, 120_000, async () => {
      const response = await fetch(this.httpUrl + path, {
        method,
        headers: { "content-type": "application/json", ...headers },
        body: body === undefined ? null : JSON.stringify(body),
      });
      if (response.status >= 500) return undefined;
      if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
      return response.status === 204 ? null : response.json();
    });
  }

  /** Locks records of a topic for its share group. */
  async receiveJobs(maxRecords: number, topic = "jobs"): Promise<readonly Job[]> {
    const body = { topic, maxRecords, waitMs: 30_000 };
    const response = await this.http("POST", `/v1/groups/${groupOf(topic)}/receive`, body);
    return (response as { records: Job[] }).records;
  }

  async settleJobs(
    outcome: "accept" | "release" | "reject",
    jobs: readonly Job[],
    topic = "jobs",
  ): Promise<void> {
    const receipts = jobs.map(({ receipt }) => receipt);
    await this.http("POST", `/v1/groups/${groupOf(topic)}/${outcome}`, { receipts });
  }

  /** Includes stopped nodes. */
  async registrations() {
    const { items } = (await this.http("GET", "/v1/nodes")) as { items: NodeDescription[] };
    return items.map(({ node, machine, coordinatorOnly }) => ({ node, machine, coordinatorOnly }));
  }

  /** The epochs of partition 0, oldest first. */
  async epochs(topic: string) {
    const placement = await this.http("GET", `/v1/topics/${topic}/partitions/0/placement`);
    type Epoch = {
      writeQuorum: number;
      blockOffsets: number;
      copysets: number[][];
    };
    return (placement as { epochs: Epoch[] }).epochs;
  }

  /** Always sends the same request, which a node must store only once. */
  produceOverHttp(): Promise<unknown> {
    const headers = { "idempotency-key": "golden" };
    return this.http("POST", "/v1/topics/http/records", { value: "once" }, headers);
  }

  /** Sends one idempotent batch to partition 0 and returns its offset. */
  produceAs(id: number, sequence: number, topic: string, value = "value"): Promise<number> {
    const record = { key: null, value: Buffer.from(value), timestamp: Date.now() };
    const batch = encodeBatch([record], { producer: { id, epoch: 0, sequence } });
    return this.network.withRetries(async () => {
      this.network.invalidate(topic);
      const leader = await leaderOf(this.network, { topic, partition: 0 });
      const connection = await Connection.open(this.nodes.server(leader).address);
      const result = await produce(connection, topic, 0, batch).finally(() => connection.close());
      check(result.error, topic);
      return result.baseOffset;
    });
  }

  /** Returns each record as `partition@offset timestamp key value headers`, in order. */
  async read(topic: string, isolation: Isolation = "read_committed"): Promise<string[]> {
    const text = (bytes: Uint8Array | null) => bytes && Buffer.from(bytes).toString();
    const lines: string[][] = [];
    const consumer = this.client.consumer([{ topic }], {
      untilEnd: true,
      isolation,
      maxWaitMs: 20,
    });
    for await (const { partition, records } of consumer)
      for (const { offset, timestamp, key, value, headers } of records) {
        const pairs = headers.map((header) => `${header.key}=${text(header.value)}`).join();
        const line = `${partition}@${offset} ${timestamp} ${text(key)} ${text(value)} ${pairs}`;
        (lines[partition] ??= []).push(line);
      }
    return lines.flat();
  }

  /** Everything that must survive an upgrade. Leaders, epochs and addresses may change. */
  async describe() {
    const { admin } = this.client;
    const { clusterId, topics } = await admin.cluster();
    const topicStates = topics
      .filter(({ name }) => !name.startsWith("_"))
      .map(async ({ name, topicId, partitions }) => {
        const state = {
          topicId,
          partitions: partitions.length,
          configs: (await admin.topicConfigs(name))
            .filter(({ source }) => source === "topic")
            .map((config) => `${config.name}=${config.value}`)
            .sort(),
          committed: digestOf(await this.read(name)),
          uncommitted: digestOf(await this.read(name, "read_uncommitted")),
        };
        return [name, state] as const;
      });
    return {
      clusterId,
      nodes: await this.registrations(),
      topics: Object.fromEntries(await Promise.all(topicStates)),
      groups: await Array.fromAsync(await admin.groups.list(), async ({ group }) => ({
        ...(await admin.groups.describe(group)),
        offsets: await admin.groups.offsets(group),
        configs: (await admin.groups.configs(group))
          .filter(({ source }) => source === "group")
          .map((config) => `${config.name}=${config.value}`)
          .sort(),
      })),
      transactions: await Array.fromAsync(await admin.transactions.list(), ({ transactionalId }) =>
        admin.transactions.describe(transactionalId),
      ),
      users: await admin.users.list(),
      acls: await admin.acls.list(),
      quotas: await admin.quotas.list(),
      schemas: await this.http("GET", "/registry/schemas?deleted=true"),
      subjects: await this.http("GET", "/registry/subjects"),
      compatibility: await this.http("GET", "/registry/config"),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.client.close();
    await this.network.close();
    await this.nodes.dispose();
  }
}
