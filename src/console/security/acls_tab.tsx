// Access control lists.

import { Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import { clusterResource, operationsByType } from "../../contracts/access/acls.ts";
import { useApi } from "../api/queries.ts";
import { hasStatus, type ItemOf, request } from "../api/request.ts";
import { plural } from "../ui/format.ts";
import { Action, Confirm, Field, type Fields, Form, SearchBox, Select } from "../ui/forms.tsx";
import { Card, Empty, Loaded, NoMatches, State } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { resourceOf, searchAcls } from "./acl_search.ts";
import { IneffectiveRules, UserField } from "./rules.tsx";

type Acl = ItemOf<"GET /v1/acls">;

const resourceTypes = ["Topic", "Group", "Cluster", "TransactionalId"] as const;

function AclForm() {
  const [selected, select] = useState("");
  const resourceType = resourceTypes.find((type) => type === selected) ?? "Topic";
  const create = async (field: Fields) => {
    const acls = operationsByType[resourceType]
      .filter((operation) => field(operation) !== "")
      .map((operation) => ({
        principal: field("user"),
        host: field("host"),
        operation,
        permission: field("permission") === "Deny" ? ("Deny" as const) : ("Allow" as const),
        resourceType,
        resourceName: resourceType === "Cluster" ? clusterResource : field("name"),
      }));
    if (acls.length === 0) throw new Error("Select at least one operation.");
    await request("POST /v1/acls", { body: { acls } });
    return `Created ${plural(acls.length, "ACL")}`;
  };
  return (
    <Form verb="Create" onSubmit={create}>
      <div class="columns">
        <UserField isRequired example="alice, or * for all" />
        <Field label="Host">
          <input name="host" required defaultValue="*" />
        </Field>
        <Select label="Permission" name="permission" options={["Allow", "Deny"]} />
        <Select label="Resource type" options={resourceTypes} onChange={select} />
        {resourceType !== "Cluster" && (
          <Field label="Resource name">
            <input name="name" required placeholder="orders, the prefix logs.*, or * for all" />
          </Field>
        )}
      </div>
      <fieldset>
        <legend>Operations</legend>
        {operationsByType[resourceType].map((name) => (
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
  const remove = async (acl: Acl) => {
    const query = { ...acl };
    delete query.problem;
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
      <IneffectiveRules
        noun="ACL"
        rules={acls.data?.items ?? []}
        nameOf={(acl) =>
          `${acl.permission} ${acl.principal} to ${acl.operation} ${resourceOf(acl)}`
        }
      />
      <Loaded query={acls}>
        {({ items }) => (
          <Table
            label="ACLs"
            rows={searchAcls(items, q)}
            keyOf={textOf}
            empty={
              items.length > 0 ? (
                <NoMatches noun="ACLs" />
              ) : (
                <Empty title="No ACLs found">
                  Create one to give a user access to topics or groups.
                </Empty>
              )
            }
            columns={(column) => [
              column.text("Principal", (row) => row.principal),
              {
                title: "Permission",
                width: 116,
                sortBy: (row) => row.permission,
                cell: (row) => <State value={row.problem ? "No effect" : row.permission} />,
              },
              { ...column.text("Operation", (row) => row.operation, 140), narrowWidth: 110 },
              column.text("Resource", resourceOf),
              column.text("Pattern", (row) => row.patternType, 84),
              { ...column.text("Host", (row) => row.host, 130), narrowWidth: 72 },
              column.actions(92, (row) => (
                <Confirm verb="Delete" subject="this ACL" onSubmit={() => remove(row)}>
                  {row.permission} {row.principal} to {row.operation} {resourceOf(row)}
                  {row.patternType === "Prefixed" &&
                    `, which is every name that starts with "${row.resourceName}"`}
                  . The change also affects connected clients.
                </Confirm>
              )),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
