// Runs each operation of table.ts as an operator would, on data that it stores first.

import { expect } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { companionsOf } from "../../../src/contracts/log/internal_topics.ts";
import { keyErasureConfig } from "../../../src/contracts/operations/keys.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { TestBucket } from "../../harness/servers/object_stores.ts";
import { Server, type ServerOptions } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { get } from "../../node/http/http.ts";
import { baseOf, call } from "../../node/registry/http.ts";
import {
  configsOf,
  createTopics,
  kinds,
  ledgerRecordCount,
  type Node,
  register,
  retentionMs,
  type Site,
  storeAll,
} from "./kinds.ts";
import type { OperationName } from "./table.ts";

interface Outcome {
  /** The node that has the data now, and for a copy, the node that has the original. */
  readonly node: Node;
  readonly original?: Node;
  /** What the commands said before they changed anything, for the plain topic and for each queue. */
  readonly messages?: readonly string[];
  /** Ends what keeps the data from being read. */
  readonly reveal?: () => Promise<unknown>;
}

/** Two nodes that all operations share, and those that only one needs. */
export class Nodes {
  readonly stack = new AsyncDisposableStack();
  #main: Promise<Node> | undefined;
  #other: Promise<Node> | undefined;

  /** Its default retention is shorter than that of the other. */
  get main(): Promise<Node> {
    return (this.#main ??= this.start({ kafka: { "log.retention.ms": retentionMs } }));
  }

  get other(): Promise<Node> {
    return (this.#other ??= this.start());
  }

  async create({ kafka, ...options }: ServerOptions = {}): Promise<Server> {
    const server = await Server.create({
      ...options,
      kafka: {
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
        "log.retention.check.interval.ms": 200,
        "log.cleaner.backoff.ms": 200,
        ...kafka,
      },
    });
    this.stack.defer(() => server.dispose());
    return server;
  }

  async connect(server: Server): Promise<Node> {
    await server.start();
    return { server, client: this.stack.use(new Client({ bootstrap: [server.address] })) };
  }

  async start(options: ServerOptions = {}): Promise<Node> {
    return this.connect(await this.create(options));
  }
}

const flagsOf = ({ server }: Node) => ["-b", server.address];

async function run(node: Node, args: readonly string[], input = ""): Promise<string> {
  const result = await cli([...args, ...flagsOf(node)], { input });
  expect(result, args.join(" ")).toMatchObject({ code: 0 });
  return result.out;
}

/** Without a terminal, a command prints its question and fails. Returns that text after running the command. */
async function confirm(node: Node, args: readonly string[]): Promise<string> {
  const { code, err } = await cli([...args, ...flagsOf(node)]);
  expect(code, `${args.join(" ")} asks first`).not.toBe(0);
  if (err.includes("--yes")) await run(node, [...args, "--yes"]);
  return err;
}

async function fill(pending: Promise<Node>, site: Site, configs = {}): Promise<Node> {
  const node = await pending;
  await createTopics(node, site, configs);
  await storeAll(node, site);
  return node;
}

async function confirmEach(
  node: Node,
  names: readonly string[],
  argsOf: (name: string) => string[],
) {
  return { node, messages: await Promise.all(names.map((name) => confirm(node, argsOf(name)))) };
}

async function awaitDeletion(node: Node, site: Site, topics: readonly string[]): Promise<void> {
  for (const topic of topics)
    await until(`${topic} has lost records`, async () => {
      // A read fails if the deletion happens after it has found the start of the log.
      if (topic === site.log)
        return await kinds.records.read(node, site).then(
          (records) => (records as unknown[]).length < 4,
          (error) => (/OFFSET_OUT_OF_RANGE/.test(String(error)) ? false : Promise.reject(error)),
        );
      const [start] = await node.client.admin.offsets([{ topic, partition: 0, timestamp: -2 }]);
      const ends = { [site.ledger]: ledgerRecordCount, [site.erasable]: 4 };
      return start?.offset === (ends[topic] ?? 6);
    });
}

/** The flags that select the site's topics and its groups. */
function selectionOf(site: Site): string[] {
  return ["--topics", site.pattern, "--groups", site.pattern];
}

/** Mirrors until the other node has every record of the site, and `isCopied`. Then it kills the mirror. */
async function mirror(nodes: Nodes, site: Site, isCopied?: (other: Node) => Promise<boolean>) {
  const [main, other] = await Promise.all([nodes.main, nodes.other]);
  const from = ["--from", main.server.address, ...selectionOf(site)];
  const process = new RunningCli(["mirror", ...from, ...flagsOf(other)]);
  const wanted = [...site.topics, ...site.deadLetterTopics, ...site.queues.flatMap(companionsOf)];
  const names = (await main.client.admin.cluster(wanted)).topics.map(({ name }) => name);
  const endsIn = async ({ client }: Node) => {
    const ends = await client.admin.offsets(
      names.map((topic) => ({ topic, partition: 0, timestamp: -1 })),
    );
    return ends.map(({ offset }) => offset);
  };
  const isConfigured = async (queue: string) =>
    (await other.client.admin.groups.configs(queue)).some(({ source }) => source === "group");
  try {
    const ends = await endsIn(main);
    await until("the mirror has copied the site", async () => {
      const existing = (await other.client.admin.cluster(names)).topics.length;
      return existing === names.length && Bun.deepEquals(await endsIn(other).catch(() => []), ends);
    });
    for (const queue of site.queues)
      await until(`${queue} is configured`, () => isConfigured(queue));
    // A mirror that is killed while it imports a subject leaves it in that mode.
    const subjects: string[] = await call(main.server, `GET /subjects?subjectPrefix=${site.log}-`);
    await until("the mirror has copied the schemas", async () => {
      const copied: string[] = await call(other.server, "GET /subjects");
      const modes = await Promise.all(
        subjects.map((each) => call(other.server, `GET /mode/${each}`)),
      );
      return subjects.every((each, i) => copied.includes(each) && modes[i].mode !== "IMPORT");
    });
    await until("the mirror has copied the groups", () => isCopied?.(other) ?? true);
  } finally {
    process.signal("SIGKILL");
    await process.waitForExit();
  }
  return { main, other, from };
}

function pauseDelays({ client }: Node, { queues }: Site) {
  return Promise.all(
    queues.map((queue) => client.admin.configureTopic(queue, { "pyralog.delay.paused": "true" })),
  );
}

const failOver = (node: Node, { pattern }: Site) =>
  run(node, ["mirror", "failover", "--topics", pattern, "--yes"]);

async function resumeRetention(node: Node): Promise<Outcome> {
  await run(node, ["cluster", "config", "--unset", "pyralog.retention.paused", "--yes"]);
  return { node };
}

export const operations: Readonly<
  Record<OperationName, (nodes: Nodes, site: Site) => Promise<Outcome>>
> = {
  async defaultRetention(nodes, site) {
    const node = await fill(nodes.start(), site);
    const message = await confirm(node, ["cluster", "config", "--set", "log.retention.ms=1"]);
    await awaitDeletion(node, site, [site.log]);
    return { node, messages: [message] };
  },

  async topicRetention(nodes, site) {
    const node = await fill(nodes.main, site);
    const outcome = await confirmEach(node, site.topics, (topic) => [
      "topic",
      "config",
      topic,
      "--set",
      "retention.ms=1",
    ]);
    await awaitDeletion(node, site, site.topics);
    // A dead letter that is sent back must stay long enough to be read.
    for (const topic of site.queues)
      await node.client.admin.configureTopic(topic, { "retention.ms": null });
    return outcome;
  },

  async compaction(nodes, site) {
    const node = await fill(nodes.main, site);
    const settings = ["--set", "cleanup.policy=compact", "--set", "max.compaction.lag.ms=1"];
    const outcome = await confirmEach(node, site.topics, (topic) => [
      "topic",
      "config",
      topic,
      ...settings,
    ]);
    await awaitDeletion(node, site, [site.log]);
    return outcome;
  },

  async trim(nodes, site) {
    const node = await fill(nodes.main, site);
    return confirmEach(node, site.topics, (topic) => ["topic", "trim", topic, "--before", "end"]);
  },

  async erase(nodes, site) {
    const node = await fill(nodes.main, site);
    const settings = ["--set", `${keyErasureConfig}=true`, "--set", "max.compaction.lag.ms=10000"];
    const erase = async (topic: string): Promise<string> => {
      const { code, err } = await cli([
        "topic",
        "config",
        topic,
        ...settings,
        "--yes",
        ...flagsOf(node),
      ]);
      return code === 0
        ? confirm(node, ["topic", "erase", topic, "--key", "same", "--key", "7"])
        : err;
    };
    const messages = await Promise.all(site.topics.map(erase));
    for (const topic of site.deadLetterTopics) expect(await erase(topic)).toMatch(/dead.letter/);
    await awaitDeletion(node, site, [site.log]);
    return { node, messages };
  },

  async reset(nodes, site) {
    const node = await fill(nodes.main, site);
    const reset = async (group: string, i: number) => {
      const args = ["group", "reset", group, "--topic", site.topics[i] ?? "", "--to", "latest"];
      const { out, err } = await cli([...args, "--dry-run", ...flagsOf(node)]);
      await run(node, args);
      return out + err;
    };
    return { node, messages: await Promise.all(site.groups.map(reset)) };
  },

  async deleteGroup(nodes, site) {
    return confirmEach(await fill(nodes.main, site), site.groups, (group) => [
      "group",
      "delete",
      group,
    ]);
  },

  async deleteTopic(nodes, site) {
    return confirmEach(await fill(nodes.main, site), site.topics, (topic) => [
      "topic",
      "delete",
      topic,
    ]);
  },

  async exportImport(nodes, site) {
    const [original, node] = await Promise.all([fill(nodes.main, site), nodes.other]);
    await Promise.all(
      [...site.topics, ...site.deadLetterTopics].map(async (name) => {
        await node.client.admin.createTopic({ name, configs: configsOf(site, name) });
        const { out, err } = await cli(["export", name, ...flagsOf(original)]);
        expect(err.includes("to move a queue"), err).toBe(site.queues.includes(name));
        await run(node, ["import", name, "-"], out);
      }),
    );
    return { node, original };
  },

  async promotion(nodes, site) {
    await pauseDelays(await fill(nodes.main, site), site);
    const { other, from } = await mirror(nodes, site);
    await run(other, ["mirror", "promote", ...from, "--quiet-period", "1ms"]);
    return { node: other };
  },

  async failover(nodes, site) {
    await fill(nodes.main, site);
    const { other } = await mirror(nodes, site, async (node) => {
      const offsets = await Promise.all(
        site.groups.map((group) => node.client.admin.groups.lag(group).catch(() => [])),
      );
      return Bun.deepEquals(
        offsets.map(([first]) => first?.lag),
        [2, 3, 3, 3],
      );
    });
    await failOver(other, site);
    return { node: other };
  },

  // All data is stored after a failover that has skipped offsets, so it goes back to other offsets.
  async rollback(nodes, site) {
    await createTopics(await nodes.main, site);
    await register(await nodes.main, `${site.log}-key`, "key");
    const { main, other } = await mirror(nodes, site);
    await failOver(other, site);
    await storeAll(other, site);
    await pauseDelays(other, site);
    await run(other, ["mirror", "rollback", "--to", main.server.address, ...selectionOf(site)]);
    return { node: main };
  },

  async recover(nodes, site) {
    const kafka = { "log.retention.ms": retentionMs };
    const { server: lost } = await fill(nodes.start({ kafka }), site);
    await lost.kill9();
    const server = await nodes.create();
    const args = [
      "recover",
      "--set",
      `server.data_dir=${server.dataDir}`,
      "--from",
      lost.dataDir,
      "--yes",
    ];
    expect(await cli(args)).toMatchObject({ code: 0 });
    return resumeRetention(await nodes.connect(server));
  },

  async restore(nodes, site) {
    const bucket = nodes.stack.use(await TestBucket.start("file"));
    const intervals = {
      "storage.remote.upload_interval_ms": 1000,
      "storage.remote.snapshot_interval_ms": 1000,
    };
    const kafka = { "log.retention.ms": retentionMs };
    const lost = await fill(
      nodes.start({ kafka, node: { ...bucket.settings(), ...intervals } }),
      site,
      {
        "remote.storage.enable": "true",
      },
    );
    const read = async (path: string) => (await get(`${baseOf(lost.server)}/v1${path}`)).body;
    for (const { name } of (await lost.client.admin.cluster()).topics)
      await until(`${name} is uploaded`, async () =>
        (await lost.client.admin.storage(name)).remote.every(
          ({ backlogBytes }) => backlogBytes === 0,
        ),
      );
    const { metadataIndex } = await read("/cluster");
    await until("a snapshot lists the uploads", async () =>
      (await bucket.list("snapshots/")).some(
        ({ key }) => Number.parseInt(key.split("/")[2] ?? "", 10) >= metadataIndex,
      ),
    );
    await lost.server.kill9();
    const node = await nodes.start({ node: bucket.settings() });
    await run(node, ["restore", "--http", baseOf(node.server)]);
    return resumeRetention(node);
  },

  async deny(nodes, site) {
    const authorization = { superUser: "User:admin", allowsUnprotected: true };
    const node = await fill(nodes.start({ authorization }), site);
    const acls = site.topics.map(
      (resourceName) =>
        ({
          principal: "User:ANONYMOUS",
          operation: "All",
          permission: "Deny",
          resourceType: "Topic",
          resourceName,
        }) as const,
    );
    await node.client.admin.acls.create(acls);
    return { node, reveal: () => node.client.admin.acls.delete(acls) };
  },
};
