// Turns on every security feature in a chaos cluster. The load runs as a user with an ACL and a
// quota, and must authenticate again every few seconds.

import { Client } from "../../../src/client/client.ts";
import { Pki } from "../../harness/servers/pki.ts";
import { admin } from "../../harness/servers/secured.ts";
import type { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const user = { username: "load", password: "password-of-load" };
const quotaBytes = 50_000_000;

export class Security {
  readonly #pki: Pki;
  completedSteps = 0;

  private constructor(pki: Pki) {
    this.#pki = pki;
  }

  static async create(folder: string, hosts: readonly string[]): Promise<Security> {
    return new Security(await Pki.create(folder, hosts));
  }

  get settings() {
    return { ...this.#pki.settings, "kafka.connections_max_reauth_ms": 3000 };
  }

  get credentials() {
    return { tls: { ca: this.#pki.ca }, sasl: { mechanism: "SCRAM-SHA-256", ...user } } as const;
  }

  async addUser(bootstrap: readonly string[]): Promise<void> {
    await using client = new Client({
      bootstrap,
      ...this.credentials,
      sasl: { mechanism: "PLAIN", ...admin },
    });
    await client.admin.users.setPassword(user.username, user.password);
    await client.admin.acls.create([
      {
        resourceType: "Topic",
        resourceName: "round-",
        patternType: "Prefixed",
        principal: `User:${user.username}`,
        host: "*",
        operation: "All",
        permission: "Allow",
      },
    ]);
    await client.admin.quotas.alter(
      { user: user.username },
      { producer_byte_rate: quotaBytes, consumer_byte_rate: quotaBytes },
    );
  }

  /** Takes the next step of the rotation. After the last, it keeps reissuing the certificate. */
  async rotate(servers: readonly Server[]): Promise<void> {
    const step = this.#pki.rotationSteps[this.completedSteps];
    // A node may notice the files before the signal.
    const logLengths = servers.map((server) => [server, server.log().length] as const);
    await (step?.() ?? this.#pki.issue("node", 1));
    for (const [server, logLength] of logLengths) {
      process.kill(server.pid, "SIGHUP");
      await until("the node has reloaded", () =>
        server.log().includes("peer certificates", logLength),
      );
    }
    if (step !== undefined) this.completedSteps += 1;
  }
}
