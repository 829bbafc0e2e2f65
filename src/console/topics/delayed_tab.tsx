// The records that wait for a topic, and its schedules.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useApi, usePolled } from "../api/queries.ts";
import { type ItemOf, rawRequest, request } from "../api/request.ts";
import { Preview } from "../records/record_drawer.tsx";
import { parseRecordPage, type WithContents } from "../records/record_pages.ts";
import { Code } from "../ui/code.tsx";
import type { Column } from "../ui/columns.tsx";
import { localTime, plural, timeWidth } from "../ui/format.ts";
import { Action, Confirm, fieldsOf } from "../ui/forms.tsx";
import { indentJson } from "../ui/json_text.ts";
import { Badge, Card, Empty, Loaded } from "../ui/layout.tsx";
import { Pager } from "../ui/pager.tsx";
import { Table } from "../ui/table.tsx";
import { exactDuration } from "../../text/units.ts";

const route = "GET /v1/topics/:topic/delayed-records";

type Waiting = WithContents<ItemOf<typeof route>>;
type Rule = NonNullable<Waiting["schedule"]>;

function describeRule({ everyMs, cron, timeZone }: Rule): string {
  return everyMs === null ? `${cron} (${timeZone})` : `every ${exactDuration(everyMs)}`;
}

function Cancel(props: { topic: string; id: string; isSchedule: boolean }) {
  const { topic, id, isSchedule } = props;
  const cancel = async () => {
    const { canceled } = await request("DELETE /v1/topics/:topic/delayed/:id", {
      params: { topic, id },
    });
    if (!canceled) throw new Error(`${id} has already been delivered or canceled.`);
    return `${isSchedule ? "Stopped" : "Removed"} ${id}`;
  };
  return isSchedule ? (
    <Confirm verb="Stop" subject={`schedule ${id}`} onSubmit={cancel}>
      This deletes the schedule. A service that declares it again starts it again.
    </Confirm>
  ) : (
    <Confirm verb="Remove" subject={`delayed record ${id}`} onSubmit={cancel}>
      This cancels the record, which is then never delivered.
    </Confirm>
  );
}

function Details({ record }: { record: Waiting }) {
  const { id, deliverAt, schedule, contents } = record;
  const { key, value, headers } = contents;
  const fields: (readonly [name: string, content: ComponentChildren])[] = [
    ["ID", id],
    ["Due", localTime(deliverAt)],
    ...(schedule ? [["Repeats", describeRule(schedule)] as const] : []),
    ["Key", <Preview payload={key} length={Infinity} />],
    ...headers.map(
      (each) => [`Header ${each.key}`, <Preview payload={each.value} length={Infinity} />] as const,
    ),
  ];
  return (
    <div class="stack padded">
      <Card>
        <Table
          label="Fields"
          rows={[...fields.entries()]}
          keyOf={([index]) => index}
          columns={() => [
            { title: "Field", width: 130, kind: "wrap", cell: ([, [name]]) => name },
            { title: "Content", kind: "wrap", cell: ([, [, content]]) => content },
          ]}
        />
      </Card>
      <Card title={value.kind === "binary" ? "Value in base64" : "Value"}>
        <Code
          text={value.kind === "json" ? indentJson(value.text) : value.text}
          isJson={value.kind === "json"}
        />
      </Card>
    </div>
  );
}

function timeColumn<T extends { readonly deliverAt: string | null }>(title: string): Column<T> {
  return { title, width: timeWidth, priority: 2, cell: (row) => localTime(row.deliverAt) };
}

function SchedulesCard({ topic }: { topic: string }) {
  const [cursors, setCursors] = useState<readonly string[]>([]);
  const query = { cursor: cursors.at(-1) ?? "" };
  const page = useApi("GET /v1/topics/:topic/schedules", { params: { topic }, query });
  if (page.data?.items.length === 0 && cursors.length === 0) return null;
  return (
    <Card title="Schedules">
      <Loaded query={page}>
        {({ items }) => (
          <Table
            label="Schedules"
            rows={items}
            keyOf={(row) => row.id}
            columns={(column) => [
              column.text("ID", (row) => row.id),
              column.text("Repeats", describeRule),
              timeColumn("Next"),
              column.actions(90, ({ id }) => <Cancel topic={topic} id={id} isSchedule />),
            ]}
          />
        )}
      </Loaded>
      <Pager cursors={cursors} page={page} onChange={setCursors} />
    </Card>
  );
}

function WaitingCard({ topic }: { topic: string }) {
  const [{ key, cursors }, setView] = useState<{ key: string; cursors: readonly string[] }>({
    key: "",
    cursors: [],
  });
  const cursor = cursors.at(-1);
  const input = {
    params: { topic },
    query: { ...(key !== "" && { key }), ...(cursor !== undefined && { cursor }) },
  };
  // Only the first page without a key is in the leader's memory. Any other can read the whole backlog.
  const page = usePolled(
    [route, input],
    async (signal) =>
      parseRecordPage<ItemOf<typeof route>>(await rawRequest(route, input, { signal })),
    key === "" && cursor === undefined ? 3000 : 0,
  );
  const removeAll = async () => {
    const { canceledCount } = await request("POST /v1/topics/:topic/delayed-records/cancel", {
      params: { topic },
      body: { key },
    });
    return `Removed ${plural(canceledCount, "delayed record")}`;
  };
  const actions = (
    <>
      <form
        class="row"
        onSubmit={(event) => {
          event.preventDefault();
          setView({ key: fieldsOf(event.currentTarget)("key"), cursors: [] });
        }}
      >
        <input name="key" class="mono" aria-label="Exact key" placeholder="Exact key" />
        <button type="submit">Find</button>
      </form>
      {key !== "" && (page.data?.items.length ?? 0) > 0 && (
        <Confirm verb="Remove all" subject={`records with the key ${key}`} onSubmit={removeAll}>
          This cancels every waiting record and schedule with this key.
        </Confirm>
      )}
    </>
  );
  const empty = (
    <Empty title={key === "" ? "No waiting records" : "No waiting record has this key"}>
      To delay a record, give it a delay or a due time in the Produce form.
    </Empty>
  );
  return (
    <Card title="Waiting records" note="In the order of delivery" actions={actions}>
      <Loaded query={page}>
        {({ items }) => (
          <Table
            label="Waiting records"
            rows={items}
            keyOf={(row) => row.id}
            empty={empty}
            columns={(column) => [
              {
                title: "ID",
                cell: ({ id, schedule }) => (
                  <span title={id}>
                    {id} {schedule && <Badge>schedule</Badge>}
                  </span>
                ),
              },
              timeColumn("Due"),
              ...(["Key", "Value"] as const).map(
                (title, i): Column<Waiting> => ({
                  title,
                  kind: "mono",
                  priority: 1 - i,
                  cell: ({ contents }) => (
                    <Preview payload={i === 0 ? contents.key : contents.value} />
                  ),
                }),
              ),
              column.actions(170, (row) => (
                <>
                  <Action label="Open" title="Delayed record" kind="wide">
                    <Details record={row} />
                  </Action>{" "}
                  <Cancel topic={topic} id={row.id} isSchedule={row.schedule !== undefined} />
                </>
              )),
            ]}
          />
        )}
      </Loaded>
      <Pager cursors={cursors} page={page} onChange={(next) => setView({ key, cursors: next })} />
    </Card>
  );
}

export function DelayedTab({ topic }: { readonly topic: string }) {
  return (
    <>
      <SchedulesCard topic={topic} />
      <WaitingCard topic={topic} />
    </>
  );
}
