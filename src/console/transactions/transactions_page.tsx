// Open transactions, with their age and partitions.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { useApi, useList, usePolled } from "../api/queries.ts";
import { type ItemOf, type Output, request } from "../api/request.ts";
import { contains, duration, localTime, partitionList, unknown } from "../ui/format.ts";
import { Action, Checkbox, Form, SearchBox } from "../ui/forms.tsx";
import { Card, Empty, Loaded, NoMatches, Page } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { HangingCard } from "./hanging_card.tsx";

type Transaction = Output<"GET /v1/transactions/:id">;

type Listed = ItemOf<"GET /v1/transactions">;

/** Kafka's state after a producer has started, and also after an abort has fenced it. */
function labelOf({ state }: Listed): string {
  return state === "Empty" ? "None open" : state;
}

function isOpen(state: string): boolean {
  return state === "Ongoing" || state.startsWith("Prepare");
}

function Detail({
  id,
  cell,
}: {
  id: string;
  cell: (transaction: Transaction) => ComponentChildren;
}) {
  const { data } = useApi("GET /v1/transactions/:id", { params: { id } });
  return <>{data ? cell(data) : unknown}</>;
}

function load({ transactionalId: id }: { transactionalId: string }, signal: AbortSignal) {
  return request("GET /v1/transactions/:id", { params: { id } }, signal);
}

function ageOf({ state, startedAt }: Transaction, now: number): number | null {
  return startedAt !== null && isOpen(state) ? Math.max(0, now - Date.parse(startedAt)) : null;
}

function Age(transaction: Transaction) {
  const [now, setNow] = useState(Date.now());
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return (
    <>
      {duration(ageOf(transaction, now))}{" "}
      <span class="muted">/ {duration(transaction.timeoutMs)}</span>
    </>
  );
}

/** Aborts the transaction that was ongoing when the dialog opened, and no later one. */
function AbortForm({ id }: { readonly id: string }) {
  const [openedAt] = useState(Date.now());
  const seen = usePolled(
    ["abort", id, openedAt],
    (signal) => load({ transactionalId: id }, signal),
    0,
  );
  const startedAt = seen.data?.startedAt ?? "";
  const abort = async () => {
    await request("POST /v1/transactions/:id/abort", { params: { id }, query: { startedAt } });
    return `Aborted transaction ${id}`;
  };
  return (
    <Form verb="Abort" isDestructive isDisabled={startedAt === ""} onSubmit={abort}>
      <Loaded query={seen}>
        {({ partitions }) => (
          <p>
            It began at {localTime(startedAt)} and has written to {partitionList(partitions)}. Its
            records stay hidden from read_committed consumers. Its producer is fenced and must
            restart.
          </p>
        )}
      </Loaded>
    </Form>
  );
}

/** The IDs of the open transactions that have written to a topic whose name contains `search`. */
function useTopicMatches(rows: readonly Listed[], search: string): ReadonlySet<string> {
  const open = rows.filter(({ state }) => isOpen(state));
  const loadAll = async (signal: AbortSignal) => {
    // A transaction that has ended meanwhile has no topics to match.
    const results = await Promise.allSettled(open.map((row) => load(row, signal)));
    return results.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
  };
  const { data = [] } = usePolled(
    ["open transactions"],
    loadAll,
    3000,
    search !== "" && open.length > 0,
  );
  const matches = data.filter(({ partitions }) =>
    partitions.some(({ topic }) => contains(topic, search)),
  );
  return new Set(matches.map(({ transactionalId }) => transactionalId));
}

export function TransactionsPage() {
  const [{ q, all }, update] = useParams({ q: "", all: "false" });
  const transactions = useList("GET /v1/transactions", {}, 3000);
  const listed = (transactions.data ?? []).filter((row) => all === "true" || isOpen(row.state));
  const topicMatches = useTopicMatches(listed, q);
  return (
    <Page
      title="Transactions"
      note="An open transaction holds back read_committed consumers of its partitions."
    >
      <HangingCard />
      <Card>
        <div class="toolbar">
          <SearchBox
            label="Search IDs and topics"
            value={q}
            onInput={(text) => update({ q: text })}
          />
          <Checkbox
            label="Show completed"
            isChecked={all === "true"}
            onChange={(isChecked) => update({ all: String(isChecked) })}
          />
        </div>
        <Loaded query={transactions}>
          {() => (
            <Table
              label="Transactions"
              rows={listed.filter(
                ({ transactionalId: id }) => contains(id, q) || topicMatches.has(id),
              )}
              keyOf={(row) => row.transactionalId}
              empty={
                listed.length > 0 ? (
                  <NoMatches noun="transactions" />
                ) : (
                  <Empty title="No open transactions">
                    Producers with a transactional.id appear here.
                  </Empty>
                )
              }
              columns={(column) => [
                column.text("Transactional ID", (row) => row.transactionalId),
                column.optional(column.state(labelOf, 160), 1),
                column.optional({
                  title: "Partitions",
                  loadSortKey: async (row, signal) =>
                    partitionList((await load(row, signal)).partitions),
                  cell: (row) => (
                    <Detail
                      id={row.transactionalId}
                      cell={(each) => partitionList(each.partitions)}
                    />
                  ),
                }),
                column.optional(column.number("Producer ID", (row) => row.producerId, 130, String)),
                column.optional(
                  {
                    title: "Age / timeout",
                    kind: "number",
                    width: 170,
                    loadSortKey: async (row, signal) => ageOf(await load(row, signal), Date.now()),
                    cell: (row) => (
                      <Detail id={row.transactionalId} cell={(each) => <Age {...each} />} />
                    ),
                  },
                  2,
                ),
                column.actions(
                  100,
                  (row) =>
                    row.state === "Ongoing" && (
                      <Action
                        label="Abort"
                        title={`Abort transaction ${row.transactionalId}?`}
                        class="danger"
                      >
                        <AbortForm id={row.transactionalId} />
                      </Action>
                    ),
                ),
              ]}
            />
          )}
        </Loaded>
        {listed.some(({ state }) => state === "Empty") && (
          <p class="footnote">
            <b>None open</b> means that the producer has begun no transaction since it started, or
            since its last one was aborted here.
          </p>
        )}
      </Card>
    </Page>
  );
}
