// Client quotas by user, client ID and IP address.

import { Plus } from "lucide-preact";
import { useApi } from "../api/queries.ts";
import { type ItemOf, request } from "../api/request.ts";
import { bytes } from "../ui/format.ts";
import { Action, Confirm, Field, type Fields, Form } from "../ui/forms.tsx";
import { Card, Empty, Loaded } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";
import { IneffectiveRules, UserField } from "./rules.tsx";

type Quota = ItemOf<"GET /v1/quotas">;

const entityTypes = [
  ["user", "User"],
  ["clientId", "Client ID"],
  ["ip", "IP address"],
] as const;
const limits = [
  ["producer_byte_rate", "Produce bytes/s"],
  ["consumer_byte_rate", "Fetch bytes/s"],
  ["request_percentage", "Request time %"],
  ["connection_creation_rate", "Connections/s"],
  ["controller_mutation_rate", "Partition changes/s"],
] as const;

function nameOf({ entity }: Quota): string {
  const parts = entityTypes.filter(([type]) => entity[type] !== undefined);
  return parts
    .map(([type, label]) => `${label} ${entity[type] === "*" ? "* (default)" : entity[type]}`)
    .join(", ");
}

/** An empty field removes that limit of `existing`. */
async function save(field: Fields, existing?: Quota): Promise<string> {
  const names = entityTypes
    .filter(([type]) => field(type) !== "")
    .map(([type]) => [type, field(type)] as const);
  const values = limits
    .filter(([name]) => field(name) !== "" || existing?.values[name] !== undefined)
    .map(([name]) => [name, field(name) === "" ? null : Number(field(name))] as const);
  if (values.length === 0) throw new Error("Enter at least one limit.");
  const entity = existing?.entity ?? Object.fromEntries(names);
  await request("PATCH /v1/quotas", { body: { entity, values: Object.fromEntries(values) } });
  return "Updated the quotas";
}

function QuotaForm({ quota }: { readonly quota?: Quota }) {
  return (
    <Form verb="Save" onSubmit={(field) => save(field, quota)}>
      {quota === undefined && (
        <>
          <p class="muted">
            Name a user, a client ID or both. A connection rate applies to an IP address instead.
            Enter <code>*</code> for all that have no quota of their own.
          </p>
          <div class="columns">
            <UserField />
            {entityTypes.slice(1).map(([type, label]) => (
              <Field label={label}>
                <input name={type} />
              </Field>
            ))}
          </div>
        </>
      )}
      <div class="columns">
        {limits.map(([name, label]) => (
          <Field label={label}>
            <input
              name={name}
              type="number"
              min={0}
              step="any"
              placeholder="Not set"
              defaultValue={`${quota?.values[name] ?? ""}`}
            />
          </Field>
        ))}
      </div>
    </Form>
  );
}

export function QuotasTab() {
  const quotas = useApi("GET /v1/quotas", {}, 10_000);
  const actions = quotas.data && (
    <Action label="Set quota" icon={<Plus />} class="primary">
      <QuotaForm />
    </Action>
  );
  return (
    <Card title="Quotas" note="Each node enforces these limits separately." actions={actions}>
      <IneffectiveRules noun="quota" rules={quotas.data?.items ?? []} nameOf={nameOf} />
      <Loaded query={quotas}>
        {({ items }) => (
          <Table
            label="Quotas"
            rows={items}
            keyOf={nameOf}
            empty={
              <Empty title="No quotas">
                Set one to keep a single client from saturating a node.
              </Empty>
            }
            columns={(column) => [
              column.text("Applies to", nameOf),
              ...limits
                .filter(([name]) => items.some((row) => name in row.values))
                .map(([name, label]) =>
                  column.number(
                    label,
                    (row) => row.values[name],
                    140,
                    name.includes("byte") ? bytes : (value) => `${value ?? "–"}`,
                  ),
                ),
              column.actions(150, (row) => (
                <>
                  {row.problem === undefined && (
                    <Action label="Edit" title={nameOf(row)}>
                      <QuotaForm quota={row} />
                    </Action>
                  )}
                  <Confirm verb="Delete" subject="this quota" onSubmit={() => save(() => "", row)}>
                    {nameOf(row)} falls back to the default quota, if there is one.
                  </Confirm>
                </>
              )),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
