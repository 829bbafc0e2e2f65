// Consume and browse over HTTP: a page of records, a stream of events, or one record by its offset.

import { type Static, Type } from "@sinclair/typebox";
import type { PartitionIndex } from "../../../base/ids.ts";
import { batchBytesMax, httpRecordsMax, httpWaitMsMax } from "../../../base/limits.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { StoredRecord } from "../../../wire/records.ts";
import { type Session, partitionOf } from "../../gateway/session.ts";
import { copiesRoute } from "./placement.ts";
import { streamEvents } from "./events.ts";
import { Poll, textOfPositions } from "../../gateway/poll.ts";
import { endsOf, partitionsOf, positionsFrom } from "../../gateway/positions.ts";
import { Problem } from "../../gateway/problems.ts";
import { linesMedia } from "../ingest/produce_target.ts";
import { packedMedia, packedMediaToo, packPage } from "../msgpack.ts";
import { type Formats, formatSchema, viewOf, viewSchema } from "../record_view.ts";
import { type Exchange, exactly, numberParam, param, type Route, route } from "../routes.ts";
import { partitionSchema } from "./schemas.ts";
import { Shape } from "../shape.ts";

const tag = "Records";
const eventsMedia = "text/event-stream";
const bytesMedia = "application/octet-stream";
const limitDefault = 100;
const pageBytesDefault = 1024 * 1024;

const formats = {
  keyFormat: Type.Optional(formatSchema),
  valueFormat: Type.Optional(formatSchema),
};

const query = new Shape(
  exactly({
    partition: Type.Optional(partitionSchema),
    from: Type.Optional(
      Type.String({
        description:
          "earliest (default), latest (default of events), offset:N, time:RFC3339, -N (the last N of each partition), or positions as an answer names them in `next`.",
        examples: ["earliest", "latest", "offset:42", "time:2026-01-02T03:04:05Z", "-10"],
      }),
    ),
    limit: Type.Optional(
      Type.Integer({ minimum: 1, maximum: httpRecordsMax, description: "Records at most." }),
    ),
    maxBytes: Type.Optional(
      Type.Integer({ minimum: 1, maximum: batchBytesMax, description: "Of stored batches." }),
    ),
    wait: Type.Optional(
      Type.String({
        pattern: "^[0-9]{1,5}(ms|s)$",
        description: "How long to wait for the first record, up to 60s.",
        examples: ["10s"],
      }),
    ),
    clamp: Type.Optional(
      Type.Boolean({ description: "Take the nearest offset that there is instead of 416." }),
    ),
    delimiter: Type.Optional(Type.String({ description: "Between values as bytes." })),
    ...formats,
  }),
);
type Query = Static<typeof query.schema>;

const pageSchema = Type.Object({
  records: Type.Array(viewSchema),
  next: Type.String({ description: "Where to go on: `from` of the next request." }),
});

export function consumeRoutes(session: Session): readonly Route[] {
  return [
    route(
      "GET",
      "/v1/topics/:topic/records",
      query,
      {
        tag,
        summary: "Consume and browse",
        description:
          "As JSON, as lines, as MessagePack, as bytes, or as a stream of events that goes on where Last-Event-ID says.",
        headers: { "last-event-id": Type.String({ description: "The id of the last event." }) },
        answers: {
          200: {
            description: "Records.",
            content: {
              "application/json": pageSchema,
              [linesMedia]: Type.String(),
              [eventsMedia]: Type.String(),
              [packedMedia]: Type.String({ format: "binary" }),
              [bytesMedia]: Type.String({ format: "binary" }),
            },
          },
        },
        problems: [404, 406, 416],
      },
      async (exchange) => {
        const topic = session.topic(param(exchange, "topic"));
        const media = acceptable(exchange.request, [
          ...["application/json", linesMedia, eventsMedia, packedMedia, packedMediaToo, bytesMedia],
        ]);
        if (media === eventsMedia) return events(session, topic, exchange);
        return page(session, topic, exchange, media);
      },
    ),
    route(
      "HEAD",
      "/v1/topics/:topic/records",
      new Shape(exactly({ partition: Type.Optional(partitionSchema) })),
      {
        tag,
        summary: "First and next offset of each partition",
        description: "In the header Pyralog-Offsets, as partition:first-next.",
        answers: { 200: { description: "See the header." } },
        problems: [404],
      },
      async (exchange) => {
        const topic = session.topic(param(exchange, "topic"));
        const partitions = partitionsOf(topic, exchange.query.partition);
        const ends = await endsOf(session, topic);
        const shown = partitions.map((at) => `${at}:${ends[at]?.start}-${ends[at]?.end}`);
        return new Response(null, { headers: { "pyralog-offsets": shown.join(",") } });
      },
    ),
    route(
      "GET",
      "/v1/topics/:topic/partitions/:partition/records/:offset",
      new Shape(exactly(formats)),
      {
        tag,
        summary: "One record",
        answers: {
          200: {
            description: "The record.",
            content: { "application/json": viewSchema, [bytesMedia]: Type.String() },
          },
          304: { description: "The client has it." },
        },
        problems: [404, 406],
      },
      (exchange) => single(session, exchange),
    ),
    copiesRoute(session),
  ];
}

/** The first of the offered media types that the client accepts. */
function acceptable(request: Request, offered: readonly string[]): string {
  const accept = request.headers.get("accept") ?? "*/*";
  const wanted = accept.split(",").map((part) => (part.split(";")[0] ?? "").trim().toLowerCase());
  for (const each of wanted) {
    const found = offered.find(
      (media) =>
        each === media ||
        each === "*/*" ||
        (each.endsWith("/*") && media.startsWith(each.slice(0, -1))),
    );
    if (found !== undefined) return found;
  }
  throw new Problem(
    "not-acceptable",
    `there is no ${accept} of this. Accept one of ${offered.join(", ")}.`,
  );
}

function waitMsOf(text: string | undefined): number {
  if (text === undefined) return 0;
  const ms = text.endsWith("ms") ? Number(text.slice(0, -2)) : Number(text.slice(0, -1)) * 1000;
  return Math.min(ms, httpWaitMsMax);
}

async function page(
  session: Session,
  topic: Topic,
  exchange: Exchange<Query>,
  media: string,
): Promise<Response> {
  const { query, request } = exchange;
  const positions = await positionsFrom(session, topic, query.partition, query.from ?? "earliest");
  const { limit = limitDefault, maxBytes = pageBytesDefault, clamp = false } = query;
  const poll = new Poll(session, topic, positions, maxBytes, clamp);
  const found: (readonly [PartitionIndex, StoredRecord])[] = [];
  const stop = (): void => poll.stop();
  request.signal.addEventListener("abort", stop);
  try {
    const waitMs = waitMsOf(query.wait);
    if (waitMs > 0) exchange.patient();
    await poll.next(limit, waitMs, (partition, record) => found.push([partition, record]));
  } finally {
    request.signal.removeEventListener("abort", stop);
    poll.stop();
  }
  const next = textOfPositions(positions);
  const headers = { "pyralog-next": next, "content-type": media };
  if (media === bytesMedia)
    return new Response(joined(found, query.delimiter ?? "\n"), { headers });
  if (media === packedMedia || media === packedMediaToo)
    return new Response(packPage(found, next), { headers });
  const views = found.map(([partition, record]) => viewOf(partition, record, query));
  if (media === linesMedia)
    return new Response(views.map((view) => `${view}\n`).join(""), { headers });
  const text = `{"records":[${views.join(",")}],"next":${JSON.stringify(next)}}`;
  return new Response(text, { headers });
}

function joined(
  found: readonly (readonly [PartitionIndex, StoredRecord])[],
  delimiter: string,
): Uint8Array<ArrayBuffer> {
  const between = Buffer.from(delimiter);
  return new Uint8Array(
    Buffer.concat(found.flatMap(([, { value }]) => [value ?? new Uint8Array(0), between])),
  );
}

async function events(
  session: Session,
  topic: Topic,
  exchange: Exchange<Query>,
): Promise<Response> {
  const { query, request } = exchange;
  const last = request.headers.get("last-event-id") ?? "";
  const from = last === "" ? (query.from ?? "latest") : last;
  const positions = await positionsFrom(session, topic, query.partition, from);
  const { maxBytes = pageBytesDefault, clamp = false } = query;
  exchange.patient();
  const whole = query.partition === undefined;
  return streamEvents(session, topic, { positions, maxBytes, clamp, whole, formats: query });
}

async function single(session: Session, exchange: Exchange<Formats>): Promise<Response> {
  const topic = session.topic(param(exchange, "topic"));
  const partition = partitionOf(topic, numberParam(exchange, "partition"));
  const at = numberParam(exchange, "offset");
  const media = acceptable(exchange.request, ["application/json", bytesMedia]);
  let found: StoredRecord | null = null;
  const poll = new Poll(session, topic, new Map([[partition, at]]), 1, true);
  try {
    await poll.next(1, 0, (_partition, record) => {
      found = record;
    });
  } finally {
    poll.stop();
  }
  const record = found as StoredRecord | null; // proof: set by the callback, which the compiler cannot see
  if (record === null || record.offset !== at) {
    throw new Problem(
      "not-found",
      `partition ${partition} of "${topic.name}" has no record ${at}. HEAD /v1/topics/${topic.name}/records tells where it begins and ends.`,
    );
  }
  const { keyFormat = "auto", valueFormat = "auto" } = exchange.query;
  const etag = `"${topic.id}-${partition}-${at}-${media === bytesMedia ? "bytes" : keyFormat + valueFormat}"`;
  // Another topic may come to have this name: only the tag, which has the topic's id, tells.
  const headers = { etag, "cache-control": "no-cache", vary: "accept" };
  if (exchange.request.headers.get("if-none-match")?.split(/,\s*/).includes(etag) === true)
    return new Response(null, { status: 304, headers });
  if (media === bytesMedia) {
    const bytes = new Uint8Array(record.value ?? new Uint8Array(0));
    return new Response(bytes, { headers: { ...headers, "content-type": media } });
  }
  const text = viewOf(partition, record, exchange.query);
  return new Response(text, { headers: { ...headers, "content-type": media } });
}
