// The list of queues. One request has the settings and the jobs of all of them.

import { Plus } from "lucide-preact";
import { useMemo } from "preact/hooks";
import { formatKeeping, queueStatuses } from "../../text/queue_summary.ts";
import { useList } from "../api/queries.ts";
import { contains, largeCount, plural, unknown } from "../ui/format.ts";
import { Action, SearchBox } from "../ui/forms.tsx";
import { Badge, Card, Empty, Loaded, Page } from "../ui/layout.tsx";
import { href, useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { QueueForm } from "./queue_form.tsx";
import { type Queue, QueueStatus } from "./status.tsx";

function Keeping({ queue }: { readonly queue: Queue }) {
  const canExpire = (queue.retentionMs ?? queue.retentionBytes) !== null;
  const label = queue.isCompacted ? "Compacted" : canExpire ? "Expire" : null;
  const title = `Unfinished jobs are ${formatKeeping(queue)}`;
  if (label === null) return <span title={title}>{queue.holdsJobs ? "Held" : "Kept"}</span>;
  return (
    <Badge tone="warn" title={title}>
      {label}
    </Badge>
  );
}

function jobs(value: number | null | undefined): string {
  return typeof value === "number" ? largeCount(value) : unknown;
}

export function QueuesPage() {
  const [{ q }, update] = useParams({ q: "" });
  const queues = useList("GET /v1/queues", {}, 3000);
  const rows = useMemo(
    () =>
      (queues.data ?? []).filter(({ topic, group }) => contains(topic, q) || contains(group, q)),
    [queues.data, q],
  );
  return (
    <Page
      title="Queues"
      note={queues.data && plural(rows.length, "queue")}
      actions={
        <Action label="Declare queue" icon={<Plus />} class="primary">
          <QueueForm />
        </Action>
      }
    >
      <Card>
        <div class="toolbar">
          <SearchBox label="Search queues" value={q} onInput={(text) => update({ q: text })} />
        </div>
        <Loaded query={queues}>
          {() => (
            <Table
              label="Queues"
              rows={rows}
              keyOf={(row) => `${row.topic} ${row.group}`}
              empty={
                <Empty title="No queues found">
                  A queue appears when you declare it, or when its first worker starts.
                </Empty>
              }
              columns={(column) => [
                {
                  title: "Queue",
                  sortBy: nameOf,
                  cell: (row) => (
                    <a href={href("queues", row.group)} title={nameOf(row)}>
                      {nameOf(row)}
                    </a>
                  ),
                },
                {
                  title: "Status",
                  width: 156,
                  narrowWidth: 140,
                  isLargestFirst: true,
                  sortBy: (row) => -queueStatuses.indexOf(row.status),
                  cell: (row) => <QueueStatus queue={row} />,
                },
                column.optional(
                  column.number("Waiting", (row) => row.waiting, 92, jobs),
                  5,
                ),
                column.optional(
                  column.number("Delayed", (row) => row.delayed, 92, jobs),
                  1,
                ),
                column.optional(
                  column.number("Running", (row) => row.running, 92, jobs),
                  2,
                ),
                column.optional(
                  column.number("Retrying", (row) => row.retrying, 92, jobs),
                  3,
                ),
                column.optional(
                  column.number("Dead", (row) => row.dead, 80, jobs),
                  4,
                ),
                column.optional({
                  title: "Unfinished jobs",
                  width: 136,
                  sortBy: formatKeeping,
                  cell: (row) => <Keeping queue={row} />,
                }),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function nameOf({ topic, group }: Queue): string {
  return topic === group ? topic : `${topic} (${group})`;
}
