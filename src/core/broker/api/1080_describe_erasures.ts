// DescribeErasures (1080), v0, a Pyralog extension: finds the last erasure marker of each key in one
// partition, and says how far it has come. The partition's leader serves it.
//
// Errors: TOPIC_AUTHORIZATION_FAILED (neither Read nor Delete), UNKNOWN_TOPIC_OR_PARTITION,
// POLICY_VIOLATION (the topic is not erasable), INVALID_REQUEST (too many keys), NOT_LEADER_OR_FOLLOWER,
// LEADER_NOT_AVAILABLE (no controller), OFFSET_NOT_AVAILABLE (the log cannot be searched yet).

import type {
  DescribeErasuresRequest as Request,
  DescribeErasuresResponse as Response,
} from "../../../../proto/kafka/1080_describe_erasures.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { erasureKeysMax } from "../../../contracts/operations/erasures.ts";
import { describeUnerasable } from "../../../contracts/operations/keys.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { topic, keys } = call.request;
  const { access } = broker;
  const mayDelete = access.isAllowed(call, ["Delete", "Topic", topic]);
  const denial = mayDelete ? null : access.check(call, "Topic", topic);
  if (denial !== null) return broker.reply(call, failure(denial.code, denial.message));
  if (keys.length > erasureKeysMax) {
    const message = `a request can have at most ${erasureKeysMax} keys`;
    return broker.reply(call, failure(ErrorCode.INVALID_REQUEST, message));
  }
  // The request's own keys are views of its connection's buffer.
  const copies = keys.map((key) => new Uint8Array(key));
  run(describe(broker, call, copies), (response) => broker.reply(call, response));
}

function* describe(
  broker: Broker,
  call: Call<Request>,
  keys: readonly Uint8Array[],
): Steps<Response> {
  const { image, partitions } = broker;
  const { topic: name, partition } = call.request;
  // A deposed leader could report an older marker of the key as erased.
  if (!(yield* waitFor<boolean>((done) => broker.metadataBarrier.wait(done))))
    return failure(ErrorCode.LEADER_NOT_AVAILABLE, "the controller is unavailable");
  const topic = image.topicByName(name);
  const slot = topic?.slotOf(partition);
  if (topic === undefined || slot === undefined)
    return failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, null);
  if (!topic.configs.isErasable)
    return failure(ErrorCode.POLICY_VIOLATION, describeUnerasable(name));
  const code = yield* waitFor<number>((done) => partitions.whenOpen(slot, done));
  if (code !== ErrorCode.NONE) return failure(code, null);
  const erasures = yield* partitions.erasures.describe(slot, keys, ownerOf(call));
  if (image.slotTopic(slot) !== topic || !partitions.isOpen(slot))
    return failure(ErrorCode.NOT_LEADER_OR_FOLLOWER, null);
  if (erasures === null)
    return failure(ErrorCode.OFFSET_NOT_AVAILABLE, "the leader is still searching its log");
  return {
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    partitionCount: topic.slots.length,
    wasAlwaysKeyed: topic.wasAlwaysKeyed,
    erasures,
  };
}

function failure(errorCode: number, errorMessage: string | null): Response {
  return { errorCode, errorMessage, partitionCount: 0, wasAlwaysKeyed: false, erasures: [] };
}

export const describeErasures = defineHandler<Request, Response>("DescribeErasures", handle);
