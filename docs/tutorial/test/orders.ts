import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { start } from "pyralog";
import { Client, PermanentError, type Received, type Topic } from "pyralog-client";
import { billOrders } from "../src/billing.ts";
import { sendReceipts } from "../src/receipts.ts";
import { remindLater, sendReminders } from "../src/reminders.ts";
import { openShop } from "../src/shop.ts";

const order = { id: "1", customer: "ada", email: "ada@example.com", cents: 1250 };

async function setUp(t: TestContext) {
  const cluster = await start();
  const client = new Client(await cluster.clientOptions());
  t.after(() => client.close().finally(cluster.stop));
  return { cluster, client, shop: await openShop(client) };
}

/** Waits for the first records of a topic. */
async function read<T>(topic: Topic<T>, count: number) {
  const records: Received<T>[] = [];
  const stop = new AbortController();
  const add = (record: Received<T>) => records.push(record) === count && stop.abort();
  await topic.consume("test", add, { signal: stop.signal });
  return records;
}

test("an order is paid although the bank fails once", { timeout: 60_000 }, async (t) => {
  const { cluster, shop } = await setUp(t);
  const charge = t.mock.fn(async () => "paid" as const);
  charge.mock.mockImplementationOnce(() => Promise.reject(new Error("the bank is busy")));
  // The client must send the order again, and the cluster must not store it twice.
  await cluster.loseResponses("Produce");
  await shop.orders.send(order, { key: order.customer });

  void billOrders(shop, charge);
  void sendReceipts(shop, async () => {});

  const statuses = (await read(shop.updates, 2)).map(({ value }) => value.status);
  assert.deepEqual(statuses, ["paid", "receipt sent"]);
  assert.equal(charge.mock.callCount(), 2);
});

test("only an order that stays unpaid gets a reminder", { timeout: 60_000 }, async (t) => {
  const { shop } = await setUp(t);
  const unpaid = { ...order, id: "2" };
  for (const each of [order, unpaid, order]) await shop.orders.send(each, { key: "ada" });
  const charge = t.mock.fn(async (): Promise<"paid" | "declined"> => "declined");
  charge.mock.mockImplementationOnce(async () => "paid", 2);

  void billOrders(shop, charge);
  void sendReminders(shop);

  await read(shop.updates, 3);
  assert.equal((await shop.reminders.delays()).count, 1);
  // A reminder with the same ID replaces the waiting one, so the test need not wait for days.
  await remindLater(shop, unpaid, 0);
  const [update] = await read(shop.updates, 1);
  assert.deepEqual(update.value, { orderId: "2", status: "please pay" });
  assert.equal((await shop.reminders.delays()).count, 0);
});

test("a receipt that cannot be sent becomes a dead letter", { timeout: 60_000 }, async (t) => {
  const { client, shop } = await setUp(t);
  await shop.receipts.send(order);

  void sendReceipts(shop, () => Promise.reject(new PermanentError("no such address")));

  const [letter] = await read(client.topic("dlq.receipts"), 1);
  assert.deepEqual(letter.value, order);
  assert.match(letter.headers["__dlq.errors.message"], /no such address/);
});
