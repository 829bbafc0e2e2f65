// Sends and serves the requests between the leaders of a tracked queue and of its delay topic (ADR 400).

import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, none, type Slot } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { jobOrderCodec, type JobOrderMessage } from "../../../wire/job_order_messages.ts";
import { isRejected } from "../../../wire/rejection.ts";
import type { Environment } from "../environment.ts";
import type { PeerChannel } from "./peer_channel.ts";
import type { MessageOf } from "./peer_messages.ts";

interface Host extends Environment {
  readonly partitions: { readonly peers: PeerChannel };
}

const responseKinds = {
  sync: "synced",
  check: "checked",
  "look-up": "looked-up",
  cancel: "canceled",
} as const;

type RequestKind = keyof typeof responseKinds;
type ResponseTo<Kind extends RequestKind> = JobOrderMessage<(typeof responseKinds)[Kind]>;

interface LeaderCall<Kind extends RequestKind> {
  /** The recipient's partition. The call ends without a response once this returns undefined. */
  slotOf(): Slot | undefined;
  /** `request` is higher than that of every earlier call in this process. */
  messageOf(request: number): JobOrderMessage & { readonly kind: Kind };
  /** False for the response of a deposed leader. */
  isCurrent?(response: ResponseTo<Kind>): boolean;
  /** Gets the error code of each attempt that has failed. */
  onError?(code: number): void;
}

const resendMs = 500;
const retryMs = 50;

/** Repeats a request until the partition's leader succeeds, or else returns null. */
export function callLeader<Kind extends RequestKind>(
  host: Host,
  call: LeaderCall<Kind>,
): Steps<ResponseTo<Kind> | null> {
  const { image } = host;
  const { peers } = host.partitions;
  return waitFor((done) => {
    const finish = (response: ResponseTo<Kind> | null): void => {
      request.end();
      done(response);
    };
    const request = peers.requests.open({
      responses: ["job-order-response"],
      resendMs,
      route: () => {
        const slot = call.slotOf();
        return slot === undefined ? none : image.epochOf(slot);
      },
      send: () => {
        const slot = call.slotOf();
        if (slot === undefined) return finish(null);
        const kind = message.kind === "sync" ? "queue-request" : "delay-request";
        peers.send(image.leaderOf(slot), { kind, slot, request: request.id, body });
        request.watch(image.leaderOf(slot));
      },
      onResponse: (_, envelope: MessageOf<"job-order-response">) => {
        const found = decode(envelope.body);
        if (found?.kind === responseKinds[message.kind]) {
          const response = found as unknown as ResponseTo<Kind>; // proof: it has the kind that answers the request
          if (call.isCurrent?.(response) !== false) return finish(response);
        }
        call.onError?.(found?.kind === "failed" ? found.code : ErrorCode.NOT_LEADER_OR_FOLLOWER);
        request.resendAt = Math.min(request.resendAt, host.now + retryMs);
      },
    });
    const message = call.messageOf(request.id);
    const body = jobOrderCodec.encode(message);
    request.send();
  });
}

/** Responds with the result of `work`, which is a response or an error code. */
export function serveLeaderCall(
  host: Host,
  from: NodeId,
  envelope: MessageOf<"queue-request" | "delay-request">,
  work: (message: JobOrderMessage) => Steps<JobOrderMessage | number>,
): void {
  const { slot, request } = envelope;
  function* respond(): Steps<MessageOf<"job-order-response">> {
    const message = decode(envelope.body);
    const result = message === null ? ErrorCode.INVALID_REQUEST : yield* work(message);
    const body = jobOrderCodec.encode(
      typeof result === "number" ? { kind: "failed", code: result } : result,
    );
    return { kind: "job-order-response", slot, request, body };
  }
  host.partitions.peers.requests.serve(from, envelope, respond());
}

/** The result outlives the frame. */
function decode(body: Uint8Array): JobOrderMessage | null {
  const message = jobOrderCodec.decode(new Uint8Array(body));
  return isRejected(message) ? null : message;
}
