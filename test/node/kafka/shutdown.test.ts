// A clean shutdown under load acknowledges every stored record, so retries create no duplicates.

import { expect, test } from "bun:test";
import { createTopic, listOffset, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection, ConnectionLost } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";

const connections = 8;
const inFlight = 4;

test("e2e: a clean shutdown acknowledges every record that it stores", async () => {
  const server = await Server.start();
  try {
    const admin = await Connection.open(server.address);
    await createTopic(admin, "t");
    const batch = encodeBatch([{ key: null, value: Buffer.from("v"), timestamp: 1 }]);
    let ackCount = 0;
    const send = async (connection: Connection): Promise<void> => {
      for (;;) {
        expect((await produce(connection, "t", 0, batch)).error).toBe(0);
        ackCount += 1;
      }
    };
    const clients = await Promise.all(
      Array.from({ length: connections }, () => Connection.open(server.address)),
    );
    const loops = clients.flatMap((client) =>
      Array.from({ length: inFlight }, () =>
        send(client).catch((error: unknown) => expect(error).toBeInstanceOf(ConnectionLost)),
      ),
    );
    while (ackCount < 500) await Bun.sleep(1);
    await server.stop();
    await Promise.all(loops);
    for (const client of [admin, ...clients]) client.close();
    await server.start();
    const verifier = await Connection.open(server.address);
    expect((await listOffset(verifier, "t", 0, -1)).offset).toBe(ackCount);
    verifier.close();
  } finally {
    await server.dispose();
  }
}, 60_000);
