// A topic's configs, with overrides first.

import { useState } from "preact/hooks";
import { useList } from "../api/queries.ts";
import { type ItemOf, request } from "../api/request.ts";
import { bytes, contains, duration } from "../ui/format.ts";
import { Action, Checkbox, Field, type Fields, Form, SearchBox } from "../ui/forms.tsx";
import { Badge, Card, Empty, Loaded } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";

type Config = ItemOf<"GET /v1/topics/:topic/config">;

function readable({ name, value }: Config): string {
  const number = Number(value);
  if (number > Number.MAX_SAFE_INTEGER || (number === -1 && name.includes("retention")))
    return "unlimited";
  if (!(number >= 1000)) return "";
  if (name.endsWith(".ms")) return duration(number);
  return name.endsWith(".bytes") ? bytes(number) : "";
}

function EditForm({ topic, config }: { readonly topic: string; readonly config: Config }) {
  const [isReset, setReset] = useState(false);
  const save = async (field: Fields) => {
    const body = { config: { [config.name]: isReset ? null : field("value") } };
    await request("PATCH /v1/topics/:topic", { params: { topic }, body });
    return `Updated ${config.name}`;
  };
  return (
    <Form verb="Save" onSubmit={save}>
      <Field label="Value" hint={config.documentation}>
        <input name="value" class="mono" disabled={isReset} defaultValue={config.value ?? ""} />
      </Field>
      {config.source === "topic" && (
        <Checkbox label="Reset to the default" isChecked={isReset} onChange={setReset} />
      )}
    </Form>
  );
}

export function ConfigTab({ topic }: { readonly topic: string }) {
  const [{ q }, update] = useParams({ q: "" });
  const configs = useList("GET /v1/topics/:topic/config", { params: { topic } });
  const rank = ({ source }: Config) => (source === "topic" ? 0 : 1);
  return (
    <Card>
      <div class="toolbar">
        <SearchBox label="Search configs" value={q} onInput={(text) => update({ q: text })} />
      </div>
      <Loaded query={configs}>
        {(all) => (
          <Table
            label="Configs"
            rows={all.filter(({ name }) => contains(name, q)).sort((a, b) => rank(a) - rank(b))}
            keyOf={(row) => row.name}
            empty={<Empty title="No matching configs">Try a shorter search.</Empty>}
            columns={(column) => [
              {
                title: "Name",
                kind: "wrap",
                cell: (row) => (
                  <>
                    <b>{row.name}</b>
                    <small class="wide-only">{row.documentation}</small>
                  </>
                ),
              },
              {
                title: "Value",
                kind: "wrap",
                width: 200,
                narrowWidth: 100,
                cell: (row) => (
                  <>
                    <code>{row.value}</code>
                    <small>{readable(row)}</small>
                  </>
                ),
              },
              column.optional({
                title: "Source",
                width: 100,
                cell: (row) => (
                  <Badge tone={row.source === "topic" ? "accent" : "neutral"}>{row.source}</Badge>
                ),
              }),
              column.actions(
                80,
                (row) =>
                  !row.readOnly && (
                    <Action label="Edit" title={row.name}>
                      <EditForm topic={topic} config={row} />
                    </Action>
                  ),
              ),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
