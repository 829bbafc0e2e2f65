// Routes to manage SCRAM users, and to show the caller's own identity.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../../base/error_code.ts";
import { passwordCharsMin } from "../../../../base/limits.ts";
import { findScramMechanism, scramMechanisms } from "../../../../contracts/access/sasl.ts";
import { newUpsertion } from "../../../access/auth/scram.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { Problem, problemOf } from "../../../gateway/problems.ts";
import type { Session } from "../../../gateway/session.ts";
import type { RequestBody, ResponseBody } from "../../../requests/request.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  isoTime,
  noQuery,
  nullable,
  pageQuery,
  pageSchema,
  paginate,
  parseIntegers,
  problems,
  responseSchema,
  strictObject,
  timeSchema,
} from "../schemas.ts";

const userSchema = Type.Object({
  name: Type.String(),
  mechanisms: Type.Array(
    Type.Object({
      mechanism: Type.String({ examples: ["SCRAM-SHA-256"] }),
      iterations: Type.Integer(),
    }),
  ),
});
const identitySchema = Type.Object({
  principal: Type.String({ examples: ["User:alice"] }),
  mechanism: nullable(Type.String(), "Basic or Bearer; null if the listener requires no login."),
  expiresAt: nullable(timeSchema, "When the token expires."),
});

type Described = ResponseBody<"DescribeUserScramCredentials">["results"][number];

/** An empty list selects all users. Unknown users are omitted. */
async function describe(session: Session, names: readonly string[]): Promise<Described[]> {
  const { errorCode, errorMessage, results } = await session.request(
    "DescribeUserScramCredentials",
    {
      users: names.map((name) => ({ name })),
    },
  );
  if (errorCode !== ErrorCode.NONE) throw problemOf(errorCode, errorMessage ?? "");
  return results.filter((result) => result.errorCode === ErrorCode.NONE);
}

async function requireUser(session: Session, name: string): Promise<Described> {
  const [user] = await describe(session, [name]);
  if (user !== undefined) return user;
  throw new Problem(
    "unknown-user",
    `user "${name}" does not exist. GET /v1/users lists the users.`,
  );
}

function viewOf({ user, credentialInfos }: Described): Static<typeof userSchema> {
  const mechanisms = credentialInfos.map(({ mechanism, iterations }) => ({
    mechanism: findScramMechanism(mechanism)?.name ?? "UNKNOWN",
    iterations,
  }));
  return { name: user, mechanisms };
}

async function alter(
  session: Session,
  body: RequestBody<"AlterUserScramCredentials">,
): Promise<void> {
  const { results } = await session.request("AlterUserScramCredentials", body);
  for (const { errorCode, errorMessage } of results)
    if (errorCode !== ErrorCode.NONE) throw problemOf(errorCode, errorMessage ?? "");
}

async function setPassword(session: Session, name: string, password: string): Promise<Described> {
  const upsertions = await Promise.all(
    scramMechanisms.map(async (mechanism) => ({
      name,
      ...(await newUpsertion(mechanism, password)),
    })),
  );
  await alter(session, { deletions: [], upsertions });
  return requireUser(session, name);
}

export function userRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Users"] })
    .onTransform(parseIntegers("limit"))
    .get(
      "/v1/whoami",
      ({ session }) => {
        const { principal, mechanism, expiresAt } = session.identity;
        return { principal, mechanism, expiresAt: isoTime(expiresAt) };
      },
      {
        detail: { summary: "Show the caller's principal" },
        query: noQuery,
        response: { 200: responseSchema(identitySchema, "The caller."), ...problems() },
      },
    )
    .get(
      "/v1/users",
      async ({ session, query }) =>
        paginate((await describe(session, [])).map(viewOf), ({ name }) => name, query),
      {
        detail: { summary: "List users" },
        query: pageQuery,
        response: {
          200: responseSchema(pageSchema(userSchema), "A page of users."),
          ...problems(),
        },
      },
    )
    .get(
      "/v1/users/:name",
      async ({ session, params }) => viewOf(await requireUser(session, params.name)),
      {
        detail: { summary: "Describe a user" },
        query: noQuery,
        response: { 200: responseSchema(userSchema, "The user."), ...problems(404) },
      },
    )
    .put(
      "/v1/users/:name",
      async ({ session, params, body }) =>
        viewOf(await setPassword(session, params.name, body.password)),
      {
        detail: { summary: "Create a user or change its password" },
        query: noQuery,
        parse: jsonParser(gateway.bodies),
        body: strictObject({
          password: Type.String({ minLength: passwordCharsMin, maxLength: 1024 }),
        }),
        response: { 200: responseSchema(userSchema, "The user."), ...problems(404, ...bodyErrors) },
      },
    )
    .delete(
      "/v1/users/:name",
      async ({ session, params: { name }, status }) => {
        const { credentialInfos } = await requireUser(session, name);
        const deletions = credentialInfos.map(({ mechanism }) => ({ name, mechanism }));
        await alter(session, { deletions, upsertions: [] });
        return status(204, undefined);
      },
      {
        detail: { summary: "Delete a user and end its sessions" },
        query: noQuery,
        parse: "none",
        response: { 204: emptyResponse("The user is deleted."), ...problems(404) },
      },
    );
}
