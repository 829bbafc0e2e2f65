// Merges the Produce requests that one client sends for one topic and leader in a turn. Each batch
// remains an entry with its own result, so the router retries or fails it alone. Our Produce
// handler accepts several entries for one partition, and responds to them in order.

import { elementAt } from "../../base/arrays.ts";
import { type NodeId, none } from "../../base/ids.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { batchCodec, batchHeaderBytes } from "../../wire/batch.ts";
import type { ApiRequest, RequestResult } from "../../server/requests/request.ts";

type Request = ApiRequest<"Produce">;
type Result = RequestResult<"Produce">;
type Send = (node: NodeId, request: Request) => Promise<Result>;

/** A larger request saves little, and takes a large part of a time slice. */
const mergedBytesMax = 256 * 1024;
const mergedBatchesMax = 128;

interface Group {
  readonly key: string;
  readonly node: NodeId;
  readonly parts: { readonly request: Request; readonly resolve: (result: Result) => void }[];
  bytes: number;
}

/** Equal for callers with the same ACLs, quotas and trace, whose logins end together. */
export function callerKeyOf(caller: Request["caller"]): string {
  const { principal, clientAddress, traceparent, identity } = caller;
  // Both the principal and the header can contain spaces.
  const login = `${identity?.mechanism} ${identity?.expiresAt} ${principal.length} ${principal}`;
  return `${clientAddress} ${login} ${traceparent}`;
}

export class ProduceMerger {
  readonly #send: Send;
  readonly #groups = new Map<string, Group>();
  /** By session and leader: the group of its latest batch, which its next batch must not overtake. */
  readonly #latest = new Map<Request["caller"], Map<NodeId, Group>>();

  /** `send` must not reject. */
  constructor(send: Send) {
    this.#send = send;
  }

  /** `request` has one batch. Those with the same `caller` object reach a node in call order. */
  send(node: NodeId, request: Request): Promise<Result> {
    const { caller, body, atMostOnce } = request;
    // A response waits for all of its batches, and a topic without a quorum must not delay others.
    const { topicId } = elementAt(body.topics, 0);
    const key = `${node} ${topicId} ${body.acks} ${atMostOnce} ${callerKeyOf(caller)}`;
    const bytes = mergeableBytesOf(request);
    const previous = this.#latest.get(caller)?.get(node);
    if (previous !== undefined && (bytes === null || previous.key !== key)) this.#flush(previous);
    if (bytes === null) return this.#send(node, request);

    if (this.#latest.size === 0) setImmediate(() => this.#flushAll());
    const group = this.#groups.get(key) ?? { key, node, parts: [], bytes: 0 };
    this.#groups.set(key, group);
    this.#latest.set(
      caller,
      (this.#latest.get(caller) ?? new Map<NodeId, Group>()).set(node, group),
    );
    return new Promise((resolve) => {
      group.parts.push({ request, resolve });
      group.bytes += bytes;
      if (group.bytes >= mergedBytesMax || group.parts.length >= mergedBatchesMax)
        this.#flush(group);
    });
  }

  #flushAll(): void {
    const groups = [...this.#groups.values()];
    this.#groups.clear();
    this.#latest.clear();
    for (const group of groups) this.#flush(group);
  }

  #flush(group: Group): void {
    group.bytes = 0;
    // A user that was deleted and created again has both valid and ended logins.
    const parts = group.parts.splice(0).filter(({ request, resolve }) => {
      const isRevoked = request.caller.identity?.isValid() === false;
      if (isRevoked) resolve({ kind: "revoked" });
      return !isRevoked;
    });
    const first = parts[0]?.request;
    if (first === undefined) return;
    const topics = parts.map(({ request }) => elementAt(request.body.topics, 0));
    void this.#send(group.node, { ...first, body: { ...first.body, topics } }).then((result) => {
      for (const [i, { resolve }] of parts.entries()) resolve(resultAt(result, i));
    });
  }
}

/** Null if the batch is sent alone. An expected offset and the decompression limit are per request. */
function mergeableBytesOf({ body, expectedEnd = none }: Request): number | null {
  const { records } = elementAt(elementAt(body.topics, 0).partitions, 0);
  if (expectedEnd !== none || records === null || records.length < batchHeaderBytes) return null;
  return records.length < mergedBytesMax && batchCodec(records) === Codec.none
    ? records.length
    : null;
}

function resultAt(result: Result, index: number): Result {
  if (result.kind !== "response") return result;
  const topics = [elementAt(result.body.topics, index)];
  return { kind: "response", body: { ...result.body, topics } };
}
