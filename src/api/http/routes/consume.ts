// Routes for reading records: a page, a stream of server-sent events, or one record by offset.

import { type Static, Type } from "@sinclair/typebox";
import { parseStartPosition } from "../../../admin/admin.ts";
import { type Topic, validateTopicName } from "../../../core/metadata/metadata.ts";
import {
  batchBytesMax,
  delimiterCharsMax,
  httpRecordsMax,
  httpWaitMsMax,
  keyCharsMax,
  linkScanBytesMax,
} from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Poll, readUntilAborted } from "../../gateway/poll.ts";
import {
  checkTopicExists,
  confirmTopicTag,
  offsetRanges,
  partitionsOf,
  type Positions,
  positionsFrom,
  startOf,
  invalidPosition,
} from "../../gateway/positions.ts";
import { partitionOf, Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { KeyRead } from "../../gateway/key_reads.ts";
import { MediaType, negotiate } from "../media_types.ts";
import {
  type Formats,
  isoTime,
  type Layout,
  type Page,
  recordsOf,
} from "../../../record_codec/record_codec.ts";
import { renderPage } from "../../records/record_workers.ts";
import { PageRange } from "../../records/page_range.ts";
import {
  type Delivery,
  type Format,
  type ReadOptions,
  Subscription,
} from "../../records/subscription.ts";
import { formatQuery, recordViewSchema } from "../record_schemas.ts";
import { respond, respondFast } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  describeHeaders,
  emptyResponse,
  isolationSchema,
  model,
  offsetSchema,
  parseIntegers,
  partitionSchema,
  problems,
  recordParams,
  responseSchema,
  strictObject,
} from "../schemas.ts";
import { listOnlinePartitions } from "./topics.ts";
import { streamEvents } from "./events.ts";
import { markOf } from "../../../contracts/operations/offset_marks.ts";

const { json, ndjson, events, msgpack, msgpackAlias, binary } = MediaType;
const pageMediaTypes = [json, ndjson, events, msgpack, msgpackAlias, binary];
const recordMediaTypes = [json, binary];
/** By default, nginx rejects a response with more than 4 KB of headers. */
const redundantHeaderCharsMax = 3500;
const limitDefault = 100;
const maxBytesDefault = 1024 * 1024;

export const consumeQuery = strictObject({
  partition: Type.Optional(partitionSchema),
  key: Type.Optional(
    Type.String({
      maxLength: keyCharsMax,
      description:
        "Only the records with exactly this key. A topic with orderBy key has an index of its keys. Any other topic is scanned, so a page can be empty before the end.",
    }),
  ),
  last: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: Number.MAX_SAFE_INTEGER,
      description:
        "With `key`: start at the key's last records, this many. The same as from=last:N.",
    }),
  ),
  acceptPartial: Type.Optional(
    Type.Boolean({
      description:
        "With `key`: return a version that ifVersion accepts, even if the page is `partial`.",
    }),
  ),
  acceptUnordered: Type.Optional(
    Type.Boolean({
      description:
        "With `key`: return a version that ifVersion accepts, even if the page is `unordered`.",
    }),
  ),
  from: Type.Optional(
    Type.String({
      description:
        "Where to start: earliest (default), latest (default for server-sent events), offset:42 (in each partition), a time such as 2026-01-02T03:04:05Z, -5m (five minutes ago), last:10 or -10 (the last 10 records of each partition, or of the key), or `next` from a previous response.",
    }),
  ),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: httpRecordsMax,
      description: "Maximum number of records. It does not end an event stream.",
    }),
  ),
  maxBytes: Type.Optional(
    Type.Integer({ minimum: 1, maximum: batchBytesMax, description: "Maximum bytes to fetch." }),
  ),
  wait: Type.Optional(
    Type.String({
      pattern: "^[0-9]{1,5}(ms|s)$",
      description: "How long to wait for the first record, such as 500ms or 10s. At most 60s.",
    }),
  ),
  clamp: Type.Optional(
    Type.Boolean({
      description: "Move an out-of-range offset into range instead of failing with 416.",
    }),
  ),
  isolation: Type.Optional(isolationSchema),
  delimiter: Type.Optional(
    Type.String({
      maxLength: delimiterCharsMax,
      description: "Follows each value in application/octet-stream.",
    }),
  ),
  ...formatQuery.properties,
});

type ConsumeQuery = Omit<Static<typeof consumeQuery>, "key"> & {
  readonly key?: string | undefined;
};

const recordQuery = strictObject({
  ...formatQuery.properties,
  isolation: Type.Optional(isolationSchema),
});

const recordPageSchema = model("RecordPage", {
  records: Type.Array(recordViewSchema),
  next: Type.String({ description: "Pass this as `from` to continue." }),
  atEnd: Type.Boolean({
    description:
      "True if the page has reached the end of every partition. Otherwise read on, even if the page is empty.",
  }),
  version: Type.Optional(
    Type.String({
      description: "With `key`: the key's version after this page, for ifVersion.",
    }),
  ),
  partial: Type.Optional(
    Type.Boolean({
      description:
        "With `key`: true if the topic has lost its oldest records or is compacted, so that the key's history may be incomplete. ifVersion then rejects the version, unless the read has acceptPartial=true.",
    }),
  ),
  unordered: Type.Optional(
    Type.Boolean({
      description:
        "With `key`: true if a keyed topic has the key's records in several partitions, and their order is unknown. They are then ordered by timestamp, and ifVersion rejects the version, unless the read has acceptUnordered=true. Check every page.",
    }),
  ),
});

const offsetsSchema = model("PartitionOffsetList", {
  items: Type.Array(model("PartitionOffset", { partition: partitionSchema, offset: offsetSchema })),
});

export const lastEventIdHeader = describeHeaders({
  "last-event-id": Type.Optional(Type.String({ description: "Resume after this event." })),
});

export const consumeResponses = {
  200: responseSchema(recordPageSchema, "The records.", pageMediaTypes),
  ...problems(404, 406, 410, 416),
};

/** For a client that gets no position. It would never get past a page with only hidden records. */
export function fetchPage(
  poll: Pick<Poll, "readOnce" | "stop" | "scannedBytes">,
  request: Request,
  limit: number,
  waitMs: number,
): Promise<Page> {
  const deadline = performance.now() + Math.min(waitMs, httpWaitMsMax);
  return readUntilAborted(poll, request.signal, async () => {
    for (;;) {
      const { scannedBytes } = poll;
      const page = await poll.readOnce(limit, Math.max(0, deadline - performance.now()));
      if (page.count > 0 || poll.scannedBytes === scannedBytes) return page;
    }
  });
}

/** Encoding would replace a lone surrogate with U+FFFD, and so select the records of another key. */
export function checkKeyText(key: string | undefined): void {
  if (key?.isWellFormed() !== false) return;
  const detail = "the key has a lone surrogate, which UTF-8 cannot encode. Send valid Unicode.";
  throw new Problem("validation", detail, { pointer: "/key" });
}

function checkFormats({ keyFormat, valueFormat }: Formats, mediaType: string): void {
  if (keyFormat !== "schema" && valueFormat !== "schema") return;
  if (mediaType === json || mediaType === ndjson || mediaType === events) return;
  throw new Problem(
    "validation",
    `the schema format does not apply to ${mediaType}, which has the stored bytes. Accept ${json} instead.`,
  );
}

function formatOf(mediaType: string, query: ConsumeQuery, keyRead: KeyRead | null): Format {
  const { keyFormat, valueFormat, delimiter } = query;
  const layoutOf = ({ page, start, end, next, isAtEnd, tag }: PageRange): Layout => {
    keyRead?.onPage(page);
    if (mediaType === events) return { kind: "events", positions: start, tag };
    if (mediaType === binary) return { kind: "values", delimiter: delimiter ?? "\n" };
    if (mediaType === ndjson) return { kind: "lines" };
    const version = keyRead?.versionAt(end);
    const fields = {
      next,
      atEnd: isAtEnd,
      ...(version !== undefined && { version }),
      ...(keyRead?.isPartial === true && { partial: true }),
      ...(keyRead?.isUnordered === true && { unordered: true }),
    };
    return { kind: mediaType === json ? "object" : "msgpack", fields };
  };
  return {
    id: delimiter === undefined && (keyRead === null || mediaType === events) ? mediaType : null,
    keyFormat,
    valueFormat,
    layoutOf,
  };
}

function startParameterOf(query: ConsumeQuery): string | undefined {
  const { from, key, last, acceptPartial, acceptUnordered } = query;
  if (key === undefined && (last ?? acceptPartial ?? acceptUnordered) !== undefined)
    throw new Problem(
      "validation",
      "last, acceptPartial and acceptUnordered need a key. For the last records of each partition, use from=last:10.",
    );
  if (last !== undefined && from !== undefined)
    throw new Problem(
      "validation",
      "last and from exclude each other. To continue a read, send only from.",
    );
  return last === undefined ? from : `last:${last}`;
}

/** A request for a page or a stream, with a login or with a link. */
interface Read {
  readonly session: Session;
  readonly request: Request;
  readonly disableTimeout: () => void;
  readonly isLink?: boolean;
}

export async function readRecords(read: Read, name: string, query: ConsumeQuery) {
  const { session, request, disableTimeout } = read;
  const { partition, isolation, limit = limitDefault, wait = "0s" } = query;
  const mediaType = negotiate(request, pageMediaTypes);
  checkFormats(query, mediaType);
  const isStream = mediaType === events;
  const given = startParameterOf(query);
  const from = isStream
    ? request.headers.get("last-event-id") || (given ?? "latest")
    : (given ?? "earliest");
  const key = query.key === undefined ? undefined : Buffer.from(query.key);
  const keyRead =
    key === undefined ? null : new KeyRead(session, { key, partition, isolation }, query);
  const options: ReadOptions = {
    partition,
    isolation,
    clamp: query.clamp ?? false,
    key,
    bytesMax: query.maxBytes ?? maxBytesDefault,
    format: formatOf(mediaType, query, keyRead),
  };
  const resolve = (topic: Topic, start: string) =>
    keyRead?.start(topic, start) ?? positionsFrom(session, topic, options, start);
  const subscribe = async (start: string): Promise<Subscription> => {
    const topic = session.topic(name);
    const positions = await resolve(topic, start);
    return new Subscription(session, topic, positions, options);
  };
  await confirmTopicTag(session, name, from);
  const waitMs = Number.parseInt(wait, 10) * (wait.endsWith("ms") ? 1 : 1000);
  if (isStream || waitMs > 0) disableTimeout();
  if (isStream) return follow(read, name, from, subscribe, keyRead);
  const { body, isShared, next, isAtEnd } = await (waitMs === 0
    ? readPage(read, session.topic(name), options, { from, limit, resolve })
    : subscribe(from).then((subscription) =>
        readUntilAborted(subscription, request.signal, () =>
          subscription.longPoll(Math.min(waitMs, httpWaitMsMax), limit, from),
        ),
      ));
  const isInBody = mediaType !== ndjson && mediaType !== binary;
  const hasHeader = !isInBody || next.length <= redundantHeaderCharsMax;
  const headers = {
    ...(hasHeader && { "pyralog-next": next }),
    "pyralog-at-end": String(isAtEnd),
    ...(keyRead?.isPartial === true && { "pyralog-partial": "true" }),
    ...(keyRead?.isUnordered === true && { "pyralog-unordered": "true" }),
    "content-type": mediaType,
    vary: "accept",
  };
  return respondFast(session, body, { headers }, !isShared);
}

/** Reads what is there now. */
async function readPage(
  { session, request }: Read,
  topic: Topic,
  options: ReadOptions,
  {
    from,
    limit,
    resolve,
  }: {
    readonly from: string;
    readonly limit: number;
    resolve: (topic: Topic, from: string) => Promise<Positions>;
  },
): Promise<Delivery> {
  const { bytesMax, clamp, isolation, key, format } = options;
  const start = await resolve(topic, from);
  const poll = new Poll(session, topic, new Map(start), bytesMax, clamp, isolation, key);
  poll.resumeRotation(from);
  const page = await readUntilAborted(poll, request.signal, () => poll.readOnce(limit, 0)).catch(
    (error: unknown) => {
      checkTopicExists(session, topic);
      throw error;
    },
  );
  const { positions: end, isAtEnd, tag, cursor: next } = poll;
  const range = new PageRange(page, { start, end, isAtEnd, tag }, next);
  const body = await renderPage(session, page, format.layoutOf(range), format);
  page.free();
  return { body, isShared: false, count: page.count, next, isAtEnd };
}

/** Starts an event stream, which waits for its topic if that does not exist yet. */
async function follow(
  { session, request, isLink }: Read,
  name: string,
  from: string,
  subscribe: (from: string) => Promise<Subscription>,
  keyRead: KeyRead | null,
): Promise<Response> {
  // A node with old metadata must not replay a topic from its start.
  const isMissing =
    session.findTopic(name) === undefined && (await session.findCurrentTopic(name)) === undefined;
  const firstStart = isMissing ? startInNewTopic(name, from) : null;
  const start =
    firstStart === null
      ? await subscribe(from)
      : { topic: name, from: firstStart, subscribe: () => subscribe(firstStart) };
  // A stream from "latest" promises no history.
  const isPartial = from !== "latest" && keyRead?.isPartial === true;
  return streamEvents(session, request, start, isLink ? linkScanBytesMax : Infinity, {
    isPartial,
    isUnordered: () => keyRead?.isUnordered === true,
  });
}

/** Where a stream starts once its topic has been created. Null if it cannot wait for that. */
function startInNewTopic(name: string, from: string): string | null {
  if (validateTopicName(name) !== null) return null;
  const at = parseStartPosition(from);
  if (at === null) throw invalidPosition("from", from);
  if (typeof at === "string" || "last" in at) return "earliest";
  return "timestamp" in at ? `time:${isoTime(at.timestamp)}` : null;
}

export function recordNotFound({ topic, partition, offset }: Static<typeof recordParams>): Problem {
  return new Problem(
    "not-found",
    `${topic}/${partition} has no record at offset ${offset}. GET /v1/topics/${topic}/partitions shows the start and end offsets. A record of an aborted transaction, or in or after an open one, needs isolation=read_uncommitted.`,
  );
}

/** Throws `not-found` unless a record has exactly this offset. */
export async function fetchRecord(
  session: Session,
  request: Request,
  params: Static<typeof recordParams>,
  isolation?: Static<typeof isolationSchema>,
): Promise<{ page: Page; value: Uint8Array | null }> {
  const topic = session.topic(params.topic);
  const partition = partitionOf(topic, params.partition);
  const poll = new Poll(session, topic, new Map([[partition, params.offset]]), 1, true, isolation);
  const page = await readUntilAborted(poll, request.signal, () => poll.readOnce(1, 0));
  const record = recordsOf(page)[0]?.[1];
  if (record?.offset !== params.offset) throw recordNotFound(params);
  return { page, value: record.value };
}

/** The comparison is weak, because a proxy that compresses a response adds `W/`. Source: RFC 9110, 13.1.2. */
function isCached({ headers }: Request, etag: string): boolean {
  const tags = headers.get("if-none-match")?.split(",") ?? [];
  return tags.some((tag) => ["*", etag, `W/${etag}`].includes(tag.trim()));
}

async function getRecord(
  session: Session,
  request: Request,
  params: Static<typeof recordParams>,
  { isolation, ...formats }: Static<typeof recordQuery>,
): Promise<Response> {
  const topic = session.topic(params.topic);
  const partition = partitionOf(topic, params.partition);
  const mediaType = negotiate(request, recordMediaTypes);
  checkFormats(formats, mediaType);
  const { page, value } = await fetchRecord(session, request, params, isolation);
  const body =
    mediaType === binary
      ? new Uint8Array(value ?? [])
      : (await renderPage(session, page, { kind: "lines" }, formats)).subarray(0, -1);
  // A record's JSON changes when its schema is imported or deleted.
  const variant = mediaType === binary ? "bytes" : Bun.hash(body).toString(36);
  const etag = `"${topic.id}${markOf(topic)}-${partition}-${params.offset}-${variant}"`;
  // Caches must revalidate, because the topic can be deleted and re-created under the same name.
  const headers = { etag, "cache-control": "no-cache", vary: "accept" };
  if (isCached(request, etag)) return new Response(null, { status: 304, headers });
  return respond(session, body, { headers: { ...headers, "content-type": mediaType } });
}

export function consumeRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Records"] })
    .onTransform(parseIntegers("partition", "offset", "limit", "last", "maxBytes"))
    .get(
      "/v1/topics/:topic/records",
      async ({ session, request, params, query, disableTimeout }) =>
        readRecords({ session, request, disableTimeout }, params.topic, query),
      {
        detail: {
          operationId: "consume",
          summary: "Consume records",
          description:
            "Returns a page of records, by default from the start of the topic. To continue, pass the response's `next` as `from`, until `atEnd` is true. Reading removes nothing.\n\nThe Accept header selects JSON, NDJSON, MessagePack, raw values or server-sent events.",
          ...lastEventIdHeader,
        },
        query: consumeQuery,
        response: consumeResponses,
      },
    )
    .get(
      "/v1/topics/:topic/offsets",
      async ({ session, params, query }) => {
        const { partition, from = "latest", isolation } = query;
        const topic = session.topic(params.topic);
        const all = query.skipOffline
          ? await listOnlinePartitions(session, topic)
          : topic.slots.keys();
        const partitions = partition === undefined ? [...all] : [partitionOf(topic, partition)];
        const offsetOf = await startOf(session, topic, partitions, from, isolation);
        return {
          items: partitions.map((index) => ({ partition: index, offset: offsetOf(index) })),
        };
      },
      {
        detail: {
          operationId: "listOffsets",
          summary: "Resolve a position, such as a time, to offsets",
          description:
            "Returns the offset in each partition at which a read with the same `from` would start. It reads no records.",
        },
        query: strictObject({
          partition: Type.Optional(partitionSchema),
          from: Type.Optional(Type.String({ description: "As for consuming. Default: latest." })),
          skipOffline: Type.Optional(
            Type.Boolean({
              description: "Without `partition`, omit offline partitions instead of failing.",
            }),
          ),
          isolation: Type.Optional(isolationSchema),
        }),
        response: {
          200: responseSchema(offsetsSchema, "One offset per partition."),
          ...problems(404),
        },
      },
    )
    .head(
      "/v1/topics/:topic/records",
      async ({ session, params, query }) => {
        const topic = session.topic(params.topic);
        const partitions = partitionsOf(topic, query.partition);
        const offsets = await offsetRanges(session, topic, "read_uncommitted", partitions);
        const ranges = partitions.map(
          (index) => `${index}:${offsets[index]?.start}-${offsets[index]?.end}`,
        );
        // Without the second header, Bun would say that a GET has a Content-Length of 0.
        const headers = { "pyralog-offsets": ranges.join(","), "transfer-encoding": "chunked" };
        return new Response(null, { headers });
      },
      {
        detail: {
          operationId: "getOffsetRanges",
          summary: "Get the start and end offset of each partition",
          description:
            "The Pyralog-Offsets header has `partition:start-end` for each partition. The end is the high watermark, so it includes open transactions.",
        },
        query: strictObject({ partition: Type.Optional(partitionSchema) }),
        response: {
          200: emptyResponse("The Pyralog-Offsets header lists partition:start-end."),
          ...problems(404),
        },
      },
    )
    .get(
      "/v1/topics/:topic/partitions/:partition/records/:offset",
      async ({ session, request, params, query }) => getRecord(session, request, params, query),
      {
        detail: {
          operationId: "getRecord",
          summary: "Get one record",
          description:
            "Returns the record with exactly this offset, or 404. Accept application/octet-stream to get only the bytes of its value.",
        },
        params: recordParams,
        query: recordQuery,
        response: {
          200: responseSchema(recordViewSchema, "The record.", recordMediaTypes),
          304: emptyResponse("The record matches If-None-Match."),
          ...problems(404, 406),
        },
      },
    );
}
