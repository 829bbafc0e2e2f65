// Describes what happens to the partition of a scripted cluster: the replication messages, the proposals,
// and each change of a replica or of the metadata. The nodes run as in any other scripted test.

import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { elementAt, noBytes } from "../../../src/base/arrays.ts";
import { errorNameOf } from "../../../src/base/error_code.ts";
import type { NodeId, Slot } from "../../../src/base/ids.ts";
import type { Command } from "../../../src/contracts/host/commands.ts";
import type { Call, Input } from "../../../src/contracts/host/node_contract.ts";
import { listEpochs } from "../../../src/contracts/log/epochs.ts";
import { type ClusterImage, ReplicaStates } from "../../../src/core/metadata/metadata.ts";
import {
  type AnyMessage,
  isReplicationMessage,
} from "../../../src/core/partition/peers/peer_messages.ts";
import { digestStride } from "../../../src/core/replication/messages.ts";
import { readValues } from "../../../src/wire/records.ts";
import { batchOf, fetchPartition, produceRequest } from "../broker/data_requests.ts";
import { addressOf } from "../node/transport.ts";
import { ScriptedNode } from "../scripted.ts";
import { fail } from "../violation.ts";

/** A transcript has one partition. */
export const slot = 0 as Slot;

const subjectWidth = "1 -> controller  ".length;
const hiddenFields =
  /^(kind|slot|topic|partition|incarnation|checksum|count|placementHash|shift|bytesMax|sparesFrom)$/;
/** These are hidden while they are 0, false or empty. */
const rareFields =
  /^(lastBase|limbo|hasReadError|lossPossible|spares|writeQuorum|isTransactional|limboEpoch|divergedTo|conflictEpoch|committedTo|committedEpoch)$/;

export class Recorder {
  readonly #lines: string[] = [];
  /** The latest state of each subject. */
  readonly #states = new Map<string, string>();

  /** A node repeats its requests until they succeed, and only the first of a command is shown. */
  event(subject: string, text: string): void {
    const line = `${subject.padEnd(subjectWidth)}${text}`;
    if (!this.#lines.includes(line)) this.#lines.push(line);
  }

  /** Shows the state if it has changed. */
  state(subject: string, text: string): void {
    if (this.#states.get(subject) !== text)
      this.#lines.push(`${subject.padEnd(subjectWidth)}${text}`);
    this.#states.set(subject, text);
  }

  takeLines(): string[] {
    return this.#lines.splice(0);
  }
}

export class RecordedNode extends ScriptedNode {
  /** The value of each Produce request. */
  readonly #values = new Map<Call, string>();
  readonly #recorder: Recorder;
  /** What the current step has sent. It is shown after the state that the step has reached. */
  readonly #sent: [route: string, text: string][] = [];

  constructor(recorder: Recorder, ...args: ConstructorParameters<typeof ScriptedNode>) {
    super(...args);
    this.#recorder = recorder;
    const { peers } = this.node.broker.partitions;
    const send = peers.send.bind(peers);
    peers.send = (to, message) => {
      this.#recordMessage(to, message);
      send(to, message);
    };
  }

  /** Each request has its own connection, so that none waits for an earlier one. */
  produce(value: string): void {
    const request = { ...produceRequest(batchOf([value])), timeoutMs: 30_000 };
    this.#values.set(this.send("Produce", 9, request, 2 + this.#values.size), value);
    this.runUntilIdle();
  }

  consume(): void {
    const { errorCode, records } = fetchPartition(this, 0) ?? fail("the fetch has no response");
    const values = valuesOf(records ?? noBytes).join(" ");
    const text = errorCode === 0 ? `records=[${values}]` : errorNameOf(errorCode);
    this.#recorder.event(`${this.machine.id} -> client`, text);
  }

  override step(input: Input): void {
    const { image } = this.machine.cluster;
    const hasPartition = image.partitionCount > 0;
    if (hasPartition) this.#recorder.state("metadata", describeMetadata(image));
    super.step(input);
    const replica = hasPartition ? this.#describeReplica() : null;
    if (replica !== null) this.#recorder.state(`node ${this.machine.id}`, replica);
    for (const [route, text] of this.#sent.splice(0)) this.#recorder.event(route, text);
  }

  override propose(request: number, command: Command): void {
    this.#sent.push([
      `${this.machine.id} -> controller`,
      `${command.kind} ${describeFields(command)}`,
    ]);
    super.propose(request, command);
  }

  override reply(call: Call, response: unknown): void {
    super.reply(call, response);
    const value = this.#values.get(call);
    if (value === undefined) return;
    const { partitions } = elementAt((response as ProduceResponse).topics, 0);
    const { errorCode, baseOffset } = elementAt(partitions, 0);
    const text =
      errorCode === 0 ? `has offset ${baseOffset}` : `fails with ${errorNameOf(errorCode)}`;
    this.#sent.push([`${this.machine.id} -> client`, `${value} ${text}`]);
  }

  #recordMessage(to: NodeId, message: AnyMessage): void {
    if (!isReplicationMessage(message) || message.kind.startsWith("window-")) return;
    const { id, cluster } = this.machine;
    const isLost =
      this.cluster.nodes.get(to)?.loop.isStopped === true ||
      cluster.network.isBlocked(addressOf(id, "data"), addressOf(to, "data"));
    const text = `${message.kind} ${describeFields(message)}${isLost ? " (lost)" : ""}`;
    this.#sent.push([`${id} -> ${to}`, text]);
  }

  /** Null until the process has opened the partition. */
  #describeReplica(): string | null {
    const member = this.node.broker.partitions.roles.replicator?.member;
    if (member?.epochsOf(slot) === undefined) return null;
    const { fence, highWatermark } = member.replicaOf(slot);
    const log = this.store.streamOf(slot).batches.map(({ base, bytes, position }) => {
      return `${base}:${valuesOf(bytes).join()}${position > this.store.durable ? "*" : ""}`;
    });
    return `fence=${fence} highWatermark=${highWatermark} log=[${log.join(" ")}]`;
  }
}

function valuesOf(batches: Uint8Array): string[] {
  const values: string[] = [];
  readValues(batches, (value) => {
    values.push(Buffer.from(value).toString());
    return null;
  });
  return values;
}

function describeMetadata(image: ClusterImage): string {
  const epochs = listEpochs(image.epochsOf(slot)).map(({ epoch, state, start, end }) => {
    return `${epoch}:${state}${start < 0 ? "" : `[${start},${end < 0 ? "" : end})`}`;
  });
  const marks = [...image.nodes()].flatMap(({ node, state, isLimbo, isUnproven }) =>
    Object.entries({
      [state]: state !== "active",
      limbo: isLimbo,
      unproven: isUnproven,
      gap: image.gaps.find(slot, node) !== undefined,
    }).flatMap(([mark, isSet]) => (isSet ? `${mark}=${node}` : [])),
  );
  const isr = new ReplicaStates(image).of(slot).isrNodes.toSorted((a, b) => a - b);
  return [`leader=${image.leaderOf(slot)}`, ...epochs, `isr=[${isr.join(" ")}]`, ...marks].join(
    " ",
  );
}

function describeFields(fields: object): string {
  return Object.entries(fields)
    .flatMap(([name, value]) => {
      const isEmpty = Array.isArray(value) && value.length === 0;
      if (hiddenFields.test(name) || isEmpty || (rareFields.test(name) && !value)) return [];
      return `${name}=${describeValue(value)}`;
    })
    .join(" ");
}

function describeValue(value: unknown): string {
  if (value instanceof Uint8Array) return valuesOf(value).join();
  if (value instanceof Float64Array) return `[${offsetsOf(value).join(" ")}]`;
  if (Array.isArray(value)) return value.map(describeValue).join();
  return typeof value === "object" && value !== null ? `{${describeFields(value)}}` : String(value);
}

/** A digest's entries can cover several batches. Each batch of a transcript has one record. */
function offsetsOf(digest: Float64Array): number[] {
  const offsets: number[] = [];
  for (let at = 0; at < digest.length; at += digestStride) {
    const [base = 0, count = 0] = digest.subarray(at);
    for (let offset = base; offset < base + count; offset += 1) offsets.push(offset);
  }
  return offsets;
}
