// Log compaction, chunked snapshot transfer to lagging followers, and snapshot installation.
//
// A snapshot is durable before the entries it covers are deleted, and before the log is reset for
// it. After a crash in between, startup writes the reset.

import { assert } from "../../base/assert.ts";
import { metadataLogBytesMin } from "../../limits/limits.ts";
import type { MemberId } from "../../base/ids.ts";
import type { Index, SnapshotChunk, SnapshotMetadata, SnapshotReply } from "./contract.ts";
import { mayMatchSnapshot } from "./log.ts";
import type { IncomingSnapshot, RaftState } from "./machine.ts";
import type { Progress } from "./progress.ts";
import { contradictsCommitted } from "./rollback.ts";

/** The state as of `index` is durable. */
export function onSnapshotSaved(raft: RaftState, index: Index, bytes: number): void {
  const { log } = raft;
  if (index <= log.snapshot.index) return;
  assert(index <= raft.applied, "a snapshot covers only applied entries");
  assert(bytes > 0, "a snapshot is not empty");
  const term = log.termAt(index);
  assert(term !== undefined, "the snapshot's last entry is in memory");
  const previous = log.snapshot.index;
  log.snapshot = { index, term, configuration: log.configurationAt(index), bytes };
  compactLog(raft, previous);
}

/**
 * Retains some entries so that a slightly lagging follower does not need the snapshot. None is from
 * before the previous snapshot: small entries can be costly to apply, which makes snapshots frequent.
 */
function compactLog(raft: RaftState, previous: Index): void {
  const { log, settings } = raft;
  // A follower that lags by more than the snapshot's size catches up sooner with the snapshot.
  const bytesMax = Math.min(
    settings.limits.retainedBytes,
    Math.max(metadataLogBytesMin, log.snapshot.bytes),
  );
  let upTo = log.snapshot.index;
  for (let bytes = 0; upTo > Math.max(log.base, previous); upTo -= 1) {
    bytes += raft.bytesAt(upTo);
    if (bytes > bytesMax) break;
  }
  log.compact(upTo);
  raft.out.trim(log.base);
}

export function startSnapshot(raft: RaftState, to: MemberId, progress: Progress): void {
  progress.becomeSnapshot(raft.log.snapshot.index);
  raft.leaderState?.behind.set(to, progress);
  sendChunk(raft, to, progress);
}

function sendChunk(raft: RaftState, to: MemberId, progress: Progress): void {
  progress.chunkSentAt = raft.now;
  progress.sentRound = raft.round;
  sendChunkAt(raft, to, progress.position);
}

/** Followers can send chunks too, since a snapshot is committed. A skipped chunk is retried. */
export function sendChunkAt(raft: RaftState, to: MemberId, position: number): void {
  const { snapshot } = raft.log;
  if (!raft.journal.isStateDurable) return;
  assert(snapshot.index > 0, "compacted entries are covered by a snapshot");
  const chunk = { kind: "snapshot-chunk", ...raft.header(to), snapshot, position } as const;
  raft.out.sendChunk(chunk, raft.settings.limits.chunkBytes);
}

/** Called on each heartbeat. Retries a lost chunk, or restarts with a newer snapshot. */
export function continueSnapshot(raft: RaftState, to: MemberId, progress: Progress): void {
  if (progress.snapshotIndex !== raft.log.snapshot.index) return startSnapshot(raft, to, progress);
  const { electionTimeoutMs } = raft.settings;
  const isOverdue = raft.now - progress.chunkSentAt >= electionTimeoutMs;
  if (isOverdue && progress.isPast(progress.sentRound)) sendChunk(raft, to, progress);
}

export function onSnapshotReply(raft: RaftState, reply: SnapshotReply): void {
  if (raft.leaderState === null) {
    const { snapshot } = raft.log;
    const more = snapshot.index === reply.index && reply.position < snapshot.bytes;
    return more ? sendChunkAt(raft, reply.from, reply.position) : undefined;
  }
  const progress = raft.leaderState.progress.get(reply.from);
  if (progress === undefined) return;
  if (progress.state !== "snapshot" || progress.snapshotIndex !== reply.index) return;
  if (reply.index !== raft.log.snapshot.index) return startSnapshot(raft, reply.from, progress);
  if (reply.position === progress.position) return;
  progress.position = Math.min(reply.position, raft.log.snapshot.bytes);
  // After the last chunk, the follower sends an append-reply once the snapshot is durable.
  if (progress.position < raft.log.snapshot.bytes) sendChunk(raft, reply.from, progress);
}

export function onSnapshotChunk(raft: RaftState, message: SnapshotChunk): void {
  const { snapshot, chunk, from } = message;
  raft.hasDiverged ||= contradictsCommitted(raft, snapshot);
  if (raft.hasDiverged) return;
  if (commitIfPresent(raft, snapshot)) return acknowledge(raft, from, snapshot.index);
  const incoming = incomingFor(raft, message);
  if (incoming === null) return;
  const isNextChunk = message.position === incoming.position && chunk.byteLength > 0;
  if (isNextChunk && incoming.position + chunk.byteLength <= snapshot.bytes) {
    incoming.position += chunk.byteLength;
    raft.out.receiveChunk(snapshot, message.position, chunk);
  }
  const { position } = incoming;
  raft.send({ kind: "snapshot-reply", ...raft.header(from), index: snapshot.index, position });
}

/** Returns null while a different snapshot transfer is still active. */
function incomingFor(raft: RaftState, { snapshot, from }: SnapshotChunk): IncomingSnapshot | null {
  const { incoming, now } = raft;
  if (incoming !== null) {
    if (incoming.from === from && incoming.snapshot.index === snapshot.index) {
      incoming.lastContactAt = now;
      return incoming;
    }
    if (incoming.position === incoming.snapshot.bytes) return null;
    const hasTimedOut = now - incoming.lastContactAt >= raft.settings.electionTimeoutMs;
    if (from !== incoming.from && from !== raft.leader && !hasTimedOut) return null;
  }
  raft.incoming = { snapshot, from, position: 0, lastContactAt: now };
  return raft.incoming;
}

/** If the log already covers the snapshot, commits up to its index and returns true. */
function commitIfPresent(raft: RaftState, snapshot: SnapshotMetadata): boolean {
  if (snapshot.index <= raft.applied) return true;
  const { log } = raft;
  if (snapshot.index > log.lastIntact || log.termAt(snapshot.index) !== snapshot.term) return false;
  raft.commitTo(Math.max(raft.commit, snapshot.index));
  return true;
}

function acknowledge(raft: RaftState, to: MemberId, index: Index): void {
  const reply = { accepted: true, index, hintIndex: 0, hintTerm: 0 };
  raft.send({ kind: "append-reply", ...raft.header(to), ...reply }, index);
}

/** Installs a received snapshot, which is now durable. */
export function onSnapshotInstalled(raft: RaftState, index: Index): void {
  const { incoming } = raft;
  if (incoming === null || incoming.snapshot.index !== index) return;
  assert(incoming.position === incoming.snapshot.bytes, "an installed snapshot is complete");
  raft.incoming = null;
  const { snapshot } = incoming;
  const previous = raft.log.snapshot.index;
  if (snapshot.index <= previous) return;
  if (snapshot.index <= raft.applied) raft.log.snapshot = snapshot;
  else restoreSnapshot(raft, snapshot);
  // Applied entries may be unsynced.
  raft.journal.markSnapshotted(snapshot.index);
  compactLog(raft, previous);
  if (raft.leader !== null && raft.leader !== raft.self)
    acknowledge(raft, raft.leader, snapshot.index);
}

/** Abandons a received snapshot that failed validation or could not be written. */
export function onSnapshotRejected(raft: RaftState, index: Index): void {
  if (raft.incoming?.snapshot.index === index) raft.incoming = null;
}

function restoreSnapshot(raft: RaftState, snapshot: SnapshotMetadata): void {
  const { log, journal } = raft;
  if (raft.role !== "follower") raft.becomeFollower(raft.term, null);
  if (mayMatchSnapshot(log.entries, snapshot)) {
    // Later entries may have been acknowledged, so they are retained.
    log.replacePrefix(snapshot);
    journal.markSnapshotted(snapshot.index);
  } else {
    log.reset(snapshot);
    journal.markReset(snapshot.index, snapshot.term);
  }
  raft.commit = Math.max(raft.commit, snapshot.index);
  raft.applied = snapshot.index;
  raft.out.restore(snapshot);
  raft.applyCommitted();
}
