// The list of consumer groups.

import type { ComponentChildren } from "preact";
import { useApi, useList } from "../api/queries.ts";
import type { Output } from "../api/request.ts";
import { contains, count, plural, unknown } from "../ui/format.ts";
import { SearchBox } from "../ui/forms.tsx";
import { Badge, Card, Empty, Loaded, Page } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { behind, findingTitles } from "./lag.ts";

type Report = Output<"GET /v1/groups/:group/lag">;

/** Each row loads its own lag, so these columns cannot be sorted. */
function LagCell({ group, show }: { group: string; show: (report: Report) => ComponentChildren }) {
  const { data, error } = useApi("GET /v1/groups/:group/lag", { params: { group } }, 5000);
  if (error !== null)
    return (
      <span title={error.message}>
        {show === statusOf ? error.message : <Badge tone="bad">Error</Badge>}
      </span>
    );
  return <>{data === undefined ? unknown : show(data)}</>;
}

function topicsOf({ items }: Report): string {
  return [...new Set(items.map(({ topic }) => topic))].join(", ");
}

function statusOf({ causes, warnings, trend }: Report) {
  const [first] = [...causes, ...warnings];
  if (first === undefined) return <span class="muted">{trend?.replace("-", " ")}</span>;
  return <Badge tone={warnings.length > 0 ? "bad" : "warn"}>{findingTitles[first.code]}</Badge>;
}

export function GroupsPage() {
  const [{ q }, update] = useParams({ q: "" });
  const groups = useList("GET /v1/groups", {}, 5000);
  return (
    <Page title="Consumer groups" note={plural(groups.data?.length ?? 0, "group")}>
      <Card>
        <div class="toolbar">
          <SearchBox label="Search groups" value={q} onInput={(text) => update({ q: text })} />
        </div>
        <Loaded query={groups}>
          {(all) => (
            <Table
              label="Groups"
              rows={all.filter(({ group }) => contains(group, q))}
              keyOf={(row) => row.group}
              empty={
                <Empty title="No groups found">
                  A group appears when a consumer joins it or commits an offset.
                </Empty>
              }
              columns={(column) => [
                column.link("Group", "groups", (row) => row.group),
                column.optional(column.state((row) => row.state)),
                column.optional(column.text("Protocol", (row) => row.type, 100)),
                column.optional({
                  title: "Topics",
                  cell: (row) => <LagCell group={row.group} show={topicsOf} />,
                }),
                {
                  title: "Lag",
                  kind: "number",
                  width: 110,
                  cell: (row) => <LagCell group={row.group} show={({ lag }) => count(lag)} />,
                },
                column.optional({
                  title: "Behind",
                  kind: "number",
                  width: 90,
                  cell: (row) => (
                    <LagCell group={row.group} show={({ seconds }) => behind(seconds)} />
                  ),
                }),
                column.optional({
                  title: "Diagnosis",
                  width: 200,
                  cell: (row) => <LagCell group={row.group} show={statusOf} />,
                }),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
