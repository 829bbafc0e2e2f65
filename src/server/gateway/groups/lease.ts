// A lease on the records of one poll. Its ID contains the offset commit that acknowledges them, so
// any node can accept it. It needs no signature, because the commit runs as the caller.

import { type Static, Type } from "@sinclair/typebox";
import { Value } from "@sinclair/typebox/value";
import { partitionsMax } from "../../../limits/limits.ts";
import { isFenced } from "../../../membership/membership.ts";
import { Problem } from "../problems.ts";
import type { Session } from "../session.ts";
import { commitOffsets, fetchStableOffsets } from "./requests.ts";
import { checkResult } from "../../../admin/admin.ts";

const natural = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const leaseSchema = Type.Object({
  group: Type.String(),
  topic: Type.String(),
  topicId: Type.String(),
  member: Type.Object({ id: Type.String(), epoch: natural }),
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
  const committed = await fetchStableOffsets(session, group, topic, [
    ...new Set(lease.ends.map(({ partition }) => partition)),
  ]);
  const ends = lease.ends.filter(
    ({ partition, offset }) => (committed.get(partition) ?? -1) < offset,
  );
  if (ends.length === 0) return;
  if (Date.now() > lease.expiresAt) throw expired("leaseMs has passed");
  const errorCode = await commitOffsets(session, group, lease.member, [[topic, ends]]);
  if (isFenced(errorCode)) throw expired("the node that granted it no longer has its partitions");
  checkResult(session, { errorCode }, `group ${group}`);
}

function expired(reason: string): Problem {
  return new Problem(
    "lease-expired",
    `the lease has ended because ${reason}. Poll again to receive the unacknowledged records.`,
  );
}
