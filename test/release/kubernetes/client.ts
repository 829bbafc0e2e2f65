// Runs in a pod, because the machine of the test may have no route to the nodes.
//
//   write              produces until the file /scratch/stop exists
//   verify             reads what `write` has sent
//   certificate HOST   prints the fingerprint of that node's certificate

import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { connect } from "node:tls";
import { Client } from "../../../src/client/client.ts";
import { until } from "../../harness/until.ts";
import { verifyWrites, writeDuring } from "../numbered_writes.ts";

const [command, host = ""] = process.argv.slice(2);
const ca = readFileSync("/secrets/ca.crt", "utf8");
const password = readFileSync("/secrets/admin.password", "utf8").trim();
const sent = Bun.file("/scratch/sent.json");
const client = new Client({
  bootstrap: ["pyralog-clients:9092"],
  tls: { ca },
  sasl: { mechanism: "SCRAM-SHA-256", username: "admin", password },
});

if (command === "write") {
  const whenStopped = () => until("the test ends", () => existsSync("/scratch/stop"), Infinity);
  await sent.write(JSON.stringify(await writeDuring(client, whenStopped)));
} else if (command === "verify") await verifyWrites(client, await sent.json());
else {
  const socket = connect({ host, port: 9092, ca });
  await once(socket, "secureConnect");
  console.log(socket.getPeerCertificate().fingerprint256);
}
process.exit();
