// As in Kafka, a pipelined request sees the effects of all earlier requests on its connection.

import { afterAll, beforeAll, expect, test } from "bun:test";
import {
  code,
  createTopic,
  deleteRecords,
  earliest,
  fetchPartition,
  latest,
  listOffset,
  metadata,
  produce,
  produceBody,
} from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";

let server: Server;
let connection: Connection;

beforeAll(async () => {
  server = await Server.start();
  connection = await Connection.open(server.address);
});

afterAll(async () => {
  connection.close();
  await server.dispose();
});

const batch = (): Uint8Array =>
  encodeBatch([{ key: null, value: Buffer.from("v"), timestamp: Date.now() }]);
const rounds = 20;

test("pipelining: ListOffsets and Fetch see all earlier produces", async () => {
  await createTopic(connection, "ends", { partitions: 1 });
  for (let round = 1; round <= rounds; round += 1) {
    const [first, second, end, fetched] = await Promise.all([
      produce(connection, "ends", 0, batch()),
      produce(connection, "ends", 0, batch(), 1),
      listOffset(connection, "ends", 0, latest),
      fetchPartition(connection, "ends", 0, 2 * round - 1),
    ]);
    expect([first.error, second.error]).toEqual([code.none, code.none]);
    expect(end.offset).toBe(2 * round);
    expect(fetched.bytes.byteLength).toBeGreaterThan(0);
  }
});

test("pipelining: ListOffsets sees an earlier produce with acks=0", async () => {
  await createTopic(connection, "acks-0", { partitions: 1 });
  for (let round = 1; round <= rounds; round += 1) {
    connection.sendWithoutResponse(0, 7, produceBody("acks-0", 0, batch(), 0));
    expect((await listOffset(connection, "acks-0", 0, latest)).offset).toBe(round);
  }
});

test("pipelining: requests see an earlier CreateTopics or DeleteRecords", async () => {
  const [, topics] = await Promise.all([
    createTopic(connection, "new", { partitions: 3 }),
    metadata(connection, ["new"]),
  ]);
  expect(topics[0]?.partitions).toHaveLength(3);
  const [, , , start] = await Promise.all([
    produce(connection, "new", 0, batch()),
    produce(connection, "new", 0, batch()),
    deleteRecords(connection, "new", 0, 1),
    listOffset(connection, "new", 0, earliest),
  ]);
  expect(start.offset).toBe(1);
});
