// How workloads and faults reach the cluster: Kafka clients, HTTP and the command line. A secured cluster
// has these users and ACLs, and a plaintext one ignores the user.

import { equal, ok } from "node:assert/strict";
import type { ClusterHealth } from "../../../../src/admin/health.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import { type Acl, Client, type ClientOptions } from "../../../../src/client/client.ts";
import { Network, networkOptionsOf } from "../../../../src/client/network/network.ts";
import type { NodeDescription } from "../../../../src/api/http/app.ts";
import { BodyWriter, Connection } from "../../../harness/kafka/connection.ts";
import { cli, type CliRun } from "../../../harness/process/cli.ts";
import { basic } from "../../../harness/servers/secured.ts";
import { deadlineMs, waitFor } from "../tasks.ts";
import { type Member, type Members, ports } from "./members.ts";

type Rule = readonly [Acl["permission"], Acl["operation"], Acl["resourceType"], prefix: string];

const rules = {
  load: [["Allow", "All", "Topic", "records-"]],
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
  mirror: ["invoices.", "postgres.", "records-"].flatMap((prefix): Rule[] => [
    ["Allow", "Read", "Topic", prefix],
    ["Allow", "DescribeConfigs", "Topic", prefix],
  ]),
  // The two users of the attacks in test/node/hostile.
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
    this.members = members;
    this.ca = members.pki?.ca ?? "";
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
    const quotas = { producer_byte_rate: 50e6, consumer_byte_rate: 50e6 };
    await this.admin.quotas.alter({ user: "load" }, quotas);
    await this.waitForMetadata();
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

  optionsOf(username: Username, password = passwordOf(username)): ClientOptions {
    const sasl = { mechanism: "SCRAM-SHA-256", username, password } as const;
    return {
      bootstrap: this.members.addresses,
      retryMs: deadlineMs,
      ...(this.members.pki && { tls: { ca: this.ca }, sasl }),
    };
  }

  client(username: Username, password?: string): Client {
    return new Client(this.optionsOf(username, password));
  }

  /** The connections for a `TransactionalProducer`. */
  network(options: Partial<ClientOptions> = {}): Network {
    return new Network(networkOptionsOf({ ...this.optionsOf("admin"), ...options }));
  }

  /** A raw connection of the admin. Throws `ConnectionLost`. With TLS, it waits for a paused node. */
  async connect(address: string): Promise<Connection> {
    if (this.members.pki === null) return Connection.open(address);
    const connection = await Connection.open(address, this.ca);
    const saslHandshake = 17;
    const saslAuthenticate = 36;
    await connection.request(saslHandshake, 1, new BodyWriter().string("PLAIN"));
    const login = new BodyWriter().bytes(Buffer.from(`\0admin\0${passwordOf("admin")}`));
    const code = (await connection.request(saslAuthenticate, 0, login)).int16();
    equal(code, 0, `${address} rejected the login with error code ${code}`);
    return connection;
  }

  /** Returns the topics and leaders that one node knows. */
  async metadataAt({ address }: Member) {
    const network = this.network({ bootstrap: [address] });
    const request = { topics: null, allowAutoTopicCreation: false };
    const flags = {
      includeClusterAuthorizedOperations: false,
      includeTopicAuthorizedOperations: false,
      includeOffsetHistory: false,
      skipsLeaderPings: false,
    };
    const connection = await network.any();
    const response = await connection.call("Metadata", { ...request, ...flags });
    await network.close();
    return response;
  }

  /** Writes `count` records without a key, to all partitions in turn. */
  async fill(topic: string, count: number, valueBytes: number): Promise<void> {
    await using client = this.client("admin");
    const { length } = (await client.admin.topic(topic)).partitions;
    const producer = client.producer();
    const value = new Uint8Array(valueBytes);
    for (let i = 0; i < count; i += 1) {
      producer.enqueue({ topic, partition: i % length, value }, (error) => equal(error, null));
      if (i % (100 * length) === 0) await producer.flush();
    }
    await producer.close();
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

  #urlOf({ host }: Member): string {
    return `${this.members.pki === null ? "http" : "https"}://${host}:${ports.http}`;
  }

  /** Sends `request`, such as "GET /v1/nodes", once. */
  fetch(
    member: Member,
    request: string,
    username = "admin",
    init: Omit<RequestInit, "headers"> & { headers?: Record<string, string> } = {},
  ): Promise<Response> {
    const [method = "", path = ""] = request.split(" ");
    const headers = {
      ...(this.members.pki && basic({ username, password: passwordOf(username) })),
      ...(init.body && { "content-type": "application/json" }),
      ...init.headers,
    };
    return fetch(this.#urlOf(member) + path, { ...init, method, headers, tls: { ca: this.ca } });
  }

  /** Like `fetch`, but retries like a load balancer, and returns the body. */
  async http(username: Username, request: string, options: HttpOptions = {}): Promise<string> {
    let status = 0;
    let text = "";
    await waitFor(`a node serves ${request}`, async () => {
      const member = options.member?.() ?? this.nextMember();
      try {
        const init = { body: JSON.stringify(options.body), signal: AbortSignal.timeout(20_000) };
        const response = await this.fetch(member, request, username, init);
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

  async get<T>(path: string, options?: HttpOptions): Promise<T> {
    return JSON.parse(await this.http("admin", `GET ${path}`, options));
  }

  /** Runs a command against node 1 of a plaintext cluster, and checks its exit code. */
  async cli(command: string, expectedCode = 0): Promise<CliRun> {
    const member = this.members.of(1);
    const env = { PYRALOG_HTTP: this.#urlOf(member), PYRALOG_BOOTSTRAP: member.address };
    const result = await cli(command.split(" "), { env });
    equal(
      result.code,
      expectedCode,
      `${command} exited with ${result.code}: ${result.out}${result.err}`,
    );
    return result;
  }

  /** Returns a function that adds up the machine's samples whose name starts with a pattern. */
  async metrics(member: Member): Promise<(pattern: string) => number> {
    const text = await this.http("admin", "GET /metrics", { member: () => member });
    return (pattern) =>
      text
        .matchAll(new RegExp(`^pyralog_${pattern}\\S* (.+)`, "gm"))
        .reduce((sum, [, value]) => sum + Number(value), 0);
  }

  async metric(member: Member, pattern: string): Promise<number> {
    return (await this.metrics(member))(pattern);
  }

  /** As node 1 reports it. */
  health(): Promise<ClusterHealth> {
    return this.get("/v1/cluster/health", { member: () => this.members.of(1) });
  }

  /** Healthy includes that no rack or machine holds a quorum of the voters or of any copyset. */
  waitForHealth(): Promise<void> {
    const { all } = this.members;
    const nodeCount = all.flatMap(({ nodes }) => nodes).length;
    return waitFor(`the cluster is healthy with ${nodeCount} nodes`, async () => {
      for (const member of all.filter(({ isDrained }) => !isDrained))
        await this.http("admin", "GET /readyz", { member: () => member });
      const { status, reasons, nodes } = await this.health();
      if (status !== "healthy" || nodes.length !== nodeCount) return reasons;
      return (await this.nodes()).find(({ recovering }) => recovering) ?? true;
    });
  }

  async nodes(): Promise<readonly NodeDescription[]> {
    return (await this.get<{ items: NodeDescription[] }>("/v1/nodes")).items;
  }

  waitForNode(id: number, what: string, isMet: (node: NodeDescription) => boolean): Promise<void> {
    return waitFor(`node ${id} is ${what}`, async () => {
      const node = await this.get<NodeDescription>(`/v1/nodes/${id}`);
      return isMet(node) || node;
    });
  }

  async setDrained(member: Member, isDrained: boolean): Promise<void> {
    member.isDrained = isDrained;
    const request = `POST /v1/nodes/${member.id}/${isDrained ? "drain" : "undrain"}`;
    await waitFor(`${request} succeeds`, async () => {
      const response = await this.fetch(this.nextMember(), request);
      return response.ok || response.text();
    });
  }
}
