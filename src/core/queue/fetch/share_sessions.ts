// Share sessions (KIP-932): the partitions that a member fetches from this node. A session lasts as
// long as the connection that used it last, and the member's records are released when it ends.

import type { Holding } from "../../../limits/budget.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex, Slot, TopicId } from "../../../base/ids.ts";
import { fetchSessionPartitionsMax, unknownSessionPartitionsMax } from "../../../limits/limits.ts";
import { partKey } from "../../../base/part_key.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ShareSessionEpoch } from "../../../contracts/log/share.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import { removeFrom } from "../store/loaded_partitions.ts";
import type { ShareHost } from "../share_host.ts";

const epochMax = 0x7fffffff;
/** Estimates of the heap that a session and each of its partitions take. */
const sessionBytes = 1024;
const partitionBytes = 256;

export interface SessionPartition {
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
  loaded: LoadedPartition | null;
  /** Whether the coordinator has confirmed that state since the partition was added. */
  confirmation: "none" | "pending" | "done";
  /** Set while the confirmation is pending. Its callback keeps the session in memory. */
  cancelConfirmation: (() => void) | null;
}

export function partitionKey(topicId: TopicId, partition: number): string {
  return partKey("", topicId, partition);
}

export class ShareSession {
  readonly group: string;
  readonly member: string;
  /** It lasts for one fetch, and its end releases nothing (ADR 92). */
  isTemporary = false;
  /** The member follows its records to a partition's next leader. Kafka's clients give them up. */
  keepsLocks = false;
  /** The partitions in which the member may hold records, including forgotten ones. */
  acquiredIn = new Set<Slot>();
  /** The epoch that the next request must have. */
  epoch = 1;
  connection: number;
  /** By `partitionKey`. */
  readonly partitions = new Map<string, SessionPartition>();
  isClosed = false;
  /** The member itself has closed it, so none of its jobs is running. */
  hasStopped = false;
  /** The index of the partition that the next fetch starts at, modulo their number. */
  startIndex = 0;
  /** Partitions whose confirmation is in flight. */
  unconfirmedCount = 0;
  /** Set while a fetch is in progress. They complete it without records, or evaluate it again. */
  cancelFetch: (() => void) | null = null;
  resumeFetch: (() => void) | null = null;

  constructor(group: string, member: string, connection: number) {
    this.group = group;
    this.member = member;
    this.connection = connection;
  }

  add(topicId: TopicId, partition: PartitionIndex): void {
    const key = partitionKey(topicId, partition);
    if (!this.partitions.has(key))
      this.partitions.set(key, {
        topicId,
        partition,
        loaded: null,
        confirmation: "none",
        cancelConfirmation: null,
      });
  }

  forget(key: string): void {
    const cancel = this.partitions.get(key)?.cancelConfirmation;
    this.partitions.delete(key);
    if (!cancel) return;
    cancel();
    this.unconfirmedCount -= 1;
  }
}

export class ShareSessions {
  readonly #host: ShareHost;
  readonly #onEnd: (sessions: readonly ShareSession[]) => void;
  readonly #byKey = new Map<string, ShareSession>();
  readonly #byConnection = new Map<number, Set<ShareSession>>();
  /** A session is charged to the client that opened it, although any reader of the group may use it. */
  readonly #memory = new Map<ShareSession, Holding>();
  readonly #sizeMax: number;

  /** `onEnd` releases the members' records. It is not called for a session that is replaced. */
  constructor(host: ShareHost, onEnd: (sessions: readonly ShareSession[]) => void) {
    this.#host = host;
    this.#onEnd = onEnd;
    this.#sizeMax = host.image.configs.brokerNumber("group.share.max.share.sessions");
  }

  get size(): number {
    return this.#byKey.size;
  }

  /** Whether the holder can use its locks at another leader. One without a session is an HTTP worker, or new here. */
  keepsLocks(group: string, member: string): boolean {
    return this.#byKey.get(keyOf({ group, member }))?.keepsLocks ?? true;
  }

  /**
   * Opens, replaces or advances the member's session. Returns it, or SHARE_SESSION_LIMIT_REACHED,
   * SHARE_SESSION_NOT_FOUND or INVALID_SHARE_SESSION_EPOCH. The caller closes it for epoch -1.
   */
  enter(call: Call, group: string, member: string, epoch: number): ShareSession | number {
    if (epoch === ShareSessionEpoch.sessionless)
      return Object.assign(new ShareSession(group, member, call.connection), { isTemporary: true });
    const session = this.#byKey.get(keyOf({ group, member }));
    if (epoch === ShareSessionEpoch.open) {
      const opened = new ShareSession(group, member, call.connection);
      if (session === undefined) return this.#open(opened);
      this.#remove(session);
      opened.acquiredIn = session.acquiredIn;
      return this.#open(opened);
    }
    if (session === undefined) return ErrorCode.SHARE_SESSION_NOT_FOUND;
    if (epoch === ShareSessionEpoch.close) return session;
    if (epoch !== session.epoch) return ErrorCode.INVALID_SHARE_SESSION_EPOCH;
    session.epoch = epoch === epochMax ? 1 : epoch + 1;
    if (session.connection !== call.connection) {
      removeFrom(this.#byConnection, session.connection, session);
      session.connection = call.connection;
      this.#attach(session);
    }
    return session;
  }

  /** Call after changing the session's partitions. Closes it and returns false if they are too many. */
  charge(call: Call, session: ShareSession): boolean {
    const { budgets, image } = this.#host;
    const owner = ownerOf(call);
    const { size } = session.partitions;
    const memory = this.#memory.get(session) ?? budgets.state.hold(owner);
    this.#memory.set(session, memory);
    // A forgotten partition stays in `acquiredIn`.
    const entryCount = Math.max(size, session.acquiredIn.size);
    const bytes = sessionBytes + 4 * session.group.length + partitionBytes * entryCount;
    const growth = bytes - memory.amount;
    const hasRoom = budgets.state.canCharge(owner, growth);
    if (!hasRoom) budgets.state.recordRejection(owner);
    const sizeMax = image.partitionCount + unknownSessionPartitionsMax;
    const fits = hasRoom && size <= Math.min(fetchSessionPartitionsMax, sizeMax);
    if (fits) memory.resize(bytes);
    else this.close([session]);
    return fits;
  }

  close(sessions: Iterable<ShareSession>): void {
    const open = [...new Set(sessions)].filter(({ isClosed }) => !isClosed);
    for (const session of open) this.#remove(session);
    this.#onEnd(open.filter(({ isTemporary }) => !isTemporary));
  }

  onConnectionClosed(connection: number): void {
    this.close(this.#byConnection.get(connection) ?? []);
  }

  #open(session: ShareSession): ShareSession | number {
    if (this.size >= this.#sizeMax) return ErrorCode.SHARE_SESSION_LIMIT_REACHED;
    this.#byKey.set(keyOf(session), session);
    this.#attach(session);
    return session;
  }

  #attach(session: ShareSession): void {
    const sessions = this.#byConnection.get(session.connection) ?? new Set();
    this.#byConnection.set(session.connection, sessions.add(session));
  }

  #remove(session: ShareSession): void {
    session.isClosed = true;
    this.#memory.get(session)?.resize(0);
    this.#memory.delete(session);
    if (!session.isTemporary) this.#byKey.delete(keyOf(session));
    removeFrom(this.#byConnection, session.connection, session);
    session.cancelFetch?.();
    for (const { cancelConfirmation } of session.partitions.values()) cancelConfirmation?.();
  }
}

function keyOf({ group, member }: { group: string; member: string }): string {
  return `${member.length}:${member}${group}`;
}
