import * as providers from "./providers.ts";
import type { Shop } from "./shop.ts";

export function sendReceipts({ receipts, updates }: Shop, sendEmail = providers.sendEmail) {
  return receipts.work(
    async ({ value: order, signal }) => {
      await sendEmail(order, signal);
      await updates.send({ orderId: order.id, status: "receipt sent" }, { key: order.customer });
    },
    { concurrency: 20, timeoutMs: 90_000 },
  );
}
