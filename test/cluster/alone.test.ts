// A node that hears from none of its others: it waits for them, and stops when it is told to.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Cluster } from "../harness/servers/cluster.ts";

/** Less than a proposal waits before it is refused: a person is told sooner. */
const saidMsMax = 10_000;

let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.start(3);
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).kill9()));
});
afterAll(() => cluster?.dispose());

async function said(id: number, words: string): Promise<void> {
  const deadline = performance.now() + saidMsMax;
  while (!cluster.server(id).log().includes(words)) {
    if (performance.now() > deadline) throw new Error(`node ${id} never says ${words}`);
    await Bun.sleep(20);
  }
}

test("cluster: a node that finds no majority ends at SIGTERM, and with the others it is ready", async () => {
  const node = cluster.server(1);
  await node.launch();
  await said(1, "not-registered");
  await node.stop();
  expect(node.log()).toContain('"event":"stopped"');
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).launch()));
  await cluster.whenReady();
});

test("cluster: a new node that waits for its founders ends at SIGTERM", async () => {
  await Promise.all([2, 3].map((id) => cluster.server(id).kill9()));
  const node = await cluster.wipe(1);
  await said(1, "starting");
  await node.stop();
});
