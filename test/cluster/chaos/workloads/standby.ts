// `pyralog mirror` copies topics of the cluster to one more node. Compacted topics
// are left out: a mirror rightly stops if a fault outlasts their short delete.retention.ms.

import { deepEqual, equal } from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { elementAt } from "../../../../src/base/arrays.ts";
import { Client, Time } from "../../../../src/client/client.ts";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import type { Comparison } from "../../../../src/mirror/compare.ts";
import { output, scratchDir } from "../../../harness/process/child.ts";
import { nodeCommand } from "../../../harness/servers/pyralog.ts";
import { Server } from "../../../harness/servers/server.ts";
import { passwordOf } from "../cluster/access.ts";
import { Application } from "./application.ts";
import { deadlineMs, waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

/** The workloads billing and change-capture create these transactional, tiered topics. */
const billingTopics = [
  ...copysetStrategies.map((each) => `invoices.${each}`),
  "postgres.public.journal",
];

type Partitions = readonly { readonly topic: string; readonly partition: number }[];

export class Standby implements Workload {
  readonly applications: Application[] = [];
  readonly #client: Client;
  readonly #partitions: Partitions;
  readonly #mirror: (...args: string[]) => string[];

  private constructor(fixture: Fixture, server: Server, command: string[], partitions: Partitions) {
    const topics = [...new Set(partitions.map(({ topic }) => topic))];
    const flags = ["--from", "cluster", "-b", server.address, "--topics", topics.join()];
    this.#mirror = (...args) => [...command, "mirror", ...args, ...flags];
    this.#client = new Client({ bootstrap: [server.address], retryMs: deadlineMs });
    this.#partitions = partitions;
    this.applications.push(new Application(fixture, "mirror", this.#mirror("run", "--no-groups")));
  }

  /** The topics must exist. */
  static async start(
    this: void,
    fixture: Fixture,
    topics: readonly string[] = billingTopics,
  ): Promise<Standby> {
    const { access, cleanup, logFolder } = fixture;
    const node = { "server.memory_limit": "512MiB", "storage.segment_max_size": 16 * 1024 ** 2 };
    const server = cleanup.adopt(await Server.start({ node }), (each) => {
      writeFileSync(join(logFolder, "standby.log"), each.log());
      return each.dispose();
    });
    const folder = scratchDir("mirror");
    const command = ["env", `XDG_CONFIG_HOME=${folder}`, ...nodeCommand()];
    const profile = async (name: string, ...flags: string[]) =>
      output([...command, "profile", "create", name, ...flags]);
    const ca = join(folder, "ca.crt");
    const password = join(folder, "password");
    writeFileSync(ca, access.ca);
    writeFileSync(password, passwordOf("mirror"));
    const login = ["--tls-ca", ca, "--username", "mirror", "--password-file", password];
    await profile("cluster", "-b", access.members.addresses.join(), ...login);
    // The last profile becomes the current one, which is the destination.
    await profile("standby", "-b", server.address);
    const partitions = [];
    for (const topic of topics)
      for (const partition of (await access.admin.topic(topic)).partitions.keys())
        partitions.push({ topic, partition });
    const standby = new Standby(fixture, server, command, partitions);
    await waitFor("the mirror has created its topics", () =>
      standby.#readEnds().then(() => true, String),
    );
    return standby;
  }

  async #readEnds({ admin }: Pick<Client, "admin"> = this.#client): Promise<readonly number[]> {
    const queries = this.#partitions.map((each) => ({ ...each, timestamp: Time.latest }));
    return (await admin.offsets(queries)).map(({ offset }) => offset);
  }

  async waitForProgress(): Promise<void> {
    const before = await this.#readEnds();
    await waitFor("the mirror copies new records of every partition", async () => {
      const ends = await this.#readEnds();
      const stalled = this.#partitions.filter((_, i) => ends[i] === elementAt(before, i));
      return stalled.length === 0 || stalled;
    });
  }

  async waitForEndsOf(source: Pick<Client, "admin">): Promise<void> {
    const ends = await this.#readEnds(source);
    await waitFor("the mirror has caught up", async () =>
      Bun.deepEquals(await this.#readEnds(), ends),
    );
  }

  /** `verify` also fails if the copy lacks records. */
  async finish(): Promise<string> {
    const text = await output(this.#mirror("verify", "-o", "json"), { timeoutMs: deadlineMs });
    const rows: Comparison[] = JSON.parse(text);
    equal(rows.length, this.#partitions.length);
    deepEqual(
      rows.filter(({ start, records, difference }) => start > 0 || records === 0 || difference),
      [],
    );
    const records = rows.reduce((sum, each) => sum + each.records, 0);
    return `the mirror's ${records} records in ${rows.length} partitions equal the cluster's`;
  }
}
