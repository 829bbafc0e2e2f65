// Share sessions (KIP-932): the partitions that a member fetches from this node. A session lasts as
// long as the connection that used it last, and the member's records are released when it ends.

import { Budget, type Claim } from "../../../base/budget.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex, TopicId } from "../../../base/ids.ts";
import { ownerOf } from "../../../contracts/host/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ShareSessionEpoch } from "../../../contracts/log/share.ts";
import type { LoadedPartition } from "./loaded_partition.ts";
import { removeFrom } from "./loaded_partitions.ts";
import type { ShareHost } from "./share_host.ts";

const epochMax = 0x7fffffff;
/** Estimates of the heap that a session and each of its partitions take. */
const sessionBytes = 1024;
const partitionBytes = 256;

export interface SessionPartition {
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
  /** The state that the coordinator has confirmed since the partition was added, or is confirming. */
  loaded: LoadedPartition | null;
  isConfirmed: boolean;
}

export function partitionKey(topicId: TopicId, partition: number): string {
  return `${topicId}${partition}`;
}

export class ShareSession {
  readonly group: string;
  readonly member: string;
  /** The epoch that the next request must have. */
  epoch = 1;
  connection: number;
  /** By `partitionKey`. */
  readonly partitions = new Map<string, SessionPartition>();
  isClosed = false;
  /** The number of fetches so far. */
  turn = 0;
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
      this.partitions.set(key, { topicId, partition, loaded: null, isConfirmed: false });
  }
}

export class ShareSessions {
  readonly #host: ShareHost;
  readonly #onEnd: (session: ShareSession) => void;
  readonly #byKey = new Map<string, ShareSession>();
  readonly #byConnection = new Map<number, Set<ShareSession>>();
  readonly #claims = new Map<ShareSession, { readonly place: Claim; readonly memory: Claim }>();
  /** Counts sessions, so that one user cannot keep the others out. */
  readonly #places: Budget;

  /** `onEnd` releases the member's records. It is not called for a session that is replaced. */
  constructor(host: ShareHost, onEnd: (session: ShareSession) => void) {
    this.#host = host;
    this.#onEnd = onEnd;
    this.#places = new Budget(host.image.configs.brokerNumber("group.share.max.share.sessions"));
  }

  get size(): number {
    return this.#byKey.size;
  }

  /**
   * Opens, replaces or advances the member's session. Returns it, or SHARE_SESSION_LIMIT_REACHED,
   * SHARE_SESSION_NOT_FOUND or INVALID_SHARE_SESSION_EPOCH. The caller closes it for epoch -1.
   */
  enter(call: Call, group: string, member: string, epoch: number): ShareSession | number {
    if (epoch === ShareSessionEpoch.sessionless)
      return new ShareSession(group, member, call.connection);
    const session = this.#byKey.get(keyOf({ group, member }));
    if (epoch === ShareSessionEpoch.open) {
      if (session !== undefined) this.#remove(session);
      return this.#open(call, new ShareSession(group, member, call.connection));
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

  /** Call after changing the session's partitions. It may close the session for lack of memory. */
  charge(session: ShareSession): void {
    const bytes =
      sessionBytes + 4 * session.group.length + partitionBytes * session.partitions.size;
    this.#claims.get(session)?.memory.resize(bytes);
  }

  close(session: ShareSession): void {
    if (session.isClosed) return;
    this.#remove(session);
    this.#onEnd(session);
  }

  onConnectionClosed(connection: number): void {
    for (const session of this.#byConnection.get(connection) ?? []) this.close(session);
  }

  #open(call: Call, session: ShareSession): ShareSession | number {
    const owner = ownerOf(call);
    const places = this.#places;
    const isFull = places.used >= places.capacity;
    if (isFull && (places.holders()[0]?.held ?? 0) <= places.heldBy(owner) + 1)
      return ErrorCode.SHARE_SESSION_LIMIT_REACHED;
    const evict = (): void => this.close(session);
    const place = places.claim(owner, evict);
    this.#claims.set(session, { place, memory: this.#host.budgets.responses.claim(owner, evict) });
    this.#byKey.set(keyOf(session), session);
    this.#attach(session);
    place.resize(1);
    return session;
  }

  #attach(session: ShareSession): void {
    const sessions = this.#byConnection.get(session.connection) ?? new Set();
    this.#byConnection.set(session.connection, sessions.add(session));
  }

  #remove(session: ShareSession): void {
    session.isClosed = true;
    for (const claim of Object.values(this.#claims.get(session) ?? {})) claim.resize(0);
    this.#claims.delete(session);
    this.#byKey.delete(keyOf(session));
    removeFrom(this.#byConnection, session.connection, session);
    session.cancelFetch?.();
  }
}

function keyOf({ group, member }: { group: string; member: string }): string {
  return `${member.length}:${member}${group}`;
}
