// The product under a model: one real node, its interfaces, and the operations that restart it or move
// its data to another node. After a move, `server`, `client` and the other interfaces are the new node's.

import { Client } from "../../../src/client/client.ts";
import { delayTopicOf } from "../../../src/contracts/log/delays.ts";
import * as api from "../../harness/kafka/apis.ts";
import { encodeBatch, type NewRecord } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { cli, type CliRun, RunningCli } from "../../harness/process/cli.ts";
import { TestBucket } from "../../harness/servers/object_stores.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { type HttpResult, jsonType, send } from "../../node/http/http.ts";
import { baseOf } from "../../node/registry/http.ts";

export interface Node {
  readonly server: Server;
  readonly client: Client;
  readonly bucket: TestBucket;
}

/** Says whether a mirror has copied what the model cares about besides records, such as groups. */
export type IsCopied = (standby: Node, source: Node) => Promise<boolean>;

/** The moves take every topic and group whose name starts with a lowercase letter. */
const pattern = "[a-z].*";
const selection = ["--topics", pattern, "--groups", pattern];

async function run({ server }: Node, args: readonly string[], input = ""): Promise<string> {
  const { code, out, err } = await cli([...args, "-b", server.address], { input });
  if (code !== 0) throw new Error(`pyralog ${args.join(" ")}: ${err}`);
  return out;
}

async function topicsOf({ client }: Node): Promise<string[]> {
  const { topics } = await client.admin.cluster();
  return topics.map(({ name }) => name).filter((name) => /^[a-z]/.test(name));
}

async function endsOf({ client }: Node, names: readonly string[]) {
  const { topics } = await client.admin.cluster(names);
  const queries = topics.flatMap(({ name, partitions }) =>
    partitions.map((_, partition) => ({ topic: name, partition, timestamp: -1 })),
  );
  const ends = await client.admin.offsets(queries);
  return queries
    .map(({ topic, partition }, index) => `${topic}/${partition} ${ends[index]?.offset}`)
    .sort();
}

export class Deployment {
  /** Is disposed when the sequence ends, before the nodes stop. */
  readonly stack = new AsyncDisposableStack();
  readonly #nodes: AsyncDisposableStack;
  #node: Node;

  private constructor(nodes: AsyncDisposableStack, node: Node) {
    this.#nodes = nodes;
    this.#node = node;
  }

  static async start(): Promise<Deployment> {
    await using nodes = new AsyncDisposableStack();
    const node = await startNode(nodes);
    return new Deployment(nodes.move(), node);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stack.disposeAsync().finally(() => this.#nodes.disposeAsync());
  }

  get server(): Server {
    return this.#node.server;
  }

  get client(): Client {
    return this.#node.client;
  }

  /** `path` starts at the root, as in `/v1/topics` or `/metrics`. */
  http(method: string, path: string, body?: unknown, headers = {}): Promise<HttpResult> {
    return send(`${baseOf(this.server)}${path}`, method, body, { ...jsonType, ...headers });
  }

  cli(args: readonly string[], input = ""): Promise<CliRun> {
    return cli([...args, "-b", this.server.address], { input });
  }

  /** Writes one batch as a Kafka producer that chooses its partition. Returns the Kafka error code. */
  async produce(topic: string, partition: number, records: readonly NewRecord[]): Promise<number> {
    const connection = await Connection.open(this.server.address);
    try {
      const body = api.produceBody(topic, [partition], encodeBatch(records), -1);
      return api.resultFor(await api.sendProduce(connection, body), partition).error;
    } finally {
      connection.close();
    }
  }

  /** The Kafka port and the client stay the same. */
  async restart(how: "stop" | "kill"): Promise<void> {
    await (how === "kill" ? this.server.kill9() : this.server.stop());
    await this.server.start();
    await awaitLeaders(this.#node);
  }

  /** Returns once retention has checked every partition since the call. */
  async awaitRetention(): Promise<void> {
    const { client } = this;
    const topic = `Probe-${crypto.randomUUID()}`;
    await client.admin.createTopic({ name: topic, configs: { "retention.ms": "-1" } });
    // The second record is deleted by a later check than the first.
    for (const end of [1, 2]) {
      await client.producer().send({ topic, value: "probe" });
      await client.admin.configureTopic(topic, { "retention.ms": "1" });
      await until("retention has run", async () => {
        const [start] = await client.admin.offsets([{ topic, partition: 0, timestamp: -2 }]);
        return start?.offset === end;
      });
    }
    await client.admin.deleteTopic(topic);
  }

  /** Lets the cluster's default retention pass for every record, as if a week had gone by. */
  async expireByDefault(): Promise<void> {
    await run(this.#node, ["cluster", "config", "--set", "log.retention.ms=1", "--yes"]);
    await this.awaitRetention();
    await run(this.#node, ["cluster", "config", "--unset", "log.retention.ms", "--yes"]);
  }

  /** Runs `action` while a Deny ACL covers all operations on the topics. */
  async whileDenied<T>(topics: readonly string[], action: () => Promise<T>): Promise<T> {
    const acls = topics.map(
      (resourceName) =>
        ({
          principal: "User:ANONYMOUS",
          operation: "All",
          permission: "Deny",
          resourceType: "Topic",
          resourceName,
        }) as const,
    );
    await this.client.admin.acls.create(acls);
    return action().finally(() => this.client.admin.acls.delete(acls));
  }

  /** Exports the topics, moves to an empty node, lets `create` make the topics there, and imports. */
  async exportImport(
    topics: readonly string[],
    create: () => Promise<unknown>,
    importFlags: readonly string[] = [],
  ): Promise<void> {
    const files = await Promise.all(topics.map((topic) => run(this.#node, ["export", topic])));
    await this.#moveTo(await startNode(this.#nodes));
    await create();
    for (const [index, topic] of topics.entries())
      if (files[index] !== "")
        await run(this.#node, ["import", topic, "-", ...importFlags], files[index]);
  }

  async promote(isCopied?: IsCopied): Promise<void> {
    const standby = await this.#mirror(isCopied);
    const from = ["--from", this.server.address, ...selection];
    await run(standby, ["mirror", "promote", ...from, "--quiet-period", "1ms"]);
    await this.#moveTo(standby);
  }

  async failOver(isCopied?: IsCopied, flags: readonly string[] = []): Promise<void> {
    await this.#moveTo(await this.#failOver(isCopied, flags));
  }

  /** Fails over, runs `action` on the standby, and takes its changes back to the first node. */
  async rollBack<T>(action: () => Promise<T>, isCopied?: IsCopied): Promise<T> {
    const first = this.#node;
    this.#node = await this.#failOver(isCopied);
    const result = await action();
    await run(this.#node, ["mirror", "rollback", "--to", first.server.address, ...selection]);
    await this.#moveTo(first);
    return result;
  }

  /** Kills the node, and forms a new cluster from its disk. */
  async recover(): Promise<void> {
    const lost = this.#node;
    await lost.server.kill9();
    const node = await startNode(this.#nodes, lost.bucket, async ({ dataDir }) => {
      const args = ["--set", `server.data_dir=${dataDir}`, "--from", lost.server.dataDir, "--yes"];
      const { code, err } = await cli(["recover", ...args]);
      if (code !== 0) throw new Error(`pyralog recover: ${err}`);
    });
    await this.#resumeOn(node);
  }

  /** Turns tiered storage on, waits for the uploads, kills the node, and restores from its bucket. */
  async restore(): Promise<void> {
    const { client, server, bucket } = this.#node;
    for (const topic of await topicsOf(this.#node))
      await client.admin.configureTopic(topic, { "remote.storage.enable": "true" });
    for (const { name } of (await client.admin.cluster()).topics)
      await until(`${name} is uploaded`, async () => {
        const { remote } = await client.admin.storage(name);
        const isTiered = remote.length > 0 || !/^[a-z]/.test(name);
        return isTiered && remote.every(({ backlogRecords }) => backlogRecords === 0);
      });
    const { clusterId, metadataIndex } = (await this.http("GET", "/v1/cluster")).body;
    await until("a snapshot lists the uploads", async () =>
      (await bucket.list(`snapshots/${clusterId}/`)).some(
        ({ key }) => Number.parseInt(key.split("/")[2] ?? "", 10) >= metadataIndex,
      ),
    );
    await server.kill9();
    const node = await startNode(this.#nodes, bucket);
    await run(node, ["restore", `--from=${clusterId}`, "--http", baseOf(node.server)]);
    await this.#resumeOn(node);
  }

  async #resumeOn(node: Node): Promise<void> {
    await run(node, ["cluster", "config", "--unset", "pyralog.retention.paused", "--yes"]);
    await this.#moveTo(node);
  }

  async #moveTo(node: Node): Promise<void> {
    const { server } = this.#node;
    this.#node = node;
    if (server.running) await server.kill9();
    await awaitLeaders(node);
  }

  async #failOver(isCopied?: IsCopied, flags: readonly string[] = []): Promise<Node> {
    const standby = await this.#mirror(isCopied);
    await run(standby, ["mirror", "failover", "--topics", pattern, "--yes", ...flags]);
    return standby;
  }

  /** Mirrors to a new node until it has every record, and then kills the mirror. */
  async #mirror(isCopied?: IsCopied): Promise<Node> {
    const source = this.#node;
    const standby = await startNode(this.#nodes);
    const addresses = ["--from", source.server.address, "-b", standby.server.address];
    const mirror = new RunningCli(["mirror", ...addresses, ...selection]);
    try {
      const names = (await topicsOf(source)).flatMap((name) => [name, delayTopicOf(name)]);
      await until("the mirror has copied everything", async () => {
        const ends = await endsOf(standby, names).catch(() => null);
        if (!Bun.deepEquals(ends, await endsOf(source, names))) return false;
        return (await isCopied?.(standby, source)) ?? true;
      });
    } catch (error) {
      throw new Error(`${String(error)}\n${mirror.err}`, { cause: error });
    } finally {
      mirror.signal("SIGKILL");
      await mirror.waitForExit();
    }
    return standby;
  }
}

async function awaitLeaders(node: Node): Promise<void> {
  await until("every partition has a leader", () =>
    topicsOf(node)
      .then((names) => endsOf(node, names))
      .then(
        () => true,
        () => false,
      ),
  );
}

/** Only intervals and the sizes of internal topics differ from the defaults. */
async function startNode(
  stack: AsyncDisposableStack,
  usedBucket?: TestBucket,
  prepare?: (server: Server) => Promise<void>,
): Promise<Node> {
  const bucket = usedBucket ?? stack.use(await TestBucket.start("file"));
  const server = await Server.create({
    kafka: {
      "offsets.topic.num.partitions": 1,
      "transaction.state.log.num.partitions": 1,
      "log.retention.check.interval.ms": 100,
      "log.cleaner.backoff.ms": 100,
    },
    node: {
      ...bucket.settings(),
      "storage.remote.upload_interval_ms": 1000,
      "storage.remote.snapshot_interval_ms": 1000,
    },
    authorization: { superUser: "User:admin", allowsUnprotected: true },
  });
  stack.defer(() => server.dispose());
  await prepare?.(server);
  await server.start();
  return { server, bucket, client: stack.use(new Client({ bootstrap: [server.address] })) };
}
