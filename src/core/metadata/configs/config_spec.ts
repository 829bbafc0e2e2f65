// The definition of a config: name, type, default and valid values, like Kafka's ConfigDef. Values
// are stored as strings because DescribeConfigs must return 64-bit values exactly. They are parsed,
// and clamped to a safe integer, only where they are used.

import { ignoredReason } from "../../../contracts/operations/ineffective_configs.ts";
import { fitsInString, stringBytesMax } from "../../../limits/limits.ts";

export type ConfigType =
  "boolean" | "string" | "int" | "short" | "long" | "double" | "list" | "class" | "password";

/** The `config_type` codes of DescribeConfigs v3+. */
export const configTypeCodes = {
  boolean: 1,
  string: 2,
  int: 3,
  short: 4,
  long: 5,
  double: 6,
  list: 7,
  class: 8,
  password: 9,
} as const satisfies Record<ConfigType, number>;

export type ValueRule =
  | { readonly kind: "any" | "distinct" }
  | { readonly kind: "range"; readonly min: number; readonly max: number }
  /** A value in the range, or exactly `or`. */
  | { readonly kind: "range-or"; readonly min: number; readonly max: number; readonly or: number }
  /** One of `values`. For a list, the rule applies to each element. */
  | { readonly kind: "one-of"; readonly values: readonly string[] }
  | { readonly kind: "pattern"; readonly pattern: RegExp; readonly expected: string };

/** A broker config that supplies the default of a topic or group config. */
export interface Synonym {
  readonly name: string;
  /** Milliseconds per unit if the broker config uses minutes or hours, otherwise 1. */
  readonly factor: number;
}

/** Whether a broker config can be updated dynamically, and at which level (KIP-226). */
export type UpdateMode = "read-only" | "per-broker" | "cluster-wide";

export interface ConfigSpec {
  readonly name: string;
  readonly type: ConfigType;
  /** Null if the config has no default. */
  readonly default: string | null;
  readonly rule: ValueRule;
  readonly documentation: string;
  /** In order of precedence. */
  readonly synonyms: readonly Synonym[];
  readonly update: UpdateMode;
}

export const any: ValueRule = { kind: "any" };
export function atLeast(min: number): ValueRule {
  return { kind: "range", min, max: Number.POSITIVE_INFINITY };
}
export function between(min: number, max: number): ValueRule {
  return { kind: "range", min, max };
}
export function oneOf(...values: string[]): ValueRule {
  return { kind: "one-of", values };
}

/** 2^63 - 1, which Kafka uses for "no limit". */
export const longMax = "9223372036854775807";
export const intMax = "2147483647";

const integerPattern = /^[+-]?[0-9]{1,40}$/;
const doublePattern = /^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?[fFdD]?$/;

/**
 * Magnitudes of the integer bounds. They are compared as strings because a double cannot
 * distinguish 2^63 - 1 from 2^63.
 */
const integerLimits = {
  short: { max: "32767", min: "32768" },
  int: { max: intMax, min: "2147483648" },
  long: { max: longMax, min: "9223372036854775808" },
} as const;

function fitsInteger(text: string, type: "short" | "int" | "long"): boolean {
  if (!integerPattern.test(text)) return false;
  const negative = text.startsWith("-");
  const digits = text.replace(/^[+-]/, "").replace(/^0+(?=[0-9])/, "");
  const limit = negative ? integerLimits[type].min : integerLimits[type].max;
  if (digits.length !== limit.length) return digits.length < limit.length;
  return digits <= limit;
}

/** Splits a comma-separated list and trims its elements. An empty string is an empty list. */
export function listOf(text: string): string[] {
  const trimmed = text.trim();
  return trimmed === "" ? [] : trimmed.split(",").map((element) => element.trim());
}

/** Parses a validated numeric value. Values beyond 2^53 - 1 are clamped and act as "no limit". */
export function numberOf(text: string): number {
  const value = Number.parseFloat(text);
  if (value > Number.MAX_SAFE_INTEGER) return Number.MAX_SAFE_INTEGER;
  if (value < -Number.MAX_SAFE_INTEGER) return -Number.MAX_SAFE_INTEGER;
  return value;
}

/** Parses a validated boolean. Like Kafka, ignores case and surrounding whitespace. */
export function booleanOf(text: string): boolean {
  return text.trim().toLowerCase() === "true";
}

/** A longer list is only trimmed, because one response can have thousands of them. */
const formattedListCharsMax = 256;

/** Formats a validated value as Kafka does after parsing it: " +05" is "5", and ".5" is "0.5". */
export function formatValue({ type }: ConfigSpec, text: string): string {
  if (type === "list" && text.length <= formattedListCharsMax)
    return [...new Set(listOf(text))].join(",");
  if (type === "boolean") return String(booleanOf(text));
  if (type in integerLimits) return text.trim().replace(/^\+?(-?)0*(?=\d)/, "$1");
  if (type !== "double") return text.trim();
  // Java's Double.toString uses scientific notation outside [10^-3, 10^7).
  const value = Number.parseFloat(text);
  const isPlain = value === 0 || (Math.abs(value) >= 1e-3 && Math.abs(value) < 1e7);
  const digits = isPlain ? String(value) : value.toExponential().replace(/e\+?/, "E");
  return digits.replace(/^-?\d+(?=E|$)/, "$&.0");
}

/** Returns the documentation of a config, including the reason if it has no effect. */
export function documentationOf({ name, documentation }: ConfigSpec): string {
  const reason = ignoredReason(name);
  return reason === null ? documentation : `${documentation} No effect: ${reason}.`.trim();
}

export function valueTooLong(name: string): string {
  return `the value of ${name} is longer than ${stringBytesMax} bytes`;
}

/** Returns an error message if `text` is not a valid value of the config, otherwise null. */
export function validateValue(spec: ConfigSpec, text: string): string | null {
  if (!fitsInString(text)) return valueTooLong(spec.name);
  const reason = validateType(spec, text) ?? validateRule(spec, text);
  return reason === null
    ? null
    : `Invalid value "${text}" for configuration ${spec.name}: ${reason}`;
}

export function validateType(spec: ConfigSpec, text: string): string | null {
  const trimmed = text.trim();
  switch (spec.type) {
    case "boolean":
      return /^(true|false)$/i.test(trimmed) ? null : "expected true or false";
    case "short":
    case "int":
    case "long":
      return fitsInteger(trimmed, spec.type) ? null : `not a number of type ${spec.type}`;
    case "double":
      return doublePattern.test(trimmed) ? null : "not a number of type double";
    case "list":
      // Kafka allows empty elements only among throttled replicas.
      if (spec.name.endsWith(".throttled.replicas")) return null;
      return listOf(text).includes("") ? "an element of the list is empty" : null;
    case "string":
    case "class":
    case "password":
      return null;
  }
}

function validateRule(spec: ConfigSpec, text: string): string | null {
  const rule = spec.rule;
  switch (rule.kind) {
    case "any":
      return null;
    case "distinct":
      return new Set(listOf(text)).size < listOf(text).length ? "has duplicate elements" : null;
    case "range":
      return validateRange(numberOf(text), rule.min, rule.max);
    case "range-or":
      if (numberOf(text) === rule.or) return null;
      if (validateRange(numberOf(text), rule.min, rule.max) === null) return null;
      return `must be ${rule.or} or between ${rule.min} and ${rule.max}`;
    case "one-of": {
      const elements = spec.type === "list" ? listOf(text) : [text.trim()];
      const unknown = elements.find((element) => !rule.values.includes(element));
      return unknown === undefined ? null : `must be one of ${rule.values.join(", ")}`;
    }
    case "pattern": {
      const trimmed = /\s/.test(text) ? listOf(text).join(",") : text;
      return rule.pattern.test(trimmed) ? null : `must be ${rule.expected}`;
    }
  }
}

function validateRange(value: number, min: number, max: number): string | null {
  if (value < min) return `must be at least ${min}`;
  if (value > max) return `must be at most ${max}`;
  return null;
}
