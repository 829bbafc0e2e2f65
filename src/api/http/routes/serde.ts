// Converts keys and values between Confluent's framing and JSON, for clients without schema libraries.
// JSON travels as text, so that no parser in between rounds a 64-bit integer.

import { Type } from "@sinclair/typebox";
import { jsonRecordsMax, stringBytesMax } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { decodeFramed, encodeFramed } from "../../schemas/serde.ts";
import { jsonParser } from "../json.ts";
import { MediaType } from "../media_types.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  model,
  noQuery,
  nullable,
  problems,
  responseSchema,
  strictModel,
} from "../schemas.ts";
import { respondInSlices } from "../sliced_json.ts";

/** Holds a record of several megabytes in base64. */
const bodyBytesMax = 8 * 1024 * 1024;

function values(description: string) {
  return Type.Array(Type.String(), { description, maxItems: jsonRecordsMax });
}

const framedValues = values("Framed keys or values in base64.");
const decodedSchema = nullable(
  model("DecodedValue", {
    id: Type.Optional(Type.Integer({ description: "Absent for an unknown GUID." })),
    json: Type.Optional(Type.String()),
    error: Type.Optional(Type.String()),
  }),
  "null if the bytes are not framed.",
);

export function serdeRoutes(gateway: Gateway) {
  const parse = jsonParser(gateway, [MediaType.json], bodyBytesMax);
  return routeGroup(gateway, { tags: ["Schema registry"] })
    .post(
      "/v1/schemas/decode",
      async ({ session, body }) => {
        const inputs = body.values.map((value) => Buffer.from(value, "base64"));
        return respondInSlices(session, { values: await decodeFramed(session, inputs) });
      },
      {
        detail: {
          operationId: "decodeValues",
          summary: "Decode framed bytes to JSON",
          description:
            "A framed value starts with the ID of its schema, as Confluent's serializers write it. The example is an order that was encoded with schema 1.",
        },
        parse,
        query: noQuery,
        body: strictModel("DecodeRequest", {
          values: values(
            "Framed keys or values in base64. If a header has the schema ID, put its value in front.",
          ),
        }),
        response: {
          200: responseSchema(
            model("DecodeResponse", { values: Type.Array(decodedSchema) }),
            "One result per value.",
          ),
          ...problems(...bodyErrors),
        },
      },
    )
    .post(
      "/v1/schemas/encode",
      async ({ session, body }) => {
        const encoded = await encodeFramed(session, body, body.values);
        const texts = encoded.values.map((bytes) => bytes?.toBase64() ?? "");
        return respondInSlices(session, { ...encoded, values: texts });
      },
      {
        detail: {
          operationId: "encodeValues",
          summary: "Encode JSON with a subject's schema",
          description:
            "Returns each value in base64, framed with its schema ID as Confluent's serializers do. To encode and store records in one request, produce with `valueSubject`.",
        },
        parse,
        query: noQuery,
        body: strictModel("EncodeRequest", {
          subject: Type.String({ maxLength: stringBytesMax }),
          version: Type.Optional(
            Type.Integer({
              minimum: 1,
              maximum: Number.MAX_SAFE_INTEGER,
              description: "Default: the latest.",
            }),
          ),
          message: Type.Optional(
            Type.String({ description: "The Protobuf message. Default: the first." }),
          ),
          values: values("JSON texts."),
        }),
        response: {
          200: responseSchema(
            model("EncodeResponse", {
              id: Type.Integer(),
              version: Type.Integer(),
              values: framedValues,
            }),
            "The encoded values.",
          ),
          ...problems(...bodyErrors, 404),
        },
      },
    );
}
