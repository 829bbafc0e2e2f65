// Clients that send large fetches and never read the responses exhaust the response memory budget.
// Other consumers of the same user then get less per fetch, but continue.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { BodyWriter, Connection } from "../../harness/kafka/connection.ts";
import { createTopic, fetchPartition, fetchPartitions, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const topic = "long";
const batchBytes = 32 * 1024;
const batches = 2048;
const requestsPerClient = 64;
const mebibyte = 1024 * 1024;
let server: Server;
const stalledSockets: Socket[] = [];

beforeAll(async () => {
  server = await Server.start({
    node: { "replication.durability": "os", "server.memory_limit": "768MiB" },
  });
});

afterAll(async () => {
  for (const socket of stalledSockets) socket.destroy();
  await server.dispose();
});

/** Pipelines large Fetch v4 requests on a new connection that never reads. */
function addStalledConsumer(): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const [host = "", port = ""] = server.address.split(":");
  const header = new BodyWriter().int16(1).int16(4).int32(1).string("stalled");
  const body = header.int32(-1).int32(0).int32(0).int32(50_000_000).int8(0);
  body.int32(1).string(topic).int32(1).int32(0).int64(0).int32(50_000_000);
  const request = body.done();
  const socket = connect({ host, port: Number(port) }, () => {
    socket.pause();
    const framed = Buffer.concat([new BodyWriter().int32(request.length).done(), request]);
    socket.write(Buffer.concat(Array.from({ length: requestsPerClient }, () => framed)));
    // Until it responds, the node may not have charged them, and the caller would add too many.
    socket.once("readable", resolve);
  });
  socket.on("error", reject);
  stalledSockets.push(socket);
  return promise;
}

test("listener: a consumer continues beside stalled ones, and catches up once they leave", async () => {
  const healthy = await Connection.open(server.address);
  await createTopic(healthy, topic);
  const batch = encodeBatch([{ key: null, value: Buffer.alloc(batchBytes, 7), timestamp: 1 }]);
  for (let i = 0; i < batches; i += 64)
    await Promise.all(Array.from({ length: 64 }, () => produce(healthy, topic, 0, batch)));
  const options = { partitionMaxBytes: mebibyte };
  const fullSize = (await fetchPartition(healthy, topic, 0, 0, options)).bytes.byteLength;
  const sizeAt = async (connection: Connection, at: number): Promise<number> =>
    (await fetchPartition(connection, topic, 0, at, options)).bytes.byteLength;
  let newcomer: Connection | undefined;
  // Each stalled consumer takes a quarter of the remaining budget.
  await until("the response budget is exhausted", async () => {
    await addStalledConsumer();
    newcomer?.close();
    newcomer = await Connection.open(server.address);
    return (await sizeAt(newcomer, 0)) < fullSize;
  });
  if (newcomer === undefined) throw new Error("no new connection was opened");
  // A fetch returns nothing if the budget runs out during its read. The next one reads less.
  for (let at = 1; at < 8; at += 1)
    expect((await sizeAt(healthy, at)) || (await sizeAt(healthy, at))).toBeGreaterThan(batchBytes);
  for (const socket of stalledSockets) socket.destroy();
  await until("fetches have their full size", async () => (await sizeAt(healthy, 0)) === fullSize);
  newcomer.close();
  healthy.close();
}, 60_000);

test("listener: a fetch of recent records returns as much as the client allows", async () => {
  const connection = await Connection.open(server.address);
  await createTopic(connection, "recent", { partitions: 12 });
  const batch = encodeBatch([{ key: null, value: Buffer.alloc(400_000), timestamp: 1 }]);
  const offsets = new Map(Array.from({ length: 12 }, (_, partition) => [partition, 0]));
  for (const partition of [...offsets.keys(), ...offsets.keys()])
    await produce(connection, "recent", partition, batch);
  const parts = await fetchPartitions(connection, "recent", offsets);
  const sizes = [...parts.values()].map(({ bytes }) => bytes.length);
  expect(sizes).toEqual(new Array(12).fill(2 * batch.length));
  connection.close();
});
