// One topic: its summary, actions and tabs.

import { Send } from "lucide-preact";
import { useState } from "preact/hooks";
import { useApi, useList } from "../api/queries.ts";
import { hasStatus } from "../api/request.ts";
import { TopicTrafficCharts } from "../cluster/traffic_charts.tsx";
import { PlacementTab } from "../placement/placement_tab.tsx";
import { QueueStatus } from "../queues/status.tsx";
import { ProduceForm } from "../records/produce_form.tsx";
import { RecordsTab } from "../records/records_tab.tsx";
import { count, plural } from "../ui/format.ts";
import { Action } from "../ui/forms.tsx";
import { Card, Empty, Loaded, Notice, Page, State, Stats, Tabs } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { ConfigTab } from "./config_tab.tsx";
import { DeleteTopic } from "./delete_topic.tsx";
import { MirrorNotice } from "./mirrors.tsx";
import { PartitionsTab } from "./partitions_tab.tsx";
import { IncompleteNote, TopicFigure, TopicStatus } from "./stats.tsx";
import { strategyLabel } from "./strategies.ts";
import { DelayedTab } from "./delayed_tab.tsx";
import { ErasureTab } from "./erasure_tab.tsx";
import { DelaysNotice } from "./delays_notice.tsx";

const tabs = [
  "Records",
  "Delayed",
  "Traffic",
  "Partitions",
  "Placement",
  "Consumers",
  "Erasure",
  "Configuration",
];

function ConsumersTab({ topic }: { readonly topic: string }) {
  const groups = useList("GET /v1/topics/:topic/groups", { params: { topic } }, 5000);
  const queues = useList("GET /v1/queues", { query: { name: topic } }, 5000);
  const stateOf = ({ group, state }: { group: string; state: string }) => {
    const queue = queues.data?.find((each) => each.topic === topic && each.group === group);
    return queue ? <QueueStatus queue={queue} /> : <State value={state} />;
  };
  return (
    <Card>
      <Loaded query={groups}>
        {(rows) => (
          <Table
            label="Consumers"
            rows={rows}
            keyOf={(row) => row.group}
            empty={
              <Empty title="No consumers">No group has committed an offset for this topic.</Empty>
            }
            columns={(column) => [
              column.link("Group", "groups", (row) => row.group),
              { ...column.state((row) => row.state), narrowWidth: 148, cell: stateOf },
              column.optional(column.number("Partitions", (row) => row.partitions)),
              { ...column.number("Lag", (row) => row.lag), narrowWidth: 84 },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Problems({ topic }: { readonly topic: string }) {
  const { data } = useApi("GET /v1/topics/:topic/storage", { params: { topic } });
  return (data?.problems ?? []).map(({ partitions, reason, remedy }) => (
    <Notice tone="bad" title={`${plural(partitions.length, "partition")} unavailable`}>
      Partition {partitions[0]} {reason}. Searches skip partitions without a leader.{" "}
      <small>Next: {remedy}</small>
    </Notice>
  ));
}

export function TopicPage({ topic, tab = "records" }: { topic: string; tab?: string }) {
  const params = { topic };
  // Unlike the topic's own route, the listing does not need the DescribeConfigs permission.
  const listing = useApi(
    "GET /v1/topics",
    { query: { prefix: topic, limit: 1, internal: true } },
    0,
  );
  // The figures can wait for a node that hangs, and the rest of the page must not.
  const query = { prefix: topic, limit: 1, internal: true, stats: true };
  const figures = useApi("GET /v1/topics", { query });
  const current = figures.error === null ? figures.data : undefined;
  const summary = (current ?? listing.data)?.items.find(({ name }) => name === topic);
  const partitions = useApi("GET /v1/topics/:topic/partitions", { params }, 2000);
  const [revision, setRevision] = useState(0);
  const parent = ["Topics", href("topics")] as const;
  if (summary === undefined) {
    const isDenied = hasStatus(partitions.error, 403);
    return (
      <Page title={topic} parent={parent}>
        <Loaded<unknown> query={isDenied ? partitions : listing}>
          {() => <Empty title="No such topic">It may have been deleted.</Empty>}
        </Loaded>
      </Page>
    );
  }
  const shared = { topic, partitionCount: summary.partitions };
  const actions = (
    <>
      <DeleteTopic topic={topic} isInternal={summary.internal} />
      {!summary.internal && (
        <Action label="Produce" title={`Produce to ${topic}`} icon={<Send />} class="primary">
          <ProduceForm {...shared} onProduced={() => setRevision((last) => last + 1)} />
        </Action>
      )}
    </>
  );
  const note = [
    ...(summary.internal ? ["internal"] : []),
    plural(summary.partitions, "partition"),
    `replication factor ${count(summary.replicationFactor)}`,
    `${strategyLabel(summary.strategy).toLowerCase()} strategy`,
    ...(summary.cleanupPolicy.includes("compact") ? ["compacted"] : []),
  ].join(" · ");
  return (
    <Page key={topic} title={topic} parent={parent} note={note} actions={actions}>
      <Stats
        values={{
          Status: <TopicStatus topic={summary} />,
          [summary.cleanupPolicy.includes("compact") ? "Offsets" : "Records"]: (
            <TopicFigure topic={summary} name="records" />
          ),
          "Records/s": <TopicFigure topic={summary} name="recordsPerSecond" />,
          "Local size": <TopicFigure topic={summary} name="localBytes" />,
          ...((summary.stats?.remoteBytes ?? 0) > 0 && {
            "Remote size": <TopicFigure topic={summary} name="remoteBytes" />,
          }),
        }}
      />
      <IncompleteNote topics={[summary]} />
      {(summary.stats?.unavailablePartitions ?? 0) > 0 && <Problems topic={topic} />}
      {summary.stats?.rejectsWrites && (
        <Notice tone="bad" title="Writes with acks=all fail">
          min.insync.replicas exceeds the replication factor, which is {summary.replicationFactor}.
          Lower it under Configuration.
        </Notice>
      )}
      <MirrorNotice topic={topic} />
      {!summary.internal && <DelaysNotice topic={topic} hasLink={tab !== "delayed"} />}
      <Tabs
        base={href("topics", topic)}
        names={tabs.filter((name) => !(summary.internal && ["Delayed", "Erasure"].includes(name)))}
        current={tab}
      />
      {tab === "records" && (
        <RecordsTab {...shared} partitions={partitions.data?.items ?? []} revision={revision} />
      )}
      {tab === "delayed" && <DelayedTab topic={topic} />}
      {tab === "traffic" && <TopicTrafficCharts topic={topic} />}
      {tab === "partitions" && <PartitionsTab {...shared} partitions={partitions} />}
      {tab === "placement" && <PlacementTab {...shared} partitions={partitions} />}
      {tab === "consumers" && <ConsumersTab topic={topic} />}
      {tab === "erasure" && <ErasureTab topic={topic} />}
      {tab === "configuration" && <ConfigTab topic={topic} />}
    </Page>
  );
}
