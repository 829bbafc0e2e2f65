// Finds the producers whose partitioner disagrees with a keyed topic (ADR 351). The topic rejects their
// records, and many programs never look at the result of a send.
//
// Before a topic becomes keyed, the leader of each partition examines its last records. Afterward, each
// leader remembers the clients that it has rejected, for its log and its health.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import { keyPartitionerConfig, partitionerRemedy } from "../../../contracts/operations/keys.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { RecordScans } from "../record_scan.ts";

interface Logs {
  readonly peers: PeerChannel;
  readonly scans: RecordScans;
  whenOpen(slot: Slot, then: (code: number) => void): void;
  logStartOf(slot: Slot): number;
  highWatermarkOf(slot: Slot): number;
}

/** Times are monotonic ms. */
interface Rejected {
  readonly client: string;
  readonly at: number;
  readonly loggedAt: number;
}

/** Few, so that a corrected producer soon replaces them. A wrong one misplaces at least every other key. */
const sampleOffsets = 16;
/** An older record says little about the producers that run now. */
const sampleAgeMsMax = 3_600_000;
const concurrentSamples = 32;
const rejectionShownMs = 5 * 60_000;
const logIntervalMs = 60_000;
/** The others appear once these are solved. */
const topicsMax = 10;
const clientIdCharsMax = 100;

export class KeyPlacement implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "placement-request": (from, message) =>
      this.#logs.peers.requests.serve(from, message, this.#respond(message)),
  };
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #rejected = new Map<Topic, Rejected>();

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /** Returns why the topic must not become keyed, or null. A partition that cannot be read is left out. */
  *check(topic: Topic): Steps<CommandResult | null> {
    const slots = topic.slots.length === 1 ? [] : [...topic.partitionSlots()];
    for (let first = 0; first < slots.length; first += concurrentSamples) {
      const misplaced = yield* this.#findAmong(
        topic,
        slots.slice(first, first + concurrentSamples),
      );
      if (misplaced === null) continue;
      const message = `topic ${topic.name} cannot get ${keyPartitionerConfig}=murmur2: the last records of partition ${slots.indexOf(misplaced)} have a key that belongs elsewhere, so the topic would reject their producer's records. In that producer, ${partitionerRemedy}. Retry once it has written ${sampleOffsets} records to each partition, or after an hour`;
      return { code: ErrorCode.INVALID_CONFIG, message };
    }
    return null;
  }

  #findAmong(topic: Topic, slots: readonly Slot[]): Steps<Slot | null> {
    return waitFor((done) => {
      const results = new Map<Slot, boolean>();
      for (const slot of slots)
        run(this.#askLeader(topic, slot), (isMisplaced) => {
          if (results.set(slot, isMisplaced).size === slots.length)
            done(slots.find((each) => results.get(each)) ?? null);
        });
    });
  }

  *#askLeader(topic: Topic, slot: Slot): Steps<boolean> {
    const { image, settings } = this.#env;
    if (image.slotTopic(slot) !== topic) return false;
    const leader = image.leaderOf(slot);
    if (leader === settings.nodeId) return yield* this.#isMisplaced(slot);
    if (image.nodeOf(leader) === undefined) return false;
    const response = yield* this.#logs.peers.requests.call<MessageOf<"placement-response">>(
      leader,
      "placement-response",
      (request) => ({ kind: "placement-request", slot, request }),
    );
    return response?.isMisplaced === true;
  }

  *#respond({
    slot,
    request,
  }: MessageOf<"placement-request">): Steps<MessageOf<"placement-response">> {
    return {
      kind: "placement-response",
      slot,
      request,
      isMisplaced: yield* this.#isMisplaced(slot),
    };
  }

  *#isMisplaced(slot: Slot): Steps<boolean> {
    const logs = this.#logs;
    const { image } = this.#env;
    const code = yield* waitFor<number>((done) => logs.whenOpen(slot, done));
    const topic = image.slotTopic(slot);
    if (code !== ErrorCode.NONE || topic === undefined) return false;
    // A record from before the topic grew was placed among fewer partitions.
    const counts = [topic.slots.length, ...topic.growths.map(({ fromCount }) => fromCount)];
    const partition = image.slotPartition(slot);
    const end = logs.highWatermarkOf(slot);
    const scan = logs.scans.open(slot, nodeOwner);
    let isMisplaced = false;
    const visit = (hash: number, _: number, timestamp: number, isMarker: boolean): void => {
      if (isMarker) return;
      const isRecent = timestamp > this.#env.wall - sampleAgeMsMax;
      isMisplaced ||= isRecent && counts.every((count) => hash % count !== partition);
    };
    for (let at = Math.max(logs.logStartOf(slot), end - sampleOffsets); at < end;)
      at = (yield* scan.readKeys(at, end, visit, "murmur2")) ?? end;
    return isMisplaced;
  }

  /** The topic has rejected a batch of this call for a misplaced key. */
  onRejected(topic: Topic, { clientId, clientAddress, principal }: Call): void {
    const { now, effects } = this.#env;
    const last = this.#rejected.get(topic);
    if (last === undefined && this.#rejected.size >= topicsMax) return;
    const id = (clientId ?? "").slice(0, clientIdCharsMax);
    const client = `client "${id}" of ${principal} at ${clientAddress}`;
    const isDue = last === undefined || now >= last.loggedAt + logIntervalMs;
    this.#rejected.set(topic, { client, at: now, loggedAt: isDue ? now : last.loggedAt });
    if (isDue)
      effects.log("warn", "keys-misplaced", {
        topic: topic.name,
        client,
        remedy: partitionerRemedy,
      });
  }

  problems(): Pick<HealthReason, "code" | "message" | "remedy">[] {
    return Array.from(this.#rejected, ([{ name }, { client }]) => ({
      code: "keys-misplaced",
      message: `topic ${name} rejects the records of ${client}, because their keys belong in other partitions`,
      remedy: `do not select a partition, and ${partitionerRemedy}`,
    }));
  }

  tick(): void {
    const { now, image } = this.#env;
    for (const [topic, { at }] of this.#rejected)
      if (now >= at + rejectionShownMs || image.topicById(topic.id)?.isKeyed !== true)
        this.#rejected.delete(topic);
  }
}
