// ShareGroupDescribe (77), v1: the epochs of share groups, and their members' assignments. A repeated
// group is returned once.
//
// Errors per group: coordinator errors, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND (also for a group of
// another type), TOPIC_AUTHORIZATION_FAILED (the caller may not describe an assigned topic).

import type {
  ShareGroupDescribeRequest as Request,
  ShareGroupDescribeResponse as Response,
} from "../../../../proto/kafka/77_share_group_describe.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { describeEach } from "./69_consumer_group_describe.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  describeEach(broker, call, ({ shares }, groupId) => shares.describe(groupId));
}

export const shareGroupDescribe = defineHandler<Request, Response>("ShareGroupDescribe", handle);
