// Record filters: a substring search, or an expression in CEL (https://cel.dev). Filters arrive in
// shared URLs, so they are interpreted and can reach nothing but the record.

import { Environment } from "@marcbachmann/cel-js";
import { parse, parseNumberAndBigInt } from "lossless-json";
import { contains } from "../ui/format.ts";
import { bytesOf, type LogRecord, type Payload } from "./record.ts";

const environment = new Environment()
  .registerVariable("key", "dyn")
  .registerVariable("value", "dyn")
  .registerVariable("headers", "map")
  .registerVariable("partition", "int")
  .registerVariable("offset", "int")
  .registerVariable("time", "dyn");

function valueOf(payload: Payload): unknown {
  if (payload.kind === "json") return parse(payload.text, null, parseNumberAndBigInt);
  if (payload.kind === "binary") return bytesOf(payload);
  return payload.kind === "text" ? payload.text : null;
}

/** Throws if the expression is invalid. The result throws if a record lacks a field that it uses. */
export function compileFilter(text: string, isExpression: boolean): (record: LogRecord) => boolean {
  if (text === "") return () => true;
  if (!isExpression) {
    const has = (payload: Payload) =>
      contains(payload.kind === "binary" ? atob(payload.text) : payload.text, text);
    return ({ key, value, headers }) =>
      has(key) || has(value) || headers.some((each) => contains(each.key, text) || has(each.value));
  }
  const { error } = environment.check(text);
  if (error) throw error;
  const evaluate = environment.parse(text);
  return (record) => {
    const result: unknown = evaluate({
      key: valueOf(record.key),
      value: valueOf(record.value),
      headers: new Map(record.headers.map(({ key, value }) => [key, valueOf(value)])),
      partition: BigInt(record.partition),
      offset: BigInt(record.offset),
      time: record.timestamp === null ? null : new Date(record.timestamp),
    });
    if (typeof result !== "boolean") throw new Error("the result is not true or false");
    return result;
  };
}
