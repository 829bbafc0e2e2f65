// The table of queues, for their list and for the overview.

import { formatKeeping, formatWorkers, queueStatuses } from "../../text/queue_summary.ts";
import { roughDuration } from "../../text/units.ts";
import { largeCount, unknown } from "../ui/format.ts";
import { Badge, Empty } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { nameOf, type Queue, QueueStatus } from "./status.tsx";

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

export function formatAge(ms: number | null | undefined): string {
  return typeof ms === "number" ? roughDuration(ms) : unknown;
}

/** A group can have several topics. */
function linkOf({ topic, group }: Queue): string {
  const query = topic === group ? "" : `?${new URLSearchParams({ topic }).toString()}`;
  return href("queues", group) + query;
}

/** A phone has no room for the columns of counts. */
function Name({ queue }: { readonly queue: Queue }) {
  const counts = (["running", "dead"] as const)
    .filter((name) => queue[name] !== 0)
    .map((name) => ` · ${jobs(queue[name])} ${name}`);
  return (
    <>
      <a href={linkOf(queue)} title={nameOf(queue)}>
        {nameOf(queue)}
      </a>
      <small class="narrow-only">
        {jobs(queue.waiting)} waiting{counts}
      </small>
    </>
  );
}

export function QueueTable({ queues }: { readonly queues: readonly Queue[] }) {
  return (
    <Table
      label="Queues"
      rows={queues}
      keyOf={(row) => `${row.topic} ${row.group}`}
      empty={
        <Empty title="No queues found">
          A queue appears when you declare it, or when its first worker starts.
        </Empty>
      }
      columns={(column) => {
        const counted = (
          title: string,
          name: "waiting" | "delayed" | "running" | "retrying" | "dead",
          priority: number,
        ) =>
          column.optional(
            column.number(title, (row) => row[name], 84, jobs),
            priority,
          );
        return [
          { title: "Queue", sortBy: nameOf, minWidth: 150, cell: (row) => <Name queue={row} /> },
          {
            title: "Status",
            width: 148,
            isLargestFirst: true,
            sortBy: (row) => -queueStatuses.indexOf(row.status),
            cell: (row) => <QueueStatus queue={row} />,
          },
          column.optional(
            { ...column.text("Workers", formatWorkers, 124), sortBy: (row) => row.members },
            5,
          ),
          column.optional(
            column.number("Oldest job", (row) => row.oldestJobAgeMs, 92, formatAge),
            4,
          ),
          counted("Waiting", "waiting", 7),
          counted("Delayed", "delayed", 1),
          counted("Running", "running", 3),
          counted("Retrying", "retrying", 2),
          counted("Dead", "dead", 6),
          column.optional({
            title: "Unfinished jobs",
            width: 124,
            sortBy: formatKeeping,
            cell: (row) => <Keeping queue={row} />,
          }),
        ];
      }}
    />
  );
}
