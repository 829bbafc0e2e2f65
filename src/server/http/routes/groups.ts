// Consumer groups over HTTP: which there are, who is in them, how far they have read and how far that
// is from the end.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, noTopicId, offset, partitionIndex } from "../../../base/ids.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { OffsetFetchResponse } from "../../../../proto/kafka/09_offset_fetch.ts";
import { assignmentOf } from "../../../wire/assignment.ts";
import { jsonBody } from "../body.ts";
import { type Session, partitionOf } from "../../gateway/session.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import { exactly, json, noQuery, param, type Route, route } from "../routes.ts";
import { offsetSchema, paged, pageOf, pageQuery, partitionSchema } from "./schemas.ts";
import { Shape } from "../shape.ts";
import { latest, offsetsAt } from "../../gateway/positions.ts";

const tag = "Groups";

const groupRow = Type.Object({
  group: Type.String(),
  state: Type.String({ examples: ["Stable"] }),
  type: Type.String({ examples: ["classic"] }),
  protocol: Type.String({ examples: ["consumer"] }),
});
const placeSchema = Type.Object({ topic: Type.String(), partition: partitionSchema });
const describedGroup = Type.Object({
  group: Type.String(),
  state: Type.String(),
  protocol: Type.String(),
  assignor: Type.String(),
  members: Type.Array(
    Type.Object({
      memberId: Type.String(),
      instanceId: Type.Union([Type.String(), Type.Null()]),
      clientId: Type.String(),
      host: Type.String(),
      assigned: Type.Array(placeSchema),
    }),
  ),
});
const unknownLag = "null: records are there, and nothing is committed.";
const lagRow = Type.Object({
  ...placeSchema.properties,
  committed: Type.Union([offsetSchema, Type.Null()], {
    description: "null: a member has the partition, and the group has committed nothing there.",
  }),
  end: offsetSchema,
  lag: Type.Union([offsetSchema, Type.Null()], { description: unknownLag }),
});
const lagSchema = Type.Object({
  group: Type.String(),
  lag: Type.Union([offsetSchema, Type.Null()], {
    description: "null: unknown, since the group has committed nothing, or not everywhere.",
  }),
  items: Type.Array(lagRow),
});
const seek = new Shape(
  exactly({
    offsets: Type.Array(
      exactly({ topic: Type.String(), partition: partitionSchema, offset: offsetSchema }),
      { minItems: 1, maxItems: 10_000 },
    ),
  }),
);

type Lag = Static<typeof lagRow>;

function check(code: number, group: string, words: string | null = null): void {
  if (code === ErrorCode.NONE) return;
  if (code === ErrorCode.GROUP_ID_NOT_FOUND) throw problemOf(code, `there is no group "${group}"`);
  throw problemOf(code, words ?? `group "${group}" does not answer`);
}

const coordinatorMsMax = 5000;
const coordinatorPauseMs = 20;
const passing: ReadonlySet<number> = new Set([
  ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ErrorCode.NOT_COORDINATOR,
]);

/**
 * Makes the topic of all groups where nobody has used one yet: before, no node coordinates any. Waits
 * for the coordinator, which may have to read its log first.
 */
async function findCoordinator(session: Session, group: string): Promise<void> {
  const deadline = performance.now() + coordinatorMsMax;
  for (;;) {
    const code = await coordinatorCode(session, group);
    if (!passing.has(code) || performance.now() >= deadline) return check(code, group);
    await Bun.sleep(coordinatorPauseMs);
  }
}

/** 0 when there is one that answers. */
async function coordinatorCode(session: Session, group: string): Promise<number> {
  const { coordinators } = await session.request("FindCoordinator", {
    key: "",
    keyType: 0,
    coordinatorKeys: [group],
  });
  const code = coordinators[0]?.errorCode ?? ErrorCode.UNKNOWN_SERVER_ERROR;
  if (code !== ErrorCode.NONE) return code;
  const { groups } = await session.request("DescribeGroups", {
    groups: [group],
    includeAuthorizedOperations: false,
  });
  const described = groups[0]?.errorCode ?? ErrorCode.UNKNOWN_SERVER_ERROR;
  return described === ErrorCode.GROUP_ID_NOT_FOUND ? ErrorCode.NONE : described;
}

async function describe(session: Session, group: string): Promise<Static<typeof describedGroup>> {
  await findCoordinator(session, group);
  const { groups } = await session.request("DescribeGroups", {
    groups: [group],
    includeAuthorizedOperations: false,
  });
  const found = groups[0];
  if (found === undefined) throw problemOf(ErrorCode.GROUP_ID_NOT_FOUND, "");
  check(found.errorCode, group, found.errorMessage);
  return {
    group,
    state: found.groupState,
    protocol: found.protocolType,
    assignor: found.protocolData,
    members: found.members.map((member) => ({
      memberId: member.memberId,
      instanceId: member.groupInstanceId,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned: found.protocolType === "consumer" ? [...assignmentOf(member.memberAssignment)] : [],
    })),
  };
}

type Committed = OffsetFetchResponse["groups"][number]["topics"];

async function committedOf(session: Session, group: string): Promise<Committed> {
  const { groups } = await session.request("OffsetFetch", {
    groupId: "",
    topics: [],
    groups: [{ groupId: group, memberId: null, memberEpoch: none, topics: null }],
    requireStable: false,
  });
  check(groups[0]?.errorCode ?? ErrorCode.UNKNOWN_SERVER_ERROR, group);
  return groups[0]?.topics ?? [];
}

type Place = Static<typeof placeSchema>;

/** What is committed, and what members have: `assigned`. Topics that are gone are left out. */
async function lagOf(
  session: Session,
  group: string,
  assigned: readonly Place[],
): Promise<Static<typeof lagSchema>> {
  const topics = new Map((await session.request("ListTopics", {})).map((each) => [each.id, each]));
  const offsets = new Map<Topic, Map<number, number | null>>();
  const offsetsOf = (topic: Topic): Map<number, number | null> => {
    const known = offsets.get(topic) ?? new Map<number, number | null>();
    offsets.set(topic, known);
    return known;
  };
  for (const each of assigned) {
    const topic = session.findTopic(each.topic);
    if (topic !== undefined) offsetsOf(topic).set(each.partition, null);
  }
  for (const { topicId, partitions } of await committedOf(session, group)) {
    const topic = topics.get(topicId);
    if (topic === undefined) continue;
    for (const { partitionIndex: partition, committedOffset, errorCode } of partitions)
      if (errorCode === ErrorCode.NONE && committedOffset >= 0)
        offsetsOf(topic).set(partition, committedOffset);
  }
  const items: Lag[] = [];
  for (const [topic, known] of offsets) {
    const ends = await offsetsAt(session, topic, latest);
    for (const [partition, committed] of [...known].sort(([a], [b]) => a - b)) {
      const end = ends[partition];
      if (end === undefined) continue;
      const lag = behind(committed, end);
      items.push({ topic: topic.name, partition, committed, end, lag });
    }
  }
  return { group, lag: totalOf(items), items };
}

function behind(committed: number | null, end: number): number | null {
  if (committed !== null) return Math.max(0, end - committed);
  // Wherever it begins, there has never been anything to read.
  return end === 0 ? 0 : null;
}

function totalOf(items: readonly Lag[]): number | null {
  let sum = 0;
  for (const { lag } of items) {
    if (lag === null) return null;
    sum += lag;
  }
  return items.length === 0 ? null : sum;
}

async function commit(
  session: Session,
  group: string,
  offsets: Static<typeof seek.schema>["offsets"],
): Promise<void> {
  const byTopic = Map.groupBy(offsets, ({ topic }) => topic);
  for (const { topic, partition } of offsets) partitionOf(session.topic(topic), partition);
  const { topics } = await session.request("OffsetCommit", {
    groupId: group,
    generationIdOrMemberEpoch: none,
    memberId: "",
    groupInstanceId: null,
    retentionTimeMs: -1,
    topics: [...byTopic].map(([name, each]) => ({
      name,
      topicId: session.findTopic(name)?.id ?? noTopicId,
      partitions: each.map((one) => ({
        partitionIndex: partitionIndex(one.partition),
        committedOffset: offset(one.offset),
        committedLeaderEpoch: none,
        committedMetadata: null,
      })),
    })),
  });
  for (const { partitions } of topics) {
    for (const { errorCode } of partitions) {
      if (errorCode === ErrorCode.UNKNOWN_MEMBER_ID) {
        const next = "Stop its members first.";
        const words = `group "${group}" has members, which would not notice. ${next}`;
        throw new Problem("group-not-empty", words, { kafkaCode: errorCode });
      }
      check(errorCode, group);
    }
  }
}

const answers = (schema: typeof lagSchema | typeof describedGroup, description: string) => ({
  200: { description, content: { "application/json": schema } },
});

export function groupRoutes(session: Session): readonly Route[] {
  return [
    route(
      "GET",
      "/v1/groups",
      new Shape(exactly(pageQuery)),
      {
        tag,
        summary: "List consumer groups",
        answers: {
          200: {
            description: "A page of groups.",
            content: { "application/json": pageOf(groupRow) },
          },
        },
      },
      async ({ query }) => {
        const answer = await session.request("ListGroups", { statesFilter: [], typesFilter: [] });
        check(
          answer.errorCode,
          "",
          "the coordinators of some groups do not answer, and the list would lack them",
        );
        const rows = answer.groups.map(({ groupId, groupState, groupType, protocolType }) => ({
          group: groupId,
          state: groupState,
          type: groupType,
          protocol: protocolType,
        }));
        return json(paged(rows, ({ group }) => group, query));
      },
    ),
    route(
      "GET",
      "/v1/groups/:group",
      noQuery,
      {
        tag,
        summary: "Describe a group and its members",
        answers: answers(describedGroup, "The group."),
        problems: [404],
      },
      async (exchange) => json(await describe(session, param(exchange, "group"))),
    ),
    route(
      "GET",
      "/v1/groups/:group/lag",
      noQuery,
      {
        tag,
        summary: "How far a group is behind",
        answers: answers(lagSchema, "The lag, in records, of each partition and of all."),
        problems: [404],
      },
      async (exchange) => {
        const { group, members } = await describe(session, param(exchange, "group"));
        const assigned = members.flatMap((member) => member.assigned);
        return json(await lagOf(session, group, assigned));
      },
    ),
    route(
      "PUT",
      "/v1/groups/:group/offsets",
      noQuery,
      {
        tag,
        summary: "Set where a group without members goes on",
        body: { "application/json": seek.schema },
        answers: answers(lagSchema, "The lag from there."),
        problems: [404, 409, 413, 415],
      },
      async (exchange) => {
        const group = param(exchange, "group");
        const { offsets } = seek.read(
          await jsonBody(session.gateway.bodies, exchange.request),
          "the body",
        );
        await findCoordinator(session, group);
        await commit(session, group, offsets);
        return json(await lagOf(session, group, []));
      },
    ),
    route(
      "DELETE",
      "/v1/groups/:group",
      noQuery,
      {
        tag,
        summary: "Delete a group without members",
        answers: { 204: { description: "It is gone." } },
        problems: [404, 409],
      },
      async (exchange) => {
        const group = param(exchange, "group");
        await findCoordinator(session, group);
        const { results } = await session.request("DeleteGroups", { groupsNames: [group] });
        const { errorCode = ErrorCode.UNKNOWN_SERVER_ERROR, errorMessage = null } =
          results[0] ?? {};
        check(errorCode, group, errorMessage);
        return new Response(null, { status: 204 });
      },
    ),
  ];
}
