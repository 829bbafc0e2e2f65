// The list of queues. One request has the settings and the jobs of all of them.

import { Plus } from "lucide-preact";
import { useMemo } from "preact/hooks";
import { runningNote } from "../../text/queue_summary.ts";
import { useList } from "../api/queries.ts";
import { contains, plural } from "../ui/format.ts";
import { Action, SearchBox } from "../ui/forms.tsx";
import { Card, Loaded, Page } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { QueueForm } from "./queue_form.tsx";
import { QueueTable } from "./queue_table.tsx";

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
          <small>{runningNote}</small>
        </div>
        <Loaded query={queues}>{() => <QueueTable queues={rows} />}</Loaded>
      </Card>
    </Page>
  );
}
