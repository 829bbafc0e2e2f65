// Routes for listing and changing client quotas.

import { type TSchema, Type } from "@sinclair/typebox";
import type { Gateway } from "../../gateway/gateway.ts";
import type { Session } from "../../gateway/session.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  documentedAs,
  emptyResponse,
  model,
  noQuery,
  nullable,
  problems,
  responseSchema,
  strictModel,
  strictObject,
} from "../schemas.ts";
import { alterQuotas, reviewQuotas } from "../../../admin/admin.ts";

const name = Type.Optional(Type.String({ description: "A name, or * for the default." }));
const entitySchema = strictModel("QuotaEntity", { user: name, clientId: name, ip: name });

function valuesOf<T extends TSchema>(value: T) {
  const optional = Type.Optional(value);
  return {
    producer_byte_rate: optional,
    consumer_byte_rate: optional,
    request_percentage: optional,
    connection_creation_rate: optional,
    controller_mutation_rate: optional,
  };
}

const changes = valuesOf(nullable(Type.Number(), "Use a number, or null to remove the quota."));
// As a model, a generated client would send null for each quota that its caller has not set.
const changesSchema = documentedAs(strictObject(changes), {
  type: "object",
  description: "The quotas to change. null removes a quota.",
  propertyNames: { enum: Object.keys(changes) },
  additionalProperties: { type: ["number", "null"], format: "double" },
});

/** Spells the default entity as a request does, in which null is the same as no name. */
async function listQuotas(session: Session) {
  const items = (await reviewQuotas(session)).map((quota) => {
    const names = Object.entries(quota.entity).map(([type, each]) => [type, each ?? "*"] as const);
    return { ...quota, entity: Object.fromEntries(names) };
  });
  return { items };
}

const quotaList = model("QuotaList", {
  items: Type.Array(
    model("Quota", {
      entity: entitySchema,
      values: strictModel("QuotaValues", valuesOf(Type.Number())),
      problem: Type.Optional(Type.String({ description: "Why the entity can never match." })),
    }),
  ),
});

export function quotaRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Security"] })
    .get("/v1/quotas", ({ session }) => listQuotas(session), {
      detail: {
        operationId: "listQuotas",
        summary: "List client quotas",
        description: "Returns the quotas that are set for users, client IDs and IP addresses.",
      },
      query: noQuery,
      response: { 200: responseSchema(quotaList, "All quotas."), ...problems() },
    })
    .patch(
      "/v1/quotas",
      async ({ session, body, status }) => {
        const { warnings } = await alterQuotas(session, body.entity, body.values);
        return warnings.length === 0 ? status(204, undefined) : { warnings };
      },
      {
        detail: {
          operationId: "alterQuotas",
          summary: "Set or remove the quotas of an entity",
          description:
            "Rates are per second and per node. An ip has only connection_creation_rate. A user, a clientId or both have the other quotas.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictModel("AlterQuotasRequest", {
          entity: entitySchema,
          values: changesSchema,
        }),
        response: {
          200: responseSchema(
            model("QuotaWarnings", { warnings: Type.Array(Type.String()) }),
            "The quotas were changed, but the user has no password in the cluster.",
          ),
          204: emptyResponse("The quotas were changed."),
          ...problems(...bodyErrors, 504),
        },
      },
    );
}
