import { readFileSync } from "node:fs";
import { Client } from "pyralog-client";
import { billOrders } from "./billing.ts";
import { sendReceipts } from "./receipts.ts";
import { sendReminders } from "./reminders.ts";
import { openShop } from "./shop.ts";
import { createApp } from "./web.ts";

const {
  PORT = "3000",
  CLUSTER_BOOTSTRAP = "127.0.0.1:9092",
  CLUSTER_USER: username,
  CLUSTER_PASSWORD: password = "",
  CLUSTER_CA_FILE: caFile,
  PUBLIC_LINKS_URL = "http://127.0.0.1:8080",
} = process.env;

const client = new Client({
  bootstrap: CLUSTER_BOOTSTRAP.split(","),
  sasl: username ? { mechanism: "SCRAM-SHA-256", username, password } : undefined,
  tls: caFile ? { ca: readFileSync(caFile) } : false,
});
const shop = await openShop(client);
for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => client.close());

const server = createApp(shop, PUBLIC_LINKS_URL).listen(Number(PORT));
server.on("listening", () => console.log(`listening on port ${PORT}`));
try {
  await Promise.all([billOrders(shop), sendReceipts(shop), sendReminders(shop)]);
} finally {
  await client.close();
  server.close();
  server.closeAllConnections();
}
