// One consumer group or queue: its lag and the causes, members and committed offsets.

import { RotateCcw } from "lucide-preact";
import { useMemo } from "preact/hooks";
import { formatTrend } from "../../text/lag_summary.ts";
import { formatWorkers } from "../../text/queue_summary.ts";
import { isLoading, useApi, usePolled } from "../api/queries.ts";
import { type Output, requestAll } from "../api/request.ts";
import { sentence } from "../api/wording.ts";
import { Pause } from "../queues/pause.tsx";
import { QueueCards } from "../queues/queue_cards.tsx";
import { formatAge } from "../queues/queue_table.tsx";
import { DeleteQueue } from "../queues/removal.tsx";
import { QueueStatus } from "../queues/status.tsx";
import { Chart } from "../ui/chart.tsx";
import { count, partitionList, unknown } from "../ui/format.ts";
import { Action, Select } from "../ui/forms.tsx";
import { Card, Empty, Failure, Loaded, Notice, Page, State, Stats } from "../ui/layout.tsx";
import { href, useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { DeleteGroup, DeleteOffsets } from "./deletions.tsx";
import { behind, findingTitles } from "./lag.ts";
import { ResetForm } from "./reset_form.tsx";

type Member = Output<"GET /v1/groups/:group">["members"][number];

type Report = Output<"GET /v1/groups/:group/lag">;

function LagChart(report: Report) {
  const { history, trend } = report;
  const timesMs = useMemo(() => history.map(({ ageMs }) => Date.now() - ageMs), [history]);
  return (
    <Chart
      title="Consumer lag"
      note={trend && formatTrend(report)}
      timesMs={timesMs}
      series={{ Records: history.map(({ lag }) => lag) }}
      format={count}
    />
  );
}

function Findings({ group, report }: { readonly group: string; readonly report: Report }) {
  const tones = [
    ["warn", report.causes],
    ["bad", report.warnings],
  ] as const;
  return tones.flatMap(([tone, findings]) =>
    findings.map(({ code, reason, remedy, partitions }) => (
      <Notice tone={tone} title={findingTitles[code]}>
        <ul>
          <li>
            {sentence(reason)} {code !== "queue-paused" && <small>Next: {remedy}</small>}
          </li>
        </ul>
        {code === "queue-paused" && <Pause group={group} isPaused />}
        {code === "open-transaction" && <a href={href("transactions")}>Show transactions</a>}
        {code === "unsubscribed-topic" && (
          <DeleteOffsets
            group={group}
            isQueue={false}
            topics={partitions.slice(0, 1).map(({ topic }) => topic)}
          />
        )}
      </Notice>
    )),
  );
}

function Members({ members, isQueue }: { members: readonly Member[]; isQueue: boolean }) {
  const assignment = ({ assigned, target = assigned }: Member) => {
    const current = partitionList(assigned);
    const next = partitionList(target);
    return current === next ? current : `${current} → ${next}`;
  };
  return (
    <Card title="Members">
      <Table
        label="Members"
        rows={members}
        keyOf={(row) => row.memberId}
        empty={
          <Empty title="No members">
            {isQueue
              ? "Workers that use HTTP are not members. Their jobs count as running."
              : "No consumer has joined the group."}
          </Empty>
        }
        columns={(column) => [
          column.text("Client ID", (row) => row.clientId),
          column.optional(column.text("Member", (row) => row.instanceId ?? row.memberId)),
          column.optional(column.text("Host", (row) => row.host, 160)),
          { ...column.text("Assignment", assignment), minWidth: 280 },
        ]}
      />
    </Card>
  );
}

export function GroupPage({ group }: { readonly group: string }) {
  const params = { group };
  const description = useApi("GET /v1/groups/:group", { params });
  const lag = useApi("GET /v1/groups/:group/lag", { params });
  const committed = lag.data?.items.filter((each) => each.committed !== null) ?? [];
  const topics = [...new Set(committed.map(({ topic }) => topic))];
  const inFlight = lag.data?.queue?.inFlight ?? 0;
  const isQueue = description.data?.type === "share";
  const queues = usePolled(
    ["queues", group],
    (signal) => requestAll("GET /v1/queues", { query: { name: group } }, signal),
    undefined,
    isQueue,
  );
  const summaries = queues.data?.filter((each) => each.group === group) ?? [];
  const [view, update] = useParams({ topic: "", pages: "", deadPages: "" });
  const queue = summaries.find(({ topic }) => topic === view.topic) ?? summaries[0];
  const parent = isQueue
    ? (["Queues", href("queues")] as const)
    : (["Groups", href("groups")] as const);
  const actions = description.data && (
    <>
      {queue && <DeleteQueue queue={queue} />}
      {(!isQueue || (queues.data !== undefined && queue === undefined)) && (
        <DeleteGroup group={group} isQueue={isQueue} />
      )}
      {lag.data && !(isQueue && isLoading(queues)) && (
        <Action
          label="Reset offsets"
          icon={<RotateCcw />}
          class={isQueue ? "" : "primary"}
          kind="wide"
        >
          <ResetForm
            group={group}
            current={lag.data.items}
            memberCount={description.data.members.length}
            inFlight={inFlight}
            queue={queue}
          />
        </Action>
      )}
    </>
  );
  return (
    <Page key={group} title={group} parent={parent} actions={actions}>
      <Loaded query={description}>
        {({ state, members, type, assignor }) => (
          <>
            <Stats
              values={{
                State: queue ? <QueueStatus queue={queue} /> : <State value={state} />,
                "Total lag": count(lag.data?.lag),
                ...(queue
                  ? { "Oldest job": formatAge(queue.oldestJobAgeMs), Workers: formatWorkers(queue) }
                  : { Behind: behind(lag.data?.seconds), Members: members.length }),
                ...(!isQueue && { Protocol: type, Assignor: assignor || unknown }),
              }}
            />
            {queue?.status === "unavailable" && (
              <Notice tone="bad" title="Unavailable partition">
                {sentence(queue.problem ?? "")}
              </Notice>
            )}
            {lag.data && <Findings group={group} report={lag.data} />}
            {isQueue && <Failure error={queues.error} />}
            {summaries.length > 1 && (
              <Select
                label="Topic"
                value={queue?.topic ?? ""}
                options={summaries.map(({ topic }) => topic)}
                onChange={(topic) => update({ topic, pages: "", deadPages: "" })}
              />
            )}
            {queue && <QueueCards key={queue.topic} queue={queue} />}
            {lag.data && !lag.data.queue && <LagChart {...lag.data} />}
            <Members members={members} isQueue={type === "share"} />
            <Card
              title="Offsets"
              actions={
                topics.length > 0 && (
                  <DeleteOffsets group={group} isQueue={isQueue} topics={topics} />
                )
              }
            >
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
                      column.optional(
                        column.number(
                          type === "share" ? "Start offset" : "Committed",
                          (row) => row.committed,
                          132,
                        ),
                      ),
                      column.optional(column.number("End offset", (row) => row.end, 132)),
                      column.number("Lag", (row) => row.lag, 108),
                      column.optional(
                        column.number("Behind", (row) => row.seconds, 80, behind),
                        1,
                      ),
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
