// Users with valid logins run the attacks of test/node/hostile, one at a time and each against a random
// node. The other workloads must not notice, and resources.ts checks the nodes' memory.

import { connect } from "node:tls";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Random } from "../payload.ts";
import { attacks, launchWith } from "../../../node/hostile/attacks.ts";
import { partitions, type Pool } from "../../../node/hostile/target.ts";
import type { Access } from "../cluster/access.ts";
import { ports } from "../cluster/members.ts";
import { waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

/** These send a fixed amount on each connection, so the constants below bound their rate. */
const attackNames = [
  "unfinished Kafka requests",
  "unread Kafka fetches",
  "Kafka connections of a user",
  "unfinished HTTP bodies",
  "unread event streams",
  "requests with too many names",
  "invalid frame lengths",
  "unfinished NDJSON lines",
  "wrong passwords with unread bodies",
] as const satisfies readonly (keyof typeof attacks)[];
const connectionsMax = 16;
const attackMs = 5000;
const pauseMs = 1000;

/** The attackers must hold this much of each pool at some time, or they were harmless. */
const heldBytesMin = { connections: 100_000, requests: 10e6, responses: 1e6 };

export class Hostile implements Workload {
  readonly #access: Access;
  readonly #random: Random;
  /** By pool, the most that an attacker has held on one node. */
  readonly #peakBytes = new Map<string, number>();
  #attackCount = 0;
  #isStopped = false;

  private constructor({ access, seed, tasks }: Fixture) {
    this.#access = access;
    this.#random = new Random(seed, 3);
    tasks.repeat("an attack", pauseMs, () => (this.#isStopped ? undefined : this.#attack(tasks)));
  }

  static async start(this: void, fixture: Fixture): Promise<Hostile> {
    const { access } = fixture;
    for (const name of ["t-reads", "t-writes"])
      await access.admin.createTopic({ name, partitions });
    await access.waitForMetadata();
    await using client = access.client("tenant");
    const producer = client.producer();
    const value = "x".repeat(900_000);
    for (let i = 0; i < 3 * partitions; i += 1)
      await producer.send({ topic: "t-reads", partition: i % partitions, value });
    return new Hostile(fixture);
  }

  async #attack(tasks: Fixture["tasks"]): Promise<void> {
    const { members, ca } = this.#access;
    const attack = attacks[elementAt(attackNames, this.#attackCount % attackNames.length)];
    const member = elementAt(members.all, this.#random.below(members.all.length));
    const port = attack.listener === "http" ? ports.http : ports.kafka;
    const dial = (localAddress: string) => {
      const options = { host: member.host, port, localAddress, ca };
      return connect(options);
    };
    const stop = launchWith(dial, { ...attack, count: Math.min(attack.count, connectionsMax) });
    await Bun.sleep(attackMs / 2);
    // During a fault, this can take longer than the attack.
    tasks.spawn("a look at the pools", async () => {
      for (const { pool, held } of await this.#holdings())
        this.#peakBytes.set(pool, Math.max(held, this.#peakBytes.get(pool) ?? 0));
    });
    await Bun.sleep(attackMs / 2);
    stop();
    this.#attackCount += 1;
  }

  /** Leaves out the state pool, where the entry of the tenant's producer outlasts its connection. */
  async #holdings(): Promise<{ pool: string; owner: string; held: number }[]> {
    const health = await this.#access.http("admin", "GET /v1/cluster/health");
    const nodes: { pools?: readonly Pool[] }[] = JSON.parse(health).nodes;
    return nodes
      .flatMap(({ pools }) => pools ?? [])
      .filter(({ name }) => name !== "state")
      .flatMap(({ name, holders }) => holders.map((holder) => ({ pool: name, ...holder })))
      .filter(({ owner }) => /guest|tenant|127\.0\.0\.[23]$/.test(owner));
  }

  async finish(): Promise<string> {
    const pools = Object.entries(heldBytesMin);
    const peakOf = (pool: string) => this.#peakBytes.get(pool) ?? 0;
    await waitFor(
      "every attack has run, and the attackers have held memory in each pool",
      () =>
        (this.#attackCount >= attackNames.length &&
          pools.every(([pool, bytes]) => peakOf(pool) >= bytes)) || [...this.#peakBytes],
    );
    this.#isStopped = true;
    await waitFor("the nodes have released the attackers' memory", async () => {
      const holdings = await this.#holdings();
      return holdings.length === 0 || holdings;
    });
    const peaks = pools.map(([pool]) => `${(peakOf(pool) / 1e6).toFixed(1)} MB of ${pool}`);
    return `${this.#attackCount} attacks held up to ${peaks.join(", ")} on a node, all released`;
  }
}
