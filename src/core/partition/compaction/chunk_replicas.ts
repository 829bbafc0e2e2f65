// Keeps this node's chunk files in line with the metadata: pulls the missing ones, replaces corrupt
// ones and deletes garbage. It also pulls the uncommitted chunks that a leader offers.
//
// The runs of a key index are kept in the same way, under the version of that index. They can be built
// again, so a missing one neither takes a replica out of the ISR nor keeps anything from being deleted.
//
// Garbage collection needs no clock. A chunk can be committed only while its id is above the prefix
// version and its writer is still the leader. Neither becomes true again, so stale metadata can only
// delay a deletion.

import { assert } from "../../../base/assert.ts";
import type {
  ChunkId,
  ChunkName,
  ChunkResultOf,
  ChunkTask,
} from "../../../contracts/host/chunk_tasks.ts";
import { chunksOnly, type PartitionEpochs } from "../../../contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { peerRequestMsMax } from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import {
  type Chunk,
  compareIds,
  localEndOf,
  type PlacedFile,
  replicasOf,
  totalBytes,
} from "../../../contracts/log/prefix.ts";
import { isRunId, toRunId } from "../../../contracts/log/key_index.ts";
import type { Repair, RepairSource } from "../../replication/replication.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import { hasMoved } from "../coverage.ts";
import { rejectDeletion } from "../deletion_checks.ts";
import { type Environment, isOnline, isResponsive, logPartition } from "../environment.ts";
import type { InputHandlers, MessageHandlers, PartitionFeature } from "../features.ts";
import type { IsrReporter } from "../isr_reporter.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { SendWaits } from "../peers/send_waits.ts";
import { ChunkIo, type ChunkRead, failedRead } from "./chunk_io.ts";
import type { ReadLease } from "./read_lease.ts";
import { run, Signal, type Steps, waitFor } from "../../../base/steps.ts";

interface ChunkFile {
  readonly name: ChunkName;
  /**
   * - `stored`: complete and synced.
   * - `busy`: being pulled or deleted.
   * - `missing`: absent, partial or corrupt.
   * - `lost`: missing, and every other replica reported it absent.
   */
  state: "stored" | "busy" | "missing" | "lost";
  /** Monotonic time before which a failed pull or deletion is not repeated. */
  retryAt: number;
  /** How many pulls and deletions of the file have started. */
  generation: number;
  /** A deletion has been rejected and logged because the file is lost. */
  isLossLogged?: boolean;
  /** It was stored, and a read has failed. The error may pass. */
  hasFailedRead?: boolean;
}

/**
 * Concurrent jobs. Repair has its own, because a client can keep passes running, and with them the pulls
 * of offered chunks and the deletions of replaced ones. So do planned moves, whose throttle may stall them.
 */
const jobsMax = { pass: 8, repair: 2, move: 2 } as const;
type JobKind = keyof typeof jobsMax;
/** How many partitions a finished repair searches for the next one. */
const partitionsPerRepair = 8;
const retryMs = 1_000;
const lostRetryMs = 60_000;
/** A throttled page is sent after this long regardless, before the requester times out. */
const throttleWaitMsMax = 2_000;
const scrubDelayMs = 60_000;

interface ReplicaHost {
  readonly isr: IsrReporter;
  readonly replication: { readonly repair: Repair; readonly repairSource: RepairSource } | null;
}

export class ChunkReplicas implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "chunk-offer": (from, message) => this.#onOffer(from, message),
    "chunk-request": (from, message) =>
      this.#peers.requests.serve(from, message, this.#serve(from, message)),
  };
  readonly inputs: InputHandlers = {
    "chunk-task-done": ({ request, result }) => this.io.local.complete(request, result),
  };
  /** Bytes per request of a pull. Simulations lower it. */
  pageBytes = 256 * 1024;
  /** Since this process started. */
  scrubbedBytes = 0;
  readonly io: ChunkIo;
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #lease: ReadLease;
  readonly #host: ReplicaHost;
  readonly #files = new Map<Slot, Map<string, ChunkFile>>();
  /** Partitions whose files may differ from the metadata, in the order of their next visit. */
  readonly #unsettled = new Set<Slot>();
  readonly #sendWaits: SendWaits;
  readonly #ticked = new Signal();
  #isListed = false;
  /** Running pulls and deletions. */
  readonly #jobCounts: Record<JobKind, number> = { pass: 0, repair: 0, move: 0 };
  /** Raised by `nextId`, so the chunks of one epoch are numbered in the order of their writing. */
  #sequence = 0;
  /** The last pull that reached this node's disk could not write its file. */
  #hasWriteFailed = false;

  constructor(env: Environment, peers: PeerChannel, lease: ReadLease, host: ReplicaHost) {
    this.#host = host;
    this.#lease = lease;
    this.#env = env;
    this.#peers = peers;
    this.#sendWaits = new SendWaits(env, peers);
    this.io = new ChunkIo(env, peers, (slot, id) => this.#lossReporter(slot, id));
  }

  /** False until the files on disk are known. No chunk may be written before that. */
  get isListed(): boolean {
    return this.#isListed;
  }

  /** Committed chunks that this node should store and does not. */
  missing(): readonly Chunk[] {
    return [...this.#unsettled].flatMap((slot) =>
      this.#assigned(slot).filter((chunk) => !this.#isStored(slot, chunk)),
    );
  }

  /** Partitions with a chunk that every replica has reported absent. */
  lostSlots(): readonly Slot[] {
    return [...this.#unsettled].filter((slot) =>
      this.#assigned(slot).some((chunk) => this.#find(slot, chunk)?.state === "lost"),
    );
  }

  /** Size of the partition's committed chunks on this node. */
  bytesOf(slot: Slot): number {
    const { chunks } = this.#env.image.prefixOf(slot);
    return totalBytes(chunks.filter((chunk) => this.#isStored(slot, chunk)));
  }

  /** Whether this node has every chunk of the partition that it should store and can still get. */
  isComplete(slot: Slot, chunks = this.#assigned(slot)): boolean {
    return chunks.every((chunk) => {
      const state = this.#find(slot, chunk)?.state;
      return state === "stored" || state === "lost";
    });
  }

  /**
   * Whether the log and the chunks that the prefix has replaced may be deleted. A returning replica
   * keeps them until it has the new chunks, because the other disks may fail first. If it cannot
   * write those, it probably needs the space.
   */
  canDropReplaced(slot: Slot): boolean {
    return this.#hasWriteFailed || this.isComplete(slot);
  }

  /** Whether this node may still have a chunk file that the partition no longer uses here. */
  hasReplaced(slot: Slot): boolean {
    const assigned = new Set(this.#assigned(slot).map(keyOf));
    return [...(this.#files.get(slot) ?? [])].some(
      ([key, { name }]) =>
        !isRunId(name) && !assigned.has(key) && !this.#canBeCommitted(slot, name),
    );
  }

  /** Whether this node's log, which starts at `logStart`, may have records of a chunk that no replica has. */
  isLastCopy(slot: Slot, logStart: number): boolean {
    return this.#keepFor(
      slot,
      this.#lostChunks(slot).find(({ end }) => end > logStart),
    );
  }

  #lostChunks(slot: Slot): readonly Chunk[] {
    const prefix = this.#env.image.prefixOf(slot);
    return prefix.chunks.filter(
      (chunk) => this.#find(slot, chunk)?.state === "lost" && chunk.end <= localEndOf(prefix),
    );
  }

  /** Returns whether there is such a chunk, and logs once that what it has replaced stays. */
  #keepFor(slot: Slot, lost: Chunk | undefined): boolean {
    const file = lost && this.#find(slot, lost);
    if (lost === undefined || file === undefined) return false;
    if (file.isLossLogged !== true)
      rejectDeletion(
        this.#env,
        slot,
        `no replica has the chunk that ends at offset ${lost.end}, so this node keeps any older data that it replaced`,
        'to read that data, stop this node, copy its data directory and run "pyralog recover --from COPY" with an empty data_dir; to give it up, run "pyralog topic trim" up to that offset',
      );
    file.isLossLogged = true;
    return true;
  }

  /** A partition does not count if its gap can take over from the node's limbo or missing proof. */
  get isRepaired(): boolean {
    const { image, settings } = this.#env;
    const isLimbo = image.nodeOf(settings.nodeId)?.isLimbo === true;
    const isRecorded = (slot: Slot): boolean => {
      const gap = image.gaps.find(slot, settings.nodeId);
      return isLimbo ? (gap?.limboEpoch ?? 0) > 0 : gap !== undefined;
    };
    const ownChunksOf = (slot: Slot) =>
      this.#assigned(slot).filter((chunk) => this.#isOwn(slot, chunk));
    return this.#unsettled
      .values()
      .every((slot) => isRecorded(slot) || this.isComplete(slot, ownChunksOf(slot)));
  }

  /** The nodes to read a committed chunk from: this one, its rack, and impaired or offline ones last. */
  sourcesOf(slot: Slot, chunk: PlacedFile): readonly NodeId[] {
    const { image, settings } = this.#env;
    const distance = (node: NodeId): number => {
      if (node === settings.nodeId) return image.nodeOf(node)?.isDiskImpaired === true ? 3 : 0;
      if (!isResponsive(this.#env, node)) return isOnline(this.#env, node) ? 4 : 5;
      return image.nodeOf(node)?.rack === image.nodeOf(settings.nodeId)?.rack ? 1 : 2;
    };
    return replicasOf(image.epochsOf(slot), chunk)
      .filter((node) => image.nodeOf(node) !== undefined)
      .filter((node) => image.uncleanElectionOf(slot)?.abandoned.includes(node) !== true)
      .sort((a, b) => distance(a) - distance(b));
  }

  /**
   * Whether the responses of `sources`, which were requested from the time of `epochs` on, cover every
   * copy of the chunk. A reassignment can copy it to a node that has already responded, and then delete
   * it from the nodes that have not.
   */
  hasTriedAll(
    slot: Slot,
    chunk: PlacedFile,
    sources: readonly NodeId[],
    epochs: PartitionEpochs,
  ): boolean {
    if (hasMoved(epochs, this.#env.image.epochsOf(slot))) return false;
    return this.sourcesOf(slot, chunk).every((node) => sources.includes(node));
  }

  /** Names a new chunk or version. An epoch belongs to one process, so the id is unique. */
  nextId(slot: Slot): ChunkId {
    this.#sequence += 1;
    // A copy of this node reaches the same epochs, and must not overwrite its objects (ADR 116).
    const base = this.#env.settings.bootId % 2 ** 30;
    return { epoch: this.#env.image.epochOf(slot), sequence: base + this.#sequence };
  }

  /** From now on, an unknown topic is a deleted one. */
  onNodeRegistered(): void {
    run(this.#list(), () => run(this.#scrub(), () => {}));
  }

  isUsing(slot: Slot): boolean {
    return this.#files.has(slot);
  }

  onChange(slot: Slot): void {
    const { image } = this.#env;
    if (
      this.#files.has(slot) ||
      image.prefixOf(slot).chunks.length + image.keyIndexOf(slot).runs.length > 0
    )
      this.#unsettled.add(slot);
  }

  /** Takes ownership of a file that the cleaner has written, or may have written in part. */
  adopt(slot: Slot, name: ChunkName, isStored: boolean): void {
    this.#track(slot, name).state = isStored ? "stored" : "missing";
    this.#unsettled.add(slot);
  }

  /**
   * Writes a part of a run. The file counts as busy until the worker has finished, even if the caller is
   * interrupted. Otherwise a deletion could overtake the write, which would leave a file that is not tracked.
   */
  writeRun<Task extends Extract<ChunkTask, { kind: "write-run" }>>(
    slot: Slot,
    task: Task,
  ): Steps<ChunkResultOf<Task>> {
    return waitFor((done) => {
      this.#track(slot, task.chunk).state = "busy";
      run(this.io.run(task), (result) => {
        this.adopt(slot, task.chunk, false);
        done(result);
      });
    });
  }

  /** Pulls an uncommitted chunk and acknowledges it. The leader repeats an offer that is ignored. */
  #onOffer(leader: NodeId, { slot, chunk, bytes }: MessageOf<"chunk-offer">): void {
    const { image, settings, now } = this.#env;
    const name = this.io.nameOf(slot, chunk);
    const incarnation = image.nodeOf(settings.nodeId)?.incarnation;
    if (!this.#isListed || name === null || incarnation === undefined) return;
    if (!this.#canBeCommitted(slot, chunk)) return;
    const file = this.#track(slot, name);
    const acknowledge = (): void => {
      if (file.state === "stored")
        this.#peers.send(leader, { kind: "chunk-stored", slot, chunk, incarnation });
    };
    if (file.state === "missing" && now >= file.retryAt && this.#canStart("pass"))
      this.#startJob("pass", file, this.#pull(slot, name, bytes, [leader]), acknowledge);
    else acknowledge();
  }

  /** The requester backs off, so a response that the send buffer dropped could cost it seconds. */
  *#serve(from: NodeId, message: MessageOf<"chunk-request">): Steps<MessageOf<"chunk-response">> {
    const { slot, request } = message;
    const deadline = this.#env.now + peerRequestMsMax;
    let read = yield* this.#readForPeer(from, message);
    while (!this.#sendWaits.canSend(from, read.bytes.byteLength)) {
      const { byteLength } = read.bytes;
      read = failedRead;
      if (yield* this.#sendWaits.wait(from, slot, byteLength, deadline))
        read = yield* this.#readForPeer(from, message);
    }
    return { kind: "chunk-response", slot, request, ...read };
  }

  /** Copies of committed files are repair traffic. Consumer reads and offered chunks are not. */
  *#readForPeer(
    from: NodeId,
    { slot, chunk, query, ownerHash }: MessageOf<"chunk-request">,
  ): Steps<ChunkRead> {
    const { nodeId } = this.#env.settings;
    if ("value" in query && ownerHash !== 0)
      return yield* this.io.read(nodeId, slot, chunk, { ...query, owner: String(ownerHash) });
    const source = this.#host.replication?.repairSource;
    if (query.kind !== "file" || source === undefined || this.#canBeCommitted(slot, chunk))
      return yield* this.io.read(nodeId, slot, chunk, query);
    const throttle = source.throttle.of(this.#isMovingTo(from, slot, chunk));
    const deadline = this.#env.now + throttleWaitMsMax;
    while (!throttle.hasCredit && this.#env.now < deadline) yield* this.#ticked.wait();
    const bytesMax = Math.min(query.bytesMax, throttle.burstBytes);
    const page = yield* this.io.read(nodeId, slot, chunk, { ...query, bytesMax });
    throttle.take(page.bytes.byteLength);
    return page;
  }

  tick(): void {
    this.#ticked.notify();
    this.#sendWaits.tick();
    if (this.#unsettled.size === 0 || !this.#isListed || this.#env.image.isLoadingSnapshot) return;
    const countMax = portionOf(this.#env.settings, "chunkVisitsPerTick", this.#unsettled.size);
    for (const slot of this.#unsettled.values().take(countMax).toArray()) this.#visit(slot);
  }

  #tryRepair(slot: Slot, file: ChunkFile, chunk: PlacedFile): void {
    const kind = this.#isMovingTo(this.#env.settings.nodeId, slot, chunk) ? "move" : "repair";
    if (!this.#canStart(kind)) return;
    const { version } = this.#env.image.prefixOf(slot);
    const pull = this.#pull(slot, file.name, chunk.bytes, this.sourcesOf(slot, chunk));
    this.#startJob(kind, file, pull, () => this.#continueRepair(kind, slot, file, version));
  }

  /**
   * Waiting for the next tick instead would limit repair to `jobsMax.repair` small chunks per tick.
   * A partition keeps the job, because it frees its replaced chunks only once it is complete. But a new
   * prefix version or a failed pull lets the next partition go, because passes can add missing chunks forever.
   */
  #continueRepair(kind: JobKind, slot: Slot, file: ChunkFile, version: ChunkId): void {
    const { image } = this.#env;
    if (this.#unsettled.delete(slot)) this.#unsettled.add(slot);
    if (file.state !== "stored" || image.isLoadingSnapshot) return;
    const waiting = this.#unsettled.values().take(partitionsPerRepair);
    const keepsJob = compareIds(image.prefixOf(slot).version, version) === 0;
    for (const next of keepsJob ? [slot, ...waiting] : [...waiting, slot])
      if (this.#canStart(kind)) this.#visit(next);
  }

  #visit(slot: Slot): void {
    this.#unsettled.delete(slot);
    if (!this.#reconcile(slot)) this.#unsettled.add(slot);
  }

  /** Starts pulls and deletions. Returns true if none is needed. */
  #reconcile(slot: Slot): boolean {
    const assigned = new Map<ChunkFile, PlacedFile>();
    for (const chunk of this.#assignedFiles(slot)) {
      const name = this.io.nameOf(slot, chunk);
      if (name !== null) assigned.set(this.#track(slot, name), chunk);
    }
    let isSettled = true;
    const canDelete = this.canDropReplaced(slot);
    const lost = this.#lostChunks(slot);
    for (const file of this.#files.get(slot)?.values() ?? []) {
      const { name, state, retryAt } = file;
      const chunk = assigned.get(file);
      if (chunk === undefined ? this.#canBeCommitted(slot, name) : state === "stored") continue;
      isSettled = false;
      const isRun = isRunId(name);
      if (chunk !== undefined && state === "missing" && !isRun) this.#leaveIsr(slot, chunk);
      // The long backoff of a lost file is for its next pull, and must not keep a partial copy.
      const isLostGarbage = state === "lost" && chunk === undefined;
      if (state === "busy" || (this.#env.now < retryAt && !isLostGarbage)) continue;
      const newer = isRun ? undefined : lost.find((each) => compareIds(each, name) > 0);
      if (chunk === undefined && this.#keepFor(slot, newer)) continue;
      if (chunk === undefined && (canDelete || isRun) && this.#canStart("pass"))
        this.#startJob("pass", file, this.#delete(slot, name));
      else if (chunk !== undefined) this.#tryRepair(slot, file, chunk);
    }
    return isSettled;
  }

  /** False for a chunk that only a reassignment in progress gives to this node. The ISR ignores those. */
  #isOwn(slot: Slot, chunk: PlacedFile, node = this.#env.settings.nodeId): boolean {
    const epochs = { ...this.#env.image.epochsOf(slot), reassignment: null };
    return replicasOf(epochs, chunk).includes(node);
  }

  /** Whether only a planned move gives the chunk to the node. */
  #isMovingTo(node: NodeId, slot: Slot, of: PlacedFile | ChunkId): boolean {
    if (this.#host.replication?.repair.tasks.get(slot)?.isMovePlanned !== true) return false;
    const { chunks } = this.#env.image.prefixOf(slot);
    const chunk = "end" in of ? of : chunks.find((each) => compareIds(each, of) === 0);
    return chunk !== undefined && !this.#isOwn(slot, chunk, node);
  }

  #leaveIsr(slot: Slot, chunk: PlacedFile): void {
    const { image, settings } = this.#env;
    const node = settings.nodeId;
    if (image.gaps.find(slot, node) === undefined && this.#isOwn(slot, chunk))
      this.#host.isr.report(slot, { node, from: chunksOnly, epoch: 0 }, "incomplete");
  }

  #assigned(slot: Slot): readonly Chunk[] {
    const { image, settings } = this.#env;
    const { chunks } = image.prefixOf(slot);
    if (chunks.length === 0) return chunks;
    const epochs = image.epochsOf(slot);
    return chunks.filter((chunk) => replicasOf(epochs, chunk).includes(settings.nodeId));
  }

  #assignedFiles(slot: Slot): readonly PlacedFile[] {
    const { image, settings } = this.#env;
    const isOwn = (each: PlacedFile) =>
      replicasOf(image.epochsOf(slot), each).includes(settings.nodeId);
    return [...this.#assigned(slot), ...image.keyIndexOf(slot).runs.filter(isOwn)];
  }

  #canBeCommitted(slot: Slot, id: ChunkId): boolean {
    const { image } = this.#env;
    if (image.slotTopic(slot) === undefined || id.epoch < image.leaderSinceOf(slot)) return false;
    const version = isRunId(id)
      ? toRunId(image.keyIndexOf(slot).version)
      : image.prefixOf(slot).version;
    return compareIds(id, version) > 0;
  }

  #canStart(kind: JobKind): boolean {
    return this.#jobCounts[kind] < jobsMax[kind];
  }

  #startJob(
    kind: JobKind,
    file: ChunkFile,
    job: Steps<ChunkFile["state"]>,
    done?: () => void,
  ): void {
    assert(file.state !== "busy", "a chunk file has one job at a time");
    assert(this.#canStart(kind), "chunk jobs are bounded");
    this.#jobCounts[kind] += 1;
    file.state = "busy";
    file.generation += 1;
    run(job, (state) => {
      this.#jobCounts[kind] -= 1;
      file.state = state;
      if (state !== "stored")
        file.retryAt = this.#env.now + (state === "lost" ? lostRetryMs : retryMs);
      done?.();
    });
  }

  *#pull(
    slot: Slot,
    name: ChunkName,
    size: number,
    sources: readonly NodeId[],
  ): Steps<ChunkFile["state"]> {
    const epochs = this.#env.image.epochsOf(slot);
    let isAbsent = true;
    for (const source of sources) {
      if (source === this.#env.settings.nodeId) continue;
      const status = yield* this.#copy(slot, name, size, source);
      if (status === "ok") return "stored";
      isAbsent &&= status === "absent";
    }
    if (this.#find(slot, name)?.hasFailedRead === true) {
      const own = yield* this.io.run({ kind: "verify", chunk: name });
      if (own.kind !== "error") return "stored";
      // Giving up on it would let a reassignment delete the only copy.
      isAbsent &&= own.status !== "failed" || this.#env.image.reassignmentOf(slot) === null;
    }
    // The sources may have newer metadata, in which the chunk is garbage or stored elsewhere.
    if (!isAbsent || !(yield* this.#lease.confirm())) return "missing";
    const chunk = this.#assignedFiles(slot).find((each) => compareIds(each, name) === 0);
    if (chunk === undefined || !this.hasTriedAll(slot, chunk, sources, epochs)) return "missing";
    // A move does not wait for runs, so their source can delete one that is partly copied.
    if (isRunId(name) && this.#find(slot, name)?.hasFailedRead !== true)
      yield* this.#deleteFile(name);
    return "lost";
  }

  *#copy(slot: Slot, chunk: ChunkName, size: number, source: NodeId): Steps<ChunkRead["status"]> {
    const { nodeId } = this.#env.settings;
    for (let position = 0; position < size;) {
      const throttle = this.#canBeCommitted(slot, chunk)
        ? undefined
        : this.#host.replication?.repair.throttle.of(this.#isMovingTo(nodeId, slot, chunk));
      if (throttle?.hasCredit === false) {
        yield* this.#ticked.wait();
        continue;
      }
      const bytesMax = Math.min(this.pageBytes, throttle?.burstBytes ?? Infinity);
      const query = { kind: "file", from: position, bytesMax } as const;
      const page = yield* this.io.read(source, slot, chunk, query);
      if (page.status !== "ok") return page.status;
      if (page.bytes.byteLength === 0) return "corrupt";
      throttle?.take(page.bytes.byteLength);
      const end = position + page.bytes.byteLength;
      const bytes = new Uint8Array(page.bytes);
      const isLast = end >= size;
      const result = yield* this.io.run({ kind: "import", chunk, position, bytes, isLast });
      if ((isLast || result.kind === "error") && !isRunId(chunk))
        this.#hasWriteFailed = result.kind === "error" && result.status === "failed";
      if (result.kind === "error") {
        const fields = { chunk: keyOf(chunk), source, because: result.message };
        logPartition(this.#env, slot, "warn", "chunk-copy-failed", fields);
        return "failed";
      }
      position = end;
    }
    return "ok";
  }

  *#delete(slot: Slot, chunk: ChunkName): Steps<"missing"> {
    const isCommitted = this.#assignedFiles(slot).some((each) => compareIds(each, chunk) === 0);
    assert(!isCommitted && !this.#canBeCommitted(slot, chunk), "only garbage chunks are deleted");
    const files = this.#files.get(slot);
    if (yield* this.#deleteFile(chunk)) files?.delete(keyOf(chunk));
    if (files?.size === 0) this.#files.delete(slot);
    return "missing";
  }

  *#deleteFile(chunk: ChunkName): Steps<boolean> {
    const result = yield* this.io.run({ kind: "delete", chunk });
    if (result.kind !== "error") return true;
    this.#env.effects.log("warn", "chunk-delete-failed", { because: result.message });
    return false;
  }

  *#list(): Steps {
    const { image } = this.#env;
    let result = yield* this.io.run({ kind: "list" });
    while (result.kind === "error") {
      this.#env.effects.log("error", "chunks-not-listed", { because: result.message });
      yield* this.#sleep(retryMs);
      result = yield* this.io.run({ kind: "list" });
    }
    while (image.isLoadingSnapshot) yield* this.#ticked.wait();
    const orphans: ChunkName[] = [];
    for (const name of result.chunks) {
      const slot = image.topicById(name.topic)?.slotOf(name.partition);
      if (slot === undefined) orphans.push(name);
      else this.adopt(slot, name, true);
    }
    for (const name of result.corrupt ?? []) {
      const slot = image.topicById(name.topic)?.slotOf(name.partition);
      if (slot !== undefined) this.#lossReporter(slot, name)("it failed a read before the restart");
    }
    this.#isListed = true;
    for (const name of orphans) yield* this.#deleteFile(name);
  }

  /**
   * Finds corruption in files that no consumer reads, while other replicas are still intact. Each
   * process begins its passes at another file, because a pass can outlast it.
   */
  *#scrub(): Steps {
    const { scrubBytesPerSecond = 0, scrubIntervalMs = scrubDelayMs, bootId } = this.#env.settings;
    if (scrubBytesPerSecond === 0) return;
    yield* this.#sleep(Math.min(scrubDelayMs, scrubIntervalMs));
    for (;;) {
      const nextPassAt = this.#env.now + scrubIntervalMs;
      for (const slot of rotate([...this.#files.keys()], bootId))
        for (const chunk of rotate(
          [...this.#env.image.prefixOf(slot).chunks, ...this.#env.image.keyIndexOf(slot).runs],
          Math.floor(bootId / 2 ** 20),
        )) {
          const file = this.#find(slot, chunk);
          if (file?.state !== "stored") continue;
          const reportLoss = this.#lossReporter(slot, chunk);
          const result = yield* this.io.run({ kind: "verify", chunk: file.name });
          if (result.kind === "error") reportLoss(result.message);
          this.scrubbedBytes += chunk.bytes;
          yield* this.#sleep((1000 * chunk.bytes) / scrubBytesPerSecond);
        }
      yield* this.#sleep(nextPassAt - this.#env.now);
    }
  }

  *#sleep(ms: number): Steps {
    for (const end = this.#env.now + ms; this.#env.now < end;) yield* this.#ticked.wait();
  }

  /**
   * Returns the function to call if a read that starts now fails. Reads and pulls run on different
   * workers, so the failure can arrive after a pull has stored an intact file. It is then ignored.
   */
  #lossReporter(slot: Slot, id: ChunkId): (because: string) => void {
    const file = this.#find(slot, id);
    const generation = file?.state === "stored" ? file.generation : null;
    return (because) => {
      if (file?.state !== "stored" || file.generation !== generation) return;
      logPartition(this.#env, slot, "warn", "chunk-unreadable", { chunk: keyOf(id), because });
      // A corrupt file stays until a pull replaces it, because parts of it may be readable.
      this.adopt(slot, file.name, false);
      file.hasFailedRead = true;
    };
  }

  #isStored(slot: Slot, id: ChunkId): boolean {
    return this.#find(slot, id)?.state === "stored";
  }

  #find(slot: Slot, id: ChunkId): ChunkFile | undefined {
    return this.#files.get(slot)?.get(keyOf(id));
  }

  #track(slot: Slot, name: ChunkName): ChunkFile {
    const file = this.#find(slot, name) ?? { name, state: "missing", retryAt: 0, generation: 0 };
    const files = this.#files.get(slot) ?? new Map<string, ChunkFile>();
    this.#files.set(slot, files.set(keyOf(name), file));
    return file;
  }
}

function keyOf({ epoch, sequence }: ChunkId): string {
  return `${epoch}-${sequence}`;
}

function rotate<T>(list: readonly T[], by: number): readonly T[] {
  const first = by % Math.max(1, list.length);
  return [...list.slice(first), ...list.slice(0, first)];
}
