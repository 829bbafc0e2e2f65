// Applies the rules of api_rules.ts to calls, and reports denials to the audit log.
//
// Every request is checked when it starts. A read that waits is checked again before it returns data:
// `hasLostGrant` covers the APIs that can run twice, and Fetch, ShareFetch, JoinGroup and SyncGroup
// repeat their own check. The listeners withhold the response if the login has ended. A write that
// waits is not checked again, as in Kafka, except for metadata changes, which could restore access.

import {
  type AclOperation,
  aclOperations,
  type Action,
  clusterResource,
  Denial,
  type GuardedType,
} from "../../../contracts/access/acls.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { auditBacklogBytesMax } from "../../../limits/limits.ts";
import type { Call, Caller } from "../../../contracts/host/node_contract.ts";
import { codeOf } from "../../../wire/acls.ts";
import { apiOf } from "../../../wire/apis.ts";
import { defaultOf, isPresent, membersOf } from "../../../wire/layout.ts";
import { needsOwnAcl } from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";

export interface ApiError {
  readonly errorCode: number;
  readonly errorMessage: string;
}

export interface Rule<Q, R> {
  /** Checked in order before the handler runs. The first denial fails the whole request. */
  requires?(request: Q, version: number): readonly Action[];
  /** The fields of that failure's response, besides its top-level error and the defaults. */
  denied?(request: Q, error: ApiError, version: number): Partial<R>;
  /** Needed on each resource in the request or the listing. The handler applies it through `Access`. */
  readonly each?: Partial<Record<GuardedType, AclOperation>>;
  /** This operation on the cluster is sufficient in place of the above. */
  readonly orCluster?: AclOperation;
  /** The request is an admin change, which the audit log records. */
  readonly isAudited?: true;
  /** The request reads or writes the records of the topics on which it needs Read or Write. */
  readonly usesRecords?: true;
  /** The request changes a group's state without being audited. */
  readonly changesGroup?: true;
  /**
   * The request changes nothing, and its response may wait. If the caller loses a permission that it
   * has used, the broker discards the response and runs the request again.
   */
  readonly isRepeatable?: true;
}

/** By API key. */
export type RulesByKey = ReadonlyMap<number, Rule<unknown, object> & { readonly api: string }>;

const configOperations = ["DescribeConfigs", "AlterConfigs"] as const;
const supportedOperations = {
  Topic: ["Read", "Write", "Create", "Delete", "Alter", "Describe", ...configOperations],
  Group: ["Read", "Delete", "Describe", ...configOperations],
  Cluster: ["Create", "Alter", "Describe", "ClusterAction", "IdempotentWrite", ...configOperations],
} as const;

const auditIsBehind = {
  code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  message: "the audit log has not written earlier changes yet; retry later",
};

const tooLargeToAudit = {
  code: ErrorCode.POLICY_VIOLATION,
  message: `the request could take over ${auditBacklogBytesMax} bytes in the audit log; split it into smaller requests`,
};

/** An upper bound for the strings in `value`. A line escapes twice, so a character takes up to 7 bytes. */
function auditedBytesOf(value: unknown): number {
  if (typeof value === "string") return value.length * (/[^ -~]|["\\]/.test(value) ? 7 : 1);
  if (typeof value !== "object" || value === null) return 0;
  return Object.values(value).reduce((sum: number, field) => sum + auditedBytesOf(field), 0);
}

export class Access {
  readonly #host: Environment;
  readonly #rules: RulesByKey;
  readonly #auditsTopics: boolean;
  /** The last `check` of this step. Handlers repeat it for each partition of a topic. */
  #last: {
    call: Call;
    type: GuardedType;
    name: string;
    version: number;
    denial: Denial | null;
  } | null = null;
  /** What each repeatable call has been allowed, since that version of the ACLs. */
  readonly #grants = new WeakMap<Call, { readonly version: number; readonly actions: Action[] }>();

  constructor(host: Environment, rules: RulesByKey) {
    this.#host = host;
    this.#rules = rules;
    this.#auditsTopics = host.settings.auditsTopicAccess === true;
  }

  ruleOf({ apiKey }: Pick<Call, "apiKey">) {
    const rule = this.#rules.get(apiKey);
    assert(rule !== undefined, "every API has an access rule");
    return rule;
  }

  /** Checks what the whole request requires. If that is denied, responds and returns false. */
  admit(call: Call): boolean {
    const rule = this.ruleOf(call);
    const { effects, image } = this.#host;
    // The other changes have no response for a whole request, so `ClientProposals` rejects them.
    const isLimited = rule.isAudited === true && rule.requires !== undefined && call.apiKey >= 0;
    if (isLimited && this.checkAuditBacklog(call) !== null) {
      effects.reply(call, this.#deniedResponse(call, auditIsBehind));
      return false;
    }
    if (!image.authorizer.isEnabled) return this.#onAdmitted(call);
    if (rule.isRepeatable) {
      this.#grants.set(call, { version: image.authorizer.version, actions: [] });
      // A cached result of the call's previous run would not be recorded.
      this.#last = null;
    }
    const actions = rule.requires?.(call.request, call.version);
    const denied = actions?.find((action) => !this.isAllowed(call, action));
    if (denied === undefined) return this.#onAdmitted(call);
    effects.reply(call, this.#deniedResponse(call, this.deny(call, denied)));
    return false;
  }

  #onAdmitted(call: Call): true {
    if (!this.#auditsTopics) return true;
    const rule = this.ruleOf(call);
    for (const action of (rule.usesRecords && rule.requires?.(call.request, call.version)) || [])
      this.#auditUse(call, action);
    return true;
  }

  /** Records a read that a permission on the cluster has allowed, in place of one on the topic. */
  auditRead(call: Call, topic: string): void {
    if (this.#auditsTopics) this.#auditUse(call, ["Read", "Topic", topic]);
  }

  /** A name that no topic has is left out, so that a client cannot fill the log with such names. */
  #auditUse(call: Call, [operation, type, topic]: Action): void {
    const { api, usesRecords } = this.ruleOf(call);
    const { effects, image } = this.#host;
    if (usesRecords && type === "Topic" && image.topicByName(topic) !== undefined)
      effects.recordAudit(operation === "Write" ? "topic-write" : "topic-read", call, {
        api,
        topic,
      });
  }

  /** Whether a repeatable call has lost a permission that it has used since `admit`. */
  hasLostGrant(call: Call): boolean {
    const grants = this.#grants.get(call);
    if (grants === undefined || grants.version === this.#host.image.authorizer.version)
      return false;
    return grants.actions.some((action) => !this.#evaluate(call, action));
  }

  /** Returns an error while the audit log is behind on the caller's changes. */
  checkAuditBacklog(call: Call): Pick<Denial, "code" | "message"> | null {
    return this.#host.effects.auditBacklogOf(call) > auditBacklogBytesMax ? auditIsBehind : null;
  }

  /** For a request with config values, which are audited in full and must fit in the log's buffer. */
  checkAuditSize(call: Call): Pick<Denial, "code" | "message"> | null {
    return auditedBytesOf(call.request) > auditBacklogBytesMax ? tooLargeToAudit : null;
  }

  /** Checks one resource that the request names. Returns null if it is allowed. */
  check(call: Call, type: GuardedType, name = clusterResource): Denial | null {
    const { isEnabled, version } = this.#host.image.authorizer;
    if (!isEnabled && !this.#auditsTopics) return null;
    const last = this.#last?.version === version ? this.#last : null;
    if (last?.call === call && last.type === type && last.name === name) return last.denial;
    const action = this.#actionOf(call, type, name);
    const denial = !isEnabled || this.isAllowed(call, action) ? null : this.deny(call, action);
    if (denial === null && this.#auditsTopics) this.#auditUse(call, action);
    this.#last = { call, type, name, version, denial };
    return denial;
  }

  /** For a waiting read or admin change. The predicate is false once its login has ended. */
  watchLogin(call: Call): () => boolean {
    // A forwarded request has no identity, but its user's incarnation changes with a deletion.
    const userOf = () => this.#host.image.users.incarnationOf(call.principal.slice("User:".length));
    const user = userOf();
    return () => call.identity?.isValid() !== false && (user === undefined || userOf() === user);
  }

  /** For a JoinGroup or SyncGroup request that has waited, and has kept only its group ID. */
  canReadGroup(call: Call<{ readonly groupId: string }>): boolean {
    const action = ["Read", "Group", call.request.groupId] as const;
    if (!this.#host.image.authorizer.isEnabled || this.isAllowed(call, action)) return true;
    this.deny(call, action);
    return false;
  }

  /** Like `check`, for listings. Hiding a resource is not audited. */
  isVisible(call: Call, type: GuardedType, name: string): boolean {
    return (
      !this.#host.image.authorizer.isEnabled ||
      this.isAllowed(call, this.#actionOf(call, type, name))
    );
  }

  /** Whether the action, or else the operation `orCluster` on the cluster, is allowed. */
  isAllowed(call: Call, action: Action, orCluster?: AclOperation): boolean {
    const isAllowed = this.#evaluate(call, action, orCluster);
    if (isAllowed) this.#grants.get(call)?.actions.push(action);
    return isAllowed;
  }

  #evaluate(
    call: Call,
    [operation, type, name]: Action,
    orCluster = this.ruleOf(call).orCluster,
  ): boolean {
    const { authorizer } = this.#host.image;
    if (authorizer.isAllowed(call, operation, type, name)) return true;
    if (orCluster === undefined || needsOwnAcl(operation, type, name)) return false;
    return authorizer.isAllowed(call, orCluster, "Cluster", clusterResource);
  }

  /** Records a denial in the audit log. */
  deny(call: Call, action: Action): Denial {
    const [operation, resourceType, resourceName] = action;
    const { api } = this.ruleOf(call);
    this.#host.effects.recordAudit("authorization-denied", call, {
      api,
      operation,
      resourceType,
      resourceName,
    });
    return new Denial(call.principal, action);
  }

  /** One bit for each allowed operation, by its code (KIP-430). 0 unless Describe is allowed. */
  authorizedOperations(
    caller: Caller,
    type: keyof typeof supportedOperations,
    name = clusterResource,
  ): number {
    const { authorizer } = this.#host.image;
    if (!authorizer.isAllowed(caller, "Describe", type, name)) return 0;
    let bits = 0;
    for (const operation of supportedOperations[type])
      if (authorizer.isAllowed(caller, operation, type, name))
        bits |= 1 << codeOf(aclOperations, operation);
    return bits;
  }

  endStep(): void {
    this.#last = null;
  }

  #actionOf(call: Call, type: GuardedType, name: string): Action {
    const operation = this.ruleOf(call).each?.[type];
    assert(operation !== undefined, "a handler checks only the resource types of its rule");
    return [operation, type, name];
  }

  /** A gateway API has no schema, and responds with the denial itself. */
  #deniedResponse(call: Call, denial: Pick<Denial, "code" | "message">): object {
    const api = apiOf(call.apiKey);
    if (api === undefined) return denial;
    const error = { errorCode: denial.code, errorMessage: denial.message };
    const fields: Record<string, unknown> = {
      ...error,
      ...this.ruleOf(call).denied?.(call.request, error, call.version),
    };
    return Object.fromEntries(
      membersOf(api.response.root.spec).map(([name, field]) => [
        name,
        name in fields && isPresent(field, call.version) ? fields[name] : defaultOf(field),
      ]),
    );
  }
}
