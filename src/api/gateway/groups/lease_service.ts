// Serves LeasePartitions as the HTTP client that caused it, and starts the members that it needs.

import { LeaseAction } from "../../../../proto/records/lease_partitions.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type {
  ApiRequest,
  RequestBody,
  RequestResult,
  ResponseBody,
} from "../../../server/requests/request.ts";
import type { Gateway } from "../gateway.ts";
import { Problem } from "../problems.ts";
import { Session } from "../session.ts";
import { currentTopic, findUncommitted } from "./lease.ts";
import { LeaseMember, memberBytesOf, memberUnavailable } from "./lease_member.ts";

type Request = RequestBody<"LeasePartitions">;
type Response = ResponseBody<"LeasePartitions">;

const blankResponse: Response = {
  errorCode: ErrorCode.NONE,
  slug: "",
  detail: "",
  isApplied: true,
  memberId: "",
  memberEpoch: 0,
  expiresAt: 0,
  free: [],
};

export class LeaseService {
  readonly #gateway: Gateway;
  readonly #members = new Map<string, LeaseMember>();

  constructor(gateway: Gateway) {
    this.#gateway = gateway;
  }

  async submit({
    caller,
    body,
  }: ApiRequest<"LeasePartitions">): Promise<RequestResult<"LeasePartitions">> {
    // The sender checks the login. A member's heartbeats outlast the token of any one poll.
    const session = new Session(this.#gateway, caller);
    session.release();
    try {
      return { kind: "response", body: { ...blankResponse, ...(await this.#run(session, body)) } };
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      const { slug, message: detail, extra } = error;
      if (slug === "shutting-down") return { kind: "unreachable" };
      const errorCode = Number(extra["kafkaCode"] ?? ErrorCode.UNKNOWN_SERVER_ERROR);
      return { kind: "response", body: { ...blankResponse, errorCode, slug, detail } };
    }
  }

  async #run(session: Session, request: Request): Promise<Partial<Response>> {
    const { groupId, partitions, token } = request;
    session.authorize("Read", "Group", groupId);
    // Joining needs only Describe, and would take partitions that this caller cannot read.
    session.authorize("Read", "Topic", request.topic);
    const topic = currentTopic(session, { name: request.topic, id: request.topicId });
    const member = (): LeaseMember => this.#memberFor(session, groupId, topic);
    switch (request.action) {
      case LeaseAction.list:
        return { free: await member().list(session) };
      case LeaseAction.lease:
        return (
          (await member().lease(session, partitions, token, request.leaseMs)) ?? {
            isApplied: false,
          }
        );
      case LeaseAction.skip:
        return { isApplied: await member().skip(session, partitions) };
      case LeaseAction.acknowledge: {
        const running = this.#members.get(this.#keyOf(groupId, topic));
        if (await running?.acknowledge(session, partitions, token)) return {};
        // A repeated acknowledgment must not join the group.
        const open = await findUncommitted(session, groupId, topic, partitions);
        if (open.length === 0 || (await member().acknowledge(session, open, token))) return {};
        // A concurrent attempt may have been faster.
        return { isApplied: (await findUncommitted(session, groupId, topic, open)).length === 0 };
      }
      case LeaseAction.release: {
        const empty = partitions.map((each) => ({ ...each, end: each.start }));
        return { isApplied: await member().acknowledge(session, empty, token) };
      }
      default:
        return { isApplied: false };
    }
  }

  /** Unhashed, the key would be a second copy of the group ID. */
  #keyOf(group: string, topic: Topic): string {
    return Bun.SHA256.hash(`${topic.id} ${group}`, "base64");
  }

  #memberFor(session: Session, group: string, topic: Topic): LeaseMember {
    const gateway = this.#gateway;
    const coordinator = gateway.coordinatorOf(group);
    if (coordinator?.node !== gateway.nodeId) throw memberUnavailable(group);
    const key = this.#keyOf(group, topic);
    const existing = this.#members.get(key);
    if (existing !== undefined) return existing;
    gateway.admitStream(session.owner, memberBytesOf(group, topic));
    const member = new LeaseMember(session, group, topic, coordinator, () =>
      this.#members.delete(key),
    );
    this.#members.set(key, member);
    return member;
  }
}
