// The gateway and the HTTP API of a node in this process.

import { afterAll, expect } from "bun:test";
import { partitionIndex } from "../../../src/base/ids.ts";
import { anonymousIdentity } from "../../../src/server/access/auth/identity.ts";
import { Gateway } from "../../../src/api/gateway/gateway.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { serveDeadJobs } from "../../../src/api/records/dead_jobs/dead_jobs.ts";
import { createApi } from "../../../src/api/http/app.ts";
import { Links } from "../../../src/server/access/auth/links.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { InProcessNode } from "../../fuzz/in_process_node.ts";
import { writeRecords } from "../../../src/api/gateway/writes.ts";
import { RecordList } from "../../../src/record_codec/record_codec.ts";

export const caller = { principal: anonymousIdentity.principal, clientAddress: "127.0.0.1" };
export const recordOf = (bytes: number) => ({
  key: null,
  value: new Uint8Array(bytes),
  timestamp: 1,
});
export const produce = (session: Session) =>
  session.produce(session.topic("narrow"), partitionIndex(0), buildBatch([recordOf(1)]), -1);

/** Starts a node with the topics `narrow` and `wide`, and stops it after the tests of the file. */
export async function startGateway() {
  const node = new InProcessNode({ "offsets.topic.num.partitions": "1", "log.retention.ms": "-1" });
  node.createTopic("narrow", 1);
  node.createTopic("wide", 500);
  const { host } = node;
  const { requests, responses, connections } = host.budgets;
  const warn = (event: string) => expect(event).not.toBe("http-response-invalid");
  const log = { debug() {}, info() {}, warn, error: console.error };
  const dispatcher = new Dispatcher(host, { host: "", port: 0 });
  const gateway = new Gateway(host, dispatcher, null, log);
  host.serveInApi = (...request) => serveDeadJobs(gateway, ...request);
  const links = new Links(host.node.broker.image, () => []);
  const app = createApi(gateway, {} as never, links, () => {}).listen({
    hostname: "127.0.0.1",
    port: 0,
  });
  // A request from `app.handle` has no connection, and would look like one that has been reset.
  const { server } = app;
  if (server === null) throw new Error("the server did not start");
  const requestIP = server.requestIP.bind(server);
  server.requestIP = (request) => requestIP(request) ?? { address: "", port: 0, family: "IPv4" };
  const clock = setInterval(() => node.tick(10), 10);

  afterAll(async () => {
    gateway.stop();
    await app.stop(true);
    clearInterval(clock);
  });

  const handle = (path: string, init: RequestInit = {}) =>
    app.handle(new Request(`http://localhost${path}`, init));
  const post = (path: string, body: object) =>
    handle(path, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(body),
    });

  const writer = new Session(gateway, caller);
  writer.release();
  const records = new RecordList();
  for (let i = 0; i < 10_000; i += 1) records.add(recordOf(1));
  await writeRecords(writer, writer.topic("wide"), records, { acks: -1, partition: 0 });
  return {
    node,
    host,
    requests,
    responses,
    connections,
    log,
    gateway,
    app,
    server,
    handle,
    post,
    writer,
  };
}
