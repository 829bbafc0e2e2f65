// The records that wait for a topic, and its schedules.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { changeEach } from "../api/changes.ts";
import { useApi, useSearch } from "../api/queries.ts";
import { type ItemOf, rawRequest, request } from "../api/request.ts";
import { Preview } from "../records/record_drawer.tsx";
import { parseRecordPage, type WithContents } from "../records/record_pages.ts";
import { Code } from "../ui/code.tsx";
import type { Column } from "../ui/columns.tsx";
import { localTime, plural, timeWidth } from "../ui/format.ts";
import { Action, Confirm, fieldsOf, Form } from "../ui/forms.tsx";
import { indentJson } from "../ui/json_text.ts";
import { Badge, Card, Empty, Loaded } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { cursorsOf, Pager } from "../ui/pager.tsx";
import { Table } from "../ui/table.tsx";
import { exactDuration } from "../../text/units.ts";

const route = "GET /v1/topics/:topic/delayed-records";

type Waiting = WithContents<ItemOf<typeof route>>;
type Rule = NonNullable<Waiting["schedule"]>;

function describeRule({ everyMs, cron, timeZone }: Rule): string {
  return everyMs === null ? `${cron} (${timeZone})` : `every ${exactDuration(everyMs)}`;
}

async function cancelRecord(topic: string, id: string): Promise<number> {
  const params = { topic, id };
  return Number((await request("DELETE /v1/topics/:topic/delayed/:id", { params })).canceled);
}

function RemoveListedForm(props: { topic: string; records: readonly Waiting[] }) {
  // The list behind the dialog keeps refreshing.
  const [records] = useState(props.records);
  const submit = async () => {
    const removedCount = await changeEach(records, ({ id }) => cancelRecord(props.topic, id));
    const rest = removedCount < records.length ? "; the others were delivered or canceled" : "";
    return `Removed ${plural(removedCount, "delayed record")}${rest}`;
  };
  return (
    <Form verb={`Remove ${plural(records.length, "record")}`} isDestructive onSubmit={submit}>
      <p>A removed record is never delivered, and a removed schedule stops.</p>
      <ul class="selection" aria-label="Selected records">
        {records.map(({ id, schedule }) => (
          <li key={id}>
            <code>{id}</code> {schedule && <Badge>schedule</Badge>}
          </li>
        ))}
      </ul>
    </Form>
  );
}

function Cancel(props: { topic: string; id: string; isSchedule: boolean }) {
  const { topic, id, isSchedule } = props;
  const cancel = async () => {
    if ((await cancelRecord(topic, id)) === 0)
      throw new Error(`${id} has already been delivered or canceled.`);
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
  const [{ key, pages }, update] = useParams({ key: "", pages: "" });
  const cursors = cursorsOf(pages);
  const cursor = cursors.at(-1);
  const input = {
    params: { topic },
    query: { ...(key !== "" && { key }), ...(cursor !== undefined && { cursor }) },
  };
  const page = useSearch([route, input], async (signal) =>
    parseRecordPage<ItemOf<typeof route>>(await rawRequest(route, input, { signal })),
  );
  const records = page.data?.items ?? [];
  const actions = (
    <form
      class="row"
      onSubmit={(event) => {
        event.preventDefault();
        const wanted = fieldsOf(event.currentTarget)("key");
        if (wanted === key && cursor === undefined) page.refresh();
        else update({ key: wanted, pages: "" }, true);
      }}
    >
      <input
        key={key}
        name="key"
        class="mono"
        aria-label="Exact key"
        placeholder="Exact key"
        defaultValue={key}
      />
      <button type="submit">Find</button>
    </form>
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
      <Pager cursors={cursors} page={page} onChange={(next) => update({ pages: next.join(" ") })}>
        {key !== "" && records.length > 0 && (
          <Action
            label={`Remove ${plural(records.length, "listed record")}`}
            title="Remove the listed records?"
          >
            <RemoveListedForm topic={topic} records={records} />
          </Action>
        )}
      </Pager>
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
