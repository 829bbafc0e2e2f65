// Routes to manage SCRAM users, and to show the caller's own identity.

import { Type } from "@sinclair/typebox";
import { elementAt } from "../../../base/arrays.ts";
import { passwordCharsMin } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import type { SaslOptions } from "../../../server/access/auth/sasl_session.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  isoTime,
  model,
  noQuery,
  nullable,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "../schemas.ts";
import {
  checkResult,
  deleteUser,
  listUsers,
  setPassword,
  type User,
} from "../../../admin/admin.ts";

const userSchema = model("User", {
  name: Type.String(),
  mechanisms: Type.Array(
    model("ScramCredential", {
      mechanism: Type.String({ examples: ["SCRAM-SHA-256"] }),
      iterations: Type.Integer(),
    }),
  ),
});
const identitySchema = model("Identity", {
  principal: Type.String({ examples: ["User:alice"] }),
  mechanism: nullable(
    Type.String(),
    "Basic, Bearer or Session; null if the listener requires no login.",
  ),
  expiresAt: nullable(timeSchema, "When the token expires."),
});

async function describeUser(session: Session, name: string): Promise<User> {
  return elementAt(await listUsers(session, name), 0);
}

export function userRoutes(gateway: Gateway, sasl: SaslOptions | null) {
  return routeGroup(gateway, { tags: ["Users"] })
    .onTransform(parseIntegers("limit"))
    .get(
      "/v1/whoami",
      ({ session }) => {
        const { principal, mechanism, expiresAt } = session.identity;
        return { principal, mechanism, expiresAt: isoTime(expiresAt) };
      },
      {
        detail: {
          operationId: "getIdentity",
          summary: "Show the caller's principal",
          description:
            "Use this to check credentials. The principal is the name that ACLs refer to.",
        },
        query: noQuery,
        response: { 200: responseSchema(identitySchema, "The caller."), ...problems() },
      },
    )
    .post(
      "/v1/sessions",
      ({ session: { identity } }) => {
        // A session cannot extend itself, and a token's user need not be the SCRAM user of that name.
        // The request may have waited since its password was checked.
        const started =
          identity.isPasswordCurrent?.() === true &&
          sasl?.authenticator.startSession(identity.principal.slice("User:".length));
        if (started) return { token: started.token, expiresAt: isoTime(started.expiresAt) };
        throw new Problem(
          "forbidden",
          "a session needs the current password. Send Basic credentials.",
        );
      },
      {
        detail: {
          operationId: "createSession",
          summary: "Exchange a password for a session token",
          description:
            'Send the token as "Authorization: Session TOKEN". It works on all nodes for 12 hours, or until the password changes.',
        },
        query: noQuery,
        parse: "none",
        response: {
          200: responseSchema(
            model("SessionToken", { token: Type.String(), expiresAt: nullable(timeSchema) }),
            "The token.",
          ),
          ...problems(),
        },
      },
    )
    .delete(
      "/v1/sessions",
      async ({ session, status }) => {
        const { mechanism, expiresAt } = session.identity;
        if (mechanism !== "Session")
          throw new Problem("forbidden", "only a session can log out. Send its token.");
        const { code, message } = await session.request("EndSession", { expiresAt });
        checkResult(session, { errorCode: code, errorMessage: message });
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "deleteSession",
          summary: "Log out",
          description:
            "Ends the session token of this request on every node. The user's other sessions continue.",
        },
        query: noQuery,
        parse: "none",
        response: { 204: emptyResponse("The token has ended."), ...problems(504) },
      },
    )
    .get(
      "/v1/users",
      async ({ session, query }) => paginate(await listUsers(session), ({ name }) => name, query),
      {
        detail: {
          operationId: "listUsers",
          summary: "List users",
          description:
            "Returns the users that have a password in the cluster. Users who log in with a token or a certificate are not listed.",
        },
        query: pageQuery,
        response: pageResponses(userSchema, "users"),
      },
    )
    .get("/v1/users/:name", async ({ session, params }) => describeUser(session, params.name), {
      detail: {
        operationId: "describeUser",
        summary: "Describe a user",
        description:
          "Returns the user's SCRAM mechanisms. The cluster does not store the password itself.",
      },
      query: noQuery,
      response: { 200: responseSchema(userSchema, "The user."), ...problems(404) },
    })
    .put(
      "/v1/users/:name",
      async ({ session, params, body }) => {
        await setPassword(session, params.name, body.password);
        return describeUser(session, params.name);
      },
      {
        detail: {
          operationId: "setPassword",
          summary: "Create a user or change its password",
          description:
            "The password works for SCRAM over the Kafka protocol, and for Basic authentication over HTTP and gRPC. Give the user permissions with ACLs.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictModel("SetPasswordRequest", {
          password: Type.String({
            maxLength: 1024,
            description: `At least ${passwordCharsMin} characters.`,
          }),
        }),
        response: { 200: responseSchema(userSchema, "The user."), ...problems(404, ...bodyErrors) },
      },
    )
    .delete(
      "/v1/users/:name",
      async ({ session, params: { name }, query: { force }, status }) => {
        const { mechanism, principal } = session.identity;
        const hasPassword = mechanism === "Basic" || mechanism === "Session";
        const caller = hasPassword ? principal.slice("User:".length) : null;
        await deleteUser(session, name, { caller, force });
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "deleteUser",
          summary: "Delete a user and end its sessions",
          description:
            "The user can no longer log in with a password. The user's ACLs and quotas remain.",
        },
        query: strictObject({
          force: Type.Optional(
            Type.Boolean({
              description: "Needed to delete the caller, which may be the last administrator.",
            }),
          ),
        }),
        parse: "none",
        response: { 204: emptyResponse("The user is deleted."), ...problems(404) },
      },
    );
}
