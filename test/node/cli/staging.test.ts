// A backup that is started for staging.

import { expect, test } from "bun:test";
import { cpSync, rmSync } from "node:fs";
import { Client } from "../../../src/client/client.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { until } from "../../harness/until.ts";
import { startHttp } from "../http/http.ts";

test("recover: with --pause-delays, nothing is delivered or fired until the operator resumes", async () => {
  await using cleanup = new AsyncDisposableStack();
  const backup = cleanup.adopt(scratchDir("backup"), removeScratchDir);
  const { server } = cleanup.adopt(await startHttp(), (node) => node.server.dispose());
  const connect = () => cleanup.use(new Client({ bootstrap: [server.address], retryMs: 60_000 }));
  const production = connect();
  const mails = production.topic("mails", { format: "text" });
  await mails.declare();
  // Neither of production's own settings may end the pause.
  await production.admin.configure({ topic: "mails" }, { "pyralog.delay.paused": false });
  const configure = (...args: string[]) =>
    cli(["cluster", "config", ...args, "--yes", "-b", server.address]);
  expect(await configure("--set", "pyralog.delay.all.paused=false")).toMatchObject({ code: 0 });
  await mails.schedule("report", { id: "report", everyMs: 1000 });
  await server.stop();
  cpSync(server.dataDir, backup, { recursive: true });

  rmSync(server.dataDir, { recursive: true });
  const settings = ["--set", `server.data_dir=${server.dataDir}`, "--set", "server.node_id=1"];
  const recovered = await cli([
    "recover",
    ...settings,
    "--from",
    backup,
    "--pause-delays",
    "--yes",
  ]);
  expect(recovered).toMatchObject({ code: 0, err: expect.stringContaining("schedules wait") });
  await server.start();
  const { admin } = connect();
  const endOf = async () =>
    (await admin.offsets([{ topic: "mails", partition: 0, timestamp: -1 }]))[0]?.offset ?? 0;
  await until(
    "the schedule is overdue",
    async () => (await admin.delays.describe("mails")).latenessMs > 1000,
  );
  expect((await admin.delays.describe("mails")).problem).toContain("pyralog.delay.all.paused");
  const end = await endOf();
  expect(await configure("--unset", "pyralog.delay.all.paused")).toMatchObject({ code: 0 });
  await until("the schedule fires", async () => (await endOf()) > end);
}, 60_000);
