// Describes a partition's committed log in offset order, for decisions that delete (ADR 115). No single
// store can do that: it may have holes, orphans of a deposed leader, or only some stripes. So the
// leader accounts for each offset with a span from any replica that stores it in the right epoch.

import { assert } from "../../../base/assert.ts";
import { Callbacks } from "../../../base/callbacks.ts";
import { type NodeId, offset } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { copysetCount, replicaNodesOf, replicasAt } from "../../../contracts/log/copyset.ts";
import {
  type EpochRecord,
  epochContaining,
  type PartitionEpochs,
} from "../../../contracts/log/epochs.ts";
import {
  failedSpanPage,
  type Span,
  type SpanPage,
  type SpanQuery,
  spansOf,
} from "../../../contracts/log/spans.ts";
import { hasMoved, withoutAbandoned } from "../coverage.ts";
import { type Environment, isOnline, isResponsive } from "../environment.ts";
import type { InputHandlers, MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { Reads } from "../reads/reads.ts";

/** The next part of the log. No replica has a "lost" part, and an "unknown" one may be on any. */
type LogPart =
  | (Span & { readonly kind: "stored" })
  | { readonly kind: "lost" | "unknown"; readonly end: number };

/** `from` and `limit` are batch boundaries in the tail, at or below the high watermark. */
type Walk = Omit<SpanQuery, "shift">;

/** One block holds every offset. */
const noBlocks = 53;

export class SpanReads implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "spans-request": (from, message) =>
      this.#peers.requests.serve(from, message, this.#serve(message)),
  };
  readonly inputs: InputHandlers = {
    "spans-read": ({ request, page }) => this.local.complete(request, page),
  };
  readonly local = new Callbacks<SpanPage>();
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #reads: Reads;

  constructor(env: Environment, peers: PeerChannel, reads: Reads) {
    this.#env = env;
    this.#peers = peers;
    this.#reads = reads;
  }

  /** The caller must interrupt the cursor's steps when this node no longer leads the partition. */
  open(walk: Walk): SpanCursor {
    return new SpanCursor(this.#env, this, walk);
  }

  *readPage(node: NodeId, query: SpanQuery): Steps<SpanPage> {
    if (node === this.#env.settings.nodeId) return yield* this.#readLocal(query);
    if (!isOnline(this.#env, node)) return failedSpanPage;
    const response = yield* this.#peers.requests.call<MessageOf<"spans-response">>(
      node,
      "spans-response",
      (request) => ({ kind: "spans-request", request, ...query }),
    );
    return response ?? failedSpanPage;
  }

  *#serve(message: MessageOf<"spans-request">): Steps<MessageOf<"spans-response">> {
    const { slot, request } = message;
    return { kind: "spans-response", slot, request, ...(yield* this.#readLocal(message)) };
  }

  *#readLocal(query: SpanQuery): Steps<SpanPage> {
    const page = yield* waitFor<SpanPage>((done) => {
      const request = this.local.add(done, () => failedSpanPage);
      this.#env.effects.disk.readSpans(request, query);
    });
    // Offsets that have moved into chunks would look lost.
    return this.#reads.prefix.overlaps(query.slot, query.from) ? failedSpanPage : page;
  }
}

class SpanCursor {
  /** The start of the next part. */
  at: number;
  readonly #env: Environment;
  readonly #pages: SpanReads;
  readonly #walk: Walk;
  readonly #epochs: PartitionEpochs;
  /** The last page of each node. A node whose request failed gets no other. */
  readonly #listed = new Map<NodeId, { readonly spans: readonly Span[]; readonly next: number }>();
  /** The committed spans of those pages, by their start. */
  readonly #committed = new Map<number, Span>();

  constructor(env: Environment, pages: SpanReads, walk: Walk) {
    this.at = walk.from;
    this.#env = env;
    this.#pages = pages;
    this.#walk = walk;
    this.#epochs = env.image.epochsOf(walk.slot);
  }

  /** Requires that `at` is below the limit. */
  *next(): Steps<LogPart> {
    const containing = epochContaining(this.#epochs, this.at);
    assert(containing !== undefined, "a committed offset has an epoch");
    if (!this.#committed.has(this.at)) yield* this.#search(containing);
    const span = this.#committed.get(this.at);
    const part: LogPart =
      span === undefined ? this.#gapIn(containing) : { kind: "stored", ...span };
    assert(part.end > this.at, "a cursor advances");
    this.at = part.end;
    return part;
  }

  *#search({ placement }: EpochRecord): Steps {
    const { settings } = this.#env;
    const from = offset(this.at);
    for (const start of this.#committed.keys()) if (start < from) this.#committed.delete(start);
    const shift = copysetCount(placement.table) === 1 ? noBlocks : placement.shift;
    const preferred = replicasAt(placement, from).filter((node) => isResponsive(this.#env, node));
    for (const node of new Set([settings.nodeId, ...preferred, ...replicaNodesOf(placement)])) {
      if (this.#listed.get(node)?.next === 0 || this.#absentTo(node) > from) continue;
      const page = yield* this.#pages.readPage(node, { ...this.#walk, from, shift });
      const spans = spansOf(page);
      this.#listed.set(node, { spans, next: page.next });
      for (const span of spans) this.#addIfCommitted(span);
      if (this.#committed.has(from)) return;
    }
  }

  /** A replica with stale metadata still has the batches beyond the end of a sealed epoch. */
  #addIfCommitted(span: Span): void {
    const containing = epochContaining(this.#epochs, span.start);
    if (containing?.epoch !== span.epoch) return;
    const hasOrphans = containing.end >= 0 && span.end > containing.end;
    this.#committed.set(span.start, hasOrphans ? { ...span, end: containing.end, bytes: 0 } : span);
  }

  /** The node is known to store nothing from `at` up to the result. */
  #absentTo(node: NodeId): number {
    const { spans = [], next = 0 } = this.#listed.get(node) ?? {};
    return Math.min(next, spans.find(({ end }) => end > this.at)?.start ?? next);
  }

  #gapIn(containing: EpochRecord): LogPart {
    const { slot, limit } = this.#walk;
    const ends = withoutAbandoned(containing).map((node) => this.#absentTo(node));
    const known = ends.filter((end) => end > this.at);
    const isLost =
      known.length === ends.length && !hasMoved(this.#epochs, this.#env.image.epochsOf(slot));
    const end = Math.min(limit, containing.end < 0 ? limit : containing.end, ...known);
    return { kind: isLost ? "lost" : "unknown", end };
  }
}
