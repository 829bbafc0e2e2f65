// The reset of a queue that does not know which of its jobs were canceled. A queue of this version forgets
// that only after millions of jobs, so the previous release writes this one.

import { expect, test } from "bun:test";
import { node } from "../../harness/servers/pyralog.ts";
import { Server } from "../../harness/servers/server.ts";
import { previousExecutable } from "../../harness/tools/releases.ts";
import { send } from "../http/http.ts";
import { ConsolePage, launch } from "./browser.ts";
import { TestQueue } from "./queue_screens.ts";

test("console: a reset that can run canceled jobs needs its checkbox", async () => {
  await using cleanup = new AsyncDisposableStack();
  const server = cleanup.adopt(await Server.create({}, node), (each) => each.dispose());
  const base = () => [...server.log().matchAll(/HTTP\s+(http:\S+)/g)].at(-1)?.[1] ?? "";
  const call = async (method: string, path: string, body?: unknown) =>
    (await send(base() + path, method, body)).body;
  server.executable = [previousExecutable()];
  await server.start();
  const queue = await TestQueue.declare({ call }, "old", { trackJobs: true });
  for (const id of ["done", "canceled"]) await queue.send(id, id);
  await queue.settle("accept", 1);
  await queue.post("cancel-jobs", { id: "canceled" });
  await server.stop();
  server.executable = null;
  await server.start();

  await using browser = await launch();
  const ui = await ConsolePage.open(browser, base(), "/console/queues/old");
  await ui.click("Reset offsets");
  await ui.fill({ "Reset to": "earliest" });
  await ui.see("may include canceled jobs");
  expect(await ui.page.locator("dialog [type=submit]").isDisabled()).toBe(true);
  await ui.scope.getByLabel("Let canceled jobs and duplicates run").check();
  await ui.submit();
  await ui.see(/done\s*waiting.*canceled\s*waiting/, ui.page.getByLabel("Found jobs").first());
  expect(ui.errors).toEqual([]);
});
