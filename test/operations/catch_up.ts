// Stops node 3 through the API, writes to the others and starts it again. Every signal must say that
// the cluster is degraded until the data has arrived.

import { equal, match, ok } from "node:assert/strict";
import { alterConfigs } from "../harness/kafka/apis.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { Operator } from "./operator.ts";

const partitions = 6;
const recordBytes = 10_000;
const brokerResource = 4;

export async function runCatchUp(bytes: number, report: (line: string) => void): Promise<void> {
  await using operator = await Operator.start(3, {});
  const { cluster, client } = operator;
  const probe = async (id: number, path: string) =>
    (await fetch(`${operator.url(id)}${path}`)).status;
  const throttle = async (bytesPerSecond: number): Promise<void> => {
    const connection = await Connection.open(cluster.server(1).address);
    const change = [
      "follower.replication.throttled.rate",
      "set",
      String(Math.floor(bytesPerSecond)),
    ] as const;
    equal((await alterConfigs(connection, brokerResource, "", [change])).error, 0);
    connection.close();
  };
  // On a slow machine, a node can start out fenced or with an impaired disk, and then leads nothing.
  await operator.until(
    "the cluster is healthy",
    async () => (await operator.health()).status === "healthy",
  );
  await client.admin.createTopic({ name: "t", partitions });
  await operator.until("node 3 leads a partition", async () =>
    (await client.admin.topic("t")).partitions.some(({ leader }) => leader === 3),
  );
  await operator.run("cluster shutdown 3");
  equal(await cluster.server(3).exited, 0);
  match(cluster.server(3).log(), /"partitions":[1-9],"remaining":0/);

  const producer = client.producer();
  const value = new Uint8Array(recordBytes);
  for (let i = 0; i < bytes / recordBytes; i += 1) {
    producer.enqueue({ topic: "t", partition: i % partitions, value }, (error) =>
      equal(error, null),
    );
    await producer.waitForCapacity();
  }
  await producer.close();

  // Nearly stops the repair, so that these checks do not race with it.
  await throttle(1000);
  await cluster.server(3).start();
  await operator.until("node 3 is out of sync", async () => (await probe(3, "/readyz")) === 503);
  const { out, err } = await operator.run("health", 1);
  match(err, /node 3: catching up on \d partitions?/);
  report(`${out}${err}`);
  match((await operator.run("cluster restart-check 2", 1)).err, /fewer in-sync replicas/);
  equal((await fetch(`${operator.url()}/v1/nodes/2/shutdown`, { method: "POST" })).status, 409);
  equal(await probe(2, "/restartz"), 503);
  const preStop = probe(2, "/restartz?waitSeconds=280").catch(String);

  await throttle(64_000_000);
  await operator.until("node 3 has caught up", async () => {
    const {
      status,
      nodes,
      partitions: { underReplicated },
    } = await operator.health();
    const readiness = await probe(3, "/readyz");
    const isIsrFull = (await client.admin.topic("t")).partitions.every(
      ({ inSync }) => inSync.length === 3,
    );
    // Measured last, so it was at most this when the signals were read.
    const stored = await operator.bytesOn(3);
    const line = `${Math.floor(stored / 1e6)} MB on node 3: ${status}, ${underReplicated} under-replicated, /readyz ${readiness}, ${nodes[2]?.repairRemainingOffsets} offsets to go`;
    report(line);
    const signals = [status === "healthy", underReplicated === 0, readiness === 200, isIsrFull];
    ok(stored >= bytes || !signals.includes(true), line);
    return !signals.includes(false);
  });
  equal(await preStop, 200);
  ok(((await cluster.metrics(3)).get("pyralog_repair_received_bytes_total") ?? 0) > 0);
  ok(((await cluster.metrics(1)).get("pyralog_node_fencings_total") ?? 0) >= 1);
}
