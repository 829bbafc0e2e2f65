// Splits an admin request into the changes that succeed or fail independently, and pairs each with
// its result. The audit log records the committed ones apart from the rest, so invalid entries can
// neither hide a change nor pass for one.

import type { RequestOf, ResponseOf } from "../../../proto/schema.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { JobAction } from "../../contracts/log/jobs.ts";
import { withCodeNames } from "../../wire/acls.ts";
import type { ApiName, apis } from "../../wire/apis.ts";

export type Change = readonly [
  change: unknown,
  errorCode: number,
  errorMessage?: string | null | undefined,
];

type Splitters = {
  readonly [N in ApiName]?: (
    request: RequestOf<(typeof apis)[N]>,
    response: ResponseOf<(typeof apis)[N]>,
  ) => readonly Change[];
};

interface Result {
  readonly errorCode: number;
  readonly errorMessage?: string | null;
}

/** For a response whose results are in request order. */
function byIndex(entries: readonly unknown[], results: readonly Result[]): Change[] {
  return results.map(({ errorCode, errorMessage }, i) => [entries[i], errorCode, errorMessage]);
}

/** For a response with one result per name. A name that is repeated is never committed. */
function byName(
  entries: readonly { name: string }[],
  results: readonly (Result & { name: string })[],
) {
  const entryOf = new Map(entries.map((entry) => [entry.name, entry]));
  return results.map(
    ({ name, errorCode, errorMessage }): Change => [entryOf.get(name), errorCode, errorMessage],
  );
}

const decoder = new TextDecoder();

/** Leaves out the jobs that were in another state. A key is never recorded, because it may have to be erased. */
function changesOfJobs(change: object, errorCode: number, count: number): Change[] {
  if (errorCode !== ErrorCode.NONE) return [[change, errorCode]];
  return count > 0 ? [[{ ...change, count }, errorCode]] : [];
}

const splitters: Splitters = {
  AlterJobs({ groupId, topic, partition, action, ids, offsets, key }, { errorCode, counts }) {
    const [name = action] = Object.entries(JobAction).find(([, each]) => each === action) ?? [];
    const queue = { groupId, topic, partition, action: name };
    const selections = [
      ...ids.map((id) => ({ id: decoder.decode(id) })),
      ...offsets.map((offset) => ({ offset })),
    ];
    return (selections.length > 0 ? selections : [key === null ? {} : { key }]).flatMap((each, i) =>
      changesOfJobs({ ...queue, ...each }, errorCode, counts[i] ?? 0),
    );
  },
  CancelDelayed: ({ topic, records }, response) =>
    records.flatMap(({ id }, i) => {
      const count = Number(response.records[i]?.wasWaiting === true);
      return changesOfJobs({ topic, id: decoder.decode(id) }, response.errorCode, count);
    }),
  CancelDelayedByKey: ({ topic, key }, { errorCode, canceledCount }) =>
    changesOfJobs({ topic, key }, errorCode, canceledCount),
  CreateTopics: (request, response) => byName(request.topics, response.topics),
  CreatePartitions: ({ topics }, { results }) => byName(topics, results),
  DeleteTopics: (_, { responses }) =>
    responses.map(({ name, topicId, errorCode, errorMessage }) => [
      { name, topicId },
      errorCode,
      errorMessage,
    ]),
  DeleteRecords: (request, { topics }) =>
    topics.flatMap(({ name, partitions }, t) => {
      // A timeout has no low watermark. The last entry of a repeated partition takes effect.
      const offsets = new Map(
        request.topics[t]?.partitions.map((each) => [each.partitionIndex, each.offset]),
      );
      return partitions.map(
        ({ partitionIndex, lowWatermark, errorCode }): Change => [
          { name, partitionIndex, offset: offsets.get(partitionIndex), lowWatermark },
          errorCode,
        ],
      );
    }),
  CreateAcls: ({ creations }, { results }) => byIndex(creations.map(withCodeNames), results),
  DeleteAcls: ({ filters }, { filterResults }) =>
    filterResults.flatMap(({ errorCode, errorMessage, matchingAcls }, i): Change[] =>
      errorCode === ErrorCode.NONE
        ? matchingAcls.map((acl) => [
            { ...withCodeNames(acl), errorCode: undefined, errorMessage: undefined },
            errorCode,
          ])
        : [[withCodeNames(filters[i] ?? {}), errorCode, errorMessage]],
    ),
  AlterConfigs: ({ resources }, { responses }) => byIndex(resources, responses),
  IncrementalAlterConfigs: ({ resources }, { responses }) => byIndex(resources, responses),
  AlterClientQuotas: (request, response) => byIndex(request.entries, response.entries),
  AlterUserScramCredentials({ deletions, upsertions }, { results }) {
    const deleted = Map.groupBy(deletions, ({ name }) => name);
    const upserted = Map.groupBy(upsertions, ({ name }) => name);
    return results.map(({ user, errorCode }) => [
      { deletions: deleted.get(user), upsertions: upserted.get(user) },
      errorCode,
    ]);
  },
  DeleteGroups: (_, { results }) =>
    results.map(({ groupId, errorCode }) => [{ groupId }, errorCode]),
  OffsetDelete: ({ groupId }, response) =>
    response.errorCode === ErrorCode.NONE
      ? response.topics.flatMap(({ name, partitions }) =>
          byResult(partitions, (results) => ({
            groupId,
            name,
            partitions: [...new Set(results.map(({ partitionIndex }) => partitionIndex))],
          })),
        )
      : [[{ groupId }, response.errorCode]],
  ImportShareState: ({ groupId, partitions }, { errorCode }) => [
    [
      { groupId, partitions: partitions.map(({ topic, partition }) => ({ topic, partition })) },
      errorCode,
    ],
  ],
  AlterShareGroupOffsets({ groupId, topics }, response) {
    const changes = topics.flatMap(({ topicName, partitions }, t) => {
      const results = partitions.map((partition, p) => ({
        partition,
        errorCode: response.responses[t]?.partitions[p]?.errorCode ?? response.errorCode,
      }));
      return byResult(results, (each) => ({
        groupId,
        topicName,
        partitions: each.map(({ partition }) => partition),
      }));
    });
    // The request creates the group even if it changes no partition.
    const isCovered = changes.some(
      ([, code]) => code === response.errorCode || code === ErrorCode.REQUEST_TIMED_OUT,
    );
    return isCovered ? changes : [...changes, [{ groupId }, response.errorCode]];
  },
  DeleteShareGroupOffsets: ({ groupId }, response) =>
    response.errorCode === ErrorCode.NONE
      ? response.responses.map(({ topicName, errorCode }) => [{ groupId, topicName }, errorCode])
      : [[{ groupId }, response.errorCode]],
  OffsetCommit: ({ groupId, topics, retentionTimeMs }, response) => {
    const byTopic = Map.groupBy(topics.entries(), ([, { name, topicId }]) => name || topicId);
    return [...byTopic.values()].flatMap((entries) => {
      const [, { name, topicId }] = elementAt(entries, 0);
      const results = entries.flatMap(([t, { partitions }]) =>
        partitions.map(({ partitionIndex, committedOffset }, p) => ({
          partition: { partitionIndex, committedOffset },
          errorCode: response.topics[t]?.partitions[p]?.errorCode ?? ErrorCode.UNKNOWN_SERVER_ERROR,
        })),
      );
      // The last entry of a repeated partition takes effect.
      return byResult(results, (each) => ({
        groupId,
        ...(retentionTimeMs !== -1 && { retentionTimeMs }),
        ...(name === "" ? { topicId } : { name }),
        partitions: [
          ...new Map(each.map(({ partition }) => [partition.partitionIndex, partition])).values(),
        ],
      }));
    });
  },
  WriteTxnMarkers: (request, { markers }) =>
    markers.flatMap(({ producerId, topics }, i) =>
      topics.flatMap(({ name, partitions }) =>
        byResult(partitions, (results) => ({
          producerId,
          isCommit: request.markers[i]?.transactionResult,
          name,
          partitions: results.map(({ partitionIndex }) => partitionIndex),
        })),
      ),
    ),
  ElectLeaders: ({ electionType }, { replicaElectionResults }) =>
    replicaElectionResults.flatMap(({ topic, partitionResult }) =>
      byResult(partitionResult, (results) => ({
        electionType,
        topic,
        partitions: results.map(({ partitionId }) => partitionId),
      })),
    ),
  AlterPartitionReassignments({ topics }, { responses }) {
    // A denied response repeats a name as often as the request does.
    const entriesOf = new Map(
      Array.from(
        Map.groupBy(topics, ({ name }) => name),
        ([name, all]) => [name, all.flatMap((topic) => topic.partitions)],
      ),
    );
    return responses.flatMap(({ name, partitions }) => {
      const entries = entriesOf.get(name) ?? [];
      return partitions.map(({ errorCode }, i): Change => [{ name, ...entries[i] }, errorCode]);
    });
  },
  // The other features are fixed, and a request that would change one fails as a whole.
  UpdateFeatures: ({ featureUpdates }, { errorCode }) =>
    featureUpdates
      .filter(({ maxVersionLevel }) => maxVersionLevel > 0)
      .map((each) => [each, errorCode]),
};

/** One change for each error code among a topic's partitions. */
function byResult<R extends Result>(results: readonly R[], changeOf: (results: R[]) => unknown) {
  return Array.from(
    Map.groupBy(results, ({ errorCode }) => errorCode),
    ([errorCode, each]): Change => [changeOf(each), errorCode],
  );
}

export function hasSplitter(api: string): boolean {
  return api in splitters;
}

/** The request of any other API is one change, with the result of its response. */
export function changesOf(api: string, request: unknown, response: unknown): readonly Change[] {
  const split = splitters[api as ApiName]; // proof: undefined for any other name
  if (split === undefined) return [[request, codeOf(response)]];
  return split(request as never, response as never); // proof: the types of this API
}

/** A gateway API responds with null if there is nothing to change. */
function codeOf(response: unknown): number {
  if (typeof response !== "object" || response === null) return ErrorCode.INVALID_REQUEST;
  if ("result" in response) return codeOf(response.result);
  const code: unknown = Reflect.get(response, "errorCode") ?? Reflect.get(response, "code");
  return typeof code === "number" ? code : ErrorCode.NONE;
}
