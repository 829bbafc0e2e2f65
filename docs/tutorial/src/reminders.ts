import type { Order, Shop } from "./shop.ts";

const day = 86_400_000;
const idOf = (order: Order) => `${order.customer}/${order.id}`;

export function remindLater({ reminders }: Shop, order: Order, delayMs = 3 * day) {
  return reminders.send(order, { id: idOf(order), delayMs });
}

export function cancelReminder({ reminders }: Shop, order: Order) {
  return reminders.cancel({ id: idOf(order) });
}

export function sendReminders({ reminders, updates }: Shop) {
  return reminders.work(async ({ value: order }) => {
    // A real shop checks here that the order is still unpaid.
    await updates.send({ orderId: order.id, status: "please pay" }, { key: order.customer });
  });
}
