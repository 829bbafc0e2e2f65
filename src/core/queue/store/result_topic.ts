// Appends to a queue's results topic and reads from it, through that topic's leader (ADR 405).

import type { ShareMessage } from "../../../../proto/records/share_messages.ts";
import { elementAt, viewOf } from "../../../base/arrays.ts";
import { ErrorCode, errorNameOf } from "../../../base/error_code.ts";
import { type NodeId, none, offset as offsetOf, type Slot } from "../../../base/ids.ts";
import { isRetriable } from "../../../base/retriable.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import {
  resultGroupElementOf,
  resultGroupsConfig,
  resultsTopicOf,
} from "../../../contracts/log/results.ts";
import { batchEndOffset, batchesOf, batchRecordsCount } from "../../../wire/batch.ts";
import { readBatch } from "../../../wire/records.ts";
import { isRejected } from "../../../wire/rejection.ts";
import { countdown, shareEnvelope } from "../../coordinator/groups.ts";
import { listOf, type Topic } from "../../metadata/metadata.ts";
import { isOnline } from "../../partition/partition.ts";
import { alterTopic } from "../dead_letter_topic.ts";
import type { StoredResult } from "../select/job_view.ts";
import { resendMs, type ShareHost, timeoutMs } from "../share_host.ts";

export interface ResultsProblem {
  readonly reason: string;
  /** It lasts until an operator acts. */
  readonly isLasting: boolean;
}

type Append = ShareMessage<"results-append">;
type Read = ShareMessage<"results-read">;
type Response = ShareMessage<"results-appended" | "results-found">;

/** Of one read, which has at least one batch. */
const readBytes = 32 * 1024;

/** Returns the results topic of `source`, once it exists and only the group's readers can read it. */
export function* openResultsTopic(
  host: ShareHost,
  source: Topic,
  { group, owner }: { readonly group: string; readonly owner: string },
): Steps<Topic | ResultsProblem> {
  const { image } = host;
  const name = resultsTopicOf(source.name);
  const element = resultGroupElementOf(group);
  if (image.topicByName(name) === undefined) {
    const configs = [{ name: resultGroupsConfig, value: element }];
    const layout = { partitions: -1, replicationFactor: -1, assignments: [] };
    const topics = [{ name, ...layout, configs, internal: false }];
    const command = { kind: "create-topics", topics, validateOnly: false } as const;
    const { code, message } = yield* waitFor<CommandResult>((done) =>
      host.clientProposals.proposeFor(owner, command, (outcome) =>
        done(outcome.kind === "rejected" ? outcome.result : elementAt(outcome.topics, 0)),
      ),
    );
    const reason = `topic ${name} cannot be created: ${message ?? errorNameOf(code)}`;
    // Too few nodes may be online, or this node may not have applied the creation yet.
    const isPassing =
      isRetriable(code) ||
      code === ErrorCode.NONE ||
      code === ErrorCode.TOPIC_ALREADY_EXISTS ||
      code === ErrorCode.INVALID_REPLICATION_FACTOR;
    if (image.topicByName(name) === undefined) return { reason, isLasting: !isPassing };
  }
  const isListed = (): boolean =>
    listOf(image.topicByName(name)?.configs.resultGroups ?? "").includes(element);
  const change = { name: resultGroupsConfig, operation: "append", value: element } as const;
  const failure = isListed() ? null : yield* alterTopic(host, owner, name, [change]);
  const topic = image.topicByName(name);
  if (topic === undefined || !isListed())
    return { reason: `${resultGroupsConfig} of ${name} is not set: ${failure}`, isLasting: false };
  if (!topic.isMirrored) return topic;
  return { reason: `topic ${name} is a mirror; promote it`, isLasting: true };
}

/** Returns the offset of the first record once all are committed. The others follow it. */
export function* appendResults(
  host: ShareHost,
  topic: Topic,
  { owner, batches }: Omit<Append, "kind" | "request">,
): Steps<number | ResultsProblem> {
  const response = yield* call<ShareMessage<"results-appended">>(
    host,
    topic,
    "results-appended",
    (request) => ({
      kind: "results-append",
      request,
      owner,
      batches,
    }),
  );
  if (response?.code === ErrorCode.NONE) return response.baseOffset;
  const error = errorNameOf(response?.code ?? ErrorCode.REQUEST_TIMED_OUT);
  const reason = `topic ${topic.name} did not commit them (${error}); check "pyralog health"`;
  return { reason, isLasting: false };
}

/** Returns each result, or null for one that has been deleted. Returns null if the topic is unavailable. */
export function* readResults(
  host: ShareHost,
  jobsTopic: string,
  results: readonly StoredResult[],
): Steps<readonly (Uint8Array | null)[] | null> {
  const topic = host.image.topicByName(resultsTopicOf(jobsTopic));
  if (topic === undefined) return results.map(() => null);
  const response = yield* call<ShareMessage<"results-found">>(
    host,
    topic,
    "results-found",
    (request) => ({
      kind: "results-read",
      request,
      results,
    }),
  );
  if (response?.code !== ErrorCode.NONE) return null;
  // They are views of the message.
  return response.results.map(({ value }) => value && new Uint8Array(value));
}

/** Follows a change of leader. Returns null after a timeout, or if the topic is deleted. */
function call<R extends Response>(
  host: ShareHost,
  topic: Topic,
  kind: R["kind"],
  messageOf: (request: number) => Append | Read,
): Steps<R | null> {
  const { image, partitions } = host;
  const slotOf = () => image.topicById(topic.id)?.slotOf(0);
  return waitFor((done) => {
    const request = partitions.peers.requests.open<R>({
      responses: [kind],
      resendMs,
      timeoutMs,
      route: () => {
        const slot = slotOf();
        return slot === undefined ? -1 : image.epochOf(slot);
      },
      send: () => {
        const slot = slotOf();
        if (slot === undefined) return void (request.deadline = host.now);
        const leader = image.leaderOf(slot);
        if (!isOnline(host, leader)) return;
        partitions.peers.send(leader, shareEnvelope(slot, messageOf(request.id)));
        request.watch(leader);
      },
      onResponse: (_, response) => {
        // The leader may not have applied the topic's creation, or its own election.
        if (response.code === ErrorCode.NOT_LEADER_OR_FOLLOWER)
          return void (request.resendAt = host.now);
        request.end();
        done(response);
      },
      onFailure: () => done(null),
    });
    request.send();
  });
}

/** On the leader of the results topic. `message` must own its bytes. */
export function onResultsRequest(
  host: ShareHost,
  from: NodeId,
  slot: Slot,
  message: Append | Read,
): void {
  const work =
    message.kind === "results-append" ? append(host, slot, message) : read(host, slot, message);
  host.partitions.peers.requests.serve(from, message, work);
}

function* whenOpen({ partitions }: ShareHost, slot: Slot): Steps<number> {
  const code = yield* waitFor<number>((done) => partitions.whenOpen(slot, done));
  return code === ErrorCode.NONE ? code : ErrorCode.NOT_LEADER_OR_FOLLOWER;
}

function* append(host: ShareHost, slot: Slot, { request, owner, batches }: Append) {
  const { partitions, image } = host;
  let baseOffset = -1;
  let code = yield* whenOpen(host, slot);
  const size = batches.reduce((sum, batch) => sum + batch.length, 0);
  if (code === ErrorCode.NONE) code = partitions.checkAppend(slot, size);
  // The message can be late, and the slot may have been given to another topic.
  const topic = image.slotTopic(slot);
  if (code === ErrorCode.NONE && (!topic?.jobsTopic || topic.isMirrored))
    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
  if (code === ErrorCode.NONE)
    yield (resume: () => void) => {
      const committed = countdown(batches.length + 1, resume);
      const failed = (): void => {
        code = ErrorCode.NOT_LEADER_OR_FOLLOWER;
        committed();
      };
      for (const batch of batches) {
        const count = batchRecordsCount(viewOf(batch), 0);
        const base = partitions.append(
          slot,
          batch,
          count,
          none,
          { committed, failed },
          count,
          owner,
        );
        if (baseOffset < 0) baseOffset = base;
      }
      committed();
    };
  return shareEnvelope(slot, { kind: "results-appended", request, code, baseOffset });
}

function* read(host: ShareHost, slot: Slot, { request, results: wanted }: Read) {
  const { partitions } = host;
  const results = wanted.map(() => ({ value: null as Uint8Array | null })); // proof: only widens
  const respond = (code: number) =>
    shareEnvelope(slot, { kind: "results-found", request, code, results });
  const code = yield* whenOpen(host, slot);
  if (code !== ErrorCode.NONE) return respond(code);
  const byOffset = Map.groupBy(wanted.entries(), ([, { offset }]) => offset);
  let readTo = 0;
  for (const offset of [...byOffset.keys()].sort((a, b) => a - b)) {
    if (!partitions.isOpen(slot)) return respond(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const limit = partitions.highWatermarkOf(slot);
    if (offset < Math.max(readTo, partitions.logStartOf(slot)) || offset >= limit) continue;
    const part = { slot, offset: offsetOf(offset), limit, bytesMax: readBytes };
    const { status, records } = yield* partitions.reads.readOne(part);
    if (status === "out-of-range") continue;
    if (status !== "ok") return respond(ErrorCode.KAFKA_STORAGE_ERROR);
    for (const batch of batchesOf(records)) {
      const decoded = readBatch(batch);
      if (isRejected(decoded)) return respond(ErrorCode.CORRUPT_MESSAGE);
      readTo = batchEndOffset(viewOf(batch), 0);
      for (const { offset: at, key, value } of decoded)
        for (const [i, result] of byOffset.get(at) ?? [])
          if (isSameKey(key, result.key)) results[i] = { value: value && new Uint8Array(value) };
    }
  }
  return respond(ErrorCode.NONE);
}

function isSameKey(stored: Uint8Array | null, wanted: Uint8Array): boolean {
  return stored?.length === wanted.length && stored.every((byte, i) => byte === wanted[i]);
}
