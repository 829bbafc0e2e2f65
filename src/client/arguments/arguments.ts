// Checks the arguments of the client's public methods, because their callers may not check types.

import { inspect } from "node:util";
import { UsageError } from "../errors.ts";
import { hintFor } from "./option_hints.ts";

/** What a value must be, in words that follow "must be", and the test for it. */
export type Rule = readonly [
  expected: string,
  isValid: (value: unknown) => boolean,
  isSecret?: boolean,
];

export const text: Rule = ["a string", (value) => typeof value === "string"];
export const textOrBytes: Rule = [
  "a string or a Uint8Array",
  (value) => typeof value === "string" || value instanceof Uint8Array,
];
export const flag: Rule = ["true or false", (value) => typeof value === "boolean"];
export const callback: Rule = ["a function", (value) => typeof value === "function"];
export const object: Rule = [
  "an object",
  (value) => typeof value === "object" && value !== null && !Array.isArray(value),
];
export const groupName: Rule = [
  "a string that is not empty",
  (value) => typeof value === "string" && value.trim() !== "",
];
export const topicName: Rule = [
  'a name of 1 to 249 letters, digits, ".", "_" and "-"',
  (value) => typeof value === "string" && /^[\w.-]{1,249}$/.test(value),
];

export function numberFrom(min: number): Rule {
  return [`a number of at least ${min}`, (value) => typeof value === "number" && value >= min];
}

export function integerFrom(min: number): Rule {
  return [
    `an integer of at least ${min}`,
    (value) => Number.isSafeInteger(value) && Number(value) >= min,
  ];
}

export function integerBetween(min: number, max: number): Rule {
  return [
    `an integer from ${min} to ${max}`,
    (value) => Number.isInteger(value) && Number(value) >= min && Number(value) <= max,
  ];
}

/** For a number that a request carries in 32 bits. */
export function int32From(min: number): Rule {
  return [
    `an integer from ${min} to 2^31 - 1`,
    (value) => Number.isInteger(value) && Number(value) >= min && Number(value) < 2 ** 31,
  ];
}

/** A timer that is set to more than 2^31 - 1 ms fires at once. */
export function millisecondsFrom(min: number): Rule {
  return [`whole milliseconds, from ${min} to 2^31 - 1`, int32From(min)[1]];
}

export function oneOf(...values: readonly unknown[]): Rule {
  return [
    `one of ${values.map((each) => inspect(each)).join(", ")}`,
    (each) => values.includes(each),
  ];
}

export function orNull([expected, isValid]: Rule): Rule {
  return [`${expected}, or null`, (value) => value === null || isValid(value)];
}

export function orInfinity([expected, isValid]: Rule): Rule {
  return [`${expected}, or Infinity`, (value) => value === Infinity || isValid(value)];
}

export function listOf([expected, isValid]: Rule): Rule {
  return [
    `an array, each element ${expected}`,
    (value) => Array.isArray(value) && value.every((each) => isValid(each)),
  ];
}

/** The error does not repeat the value, because errors end up in logs. */
export function secret([expected, isValid]: Rule): Rule {
  return [expected, isValid, true];
}

/** Reads a property of a value of any type. */
export function fieldOf(value: unknown, name: PropertyKey): unknown {
  return value === null || value === undefined ? undefined : Reflect.get(new Object(value), name);
}

/** @throws UsageError */
export function checkArgument(call: string, name: string, value: unknown, rule: Rule): void {
  const [expected, isValid, isSecret] = rule;
  if (isValid(value)) return;
  const found =
    isSecret && value ? `a value of type ${typeof value}` : inspect(value, { depth: 0 });
  throw new UsageError(`${call}: ${name} must be ${expected}, not ${found}`);
}

export function unknownOption(call: string, name: string, known: readonly string[]): UsageError {
  return new UsageError(`${call}: there is no option ${name}; ${hintFor(name, known)}`);
}

/** An option that is undefined counts as absent. @throws UsageError */
export function checkOptions(
  call: string,
  options: object,
  rules: Readonly<Record<string, Rule>>,
  required: readonly string[] = [],
): void {
  checkArgument(call, "the options", options, object);
  for (const [name, value] of Object.entries(options)) {
    const rule = Object.hasOwn(rules, name) ? rules[name] : undefined;
    if (rule === undefined) throw unknownOption(call, name, Object.keys(rules));
    if (rule !== undefined && value !== undefined) checkArgument(call, name, value, rule);
  }
  for (const name of required)
    if (fieldOf(options, name) === undefined)
      throw new UsageError(`${call}: ${name} is missing; it must be ${rules[name]?.[0]}`);
}
