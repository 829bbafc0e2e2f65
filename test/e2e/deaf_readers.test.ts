// Readers that ask for much and take nothing fill the memory for answers. Who takes what it asks for
// must not pay for them.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { BodyWriter, Connection } from "../harness/kafka/connection.ts";
import { createTopic, fetchPartition, produce } from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const topic = "long";
const batchBytes = 32 * 1024;
const batches = 2048;
/** Of each of them. */
const requests = 64;
const mebibyte = 1024 * 1024;
let server: Server;
const deaf: Socket[] = [];

beforeAll(async () => {
  server = await Server.start({ node: { "replication.durability": "os" } });
});

afterAll(async () => {
  for (const socket of deaf) socket.destroy();
  await server.dispose();
});

/** Fetch v4 of everything, whose answer nobody takes. */
function askAndIgnore(): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const [host = "", port = ""] = server.address.split(":");
  const head = new BodyWriter().int16(1).int16(4).int32(1).string("deaf");
  const body = head.int32(-1).int32(0).int32(0).int32(50_000_000).int8(0);
  body.int32(1).string(topic).int32(1).int32(0).int64(0).int32(50_000_000);
  const request = body.done();
  const socket = connect({ host, port: Number(port) }, () => {
    socket.pause();
    const framed = Buffer.concat([new BodyWriter().int32(request.length).done(), request]);
    socket.write(Buffer.concat(Array.from({ length: requests }, () => framed)), () => resolve());
  });
  socket.on("error", reject);
  deaf.push(socket);
  return promise;
}

test("door: who takes its answers gets large ones, whatever others leave lying", async () => {
  const good = await Connection.open(server.address);
  await createTopic(good, topic);
  const batch = encodeBatch([{ key: null, value: Buffer.alloc(batchBytes, 7), timestamp: 1 }]);
  for (let i = 0; i < batches; i += 64)
    await Promise.all(Array.from({ length: 64 }, () => produce(good, topic, 0, batch)));
  const options = { partitionMaxBytes: mebibyte };
  const whole = (await fetchPartition(good, topic, 0, 0, options)).bytes.byteLength;
  const sizeAt = async (connection: Connection, at: number): Promise<number> =>
    (await fetchPartition(connection, topic, 0, at, options)).bytes.byteLength;
  let late: Connection | undefined;
  // Each one more leaves half of what was left.
  await until("others have filled the memory", async () => {
    await askAndIgnore();
    late?.close();
    late = await Connection.open(server.address);
    return (await sizeAt(late, 0)) < whole;
  });
  if (late === undefined) throw new Error("somebody is late");
  const sizes: number[] = [];
  for (let at = 1; at < 8; at += 1) sizes.push(await sizeAt(late, at));
  expect(sizes.at(-1)).toBe(whole);
  expect(await sizeAt(good, 9)).toBe(whole);
  late.close();
  good.close();
}, 60_000);
