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
