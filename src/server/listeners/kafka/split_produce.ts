// A Produce request that is larger than a node has memory for. The broker gets its pieces as pipelined
// Produce requests, and the client gets one response for all of them (ADR 157).

import type { ProduceResponse } from "../../../../proto/kafka/00_produce.ts";
import type { RequestHeader } from "../../../wire/frame.ts";
import { ProduceSplitter } from "../../../wire/produce_splitter.ts";

type TopicResult = ProduceResponse["topics"][number];

export class SplitProduce {
  readonly header: RequestHeader;
  readonly splitter: ProduceSplitter;
  /** Of all pieces so far. The limit applies to the whole request, because its results add up. */
  elementCount = 0;
  /** With acks=0, why a piece has failed. The connection closes once all pieces have run. */
  closeReason: string | null = null;
  /** By the `order` of each piece's call, ascending. Null until the broker responds, and with acks=0. */
  readonly #responses = new Map<number, ProduceResponse | null>();
  #pendingCount = 0;
  #hasLastPiece = false;

  constructor(header: RequestHeader, batchBytesMax: number) {
    this.header = header;
    this.splitter = new ProduceSplitter(header.apiVersion, batchBytesMax);
  }

  get isComplete(): boolean {
    return this.#pendingCount === 0 && this.#hasLastPiece;
  }

  addPiece(order: number, isLast: boolean): void {
    this.#responses.set(order, null);
    this.#pendingCount += 1;
    this.#hasLastPiece = isLast;
  }

  /** Returns the response to the whole request once every piece has its own, and otherwise null. */
  addResponse(order: number, response: ProduceResponse | null): ProduceResponse | null {
    this.#responses.set(order, response);
    this.#pendingCount -= 1;
    if (!this.isComplete || response === null) return null;
    const pieces = [...this.#responses.values()].filter((piece) => piece !== null);
    const endpoints = pieces.flatMap(({ nodeEndpoints }) => nodeEndpoints);
    return {
      topics: joinTopics(pieces.flatMap(({ topics }) => topics)),
      throttleTimeMs: 0,
      nodeEndpoints: [...new Map(endpoints.map((each) => [each.nodeId, each])).values()],
    };
  }
}

/** Clients expect each topic once, and a topic can span pieces. */
function joinTopics(parts: readonly TopicResult[]): TopicResult[] {
  const topics: (TopicResult & { partitions: TopicResult["partitions"][number][] })[] = [];
  for (const { name, topicId, partitions } of parts) {
    const last = topics.at(-1);
    if (last?.name === name && last.topicId === topicId) last.partitions.push(...partitions);
    else topics.push({ name, topicId, partitions: [...partitions] });
  }
  return topics;
}
