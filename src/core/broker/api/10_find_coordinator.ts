// FindCoordinator (10), v0-6: returns the coordinator of a group or transactional id. v4+ batches
// keys. The first request creates the coordinator's topic and waits for it.
//
// Errors per key: COORDINATOR_NOT_AVAILABLE, UNSUPPORTED_VERSION (share state), INVALID_REQUEST
// (unknown key type).

import type {
  FindCoordinatorRequest,
  FindCoordinatorResponse,
} from "../../../../proto/kafka/10_find_coordinator.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, nodeId, type NodeId, type None, type Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { addressOf } from "./admin.ts";

const batchedKeysSince = 4;
const shareGroupsSince = 6;
/** The field's default in versions that lack it. */
const absentNode = nodeId(0);
const KeyType = { group: 0, transaction: 1, share: 2 } as const;

type FindCall = Call<FindCoordinatorRequest, FindCoordinatorResponse>;
type Coordinator = FindCoordinatorResponse["coordinators"][number];

function handle(broker: Broker, call: FindCall): void {
  // Drop duplicates, because a response entry is much larger than its key.
  const keys =
    call.version >= batchedKeysSince
      ? [...new Set(call.request.coordinatorKeys)]
      : [call.request.key];
  const reply = (entries: readonly Coordinator[]): void =>
    broker.reply(call, response(call.version, entries));
  const error = keyTypeError(call);
  if (error !== null) return reply(keys.map((key) => errorEntry(key, error.code, error.message)));
  const runtime = call.request.keyType === KeyType.group ? broker.groups : broker.transactions;
  const type = call.request.keyType === KeyType.group ? "Group" : "TransactionalId";
  const denied = keys.map((key) => {
    const denial = broker.access.check(call, type, key);
    return denial && errorEntry(key, denial.code, denial.message);
  });
  if (denied.every((entry) => entry !== null)) return reply(denied);
  runtime.whenTopicExists((code) => {
    const entryOf = (key: string): Coordinator =>
      code === ErrorCode.NONE
        ? find(broker, call, key, runtime.slotOf(key))
        : errorEntry(key, code, `${runtime.topic} could not be created yet; see the broker log`);
    reply(keys.map((key, i) => denied[i] ?? entryOf(key)));
  });
}

function keyTypeError(call: FindCall): { readonly code: number; readonly message: string } | null {
  switch (call.request.keyType) {
    case KeyType.group:
    case KeyType.transaction:
      return null;
    case KeyType.share:
      if (call.version >= shareGroupsSince)
        return {
          code: ErrorCode.UNSUPPORTED_VERSION,
          message:
            "there is no share coordinator; the group coordinator stores the state of share groups",
        };
      break;
    default:
      break;
  }
  return { code: ErrorCode.INVALID_REQUEST, message: "unknown key type" };
}

/** The coordinator is the leader of the partition that stores the key. */
function find(broker: Broker, call: FindCall, key: string, slot: Slot | undefined): Coordinator {
  const leader = slot === undefined ? null : broker.availability.statuses().leaderOf(slot);
  if (leader === null)
    return errorEntry(
      key,
      ErrorCode.COORDINATOR_NOT_AVAILABLE,
      "the coordinator's partition has no leader",
    );
  if (leader === broker.settings.nodeId)
    return coordinatorEntry(key, leader, call.host, call.port, ErrorCode.NONE, null);
  const node = broker.image.nodeOf(leader);
  const address = node && addressOf(broker, call, node);
  if (!address)
    return errorEntry(
      key,
      ErrorCode.COORDINATOR_NOT_AVAILABLE,
      "the coordinator has no address on this listener",
    );
  return coordinatorEntry(key, leader, address.host, address.port, ErrorCode.NONE, null);
}

function errorEntry(key: string, code: number, message: string): Coordinator {
  return coordinatorEntry(key, none, "", -1, code, message);
}

function coordinatorEntry(
  key: string,
  node: NodeId | None,
  host: string,
  port: number,
  errorCode: number,
  errorMessage: string | null,
): Coordinator {
  return { key, nodeId: node, host, port, errorCode, errorMessage };
}

function response(version: number, entries: readonly Coordinator[]): FindCoordinatorResponse {
  const [first] = entries;
  const isBatched = version >= batchedKeysSince;
  return {
    throttleTimeMs: 0,
    errorCode: isBatched ? ErrorCode.NONE : (first?.errorCode ?? ErrorCode.NONE),
    errorMessage: isBatched ? null : (first?.errorMessage ?? null),
    nodeId: isBatched ? absentNode : (first?.nodeId ?? none),
    host: isBatched ? "" : (first?.host ?? ""),
    port: isBatched ? 0 : (first?.port ?? 0),
    coordinators: isBatched ? entries : [],
  };
}

export const findCoordinator = defineHandler<FindCoordinatorRequest, FindCoordinatorResponse>(
  "FindCoordinator",
  handle,
);
