// A simulated cluster with production sizes and timeouts, for tests of its links. Its clients have links too.

import type { FetchResponse } from "../../proto/kafka/01_fetch.ts";
import type { ProduceResponse } from "../../proto/kafka/00_produce.ts";
import { viewOf } from "../../src/base/arrays.ts";
import type { Slot } from "../../src/base/ids.ts";
import type { Settings } from "../../src/contracts/host/settings.ts";
import { isCaughtUp } from "../../src/core/metadata/metadata.ts";
import { batchEndOffset, batchesOf } from "../../src/wire/batch.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { Connection, isOk } from "./client.ts";
import { Cluster, type ClusterOptions } from "./cluster.ts";
import type { Link } from "./network.ts";
import type { DataThread } from "./node/data_thread.ts";
import { type SimNode, wallClockStartMs } from "./node/node.ts";
import type { SimRandom } from "./random.ts";
import { fail } from "./violation.ts";

export interface LinkedOptions extends Partial<Pick<ClusterOptions, "latency" | "controlLimits">> {
  readonly nodes: number;
  readonly strategy: Settings["copysetStrategy"];
  readonly linkOf: (from: number, to: number) => Link;
  readonly portions?: NonNullable<Settings["portions"]>;
}

/** A wait that takes longer counts as stuck. */
const waitMsMax = 180_000;

export class LinkedCluster extends Cluster {
  readonly #connections = new Map<string, Map<DataThread, Connection>>();

  /** Returns once every node is ready. With `per_record_coordinator`, the last node stores nothing. */
  constructor(random: SimRandom, { nodes, strategy, linkOf, portions, ...options }: LinkedOptions) {
    super(nodes, random, {
      ...options,
      settings: {
        copysetStrategy: strategy,
        ...(portions !== undefined && { portions }),
        kafka: new Map([
          ["auto.leader.rebalance.enable", "false"],
          ["group.initial.rebalance.delay.ms", "0"],
          ["offsets.topic.num.partitions", "1"],
          ["transaction.state.log.num.partitions", "1"],
        ]),
      },
      coordinators: strategy === "per_record_coordinator" ? [nodes] : [],
    });
    this.network.linkOf = linkOf;
    for (const node of this.nodes) node.start();
    this.runUntil("the cluster starts", () => this.nodes.every((node) => node.isReady));
  }

  runFor(ms: number): void {
    this.clock.runTo(this.clock.now + ms);
  }

  /** Returns the time that it took, exactly. */
  runUntil(goal: string, isDone: () => boolean): number {
    const startMs = this.clock.now;
    while (!isDone())
      if (!this.clock.step(startMs + waitMsMax)) fail(`liveness: stuck until ${goal}`);
    return this.clock.now - startMs;
  }

  createTopic(name: string, partitions: number): void {
    const topics = [{ name, numPartitions: partitions, replicationFactor: 3 }];
    this.call(this.node(1), "CreateTopics", 7, { topics, timeoutMs: 30_000 });
    this.runFor(1500);
  }

  slotsOf(topic: string): readonly Slot[] {
    return [...(this.image.topicByName(topic)?.partitionSlots() ?? fail(`no topic ${topic}`))];
  }

  leaderOf(topic: string, partition: number): SimNode {
    const slot = this.slotsOf(topic)[partition] ?? fail(`no partition ${partition}`);
    return this.node(this.image.leaderOf(slot));
  }

  isInSync(topic: string, { id }: SimNode): boolean {
    return this.slotsOf(topic).every((slot) => isCaughtUp(this.image, slot, id));
  }

  /** Each `client` has its own connections. The response is null if the node is down. */
  send<Response>(
    client: string,
    node: SimNode,
    request: readonly [name: Parameters<Connection["send"]>[0], version: number, body: object],
    done: (response: Response | null) => void,
  ): void {
    const server = node.process?.data;
    if (server?.isReady !== true) return this.clock.schedule(0, () => done(null));
    const connections = this.#connections.getOrInsert(client, new Map());
    const connection = connections.getOrInsertComputed(server, () => new Connection(server));
    connection.send(...request, (response) => done(response as Response | null));
  }

  /** Runs the clock until the response has arrived. */
  call<Response>(node: SimNode, ...request: Parameters<LinkedCluster["send"]>[2]): Response {
    const responses: (Response | null)[] = [];
    this.send<Response>("caller", node, request, (response) => responses.push(response));
    this.runUntil(`${request[0]} gets a response`, () => responses.length > 0);
    return responses[0] ?? fail(`node ${node.id} is down`);
  }

  /** Sends one record to the partition's leader, until a leader acknowledges it. */
  write(client: string, name: string, index: number, bytes: number, done = (): void => {}): void {
    const value = new Uint8Array(bytes);
    const records = buildBatch([{ key: null, value, timestamp: wallClockStartMs }]);
    const topics = [{ name, partitions: [{ index, records }] }];
    const request = ["Produce", 9, { acks: -1, timeoutMs: waitMsMax, topics }] as const;
    this.send<ProduceResponse>(client, this.leaderOf(name, index), request, (response) => {
      if (isOk(response?.topics[0]?.partitions[0])) done();
      else this.clock.schedule(100, () => this.write(client, name, index, bytes, done));
    });
  }

  /** Writes records of these sizes to the partitions in turn, and waits for the acknowledgments. */
  writeAll(topic: string, sizes: readonly number[]): void {
    const { length } = this.slotsOf(topic);
    let left = sizes.length;
    for (const [i, bytes] of sizes.entries())
      this.write("writer", topic, i % length, bytes, () => (left -= 1));
    this.runUntil("every record is acknowledged", () => left === 0);
  }

  /** Fetches once from the leader. `done` gets the next offset, and whether that is the end. */
  fetch(
    topic: string,
    partition: number,
    fetchOffset: number,
    done: (next: number, isAtEnd: boolean) => void,
  ): void {
    const partitions = [{ partition, fetchOffset, partitionMaxBytes: 2 ** 20 }];
    const body = { maxWaitMs: 5000, minBytes: 1, topics: [{ topic, partitions }] };
    const leader = this.leaderOf(topic, partition);
    this.send<FetchResponse>(`reader ${partition}`, leader, ["Fetch", 12, body], (response) => {
      const result = response?.responses[0]?.partitions[0];
      if (result === undefined || !isOk(result)) return done(fetchOffset, false);
      const last = [...batchesOf(result.records ?? new Uint8Array(0))].at(-1);
      const next = last === undefined ? fetchOffset : batchEndOffset(viewOf(last), 0);
      done(next, next >= result.highWatermark);
    });
  }

  /** Reads all partitions at once from their start. A leader has to get what it lacks from its peers. */
  readAll(topic: string): void {
    for (const { process } of this.nodes) {
      const { image, partitions } = process?.data.node.broker ?? {};
      for (const slot of image?.topicByName(topic)?.partitionSlots() ?? [])
        partitions?.reads.recent.drop(slot);
    }
    let left = this.slotsOf(topic).length;
    const read = (partition: number, from: number): void =>
      this.fetch(topic, partition, from, (next, isAtEnd) => {
        if (isAtEnd) left -= 1;
        else read(partition, next);
      });
    for (const partition of this.slotsOf(topic).keys()) read(partition, 0);
    this.runUntil("every record is read", () => left === 0);
  }
}
