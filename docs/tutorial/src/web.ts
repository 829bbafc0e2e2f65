import { fileURLToPath } from "node:url";
import express from "express";
import { z } from "zod";
import { Order, type Shop } from "./shop.ts";

const page = fileURLToPath(new URL("../public/", import.meta.url));

export function createApp({ orders, updates }: Shop, linksUrl: string) {
  const app = express();
  // A real shop checks here that the request has the login of this customer.
  app.use("/customers/:customer", express.static(page), express.json());

  app.post("/customers/:customer/orders", async (request, response) => {
    const { data: order, error } = Order.safeParse({ ...request.body, ...request.params });
    if (error) return response.status(400).json({ error: z.prettifyError(error) });
    await orders.send(order, { key: order.customer });
    response.status(202).json({ accepted: order.id });
  });

  app.post("/customers/:customer/link", async (request, response) => {
    const { path } = await updates.link({ key: request.params.customer });
    response.json({ url: linksUrl + path });
  });
  return app;
}
