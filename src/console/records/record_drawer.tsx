// One record in full: key, value, headers and the nodes that store it.

import { Copy, Download } from "lucide-preact";
import { useMemo } from "preact/hooks";
import type { RecordPlacement } from "../../api/http/app.ts";
import { useApi, usePolled } from "../api/queries.ts";
import { hasStatus, type ItemOf, rawRequest } from "../api/request.ts";
import { Code, highlightJson } from "../ui/code.tsx";
import { bytes, count, localTime, unknown } from "../ui/format.ts";
import { Dialog, download } from "../ui/forms.tsx";
import { indentJson } from "../ui/json_text.ts";
import { Badge, Card, Empty, Loaded, Notice, Stats } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";
import { bytesOf, hex, hexDump, type Payload, parseRecord } from "./record.ts";

/** HTML would hide the spaces at the ends, although they make a key another key. */
function markSpaces(text: string) {
  const mark = (spaces: string) => spaces !== "" && <span class="spaces">{spaces}</span>;
  const [leading = ""] = /^ */.exec(text) ?? [];
  let end = text.length;
  while (end > leading.length && text[end - 1] === " ") end -= 1;
  return [mark(leading), text.slice(leading.length, end), mark(text.slice(end))];
}

/** `length` must be a multiple of four, so that a prefix of base64 can be decoded. */
export function Preview({ payload, length = 200 }: { payload: Payload; length?: number }) {
  const text = payload.text.slice(0, length);
  if (text === "") return <i class="muted">{payload.kind === "null" ? "null" : "empty"}</i>;
  if (payload.kind === "binary")
    return (
      <>
        <Badge>binary</Badge> {hex(bytesOf({ ...payload, text }))}
      </>
    );
  return (
    <>
      {payload.schemaId !== undefined && <Badge tone="accent">schema {payload.schemaId}</Badge>}
      {payload.kind === "json" ? highlightJson(text) : markSpaces(text)}
    </>
  );
}

/** `stored` has the bytes, which differ from the text of decoded or embedded JSON. */
function PayloadCard(props: { title: string; payload: Payload; stored: Payload }) {
  const { title, payload, stored } = props;
  const { kind, schemaId, schemaError } = payload;
  const data = useMemo(() => bytesOf(stored), [stored]);
  const text = useMemo(() => {
    if (kind === "binary") return hexDump(data);
    return kind === "json" ? indentJson(payload.text) : payload.text;
  }, [payload]);
  if (kind === "null") return <Card title={title} actions={<Badge>null</Badge>} />;
  const actions = (
    <>
      <Badge tone={schemaId === undefined ? "neutral" : "accent"}>
        {schemaId === undefined ? kind : `schema ${schemaId}`} · {bytes(data.length)}
      </Badge>
      {isSecureContext && (
        <button
          type="button"
          class="icon"
          aria-label={`Copy ${title}`}
          onClick={() => void navigator.clipboard.writeText(payload.text)}
        >
          <Copy />
        </button>
      )}
      <button
        type="button"
        class="icon"
        aria-label={`Download ${title}`}
        onClick={() => download(title.toLowerCase(), [data])}
      >
        <Download />
      </button>
    </>
  );
  return (
    <Card title={title} actions={actions}>
      {schemaError && (
        <Notice tone="neutral" title="Not decoded">
          These bytes may have no schema. Their start looks like a schema ID, but decoding failed:{" "}
          {schemaError}
        </Notice>
      )}
      <Code text={text} isJson={kind === "json"} />
    </Card>
  );
}

export type Partition = ItemOf<"GET /v1/topics/:topic/partitions">;

function explainMissing(offset: number, partition: Partition | undefined, isCommitted: boolean) {
  const { startOffset = null, endOffset = null } = partition ?? {};
  if (startOffset !== null && offset < startOffset)
    return `Retention or a trim has deleted this record. The partition now starts at offset ${count(startOffset)}.`;
  if (endOffset !== null && offset >= endOffset)
    return `No record has this offset yet. The next one gets offset ${count(endOffset)}.`;
  const hidden =
    " To see a record of an aborted or open transaction, set Isolation to Uncommitted.";
  return `Compaction may have removed the record, or the offset is that of a transaction marker.${isCommitted ? hidden : ""}`;
}

/** `id` is `partition:offset`. */
export function RecordDrawer(props: {
  topic: string;
  id: string;
  partitions: readonly Partition[];
  format: "schema" | "auto" | "text" | "base64";
  isolation: "read_committed" | "read_uncommitted";
  onClose: () => void;
}) {
  const [partition = 0, offset = 0] = props.id.split(":").map(Number);
  const params = { topic: props.topic, partition, offset };
  const { format, isolation } = props;
  const route = "GET /v1/topics/:topic/partitions/:partition/records/:offset";
  const read = async (as: typeof format) => {
    const query = { keyFormat: as, valueFormat: as, isolation };
    return parseRecord(await (await rawRequest(route, { params, query })).text());
  };
  const load = async () => {
    const [shown, stored] = await Promise.all([read(format), read("base64")]);
    return { ...shown, stored };
  };
  const record = usePolled([route, params, format, isolation], load, 0);
  const placement = useApi(`${route}/copies`, { params }, 0).data;
  const isMissing = hasStatus(record.error, 404) && partition in props.partitions;
  return (
    <Dialog
      title={`${props.topic}/${partition} at offset ${offset}`}
      kind="drawer"
      onClose={props.onClose}
    >
      <div class="stack padded">
        {isMissing && (
          <Empty title="No record at this offset">
            {explainMissing(offset, props.partitions[partition], isolation === "read_committed")}
          </Empty>
        )}
        {!isMissing && (
          <Loaded query={record}>
            {({ timestamp, key, value, headers, stored }) => (
              <>
                <Stats
                  values={{
                    Timestamp: localTime(timestamp),
                    "Stored on nodes": placement
                      ? placement.nodes
                          .map((node) => describeReplica(placement, node))
                          .join(", ") || "Remote only"
                      : unknown,
                    "Leader epoch": count(placement?.epoch),
                  }}
                />
                <PayloadCard title="Key" payload={key} stored={stored.key} />
                <PayloadCard title="Value" payload={value} stored={stored.value} />
                <Card title="Headers" actions={<Badge>{headers.length}</Badge>}>
                  <Table
                    label="Headers"
                    rows={[...headers.entries()]}
                    keyOf={([index]) => index}
                    columns={() => [
                      {
                        title: "Key",
                        width: 160,
                        kind: "wrap",
                        sortBy: ([, header]) => header.key,
                        cell: ([, header]) => header.key,
                      },
                      {
                        title: "Value",
                        kind: "wrap",
                        sortBy: ([, header]) => header.value.text,
                        cell: ([, header]) => (
                          <Preview payload={header.value} length={Number.POSITIVE_INFINITY} />
                        ),
                      },
                    ]}
                  />
                </Card>
              </>
            )}
          </Loaded>
        )}
      </div>
    </Dialog>
  );
}

function describeReplica({ offlineNodes, recoveringNodes }: RecordPlacement, node: number): string {
  if (offlineNodes.includes(node)) return `${node} (offline)`;
  return recoveringNodes.includes(node) ? `${node} (recovering)` : `${node}`;
}
