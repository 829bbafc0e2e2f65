// Routes for consumer groups: members, committed offsets and lag.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { none } from "../../../base/ids.ts";
import { gatewayElementBytes, lagPartitionBytes } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { partitionOf, Problem, problemOf } from "../../gateway/problems.ts";
import { awaitCoordinator, commitOffsets } from "../../gateway/groups/requests.ts";
import { offsetsAt } from "../../gateway/positions.ts";
import type { Session } from "../../gateway/session.ts";
import { type LagTrend, lagTrends } from "../../../text/lag_summary.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import { respondInSlices } from "../sliced_json.ts";
import {
  bodyErrors,
  emptyResponse,
  model,
  noQuery,
  nullable,
  offsetSchema,
  oneOf,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  topicPartition,
} from "../schemas.ts";
import { groupLagQuery, groupLagTotal, withLagTotals } from "./listing_stats.ts";
import { alterConfigsBody, configEntry, dryRunQuery, listEndOffsets } from "./topics.ts";
import {
  alterConfigs,
  checkResult,
  describeConfigs,
  previewQueueDeletion,
  resetGroup,
  type ResetHost,
  resetTargetForms,
  computeLag,
  deleteOffsets,
  explainLag,
  findDeadLetters,
  withoutRedriveGroups,
  lagFindingCodes,
  totalLag,
  deleteGroup,
  describeGroup,
  groupOffsets,
  type GroupDescription,
  type GroupSummary,
  listGroups,
  type PartitionId,
} from "../../../admin/admin.ts";
import { countUsed } from "../../../contracts/operations/offset_gaps.ts";

const groupDescription = model("GroupDescription", {
  group: Type.String(),
  state: Type.String(),
  protocol: Type.String(),
  assignor: Type.String(),
  type: Type.String({ description: "`classic`, `share`, or `consumer` for a KIP-848 group." }),
  epoch: Type.Optional(Type.Integer({ description: "The epoch of a KIP-848 group." })),
  members: Type.Array(
    model("GroupMember", {
      memberId: Type.String(),
      instanceId: nullable(Type.String()),
      clientId: Type.String(),
      host: Type.String(),
      assigned: Type.Array(topicPartition),
      target: Type.Optional(
        Type.Array(topicPartition, {
          description: "In a KIP-848 group, the partitions that the member is moving to.",
        }),
      ),
      epoch: Type.Optional(Type.Integer()),
      type: Type.Optional(
        Type.String({
          description: "In a KIP-848 group, the member's protocol: `consumer` or `classic`.",
        }),
      ),
    }),
  ),
});
const partitionLag = model("CommittedOffset", {
  ...topicPartition.properties,
  committed: nullable(
    Type.Integer(),
    "null if the partition is assigned but has no committed offset.",
  ),
  end: nullable(offsetSchema, "null while the partition is offline."),
  lag: nullable(
    offsetSchema,
    "null if the partition is offline, or has records but no committed offset.",
  ),
});
const groupLag = model("GroupOffsets", {
  group: Type.String(),
  lag: nullable(offsetSchema, "Total lag, or null if it is unknown for any partition."),
  items: Type.Array(partitionLag),
});
const finding = model("LagFinding", {
  code: oneOf(lagFindingCodes),
  reason: Type.String(),
  remedy: Type.String(),
  partitions: Type.Array(topicPartition),
});
const seconds = nullable(
  Type.Integer(),
  "The age of the first unread record: 0 if there is none, and null if it is unknown.",
);
const queue = Type.Optional(
  model(
    "QueueCounts",
    {
      waiting: nullable(Type.Integer(), "null while a leader does not respond."),
      inFlight: Type.Integer(),
      retried: Type.Integer({
        description: "Waiting or in-flight records with a failed delivery.",
      }),
      dead: Type.Integer({ description: "Rejected or out of deliveries, since the last reset." }),
      deleted: Type.Integer({ description: "Deleted while unfinished, since the last reset." }),
    },
    { description: "The records of a share group by state." },
  ),
);
const lagReport = model("GroupLag", {
  ...groupLag.properties,
  seconds,
  trend: Type.Unsafe<LagTrend["trend"]>(
    nullable(oneOf(lagTrends), "null while an end offset is unknown or there are too few samples."),
  ),
  growthRate: Type.Number({ description: "Records per second; negative while the lag shrinks." }),
  catchUpSeconds: nullable(Type.Integer(), "null unless the lag is shrinking."),
  causes: Type.Array(finding, { description: "Why the group lags. Empty for a healthy group." }),
  warnings: Type.Array(finding, {
    description:
      "Unread records that retention has deleted, or will delete within a day, or an unusable dead-letter topic.",
  }),
  history: Type.Array(model("LagSample", { ageMs: Type.Integer(), lag: Type.Integer() }), {
    description: "The total lag every 5 s for up to 10 minutes, oldest first.",
  }),
  queue,
  items: Type.Array(model("PartitionLag", { ...partitionLag.properties, seconds, queue })),
});
const briefFindings = Type.Array(
  model("LagFindingBrief", Type.Pick(finding, ["code", "reason"]).properties),
);
const diagnosis = model(
  "GroupDiagnosis",
  {
    ...Type.Pick(lagReport, ["lag", "seconds", "trend", "queue"]).properties,
    causes: briefFindings,
    warnings: briefFindings,
  },
  {
    description: "Only with diagnose=true. If it is missing, the group's lag report has the error.",
  },
);
const groupListing = model("GroupListing", {
  group: Type.String(),
  state: Type.String({ examples: ["Stable"] }),
  type: Type.String({ examples: ["classic"] }),
  protocol: Type.String({ examples: ["consumer"] }),
  lag: groupLagTotal,
  diagnosis: Type.Optional(diagnosis),
});
const offsetRange = model("OffsetRange", {
  partition: partitionSchema,
  start: offsetSchema,
  end: offsetSchema,
});
const deadLetters = model("DeadLetters", {
  topic: nullable(Type.String(), "null if the queue drops failed jobs."),
  count: Type.Integer({
    description: "The group's dead letters that were neither sent back nor deleted.",
  }),
  ranges: Type.Array(offsetRange, {
    description: "What the next redrive examines. `end` is exclusive.",
  }),
  sent: Type.Array(offsetRange, {
    description: "The parts of `ranges` that were sent back or deleted.",
  }),
});
const warnings = Type.Array(Type.String(), {
  description: "Offsets that were out of range, and were replaced with the nearest valid one.",
});
/** It is a condition in a request, where null would be the same as no condition. */
const before = Type.Integer({
  ...offsetSchema,
  minimum: none,
  description: "The group's offset before the reset, or -1 for none.",
});
const jobs = Type.Optional(
  model(
    "JobEffect",
    {
      repeated: Type.Integer({ description: "Finished jobs that run again." }),
      skipped: Type.Integer({ description: "Unfinished jobs that never run." }),
      isUpperBound: Type.Boolean({ description: "The counts may be too high." }),
      mayRunCanceled: Type.Boolean({
        description:
          "Canceled jobs and duplicates may be among the repeated ones. Such a reset needs `runCanceled`.",
      }),
    },
    { description: "Only for a queue." },
  ),
);
const deletionPreview = responseSchema(
  model("DeletionPreview", { jobs }),
  "With dryRun: what the deletion does to a queue that is used again.",
);
const alteredOffsets = model("AlteredOffsets", { ...groupLag.properties, warnings, jobs });
const groupReset = model("GroupReset", {
  ...alteredOffsets.properties,
  items: Type.Array(
    model("ResetOffset", {
      ...topicPartition.properties,
      before,
      committed: offsetSchema,
      end: offsetSchema,
      lag: offsetSchema,
      jobs,
    }),
  ),
});
const runCanceled = Type.Optional(
  Type.Boolean({
    description:
      "Resets a tracked queue even to before the oldest canceled job or duplicate that it remembers. Default false.",
  }),
);
const resetRequest = strictModel("ResetGroupRequest", {
  to: Type.String({ maxLength: 1024, description: `${resetTargetForms}.`, examples: ["earliest"] }),
  topics: Type.Optional(
    Type.Array(Type.String({ minLength: 1, maxLength: 260 }), {
      minItems: 1,
      maxItems: 1000,
      description:
        "TOPIC or TOPIC/PARTITION. Default: every topic for which the group has committed offsets.",
    }),
  ),
  runCanceled,
});
const offsetsSchema = Type.Array(
  strictModel("TopicPartitionOffset", {
    ...topicPartition.properties,
    offset: offsetSchema,
    before: Type.Optional(before),
  }),
  { minItems: 1, maxItems: 10_000 },
);

async function describe(session: Session, group: string): Promise<GroupDescription> {
  await awaitCoordinator(session, group);
  const found = await describeGroup(session, group);
  let bytes = 0;
  for (const { assigned } of found.members)
    for (const { topic } of assigned) bytes += gatewayElementBytes + topic.length;
  session.retain(bytes);
  return found;
}

/** The leader of a classic group can assign anything, and the lag of each entry takes work. */
async function withExistingPartitions(
  session: Session,
  group: GroupDescription,
): Promise<GroupDescription> {
  const counts = new Map<string, number>();
  for (const { assigned } of group.members)
    for (const { topic } of assigned) {
      if (counts.has(topic)) continue;
      await session.nextSlice();
      counts.set(topic, session.findVisibleTopic(topic)?.slots.length ?? 0);
    }
  const exists = ({ topic, partition }: PartitionId): boolean =>
    partition >= 0 && partition < (counts.get(topic) ?? 0);
  const members = group.members.map((each) => ({
    ...each,
    assigned: each.assigned.filter(exists),
  }));
  return { ...group, members };
}

async function reportOf(session: Session, group: string) {
  // The partitions stay reserved during a pause, which bounds the reports that wait.
  const pause = () => session.nextSlice();
  return explainLag(
    session,
    await withExistingPartitions(session, await describe(session, group)),
    (all) => listEndOffsets(session, all),
    { admit: (count) => session.retain(count * lagPartitionBytes), pause },
  );
}

/** A report mostly waits for other nodes and for the disk. */
const reportsAtOnce = 8;

async function withDiagnoses<T extends GroupSummary>(session: Session, groups: readonly T[]) {
  const brief = ({ code, reason }: Static<typeof finding>) => ({ code, reason });
  const diagnose = async (each: T): Promise<T & { diagnosis?: Static<typeof diagnosis> }> => {
    try {
      const { lag, seconds, trend, queue, causes, warnings } = await reportOf(session, each.group);
      const findings = { causes: causes.map(brief), warnings: warnings.map(brief) };
      return { ...each, diagnosis: { lag, seconds, trend, ...(queue && { queue }), ...findings } };
    } catch (error) {
      session.checkAccess();
      if (error instanceof Problem) return each;
      throw error;
    }
  };
  const all = [];
  for (let i = 0; i < groups.length; i += reportsAtOnce) {
    const some = groups.slice(i, i + reportsAtOnce);
    const diagnosed = await session.retainDuring(() => Promise.all(some.map(diagnose)));
    session.retain(JSON.stringify(diagnosed).length);
    all.push(...diagnosed);
  }
  return all;
}

async function explain(session: Session, group: string): Promise<Response> {
  const { partitions, ...report } = await reportOf(session, group);
  await session.nextSlice();
  const items = partitions.map(({ topic, partition, offset, end, lag, seconds, queue }) => {
    const item = { topic, partition, committed: offset, end, lag, seconds };
    return queue === undefined ? item : { ...item, queue };
  });
  const body: Static<typeof lagReport> = { group, ...report, items };
  return respondInSlices(session, body);
}

export async function listAllGroups(session: Session): Promise<GroupSummary[]> {
  const { errorCode, groups } = await listGroups(session).catch((error: unknown) => {
    if (!(error instanceof Problem) || error.slug !== "not-leader") throw error;
    return { errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE, groups: [] };
  });
  if (errorCode === ErrorCode.NONE) return withoutRedriveGroups(groups);
  throw problemOf(
    errorCode,
    "some group coordinators are unavailable, so the list would be incomplete",
  );
}

async function commit(
  session: Session,
  group: string,
  offsets: readonly (PartitionId & { offset: number })[],
): Promise<void> {
  const byName = Map.groupBy(offsets, ({ topic }) => topic);
  const errorCode = await commitOffsets(
    session,
    group,
    Array.from(byName, ([name, each]) => [session.topic(name), each] as const),
  );
  if (errorCode === ErrorCode.UNKNOWN_MEMBER_ID) {
    const detail = `group "${group}" has active members. Stop them before resetting offsets.`;
    throw new Problem("group-not-empty", detail, { kafkaCode: errorCode });
  }
  checkResult(session, { errorCode }, `group ${group}`);
}

async function preview(session: Session, group: string, topic?: string) {
  await describe(session, group);
  const effect = await previewQueueDeletion(session, group, topic);
  return effect === null ? {} : { jobs: effect };
}

/** Looks each topic up once, however many partitions it has. */
function gapsIn(session: Session): ResetHost["gapsOf"] {
  const topics = new Map<string, ReturnType<Session["topic"]>>();
  return ({ topic, partition }) =>
    topics.getOrInsertComputed(topic, (name) => session.topic(name)).offsetGapsOf(partition);
}

function resetHost(session: Session): ResetHost {
  return {
    atCoordinator: (group, use) => session.atCoordinator(group, use),
    errorOf: (code, subject, message) => session.errorOf(code, subject, message),
    commit: (group, offsets) => commit(session, group, offsets),
    async partitionCount(name) {
      const { length } = session.topic(name).slots;
      session.retain(length * gatewayElementBytes);
      return length;
    },
    gapsOf: gapsIn(session),
    offsetsAt(name, partitions, timestamp) {
      const topic = session.topic(name);
      for (const partition of partitions) partitionOf(topic, partition);
      return offsetsAt(session, topic, timestamp, "read_uncommitted", partitions);
    },
  };
}

export function groupRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Groups"] })
    .get(
      "/v1/groups",
      async ({ session, query }) => {
        const page = paginate(await listAllGroups(session), ({ group }) => group, query);
        const items = query.lag === true ? await withLagTotals(session, page.items) : page.items;
        return { ...page, items: query.diagnose ? await withDiagnoses(session, items) : items };
      },
      {
        detail: {
          operationId: "listGroups",
          summary: "List consumer groups",
          description:
            "A group is a set of consumers that share the records of a topic and remember their progress. Only the groups that the caller may describe are listed, without those that store the progress of a queue's redrives.",
        },
        transform: parseIntegers("limit"),
        query: strictObject({
          ...pageQuery.properties,
          ...groupLagQuery,
          diagnose: Type.Optional(
            Type.Boolean({
              description:
                "Include a summary of each group's lag report. It costs a disk read for each partition with lag.",
            }),
          ),
        }),
        response: pageResponses(groupListing, "groups"),
      },
    )
    .get("/v1/groups/:group", async ({ session, params }) => describe(session, params.group), {
      detail: {
        operationId: "describeGroup",
        summary: "Describe a group and its members",
        description:
          "Returns the group's state, and the partitions that are assigned to each member.",
      },
      query: noQuery,
      response: { 200: responseSchema(groupDescription, "The group."), ...problems(404) },
    })
    .get("/v1/groups/:group/lag", async ({ session, params }) => explain(session, params.group), {
      detail: {
        operationId: "getGroupLag",
        summary: "Get a group's consumer lag, its trend and its causes",
        description:
          "The lag of a partition is the number of offsets between the group's committed offset and the end of the partition.",
      },
      query: noQuery,
      response: { 200: responseSchema(lagReport, "The lag."), ...problems(404) },
    })
    .get(
      "/v1/groups/:group/dead-letters",
      async ({ session, params: { group } }) => {
        await describe(session, group);
        return findDeadLetters(resetHost(session), group);
      },
      {
        detail: {
          operationId: "getDeadLetters",
          summary: "Count the dead letters of a queue that still need action",
          description:
            "Returns the dead-letter topic, and the offsets in it that may have dead jobs. The route for jobs lists those with their errors.",
        },
        query: noQuery,
        response: { 200: responseSchema(deadLetters, "The dead letters."), ...problems(404) },
      },
    )
    .get(
      "/v1/groups/:group/config",
      async ({ session, params: { group }, query }) =>
        paginate(await describeConfigs(session, { group }), ({ name }) => name, query),
      {
        detail: {
          operationId: "listGroupConfigs",
          summary: "List a group's configs",
          description: "Returns each config with its value and the source of that value.",
        },
        transform: parseIntegers("limit"),
        query: pageQuery,
        response: pageResponses(configEntry, "configs"),
      },
    )
    .patch(
      "/v1/groups/:group/config",
      async ({ session, params: { group }, query, body, status }) => {
        await alterConfigs(session, { group }, body.config, query.dryRun);
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "alterGroupConfigs",
          summary: "Alter a group's configs",
          description: "The group need not exist.",
        },
        query: dryRunQuery,
        parse: jsonParser(gateway),
        body: alterConfigsBody,
        response: {
          204: emptyResponse("The configs were changed."),
          ...problems(...bodyErrors, 504),
        },
      },
    )
    .put(
      "/v1/groups/:group/offsets",
      async ({ session, params: { group }, body }) => {
        await awaitCoordinator(session, group);
        const { offsets: _, ...outcome } = await resetGroup(resetHost(session), group, {
          to: body.offsets.map((each) => (each.before === none ? { ...each, before: null } : each)),
          runCanceled: body.runCanceled,
        });
        const offsets = await groupOffsets(session, group);
        session.retain(offsets.length * lagPartitionBytes);
        const lags = await computeLag(offsets, [], (all) => listEndOffsets(session, all));
        const items = lags.map(({ topic, partition, offset: committed, end, lag }) => ({
          topic,
          partition,
          committed,
          end,
          lag,
        }));
        const result: Static<typeof alteredOffsets> = {
          group,
          lag: totalLag(lags),
          items,
          ...outcome,
        };
        return respondInSlices(session, result);
      },
      {
        detail: {
          operationId: "alterGroupOffsets",
          summary: "Reset the committed offsets of an empty group",
          description:
            "Sets the offset of the next record that the group reads from each given partition, within the partition's range. Stop the group's members first. With the `before` of a dry run, the request fails if the group has moved since.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictModel("AlterOffsetsRequest", { offsets: offsetsSchema, runCanceled }),
        response: {
          200: responseSchema(alteredOffsets, "The lag after the reset."),
          ...problems(...bodyErrors, 404, 409),
        },
      },
    )
    .post(
      "/v1/groups/:group/reset",
      async ({ session, params: { group }, query, body }) => {
        await awaitCoordinator(session, group);
        const { offsets, ...outcome } = await resetGroup(resetHost(session), group, {
          ...body,
          ...query,
        });
        session.retain(offsets.length * lagPartitionBytes);
        const gapsOf = gapsIn(session);
        const items = offsets.map(({ offset, ...rest }) => ({
          ...rest,
          before: rest.before ?? none,
          committed: offset,
          lag: countUsed(gapsOf(rest), offset, rest.end),
        }));
        const lag = items.reduce((sum, each) => sum + each.lag, 0);
        const result: Static<typeof groupReset> = { group, lag, items, ...outcome };
        return respondInSlices(session, result);
      },
      {
        detail: {
          operationId: "resetGroup",
          summary: "Reset an empty group to a position in all of its topics, or in some",
          description:
            "Use this to process records again or to skip them. Stop the group's members first, and use `dryRun` to see the new offsets without committing them. Where a queue moves ahead, its finished jobs stay finished.",
        },
        query: dryRunQuery,
        parse: jsonParser(gateway),
        body: resetRequest,
        response: {
          200: responseSchema(groupReset, "The new offsets and their lag."),
          ...problems(...bodyErrors, 404, 409),
        },
      },
    )
    .delete(
      "/v1/groups/:group/offsets",
      async ({ session, params, query, status }) => {
        const topic = session.topic(query.topic);
        if (query.partition !== undefined) partitionOf(topic, query.partition);
        await awaitCoordinator(session, params.group);
        if (query.dryRun) return preview(session, params.group, query.topic);
        await deleteOffsets(session, params.group, query);
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "deleteGroupOffsets",
          summary: "Delete a group's offsets for a topic that it does not subscribe to",
          description:
            "The group forgets its progress in the topic, or in one partition of it. No records are deleted.",
        },
        transform: parseIntegers("partition"),
        query: strictObject({
          topic: Type.String({ minLength: 1, maxLength: 249 }),
          partition: Type.Optional(partitionSchema),
          ...dryRunQuery.properties,
        }),
        response: {
          200: deletionPreview,
          204: emptyResponse("The offsets were deleted."),
          ...problems(404, 409),
        },
      },
    )
    .delete(
      "/v1/groups/:group",
      async ({ session, params, query, status }) => {
        await awaitCoordinator(session, params.group);
        if (query.dryRun) return preview(session, params.group);
        await deleteGroup(session, params.group);
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "deleteGroup",
          summary: "Delete an empty group",
          description:
            "Also deletes the group's committed offsets. Stop the group's members first, and let a queue's running jobs finish.",
        },
        query: dryRunQuery,
        response: {
          200: deletionPreview,
          204: emptyResponse("The group was deleted."),
          ...problems(404, 409),
        },
      },
    );
}
