// Gets the ends of a topic's partitions from their leaders: for the topic's key boundaries (ADR 425), and
// for the upload of its delay topic (ADR 388).

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { all, type Steps, waitFor } from "../../base/steps.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { Environment } from "./environment.ts";
import type { MessageHandlers, PartitionFeature } from "./features.ts";
import type { PeerChannel } from "./peers/peer_channel.ts";
import type { MessageOf } from "./peers/peer_messages.ts";

interface Logs {
  readonly peers: PeerChannel;
  readonly remote: { readonly uploader: { makeDue(slot: Slot): void } };
  whenOpen(slot: Slot, then: (code: number) => void): void;
  highWatermarkOf(slot: Slot): number;
}

const concurrentRequests = 256;

export class PartitionEnds implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "end-request": (from, message) =>
      this.#logs.peers.requests.serve(from, message, this.#respond(message)),
  };
  readonly #env: Environment;
  readonly #logs: Logs;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /**
   * Returns each partition's high watermark, or null if it cannot be read. With `uploads`, a tiered
   * partition is then uploaded up to there. Needs feature level 11.
   */
  *read(topic: Topic, { uploads = false } = {}): Steps<(number | null)[]> {
    const slots = [...topic.partitionSlots()];
    const ends: number[] = [];
    for (let first = 0; first < slots.length; first += concurrentRequests) {
      const some = slots.slice(first, first + concurrentRequests);
      ends.push(...(yield* all(some.map((slot) => this.#request(topic, slot, uploads)))));
    }
    return ends.map((end) => (end < 0 ? null : end));
  }

  *#request(topic: Topic, slot: Slot, uploads: boolean): Steps<number> {
    const { image, settings } = this.#env;
    if (image.slotTopic(slot) !== topic) return -1;
    const leader = image.leaderOf(slot);
    if (leader === settings.nodeId) return yield* this.#endOf(slot, uploads);
    if (image.nodeOf(leader) === undefined) return -1;
    const response = yield* this.#logs.peers.requests.call<MessageOf<"end-response">>(
      leader,
      "end-response",
      (request) => ({ kind: "end-request", slot, request, uploads }),
    );
    return response?.end ?? -1;
  }

  *#respond({
    slot,
    request,
    uploads,
  }: MessageOf<"end-request">): Steps<MessageOf<"end-response">> {
    return { kind: "end-response", slot, request, end: yield* this.#endOf(slot, uploads) };
  }

  *#endOf(slot: Slot, uploads: boolean): Steps<number> {
    const code = yield* waitFor<number>((done) => this.#logs.whenOpen(slot, done));
    if (code !== ErrorCode.NONE) return -1;
    if (uploads) this.#logs.remote.uploader.makeDue(slot);
    return this.#logs.highWatermarkOf(slot);
  }
}
