// DescribeClientQuotas (48), v0-1: the quotas of the entities that match every filter component.
//
// Errors: INVALID_REQUEST (malformed filter), UNSUPPORTED_VERSION (unknown entity type).

import type {
  DescribeClientQuotasRequest as Request,
  DescribeClientQuotasResponse as Response,
} from "../../../../proto/kafka/48_describe_client_quotas.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type EntityComponents, entityFields } from "../../../contracts/access/quotas.ts";
import { type Broker, defineHandler } from "../broker.ts";

const MatchType = { exact: 0, default: 1, any: 2 } as const;

function handle(broker: Broker, call: Call<Request, Response>): void {
  const error = validate(call.request);
  if (error !== null) {
    const [errorCode, errorMessage] = error;
    return broker.reply(call, { throttleTimeMs: 0, errorCode, errorMessage, entries: null });
  }
  const entries = [...broker.image.quotas.entries.values()]
    .filter(({ entity }) => isMatch(call.request, entity))
    .map(({ entity, values }) => ({
      entity,
      values: Array.from(values, ([key, value]) => ({ key, value })),
    }));
  broker.reply(call, { throttleTimeMs: 0, errorCode: ErrorCode.NONE, errorMessage: null, entries });
}

function validate({ components }: Request): [code: number, message: string] | null {
  const invalid = ErrorCode.INVALID_REQUEST;
  const types = new Set<string>();
  for (const { entityType, matchType, match } of components) {
    if (entityType === "" || types.has(entityType))
      return [invalid, "empty or duplicate entity type"];
    if (!entityFields.has(entityType))
      return [ErrorCode.UNSUPPORTED_VERSION, "unknown entity type; use user, client-id or ip"];
    if (matchType < MatchType.exact || matchType > MatchType.any)
      return [invalid, "unknown match type"];
    if ((matchType === MatchType.exact) === (match === null))
      return [invalid, "an exact match needs a name, and other match types must not have one"];
    types.add(entityType);
  }
  return types.has("ip") && types.size > 1
    ? [invalid, "an IP address cannot be combined with a user or client id"]
    : null;
}

function isMatch({ components, strict }: Request, entity: EntityComponents): boolean {
  if (strict && entity.length !== components.length) return false;
  return components.every(({ entityType, matchType, match }) =>
    entity.some(
      (part) =>
        part.entityType === entityType &&
        (matchType === MatchType.any || part.entityName === match),
    ),
  );
}

export const describeClientQuotas = defineHandler("DescribeClientQuotas", handle);
