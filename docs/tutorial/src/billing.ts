import * as providers from "./providers.ts";
import type { Shop } from "./shop.ts";

export function billOrders({ orders, receipts, updates }: Shop, charge = providers.charge) {
  return orders.consume(
    "billing",
    async ({ value: order, signal }) => {
      const status = await charge(order, signal);
      await updates.send({ orderId: order.id, status }, { key: order.customer });
      if (status === "paid") await receipts.send(order);
    },
    { concurrency: 12, timeoutMs: 90_000, attempts: 20, deadLetterTopic: "dlq.billing" },
  );
}
