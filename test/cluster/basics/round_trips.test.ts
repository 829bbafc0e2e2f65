// The sequential round trips between a client and three nodes, for the operations with which a process starts
// (ADR 366). They are the same whichever node the client contacts first. A write, the join of a group and a commit
// each take one more round trip between the nodes.

import { afterAll, describe, expect, spyOn, test } from "bun:test";
import type { MetadataRequest } from "../../../proto/kafka/03_metadata.ts";
import { Client, type ClientOptions } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { freePort, freePorts } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { LinkProxy } from "../../harness/servers/link_proxy.ts";
import { LockstepLink } from "../../harness/servers/lockstep_link.ts";
import { admin, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";

const timeoutMs = 30_000;
const ports = freePorts(3);
const cluster = await Cluster.start(3, {
  settingsOf: (id) => ({ "server.advertised_addr": `127.0.0.1:${ports[id - 1]}` }),
});
const proxy = new LinkProxy();
const addresses = ports.map((port, i) => proxy.forward(cluster.server(i + 1).address, port));
const near = new Client({ bootstrap: addresses });
const stopping = new AbortController();
const topicSettings = { partitions: 3, configs: { "retention.ms": "30d" } };

await near.topic("orders").declare(topicSettings);
await near.queue("jobs").declare({ attempts: 3 });
await Promise.all([cluster.waitForTopic("orders"), cluster.waitForTopic("jobs")]);
await Promise.all([0, 1, 2].map((partition) => near.topic("orders").send(1, { partition })));
await near.queue("jobs").send(1);
await near.topic("single").declare({ partitions: 1 });
await cluster.waitForTopic("single");
await near.topic("single").send(1);
await near.queue("jobs").work(() => {}, { untilEmpty: true });
const member = near.topic("orders").consume("billing", () => {}, { signal: stopping.signal });
await until("the member has committed", async () => {
  return (await near.admin.groups.offsets("billing")).length === 3;
});

afterAll(async () => {
  stopping.abort();
  await member;
  await near.close();
  proxy[Symbol.dispose]();
  await cluster.dispose();
});

/** Counts the round trips of `use`, in a new client that has run `prepare`. */
async function tripsOf(
  options: ClientOptions,
  use: (client: Client) => Promise<unknown>,
  prepare?: (client: Client) => Promise<unknown>,
): Promise<string[]> {
  const link = new LockstepLink();
  const clientId = crypto.randomUUID();
  proxy.links.set(clientId, link);
  await using client = new Client({ ...options, clientId });
  await prepare?.(client);
  return await link.record(() => use(client));
}

describe.each([1, 2, 3])("round trips from node %d", (id) => {
  const options = { bootstrap: addresses.slice(id - 1, id) };

  test(
    "client: the first send",
    async () => {
      expect(await tripsOf(options, (client) => client.topic("orders").send(1))).toEqual([
        "connect",
        "ApiVersions InitProducerId Metadata",
        "connect",
        "ApiVersions Produce",
      ]);
    },
    timeoutMs,
  );

  test(
    "client: the declaration of an existing topic",
    async () => {
      const declare = (client: Client) => client.topic("orders").declare(topicSettings);
      const connect = (client: Client) => client.admin.cluster([]);
      expect(await tripsOf(options, declare, connect)).toEqual(["DescribeConfigs Metadata"]);
      const plain = await tripsOf(options, (client) => client.topic("orders").declare());
      expect(plain).toEqual(["connect", "ApiVersions Metadata"]);
    },
    timeoutMs,
  );

  test(
    "client: the declaration of an existing queue",
    async () => {
      const declare = (client: Client) => client.queue("jobs").declare({ attempts: 3 });
      expect(await tripsOf(options, declare, (client) => client.admin.cluster([]))).toHaveLength(2);
      expect(await tripsOf(options, declare, declare)).toEqual(["DeclareQueue Metadata"]);
    },
    timeoutMs,
  );

  test(
    "client: a new member's first record",
    async () => {
      const handled = Promise.withResolvers<void>();
      const trips = await tripsOf(options, (client) => {
        client
          .topic("single")
          .consume(`new-${id}`, () => handled.resolve())
          .catch(handled.reject);
        return handled.promise;
      });
      expect(trips).toHaveLength(8);
    },
    timeoutMs,
  );

  test(
    "client: the requests of group list",
    async () => {
      expect(await tripsOf(options, (client) => client.admin.groups.listWithLags())).toHaveLength(
        6,
      );
    },
    timeoutMs,
  );

  test.each(["billing", "jobs"])(
    "client: the requests of group describe %s",
    async (name) => {
      const trips = await tripsOf(options, async ({ admin: { groups } }) => {
        const group = await groups.describe(name);
        const [, letters] = await Promise.all([
          groups.explainLag(group),
          group.type === "share" ? groups.countDeadLetters(name) : null,
        ]);
        expect(letters).toEqual(name === "jobs" ? { topic: "dlq.jobs", count: 0 } : null);
      });
      expect(trips).toHaveLength(6);
    },
    timeoutMs,
  );
});

test(
  "client: the first send with SCRAM",
  async () => {
    const port = freePort();
    const server = await Server.start({
      node: { ...saslSettings, "server.advertised_addr": `127.0.0.1:${port}` },
    });
    await using _ = { [Symbol.asyncDispose]: () => server.dispose() };
    const bootstrap = [proxy.forward(server.address, port)];
    const sasl = { mechanism: "SCRAM-SHA-256", ...admin } as const;
    const send = (bytes: number) => (client: Client) =>
      client.topic("orders", { format: "bytes" }).send(Buffer.alloc(bytes));
    await using creator = new Client({ bootstrap, sasl });
    await send(1)(creator);
    expect(await tripsOf({ bootstrap, sasl }, send(3000))).toEqual([
      "connect",
      "ApiVersions",
      "SaslAuthenticate SaslHandshake",
      "InitProducerId Metadata SaslAuthenticate",
      "connect",
      "ApiVersions SaslAuthenticate SaslHandshake",
      "Produce SaslAuthenticate",
    ]);
    // A node reads no large request before it has accepted the login.
    const large = await tripsOf({ bootstrap, sasl }, send(100_000));
    expect(large.slice(6)).toEqual(["SaslAuthenticate", "Produce"]);
    await using stranger = new Client({ bootstrap, sasl: { ...sasl, password: "wrong" } });
    const failure = { codeName: "SASL_AUTHENTICATION_FAILED" };
    expect(await rejectionOf(send(1)(stranger))).toMatchObject(failure);
    // A response that follows a wrong signature of the node is not believed.
    proxy.links.set("misled", {
      pipe: (_from, to) => (bytes) =>
        void to.write(
          Buffer.from(bytes.toString("latin1").replace(/v=(?=[\w+/]{43}=)/, "x="), "latin1"),
        ),
    });
    await using misled = new Client({ bootstrap, sasl, clientId: "misled" });
    expect(await rejectionOf(misled.admin.cluster([]))).toMatchObject(failure);
  },
  timeoutMs,
);

test(
  "client: a declaration follows the client's own deletion or change at once",
  async () => {
    await using client = new Client({ bootstrap: addresses });
    const topic = client.topic("changing");
    await topic.declare(topicSettings);
    await client.admin.configureTopic(topic.name, { "retention.ms": "1d" });
    expect(await client.admin.findTopic(topic.name)).toBeNull();
    await using other = new Client({ bootstrap: addresses });
    await cluster.waitForTopic(topic.name);
    await other.topic(topic.name).declare({ partitions: 4 });
    expect((await other.admin.findTopic(topic.name))?.partitions).toHaveLength(4);
    await other.admin.deleteTopic(topic.name);
    expect(await other.admin.findTopic("orders")).toBeNull();
  },
  timeoutMs,
);

test(
  "client: the lookups of a start do not make their node ping the leaders",
  async () => {
    await using client = new Client({ bootstrap: addresses });
    using request = spyOn(Connection.prototype, "request");
    await client.topic("single").send(1);
    await client.topic("orders").declare();
    await client.admin.groups.listWithLags();
    const lookups = request.mock.calls.flatMap(([api, , body]) =>
      api.name === "Metadata" ? (body as MetadataRequest) : [],
    );
    const ofTopics = lookups.filter(({ topics }) => topics?.length !== 0);
    expect(new Set(ofTopics.map(({ skipsLeaderPings }) => skipsLeaderPings))).toEqual(
      new Set([true]),
    );
  },
  timeoutMs,
);
