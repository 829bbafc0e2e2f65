import * as providers from "./providers.ts";
import { cancelReminder, remindLater } from "./reminders.ts";
import type { Shop } from "./shop.ts";

export function billOrders(shop: Shop, charge = providers.charge) {
  const { orders, receipts, updates } = shop;
  return orders.consume(
    "billing",
    async ({ value: order, signal }) => {
      const status = await charge(order, signal);
      if (status === "paid") await cancelReminder(shop, order);
      else await remindLater(shop, order);
      await updates.send({ orderId: order.id, status }, { key: order.customer });
      if (status === "paid") await receipts.send(order);
    },
    { concurrency: 12, timeoutMs: 90_000, attempts: 20, deadLetterTopic: "dlq.billing" },
  );
}
