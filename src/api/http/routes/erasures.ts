// Routes to erase keys, and to see how far an erasure has come.

import { type Static, Type } from "@sinclair/typebox";
import { describeErasure, eraseKeys } from "../../../admin/admin.ts";
import { erasureKeysMax } from "../../../contracts/operations/erasures.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { RegistryError } from "../../../registry/contract.ts";
import { describeEncodedKeys, erasureStateMeanings } from "../../../text/erasures.ts";
import { keyHeader } from "../../gateway/conditions.ts";
import { erasureHostOf } from "../../gateway/erasures.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { busy, Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { hasKeySchema } from "../../records/decoded_key.ts";
import { jsonParser } from "../json.ts";
import { keyListFields, keyOf, keyQuery } from "../key_query.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  describeHeaders,
  isoTime,
  model,
  noQuery,
  nullable,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "../schemas.ts";

const eraseRequest = strictModel("EraseRequest", keyListFields(erasureKeysMax));

const eraseResult = model("EraseResult", {
  canceledCount: Type.Integer({
    description: "The waiting records and schedules that this request has canceled.",
  }),
});

const stateSchema = Type.Union(
  [Type.Literal("none"), Type.Literal("hidden"), Type.Literal("removed"), Type.Literal("erased")],
  {
    description: Object.entries(erasureStateMeanings)
      .map(([state, meaning]) => `${state}: ${meaning}`)
      .join(" "),
  },
);

const statusSchema = model("ErasureStatus", {
  state: stateSchema,
  waitsFor: nullable(Type.String(), "What must happen before the next state."),
  requestedAt: nullable(timeSchema, "When the key was erased."),
  deadline: nullable(timeSchema, "When the state should be erased."),
});

const eraseHeaders = {
  [keyHeader]: Type.Optional(
    Type.String({
      description:
        "A retry with the same value and the same keys does not erase the records that were written since the first attempt.",
    }),
  ),
};

/** `field` names the parameter for the stored bytes. */
async function checkTextKeys(session: Session, topic: Topic, field: string): Promise<void> {
  if (!topic.configs.isErasable) return;
  const hasSchema = await hasKeySchema(session, topic).catch((error: unknown) => {
    throw error instanceof RegistryError ? busy() : error;
  });
  if (!hasSchema) return;
  throw new Problem(
    "validation",
    `${describeEncodedKeys(topic.name)}. Send them as ${field}. A search for the key with keyFormat "base64" returns them, and "pyralog topic erase" lists them.`,
  );
}

async function erase(
  session: Session,
  name: string,
  { keys = [], keysBase64 = [] }: Static<typeof eraseRequest>,
  idempotencyKey: string | null,
) {
  const all = [
    ...keys.flatMap((key) => keyOf({ key }) ?? []),
    ...keysBase64.map((key) => Uint8Array.fromBase64(key)),
  ];
  const topic = session.topic(name);
  if (keys.length > 0) await checkTextKeys(session, topic, "keysBase64");
  const host = erasureHostOf(session, topic, idempotencyKey);
  return { canceledCount: await eraseKeys(host, all) };
}

async function describe(session: Session, name: string, query: Parameters<typeof keyOf>[0]) {
  const key = keyOf(query);
  const topic = session.topic(name);
  if (key === undefined)
    throw new Problem("validation", "the request has no key. Send key or keyBase64.");
  if (query.key !== undefined) await checkTextKeys(session, topic, "keyBase64");
  const host = erasureHostOf(session, topic);
  const { state, waitsFor, requestedAt, deadline } = await describeErasure(host, key);
  return {
    state,
    waitsFor,
    requestedAt: isoTime(requestedAt ?? -1),
    deadline: isoTime(deadline ?? -1),
  };
}

export function erasureRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Records"] })
    .post(
      "/v1/topics/:topic/erasures",
      ({ session, request, params, body, disableTimeout }) => {
        disableTimeout();
        return erase(session, params.topic, body, request.headers.get(keyHeader));
      },
      {
        detail: {
          operationId: "eraseKeys",
          summary: "Erase keys",
          description:
            "Erases the records of 1 to 1,000 keys for good, and cancels their waiting records and schedules. The topic needs the config pyralog.key.erasure=true. The response comes once reads of the keys no longer return their records. After an error, repeat the request.",
          ...describeHeaders(eraseHeaders),
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: eraseRequest,
        response: {
          200: responseSchema(eraseResult, "The keys are hidden."),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    )
    .get(
      "/v1/topics/:topic/erasures",
      ({ session, params, query }) => describe(session, params.topic, query),
      {
        detail: {
          operationId: "getErasure",
          summary: "Get the state of a key's erasure",
          description:
            "Says how far the key's last erasure has come, and what it waits for. It needs `key` or `keyBase64`, and the Read or Delete ACL.",
        },
        query: strictObject(keyQuery("The exact key.")),
        response: { 200: responseSchema(statusSchema, "The state."), ...problems(404) },
      },
    );
}
