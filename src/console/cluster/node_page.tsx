// One node's broker configs.

import { useList } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { ConfigTable, type Scope } from "../topics/config_tab.tsx";
import { Page } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";

export function NodePage({ node }: { readonly node: string }) {
  const params = { node: Number(node) };
  const allNodes: Scope = {
    source: "cluster",
    label: "All nodes",
    alter: (body, query) => request("PATCH /v1/cluster/config", { body, query }),
  };
  const thisNode: Scope = {
    source: "node",
    label: `Only node ${node}`,
    alter: (body, query) => request("PATCH /v1/nodes/:node/config", { params, body, query }),
  };
  return (
    <Page
      title={`Node ${node}`}
      parent={["Nodes", href("nodes")]}
      note="Broker configs. Those without an Edit button are set in node.toml."
    >
      <ConfigTable
        configs={useList("GET /v1/nodes/:node/config", { params })}
        scopes={[allNodes, thisNode]}
      />
    </Page>
  );
}
