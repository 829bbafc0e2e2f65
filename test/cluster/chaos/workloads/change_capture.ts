// Debezium streams two PostgreSQL tables through a Kafka Connect worker, as an exactly-once source.
// Each database transaction changes some rows of `accounts`, whose topic is compacted. It then
// appends its number to `journal`, whose topic shows any loss or duplicate.

import { ok } from "node:assert/strict";
import type { SQL } from "bun";
import { Random } from "../payload.ts";
import { Application, connectCommand } from "./application.ts";
import { startPostgres } from "./postgres.ts";
import { deadlineMs, waitFor } from "../tasks.ts";
import { SequenceTopic, TableTopic, textOf } from "./topics.ts";
import type { Fixture, Workload } from "../workload.ts";

const connectUrl = "http://127.0.0.1:8083";
const connectorUrl = `${connectUrl}/connectors/postgres`;
/** Debezium reads these in its initial snapshot. */
const initialRows = 500;
const rowsPerUpdate = 8;

const connector = {
  "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
  "exactly.once.support": "required",
  "database.hostname": "127.0.0.1",
  "database.user": "postgres",
  "database.dbname": "postgres",
  "plugin.name": "pgoutput",
  "topic.prefix": "postgres",
  "poll.interval.ms": 2000,
};

function workerProperties({ access }: Fixture): Record<string, string | number | boolean> {
  const properties: Record<string, string | number | boolean> = {
    "group.id": "connect",
    "exactly.once.source.support": "enabled",
    listeners: connectUrl,
    "plugin.discovery": "service_load",
    "scheduled.rebalance.max.delay.ms": 0,
    "fetch.max.wait.ms": 1500,
    "offset.storage.partitions": 1,
    "status.storage.partitions": 1,
    // A task that starts during an outage fails for good once one of these expires. The first is
    // only three seconds by default.
    "worker.sync.timeout.ms": deadlineMs,
    "default.api.timeout.ms": deadlineMs,
    "admin.default.api.timeout.ms": deadlineMs,
    // A restarted worker reads its offsets only after the transaction of a killed task has timed out.
    "producer.transaction.timeout.ms": (2 * deadlineMs) / 3,
    // Java's admin client notices that a request to a lost machine has timed out only when it next
    // wakes up. The metadata refresh does that, by default after five minutes.
    "metadata.max.age.ms": 10_000,
    "admin.metadata.max.age.ms": 10_000,
  };
  for (const store of ["config", "offset", "status"])
    properties[`${store}.storage.topic`] = `connect-${store}`;
  for (const part of ["key", "value"]) {
    properties[`${part}.converter`] = "org.apache.kafka.connect.json.JsonConverter";
    properties[`${part}.converter.schemas.enable`] = false;
  }
  for (const client of ["", "producer.", "consumer.", "admin."])
    for (const [key, value] of Object.entries(access.javaProperties("connect")))
      properties[client + key] = value;
  return properties;
}

/** Returns the response's body, or the error while the worker is down. */
function callConnect(url: string, request: RequestInit = {}): Promise<string> {
  return fetch(url, { ...request, headers: { "content-type": "application/json" } })
    .then((response) => response.text())
    .catch(String);
}

export class ChangeCapture implements Workload {
  readonly applications: Application[] = [];
  readonly #sql: SQL;
  readonly #random: Random;
  readonly #journal: SequenceTopic;
  readonly #accounts: TableTopic;
  /** Includes the transaction in flight. */
  #transactionCount = 0;
  #isPaused = true;

  private constructor(fixture: Fixture, sql: SQL) {
    const { access, seed } = fixture;
    this.applications.push(
      Application.withProperties(fixture, "connect", connectCommand(), workerProperties(fixture)),
    );
    this.#sql = sql;
    this.#random = new Random(seed, 2);
    this.#journal = new SequenceTopic(
      access,
      "postgres.public.journal",
      1,
      ({ value }) => JSON.parse(textOf(value)).after.number,
    );
    this.#accounts = new TableTopic(access, "postgres.public.accounts", 2);
  }

  static async start(this: void, fixture: Fixture): Promise<ChangeCapture> {
    const capture = new ChangeCapture(fixture, await startPostgres(fixture));
    await capture.#start(fixture);
    return capture;
  }

  async #start(fixture: Fixture): Promise<void> {
    await this.#accounts.create("per_record_hybrid");
    await this.#journal.create(fixture, {});
    await this.#sql`create table accounts (id int primary key, balance int, owner text)`;
    await this.#sql`create table journal (number int primary key)`;
    await this
      .#sql`insert into accounts select id, 0, null from generate_series(1, ${initialRows}::int) id`;
    await this.#write();
    await waitFor("Connect accepts the connector", async () => {
      const text = await callConnect(`${connectorUrl}/config`, {
        method: "PUT",
        body: JSON.stringify(connector),
      });
      return text.startsWith('{"name"') || text;
    });
    // Connect never restarts a failed task, so that would be a manual step.
    fixture.tasks.repeat("the connector", 5000, async () => {
      const status = await callConnect(`${connectorUrl}/status`);
      ok(!status.includes('"FAILED"'), status);
    });
    await this.#journal.waitForCount(1);
    fixture.tasks.repeat("a database transaction", 300, async () => {
      if (!this.#isPaused) await this.#write();
    });
  }

  /** The updated range moves up, so older rows keep their last state through many compactions. */
  async #write(): Promise<void> {
    const number = this.#transactionCount;
    this.#transactionCount += 1;
    const randomId = () =>
      initialRows / 2 + Math.floor(number / 4) + this.#random.below(initialRows);
    const first = randomId();
    await this.#sql.begin(async (sql) => {
      await sql`
        insert into accounts
        select id, 1, ${`owner ${number}`}::text
        from generate_series(${first}::int, ${first + rowsPerUpdate - 1}::int) id
        on conflict (id) do update set balance = accounts.balance + 1, owner = excluded.owner`;
      await sql`delete from accounts where id = ${randomId()}`;
      await sql`insert into journal values (${number})`;
    });
  }

  waitForProgress(): Promise<void> {
    this.#isPaused = false;
    return this.#journal.waitForCount(this.#transactionCount + 1);
  }

  async checkpoint(): Promise<void> {
    await this.#pauseAndCompare();
  }

  async #pauseAndCompare(): Promise<{ rowCount: number; recordCount: number }> {
    this.#isPaused = true;
    await this.#journal.waitForCount(this.#transactionCount);
    const rows: { id: number; json: string }[] = await this
      .#sql`select id, row_to_json(accounts)::text as json from accounts`;
    const table = new Map(rows.map(({ id, json }) => [JSON.stringify({ id }), json]));
    const writtenCount = initialRows + rowsPerUpdate * this.#transactionCount;
    const rowOf = (change: string) => JSON.stringify(JSON.parse(change).after);
    return {
      rowCount: rows.length,
      recordCount: await this.#accounts.compare(table, writtenCount, rowOf),
    };
  }

  async finish(): Promise<string> {
    const { rowCount, recordCount } = await this.#pauseAndCompare();
    await this.#journal.verifyAll(this.#transactionCount);
    return `${this.#transactionCount} PostgreSQL transactions captured exactly once; the ${rowCount} rows rebuilt from ${recordCount} compacted records equal PostgreSQL's`;
  }
}
