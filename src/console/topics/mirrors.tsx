// The progress of the topics that `pyralog mirror` copies to this cluster.

import { useApi, useList } from "../api/queries.ts";
import type { ItemOf } from "../api/request.ts";
import { count, duration } from "../ui/format.ts";
import { Badge, Card, Notice, type Tone } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";

type Mirror = ItemOf<"GET /v1/mirrors">;

function toneOf({ state }: Mirror): Tone {
  if (state === "synced") return "good";
  return state === "copying" ? "warn" : "bad";
}

/** Shows nothing unless a topic is mirrored. */
export function MirrorsCard() {
  const { data: rows = [] } = useList("GET /v1/mirrors", {}, 5000);
  if (rows.length === 0) return null;
  return (
    <Card title="Mirrored topics">
      <Table
        label="Mirrored topics"
        rows={rows}
        keyOf={(row) => row.topic}
        empty={null}
        columns={(column) => [
          column.link("Topic", "topics", (row) => row.topic),
          {
            ...column.state((row) => row.state, 140),
            cell: (row) => <Badge tone={toneOf(row)}>{row.state}</Badge>,
          },
          column.optional(
            column.number("Copied %", ({ progress }) => progress && Math.floor(100 * progress)),
          ),
          column.number("Lag", (row) => row.lag),
          column.optional(column.number("Behind", (row) => row.lagMs, 120, duration)),
          column.optional(column.number("Remaining", (row) => row.remainingMs, 120, duration)),
        ]}
      />
    </Card>
  );
}

export function MirrorNotice({ topic }: { readonly topic: string }) {
  const { data } = useApi("GET /v1/mirrors", { query: { prefix: topic, limit: 1 } }, 5000);
  const mirror = data?.items.find((each) => each.topic === topic);
  if (mirror === undefined) return null;
  return (
    <Notice
      tone={toneOf(mirror)}
      title={mirror.source === "" ? "Not mirrored" : `Read-only mirror: ${mirror.state}`}
    >
      {mirror.source !== "" &&
        (mirror.lagMs === null
          ? "The first copy is incomplete."
          : `${count(mirror.lag)} offsets and ${duration(mirror.lagMs)} behind its source.`)}{" "}
      {mirror.error}
    </Notice>
  );
}
