// Stand-ins for a bank and a mail service. Both are slow, and one call in ten fails.

import { setTimeout as sleep } from "node:timers/promises";
import { PermanentError } from "pyralog-client";
import type { Order } from "./shop.ts";

async function call(provider: string, signal: AbortSignal) {
  await sleep(100 + 400 * Math.random(), null, { signal });
  if (Math.random() < 0.1) throw new Error(`the ${provider} is busy`);
}

export async function charge(order: Order, signal: AbortSignal): Promise<"paid" | "declined"> {
  // Give a real bank the order's customer and ID as an idempotency key.
  await call("bank", signal);
  if (order.cents > 100_000) return "declined";
  console.log(`charged order ${order.id}`);
  return "paid";
}

export async function sendEmail(order: Order, signal: AbortSignal): Promise<void> {
  // Give a real mail service the same idempotency key as the bank.
  await call("mail service", signal);
  if (order.email.endsWith(".invalid")) throw new PermanentError(`${order.email} does not exist`);
  console.log(`emailed order ${order.id}`);
}
