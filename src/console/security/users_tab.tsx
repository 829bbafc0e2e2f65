// SCRAM users and their passwords.

import { Plus } from "lucide-preact";
import { useList } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { Action, Confirm, Field, type Fields, Form } from "../ui/forms.tsx";
import { Badge, Card, Empty, Loaded } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";

function PasswordForm({ user, taken = [] }: { user?: string; taken?: readonly string[] }) {
  const save = async (field: Fields) => {
    const name = user ?? field("name");
    // The request would silently replace that user's password.
    if (taken.includes(name)) throw new Error(`User ${name} already exists. Choose another name.`);
    await request("PUT /v1/users/:name", {
      params: { name },
      body: { password: field("password") },
    });
    return `Saved user ${name}`;
  };
  return (
    <Form verb="Save" onSubmit={save}>
      {user === undefined && (
        <Field label="Name">
          <input name="name" required />
        </Field>
      )}
      <Field label="Password">
        <input name="password" type="password" autocomplete="new-password" required />
      </Field>
    </Form>
  );
}

export function UsersTab() {
  const users = useList("GET /v1/users");
  const remove = async (name: string) => {
    await request("DELETE /v1/users/:name", { params: { name } });
    return `Deleted user ${name}`;
  };
  const actions = users.data && (
    <Action label="Create user" icon={<Plus />} class="primary">
      <PasswordForm taken={users.data.map(({ name }) => name)} />
    </Action>
  );
  return (
    <Card title="Users" actions={actions}>
      <Loaded query={users}>
        {(rows) => (
          <Table
            label="Users"
            rows={rows}
            keyOf={(row) => row.name}
            empty={
              <Empty title="No users">
                Users can log in when <code>security.authentication</code> is set.
              </Empty>
            }
            columns={(column) => [
              {
                title: "Name",
                sortBy: (row) => row.name,
                cell: ({ name }) => (
                  <a href={`${href("security", "acls")}?q=${encodeURIComponent(`User:${name}`)}`}>
                    {name}
                  </a>
                ),
              },
              column.optional({
                title: "Mechanisms",
                minWidth: 280,
                sortBy: (row) => row.mechanisms.map(({ mechanism }) => mechanism).join(),
                cell: (row) => row.mechanisms.map(({ mechanism }) => <Badge>{mechanism}</Badge>),
              }),
              column.actions(180, ({ name }) => (
                <>
                  <Action label="Password" title={`Change the password of ${name}`}>
                    <PasswordForm user={name} />
                  </Action>
                  <Confirm verb="Delete" subject={`user ${name}`} onSubmit={() => remove(name)}>
                    The user can no longer log in. The ACLs and quotas for this name remain.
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
