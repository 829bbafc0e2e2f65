// Writers race to withdraw from a few accounts with conditional writes, through the client and over HTTP.
// Each keeps its balances and versions until a conflict, so versions outlive their leaders.
// They also use accounts that were opened before the run, `sizes.accounts` of them, which only the index finds.
//
// No account may be overdrawn, every record must follow the one that its writer saw last, and the log must
// have each acknowledged record once and none that had a conflict. Every conflict must be real.

import { deepEqual, ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { type Client, ConflictError, UnreachableError } from "../../../../src/client/client.ts";
import { SimRandom } from "../../../sim/random.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const name = "ledger";
const accountCount = 12;
const writerCount = 6;
/** Enough for a run of the index in each partition. */
const defaultOldAccounts = 210_000;
/** Of the old accounts, every writer starts with the versions of this many. */
const rememberedCount = 1000;

interface Entry {
  readonly id: number;
  readonly amount: number;
  /** How many records of the account its writer had seen. */
  readonly number: number;
}

interface Account {
  readonly balance: number;
  readonly count: number;
  readonly version: string;
}

/** The next version, or why there is none. */
type Outcome = { readonly version: string } | "conflict" | "unknown";

const oldKeyOf = (n: number) => `old-${n}`;
const openingOf = (n: number): Entry => ({ id: -1 - n, amount: 100, number: 0 });

/** Returns the accounts whose versions the writers remember. */
async function openAccounts(client: Client, count: number): Promise<Map<string, Account>> {
  const topic = client.topic<Entry>(name);
  const producer = client.producer();
  const open = async (n: number) => {
    const { version } = await topic.send(openingOf(n), { key: oldKeyOf(n) });
    return [oldKeyOf(n), { balance: 100, count: 1, version: version ?? "" }] as const;
  };
  const remembered = await Promise.all(Array.from({ length: rememberedCount }, (_, n) => open(n)));
  for (let n = rememberedCount; n < count; n += 1) {
    producer.enqueue({ topic: name, key: oldKeyOf(n), value: JSON.stringify(openingOf(n)) });
    if (n % 1000 === 0) await producer.waitForCapacity();
  }
  await producer.flush();
  return new Map(remembered);
}

/** Reads a sample of the old accounts, and waits until the index covers every partition again. */
async function checkOldAccounts(client: Client, numbers: readonly number[]): Promise<void> {
  const check = async (n: number): Promise<void> => {
    const { records } = await client.topic<Entry>(name).read({ key: oldKeyOf(n) });
    deepEqual(records[0]?.value, openingOf(n), `${oldKeyOf(n)} has lost its first record`);
  };
  await Promise.all(numbers.map(check));
  await waitFor("the ledger's index is complete", async () => {
    const { keyIndex } = await client.admin.storage(name);
    return keyIndex.filter((each) => each.bytes > 0 && each.unindexedOffsets === 0).length === 3;
  });
}

export async function startLedger({
  access,
  members,
  tasks,
  seed,
  plan,
}: Fixture): Promise<Workload> {
  const clients = Array.from({ length: writerCount }, () => access.client("admin"));
  const topics = clients.map((client) => client.topic<Entry>(name));
  await elementAt(topics, 0).declare({ partitions: 3, orderBy: "key" });
  await access.waitForMetadata();
  const oldCount = plan.sizes.accounts ?? defaultOldAccounts;
  const remembered = await openAccounts(elementAt(clients, 0), oldCount);
  const random = new SimRandom(seed);
  const oldNumbers = Array.from({ length: rememberedCount }, () => random.below(oldCount));
  const attempts: { key: string; entry: Entry; outcome: Outcome }[] = [];
  const storedCounts = topics.map(() => 0);
  let lastId = 0;

  const post = async (key: string, value: Entry, version: string): Promise<Outcome> => {
    const request = `POST /v1/topics/${name}/records?ifVersion=${version}`;
    const init = {
      headers: { "idempotency-key": `${value.id}` },
      body: JSON.stringify({ key, value }),
    };
    for (; ; await Bun.sleep(100)) {
      const result = await access
        .fetch(random.pick(members.all), request, "admin", {
          ...init,
          signal: AbortSignal.timeout(5000),
        })
        .then(async (response) => ({ status: response.status, text: await response.text() }))
        .catch(() => null);
      if (result === null) continue;
      if (result.status === 200) return JSON.parse(result.text);
      if (result.status === 409) return "conflict";
      ok(result.status > 500, result.text);
    }
  };

  const stops = topics.map((topic, writer) => {
    const accounts = new Map(remembered);
    const send = (key: string, entry: Entry, ifVersion: string): Promise<Outcome> =>
      topic.send(entry, { key, ifVersion }).catch((error: unknown) => {
        if (error instanceof ConflictError) return "conflict";
        if (error instanceof UnreachableError) return "unknown";
        throw error;
      });
    const transfer = async (key: string): Promise<void> => {
      const known = accounts.get(key) ?? accountOf(await topic.read({ key }));
      const amount = known.balance < 40 ? 100 : -40;
      const entry = { id: (lastId += 1), amount, number: known.count };
      const outcome = await (writer % 3 === 2 ? post : send)(key, entry, known.version);
      attempts.push({ key, entry, outcome });
      if (typeof outcome === "string") return void accounts.delete(key);
      const { version } = outcome;
      accounts.set(key, { balance: known.balance + amount, count: known.count + 1, version });
      storedCounts[writer] = elementAt(storedCounts, writer) + 1;
    };
    // Only this writer uses its own accounts, so they have old versions and must never conflict.
    const shared = Array.from({ length: accountCount }, (_, i) => `shared-${i}`);
    const own = Array.from({ length: accountCount }, (_, i) => `own-${writer}-${i}`);
    return tasks.repeat("a writer of the ledger", plan.sizes.restMs ?? 50, async () => {
      const old = random.below(random.pick([rememberedCount, oldCount]));
      oldNumbers.push(old);
      await Promise.all(
        [...random.sample(shared, 2), random.pick(own), oldKeyOf(old)].map(transfer),
      );
    });
  });

  return {
    topics: [name],
    waitForProgress: () => waitForGrowth("every writer of the ledger succeeds", () => storedCounts),
    async finish() {
      await Promise.all(stops.map((stop) => stop()));
      await checkOldAccounts(elementAt(clients, 0), oldNumbers);
      for (const [key, own] of Map.groupBy(attempts, (attempt) => attempt.key)) {
        const entries = (await elementAt(topics, 0).read({ key })).records.map(
          ({ value }) => value,
        );
        let balance = 0;
        for (const [number, entry] of entries.entries()) {
          balance += entry.amount;
          ok(balance >= 0, `${key} is overdrawn by record ${entry.id}`);
          ok(entry.number === number, `${key}: record ${entry.id} has passed with an old version`);
        }
        for (const { entry, outcome } of own) {
          const winner = entries[entry.number];
          if (typeof outcome !== "string")
            deepEqual(winner, entry, `${key}: record ${entry.id} is lost`);
          else if (outcome === "conflict")
            ok(
              winner !== undefined && winner.id !== entry.id,
              `${key}: ${entry.id} had a false conflict`,
            );
        }
      }
      await Promise.all(clients.map((client) => client.close()));
      const countOf = (outcome: Outcome) =>
        attempts.filter((each) => each.outcome === outcome).length;
      const stored = storedCounts.reduce((sum, count) => sum + count, 0);
      return `${stored} transfers, ${countOf("conflict")} real conflicts and ${countOf("unknown")} timeouts; no account overdrawn`;
    },
  };
}

function accountOf({
  records,
  version,
}: {
  records: { value: Entry }[];
  version: string;
}): Account {
  const balance = records.reduce((sum, { value }) => sum + value.amount, 0);
  return { balance, count: records.length, version };
}
