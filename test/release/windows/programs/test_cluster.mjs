// Starts a test cluster from the npm package, and uses it with the client package.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { start } from "pyralog";
import { Client } from "pyralog-client";

const command = ["node_modules/pyralog/cli.js", "--version"];
assert.match(execFileSync(process.execPath, command, { encoding: "utf8" }), /^pyralog \d/);

const cluster = await start({ nodes: 3, topics: { orders: 1 } });
const client = new Client({ bootstrap: cluster.brokers });
const producer = client.producer();
await producer.send({ topic: "orders", value: "tea" });
await cluster.kill(1);
await producer.send({ topic: "orders", value: "milk" });
await cluster.restart(1);
const values = [];
for await (const { records } of client.consumer([{ topic: "orders" }], { untilEnd: true }))
  values.push(...records.map(({ value }) => Buffer.from(value).toString()));
assert.deepEqual(values, ["tea", "milk"]);
await client.close();
await cluster.pause(2);
await cluster.reset();
await cluster.stop();
assert.equal(existsSync(cluster.directory), false);
console.log("the npm package started a cluster");
