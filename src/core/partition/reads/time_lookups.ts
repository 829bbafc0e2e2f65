// Finds a batch by timestamp. Each replica searches its own store, and the best result from a read
// quorum wins: the lowest offset, or for "max-timestamp" the highest timestamp.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import { Callbacks } from "../../../base/callbacks.ts";
import { type NodeId, type Offset, offset, type Slot } from "../../../base/ids.ts";
import { retryIntervalMs, lookupWaitMsMax } from "../../../limits/limits.ts";
import type { LookupBy, ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { copysetCount, hasMember } from "../../../contracts/log/copyset.ts";
import type { EpochRange } from "../../../contracts/log/epochs.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../../wire/batch.ts";
import { hashOwner, type MessageOf } from "../peers/peer_messages.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import { type Evidence, evidenceOf, isAbsenceBelieved } from "../../replication/replication.ts";
import { epochsBetween, hasMoved, isCovered, isOrphan, membersOf } from "../coverage.ts";
import { type Environment, isResponsive } from "../environment.ts";
import type { InputHandlers, MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";

type Query = Omit<MessageOf<"lookup-request">, "kind" | "request" | "ownerHash">;

interface LocalReplica {
  isProven(slot: Slot): boolean;
  isRepairing(slot: Slot): boolean;
}

export class TimeLookups implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "lookup-request": (from, message) =>
      this.#peers.requests.serve(from, message, this.#serve(from, message)),
  };
  readonly inputs: InputHandlers = {
    "looked-up": ({ request, outcome }) => this.local.complete(request, outcome),
  };
  /**
   * When a lookup in each partition last failed to get a read quorum, because replicas timed out or
   * reported errors. A successful lookup removes the entry, and `NodeHealth` expires it.
   */
  readonly failedAt = new Map<Slot, number>();
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #prefix: PrefixReads;
  readonly #replica: LocalReplica;
  /** The owners of lookups, by request id. Other replicas learn only a hash. */
  readonly #owners = new Map<number, string>();
  readonly local = new Callbacks<ReadOutcome>();

  constructor(env: Environment, peers: PeerChannel, prefix: PrefixReads, replica: LocalReplica) {
    this.#replica = replica;
    this.#prefix = prefix;
    this.#env = env;
    this.#peers = peers;
  }

  /**
   * Searches offsets [from, limit) for the timestamp `value` (Unix ms). The outcome is "failed", or
   * "ok" with the matching batch, which the host may reduce to one record, or with no batch.
   * A lookup that a client causes has that client as its `owner`, and goes through `ClientLookups`.
   */
  find(
    slot: Slot,
    by: LookupBy,
    value: number,
    from: Offset,
    limit: Offset,
    owner: string,
    done: (outcome: ReadOutcome) => void,
  ): void {
    run(this.#search({ slot, by, value, from, limit }, owner), (best) => {
      if (best !== null) this.failedAt.delete(slot);
      done({ status: best === null ? "failed" : "ok", records: best ?? noBytes, nextOffset: from });
    });
  }

  /** Searches the chunks and then the tail, and starts over if a pass or a reassignment moves them. */
  *#search(query: Query, owner: string): Steps<Uint8Array | null> {
    const { image } = this.#env;
    const { slot, by, value, from, limit } = query;
    for (;;) {
      const prefix = yield* this.#prefix.lookup(slot, by, value, from, limit, owner);
      const { status, bytes, searchedTo } = prefix;
      if (status !== "ok" || image.slotTopic(slot) === undefined) return null;
      if (searchedTo >= limit || (by === "timestamp" && bytes.byteLength > 0)) return bytes;
      const epochs = image.epochsOf(slot);
      const tail = yield* waitFor<Uint8Array | null>((done) =>
        this.#findInTail({ ...query, from: offset(searchedTo) }, owner, done),
      );
      if (tail === null && (image.slotTopic(slot)?.isCleaned || image.isTiered(slot)))
        yield* this.#prefix.lease.confirm();
      if (this.#prefix.overlaps(slot, searchedTo)) continue;
      if (tail === null) return null;
      if (hasMoved(epochs, image.epochsOf(slot))) continue;
      return tail.byteLength > 0 && isBetter(by, tail, bytes) ? tail : bytes;
    }
  }

  /** `done` gets null without a read quorum. The batch is valid only during the step. */
  #findInTail(query: Query, owner: string, done: (best: Uint8Array | null) => void): void {
    const { image, settings } = this.#env;
    const { slot, by, from, limit } = query;
    /** `reading` applies only to this node, whose requests are never lost and so never resent. */
    const replicas = new Map<NodeId, "reading" | Evidence>();
    const evidenceFrom = (node: NodeId): Evidence => {
      const state = replicas.get(node);
      return state === undefined || state === "reading" ? "none" : state;
    };
    let best: Uint8Array = noBytes;
    const ownerHash = hashOwner(this.#env.effects, owner);
    const finish = (result: Uint8Array | null): void => {
      request.end();
      this.#owners.delete(request.id);
      if (result === null) this.failedAt.set(slot, this.#env.now);
      done(result);
    };
    /** Finishes the lookup if it is decided. Returns the replicas that it still waits for. */
    const advance = (): readonly NodeId[] => {
      const epochs = epochsBetween(image.epochsOf(slot), from, limit);
      const missing = membersOf(epochs).filter((node) => evidenceFrom(node) === "none");
      const pending = missing.filter((node) => replicas.get(node) !== "none");
      // Unless this node has every batch, the match may be on an offline replica only.
      const isAwaited = (node: NodeId): boolean =>
        isResponsive(this.#env, node) ||
        (image.nodeOf(node) !== undefined && !this.hasEveryBatch(slot, epochs));
      const isAnyAwaited = (): boolean => pending.some(isAwaited);
      if (isAbsenceBelieved(evidenceFrom, (counts) => isCovered(epochs, counts), isAnyAwaited))
        finish(best);
      else if (pending.length === 0) finish(null);
      else return missing;
      return [];
    };
    const request = this.#peers.requests.open({
      slot,
      responses: ["lookup-response"],
      resendMs: retryIntervalMs,
      send: () => {
        const waitedMs = this.#env.now - request.startedAt - request.delayMs();
        for (const to of advance()) {
          if (replicas.get(to) === "reading") continue;
          if (waitedMs >= lookupWaitMsMax) return finish(null);
          if (to === settings.nodeId) replicas.set(to, "reading");
          this.#peers.send(to, {
            kind: "lookup-request",
            request: request.id,
            ownerHash,
            ...query,
          });
          request.watch(to);
        }
      },
      onResponse: (node, { isConclusive, isProven, batch }: MessageOf<"lookup-response">) => {
        const hasBatch = isConclusive && batch.byteLength > 0;
        // An orphan may hide that replica's real match, so the request is repeated.
        if (hasBatch && isOrphan(image.epochsOf(slot), viewOf(batch), 0))
          return void replicas.delete(node);
        replicas.set(node, evidenceOf(isConclusive, isProven));
        if (hasBatch && isBetter(by, batch, best)) best = batch;
        if (advance().length > 0 && best === batch) best = new Uint8Array(batch);
      },
      onFailure: () => {
        this.#owners.delete(request.id);
        done(null);
      },
    });
    this.#owners.set(request.id, owner);
    request.send();
  }

  /** Whether this node stores every batch of these epochs that repair has not given up. */
  hasEveryBatch(slot: Slot, epochs: readonly EpochRange[]): boolean {
    const isMember = ({ placement: { table } }: EpochRange): boolean =>
      copysetCount(table) === 1 && hasMember(table, this.#env.settings.nodeId);
    const replica = this.#replica;
    return epochs.every(isMember) && replica.isProven(slot) && !replica.isRepairing(slot);
  }

  onLeadershipLost(slot: Slot): void {
    this.onRemoved(slot);
  }

  onRemoved(slot: Slot): void {
    this.failedAt.delete(slot);
    this.#peers.requests.cancel(slot, "lookup-response");
  }

  *#serve(
    sender: NodeId,
    message: MessageOf<"lookup-request">,
  ): Steps<MessageOf<"lookup-response">> {
    const { slot, request, by, value, from, limit } = message;
    // Before the search, which may miss the batches that complete the proof.
    const isProven = this.#replica.isProven(slot);
    const isOwn = sender === this.#env.settings.nodeId;
    const { status, records } = yield* waitFor<ReadOutcome>((done) =>
      this.#env.effects.disk.lookup(this.local.add(done, stalledLookup), {
        slot,
        by,
        value,
        from,
        limit,
        owner: isOwn ? this.#owners.get(request) : String(message.ownerHash),
        // The sender stops waiting for other replicas, but not for its own disk.
        timeoutMs: isOwn ? Infinity : lookupWaitMsMax,
      }),
    );
    const isConclusive =
      (status === "ok" || status === "absent") && !this.#prefix.overlaps(slot, from);
    return { kind: "lookup-response", slot, request, isConclusive, isProven, batch: records };
  }
}

function isBetter(by: LookupBy, batch: Uint8Array, best: Uint8Array): boolean {
  if (best.byteLength === 0) return true;
  const a = viewOf(batch);
  const b = viewOf(best);
  const isEarlier = batchBaseOffset(a, 0) < batchBaseOffset(b, 0);
  if (by === "timestamp") return isEarlier;
  const newer = batchMaxTimestamp(a, 0) - batchMaxTimestamp(b, 0);
  return newer > 0 || (newer === 0 && isEarlier);
}

function stalledLookup(): ReadOutcome {
  return { status: "failed", records: noBytes, nextOffset: offset(0) };
}
