// A lease on the records of one poll. Its ID contains the offset commit that acknowledges them, so
// any node can accept it. It needs no signature, because the commit runs as the caller.

import { type Static, Type } from "@sinclair/typebox";
import { Value } from "@sinclair/typebox/value";
import { LeaseAction } from "../../../../proto/records/lease_partitions.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { partitionsMax } from "../../../limits/limits.ts";
import type { RequestBody, ResponseBody } from "../../../server/requests/request.ts";
import { partitionOf, Problem, problemOf } from "../problems.ts";
import type { Session } from "../session.ts";

type Request = RequestBody<"LeasePartitions">;

const timeoutReason = "leaseMs has passed";
const reassignedReason = "its partitions were reassigned";
const natural = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const leaseSchema = Type.Object({
  group: Type.String(),
  topic: Type.String(),
  topicId: Type.String(),
  token: Type.String({ maxLength: 16 }),
  /** Unix ms. */
  expiresAt: natural,
  /** The next offset of each leased partition. */
  ends: Type.Array(
    Type.Object({
      partition: Type.Integer({ minimum: 0, maximum: partitionsMax }),
      offset: natural,
    }),
  ),
});

export type Lease = Static<typeof leaseSchema>;

export function encodeLease(lease: Lease): string {
  return Buffer.from(JSON.stringify(lease)).toString("base64url");
}

function decodeLease(id: string): Lease | null {
  const bytes = Buffer.from(id, "base64url");
  try {
    const lease: unknown = JSON.parse(bytes.toString());
    return Value.Check(leaseSchema, lease) ? lease : null;
  } catch {
    return null;
  }
}

/** Commits the lease's offsets, unless the group is already there. Throws `lease-expired`. */
export async function acknowledge(session: Session, group: string, id: string): Promise<void> {
  const lease = decodeLease(id);
  if (lease?.group !== group)
    throw new Problem(
      "validation",
      `this is not a lease of group "${group}". Send the "lease" value of a poll response.`,
      { pointer: "/lease" },
    );
  const topic = session.topic(lease.topic);
  if (topic.id !== lease.topicId) throw expired("its topic was deleted");
  // The client can edit its lease, so a partition may be repeated.
  const ends = new Map(
    lease.ends.map(({ partition, offset }) => [partitionOf(topic, partition), offset]),
  );
  const partitions = Array.from(ends, ([partition, end]) => ({ partition, start: end, end }));
  if (partitions.length === 0) return;
  const request = { action: LeaseAction.acknowledge, token: lease.token, partitions };
  if ((await requestLease(session, group, topic, request)).isApplied) return;
  throw expired(Date.now() >= lease.expiresAt ? timeoutReason : reassignedReason);
}

/** Sends LeasePartitions to the group's coordinator, and throws the problem that it reports. */
export async function requestLease(
  session: Session,
  groupId: string,
  topic: Pick<Topic, "name" | "id">,
  fields: Pick<Request, "action"> & Partial<Request>,
): Promise<ResponseBody<"LeasePartitions">> {
  const response = await session.request("LeasePartitions", {
    groupId,
    topic: topic.name,
    topicId: topic.id,
    token: "",
    leaseMs: 0,
    partitions: [],
    isStart: false,
    ...fields,
  });
  if (response.errorCode === ErrorCode.NONE) return response;
  throw problemOf(response.errorCode, response.detail);
}

/** Returns the newest metadata of a topic. Throws `unknown-topic` if it was deleted. */
export function currentTopic(session: Session, { name, id }: Pick<Topic, "name" | "id">): Topic {
  const topic = session.topic(name);
  if (topic.id === id) return topic;
  const detail = `topic "${name}" was deleted and created again. Repeat the poll.`;
  throw new Problem("unknown-topic", detail, { kafkaCode: ErrorCode.UNKNOWN_TOPIC_ID });
}

function expired(reason: string): Problem {
  return new Problem(
    "lease-expired",
    `the lease has ended because ${reason}. Poll again to receive the unacknowledged records.`,
  );
}
