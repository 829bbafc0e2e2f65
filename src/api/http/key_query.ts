// The parameters that name record keys, as text or as bytes.

import { Type } from "@sinclair/typebox";
import { Problem } from "../gateway/problems.ts";
import { checkKeyText } from "./routes/consume.ts";

const maxLength = 65_536;
const pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";

export function keyQuery(description: string) {
  return {
    key: Type.Optional(Type.String({ description, maxLength })),
    keyBase64: Type.Optional(Type.String({ description: "A binary key.", maxLength, pattern })),
  };
}

export function keyListFields(maxItems: number) {
  const listOf = (description: string, options: object) =>
    Type.Optional(Type.Array(Type.String({ maxLength, ...options }), { description, maxItems }));
  return { keys: listOf("The exact keys.", {}), keysBase64: listOf("Binary keys.", { pattern }) };
}

export function keyOf(given: { readonly key?: string; readonly keyBase64?: string }) {
  const { key, keyBase64 } = given;
  checkKeyText(key);
  if (keyBase64 === undefined) return key === undefined ? undefined : new TextEncoder().encode(key);
  if (key === undefined) return Uint8Array.fromBase64(keyBase64);
  throw new Problem("validation", "key and keyBase64 exclude each other. Send one of them.");
}
