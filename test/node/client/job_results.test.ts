// Many large results, and the requests of lookups and waits, on a real node with the least memory.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { Client, JobError } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { resultsTopicOf } from "../../../src/contracts/log/results.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { range, start } from "./handlers_fixture.ts";

const validate = (value: unknown) => ({ value });
const result = { "~standard": { version: 1, vendor: "test", validate } } as const;
let server: Server;
let client: Client;

beforeAll(async () => {
  const node = { "server.memory_limit": "512MB", "kafka.log_retention_check_interval_ms": 200 };
  server = await Server.create({ node });
  await server.start();
  client = new Client({ bootstrap: [server.address] });
});
afterAll(async () => {
  await client.close();
  await server.dispose();
});

async function newQueue(name: string) {
  const queue = client.queue(name, { result });
  await queue.declare();
  return queue;
}

test("job results: 20 MB of them are kept, until the retention of their topic removes the oldest", async () => {
  const queue = await newQueue("large");
  const resultOf = (id: unknown) => String(id).padEnd(15_000, ".");
  const ids = range(1400).map((n) => `job-${n}`);
  await Promise.all(ids.map((id) => queue.send(1, { id })));
  await queue.work(({ id }) => resultOf(id), { untilEmpty: true, concurrency: 1400 });
  const all = await Promise.all(ids.map((id) => queue.result({ id })));
  expect(all.filter((each, i) => each !== resultOf(ids[i]))).toEqual([]);
  expect(server.log()).not.toContain("request-too-large");

  await client.admin.configureTopic(resultsTopicOf("large"), { "retention.ms": "1" });
  await until("retention has run", async () => {
    return (await queue.lookUp({ id: "job-0" }))?.isResultDropped === true;
  });
  const error = await rejectionOf(queue.result({ id: "job-0" }));
  expect(error).toBeInstanceOf(JobError);
  expect(error).toMatchObject({ kind: "no-result", message: expect.stringContaining("newer") });
}, 30_000);

test("job results: concurrent lookups and waits share requests, and a wait outlasts a restart", async () => {
  const queue = await newQueue("shared");
  const ids = range(50).map((n) => `job-${n}`);
  await Promise.all(ids.map((id) => queue.send(id, { id })));
  using calls = spyOn(Connection.prototype, "request");
  const countOf = () => calls.mock.calls.filter(([api]) => api.name === "DescribeJobs").length;
  const found = await Promise.all(ids.map((id) => queue.lookUp({ id })));
  expect([found.map((job) => job?.value), countOf()]).toEqual([ids, 1]);
  const results = Promise.all(ids.map((id) => queue.result({ id })));
  const early = await rejectionOf(queue.result({ id: "job-0", timeoutMs: 400 }));
  expect(early).toMatchObject({ kind: "timed-out", message: expect.stringContaining("waiting") });
  expect(countOf()).toBeLessThan(6);
  await server.kill9();
  await server.start();
  const worker = start((signal) => queue.work(({ value }) => value, { signal }));
  expect(await results).toEqual(ids);
  await worker.stop();
}, 30_000);
