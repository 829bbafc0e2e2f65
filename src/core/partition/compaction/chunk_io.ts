// Runs chunk tasks on this node's host, and chunk reads on any node.

import { freeBuffer, noBytes } from "../../../base/arrays.ts";
import { Callbacks } from "../../../base/callbacks.ts";
import type {
  ChunkId,
  ChunkName,
  ChunkQuery,
  ChunkResult,
  ChunkResultOf,
  ChunkTask,
  RunQuery,
} from "../../../contracts/host/chunk_tasks.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { hashOwner, type MessageOf } from "../peers/peer_messages.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";

/** `bytes` is valid only during the step, and empty unless the status is "ok". */
export type ChunkRead = Pick<MessageOf<"chunk-response">, "status" | "bytes">;

export const failedRead: ChunkRead = { status: "failed", bytes: noBytes };

/** Called before a local read. The result is called if the read finds the file corrupt, unreadable or absent. */
type LossReporter = (slot: Slot, chunk: ChunkId) => (because: string) => void;

export class ChunkIo {
  /** Tasks on the host, completed by its inputs. */
  readonly local = new Callbacks<ChunkResult>();
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #lossReporter: LossReporter;

  constructor(env: Environment, peers: PeerChannel, lossReporter: LossReporter) {
    this.#env = env;
    this.#peers = peers;
    this.#lossReporter = lossReporter;
  }

  /** Returns null if the topic was deleted. */
  nameOf(slot: Slot, { epoch, sequence }: ChunkId): ChunkName | null {
    const { image } = this.#env;
    const topic = image.slotTopic(slot)?.id;
    if (topic === undefined) return null;
    return { topic, partition: image.slotPartition(slot), epoch, sequence };
  }

  /** The batches that a read returns are freed at the caller's next wait. */
  *run<T extends ChunkTask>(task: T): Steps<ChunkResultOf<T>> {
    const result = yield* waitFor<ChunkResult>((done) => {
      const complete = (outcome: ChunkResult): void => {
        done(outcome);
        if (outcome.kind === "read" && isBatchRead(task)) freeBuffer(outcome.bytes);
      };
      const request = this.local.add(complete, task.kind === "read" ? stalledRead : null);
      this.#env.effects.runChunkTask(request, task);
    });
    return result as ChunkResultOf<T>; // proof: matched by request id
  }

  /** An unreachable node gives "failed". */
  *read(to: NodeId, slot: Slot, chunk: ChunkId, query: ChunkQuery | RunQuery): Steps<ChunkRead> {
    if (to === this.#env.settings.nodeId) return yield* this.#readLocal(slot, chunk, query);
    const owner = "value" in query ? query.owner : undefined;
    const ownerHash = owner === undefined ? 0 : hashOwner(this.#env.effects, owner);
    const response = yield* this.#peers.requests.call<MessageOf<"chunk-response">>(
      to,
      "chunk-response",
      (request) => ({ kind: "chunk-request", slot, request, chunk, query, ownerHash }),
    );
    return response ?? failedRead;
  }

  *#readLocal(slot: Slot, id: ChunkId, query: ChunkQuery | RunQuery): Steps<ChunkRead> {
    const chunk = this.nameOf(slot, id);
    if (chunk === null) return failedRead;
    const reportLoss = this.#lossReporter(slot, id);
    const result = yield* this.run({ kind: "read", chunk, query });
    if (result.kind !== "error") return { status: "ok", bytes: result.bytes };
    if (result.status !== "failed" || result.isUnreadable) reportLoss(result.message);
    else logPartition(this.#env, slot, "warn", "chunk-read-failed", { because: result.message });
    return { status: result.status, bytes: noBytes };
  }
}

function isBatchRead(task: ChunkTask): boolean {
  return task.kind === "read" && task.query.kind === "batches";
}

function stalledRead(): ChunkResult {
  return { kind: "error", status: "failed", message: "the disk does not respond" };
}
