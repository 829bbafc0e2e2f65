// The bank of docs/clients/transfers.md. Tellers move money between accounts, a consumer group settles the
// transfers, and a clerk keeps closing and erasing accounts, also ones with transfers in flight.
//
// The balances and the payouts of closed accounts must add up to what was paid in, also after another group
// has settled the whole ledger again. No read may return an erased record, and in the end no replay either.

import { deepEqual, equal, ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { ConflictError, type Topic, UnreachableError } from "../../../../src/client/client.ts";
import { keyErasureConfig } from "../../../../src/contracts/operations/keys.ts";
import { SimRandom } from "../../../sim/random.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const name = "transfers";
const openCount = 12;
const tellerCount = 3;
const openingCents = 100;

type Content =
  | { readonly type: "open" | "close" | "refund" | "receipt"; readonly cents: number }
  | { readonly type: "debit"; readonly cents: number; readonly to: string }
  | { readonly type: "credit"; readonly cents: number; readonly from: string }
  | {
      readonly type: "decline";
      readonly cents: 0;
      readonly from: string;
      readonly refundCents: number;
    };
type Entry = Content & { readonly id: string };

const balanceOf = (entries: readonly Entry[]) => entries.reduce((sum, { cents }) => sum + cents, 0);
const has = (entries: readonly Entry[], type: Entry["type"]) =>
  entries.some((each) => each.type === type);

/** Every step of the bank is safe to repeat. */
async function persist<T>(step: () => Promise<T>): Promise<T> {
  for (;;)
    try {
      return await step();
    } catch (error) {
      if (!(error instanceof ConflictError || error instanceof UnreachableError)) throw error;
    }
}

class Bank {
  readonly ledger: Topic<Entry>;

  constructor(ledger: Topic<Entry>) {
    this.ledger = ledger;
  }

  async entriesOf(key: string): Promise<Entry[]> {
    return (await persist(() => this.ledger.read({ key }))).records.map(({ value }) => value);
  }

  /** Returns the account's entry with this ID, or null if it has none. */
  append(key: string, id: string, decide: (entries: Entry[]) => Content | null) {
    return persist(async (): Promise<Entry | null> => {
      const { records, version, wasErased } = await this.ledger.read({ key });
      if (wasErased) return null;
      const entries = records.map(({ value }) => value);
      const known = entries.find((each) => each.id === id);
      const content = known ?? decide(entries);
      if (content === null) return null;
      if (known === undefined)
        await this.ledger.send({ ...content, id }, { key, ifVersion: version });
      return { ...content, id };
    });
  }

  transfer(requestId: number, from: string, to: string, cents: number) {
    return this.append(from, `debit/${from}/${requestId}`, (entries) =>
      has(entries, "close") || balanceOf(entries) < cents
        ? null
        : { type: "debit", cents: -cents, to },
    );
  }

  async settle(key: string, entry: Entry): Promise<void> {
    const id = `after/${entry.id}`;
    if (entry.type === "decline")
      await this.append(entry.from, id, () => ({ type: "refund", cents: entry.refundCents }));
    if (entry.type !== "debit") return;
    const next = await this.append(entry.to, id, (entries) => {
      if (has(entries, "close")) return null;
      if (has(entries, "open")) return { type: "credit", cents: -entry.cents, from: key };
      return { type: "decline", cents: 0, from: key, refundCents: -entry.cents };
    });
    if (next?.type === "decline") await this.settle(entry.to, next);
    if (next === null)
      await this.append(key, `after/${id}`, () => ({ type: "refund", cents: -entry.cents }));
  }

  /** Returns the final balance. */
  async close(key: string): Promise<number> {
    await this.append(key, "close", () => ({ type: "close", cents: 0 }));
    for (const entry of await this.entriesOf(key)) {
      await this.settle(key, entry);
      if (entry.type === "credit")
        await this.append(entry.from, `after/${entry.id}`, () => ({ type: "receipt", cents: 0 }));
    }
    return balanceOf(await this.entriesOf(key));
  }
}

export async function startTransfers({ access, tasks, seed, plan }: Fixture): Promise<Workload> {
  const clients = Array.from({ length: tellerCount + 1 }, () => access.client("admin"));
  const banks = clients.map((client) => new Bank(client.topic<Entry>(name)));
  const bank = elementAt(banks, tellerCount);
  const configs = { [keyErasureConfig]: "true", "max.compaction.lag.ms": "10000" };
  await bank.ledger.declare({ partitions: 3, orderBy: "key", configs });
  await access.waitForMetadata();
  const random = new SimRandom(seed);
  const open: string[] = [];
  const erased: string[] = [];
  const counts = { opened: 0, requested: 0, debited: 0, settled: 0, paidOutCents: 0 };
  const openAccount = async (): Promise<void> => {
    const key = `account-${counts.opened++}`;
    await bank.append(key, "open", () => ({ type: "open", cents: openingCents }));
    open.push(key);
  };
  while (open.length < openCount) await openAccount();

  const restMs = plan.sizes.restMs ?? 50;
  const stops = banks.slice(0, tellerCount).map((teller) =>
    tasks.repeat("a teller", restMs, async () => {
      // The recipient can also be erased already, or not be opened yet.
      const anyone = `account-${random.below(counts.opened + 2)}`;
      const to = random.below(4) === 0 ? anyone : random.pick(open);
      const cents = 1 + random.below(30);
      if (await teller.transfer(counts.requested++, random.pick(open), to, cents))
        counts.debited += 1;
    }),
  );
  stops.push(
    tasks.repeat("the clerk", 10 * restMs, async () => {
      const key = random.pick(open);
      counts.paidOutCents += await bank.close(key);
      await persist(() => bank.ledger.erase({ key }));
      deepEqual(await bank.entriesOf(key), [], `${key} still has records after its erasure`);
      open.splice(open.indexOf(key), 1);
      erased.push(key);
      await openAccount();
    }),
  );
  const settle = (group: string, options: { signal?: AbortSignal; untilEnd?: boolean }) =>
    bank.ledger.consume(
      group,
      async ({ key, value }) => {
        await bank.settle(key ?? "", value);
        counts.settled += 1;
      },
      { ...options, concurrency: 3, attempts: Infinity, retryMs: Infinity },
    );
  const stopping = new AbortController();
  const settlement = settle("settlement", { signal: stopping.signal });
  settlement.catch((error: unknown) => tasks.fail("the settlement has failed", error));

  const checkSum = async (when: string): Promise<void> => {
    const balances = await Promise.all(
      open.map(async (key) => balanceOf(await bank.entriesOf(key))),
    );
    const total = balances.reduce((sum, each) => sum + each, counts.paidOutCents);
    equal(total, openingCents * counts.opened, `the sum is wrong ${when}`);
    ok(
      balances.every((each) => each >= 0),
      `an account is overdrawn ${when}`,
    );
  };

  return {
    topics: [name],
    waitForProgress: () =>
      waitForGrowth("the bank transfers and erases", () => [
        counts.debited,
        counts.settled,
        erased.length,
      ]),
    async finish() {
      await Promise.all(stops.map((stop) => stop()));
      stopping.abort();
      await settlement;
      await settle("settlement", { untilEnd: true });
      await checkSum("after the settlement");
      await settle("settlement-again", { untilEnd: true });
      await checkSum("after a second settlement");
      for (const key of erased)
        await waitFor(`${key} is erased`, async () => {
          const status = await bank.ledger.erasure({ key });
          return status.state === "erased" || status;
        });
      const marked = new Set<string>();
      for await (const { records } of elementAt(clients, 0).consumer([{ topic: name }], {
        untilEnd: true,
      }))
        for (const record of records) {
          const key = Buffer.from(record.key ?? "").toString();
          if (record.erased) marked.add(key);
          else
            ok(!erased.includes(key), `a replay has offset ${record.offset} of the erased ${key}`);
        }
      deepEqual(marked, new Set(erased), "a replay must have a marker of each erased account");
      await checkSum("after the cleaner has removed the erased accounts");
      await Promise.all(clients.map((client) => client.close()));
      return `${counts.debited} transfers and ${erased.length} erased accounts; the sum is unchanged`;
    },
  };
}
