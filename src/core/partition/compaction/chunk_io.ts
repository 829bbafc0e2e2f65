// Runs chunk tasks on this node's host, and chunk reads on any node.

import { noBytes } from "../../../base/arrays.ts";
import { Callbacks } from "../../../base/callbacks.ts";
import type {
  ChunkId,
  ChunkName,
  ChunkQuery,
  ChunkResult,
  ChunkResultOf,
  ChunkTask,
} from "../../../contracts/host/chunk_tasks.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { remoteReadMsMax, retryIntervalMs } from "../../../base/limits.ts";
import type { MessageOf } from "../peer_messages.ts";
import { type Environment, isOnline, logPartition } from "../environment.ts";
import type { PeerChannel } from "../peer_channel.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";

/** `bytes` is valid only during the step, and empty unless the status is "ok". */
export type ChunkRead = Pick<MessageOf<"chunk-response">, "status" | "bytes">;

export const failedRead: ChunkRead = { status: "failed", bytes: noBytes };

interface RemoteRead {
  readonly to: NodeId;
  readonly message: MessageOf<"chunk-request">;
  readonly done: (read: ChunkRead) => void;
  readonly startedAt: number;
  resendAfterMs: number;
}

/** Called before a local read. The result is called if the read finds the file corrupt or absent. */
type LossReporter = (slot: Slot, chunk: ChunkId) => (because: string) => void;

export class ChunkIo {
  /** Tasks on the host, completed by its inputs. */
  readonly local = new Callbacks<ChunkResult>();
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #lossReporter: LossReporter;
  readonly #remote = new Map<number, RemoteRead>();
  /** Peer requests being served, so that a retry starts no second read. */
  readonly #serving = new Set<string>();
  #requestCount = 0;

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

  *run<T extends ChunkTask>(task: T): Steps<ChunkResultOf<T>> {
    const result = yield* waitFor<ChunkResult>((done) =>
      this.#env.effects.runChunkTask(this.local.add(done), task),
    );
    return result as ChunkResultOf<T>; // proof: matched by request id
  }

  /** An unreachable node gives "failed". */
  read(to: NodeId, slot: Slot, chunk: ChunkId, query: ChunkQuery): Steps<ChunkRead> {
    const { settings, now } = this.#env;
    if (to === settings.nodeId) return this.#readLocal(slot, chunk, query);
    this.#requestCount += 1;
    // A late response to the previous process must not match.
    const request = (settings.bootId % 2 ** 48) + this.#requestCount;
    const message = { kind: "chunk-request", slot, request, chunk, query } as const;
    return waitFor((done) => {
      const resendAfterMs = 2 * retryIntervalMs;
      this.#remote.set(request, { to, message, done, startedAt: now, resendAfterMs });
      this.#peers.send(to, message);
    });
  }

  *#readLocal(slot: Slot, id: ChunkId, query: ChunkQuery): Steps<ChunkRead> {
    const chunk = this.nameOf(slot, id);
    if (chunk === null) return failedRead;
    const reportLoss = this.#lossReporter(slot, id);
    const result = yield* this.run({ kind: "read", chunk, query });
    if (result.kind !== "error") return { status: "ok", bytes: result.bytes };
    if (result.status !== "failed") reportLoss(result.message);
    else logPartition(this.#env, slot, "warn", "chunk-read-failed", { because: result.message });
    return { status: result.status, bytes: noBytes };
  }

  /** Responds with the result of `reading`, which is not started for a retry. */
  serve(
    from: NodeId,
    { slot, request }: MessageOf<"chunk-request">,
    reading: Steps<ChunkRead>,
  ): void {
    const key = `${from}/${request}`;
    if (this.#serving.has(key)) return;
    this.#serving.add(key);
    run(reading, (read) => {
      this.#serving.delete(key);
      this.#peers.send(from, { kind: "chunk-response", slot, request, ...read });
    });
  }

  onResponse(from: NodeId, message: MessageOf<"chunk-response">): void {
    const read = this.#remote.get(message.request);
    if (read?.to !== from) return;
    this.#remote.delete(message.request);
    read.done(message);
  }

  tick(): void {
    for (const [request, read] of this.#remote) {
      const elapsedMs = this.#env.now - read.startedAt;
      if (elapsedMs < read.resendAfterMs) continue;
      if (elapsedMs < remoteReadMsMax && isOnline(this.#env, read.to)) {
        read.resendAfterMs = Math.min(2 * elapsedMs, remoteReadMsMax);
        this.#peers.send(read.to, read.message);
      } else {
        this.#remote.delete(request);
        read.done(failedRead);
      }
    }
  }
}
