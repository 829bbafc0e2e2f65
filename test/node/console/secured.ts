// Starts a node that requires a login, for the console's tests and screenshots.

import { Kafka, logLevel, Partitioners } from "kafkajs";
import { storeAcls, storeQuotas } from "../../../src/admin/admin.ts";
import { Network, networkOptionsOf } from "../../../src/client/internal.ts";
import { leaveTransactionHanging } from "../../harness/kafka/hanging_transaction.ts";
import { admin, basic, saslSettings } from "../../harness/servers/secured.ts";
import { jsonType, send, startHttp } from "../http/http.ts";

export async function startSecured(settings: Readonly<Record<string, string>> = {}) {
  const started = await startHttp({
    node: { ...saslSettings, ...settings },
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
  });
  const { server } = started;
  const base = started.base();
  const withNetwork = async (use: (network: Network) => Promise<unknown>) => {
    const sasl = { mechanism: "SCRAM-SHA-256", ...admin } as const;
    const network = new Network(networkOptionsOf({ bootstrap: [server.address], sasl }));
    try {
      await use(network);
    } finally {
      await network.close();
    }
  };
  return {
    server,
    base,
    /** Sends a request as the administrator and returns the body. */
    async call(method: string, path: string, body?: unknown) {
      const result = await send(base + path, method, body, { ...jsonType, ...basic(admin) });
      if (result.status >= 300)
        throw new Error(`${method} ${path}: ${JSON.stringify(result.body)}`);
      return result.body;
    },
    /** Creates a tracked, ordered queue with two keys that wait for a retry, a result and a running job. */
    async createStuckQueue(name: string) {
      const post = (verb: string, body: object) =>
        this.call("POST", `/v1/groups/${name}/${verb}`, body);
      const settings = { trackJobs: true, orderBy: "key", backoffMs: 600_000 };
      await this.call("PUT", `/v1/queues/${name}`, settings);
      const reason = "Error: status 503 from https://hooks.example.com/orders";
      for (const [id, key, verb, report] of [
        ["paid-17", "alice", "release", { reason }],
        ["paid-18", "bob", "release", { reason }],
        ["export-2", "carol", "accept", { result: { url: "/exports/2.csv" } }],
        ["export-3", "carol", "renew", { progress: { percent: 40 } }],
      ] as const) {
        await post(`jobs?id=${id}`, { key, value: { event: id } });
        const { records } = await post("receive", { topic: name, waitMs: 10_000 });
        await post(verb, { receipts: [records[0].receipt], ...report });
      }
      await post("jobs?id=shipped-17", { key: "alice", value: { event: "shipped-17" } });
    },
    /** Creates a share group and a topic with one record that is dead, one retried and one in flight. */
    async createQueue(group: string, topic: string) {
      const path = `/v1/groups/${group}`;
      const letters = { "errors.deadletterqueue.group.enable": "true" };
      await this.call("POST", "/v1/topics", { name: topic, partitions: 1 });
      await this.call("POST", "/v1/topics", { name: `dlq.${topic}`, config: letters });
      await this.call("PATCH", `${path}/config`, {
        config: {
          "share.auto.offset.reset": "earliest",
          "errors.deadletterqueue.topic.name": `dlq.${topic}`,
        },
      });
      const records = ["resize", "encode", "notify", "index"].map((value) => ({ value }));
      await this.call("POST", `/v1/topics/${topic}/records`, { records });
      const received = await this.call("POST", `${path}/receive`, { topic, maxRecords: 3 });
      for (const [i, verb] of ["reject", "release"].entries())
        await this.call("POST", `${path}/${verb}`, {
          receipts: [received.records[i].receipt],
          reason: "unknown codec",
        });
      return { runningReceipt: received.records[2].receipt };
    },
    async leaveTransactionOpen(transactionalId: string, topic: string) {
      const sasl = { mechanism: "scram-sha-256", ...admin } as const;
      const kafka = new Kafka({ brokers: [server.address], sasl, logLevel: logLevel.NOTHING });
      const producer = kafka.producer({
        transactionalId,
        transactionTimeout: 600_000,
        createPartitioner: Partitioners.DefaultPartitioner,
      });
      await producer.connect();
      await (await producer.transaction()).send({ topic, messages: [{ value: "uncommitted" }] });
      await producer.disconnect();
    },
    /** Needs `kafka.transaction_partition_verification_enable = false`. */
    leaveTransactionHanging: (topic: string) =>
      withNetwork((network) => leaveTransactionHanging(network, topic)),
    /** Stores an ACL and a quota that can never match, as Kafka's tools can. */
    storeIneffectiveRules: () =>
      withNetwork((network) =>
        network.atController(async (endpoint) => {
          const deny = {
            principal: "User:alice",
            host: "*",
            permission: "Deny",
            operation: "Read",
          } as const;
          await storeAcls(endpoint, [
            { ...deny, resourceType: "Topic", resourceName: "sec*", patternType: "Literal" },
          ]);
          await storeQuotas(endpoint, { user: "*" }, { consumer_byte_rate: 2048 });
        }),
      ),
    [Symbol.asyncDispose]: () => server.dispose(),
  };
}
