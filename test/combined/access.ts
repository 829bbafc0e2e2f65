// The scenario's users, their ACLs, and their connections over TLS with SCRAM.

import { ok } from "node:assert/strict";
import { elementAt } from "../../src/base/arrays.ts";
import { type Acl, Client } from "../../src/client/client.ts";
import type { Member, Members } from "../chaos/cluster/members.ts";
import { basic } from "../harness/servers/secured.ts";
import { deadlineMs, waitFor } from "./tasks.ts";

export const httpPort = 8080;

type Rule = readonly [Acl["permission"], Acl["operation"], Acl["resourceType"], prefix: string];

const rules = {
  shop: [["Allow", "Write", "Topic", "orders."]],
  billing: [
    ["Allow", "Read", "Topic", "orders."],
    ["Allow", "Write", "Topic", "invoices."],
    ["Allow", "Write", "Topic", "balances."],
    ["Allow", "Read", "Group", "billing"],
    ["Allow", "Write", "TransactionalId", "billing"],
  ],
  connect: [
    ["Allow", "All", "Topic", "connect-"],
    ["Allow", "Write", "Topic", "postgres."],
    ["Allow", "Read", "Group", "connect"],
    ["Allow", "Write", "TransactionalId", "connect-"],
  ],
  auditor: ["orders.", "invoices.", "balances.", "postgres.", "dlq."].map(
    (prefix): Rule => ["Allow", "Read", "Topic", prefix],
  ),
  worker: [
    ["Allow", "Write", "Topic", "jobs"],
    ["Allow", "Read", "Topic", "jobs"],
    ["Allow", "Read", "Group", "workers"],
  ],
  mirror: ["invoices.", "postgres."].flatMap((prefix): Rule[] => [
    ["Allow", "Read", "Topic", prefix],
    ["Allow", "DescribeConfigs", "Topic", prefix],
  ]),
  // The two users of the attacks in test/hostile.
  guest: [],
  tenant: [["Allow", "All", "Topic", "t-"]],
  // A node that had the first rule without the others would let this user in.
  denied: [
    ["Allow", "All", "Topic", "orders."],
    ["Deny", "Read", "Topic", "orders."],
    ["Deny", "Write", "Topic", "orders."],
  ],
} satisfies Record<string, readonly Rule[]>;

type Username = keyof typeof rules | "admin";

interface HttpOptions {
  readonly body?: object;
  /** The expected statuses. Default: any success. */
  readonly statuses?: readonly number[];
  /** Selects the node of each attempt. Default: `nextMember`. */
  readonly member?: () => Member;
}

export function passwordOf(username: string): string {
  return `password-of-${username}`;
}

export class Access {
  readonly members: Members;
  readonly admin: Client["admin"];
  readonly ca: string;
  #requestCount = 0;

  constructor(members: Members) {
    ok(members.security !== null);
    this.members = members;
    this.ca = members.security.credentials.tls.ca;
    this.admin = this.client("admin").admin;
  }

  async createUsers(): Promise<void> {
    for (const [username, granted] of Object.entries<readonly Rule[]>(rules)) {
      await this.admin.users.setPassword(username, passwordOf(username));
      if (granted.length === 0) continue;
      await this.admin.acls.create(
        granted.map(([permission, operation, resourceType, resourceName]) => ({
          principal: `User:${username}`,
          host: "*",
          patternType: "Prefixed",
          permission,
          operation,
          resourceType,
          resourceName,
        })),
      );
    }
  }

  /** Waits until every node has applied the users, ACLs and topics created so far. */
  async waitForMetadata(): Promise<void> {
    const indexes = () =>
      Promise.all(
        this.members.all.map(async (member): Promise<number> => {
          return JSON.parse(await this.http("admin", "GET /v1/cluster", { member: () => member }))
            .metadataIndex;
        }),
      );
    const target = Math.max(...(await indexes()));
    await waitFor(
      "all nodes have the metadata",
      async () => Math.min(...(await indexes())) >= target,
    );
  }

  client(username: Username, password = passwordOf(username)): Client {
    return new Client({
      bootstrap: this.members.addresses,
      retryMs: deadlineMs,
      tls: { ca: this.ca },
      sasl: { mechanism: "SCRAM-SHA-256", username, password },
    });
  }

  javaProperties(username: Username): Record<string, string> {
    const login = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    return {
      "bootstrap.servers": this.members.addresses.join(),
      "security.protocol": "SASL_SSL",
      "ssl.truststore.type": "PEM",
      "ssl.truststore.certificates": this.ca.replaceAll("\n", "\\n"),
      "sasl.mechanism": "SCRAM-SHA-256",
      "sasl.jaas.config": `${login} username="${username}" password="${passwordOf(username)}";`,
    };
  }

  /** Takes turns among the machines that run, if any does. */
  nextMember(): Member {
    const running = this.members.all.filter(({ server }) => server.running);
    const choices = running.length > 0 ? running : this.members.all;
    this.#requestCount += 1;
    return elementAt(choices, this.#requestCount % choices.length);
  }

  /** Sends `request`, such as "GET /v1/nodes", and returns the body. Retries like a load balancer. */
  async http(username: Username, request: string, options: HttpOptions = {}): Promise<string> {
    const [method = "", path = ""] = request.split(" ");
    let [status, text] = [0, ""];
    await waitFor(`a node serves ${request}`, async () => {
      const { host } = options.member?.() ?? this.nextMember();
      try {
        const response = await fetch(`https://${host}:${httpPort}${path}`, {
          method,
          headers: {
            ...basic({ username, password: passwordOf(username) }),
            ...(options.body && { "content-type": "application/json" }),
          },
          body: JSON.stringify(options.body),
          tls: { ca: this.ca },
          signal: AbortSignal.timeout(20_000),
        });
        [status, text] = [response.status, await response.text()];
        return status < 500 || text;
      } catch (error) {
        return String(error);
      }
    });
    const message = `${request} returned ${status} to ${username}: ${text}`;
    ok(options.statuses?.includes(status) ?? status < 300, message);
    return text;
  }
}
