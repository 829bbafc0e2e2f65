// The list of topics, and the form that creates one.

import { Plus } from "lucide-preact";
import { useLocation } from "preact-iso/router";
import { useMemo, useState } from "preact/hooks";
import { request } from "../api/request.ts";
import { contains, plural, sum } from "../ui/format.ts";
import {
  Action,
  Checkbox,
  Field,
  type Fields,
  Form,
  parsePairs,
  SearchBox,
  Select,
} from "../ui/forms.tsx";
import { Card, Empty, Loaded, NoMatches, Page } from "../ui/layout.tsx";
import { href, useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { OutcomeNotice } from "./config_tab.tsx";
import { MirrorsCard } from "./mirrors.tsx";
import {
  figureColumn,
  IncompleteNote,
  statusColumn,
  TopicFigure,
  useTopicStats,
} from "./stats.tsx";
import { strategies, strategyLabel } from "./strategies.ts";

const clusterDefault = ["", "Cluster default"] as const;
const retentions = [
  clusterDefault,
  ["3600000", "1 hour"],
  ["86400000", "1 day"],
  ["604800000", "7 days"],
  ["2592000000", "30 days"],
  ["-1", "Unlimited"],
] as const;

function CreateForm() {
  const router = useLocation();
  const [strategy, setStrategy] = useState("");
  const [isKeyed, setKeyed] = useState(false);
  const [warnings, setWarnings] = useState<string[] | undefined>();
  const create = async (field: Fields) => {
    const selected = ["cleanup.policy", "retention.ms", "pyralog.copyset.strategy"]
      .filter((name) => field(name) !== "")
      .map((name) => [name, field(name)] as const);
    const body = {
      name: field("name").trim(),
      ...(field("partitions") !== "" && { partitions: Number(field("partitions")) }),
      ...(field("replicas") !== "" && { replicationFactor: Number(field("replicas")) }),
      ...(isKeyed && { orderBy: "key" as const }),
      config: Object.fromEntries([...selected, ...parsePairs(field("config"))]),
    };
    if (warnings === undefined) {
      const preview = await request("POST /v1/topics", { body, query: { dryRun: true } });
      setWarnings(preview.warnings);
      if (preview.warnings) return null;
    }
    await request("POST /v1/topics", { body });
    router.route(href("topics", body.name));
    return `Created topic ${body.name}`;
  };
  return (
    <Form
      verb={warnings ? "Create anyway" : "Create"}
      notice={warnings && <OutcomeNotice warnings={warnings} />}
      onInput={() => setWarnings(undefined)}
      onSubmit={create}
    >
      <Field label="Name">
        <input name="name" required maxLength={249} />
      </Field>
      <div class="columns">
        <Field label="Partitions">
          <input name="partitions" type="number" min={1} placeholder="Cluster default" />
        </Field>
        <Field label="Replication factor">
          <input name="replicas" type="number" min={1} placeholder="Cluster default" />
        </Field>
        <Select
          label="Cleanup policy"
          name="cleanup.policy"
          options={[clusterDefault, "delete", "compact", "compact,delete"]}
        />
        <Select label="Retention" name="retention.ms" options={retentions} />
      </div>
      <Checkbox label="Order by key" isChecked={isKeyed} onChange={setKeyed} />
      {isKeyed && (
        <small class="muted">
          Each key has one partition, which a ledger needs. The topic cannot get more partitions,
          and keeps its records forever unless you select a retention.
        </small>
      )}
      <Select
        label="Copyset strategy"
        name="pyralog.copyset.strategy"
        options={[
          clusterDefault,
          ...[...strategies].map(([name, { label }]) => [name, label] as const),
        ]}
        onChange={setStrategy}
        hint={strategies.get(strategy)?.explanation}
      />
      <Field label="Other configs" hint="One name=value pair per line.">
        <textarea name="config" rows={2} placeholder="remote.storage.enable=true" />
      </Field>
    </Form>
  );
}

export function TopicsPage() {
  const [{ q, internal }, update] = useParams({ q: "", internal: "false" });
  const topics = useTopicStats();
  const rows = useMemo(
    () =>
      (topics.data ?? []).filter(
        (topic) => (internal === "true" || !topic.internal) && contains(topic.name, q),
      ),
    [topics.data, q, internal],
  );
  const isTiered = rows.some(({ stats }) => (stats?.remoteBytes ?? 0) > 0);
  const hasWaiting = rows.some(({ stats }) => stats !== undefined && stats.waiting !== 0);
  const empty = q ? (
    <NoMatches noun="topics" />
  ) : (
    <Empty title="No topics">Create a topic to start producing records.</Empty>
  );
  return (
    <Page
      title="Topics"
      note={`${plural(rows.length, "topic")} · ${plural(
        sum(rows, (row) => row.partitions),
        "partition",
      )}`}
      actions={
        <Action label="Create topic" icon={<Plus />} class="primary">
          <CreateForm />
        </Action>
      }
    >
      <MirrorsCard />
      <Card>
        <div class="toolbar">
          <SearchBox label="Search topics" value={q} onInput={(text) => update({ q: text })} />
          <Checkbox
            label="Show internal topics"
            isChecked={internal === "true"}
            onChange={(isChecked) => update({ internal: String(isChecked) })}
          />
        </div>
        <IncompleteNote topics={rows} />
        <Loaded query={topics}>
          {() => (
            <Table
              label="Topics"
              rows={rows}
              keyOf={(row) => row.id}
              empty={empty}
              columns={(column) => [
                { ...column.link("Name", "topics", (row) => row.name), minWidth: 160 },
                statusColumn,
                column.optional(
                  column.text("Strategy", (row) => strategyLabel(row.strategy), 116),
                  1,
                ),
                column.optional(
                  column.text("Cleanup", (row) => row.cleanupPolicy.join() || "none", 128),
                ),
                column.optional(
                  column.number("Partitions", (row) => row.partitions, 88),
                  4,
                ),
                column.optional(
                  column.number("Replicas", (row) => row.replicationFactor, 84),
                  1,
                ),
                column.optional(figureColumn("Records", "records", 124), 6),
                ...(hasWaiting
                  ? [
                      column.optional(
                        column.number("Waiting", (row) => row.stats?.waiting, 96),
                        6,
                      ),
                    ]
                  : []),
                column.optional(
                  {
                    ...figureColumn("Records/s", "recordsPerSecond", 96),
                    cell: (row) => (
                      <a class="plain" href={href("topics", row.name, "traffic")}>
                        <TopicFigure topic={row} name="recordsPerSecond" />
                      </a>
                    ),
                  },
                  5,
                ),
                column.optional(figureColumn("In", "bytesInPerSecond"), 3),
                column.optional(figureColumn("Out", "bytesOutPerSecond"), 2),
                column.optional(figureColumn("Local size", "localBytes"), 7),
                ...(isTiered
                  ? [column.optional(figureColumn("Remote size", "remoteBytes"), 2)]
                  : []),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
