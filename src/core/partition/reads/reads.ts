// Reads committed batches from the first source that has them: the local store, the leader's cache of
// recent batches, then other replicas one at a time. Compacted and remote offsets come from chunks.
//
// Members of the offset's copyset are tried first, those in this node's rack before the others. The
// rest of the nodeset follows, because the batch that contains the offset may start in the previous
// block. Offline nodes come last. The next replica is tried only once no response is in transit. A batch
// is "absent" only if every replica says so, or has said so to repair after an unclean election: a
// timeout or an I/O error proves nothing.

import { elementAt, noBytes, viewOf } from "../../../base/arrays.ts";
import { Callbacks } from "../../../base/callbacks.ts";
import { type Placement, replicaNodesOf, replicasAt } from "../../../contracts/log/copyset.ts";
import { epochContaining } from "../../../contracts/log/epochs.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type Slot,
} from "../../../base/ids.ts";
import { retryIntervalMs, peerRequestMsMax } from "../../../limits/limits.ts";
import type { ReadOutcome, ReadPart, ReadStatus } from "../../../contracts/host/node_contract.ts";
import {
  batchBaseOffset,
  batchBytes,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  mayLackRecords,
} from "../../../wire/batch.ts";
import { hideMirroredMarkers } from "../../../wire/mirrored_batches.ts";
import { buildEmptyBatch } from "../../../wire/records.ts";
import { nodeOwner, ownerOf } from "../../../limits/memory_plan.ts";
import { type Client, ClientLookups, lookupWeightMax } from "./client_lookups.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import { hasMoved, withoutAbandoned } from "../coverage.ts";
import {
  type Environment,
  isOnline,
  isResponsive,
  isSynced,
  logPartition,
} from "../environment.ts";
import type { InputHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { PendingRead, retained } from "./pending_read.ts";
import { RecentBatches } from "./recent_batches.ts";
import { BucketFetches } from "../tiered_storage/bucket_fetches.ts";
import type { ReadOptions } from "../tiered_storage/remote_io.ts";
import type { TimeLookups } from "./time_lookups.ts";

type OnPart = (outcome: ReadOutcome) => void;
type OnParts = (outcomes: readonly ReadOutcome[]) => void;

const emptyBatchBytesMax = 64 * 1024;
/** The possible size of a read's result for each unit of its weight. */
const bytesPerWeight = 512 * 1024;

export class Reads implements PartitionFeature {
  /** Reads from the local store, completed by its inputs. */
  readonly local = new Callbacks<readonly ReadOutcome[]>();
  readonly inputs: InputHandlers = {
    "read-done": ({ request, parts }) => this.local.complete(request, parts),
  };
  readonly recent = new RecentBatches(() => this.#env.budgets.replication);
  readonly prefix: PrefixReads;
  /** Total bytes read from other replicas. */
  peerBytes = 0;
  /** An offset of each partition that no replica could serve, and when its reads failed. */
  readonly failures = new Map<
    Slot,
    { readonly offset: Offset; readonly firstAt: number; lastAt: number }
  >();
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #lookups: TimeLookups;
  /** The highest offset up to which data loss has been logged. */
  readonly #lossLoggedTo = new Map<Slot, Offset>();
  readonly #bucket: BucketFetches;
  /** Clients' reads from chunks and peers. */
  readonly #clientReads: ClientLookups;
  /** By topic, the largest batch that a peer has returned. It may exceed `max.message.bytes`. */
  readonly #peerBatchBytesMax = new WeakMap<object, number>();
  readonly #highWatermarkOf: (slot: Slot) => Offset;

  /** `wake` makes the partition's waiting fetches run again. */
  constructor(
    env: Environment,
    peers: PeerChannel,
    lookups: TimeLookups,
    prefix: PrefixReads,
    wake: (slot: Slot) => void,
    highWatermarkOf: (slot: Slot) => Offset,
  ) {
    this.#highWatermarkOf = highWatermarkOf;
    this.#bucket = new BucketFetches(env, (...read) => this.#readCompacted(...read), wake);
    this.#clientReads = new ClientLookups(env);
    this.prefix = prefix;
    this.#env = env;
    this.#peers = peers;
    this.#lookups = lookups;
  }

  /**
   * Reads whole batches, about `bytesMax` in total. `done` runs in a later step with one outcome per
   * part, and the records are valid only during that call. The shares of `client` apply, unless the
   * node reads for itself. A compacted log has gaps, and may end with a batch without records.
   */
  read(parts: readonly ReadPart[], bytesMax: number, done: OnParts, client?: Client): void {
    const { lease } = this.prefix;
    const isExpired = ({ slot }: ReadPart): boolean => lease.isExpired(slot);
    if (client === undefined || !parts.some(isExpired))
      return this.#read(parts, bytesMax, done, client);
    run(lease.confirm(), () => {
      const allowed = parts.map((part) => !isExpired(part));
      const merge: OnParts = (outcomes) => {
        let next = 0;
        done(
          parts.map((part, i) =>
            allowed[i] ? elementAt(outcomes, next++) : empty("failed", part),
          ),
        );
      };
      this.#read(
        parts.filter((_, i) => allowed[i]),
        bytesMax,
        merge,
        client,
      );
    });
  }

  /**
   * Like `read`, but continues while the batches may have no record for the client, unless they end
   * the range or the client has no memory left. kafkajs and kafka-go advance only by records.
   */
  readRecords(
    parts: readonly ReadPart[],
    bytesMax: number,
    done: OnParts,
    client: Client,
    hidesMarkers = false,
  ): void {
    this.#readRecords(parts, bytesMax, done, client, hidesMarkers, null);
  }

  /**
   * `kept` has, per part, a first batch with records from an earlier read. Only decompressing it would
   * show their offsets. A read may get past just one empty batch, so nothing may grow with each read.
   */
  #readRecords(
    parts: readonly ReadPart[],
    bytesMax: number,
    done: OnParts,
    client: Client,
    hidesMarkers: boolean,
    kept: Uint8Array[] | null,
  ): void {
    const onRead: OnParts = (stored) => {
      const outcomes = hidesMarkers
        ? stored.map((each) => ({ ...each, records: hideMirroredMarkers(each.records) }))
        : stored;
      const isStuck = (part: ReadPart, i: number): boolean => {
        const { records, nextOffset } = elementAt(outcomes, i);
        return nextOffset < part.limit && mayLackRecords(records, part.offset);
      };
      // Another topic gets the slot of a deleted one once the reads in flight have ended.
      if (!parts.some(isStuck) || parts.some(this.#isTopicDeleted))
        return done(this.#prependHeads(kept, outcomes, client));
      const { responses } = this.#env.budgets;
      const owner = ownerOf(client);
      const heads = kept ?? parts.map((): Uint8Array => noBytes);
      let held = heads.reduce((sum, { byteLength }) => sum + byteLength, 0);
      let widest = bytesMax;
      const next = parts.map((part, i) => {
        if (!isStuck(part, i)) return part;
        const { records, nextOffset } = elementAt(outcomes, i);
        const size = batchBytes(viewOf(records), 0);
        if (size > batchHeaderBytes) {
          if (elementAt(heads, i).byteLength > 0) return part;
          // The first one may exceed both limits, so that no batch is too large to get past.
          const room = responses.roomFor(owner);
          if (held === 0 ? room === 0 : size > Math.min(room, bytesMax - held)) return part;
          heads[i] = new Uint8Array(records.subarray(0, size));
          responses.charge(owner, size);
          held += size;
        }
        // A long run of empty batches takes few reads, however small the client's limit is.
        const doubled = Math.min(2 * records.byteLength, emptyBatchBytesMax);
        widest = Math.max(widest, doubled);
        return { ...part, offset: nextOffset, bytesMax: Math.max(part.bytesMax, doubled) };
      });
      if (next.every((part, i) => part === parts[i]))
        return done(this.#prependHeads(heads, outcomes, client));
      this.#readRecords(next, widest, done, client, hidesMarkers, heads);
    };
    this.read(parts, bytesMax, onRead, client);
  }

  /** Also releases the charge for `heads`. */
  #prependHeads(
    heads: readonly Uint8Array[] | null,
    outcomes: readonly ReadOutcome[],
    client: Client,
  ): readonly ReadOutcome[] {
    const rest = outcomes.map(withoutEmptyRuns);
    if (heads === null) return rest;
    const owner = ownerOf(client);
    for (const { byteLength } of heads) this.#env.budgets.responses.charge(owner, -byteLength);
    return rest.map((outcome, i) => withHead(elementAt(heads, i), outcome));
  }

  readonly #isTopicDeleted = ({ slot }: ReadPart): boolean =>
    this.#env.image.slotTopic(slot) === undefined;

  /** Like `read`, for one part. The records are valid until the caller's next wait. */
  readOne(part: ReadPart, client?: Client): Steps<ReadOutcome> {
    return waitFor((done) =>
      this.read([part], part.bytesMax, (all) => done(elementAt(all, 0)), client),
    );
  }

  /** Like `readOne`, but tries only this node's log. */
  readLocal(part: ReadPart): Steps<ReadOutcome> {
    return waitFor((done) => {
      const id = this.local.add(
        (all) => done(elementAt(all, 0)),
        () => [empty("failed", part)],
      );
      this.#env.effects.read(id, [part], part.bytesMax, 0);
    });
  }

  #read(parts: readonly ReadPart[], bytesMax: number, done: OnParts, client?: Client): void {
    const id = this.local.add(
      (outcomes) => {
        if (outcomes.every(isFinal) && !parts.some(this.#isInPrefix)) return done(outcomes);
        // `#fillIn` replaces what the store still has of the prefix, so that needs no copy.
        const kept = outcomes.map((outcome, i) =>
          this.#isInPrefix(elementAt(parts, i)) ? outcome : retained(outcome),
        );
        this.#fillIn(parts, bytesMax, kept, done, client);
      },
      () => parts.map((part) => empty("failed", part)),
    );
    this.#env.effects.read(id, parts, bytesMax, client?.connection ?? 0);
  }

  #fillIn(
    parts: readonly ReadPart[],
    bytesMax: number,
    outcomes: ReadOutcome[],
    done: OnParts,
    client: Client | undefined,
  ): void {
    const owner = client === undefined ? null : ownerOf(client);
    const { responses } = this.#env.budgets;
    const results = new PendingRead(responses, owner, bytesMax, outcomes, this.#guard(parts, done));
    let budget = bytesMax;
    const remote = new Map<number, ReadPart>();
    const elsewhere: { index: number; part: ReadPart; status: ReadStatus }[] = [];
    for (const [i, requested] of parts.entries()) {
      if (this.#isInPrefix(requested) && this.#isDeleted(requested)) {
        outcomes[i] = empty("out-of-range", requested);
        continue;
      }
      const local = elementAt(outcomes, i);
      const isCompacted = this.#isCompacted(requested);
      if (isFinal(local) && !isCompacted) {
        budget -= local.records.byteLength;
        continue;
      }
      outcomes[i] = empty("ok", requested);
      // The first batch is returned even if it exceeds the budget (KIP-74).
      if (budget <= 0 && budget < bytesMax) continue;
      if (
        client !== undefined &&
        isCompacted &&
        this.prefix.isInBucket(requested.slot, requested.offset)
      ) {
        remote.set(i, { ...requested, bytesMax: Math.min(requested.bytesMax, bytesMax) });
        continue;
      }
      // A read holds its part of the budget until the response, so a small chunk must hold little.
      const stored = isCompacted ? this.prefix.bytesAt(requested.slot, requested.offset) : Infinity;
      const part = {
        ...requested,
        bytesMax: Math.max(0, Math.min(requested.bytesMax, budget, stored)),
      };
      const recent = this.recent.read(part.slot, part.offset, part.limit, part.bytesMax);
      if (recent !== null && !isCompacted) {
        outcomes[i] = { status: "ok", records: recent.records, nextOffset: offset(recent.next) };
        budget -= recent.records.byteLength;
        continue;
      }
      budget -= Math.max(1, part.bytesMax);
      elsewhere.push({ index: i, part, status: local.status });
    }
    if (!results.start(elsewhere.length + Math.min(1, remote.size), elsewhere[0]?.index)) return;
    for (const { index, part, status } of elsewhere)
      this.#startElsewhere(index, part, status, results, client);
    if (client !== undefined && remote.size > 0 && !results.isDone)
      this.#startRemote(remote, budget, results, client);
  }

  /**
   * Fails the parts whose topic is deleted before `done` runs. A read can wait for replicas or the bucket
   * for longer than the slot's quarantine, and would then return the records of another topic.
   */
  #guard(parts: readonly ReadPart[], done: OnParts): OnParts {
    const { image } = this.#env;
    const topics = parts.map(({ slot }) => image.slotTopic(slot));
    return (outcomes) =>
      done(
        parts.map((part, i) =>
          image.slotTopic(part.slot) === topics[i] ? elementAt(outcomes, i) : empty("failed", part),
        ),
      );
  }

  /** Each read returns a whole batch, however small its limit is, so a client's reads are limited in number. */
  #startElsewhere(
    index: number,
    part: ReadPart,
    localStatus: ReadStatus,
    results: PendingRead,
    client: Client | undefined,
  ): void {
    const { image } = this.#env;
    const read = (release?: () => void): void =>
      run(this.#readElsewhere(part, localStatus), (outcome) => {
        this.#trackFailure(part, outcome);
        results.add([[index, outcome]]);
        release?.();
      });
    if (client === undefined) return read();
    const topic = image.slotTopic(part.slot);
    const chunkBytes = this.#isCompacted(part) ? this.prefix.bytesAt(part.slot, part.offset) : null;
    const peerBatchBytesMax = this.#peerBatchBytesMax;
    const fail = (): void => results.add([[index, empty("failed", part)]]);
    this.#clientReads.add(client, {
      // The reads before this one may return larger batches while it waits.
      get weight() {
        if (topic === undefined) return 1;
        const bytes =
          chunkBytes ?? Math.max(topic.maxMessageBytes, peerBatchBytesMax.get(topic) ?? 0);
        return Math.min(lookupWeightMax, Math.max(1, Math.round(bytes / bytesPerWeight)));
      },
      fail,
      start: (release) => {
        // Another topic may have the slot by now.
        if (image.slotTopic(part.slot) !== topic) fail();
        else if (results.isFull) results.add([]);
        else return read(release);
        release();
      },
    });
  }

  /** `remote` has the parts by their index in the read. */
  #startRemote(
    remote: ReadonlyMap<number, ReadPart>,
    bytesMax: number,
    results: PendingRead,
    client: Client,
  ): void {
    const indexes = [...remote.keys()];
    const parts = [...remote.values()];
    this.#bucket.start({
      parts,
      bytesMax,
      connection: client.connection,
      owner: ownerOf(client),
      done: (found) => {
        const first = elementAt(parts, 0);
        const read = found.flatMap((outcome, at) => {
          if (outcome !== undefined) this.#trackFailure(elementAt(parts, at), outcome);
          return outcome === undefined ? [] : [[elementAt(indexes, at), outcome] as const];
        });
        if (read.length > 0 || first.canDefer) return results.add(read);
        if (found.length > 0) this.#trackFailure(first, empty("failed", first));
        results.add([[elementAt(indexes, 0), empty("failed", first)]]);
      },
    });
  }

  #trackFailure({ slot, offset: from }: ReadPart, outcome: ReadOutcome): void {
    const { now } = this.#env;
    const known = this.failures.get(slot);
    if (isFinal(outcome)) {
      if (known?.offset === from) this.failures.delete(slot);
    } else if (known === undefined)
      this.failures.set(slot, { offset: from, firstAt: now, lastAt: now });
    else known.lastAt = now;
  }

  /** The store may still have such an offset, but its records may be deleted ones. */
  readonly #isInPrefix = ({ slot, offset: from }: ReadPart): boolean =>
    this.prefix.overlaps(slot, from);

  #isCompacted(part: ReadPart): boolean {
    return this.#isInPrefix(part) && !this.#isDeleted(part);
  }

  *#readElsewhere(part: ReadPart, localStatus: ReadStatus): Steps<ReadOutcome> {
    if (this.#isCompacted(part)) return yield* this.#readCompacted(part);
    let outcome = yield* waitFor<ReadOutcome>((done) =>
      this.#readFromPeers(part, localStatus, done),
    );
    if (outcome.status === "out-of-range" && !this.#isDeleted(part)) {
      // That replica has newer metadata, in which the offset is either deleted or compacted.
      yield* this.prefix.lease.confirm();
      if (!this.#isDeleted(part)) outcome = empty("failed", part);
    }
    return this.#isCompacted(part) ? yield* this.#readCompacted(part) : outcome;
  }

  #isDeleted({ slot, offset: from }: ReadPart): boolean {
    return from < this.#env.image.logStartOf(slot);
  }

  /**
   * Returns the next surviving batches, or an empty batch if there are none below the limit. A brief
   * read returns no bytes if they are further away.
   */
  *#readCompacted(part: ReadPart, options: ReadOptions = {}): Steps<ReadOutcome> {
    const { image } = this.#env;
    const { slot, limit } = part;
    const { status, bytes, searchedTo } = yield* this.prefix.readBatches(part, options);
    if (image.slotTopic(slot) === undefined) return empty("failed", part);
    if (this.#isDeleted(part)) return empty("out-of-range", part);
    if (status === "absent" && !this.prefix.isInBucket(slot, searchedTo)) this.#logMissing(part);
    if (status !== "ok") return empty(status, part);
    if (bytes.byteLength === 0 && searchedTo < limit)
      return options.isBrief === true
        ? empty("ok", part)
        : yield* this.readOne({ ...part, offset: offset(searchedTo) });
    const outcome = batchesBelow(bytes, limit);
    return outcome.records.byteLength > 0 ? outcome : this.#emptyBatchBelow(slot, limit);
  }

  /** Moves a consumer's position to `limit`. */
  #emptyBatchBelow(slot: Slot, limit: Offset): ReadOutcome {
    const epoch = epochContaining(this.#env.image.epochsOf(slot), limit - 1)?.epoch ?? -1;
    return { status: "ok", records: buildEmptyBatch(limit - 1, epoch), nextOffset: limit };
  }

  /** `status` is the outcome of the local read. */
  #readFromPeers(part: ReadPart, status: ReadStatus, done: OnPart): void {
    const { image } = this.#env;
    // The topic may have been deleted or trimmed during the local read.
    if (image.slotTopic(part.slot) === undefined) return done(empty("failed", part));
    if (part.offset < image.logStartOf(part.slot)) return done(empty("out-of-range", part));
    const epochs = image.epochsOf(part.slot);
    const first = epochContaining(epochs, part.offset);
    const epoch = epochContaining(epochs, part.limit - 1)?.epoch;
    if (first === undefined || epoch === undefined) return done(empty("failed", part));
    // An unclean election may have ended the epoch below the limit during the local read. A peer
    // would then take the limit for a high watermark of the next epoch.
    if (epochs.divergedTo !== undefined && part.limit > this.#highWatermarkOf(part.slot))
      return done(empty("failed", part));
    const isUnclean = first.abandoned !== undefined;
    // Repair has compared this hole with the other replicas, so an offline one cannot fill it (ADR 323).
    const isGivenUp =
      isUnclean && status === "absent" && this.#lookups.hasEveryBatch(part.slot, [first]);
    const peers = withoutAbandoned(first, this.#peersOf(first.placement, part.offset)).filter(
      (node) => !isGivenUp || isOnline(this.#env, node),
    );
    this.#tryInTurn(peers, part, epoch, (outcome) => {
      if (outcome.status !== "absent") return done(outcome);
      if (status !== "absent") return done(empty(status, part));
      if (hasMoved(epochs, image.epochsOf(part.slot))) return done(empty("failed", part));
      if (isUnclean || !isSynced(this.#env, part.slot))
        return this.#skipLostRecords(part, isUnclean, done);
      this.#logMissing(part);
      done(outcome);
    });
  }

  #peersOf(placement: Placement, at: Offset): NodeId[] {
    const { image, settings } = this.#env;
    const copyset = replicasAt(placement, at);
    const first = at % copyset.length;
    const rotated = [...copyset.slice(first), ...copyset.slice(0, first)];
    const rack = image.nodeOf(settings.nodeId)?.rack;
    const sameRack = rotated.filter((node) => image.nodeOf(node)?.rack === rack);
    const candidates = [...sameRack, ...rotated, ...replicaNodesOf(placement)];
    const online = candidates.filter((node) => isOnline(this.#env, node));
    const responsive = online.filter((node) => isResponsive(this.#env, node));
    return [...new Set([...responsive, ...online, ...candidates])].filter(
      (node) => node !== settings.nodeId,
    );
  }

  /** `epoch` is the one in which the part's limit was committed. */
  #tryInTurn(untried: NodeId[], part: ReadPart, epoch: LeaderEpoch, done: OnPart): void {
    const { slot, offset: at, limit, bytesMax } = part;
    const committed = { highWatermarkEpoch: epoch, highWatermark: limit };
    let current: NodeId | undefined;
    /** Replicas that were passed over. A large batch may still arrive from one. */
    const slow = new Set<NodeId>();
    /** The result if no remaining replica has the batch. */
    let status: ReadStatus = "absent";
    const finish: OnPart = (outcome) => {
      request.end();
      done(outcome);
    };
    const request = this.#peers.requests.open({
      slot,
      responses: ["read-response"],
      resendMs: retryIntervalMs,
      send: () => {
        if (current !== undefined) {
          status = "failed";
          if (isOnline(this.#env, current)) slow.add(current);
        }
        current = untried.shift();
        if (current !== undefined) {
          const read = { slot, request: request.id, offset: at, bytesMax, ...committed };
          this.#peers.send(current, { kind: "read", ...read });
          request.watch(current);
        } else if (slow.size === 0) finish(empty(status, part));
        else request.deadline = Math.min(request.deadline, this.#env.now + peerRequestMsMax);
      },
      onResponse: (from, { result }: MessageOf<"read-response">) => {
        if (from === current) current = undefined;
        else if (!slow.delete(from)) return;
        if (result.kind === "trimmed") return finish(empty("out-of-range", part));
        if (result.kind === "present") {
          const { base, count, batch } = result.replica;
          if (
            base <= at &&
            at < base + count &&
            !this.#isTruncated(slot, result.epoch, base + count)
          ) {
            this.#recordPeerRead(slot, batch);
            return finish({ status: "ok", records: batch, nextOffset: offset(base + count) });
          }
        }
        if (result.kind !== "absent" && result.kind !== "elsewhere") status = "failed";
        if (current === undefined) request.send();
      },
      onFailure: () => done(empty("failed", part)),
    });
    request.send();
  }

  #recordPeerRead(slot: Slot, batches: Uint8Array): void {
    this.peerBytes += batches.byteLength;
    const topic = this.#env.image.slotTopic(slot);
    if (topic === undefined || batches.byteLength < bytesPerWeight) return;
    const known = this.#peerBatchBytesMax.get(topic) ?? 0;
    this.#peerBatchBytesMax.set(topic, Math.max(known, batchBytes(viewOf(batches), 0)));
  }

  /** A replica that has yet to learn of an unclean election still serves what that truncated. */
  #isTruncated(slot: Slot, epoch: LeaderEpoch, end: number): boolean {
    const { image } = this.#env;
    if (image.uncleanElectionOf(slot) === undefined || epoch >= image.targetOf(slot)) return false;
    return image.epochEnd(slot, epoch, offset(end)).end < end;
  }

  onConnectionClosed(connection: number): void {
    this.#clientReads.onConnectionClosed(connection);
    this.#bucket.onConnectionClosed(connection);
  }

  tick(): void {
    this.#bucket.tick();
  }

  isUsing(slot: Slot): boolean {
    return this.#bucket.isUsing(slot);
  }

  onLeadershipLost(slot: Slot): void {
    this.onRemoved(slot);
  }

  onRemoved(slot: Slot): void {
    this.recent.drop(slot);
    this.#bucket.onRemoved(slot);
    this.failures.delete(slot);
    this.#lossLoggedTo.delete(slot);
    this.#peers.requests.cancel(slot, "read-response");
  }

  #logMissing({ slot, offset: from, limit }: ReadPart): void {
    if (!this.#lossLoggedTo.has(slot)) {
      this.#lossLoggedTo.set(slot, from);
      logPartition(this.#env, slot, "error", "records-missing", {
        offset: from,
        highWatermark: limit,
      });
    }
  }

  /** Readers continue after records that an unclean election, or at "os" a power loss, has taken. */
  #skipLostRecords(part: ReadPart, isUnclean: boolean, done: OnPart): void {
    const { slot, offset: fromOffset, limit } = part;
    const anyTime = Number.MIN_SAFE_INTEGER;
    // A client's read keeps its place in `#clientReads` meanwhile, which limits these lookups.
    this.#lookups.find(slot, "timestamp", anyTime, fromOffset, limit, nodeOwner, (next) => {
      const isLast = next.records.byteLength === 0;
      if (isLast && (next.status !== "ok" || !isUnclean)) return done(empty(next.status, part));
      const toOffset = isLast ? limit : offset(batchBaseOffset(viewOf(next.records), 0));
      // A repair has restored the batch in the meantime; the client retries.
      if (toOffset <= fromOffset) return done(empty("failed", part));
      if (toOffset > (this.#lossLoggedTo.get(slot) ?? fromOffset)) {
        this.#lossLoggedTo.set(slot, toOffset);
        const because = isUnclean
          ? "no replica that survived the unclean election has them"
          : "no replica had synced them before the power loss";
        logPartition(this.#env, slot, "error", "records-lost", { fromOffset, toOffset, because });
      }
      if (isLast) return done(this.#emptyBatchBelow(slot, limit));
      run(this.readOne({ ...part, offset: toOffset }), done);
    });
  }
}

function batchesBelow(bytes: Uint8Array, limit: Offset): ReadOutcome {
  let size = 0;
  let next = 0;
  for (const batch of batchesOf(bytes)) {
    const end = batchEndOffset(viewOf(batch), 0);
    if (end > limit) break;
    size += batch.byteLength;
    next = end;
  }
  return { status: "ok", records: bytes.subarray(0, size), nextOffset: offset(next) };
}

function withHead(head: Uint8Array, outcome: ReadOutcome): ReadOutcome {
  if (head.byteLength === 0 || outcome.status !== "ok") return outcome;
  const records = new Uint8Array(head.byteLength + outcome.records.byteLength);
  records.set(head);
  records.set(outcome.records, head.byteLength);
  return { ...outcome, records };
}

/** Keeps only the last of consecutive empty batches, because kafka-go panics at two in a row. */
function withoutEmptyRuns(outcome: ReadOutcome): ReadOutcome {
  const { records } = outcome;
  if (records.byteLength < 2 * batchHeaderBytes) return outcome;
  const view = viewOf(records);
  let kept: Uint8Array | null = null;
  let size = 0;
  let previous = 0;
  for (let at = 0; at + batchHeaderBytes <= records.byteLength; at += previous) {
    const bytes = batchBytes(view, at);
    if (bytes < batchHeaderBytes || at + bytes > records.byteLength) return outcome;
    if (bytes === batchHeaderBytes && previous === batchHeaderBytes) {
      kept ??= new Uint8Array(records);
      size -= batchHeaderBytes;
    }
    kept?.set(records.subarray(at, at + bytes), size);
    size += bytes;
    previous = bytes;
  }
  return kept === null ? outcome : { ...outcome, records: kept.subarray(0, size) };
}

function isFinal({ status }: ReadOutcome): boolean {
  return status === "ok" || status === "out-of-range";
}

function empty(status: ReadStatus, part: ReadPart): ReadOutcome {
  return { status, records: noBytes, nextOffset: part.offset };
}
