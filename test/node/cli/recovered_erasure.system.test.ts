// An erasure that is pending when `pyralog recover` forms a new cluster.

import { expect, test } from "bun:test";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { keyErasureConfig } from "../../../src/contracts/operations/keys.ts";
import { cli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const key = "alice";
const waitMs = 60_000;

test("recover: a key is not erased while the data from before the recovery is on the node", async () => {
  await using stack = new AsyncDisposableStack();
  const kafka = { "log.cleaner.backoff.ms": 200 };
  const server = stack.adopt(await Server.start({ kafka }), (each) => each.dispose());
  const connect = () => stack.use(new Client({ bootstrap: [server.address] })).topic("ledger");
  const old = connect();
  await old.declare({ partitions: 1, orderBy: "key", configs: { [keyErasureConfig]: "true" } });
  await old.send("secret", { key });
  await old.erase({ key });
  await server.stop();
  const settings = ["--set", `server.data_dir=${server.dataDir}`, "--set", "server.node_id=1"];
  expect(await cli(["recover", ...settings, "--yes"])).toMatchObject({ code: 0 });
  await server.start();

  const ledger = connect();
  expect(await ledger.read({ key })).toMatchObject({ records: [], wasErased: true });
  await ledger.declare({ configs: { "max.compaction.lag.ms": "10000" } });
  const status = () => ledger.erasure({ key });
  const isBlocked = async () => (await status()).waitsFor?.includes("before-recovery-") === true;
  await until("the erasure waits for the old data", isBlocked, waitMs);
  for (const name of readdirSync(server.dataDir))
    if (name.startsWith("before-recovery-"))
      rmSync(join(server.dataDir, name), { recursive: true });
  await until("the key is erased", async () => (await status()).state === "erased", waitMs);
}, 150_000);
