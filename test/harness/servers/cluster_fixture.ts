// A cluster with a client, for membership tests. It produces records, reads them back, and finds
// their replicas both in the nodes' files and through the CLI.

import { expect } from "bun:test";
import { until } from "../until.ts";
import { Client } from "../../../src/client/client.ts";
import { cli } from "../process/cli.ts";
import { Cluster } from "./cluster.ts";

interface NodeStatus {
  readonly node: number;
  readonly state: string;
  readonly recovering: boolean;
  readonly replicaCount: number;
}

const recordsMin = 500;

export function valueOf(topic: string, i: number): string {
  return `<${topic} number ${i}>`;
}

export class ClusterFixture {
  readonly cluster: Cluster;
  readonly client: Client;
  /** The partition count of every topic. */
  readonly partitions: number;
  #isDisposed = false;

  private constructor(cluster: Cluster, partitions: number) {
    this.cluster = cluster;
    const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
    this.client = new Client({ bootstrap, retryMs: 60_000 });
    this.partitions = partitions;
  }

  /** Starts nodes that rebuild a dead node's replicas after one second. */
  static async start(nodes: number, partitions: number, settings = {}): Promise<ClusterFixture> {
    const node = {
      "server.http_addr": "127.0.0.1:0",
      "replication.rebuild_delay_ms": 1000,
      ...settings,
    };
    return new ClusterFixture(await Cluster.start(nodes, { node }), partitions);
  }

  async dispose(): Promise<void> {
    this.#isDisposed = true;
    await this.client.close();
    await this.cluster.dispose();
  }

  get running(): readonly number[] {
    return [...this.cluster.servers].filter(([, { running }]) => running).map(([id]) => id);
  }

  /** Runs the CLI against a running node. */
  async runCli(...args: readonly string[]): Promise<{ code: number; out: string; err: string }> {
    const server = this.cluster.server(this.running[0] ?? 0);
    const [, http = ""] = /HTTP\s+(http:\S+)/.exec(server.log()) ?? [];
    return cli([...args, "--http", http, "-o", "json"]);
  }

  async statusOf(node: number): Promise<NodeStatus | undefined> {
    const { out } = await this.runCli("cluster");
    return (JSON.parse(out) as readonly NodeStatus[]).find((row) => row.node === node);
  }

  nodesStoring(text: string): readonly number[] {
    return this.cluster.nodesStoring(text);
  }

  /** Returns the replicas that `pyralog explain` reports for an offset of partition 0. */
  async reportedReplicas(topic: string, offset: number): Promise<readonly number[]> {
    const { out } = await this.runCli("explain", `${topic}/0@${offset}`);
    return (JSON.parse(out) as { readonly nodes: readonly number[] }).nodes.toSorted();
  }

  async create(topic: string, strategy: string, replicas: number): Promise<void> {
    const configs = { "pyralog.copyset.strategy": strategy };
    await this.client.admin.createTopic({
      name: topic,
      partitions: this.partitions,
      replicas,
      configs,
    });
  }

  /**
   * Produces until `end` is called, which returns the number of records sent. Resolves after the first
   * acknowledgments, because polling `nodesStoring` blocks the event loop that the producer runs on.
   */
  async load(topic: string): Promise<{ end(): Promise<number> }> {
    const producer = this.client.producer({ lingerMs: 0 });
    let isStopped = false;
    let sent = 0;
    let completed = 0;
    let failures = 0;
    const work = async (): Promise<void> => {
      while (!isStopped && !this.#isDisposed) {
        for (let i = 0; i < 20; i += 1, sent += 1)
          producer.enqueue(
            { topic, partition: sent % this.partitions, value: valueOf(topic, sent) },
            (error) => {
              completed += 1;
              if (error !== null) failures += 1;
            },
          );
        // A slow machine must not end up with more data to move and read back.
        await producer.flush();
        await Bun.sleep(completed < recordsMin ? 0 : 20);
      }
    };
    const working = work();
    await until("the first records are acknowledged", () => completed >= recordsMin);
    return {
      async end() {
        isStopped = true;
        await working;
        await producer.close();
        expect(failures).toBe(0);
        return sent;
      },
    };
  }

  /** Expects the topic to contain exactly `count` distinct records. */
  async expectRecordCount(topic: string, count: number): Promise<void> {
    const decoder = new TextDecoder();
    const found: string[] = [];
    for await (const { records } of this.client.consumer([{ topic }], { untilEnd: true }))
      for (const { value } of records) found.push(decoder.decode(value ?? undefined));
    expect(found.length).toBe(count);
    expect(new Set(found).size).toBe(count);
  }
}
