// ConsumerGroupDescribe (69): epochs, members and assignments of consumer groups (KIP-848). v1 adds
// the member type (KIP-1099).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int8,
  int16,
  int32,
  string,
  struct,
  uuid,
} from "../schema.ts";

const assignment = struct({
  topicPartitions: array({ topicId: uuid, topicName: string, partitions: array(int32) }),
});

export const ConsumerGroupDescribe = api("ConsumerGroupDescribe", {
  key: 69,
  versions: [0, 1],
  flexible: 0,
  request: {
    groupIds: array(string),
    includeAuthorizedOperations: bool,
  },
  response: {
    throttleTimeMs: int32,
    groups: array({
      errorCode: int16,
      errorMessage: string.nullable(),
      groupId: string,
      /** "Empty", "Assigning", "Reconciling" or "Stable". */
      groupState: string,
      groupEpoch: int32,
      /** The group epoch for which the target assignment was computed. */
      assignmentEpoch: int32,
      assignorName: string,
      members: array({
        memberId: string,
        instanceId: string.nullable(),
        rackId: string.nullable(),
        memberEpoch: int32,
        clientId: string,
        clientHost: string,
        subscribedTopicNames: array(string),
        subscribedTopicRegex: string.nullable(),
        assignment,
        targetAssignment: assignment,
        /** 0 = classic protocol, 1 = consumer protocol, -1 = unknown. */
        memberType: int8.since(1).default(-1).ignorable(),
      }),
      /** One bit per AclOperation, or -2^31 if not requested. */
      authorizedOperations: int32.default(-2147483648),
    }),
  },
});
export type ConsumerGroupDescribeRequest = RequestOf<typeof ConsumerGroupDescribe>;
export type ConsumerGroupDescribeResponse = ResponseOf<typeof ConsumerGroupDescribe>;
