// Transactions that no coordinator knows. The card appears only if there are any.

import { useApi } from "../api/queries.ts";
import { Card } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";

/** The search visits every partition. */
const refreshMs = 30_000;

export function HangingCard() {
  const { data, error } = useApi("GET /v1/hanging-transactions", {}, refreshMs);
  if (error !== null) return <Card title="Hanging transactions" note={error.message} />;
  if (data === undefined || data.items.length === 0) return null;
  return (
    <Card
      title="Hanging transactions"
      note="No coordinator knows these, so they never time out. End one with: pyralog txn abort --hanging TOPIC/PARTITION"
    >
      <Table
        label="Hanging transactions"
        rows={data.items}
        keyOf={(row) => `${row.topic}/${row.partition}@${row.startOffset}`}
        columns={(column) => [
          column.text("Partition", (row) => `${row.topic}/${row.partition}`),
          column.number("First offset", (row) => row.startOffset, 130, String),
          column.optional(column.number("Producer ID", (row) => row.producerId, 130, String)),
        ]}
      />
    </Card>
  );
}
