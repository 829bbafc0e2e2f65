// Users, ACLs and quotas.

import { Page, Tabs } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { AclsTab } from "./acls_tab.tsx";
import { QuotasTab } from "./quotas_tab.tsx";
import { UsersTab } from "./users_tab.tsx";

export function SecurityPage({ tab = "users" }: { readonly tab?: string }) {
  return (
    <Page
      title="Security"
      note="The same users, ACLs and quotas apply to Kafka clients, the HTTP API and this console."
    >
      <Tabs base={href("security")} names={["Users", "ACLs", "Quotas"]} current={tab} />
      {tab === "users" && <UsersTab />}
      {tab === "acls" && <AclsTab />}
      {tab === "quotas" && <QuotasTab />}
    </Page>
  );
}
