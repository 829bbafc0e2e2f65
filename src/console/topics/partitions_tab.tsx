// A topic's partitions with their leaders, replicas and offsets.

import { keyRulesOf } from "../../contracts/operations/key_rules.ts";
import { describeKeyLoss } from "../../text/keyed_topics.ts";
import { type Query, useList } from "../api/queries.ts";
import { type ItemOf, request } from "../api/request.ts";
import { Action, Field, type Fields, Form } from "../ui/forms.tsx";
import { Badge, Card, Loaded, Notice } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";

export type Partition = ItemOf<"GET /v1/topics/:topic/partitions">;

export interface PartitionsProps {
  readonly topic: string;
  readonly partitionCount: number;
  readonly partitions: Query<{ readonly items: readonly Partition[] }>;
}

function TrimForm({ topic, row }: { readonly topic: string; readonly row: Partition }) {
  const trim = async (field: Fields) => {
    const query = { partition: row.partition, before: Number(field("before")) };
    const { startOffset } = await request("DELETE /v1/topics/:topic/records", {
      params: { topic },
      query,
    });
    return `${topic}/${row.partition} now starts at offset ${startOffset}`;
  };
  const configs = useList("GET /v1/topics/:topic/config", { params: { topic } });
  const { isKeyed, isManaged } = keyRulesOf(configs.data ?? []);
  const notice = isKeyed && !isManaged && (
    <Notice tone="warn" title="This shortens the histories of keys">
      {describeKeyLoss(topic)}
    </Notice>
  );
  return (
    <Form verb="Delete records" isDestructive notice={notice} onSubmit={trim}>
      <Field label="Delete all records before offset" hint="This cannot be undone.">
        <input
          name="before"
          type="number"
          required
          min={row.startOffset ?? 0}
          max={row.endOffset ?? undefined}
        />
      </Field>
    </Form>
  );
}

export function PartitionsTab({ topic, partitionCount, partitions }: PartitionsProps) {
  const add = async (field: Fields) => {
    const body = { count: Number(field("count")) };
    await request("POST /v1/topics/:topic/partitions", { params: { topic }, body });
    return `${topic} now has ${body.count} partitions`;
  };
  const actions = (
    <Action label="Add partitions">
      <Form verb="Add" onSubmit={add}>
        <Field
          label="New total"
          hint="Keys will map to different partitions, and partitions cannot be removed."
        >
          <input name="count" type="number" required min={partitionCount + 1} />
        </Field>
      </Form>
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
