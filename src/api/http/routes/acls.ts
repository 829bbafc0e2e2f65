// Routes for listing, creating and deleting ACLs.

import { Type } from "@sinclair/typebox";
import {
  aclOperations,
  patternTypes,
  permissions,
  resourceTypes,
} from "../../../contracts/access/acls.ts";
import { aclNameCharsMax, aclsPerCommandMax } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  model,
  noQuery,
  oneOf,
  problems,
  responseSchema,
  strictModel,
  strictObject,
} from "../schemas.ts";
import { createAcls, deleteAcls, reviewAcls } from "../../../admin/admin.ts";

function name(description: string) {
  return Type.String({
    minLength: 1,
    maxLength: aclNameCharsMax,
    description,
  });
}

const fields = {
  principal: name("NAME or User:NAME, or * for all users."),
  host: name("An IP address, a CIDR range or *."),
  operation: oneOf(aclOperations),
  permission: oneOf(permissions),
  resourceType: oneOf(resourceTypes),
  resourceName: name(
    "A name, a prefix such as logs.*, or * for all. The cluster is named kafka-cluster.",
  ),
  patternType: oneOf(["Literal", "Prefixed"]),
};
const newAcl = strictModel("AclCreation", {
  ...fields,
  host: Type.Optional(fields.host),
  permission: Type.Optional(fields.permission),
  patternType: Type.Optional(fields.patternType),
});
const filter = Type.Partial(strictObject({ ...fields, patternType: oneOf(patternTypes) }));
const problem = Type.Optional(Type.String({ description: "Why the ACL can never match." }));
const aclList = model("AclList", { items: Type.Array(model("Acl", { ...fields, problem })) });
const createdAcls = model("CreatedAcls", {
  ...aclList.properties,
  warnings: Type.Array(Type.String(), { description: "Users that do not exist yet." }),
});

export function aclRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Security"] })
    .get("/v1/acls", async ({ session, query }) => ({ items: await reviewAcls(session, query) }), {
      detail: {
        operationId: "listAcls",
        summary: "List ACLs",
        description:
          "patternType=Match selects all ACLs that apply to resourceName, including prefixes and wildcards.",
      },
      query: filter,
      response: { 200: responseSchema(aclList, "The matching ACLs."), ...problems(409) },
    })
    .post(
      "/v1/acls",
      async ({ session, body, status }) => {
        const { acls, warnings } = await createAcls(session, body.acls);
        return status(201, { items: acls, warnings });
      },
      {
        detail: {
          operationId: "createAcls",
          summary: "Create ACLs",
          description:
            "The defaults are host * and Allow. A name that ends in * is a prefix, unless patternType is Literal. If an ACL can never match, none is created. The request is safe to repeat.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictModel("CreateAclsRequest", {
          acls: Type.Array(newAcl, { minItems: 1, maxItems: aclsPerCommandMax }),
        }),
        response: {
          201: responseSchema(createdAcls, "The ACLs exist."),
          ...problems(...bodyErrors, 409, 504),
        },
      },
    )
    .delete(
      "/v1/acls",
      async ({ session, query: { force, ...query } }) => {
        if (Object.keys(query).length === 0)
          throw new Problem(
            "validation",
            "the filter is empty. To delete every ACL, use patternType=Match.",
          );
        const caller = session.identity.principal.slice("User:".length);
        return { items: await deleteAcls(session, [query], { caller, force }) };
      },
      {
        detail: {
          operationId: "deleteAcls",
          summary: "Delete the ACLs that match a filter",
          description:
            "Deletes every ACL that matches the query parameters. List the ACLs with the same parameters first, to see which ones match.",
        },
        query: strictObject({
          ...filter.properties,
          force: Type.Optional(
            Type.Boolean({
              description:
                "Needed to delete the last ACL that allows Alter on the cluster, if that is the caller's.",
            }),
          ),
        }),
        response: { 200: responseSchema(aclList, "The deleted ACLs."), ...problems(409, 504) },
      },
    );
}
