// Decides whether a caller may perform an operation, by the rules of Kafka's StandardAuthorizer
// (KIP-801): a super user may do anything, a matching Deny beats any Allow, and the default is to
// deny. Decisions are not cached, so a change applies to the next request.

import { makerOf } from "../../../base/principals.ts";
import type { Acl, AclOperation, GuardedType } from "../../../contracts/access/acls.ts";
import { type Caller, internalCaller } from "../../../contracts/host/node_contract.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import { listOf } from "../configs/config_spec.ts";
import { schemasTopic } from "../image/topic_names.ts";
import { AclSet } from "./acl_set.ts";
import { mainTopicOf } from "../../../contracts/log/internal_topics.ts";
import { resultGroupOf } from "../../../contracts/log/results.ts";

const everyone = "User:*";
const noAcls: ReadonlySet<Acl> = new Set();

/** Allowing the key also allows the value. Denying it does not deny the value. */
const implied: Partial<Record<AclOperation, AclOperation>> = {
  Read: "Describe",
  Write: "Describe",
  Delete: "Describe",
  Alter: "Describe",
  AlterConfigs: "DescribeConfigs",
};

/** On `_schemas` these bypass the registry's checks, so only an ACL that names it allows them. */
const modifications: ReadonlySet<AclOperation> = new Set([
  "Create",
  "Write",
  "Delete",
  "Alter",
  "AlterConfigs",
]);

export function needsOwnAcl(operation: AclOperation, type: string, name: string): boolean {
  return name === schemasTopic && type === "Topic" && modifications.has(operation);
}

export class Authorizer {
  /** If false, everything is allowed. */
  readonly isEnabled: boolean;
  acls: AclSet;
  /** Increases when the ACLs change. Local to this image. */
  version = 0;
  readonly configuredSuperUsers: readonly string[];
  readonly #superUsers: ReadonlySet<string>;
  readonly #allowsUnprotected: boolean;
  /** The ACLs of a snapshot that is loading. Half of them could hold an Allow without its Deny. */
  #loading: AclSet | null = null;
  readonly #memoryLimit: number;
  readonly #groupsOf: (topic: string) => string;
  readonly #sourcesOf: (topic: string) => string;

  /**
   * `sourcesOf` returns the list of the topics whose dead letters a topic may hold, and `groupsOf` that of
   * the groups whose results it may hold.
   */
  constructor(
    {
      authorization,
      isAuthenticationEnabled,
      memory,
    }: Pick<Settings, "authorization" | "isAuthenticationEnabled" | "memory">,
    sourcesOf: (topic: string) => string = () => "",
    groupsOf: (topic: string) => string = () => "",
  ) {
    this.#groupsOf = groupsOf;
    this.#sourcesOf = sourcesOf;
    this.#memoryLimit = memory?.limit ?? Infinity;
    this.acls = new AclSet(this.#memoryLimit);
    const mode = authorization?.mode ?? "auto";
    this.isEnabled = mode === "auto" ? isAuthenticationEnabled === true : mode === "on";
    this.configuredSuperUsers = authorization?.superUsers ?? [];
    this.#superUsers = new Set([internalCaller.principal, ...this.configuredSuperUsers]);
    this.#allowsUnprotected = authorization?.allowsUnprotected ?? false;
  }

  apply(added: readonly Acl[], removed: readonly Acl[]): void {
    const acls = this.#loading ?? this.acls;
    for (const acl of added) acls.add(acl);
    for (const acl of removed) acls.delete(acl);
    this.version += 1;
  }

  beginSnapshot(): void {
    this.#loading = new AclSet(this.#memoryLimit);
  }

  endSnapshot(): void {
    if (this.isEnabled) this.version += 1;
    this.acls = this.#loading ?? this.acls;
    this.#loading = null;
  }

  isAllowed(
    caller: Caller,
    operation: AclOperation,
    type: GuardedType | "User",
    name: string,
  ): boolean {
    if (!this.isEnabled || this.#superUsers.has(caller.principal)) return true;
    // A write to a delay topic becomes a write to its target, so only the target's ACLs count.
    const main = type === "Topic" ? mainTopicOf(name) : null;
    if (main !== null && mainTopicOf(main) === null) {
      // Results are for those who may look their jobs up.
      const groups = operation === "Read" || operation === "Write" ? this.#groupsOf(name) : "";
      const mayRead = (group: string) =>
        this.isAllowed(caller, "Read", "Group", resultGroupOf(group));
      return this.isAllowed(caller, operation, type, main) && listOf(groups).every(mayRead);
    }
    const maker = makerOf(caller.principal);
    if (maker !== null) {
      // A link to a job reads it through its group.
      const isRead =
        (type === "Topic" && operation === "Describe") ||
        ((type === "Topic" || type === "Group") && operation === "Read");
      return isRead && this.isAllowed({ ...caller, principal: maker }, operation, type, name);
    }
    // A dead letter is a copy of a job, so it must not get around a Deny on the job's topic (ADR 266).
    const sources = type === "Topic" ? this.#sourcesOf(name) : "";
    const isDenied = (source: string) => this.#decide(caller, operation, type, source) === "Deny";
    if (sources !== "" && listOf(sources).some(isDenied)) return false;
    return this.#decide(caller, operation, type, name) === "Allow";
  }

  /** Whether a Deny on the resource itself applies. Without one, the operation may still lack an Allow. */
  isDenied(caller: Caller, operation: AclOperation, type: GuardedType, name: string): boolean {
    if (!this.isEnabled || this.#superUsers.has(caller.principal)) return false;
    return this.#decide(caller, operation, type, name) === "Deny";
  }

  /** Returns null if nothing allows or denies the operation. */
  #decide(
    caller: Caller,
    operation: AclOperation,
    type: GuardedType | "User",
    name: string,
  ): Acl["permission"] | null {
    const patterns = this.acls.patternsOf(type, name);
    const isReserved = needsOwnAcl(operation, type, name);
    if (patterns.length === 0) return this.#allowsUnprotected && !isReserved ? "Allow" : null;
    const ranges = this.acls.rangesOf(caller.clientAddress);
    let isAllowed = false;
    for (const pattern of patterns)
      for (const principal of [caller.principal, everyone]) {
        const byRange = pattern.get(principal);
        if (byRange === undefined) continue;
        // A client whose address is unknown must not evade a Deny, and gains nothing from a host's Allow.
        for (const range of ranges ?? byRange.keys())
          for (const acl of byRange.get(range) ?? noAcls) {
            if (!coversOperation(acl, operation)) continue;
            if (acl.permission === "Deny") return "Deny";
            if (ranges === null && acl.host !== "*") continue;
            if (!isReserved || acl.resourceName === name) isAllowed = true;
          }
      }
    return isAllowed ? "Allow" : null;
  }

  /** Whether there is any name for which the operation is allowed (KIP-679). */
  isAllowedOnAny(caller: Caller, operation: AclOperation, type: GuardedType): boolean {
    // Stands for a name, or the rest of a name, that no ACL spells out.
    const unnamed = "\0";
    if (this.isAllowed(caller, operation, type, unnamed)) return true;
    const checked = new Set<string>();
    for (const principal of [caller.principal, everyone])
      for (const acl of this.acls.allowsOf(type, principal)) {
        if (!coversOperation(acl, operation)) continue;
        const name = acl.patternType === "Prefixed" ? acl.resourceName + unnamed : acl.resourceName;
        if (checked.has(name)) continue;
        if (this.isAllowed(caller, operation, type, name)) return true;
        checked.add(name);
      }
    return false;
  }
}

function coversOperation(acl: Acl, operation: AclOperation): boolean {
  const isImplied = acl.permission === "Allow" && implied[acl.operation] === operation;
  return acl.operation === operation || acl.operation === "All" || isImplied;
}
