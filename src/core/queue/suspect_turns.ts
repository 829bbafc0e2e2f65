// Lets the last suspects of a queue run one at a time, over all of its partitions (README.md).
//
// A partition with a suspect claims its queue's *turn* at the node of the group's coordinator, and repeats
// the claim until it has no suspect left. That node grants the turn to the oldest claim. Nothing is stored:
// if it restarts, two suspects can overlap once, which costs an attempt and loses no job.

import type { ShareMessage } from "../../../proto/records/share_messages.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import { shareEnvelope } from "../coordinator/groups.ts";
import type { ShareHost } from "./share_host.ts";
import type { LoadedPartition } from "./store/loaded_partition.ts";
import type { LoadedPartitions } from "./store/loaded_partitions.ts";

/** Times are monotonic ms. */
interface Claim {
  /** Tells its responses from those to the partition's earlier claims. */
  readonly id: number;
  sentAt: number;
  /** A suspect may start until then. Null before the first response. */
  grantedUntil: number | null;
}

interface Claimant {
  readonly node: NodeId;
  readonly slot: Slot;
  readonly id: number;
  readonly expiresAt: number;
}

const repeatMs = 1000;
const grantMs = 2000;
/** A claim that is not repeated ends after this long, and so after its last grant. */
const claimMs = 5000;

export class SuspectTurns {
  readonly #host: ShareHost;
  readonly #loaded: LoadedPartitions;
  readonly #claims = new Map<LoadedPartition, Claim>();
  /** The coordinator's side: by group, and by node and slot, oldest first. */
  readonly #lines = new Map<string, Map<string, Claimant>>();
  #nextId = 0;

  constructor(host: ShareHost, loaded: LoadedPartitions) {
    this.#host = host;
    this.#loaded = loaded;
  }

  /** Whether the partition has yet to learn if it has the turn. */
  isPending(loaded: LoadedPartition): boolean {
    return this.#claims.size > 0 && this.#claims.get(loaded)?.grantedUntil === null;
  }

  onChange(loaded: LoadedPartition): void {
    const { now } = this.#host;
    const { state } = loaded;
    const claim = this.#claims.get(loaded);
    if (!state?.needsTurn) {
      if (claim !== undefined) this.#send(loaded, claim, false);
      this.#claims.delete(loaded);
    } else if (claim === undefined) {
      const first = { id: this.#nextId++, sentAt: now, grantedUntil: null };
      this.#claims.set(loaded, first);
      this.#send(loaded, first, true);
    } else if (now < (claim.grantedUntil ?? 0)) state.isolateNext(loaded.rules, now);
  }

  tick(): void {
    const { now } = this.#host;
    for (const [loaded, claim] of this.#claims)
      if (now >= claim.sentAt + repeatMs) this.#send(loaded, claim, true);
    for (const [group, line] of this.#lines)
      for (const [key, { expiresAt }] of line) if (now >= expiresAt) this.#leave(group, line, key);
  }

  #send({ group, slot }: LoadedPartition, claim: Claim, isClaimed: boolean): void {
    const { groups, image, settings, now } = this.#host;
    const shard = groups.slotOf(group);
    claim.sentAt = now;
    const node = shard === undefined ? settings.nodeId : image.leaderOf(shard);
    this.#post(node, slot, { kind: "share-claim-turn", group, claim: claim.id, isClaimed });
  }

  onResponse(slot: Slot, { group, claim: id, isGranted }: ShareMessage<"share-turn">): void {
    const loaded = this.#loaded.find(group, slot);
    const claim = loaded && this.#claims.get(loaded);
    if (claim?.id !== id) return;
    claim.grantedUntil = isGranted ? this.#host.now + grantMs : 0;
    loaded?.markChanged();
  }

  onClaim(
    node: NodeId,
    slot: Slot,
    { group, claim: id, isClaimed }: ShareMessage<"share-claim-turn">,
  ): void {
    const line = this.#lines.get(group) ?? new Map<string, Claimant>();
    const key = `${node}/${slot}`;
    if (!isClaimed) return this.#leave(group, line, key);
    const claimant = { node, slot, id, expiresAt: this.#host.now + claimMs };
    this.#lines.set(group, line.set(key, claimant));
    const [first] = line.keys();
    this.#respond(group, claimant, key === first);
  }

  #leave(group: string, line: Map<string, Claimant>, key: string): void {
    const [first] = line.keys();
    line.delete(key);
    const [next] = line.values();
    if (next === undefined) this.#lines.delete(group);
    else if (key === first) this.#respond(group, next, true);
  }

  #respond(group: string, { node, slot, id }: Claimant, isGranted: boolean): void {
    this.#post(node, slot, { kind: "share-turn", group, claim: id, isGranted });
  }

  #post(node: NodeId, slot: Slot, message: ShareMessage): void {
    const { image, partitions } = this.#host;
    if (image.slotTopic(slot) !== undefined)
      partitions.peers.send(node, shareEnvelope(slot, message));
  }
}
