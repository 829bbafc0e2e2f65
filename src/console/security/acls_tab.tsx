// Access control lists.

import { Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import { unknownUserWarning } from "../../text/suggestion.ts";
import { useApi, useList } from "../api/queries.ts";
import { hasStatus, type ItemOf, request } from "../api/request.ts";
import { contains, plural } from "../ui/format.ts";
import { Action, Confirm, Field, type Fields, Form, SearchBox, Select } from "../ui/forms.tsx";
import { Card, Empty, Loaded, State } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";

type Acl = ItemOf<"GET /v1/acls">;

const resourceTypes = ["Topic", "Group", "Cluster", "TransactionalId"] as const;
const operations: Record<(typeof resourceTypes)[number], readonly Acl["operation"][]> = {
  Topic: [
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "DescribeConfigs",
    "AlterConfigs",
  ],
  Group: ["All", "Read", "Delete", "Describe", "DescribeConfigs", "AlterConfigs"],
  Cluster: [
    "All",
    "Create",
    "Alter",
    "Describe",
    "DescribeConfigs",
    "AlterConfigs",
    "ClusterAction",
    "IdempotentWrite",
  ],
  TransactionalId: ["All", "Write", "Describe"],
};

function AclForm() {
  const [selected, select] = useState("");
  const resourceType = resourceTypes.find((type) => type === selected) ?? "Topic";
  const create = async (field: Fields) => {
    const acls = operations[resourceType]
      .filter((operation) => field(operation) !== "")
      .map(
        (operation): Acl => ({
          principal: `User:${field("user").replace(/^User:/, "")}`,
          host: field("host"),
          operation,
          permission: field("permission") === "Deny" ? "Deny" : "Allow",
          resourceType,
          resourceName: resourceType === "Cluster" ? "kafka-cluster" : field("name"),
          patternType: field("pattern") === "Prefixed" ? "Prefixed" : "Literal",
        }),
      );
    if (acls.length === 0) throw new Error("Select at least one operation.");
    await request("POST /v1/acls", { body: { acls } });
    return `Created ${plural(acls.length, "ACL")}`;
  };
  const [user, setUser] = useState("");
  const users = useList("GET /v1/users", {}, 0).data?.map(({ name }) => name) ?? [];
  return (
    <Form verb="Create" onSubmit={create}>
      <div class="columns">
        <Field label="User" hint={user && unknownUserWarning(user, users)}>
          <input
            name="user"
            required
            placeholder="alice, or * for all"
            onBlur={(event) => setUser(event.currentTarget.value)}
          />
        </Field>
        <Field label="Host">
          <input name="host" required defaultValue="*" />
        </Field>
        <Select label="Permission" name="permission" options={["Allow", "Deny"]} />
        <Select label="Resource type" options={resourceTypes} onChange={select} />
        {resourceType !== "Cluster" && (
          <>
            <Field label="Resource name">
              <input name="name" required placeholder="orders, or * for all" />
            </Field>
            <Select label="Pattern" name="pattern" options={["Literal", "Prefixed"]} />
          </>
        )}
      </div>
      <fieldset>
        <legend>Operations</legend>
        {operations[resourceType].map((name) => (
          <label key={name} class="row">
            <input type="checkbox" name={name} />
            {name}
          </label>
        ))}
      </fieldset>
    </Form>
  );
}

export function AclsTab() {
  const [{ q }, update] = useParams({ q: "" });
  const acls = useApi("GET /v1/acls", {}, 10_000);
  if (hasStatus(acls.error, 409))
    return (
      <Card>
        <Empty title="Authorization is off">{acls.error?.message}</Empty>
      </Card>
    );
  const textOf = (acl: Acl) => Object.values(acl).join(" ");
  const remove = async (query: Acl) => {
    const { items } = await request("DELETE /v1/acls", { query });
    return `Deleted ${plural(items.length, "ACL")}`;
  };
  return (
    <Card>
      <div class="toolbar">
        <SearchBox label="Search ACLs" value={q} onInput={(text) => update({ q: text })} />
        {acls.data && (
          <Action label="Create ACL" icon={<Plus />} class="primary">
            <AclForm />
          </Action>
        )}
      </div>
      <Loaded query={acls}>
        {({ items }) => (
          <Table
            label="ACLs"
            rows={items.filter((acl) => contains(textOf(acl), q))}
            keyOf={textOf}
            empty={
              <Empty title="No ACLs found">
                Create one to give a user access to topics or groups.
              </Empty>
            }
            columns={(column) => [
              column.text("Principal", (row) => row.principal),
              {
                title: "Permission",
                width: 100,
                sortBy: (row) => row.permission,
                cell: (row) => <State value={row.permission} />,
              },
              { ...column.text("Operation", (row) => row.operation, 140), narrowWidth: 110 },
              column.text("Resource", (row) => `${row.resourceType} ${row.resourceName}`),
              column.text("Pattern", (row) => row.patternType, 84),
              { ...column.text("Host", (row) => row.host, 130), narrowWidth: 72 },
              column.actions(92, (row) => (
                <Confirm verb="Delete" subject="this ACL" onSubmit={() => remove(row)}>
                  {row.permission} {row.principal} to {row.operation} {row.resourceType}{" "}
                  {row.resourceName}. The change also affects connected clients.
                </Confirm>
              )),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
