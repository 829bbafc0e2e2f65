// The partition leader's side of the second phase: appends markers and reports when they commit.

import type { TransactionMessage } from "../../../../proto/records/transaction_messages.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { buildMarker, type Marker } from "../../../wire/markers.ts";
import type { Groups } from "../groups.ts";
import type { CoordinatorHost } from "../runtime/shard_log.ts";
import type { MessageOrder } from "./message_order.ts";
import { send } from "./messages.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

type Request = TransactionMessage<"marker-request">;
type VersionedMarker = Marker & { readonly transactionVersion: number };
/** `isInDoubt`: the marker was appended, and the next leader may still commit it. */
type OnDone = (code: number, isInDoubt?: boolean) => void;

interface Response {
  readonly to: NodeId;
  readonly shard: Slot;
  readonly request: Request;
  readonly results: TransactionMessage<"marker-response">["partitions"][number][];
}

export class MarkerWriter {
  readonly #host: CoordinatorHost;
  readonly #groups: Groups;
  readonly #order: MessageOrder;
  /** Keeps retries from piling up markers in a partition that cannot commit. */
  readonly #inFlight = new Set<string>();
  /** Responses that have gained results in this step. */
  readonly #unsent = new Set<Response>();

  constructor(host: CoordinatorHost, groups: Groups, order: MessageOrder) {
    this.#host = host;
    this.#groups = groups;
    this.#order = order;
  }

  /** Writes an operator's marker. `done` receives NONE once it is committed, or an error code. */
  write(slot: Slot, marker: VersionedMarker, done: OnDone): void {
    this.#host.partitions.transactions.whenReady(slot, (code) => {
      if (code !== ErrorCode.NONE) return done(code);
      // A marker creates state for an unknown producer, and the client can name any id.
      if (this.#host.partitions.producers.admit(slot, marker.producerId, nodeOwner) !== null)
        return done(ErrorCode.POLICY_VIOLATION);
      this.#append(slot, marker, buildMarker(marker, this.#host.wall), done);
    });
  }

  onRequest(from: NodeId, shard: Slot, request: Request): void {
    const { image, partitions, wall } = this.#host;
    const response: Response = { to: from, shard, request, results: [] };
    const batch = buildMarker(request, wall);
    for (const target of request.partitions) {
      const slot = image.topicById(target.topicId)?.slotOf(target.partition);
      const key = `${from}/${request.bootId}/${request.request}/${slot}/${target.leaderEpoch}`;
      if (this.#inFlight.has(key)) continue;
      this.#inFlight.add(key);
      const done: OnDone = (code) => {
        this.#inFlight.delete(key);
        response.results.push({ ...target, code });
        this.#unsent.add(response);
      };
      if (slot === undefined) {
        done(ErrorCode.UNKNOWN_TOPIC_ID);
        continue;
      }
      partitions.transactions.whenReady(slot, (code) => {
        if (code !== ErrorCode.NONE) return done(code);
        if (partitions.epochOf(slot) !== target.leaderEpoch)
          return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
        if (!this.#order.admit("marker", request.producerId, request.stateOffset))
          return done(ErrorCode.TRANSACTION_COORDINATOR_FENCED);
        this.#append(slot, request, batch, done);
      });
    }
  }

  /** Sends this step's results. Returns false if there were none. */
  flush(): boolean {
    if (this.#unsent.size === 0) return false;
    for (const { to, shard, request, results } of this.#unsent)
      send(this.#host, to, shard, {
        kind: "marker-response",
        bootId: request.bootId,
        request: request.request,
        partitions: results.splice(0),
      });
    this.#unsent.clear();
    return true;
  }

  #append(slot: Slot, marker: VersionedMarker, batch: Uint8Array, done: OnDone): void {
    const { image, partitions } = this.#host;
    // No transaction has records in a mirrored topic, and a marker would take an offset of the source.
    if (image.slotTopic(slot)?.isMirrored === true) return done(ErrorCode.NONE);
    const groupLog = this.#groups.logAt(slot);
    if (groupLog?.canAppendMarker === false) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    let code = partitions.transactions.checkMarker(slot, marker, marker.transactionVersion);
    if (code === ErrorCode.NONE) code = partitions.checkAppend(slot, batch.byteLength);
    if (code !== ErrorCode.NONE) return done(code);
    partitions.transactions.append(slot, batch, 1, {
      committed: () => done(ErrorCode.NONE),
      failed: () => done(ErrorCode.NOT_LEADER_OR_FOLLOWER, true),
    });
    groupLog?.onMarkerAppended(marker);
  }
}
