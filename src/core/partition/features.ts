// What `Partitions` reports to the features that are built on its logs, such as compaction and
// transactions. A feature implements the members that it needs, and is registered once. If
// `Partitions` called each feature by name, a new one would have to find every tick, message and
// change of leadership.
//
// The append hooks run only where a feature has attached itself to the partition, or for a batch with
// `AppendExtras`. Any other append costs one lookup, however many features there are.
//
// Features are called in the order of their registration. A job can therefore resume before its
// feature hears that leadership is lost, so the scheduler checks that itself (scheduler.ts).

import { assert } from "../../base/assert.ts";
import type { NodeId, Offset, Slot } from "../../base/ids.ts";
import type { OpenedPartition, PartitionInput } from "../../contracts/host/node_contract.ts";
import type { BatchRejection } from "../../contracts/log/batch_summary.ts";
import type { KeyVersion } from "../../contracts/operations/keys.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { AnyMessage, MessageOf } from "./peers/peer_messages.ts";

export type MessageHandlers = {
  readonly [Kind in AnyMessage["kind"]]?: (from: NodeId, message: MessageOf<Kind>) => void;
};

type InputOf<Kind> = Extract<PartitionInput, { kind: Kind }>;
export type InputHandlers = {
  readonly [Kind in PartitionInput["kind"]]?: (input: InputOf<Kind>) => void;
};

/** What a Produce request has for one batch, besides its bytes. Most batches have nothing. */
export interface AppendExtras {
  /** `batchIndex` is the index of the record that depends on the version. */
  readonly conditions: readonly { readonly batchIndex: number; readonly version: KeyVersion }[];
  /** The records [from, to) may be stored only if the group is a tracked queue of the topic. */
  readonly trackedJobs: readonly {
    readonly groupId: string;
    readonly from: number;
    readonly to: number;
  }[];
  /** Of a compressed batch for a keyed topic, which its validation has decompressed. */
  readonly keyDigests: Float64Array | undefined;
}

/** A client's valid batch for an open partition. It is not a duplicate. */
export interface ClientAppend {
  readonly slot: Slot;
  readonly topic: Topic;
  readonly batch: Uint8Array;
  readonly owner: string;
  readonly extras: AppendExtras | null;
}

export interface AppendRejection extends Omit<BatchRejection, "recordErrors"> {
  readonly recordErrors?: readonly {
    readonly batchIndex: number;
    readonly message: string | null;
  }[];
  /** Whether another leader could decide otherwise, and so could have stored an earlier attempt. */
  readonly needsLeadership?: boolean;
}

export interface PartitionFeature {
  /** Peer messages by kind. Responses to `PeerRequests` need no handler. */
  readonly messages?: MessageHandlers;
  /** The results of the feature's effects, by kind. */
  readonly inputs?: InputHandlers;
  /** The metadata now describes this process instead of the previous one. Ticks start. */
  onNodeRegistered?(): void;
  tick?(): void;
  /** Slots below `count` may be used from now on. */
  onSlotsAdded?(count: number): void;
  /** The store has returned the partition's stream. No batch has been added to it yet. */
  onStored?(slot: Slot, stored: OpenedPartition): void;
  /** The metadata of any partition, or this node's role in it, has changed. */
  onChange?(slot: Slot): void;
  /** The partition is open. Its first append follows this call. */
  onLeadershipGained?(slot: Slot): void;
  /**
   * Append hook: returns the batch to append, or a replacement with as many records. The append follows
   * in the same step, but a later check can still reject it.
   */
  checkAppend?(append: ClientAppend): Uint8Array | AppendRejection;
  /** Append hook: any batch gets the offsets [base, end). Its header does not have them yet. */
  onAppend?(
    slot: Slot,
    batch: Uint8Array,
    base: Offset,
    end: Offset,
    extras: AppendExtras | null,
  ): void;
  /** An open partition has committed one batch. This is the hot path. */
  onCommitted?(slot: Slot, bytes: number): void;
  /** The partition is no longer open. Waiting requests should fail with `code`. */
  onLeadershipLost?(slot: Slot, code: number): void;
  /** The local replica is gone, or the topic if `code` is UNKNOWN_TOPIC_OR_PARTITION. */
  onRemoved?(slot: Slot, code: number): void;
  /** Another partition gets the slot of a deleted one (slot_recycler.ts), unless this is true. */
  isUsing?(slot: Slot): boolean;
}

export class Features {
  readonly all: PartitionFeature[] = [];
  /** Those with `onCommitted`, so that the others cost nothing per batch. */
  readonly watchingCommits: PartitionFeature[] = [];
  /** Those with `onChange`, because one record can change every partition. */
  readonly watchingChanges: PartitionFeature[] = [];
  /** Those with `tick`. */
  readonly ticking: PartitionFeature[] = [];
  /** By kind. Each takes only messages or inputs of its kind. */
  readonly #messages = new Map<string, ((from: NodeId, message: never) => void)[]>();
  readonly #inputs = new Map<string, (input: never) => void>();
  /** In the order of their registration. No list is empty. */
  readonly #attached = new Map<Slot, readonly PartitionFeature[]>();

  register<Feature extends PartitionFeature>(feature: Feature): Feature {
    this.all.push(feature);
    if (feature.onCommitted !== undefined) this.watchingCommits.push(feature);
    if (feature.onChange !== undefined) this.watchingChanges.push(feature);
    if (feature.tick !== undefined) this.ticking.push(feature);
    for (const [kind, handler] of Object.entries(feature.messages ?? {}))
      this.#messages.set(kind, [...(this.#messages.get(kind) ?? []), handler]);
    for (const [kind, handler] of Object.entries(feature.inputs ?? {}))
      this.#inputs.set(kind, handler);
    return feature;
  }

  /** Makes the partition's appends call the feature's hooks, until it detaches. */
  attach(slot: Slot, feature: PartitionFeature): void {
    const others = this.#attached.get(slot) ?? [];
    this.#attached.set(
      slot,
      this.all.filter((each) => each === feature || others.includes(each)),
    );
  }

  detach(slot: Slot, feature: PartitionFeature): void {
    const others = this.#attached.get(slot)?.filter((each) => each !== feature) ?? [];
    if (others.length > 0) this.#attached.set(slot, others);
    else this.#attached.delete(slot);
  }

  checkAppend(
    slot: Slot,
    topic: Topic,
    batch: Uint8Array,
    owner: string,
    extras: AppendExtras | null,
  ): Uint8Array | AppendRejection {
    const features = extras === null ? this.#attachedTo(slot) : this.all;
    if (features === undefined) return batch;
    for (const feature of features) {
      const checked = feature.checkAppend?.({ slot, topic, batch, owner, extras }) ?? batch;
      if (!(checked instanceof Uint8Array)) return checked;
      batch = checked;
    }
    return batch;
  }

  onAppend(
    slot: Slot,
    batch: Uint8Array,
    base: Offset,
    end: Offset,
    extras: AppendExtras | null,
  ): void {
    const features = this.#attachedTo(slot);
    if (features !== undefined)
      for (const feature of features) feature.onAppend?.(slot, batch, base, end, extras);
  }

  /** A node on which no partition uses a hook saves the lookup. */
  #attachedTo(slot: Slot): readonly PartitionFeature[] | undefined {
    return this.#attached.size === 0 ? undefined : this.#attached.get(slot);
  }

  receive(from: NodeId, message: AnyMessage): void {
    for (const handler of this.#messages.get(message.kind) ?? []) handler(from, message as never); // proof: found by its kind
  }

  handle(input: PartitionInput): void {
    const handler = this.#inputs.get(input.kind);
    assert(handler !== undefined, "a feature handles the results of its effects");
    handler(input as never); // proof: found by its kind
  }
}
