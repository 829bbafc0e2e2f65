// The list of consumer groups.

import { useApi, useList } from "../api/queries.ts";
import { contains, count, plural } from "../ui/format.ts";
import { SearchBox } from "../ui/forms.tsx";
import { Card, Empty, Loaded, Page } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";

function LagCell({ group, shows }: { readonly group: string; readonly shows: "lag" | "topics" }) {
  const { data } = useApi("GET /v1/groups/:group/lag", { params: { group } }, 5000);
  if (shows === "lag") return <>{count(data?.lag)}</>;
  return <>{[...new Set(data?.items.map(({ topic }) => topic))].join(", ")}</>;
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
                column.optional(column.text("Protocol", (row) => row.type, 130)),
                column.optional({
                  title: "Topics",
                  cell: (row) => <LagCell group={row.group} shows="topics" />,
                }),
                {
                  title: "Lag",
                  kind: "number",
                  width: 130,
                  cell: (row) => <LagCell group={row.group} shows="lag" />,
                },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
