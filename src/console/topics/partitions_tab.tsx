// A topic's partitions with their leaders, replicas and offsets.

import { useState } from "preact/hooks";
import { isLoading, type Query, usePolled } from "../api/queries.ts";
import { type ItemOf, request } from "../api/request.ts";
import { Action, Field, type Fields, Form } from "../ui/forms.tsx";
import { Badge, Card, Failure, Loaded } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { LossPreview } from "../ui/loss_preview.tsx";
import { Table } from "../ui/table.tsx";

export type Partition = ItemOf<"GET /v1/topics/:topic/partitions">;

export interface PartitionsProps {
  readonly topic: string;
  readonly partitionCount: number;
  readonly partitions: Query<{ readonly items: readonly Partition[] }>;
}

function TrimForm({ topic, row }: { readonly topic: string; readonly row: Partition }) {
  const { partition } = row;
  const [before, setBefore] = useState("");
  const trim = (dryRun: boolean, signal?: AbortSignal) => {
    const query = { partition, before: Number(before), dryRun };
    return request("DELETE /v1/topics/:topic/records", { params: { topic }, query }, signal);
  };
  const preview = usePolled(["trim", topic, partition, before], async (signal) =>
    before === "" ? null : ((await trim(true, signal)).loss ?? null),
  );
  const submit = async () =>
    `${topic}/${partition} now starts at offset ${(await trim(false)).startOffset}`;
  return (
    <Form verb="Delete records" isDestructive isDisabled={isLoading(preview)} onSubmit={submit}>
      <Field label="Delete all records before offset" hint="This cannot be undone.">
        <input
          type="number"
          required
          min={row.startOffset ?? 0}
          max={row.endOffset ?? undefined}
          onInput={(event) => setBefore(event.currentTarget.value)}
        />
      </Field>
      <LossPreview query={preview} />
    </Form>
  );
}

function AddForm({ topic, partitionCount }: Omit<PartitionsProps, "partitions">) {
  const add = (count: number, dryRun: boolean, signal?: AbortSignal) => {
    const input = { params: { topic }, query: { dryRun }, body: { count } };
    return request("POST /v1/topics/:topic/partitions", input, signal);
  };
  // A keyed topic, an internal topic and that of a tracked queue cannot grow.
  const [next] = useState(partitionCount + 1);
  const { error } = usePolled(
    ["add partitions", topic, next],
    (signal) => add(next, true, signal),
    0,
  );
  const submit = async (field: Fields) => {
    const count = Number(field("count"));
    await add(count, false);
    return `${topic} now has ${count} partitions`;
  };
  return (
    <Form verb="Add" isDisabled={error !== null} onSubmit={submit}>
      {error === null ? (
        <Field
          label="New total"
          hint="Keys will map to different partitions, and partitions cannot be removed."
        >
          <input name="count" type="number" required min={partitionCount + 1} />
        </Field>
      ) : (
        <Failure error={error} />
      )}
    </Form>
  );
}

export function PartitionsTab({ topic, partitionCount, partitions }: PartitionsProps) {
  const actions = (
    <Action label="Add partitions">
      <AddForm topic={topic} partitionCount={partitionCount} />
    </Action>
  );
  const replicas = (row: Partition) =>
    row.replicas.map((node) =>
      row.inSync.includes(node) ? (
        <Badge>{node}</Badge>
      ) : (
        <Badge tone="bad">{node} · out of sync</Badge>
      ),
    );
  return (
    <Card title="Partitions" actions={actions}>
      <Loaded query={partitions}>
        {({ items }) => (
          <Table
            label="Partitions"
            rows={items}
            keyOf={(row) => row.partition}
            columns={(column) => [
              {
                title: "Partition",
                width: 90,
                sortBy: (row) => row.partition,
                cell: ({ partition }) => (
                  <a href={`${href("topics", topic, "placement")}?partition=${partition}`}>
                    {partition}
                  </a>
                ),
              },
              {
                title: "Leader",
                width: 88,
                sortBy: (row) => row.leader ?? -1,
                cell: ({ leader }) =>
                  leader === null ? <Badge tone="bad">offline</Badge> : `Node ${leader}`,
              },
              {
                title: "Replicas",
                minWidth: 280,
                isLargestFirst: true,
                sortBy: (row) => row.replicas.length - row.inSync.length,
                cell: replicas,
              },
              column.optional(column.number("Leader epoch", (row) => row.leaderEpoch)),
              column.optional(
                column.number("Start offset", (row) => row.startOffset, 132),
                1,
              ),
              column.optional(
                column.number("End offset", (row) => row.endOffset, 132),
                2,
              ),
              column.actions(84, (row) => (
                <Action label="Trim" title={`Trim ${topic}/${row.partition}`}>
                  <TrimForm topic={topic} row={row} />
                </Action>
              )),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
