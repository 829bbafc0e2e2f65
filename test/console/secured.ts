// Starts a node that requires a login, for the console's tests and screenshots.

import { Kafka, logLevel, Partitioners } from "kafkajs";
import { admin, basic, saslSettings } from "../harness/servers/secured.ts";
import { jsonType, send, startHttp } from "../http/http.ts";

export async function startSecured(settings: Readonly<Record<string, string>> = {}) {
  const started = await startHttp({
    node: { ...saslSettings, ...settings },
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
  });
  const { server } = started;
  const base = started.base();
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
    [Symbol.asyncDispose]: () => server.dispose(),
  };
}
