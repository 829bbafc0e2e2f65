// Plans changes to client quotas. Entities succeed or fail independently.

import { ErrorCode } from "../../../base/error_code.ts";
import { addressBits } from "../../../contracts/access/ip_bits.ts";
import { accessNameCharsMax, aclNameCharsMax, quotaEntitiesMax } from "../../../limits/limits.ts";
import {
  type EntityComponents,
  entityFields,
  entityOf,
  type QuotaChange,
  quotaKeys,
} from "../../../contracts/access/quotas.ts";
import { entityKey, quotaWeightOf } from "../access/quota_table.ts";
import type { ClusterImage } from "../image/image.ts";
import { MetadataSpace } from "./metadata_space.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

export function planQuotas(
  image: ClusterImage,
  requested: readonly QuotaChange[],
  validateOnly: boolean,
): Plan {
  const { entries, keyChars } = image.quotas;
  const space = new MetadataSpace(image, "quotas");
  const accepted = new Map<string, QuotaChange>();
  let addedChars = 0;
  const changes = requested.map((change) => {
    const reason = validateEntity(change.entity) ?? validateOps(change);
    if (reason !== null) return errorResult(ErrorCode.INVALID_REQUEST, reason);
    const key = entityKey(entityOf(change.entity));
    if (accepted.has(key))
      return errorResult(ErrorCode.INVALID_REQUEST, "duplicate entity in the request");
    const isNew = !entries.has(key) && change.ops.some(({ remove }) => !remove);
    if (isNew && entries.size + accepted.size >= quotaEntitiesMax)
      return errorResult(
        ErrorCode.POLICY_VIOLATION,
        `${quotaEntitiesMax} entities have quotas; delete some or use defaults`,
      );
    if (isNew && keyChars + addedChars + key.length > accessNameCharsMax)
      return errorResult(
        ErrorCode.POLICY_VIOLATION,
        `the names in all quotas are limited to ${accessNameCharsMax} characters; delete some or use defaults`,
      );
    const full = isNew ? space.reserve(quotaWeightOf(change.entity)) : null;
    if (full !== null) return full;
    if (isNew) addedChars += key.length;
    accepted.set(key, change);
    return success;
  });
  return {
    records:
      validateOnly || accepted.size === 0
        ? []
        : [{ kind: "quotas", changes: [...accepted.values()] }],
    outcome: { kind: "alter-quotas", changes },
  };
}

function validateEntity(entity: EntityComponents): string | null {
  if (entity.length === 0) return "the entity is empty; name a user, a client id or an IP address";
  if (new Set(entity.map(({ entityType }) => entityType)).size < entity.length)
    return "duplicate entity type";
  for (const { entityType: type, entityName: name } of entity) {
    if (!entityFields.has(type)) return `unknown entity type "${type}"; use user, client-id or ip`;
    if (type === "ip" && entity.length > 1)
      return "an IP address cannot be combined with a user or client id";
    if (name === null) continue;
    if (name === "" || name.length > aclNameCharsMax)
      return `a ${type} must have 1 to ${aclNameCharsMax} characters`;
    if (type === "ip" && addressBits(name) === null) return `"${name}" is not an IP address`;
  }
  return null;
}

function validateOps({ entity, ops }: QuotaChange): string | null {
  const isIp = entityOf(entity).ip !== undefined;
  const keys: readonly string[] = quotaKeys.filter(
    (key) => (key === "connection_creation_rate") === isIp,
  );
  if (new Set(ops.map(({ key }) => key)).size < ops.length) return "duplicate quota key";
  for (const { key, value } of ops.filter(({ remove }) => !remove)) {
    if (!keys.includes(key))
      return `quota ${key} is not supported for this entity; use ${keys.join(", ")}`;
    if (!(value > 0 && value <= (isIp ? 2 ** 31 - 1 : 2 ** 63)))
      return `${key} is out of range; use a positive number`;
    const isFractional = key === "request_percentage" || key === "controller_mutation_rate";
    if (!isFractional && !Number.isInteger(value)) return `${key} must be a whole number`;
  }
  return null;
}
