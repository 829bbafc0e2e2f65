// Finds a batch by timestamp. Each replica searches its own store, and the best result from a read
// quorum wins: the lowest offset, or for "max-timestamp" the highest timestamp.

import { noBytes, viewOf } from "../../base/arrays.ts";
import { Callbacks } from "../../base/callbacks.ts";
import { type NodeId, type Offset, offset, type Slot } from "../../base/ids.ts";
import { retryIntervalMs, lookupWaitMsMax } from "../../base/limits.ts";
import type { LookupBy, ReadOutcome } from "../../contracts/host/node_contract.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../wire/batch.ts";
import type { MessageOf } from "./peer_messages.ts";
import type { PrefixReads } from "./compaction/prefix_reads.ts";
import { run, type Steps, waitFor } from "../../base/steps.ts";
import { epochsBetween, isCovered, isOrphan, membersOf } from "./coverage.ts";
import type { Environment } from "./environment.ts";
import type { PeerChannel } from "./peer_channel.ts";

interface Lookup {
  readonly message: MessageOf<"lookup-request">;
  readonly done: (outcome: ReadOutcome) => void;
  readonly startedAt: number;
  /** `reading` applies only to this node, whose requests are never lost and so never resent. */
  readonly replicas: Map<NodeId, "reading" | "ok" | "failed">;
  best: Uint8Array;
  sentAt: number;
}

export class TimeLookups {
  /** Lookups in the local store, completed by its inputs. */
  readonly local = new Callbacks<ReadOutcome>();
  /**
   * When a lookup in each partition last failed to get a read quorum, because replicas timed out or
   * reported errors. A successful lookup removes the entry, and `NodeHealth` expires it.
   */
  readonly failedAt = new Map<Slot, number>();
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #prefix: PrefixReads;
  readonly #lookups = new Map<number, Lookup>();
  /** Requests being served. A retry must not decompress the same large batch again. */
  readonly #serving = new Set<string>();
  #lastId = 0;

  constructor(env: Environment, peers: PeerChannel, prefix: PrefixReads) {
    this.#prefix = prefix;
    this.#env = env;
    this.#peers = peers;
  }

  /**
   * Searches offsets [from, limit) for the timestamp `value` (Unix ms). The outcome is "failed", or
   * "ok" with the matching batch, which the host may reduce to one record, or with no batch.
   */
  find(
    slot: Slot,
    by: LookupBy,
    value: number,
    from: Offset,
    limit: Offset,
    done: Lookup["done"],
  ): void {
    run(this.#search(slot, by, value, from, limit), (best) => {
      if (best !== null) this.failedAt.delete(slot);
      done({ status: best === null ? "failed" : "ok", records: best ?? noBytes, nextOffset: from });
    });
  }

  /** Searches the chunks and then the tail, and starts over if a pass moves the boundary. */
  *#search(
    slot: Slot,
    by: LookupBy,
    value: number,
    from: Offset,
    limit: Offset,
  ): Steps<Uint8Array | null> {
    const { image } = this.#env;
    for (;;) {
      const { status, bytes, searchedTo } = yield* this.#prefix.lookup(
        slot,
        by,
        value,
        from,
        limit,
      );
      if (status !== "ok" || image.slotTopic(slot) === undefined) return null;
      if (searchedTo >= limit || (by === "timestamp" && bytes.byteLength > 0)) return bytes;
      const tail = yield* waitFor<ReadOutcome>((done) =>
        this.#findInTail(slot, by, value, offset(searchedTo), limit, done),
      );
      if (tail.status !== "ok" && (image.slotTopic(slot)?.compacts || image.isTiered(slot)))
        yield* this.#prefix.lease.confirm();
      if (this.#prefix.overlaps(slot, searchedTo)) continue;
      if (tail.status !== "ok") return null;
      return tail.records.byteLength > 0 && isBetter(by, tail.records, bytes)
        ? tail.records
        : bytes;
    }
  }

  #findInTail(
    slot: Slot,
    by: LookupBy,
    value: number,
    from: Offset,
    limit: Offset,
    done: Lookup["done"],
  ): void {
    const { now } = this.#env;
    this.#lastId += 1;
    const request = this.#lastId;
    const message = { kind: "lookup-request", slot, request, by, value, from, limit } as const;
    const lookup = {
      message,
      done,
      startedAt: now,
      replicas: new Map(),
      best: noBytes,
      sentAt: now,
    };
    this.#lookups.set(request, lookup);
    this.#send(lookup);
  }

  cancel(slot: Slot): void {
    this.failedAt.delete(slot);
    for (const lookup of this.#lookups.values())
      if (lookup.message.slot === slot) this.#finish(lookup, "failed");
  }

  tick(): void {
    for (const lookup of this.#lookups.values())
      if (this.#env.now - lookup.sentAt >= retryIntervalMs) this.#send(lookup);
  }

  onRequest(to: NodeId, { slot, request, by, value, from, limit }: Lookup["message"]): void {
    const key = `${to}/${request}`;
    if (this.#serving.has(key)) return;
    this.#serving.add(key);
    const id = this.local.add(({ status, records }) => {
      this.#serving.delete(key);
      const isConclusive =
        (status === "ok" || status === "absent") && !this.#prefix.overlaps(slot, from);
      this.#peers.send(to, {
        kind: "lookup-response",
        slot,
        request,
        isConclusive,
        batch: records,
      });
    });
    this.#env.effects.lookup(id, slot, by, value, from, limit);
  }

  onResponse(
    from: NodeId,
    { slot, request, isConclusive, batch }: MessageOf<"lookup-response">,
  ): void {
    const lookup = this.#lookups.get(request);
    if (lookup?.message.slot !== slot) return;
    const hasBatch = isConclusive && batch.byteLength > 0;
    // An orphan may hide that replica's real match, so the request is repeated.
    if (hasBatch && isOrphan(this.#env.image.epochsOf(slot), viewOf(batch), 0))
      return void lookup.replicas.delete(from);
    lookup.replicas.set(from, isConclusive ? "ok" : "failed");
    if (hasBatch && isBetter(lookup.message.by, batch, lookup.best)) lookup.best = batch;
    if (this.#advance(lookup).length > 0 && lookup.best === batch)
      lookup.best = new Uint8Array(batch);
  }

  #send(lookup: Lookup): void {
    const { now, settings } = this.#env;
    lookup.sentAt = now;
    for (const to of this.#advance(lookup)) {
      if (lookup.replicas.get(to) === "reading") continue;
      if (now - lookup.startedAt >= lookupWaitMsMax) return this.#fail(lookup);
      if (to === settings.nodeId) lookup.replicas.set(to, "reading");
      this.#peers.send(to, lookup.message);
    }
  }

  /** Finishes the lookup if it is decided. Returns the replicas that it still waits for. */
  #advance(lookup: Lookup): readonly NodeId[] {
    const { slot, from, limit } = lookup.message;
    const epochs = epochsBetween(this.#env.image.epochsOf(slot), from, limit);
    const missing = membersOf(epochs).filter((node) => lookup.replicas.get(node) !== "ok");
    if (isCovered(epochs, (node) => !missing.includes(node))) this.#finish(lookup, "ok");
    else if (missing.every((node) => lookup.replicas.get(node) === "failed")) this.#fail(lookup);
    else return missing;
    return [];
  }

  #fail(lookup: Lookup): void {
    this.failedAt.set(lookup.message.slot, this.#env.now);
    this.#finish(lookup, "failed");
  }

  #finish({ message, done, best }: Lookup, status: "ok" | "failed"): void {
    this.#lookups.delete(message.request);
    done({ status, records: status === "ok" ? best : noBytes, nextOffset: message.from });
  }
}

function isBetter(by: LookupBy, batch: Uint8Array, best: Uint8Array): boolean {
  if (best.byteLength === 0) return true;
  const [a, b] = [viewOf(batch), viewOf(best)];
  const isEarlier = batchBaseOffset(a, 0) < batchBaseOffset(b, 0);
  if (by === "timestamp") return isEarlier;
  const newer = batchMaxTimestamp(a, 0) - batchMaxTimestamp(b, 0);
  return newer > 0 || (newer === 0 && isEarlier);
}
