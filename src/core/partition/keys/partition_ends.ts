// Gets the ends of a topic's partitions from their leaders, for the topic's key boundaries (ADR 425).

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { all, type Steps, waitFor } from "../../../base/steps.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";

interface Logs {
  readonly peers: PeerChannel;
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

  /** Returns each partition's high watermark, or null if it cannot be read. Needs feature level 11. */
  *read(topic: Topic): Steps<(number | null)[]> {
    const slots = [...topic.partitionSlots()];
    const ends: number[] = [];
    for (let first = 0; first < slots.length; first += concurrentRequests) {
      const some = slots.slice(first, first + concurrentRequests);
      ends.push(...(yield* all(some.map((slot) => this.#request(topic, slot)))));
    }
    return ends.map((end) => (end < 0 ? null : end));
  }

  *#request(topic: Topic, slot: Slot): Steps<number> {
    const { image, settings } = this.#env;
    if (image.slotTopic(slot) !== topic) return -1;
    const leader = image.leaderOf(slot);
    if (leader === settings.nodeId) return yield* this.#endOf(slot);
    if (image.nodeOf(leader) === undefined) return -1;
    const response = yield* this.#logs.peers.requests.call<MessageOf<"end-response">>(
      leader,
      "end-response",
      (request) => ({ kind: "end-request", slot, request }),
    );
    return response?.end ?? -1;
  }

  *#respond({ slot, request }: MessageOf<"end-request">): Steps<MessageOf<"end-response">> {
    return { kind: "end-response", slot, request, end: yield* this.#endOf(slot) };
  }

  *#endOf(slot: Slot): Steps<number> {
    const code = yield* waitFor<number>((done) => this.#logs.whenOpen(slot, done));
    return code === ErrorCode.NONE ? this.#logs.highWatermarkOf(slot) : -1;
  }
}
