// The route that searches a topic. It is a POST, because search terms do not belong in the access
// logs of proxies, and the ranges of a large topic do not fit in a URL.

import { pathOf } from "../../gateway/key_order.ts";
import { KeyRead, lastCountOf } from "../../gateway/key_reads.ts";
import { type Static, Type } from "@sinclair/typebox";
import { httpRecordsMax, httpWaitMsMax } from "../../../limits/limits.ts";
import {
  formatRanges,
  type OffsetRange,
  parseRanges,
  partitioners,
  rangesPattern,
} from "../../../contracts/operations/search.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import {
  checkTopicTag,
  latest,
  offsetRanges,
  offsetsAt,
  startOf,
  topicTagOf,
} from "../../gateway/positions.ts";
import { partitionOf, Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { formatPositions } from "../../../record_codec/record_codec.ts";
import { decodedFormsOf, mayHaveKeySchema } from "../../records/decoded_key.ts";
import { partitionsFor, Search } from "../../records/search.ts";
import { jsonParser } from "../json.ts";
import { MediaType } from "../media_types.ts";
import { formatQuery, recordViewSchema } from "../record_schemas.ts";
import { respond } from "../responses.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  isolationSchema,
  model,
  noQuery,
  nullable,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
} from "../schemas.ts";
import { keyOf, keyQuery } from "../key_query.ts";
import { listOnlinePartitions } from "./topics.ts";
import { countUsed } from "../../../contracts/operations/offset_gaps.ts";

function optionalText(description: string, options: object = {}) {
  return Type.Optional(Type.String({ description, ...options }));
}

const partitionerSchema = Type.Union(
  [Type.Literal("murmur2"), Type.Literal("crc32"), Type.Literal("fnv1a"), Type.Literal("any")],
  {
    description: `Read only the partitions that this partitioner chooses for the key: ${Object.entries(
      partitioners,
    )
      .map(([name, clients]) => `${name} (${clients})`)
      .join(", ")}. By default, the search reads every partition that can have the key.`,
  },
);

const searchRequest = strictModel("SearchRequest", {
  ...keyQuery("The exact key, or what a key that has a schema decodes to."),
  partitioner: Type.Optional(partitionerSchema),
  text: optionalText("Text in the key, the value or a header, in any case.", {
    minLength: 1,
    maxLength: 256,
  }),
  headers: Type.Optional(
    Type.Array(
      strictModel("HeaderFilter", {
        key: Type.String({ maxLength: 1024 }),
        value: optionalText("The exact value. Default: any.", { maxLength: 4096 }),
      }),
      { maxItems: 16 },
    ),
  ),
  expression: optionalText(
    "A CEL expression over key, value, headers, partition, offset and time.",
    { minLength: 1, maxLength: 4096, examples: ["value.total > 100"] },
  ),
  partition: Type.Optional(partitionSchema),
  from: optionalText("Where to start, as for consuming. Default: earliest."),
  to: optionalText("The position before which to stop. Default: latest."),
  ranges: optionalText("`next` of the previous response. It replaces `from` and `to`."),
  order: Type.Optional(
    Type.Union([Type.Literal("any"), Type.Literal("oldest"), Type.Literal("newest")], {
      description:
        "Use any (default, fastest), oldest to take the first matches of each partition in turn, or newest to search backward.",
    }),
  ),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: httpRecordsMax,
      description: "Maximum matches in this response (default 100).",
    }),
  ),
  timeoutMs: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: httpWaitMsMax,
      description:
        "Respond after about this long, even if the search is incomplete (default 10000).",
    }),
  ),
  skipOffline: Type.Optional(
    Type.Boolean({ description: "Omit offline partitions instead of failing." }),
  ),
  isolation: Type.Optional(isolationSchema),
  ...formatQuery.properties,
});

const searchResponse = model("SearchResponse", {
  records: Type.Array(recordViewSchema),
  next: nullable(
    Type.String(),
    "What remains, as partition:start-end. Pass it as `ranges` to continue. Null at the end.",
  ),
  scanned: Type.Integer({ description: "Records examined for this response." }),
  remaining: Type.Integer({ description: "Offsets in `next`." }),
  end: optionalText("In the first response, where the search ends. Pass it as a later `from`."),
  blocked: Type.Optional(
    Type.Integer({
      description:
        "In the first response, the offsets that are left out because they are in or after an open transaction.",
    }),
  ),
  partial: Type.Optional(
    Type.Boolean({
      description:
        "In the first response of a search for a key: true if the topic is compacted, or has lost records that the search would have examined, so that the key's history may be incomplete.",
    }),
  ),
  unordered: Type.Optional(
    Type.Boolean({
      description:
        "In the first response of a search from last:N: true if the order of the key's records is unknown, so that the last ones were selected by timestamp.",
    }),
  ),
  keyPath: Type.Optional(
    model(
      "KeyPath",
      {
        home: partitionSchema,
        moves: nullable(
          Type.Array(
            model("KeyMove", {
              from: partitionSchema,
              to: partitionSchema,
              wall: Type.Integer({ description: "When partitions were added, in Unix ms." }),
              isCertain: Type.Boolean({
                description: "The key can have had no record in `to` before the move.",
              }),
            }),
          ),
          "How added partitions have moved the key, oldest first. Null if the topic is not keyed.",
        ),
        boundaries: nullable(
          Type.Array(Type.Array(Type.Integer())),
          "The ends of the partitions each time that the topic became keyed or stopped being keyed, oldest first. Null if the topic has recorded none.",
        ),
      },
      {
        description:
          "In a search for a key in several partitions: where murmur2 puts the key. The matches of different partitions come in no order. To get them in order, read the key instead.",
      },
    ),
  ),
  lookup: Type.Optional(
    model(
      "KeyLookup",
      {
        partitioner: partitionerSchema,
        partition: partitionSchema,
        otherPartitions: Type.Optional(Type.Array(partitionSchema)),
      },
      { description: "The only partitions that were read, and the partitioner that was assumed." },
    ),
  ),
  failed: Type.Optional(
    model(
      "SearchFailures",
      { count: Type.Integer(), reason: Type.String() },
      { description: "Records that could not be tested, and the last reason." },
    ),
  ),
});

export type SearchRequest = Static<typeof searchRequest>;
export type SearchResponse = Static<typeof searchResponse>;

/** `keyed` has the only partitions that a search for `key` reads, or none if it reads all. */
async function planLookup(
  session: Session,
  topic: Topic,
  key: Uint8Array | undefined,
  { key: text, keyFormat, partition, partitioner }: SearchRequest,
) {
  const hasSchema = text !== undefined && (await mayHaveKeySchema(session, topic));
  const isDecoded = text !== undefined && (hasSchema || keyFormat === "schema");
  // A producer hashes the encoded key, which the text does not determine.
  const used = partitioner ?? (topic.wasAlwaysKeyed && !hasSchema ? "murmur2" : "any");
  const isLookup = key !== undefined && partition === undefined && used !== "any";
  return {
    partitioner: used,
    keyed: isLookup ? partitionsFor(key, used, topic) : [],
    decodedKeys: isDecoded ? decodedFormsOf(text) : undefined,
  };
}

async function resolveRanges(
  session: Session,
  topic: Topic,
  selected: readonly number[],
  { from = "earliest", to = "latest", isolation, skipOffline, partition: only }: SearchRequest,
  key: Uint8Array | undefined,
): Promise<{ ranges: OffsetRange[]; blocked: number; isPartial: boolean; isUnordered: boolean }> {
  const all = skipOffline ? await listOnlinePartitions(session, topic) : [...topic.slots.keys()];
  const partitions = selected.length === 0 ? all : selected.map((each) => partitionOf(topic, each));
  let lacksLast = false;
  let isLastUnordered = false;
  const resolve = async (position: string, field: string) => {
    if (position === "earliest") return () => 0;
    if (position === "latest" && field === "to") return () => Number.POSITIVE_INFINITY;
    if (key === undefined || field !== "from" || lastCountOf(position) === null)
      return startOf(session, topic, partitions, position, isolation, field);
    const read = new KeyRead(session, { key, partition: only, isolation }, {});
    const starts: ReadonlyMap<number, number> = await read.start(topic, position);
    lacksLast = read.isPartial;
    isLastUnordered = read.isUnordered;
    return (partition: number) => starts.get(partition) ?? Number.MAX_SAFE_INTEGER;
  };
  const [startAt, endAt] = await Promise.all([resolve(from, "from"), resolve(to, "to")]);
  // Read first, so that records which arrive between the two requests do not count as blocked.
  const transactional = partitions.filter((each) => session.gateway.isTransactional(topic, each));
  const written = await offsetsAt(session, topic, latest, "read_uncommitted", transactional);
  const logs = await offsetRanges(session, topic, isolation, partitions);
  // With a stored key, the search for its last records has considered the compaction.
  const wantsHistory = from !== "latest" && (key === undefined || lastCountOf(from) === null);
  let blocked = 0;
  let isPartial = lacksLast || (wantsHistory && session.gateway.isCompacted(topic, partitions));
  const ranges = partitions.map((partition) => {
    const { start = 0, end = 0 } = logs[partition] ?? {};
    const first = startAt(partition);
    const last = endAt(partition);
    isPartial ||= first < start;
    blocked += Math.max(0, Math.min(written[partition] ?? 0, last) - Math.max(end, first));
    return { partition, start: Math.max(start, first), end: Math.min(end, last) };
  });
  return { ranges, blocked, isPartial, isUnordered: isLastUnordered };
}

function keyPathView(topic: Topic, key: Uint8Array) {
  const { home, moves, boundaries } = pathOf(topic, key);
  return {
    home,
    moves: moves && [...moves],
    boundaries: boundaries?.map((ends) => [...ends]) ?? null,
  };
}

async function search(session: Session, name: string, body: SearchRequest, signal: AbortSignal) {
  const { order = "any", limit = 100, timeoutMs = 10_000 } = body;
  const { text, headers, expression, keyFormat, valueFormat, isolation } = body;
  const topic = session.topic(name);
  const key = keyOf(body);
  const { partitioner, keyed, decodedKeys } = await planLookup(session, topic, key, body);
  // With a schema, the text does not determine the stored bytes.
  const storedKey = decodedKeys === undefined ? key : undefined;
  const [first, ...otherPartitions] = keyed;
  const { ranges, blocked, isPartial, isUnordered } =
    body.ranges === undefined
      ? await resolveRanges(
          session,
          topic,
          body.partition === undefined ? keyed : [body.partition],
          body,
          storedKey,
        )
      : {
          ranges: parseRanges(checkTopicTag(topic, body.ranges, "ranges"), topic.slots.length + 1),
          blocked: 0,
          isPartial: false,
          isUnordered: false,
        };
  for (const { partition } of ranges) partitionOf(topic, partition);
  if (ranges.length > topic.slots.length)
    throw new Problem(
      "validation",
      `ranges has more entries than "${name}" has partitions. Send the "next" value of a response.`,
      { pointer: "/ranges" },
    );
  // Not in the schema, because the pattern is slow on a text with many more entries.
  if (body.ranges !== undefined && !new RegExp(rangesPattern).test(body.ranges))
    throw new Problem("validation", 'ranges is malformed. Send the "next" value of a response.', {
      pointer: "/ranges",
    });
  const result = new Search(session, topic, ranges, {
    filter: { key, decodedKeys, text, headers, expression },
    formats: { keyFormat, valueFormat },
    isolation,
    order,
    limit,
  });
  await result.run(timeoutMs, signal);
  const tag = topicTagOf(topic);
  const ends = new Map(ranges.map(({ partition, end }) => [partition, end]));
  const summary: Omit<SearchResponse, "records"> = {
    next: result.ranges.length === 0 ? null : formatRanges(result.ranges) + tag,
    scanned: result.scanned,
    remaining: result.ranges.reduce(
      (sum, { partition, start, end }) =>
        sum + countUsed(topic.offsetGapsOf(partition), start, end),
      0,
    ),
    ...(body.ranges === undefined && ends.size > 0 && { end: formatPositions(ends, tag) }),
    ...(blocked > 0 && { blocked }),
    ...(key !== undefined && isPartial && { partial: true }),
    ...(isUnordered && { unordered: true }),
    ...(storedKey !== undefined && ranges.length > 1 && { keyPath: keyPathView(topic, storedKey) }),
    ...(first !== undefined && { lookup: { partitioner, partition: first, otherPartitions } }),
    ...(result.failed > 0 && { failed: { count: result.failed, reason: result.failure } }),
  };
  const records = result.parts.flatMap((part, i) => (i === 0 ? [part] : [",", part]));
  const json = new Blob(['{"records":[', ...records, `],${JSON.stringify(summary).slice(1)}\n`]);
  return respond(session, await json.bytes(), { headers: { "content-type": MediaType.json } });
}

export function searchRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Records"] }).post(
    "/v1/topics/:topic/search",
    async ({ session, request, params, body, disableTimeout }) => {
      disableTimeout();
      return search(session, params.topic, body, request.signal);
    },
    {
      detail: {
        operationId: "searchRecords",
        summary: "Search records",
        description:
          "Returns the records that meet all given conditions. While `next` is not null, repeat the request with it as `ranges`. Disconnect to cancel. Text and expressions also see keys and values as the schema registry decodes them. All bytes that are read count toward consumer_byte_rate.",
      },
      query: noQuery,
      parse: jsonParser(gateway),
      body: searchRequest,
      response: {
        200: responseSchema(searchResponse, "The matches, and the progress."),
        ...problems(...bodyErrors, 404),
      },
    },
  );
}
