// One consumer group: its lag, members and committed offsets.

import { RotateCcw } from "lucide-preact";
import { useLocation } from "preact-iso/router";
import { refresh, useApi, useHistory } from "../api/queries.ts";
import { type Output, request } from "../api/request.ts";
import { Chart } from "../ui/chart.tsx";
import { count, partitionList, unknown } from "../ui/format.ts";
import { Action, Confirm } from "../ui/forms.tsx";
import { Card, Empty, Loaded, Page, State, Stats } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { ResetForm } from "./reset_form.tsx";

type Member = Output<"GET /v1/groups/:group">["members"][number];

function LagChart({ group }: { readonly group: string }) {
  // Shares the response with the rest of the page, so that all figures agree.
  const load = async () => (await refresh("GET /v1/groups/:group/lag", { params: { group } })).lag;
  const samples = useHistory(["lag", group], load).data ?? [];
  return (
    <Chart
      title="Consumer lag"
      timesMs={samples.map(({ timeMs }) => timeMs)}
      series={{ Records: samples.map(({ value }) => value) }}
      format={count}
    />
  );
}

function Members({ members }: { readonly members: readonly Member[] }) {
  const assignment = ({ assigned, target = assigned }: Member) => {
    const [current, next] = [partitionList(assigned), partitionList(target)];
    return current === next ? current : `${current} → ${next}`;
  };
  return (
    <Card title="Members">
      <Table
        label="Members"
        rows={members}
        keyOf={(row) => row.memberId}
        empty={<Empty title="No members">The group is idle, so its offsets can be reset.</Empty>}
        columns={(column) => [
          column.text("Client ID", (row) => row.clientId),
          column.optional(column.text("Member", (row) => row.instanceId ?? row.memberId)),
          column.optional(column.text("Host", (row) => row.host, 160)),
          column.text("Assignment", assignment),
        ]}
      />
    </Card>
  );
}

export function GroupPage({ group }: { readonly group: string }) {
  const router = useLocation();
  const params = { group };
  const description = useApi("GET /v1/groups/:group", { params });
  const lag = useApi("GET /v1/groups/:group/lag", { params });
  const remove = async () => {
    await request("DELETE /v1/groups/:group", { params });
    router.route(href("groups"));
    return `Deleted group ${group}`;
  };
  const actions = description.data && (
    <>
      <Confirm verb="Delete" subject={`group ${group}`} onSubmit={remove}>
        This deletes the committed offsets. Consumers that rejoin start at their auto.offset.reset
        position.
      </Confirm>
      {lag.data && (
        <Action label="Reset offsets" icon={<RotateCcw />} class="primary" kind="wide">
          <ResetForm
            group={group}
            current={lag.data.items}
            memberCount={description.data.members.length}
          />
        </Action>
      )}
    </>
  );
  return (
    <Page key={group} title={group} parent={["Groups", href("groups")]} actions={actions}>
      <Loaded query={description}>
        {({ state, members, type, assignor }) => (
          <>
            <Stats
              values={{
                State: <State value={state} />,
                "Total lag": count(lag.data?.lag),
                Members: members.length,
                Protocol: type,
                Assignor: assignor || unknown,
              }}
            />
            <LagChart group={group} />
            <Members members={members} />
            <Card title="Offsets">
              <Loaded query={lag}>
                {({ items }) => (
                  <Table
                    label="Offsets"
                    rows={items}
                    keyOf={(row) => `${row.topic}/${row.partition}`}
                    empty={<Empty title="No offsets">The group has not committed any.</Empty>}
                    columns={(column) => [
                      column.link("Topic", "topics", (row) => row.topic),
                      column.number("Partition", (row) => row.partition, 84),
                      column.optional(column.number("Committed", (row) => row.committed, 160)),
                      column.optional(column.number("End offset", (row) => row.end, 160)),
                      column.number("Lag", (row) => row.lag, 108),
                    ]}
                  />
                )}
              </Loaded>
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
