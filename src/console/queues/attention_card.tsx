// The overview's list of the queues that need attention. It shows nothing if there are none.

import { queueStatuses } from "../../text/queue_summary.ts";
import { useList } from "../api/queries.ts";
import { plural } from "../ui/format.ts";
import { Card } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { QueueTable } from "./queue_table.tsx";
import { statusTones } from "./status.tsx";

const rowsMax = 10;

export function AttentionCard() {
  const { data = [], error } = useList("GET /v1/queues", {}, 5000);
  const troubled = data
    .filter(({ status }) => statusTones[status] === "bad" || statusTones[status] === "warn")
    .sort((a, b) => queueStatuses.indexOf(a.status) - queueStatuses.indexOf(b.status));
  // The health report says why the queues cannot be listed.
  if (error !== null || troubled.length === 0) return null;
  const note = (
    <>
      {troubled.length} of {plural(data.length, "queue")}.{" "}
      <a href={`${href("queues")}?sort.queues=-status`}>Show all queues</a>
    </>
  );
  return (
    <Card title="Queues that need attention" note={note}>
      <QueueTable queues={troubled.slice(0, rowsMax)} />
    </Card>
  );
}
