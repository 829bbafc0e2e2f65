// A node that cannot reach its peers waits for them and still handles SIGTERM.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Cluster } from "../harness/servers/cluster.ts";

/** Shorter than the proposal timeout: the operator must see a warning before that expires. */
const logWaitMsMax = 10_000;

let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.start(3);
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).kill9()));
});
afterAll(() => cluster?.dispose());

async function waitForLog(id: number, text: string): Promise<void> {
  const deadline = performance.now() + logWaitMsMax;
  while (!cluster.server(id).log().includes(text)) {
    if (performance.now() > deadline) throw new Error(`node ${id} did not log ${text}`);
    await Bun.sleep(20);
  }
}

test("cluster: a node without a quorum stops on SIGTERM, and becomes ready once its peers start", async () => {
  const node = cluster.server(1);
  await node.launch();
  await waitForLog(1, "not-registered");
  // Stale DNS causes the same warning in an ordinary restart.
  expect(node.log()).not.toMatch(/"level":"warn".*pyralog recover/);
  await node.stop();
  expect(node.log()).toContain('"event":"stopped"');
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).launch()));
  await cluster.whenReady();
});

test("cluster: a node that is waiting to bootstrap stops on SIGTERM", async () => {
  await Promise.all([2, 3].map((id) => cluster.server(id).kill9()));
  const node = await cluster.wipe(1);
  await waitForLog(1, "starting");
  await node.stop();
});
