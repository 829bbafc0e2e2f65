// The web console: a Preact application that uses only the public HTTP API, with the credentials of
// the logged-in user. It makes no authorization decisions of its own. api/http/routes/console.ts serves it.

import { QueryClientProvider } from "@tanstack/preact-query";
import { render } from "preact";
import { LocationProvider, Route, Router, useLocation } from "preact-iso/router";
import { useEffect, useErrorBoundary } from "preact/hooks";
import { restoreCredentials } from "./api/credentials.ts";
import { queryClient, useApi } from "./api/queries.ts";
import { describeUnaddressable, hasStatus } from "./api/request.ts";
import { HealthBanner } from "./cluster/health.tsx";
import { NodePage } from "./cluster/node_page.tsx";
import { NodesPage } from "./cluster/nodes_page.tsx";
import { OverviewPage } from "./cluster/overview_page.tsx";
import { GroupPage } from "./groups/group_page.tsx";
import { GroupsPage } from "./groups/groups_page.tsx";
import { QueuesPage } from "./queues/queues_page.tsx";
import { SchemasPage } from "./schemas/schemas_page.tsx";
import { SubjectPage } from "./schemas/subject_page.tsx";
import { SecurityPage } from "./security/security_page.tsx";
import { handleCallback, Login } from "./shell/login.tsx";
import { applyTheme, Sidebar } from "./shell/sidebar.tsx";
import { TopicPage } from "./topics/topic_page.tsx";
import { TopicsPage } from "./topics/topics_page.tsx";
import { TransactionsPage } from "./transactions/transactions_page.tsx";
import { Empty, Loaded, Notice, Page } from "./ui/layout.tsx";
import { useParams } from "./ui/location.ts";

function NotFound() {
  return (
    <Page title="Not found">
      <Empty title="No such page">Choose one from the menu.</Empty>
    </Page>
  );
}

function Unaddressable() {
  const [{ name }] = useParams({ name: "" });
  return (
    <Page title={name}>
      <Empty title="The console cannot open this name">{describeUnaddressable(name)}</Empty>
    </Page>
  );
}

function Pages() {
  const boundary: [unknown, () => void] = useErrorBoundary(reportError);
  const [error, reset] = boundary;
  useEffect(reset, [useLocation().path]);
  if (error instanceof Error)
    return (
      <Notice tone="bad" title="This page failed">
        {error.message}
      </Notice>
    );
  return (
    <Router>
      <Route path="/console" component={OverviewPage} />
      <Route path="/console/nodes" component={NodesPage} />
      <Route path="/console/nodes/:node/:tab?" component={NodePage} />
      <Route path="/console/topics" component={TopicsPage} />
      <Route path="/console/topics/:topic/:tab?" component={TopicPage} />
      <Route path="/console/groups" component={GroupsPage} />
      <Route path="/console/groups/:group" component={GroupPage} />
      <Route path="/console/queues" component={QueuesPage} />
      <Route path="/console/queues/:group" component={GroupPage} />
      <Route path="/console/transactions" component={TransactionsPage} />
      <Route path="/console/schemas" component={SchemasPage} />
      <Route path="/console/schemas/:subject" component={SubjectPage} />
      <Route path="/console/security/:tab?" component={SecurityPage} />
      <Route path="/console/unaddressable" component={Unaddressable} />
      <Route default component={NotFound} />
    </Router>
  );
}

function Console() {
  const identity = useApi("GET /v1/whoami", {}, 0);
  const isOverview = useLocation().path === "/console";
  if (hasStatus(identity.error, 401)) return <Login />;
  if (identity.data === undefined)
    return (
      <main class="login">
        <Loaded query={identity}>{() => null}</Loaded>
      </main>
    );
  return (
    <>
      <Sidebar principal={identity.data.principal} />
      <main id="main" tabIndex={-1}>
        {!isOverview && <HealthBanner />}
        <Pages />
      </main>
      <div id="toasts" role="status" />
    </>
  );
}

restoreCredentials();
applyTheme();
await handleCallback();
render(
  <QueryClientProvider client={queryClient}>
    <LocationProvider scope="/console">
      <Console />
    </LocationProvider>
  </QueryClientProvider>,
  document.body,
);
