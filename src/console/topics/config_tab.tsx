// The configs of a topic or a node, with overrides first.

import { useState } from "preact/hooks";
import { ignoredReason } from "../../contracts/operations/ineffective_configs.ts";
import { type Query, useList } from "../api/queries.ts";
import { type ItemOf, type Output, request } from "../api/request.ts";
import { bytes, contains, duration, plural } from "../ui/format.ts";
import { Action, Checkbox, Field, Form, SearchBox, Select } from "../ui/forms.tsx";
import { Badge, Card, Loaded, NoMatches, Notice } from "../ui/layout.tsx";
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

/** Where a change is stored. `source` is what a config reports while it is set there. */
export interface Scope {
  readonly source: string;
  readonly label: string;
  alter(
    body: { config: Record<string, string | null> },
    query: { dryRun: boolean },
  ): Promise<Outcome>;
}

type Outcome = Pick<Output<"PATCH /v1/topics/:topic">, "deletion" | "warnings">;

/** What a dry run has found, for the user to confirm. */
export function OutcomeNotice({ deletion, warnings = [] }: Outcome) {
  return (
    <Notice
      tone={deletion ? "bad" : "warn"}
      title={deletion ? "This change deletes records" : "Check this config"}
    >
      {[...(deletion ? [deletion.summary] : []), ...warnings].join("\n")}
    </Notice>
  );
}

function EditForm({ scopes, config }: { scopes: readonly [Scope, ...Scope[]]; config: Config }) {
  const [edit, setEdit] = useState({
    source: config.source,
    value: config.value ?? "",
    isReset: false,
  });
  const scope = scopes.find(({ source }) => source === edit.source) ?? scopes[0];
  const isReset = edit.isReset && scope.source === config.source;
  // Applies only to the edit that it was computed for.
  const [preview, setPreview] = useState<({ edit: typeof edit } & Outcome) | null>(null);
  const shown = preview?.edit === edit ? preview : null;
  const save = async () => {
    const body = { config: { [config.name]: isReset ? null : edit.value } };
    const outcome = shown === null ? await scope.alter(body, { dryRun: true }) : {};
    if (outcome.deletion || outcome.warnings) {
      setPreview({ edit, ...outcome });
      return null;
    }
    await scope.alter(body, { dryRun: false });
    return `Updated ${config.name}`;
  };
  const units = config.name.endsWith(".ms")
    ? "30s, 12h or 7d"
    : config.name.endsWith(".bytes") && "10GiB";
  return (
    <Form
      verb={shown === null ? "Save" : shown.deletion ? "Save and delete" : "Save anyway"}
      isDestructive={shown !== null}
      notice={shown && <OutcomeNotice {...shown} />}
      onSubmit={save}
    >
      <Field
        label="Value"
        hint={`${config.documentation ?? ""}${units ? ` Units work too, as in ${units}.` : ""}`}
      >
        <input
          class="mono"
          disabled={isReset}
          value={edit.value}
          onInput={(event) => setEdit({ ...edit, value: event.currentTarget.value })}
          // A second Enter must not confirm what the first one revealed.
          onKeyDown={(event) => shown !== null && event.key === "Enter" && event.preventDefault()}
        />
      </Field>
      {scopes.length > 1 && (
        <Select
          label="Apply to"
          value={scope.source}
          options={scopes.map(({ source, label }) => [source, label])}
          onChange={(source) => setEdit({ ...edit, source })}
        />
      )}
      {scope.source === config.source && (
        <Checkbox
          label="Reset to the default"
          isChecked={isReset}
          onChange={(isChecked) => setEdit({ ...edit, isReset: isChecked })}
        />
      )}
    </Form>
  );
}

export function ConfigTab({ topic }: { readonly topic: string }) {
  const params = { topic };
  // The form saves only after a dry run, whose warning about a keyed topic the user must confirm.
  const alter: Scope["alter"] = (body, query) =>
    request("PATCH /v1/topics/:topic", { params, body, query: { ...query, force: true } });
  const configs = useList("GET /v1/topics/:topic/config", { params });
  return <ConfigTable configs={configs} scopes={[{ source: "topic", label: topic, alter }]} />;
}

export function ConfigTable(props: {
  configs: Query<Config[]>;
  scopes: readonly [Scope, ...Scope[]];
}) {
  const { configs, scopes } = props;
  const [{ q, all }, update] = useParams({ q: "", all: "false" });
  const isOverride = (config: Config) => scopes.some(({ source }) => source === config.source);
  const rank = (config: Config) => (isOverride(config) ? 0 : config.readOnly ? 2 : 1);
  const matching = (configs.data ?? []).filter(({ name }) => contains(name, q));
  // A user who has set such a config needs to see that it has no effect.
  const effective = matching.filter(
    (each) => ignoredReason(each.name) === null || isOverride(each),
  );
  const hiddenCount = matching.length - effective.length;
  return (
    <Card>
      <div class="toolbar">
        <SearchBox label="Search configs" value={q} onInput={(text) => update({ q: text })} />
        {hiddenCount > 0 && (
          <Checkbox
            label={`Show ${plural(hiddenCount, "config")} without effect`}
            isChecked={all === "true"}
            onChange={(isChecked) => update({ all: String(isChecked) })}
          />
        )}
      </div>
      <Loaded query={configs}>
        {() => (
          <Table
            label="Configs"
            rows={(all === "true" ? matching : effective).toSorted((a, b) => rank(a) - rank(b))}
            keyOf={(row) => row.name}
            empty={<NoMatches noun="configs" />}
            columns={(column) => [
              {
                title: "Name",
                sortBy: (row) => row.name,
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
                sortBy: (row) => row.value,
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
                sortBy: (row) => row.source,
                width: 100,
                cell: (row) => (
                  <Badge tone={isOverride(row) ? "accent" : "neutral"}>{row.source}</Badge>
                ),
              }),
              column.actions(
                80,
                (row) =>
                  !row.readOnly && (
                    <Action label="Edit" title={row.name}>
                      <EditForm scopes={scopes} config={row} />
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
