// The commands that a group's coordinator gives the leaders of its partitions. For the first two, each leader
// loads the state, changes it and responds after the save, and the coordinator resends them until they succeed.
//
//   share-retry   ends all backoffs, at an operator's request
//   share-track   creates the state and starts tracking, for a declaration
//   share-resume  loads a state that has work for its leader, and gets no response

import type { ShareMessage } from "../../../proto/records/share_messages.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import { type Steps, waitFor } from "../../base/steps.ts";
import { anyStateId } from "../../contracts/log/share.ts";
import { countdown, shareEnvelope } from "../coordinator/groups.ts";
import type { LoadedPartition } from "./store/loaded_partition.ts";
import type { LoadedPartitions } from "./store/loaded_partitions.ts";
import { resendMs, type ShareHost, timeoutMs } from "./share_host.ts";

const trackResendMs = 200;

type Command = ShareMessage<"share-retry" | "share-track">;

interface Result {
  readonly code: number;
  /** The backoffs that have ended. */
  readonly count: number;
}

/** `done` gets the number of backoffs that have ended, and that of the partitions that failed. */
export function endBackoffs(
  host: ShareHost,
  group: string,
  owner: string,
  slots: readonly Slot[],
  done: (count: number, failedCount: number) => void,
): void {
  sendToLeaders(host, { kind: "share-retry", group, owner }, slots, done);
}

/** Returns false if the partition's leader is unavailable. */
export function startTracking(
  host: ShareHost,
  group: string,
  owner: string,
  slot: Slot,
): Steps<boolean> {
  const command = { kind: "share-track", group, owner } as const;
  return waitFor<boolean>((done) =>
    sendToLeaders(host, command, [slot], (_, failedCount) => done(failedCount === 0)),
  );
}

/** A load would change the state that a mirror has copied, so it is left alone. */
export function resume(
  { image, partitions }: ShareHost,
  group: string,
  owner: string,
  slot: Slot,
): void {
  if (image.slotTopic(slot)?.isMirrored !== false) return;
  const message = { kind: "share-resume", group, owner, stateId: anyStateId } as const;
  partitions.peers.send(image.leaderOf(slot), shareEnvelope(slot, message));
}

export function onResume(
  host: ShareHost,
  all: LoadedPartitions,
  slot: Slot,
  { group, owner, stateId }: ShareMessage<"share-resume">,
): void {
  const { partitions } = host;
  if (!partitions.isLeader(slot)) return;
  const loaded = all.open(group, slot, owner, stateId);
  if (stateId !== anyStateId || loaded.isDropped) return;
  const wasLoaded = loaded.state !== null;
  // A leader learns of a reset only from its next save.
  loaded.sync((code) => {
    if (code === ErrorCode.NONE) applyTrim(host, loaded);
    else if (wasLoaded && partitions.isLeader(slot)) all.open(group, slot, owner, stateId);
  });
}

/** A queue without tracking otherwise finishes its deleted jobs only when a worker fetches. */
function applyTrim({ partitions, now }: ShareHost, loaded: LoadedPartition): void {
  const { state, slot, rules } = loaded;
  if (state === null || state.tracked !== null) return;
  state.trim(partitions.logStartOf(slot), rules, now);
  // An ordered queue must read how many jobs its keys have left.
  loaded.currentSupplier()?.countReady(1);
  loaded.markChanged();
}

function sendToLeaders(
  { image, partitions }: ShareHost,
  { kind, group, owner }: Pick<Command, "kind" | "group" | "owner">,
  slots: readonly Slot[],
  done: (count: number, failedCount: number) => void,
): void {
  let count = 0;
  let failedCount = 0;
  const finishOne = countdown(slots.length, () => done(count, failedCount));
  for (const slot of slots) {
    const isDeleted = (): boolean => image.slotTopic(slot) === undefined;
    const request = partitions.peers.requests.open({
      responses: ["share-retried"],
      // The leader of a new topic may not know it yet.
      resendMs: kind === "share-track" ? trackResendMs : resendMs,
      // The leader may have to load the state first.
      timeoutMs: 2 * timeoutMs,
      route: () => (isDeleted() ? -1 : image.epochOf(slot)),
      send: () => {
        const message = { kind, request: request.id, group, owner } as const;
        if (!isDeleted()) {
          partitions.peers.send(image.leaderOf(slot), shareEnvelope(slot, message));
          request.watch(image.leaderOf(slot));
        }
      },
      onResponse: (_, response: ShareMessage<"share-retried">) => {
        if (response.code !== ErrorCode.NONE) return;
        request.end();
        count += response.count;
        finishOne();
      },
      onFailure: () => {
        failedCount += 1;
        finishOne();
      },
    });
    request.send();
  }
}

/** The leader's side. */
export function onLeaderCommand(
  host: ShareHost,
  all: LoadedPartitions,
  from: NodeId,
  slot: Slot,
  message: Command,
): void {
  const { request, group, owner } = message;
  function* track(): Steps<Result> {
    const loaded = yield* waitFor<LoadedPartition | number>((done) =>
      all.whenLoaded(group, slot, owner, done, true),
    );
    if (typeof loaded === "number") return { code: loaded, count: 0 };
    // The first response makes this node wait for the group's configs, and the second save has their effect.
    yield* waitFor<number>((done) => void loaded.sync(done));
    if (loaded.isDropped) return { code: loaded.dropCode, count: 0 };
    loaded.advance();
    return { code: yield* waitFor<number>((done) => void loaded.sync(done)), count: 0 };
  }
  function* retry(): Steps<Result> {
    const loaded = yield* waitFor<LoadedPartition | number>((done) =>
      all.whenLoaded(group, slot, owner, done),
    );
    if (typeof loaded === "number")
      return { code: loaded === ErrorCode.FENCED_STATE_EPOCH ? ErrorCode.NONE : loaded, count: 0 };
    const count = loaded.state?.retryNow(host.now) ?? 0;
    return { code: yield* waitFor<number>((done) => void loaded.sync(done)), count };
  }
  function* respond() {
    const result = yield* message.kind === "share-track" ? track() : retry();
    return shareEnvelope(slot, { kind: "share-retried", request, ...result });
  }
  if (host.partitions.isLeader(slot))
    host.partitions.peers.requests.serve(from, message, respond());
}
