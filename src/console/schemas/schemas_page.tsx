// The subjects of the schema registry.

import { Plus } from "lucide-preact";
import { useApi } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { contains, plural, unknown } from "../ui/format.ts";
import { Action, SearchBox } from "../ui/forms.tsx";
import { Badge, Card, Empty, Loaded, NoMatches, Page } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { SchemaForm } from "./schema_form.tsx";

function latest(shows: "format" | "version" | "id") {
  return {
    cell: (subject: string) => <Latest subject={subject} shows={shows} />,
    async loadSortKey(subject: string, signal: AbortSignal) {
      const params = { subject, version: "latest" };
      const found = await request(
        "GET /registry/subjects/:subject/versions/:version",
        { params },
        signal,
      );
      return shows === "format" ? (found.schemaType ?? "AVRO") : found[shows];
    },
  };
}

function Latest({ subject, shows }: { subject: string; shows: "format" | "version" | "id" }) {
  const { data } = useApi(
    "GET /registry/subjects/:subject/versions/:version",
    { params: { subject, version: "latest" } },
    0,
  );
  if (data === undefined) return <>{unknown}</>;
  return shows === "format" ? <Badge>{data.schemaType ?? "AVRO"}</Badge> : <>{data[shows]}</>;
}

export function SchemasPage() {
  const [{ q }, update] = useParams({ q: "" });
  const subjects = useApi("GET /registry/subjects", {}, 10_000);
  const actions = (
    <Action label="Register schema" icon={<Plus />} class="primary" kind="wide">
      <SchemaForm />
    </Action>
  );
  return (
    <Page title="Schemas" note={plural(subjects.data?.length ?? 0, "subject")} actions={actions}>
      <Card>
        <div class="toolbar">
          <SearchBox label="Search subjects" value={q} onInput={(text) => update({ q: text })} />
        </div>
        <Loaded query={subjects}>
          {(all) => (
            <Table
              label="Subjects"
              rows={all.filter((subject) => contains(subject, q))}
              keyOf={(subject) => subject}
              empty={
                all.length > 0 ? (
                  <NoMatches noun="subjects" />
                ) : (
                  <Empty title="No subjects found">
                    Register a schema, or point your serializer at{" "}
                    <code>{location.origin}/registry</code>.
                  </Empty>
                )
              }
              columns={(column) => [
                column.link("Subject", "schemas", (subject) => subject),
                {
                  title: "Format",
                  width: 130,
                  ...latest("format"),
                },
                column.optional({
                  title: "Latest version",
                  kind: "number",
                  width: 140,
                  ...latest("version"),
                }),
                column.optional({
                  title: "Schema ID",
                  kind: "number",
                  width: 140,
                  ...latest("id"),
                }),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
