import type { Client } from "pyralog-client";
import { z } from "zod";

export const Order = z.object({
  id: z.string().regex(/^[\w-]{1,100}$/),
  customer: z.string().regex(/^[\w-]{1,100}$/),
  email: z.email(),
  cents: z.int().positive(),
});
export type Order = z.infer<typeof Order>;

export interface Update {
  orderId: string;
  status: "paid" | "declined" | "receipt sent" | "please pay";
}

export async function openShop(client: Client) {
  const orders = client.topic("orders", { schema: Order });
  const receipts = client.queue("receipts", { schema: Order });
  const reminders = client.queue("reminders", { schema: Order });
  const updates = client.topic<Update>("updates");

  await orders.declare({ partitions: 12 });
  await receipts.declare({ attempts: 10, backoffMs: 1000 });
  await reminders.declare();
  await updates.declare();
  await client.topic("dlq.billing").declare({ configs: { "retention.ms": -1 } });
  return { orders, receipts, reminders, updates };
}
export type Shop = Awaited<ReturnType<typeof openShop>>;
