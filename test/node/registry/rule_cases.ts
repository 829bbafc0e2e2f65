// One case for each compatibility rule that Confluent documents for Protobuf and JSON Schema, read as
// BACKWARD: `after` reads what `before` wrote. `difference` explains why the oracle (`buf breaking`
// with the WIRE rules, or jsonsubschema) reaches the other verdict.

export type RuleCase<T> = readonly [
  rule: string,
  isCompatible: boolean,
  before: T,
  after: T,
  difference?: string,
];

const proto3 = (body: string, rest = "") =>
  `syntax = "proto3"; package p; message M { ${body} } ${rest}`;
const proto2 = (body: string) => proto3(body).replace("proto3", "proto2");
const color = "enum E { RED = 0; BLUE = 1; }";
const two = "message A { int32 x = 1; } message B { int32 x = 1; }";
const unreserved = "buf requires the number to be reserved, to protect later versions";
const oneofMove = "buf rejects every change of a field's oneof";

export const protobufCases: readonly RuleCase<string>[] = [
  ["FIELD_ADDED", true, proto3(""), proto3("int32 a = 1;")],
  ["FIELD_REMOVED", true, proto3("int32 a = 1;"), proto3("reserved 1;")],
  ["FIELD_REMOVED", true, proto3("int32 a = 1;"), proto3(""), unreserved],
  ["FIELD_NAME_CHANGED", true, proto3("int32 a = 1;"), proto3("int32 b = 1;")],
  ...[
    "int32 int64",
    "int64 uint32",
    "uint64 bool",
    "sint32 sint64",
    "fixed32 sfixed32",
    "sfixed64 fixed64",
    "string bytes",
  ].map((pair) => retyped("same encoding", true, pair)),
  retyped("same encoding", true, "bytes string", "buf considers bytes that are not UTF-8"),
  retyped("same encoding", true, "E int32", "buf does not treat an enum as a number"),
  ...["int32 sint32", "int32 string", "fixed32 fixed64", "float double", "fixed32 float"].map(
    (pair) => retyped("FIELD_SCALAR_KIND_CHANGED", false, pair),
  ),
  retyped("FIELD_SCALAR_KIND_CHANGED", false, "map<string,int32> map<int32,int32>"),
  retyped("FIELD_SCALAR_KIND_CHANGED", false, "map<string,int32> map<string,string>"),
  retyped("FIELD_KIND_CHANGED", false, "string A"),
  retyped("FIELD_KIND_CHANGED", false, "map<string,A> A"),
  retyped("FIELD_NAMED_TYPE_CHANGED", false, "A B"),
  [
    "FIELD_STRING_OR_BYTES_LABEL_CHANGED",
    true,
    proto3("string a = 1;"),
    proto3("repeated string a = 1;"),
    "buf rejects every change between singular and repeated",
  ],
  ["FIELD_NUMERIC_LABEL_CHANGED", false, proto3("repeated int32 a = 1;"), proto3("int32 a = 1;")],
  ["explicit presence", true, proto3("int32 a = 1;"), proto3("optional int32 a = 1;")],
  ["REQUIRED_FIELD_ADDED", false, proto2(""), proto2("required int32 a = 1;")],
  ["REQUIRED_FIELD_REMOVED", false, proto2("required int32 a = 1;"), proto2("reserved 1;")],
  ["ONEOF_ADDED", true, proto3(""), proto3("oneof o { int32 a = 1; int32 b = 2; }")],
  [
    "ONEOF_ADDED",
    true,
    proto3("int32 a = 1;"),
    proto3("oneof o { int32 a = 1; int32 b = 2; }"),
    oneofMove,
  ],
  ["ONEOF_REMOVED", true, proto3("oneof o { int32 a = 1; }"), proto3("int32 a = 1;"), oneofMove],
  [
    "ONEOF_FIELD_ADDED",
    true,
    proto3("oneof o { int32 a = 1; }"),
    proto3("oneof o { int32 a = 1; int32 b = 2; }"),
  ],
  [
    "ONEOF_FIELD_REMOVED",
    false,
    proto3("oneof o { int32 a = 1; int32 b = 2; }"),
    proto3("oneof o { int32 a = 1; }"),
  ],
  [
    "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
    false,
    proto3("int32 a = 1; int32 b = 2;"),
    proto3("oneof o { int32 a = 1; int32 b = 2; }"),
  ],
  [
    "FIELD_MOVED_TO_EXISTING_ONEOF",
    false,
    proto3("oneof o { int32 a = 1; } int32 b = 2;"),
    proto3("oneof o { int32 a = 1; int32 b = 2; }"),
  ],
  [
    "FIELD_MOVED_TO_EXISTING_ONEOF",
    false,
    proto3("oneof o { int32 a = 1; } oneof p { int32 b = 2; }"),
    proto3("oneof q { int32 a = 1; int32 b = 2; }"),
  ],
  [
    "field moved out of a oneof",
    true,
    proto3("oneof o { int32 a = 1; int32 b = 2; }"),
    proto3("oneof o { int32 a = 1; } int32 b = 2;"),
    oneofMove,
  ],
  ["MESSAGE_ADDED", true, proto3(""), proto3("", two)],
  [
    "MESSAGE_MOVED",
    true,
    proto3("", "message A {} message B {}"),
    proto3("", "message B {} message A {}"),
  ],
  [
    "MESSAGE_REMOVED",
    false,
    proto3("message N {}"),
    proto3(""),
    "buf does not know that any message can be the type of a record",
  ],
  ["ENUM_ADDED", true, proto3(""), proto3(color)],
  ["ENUM_REMOVED", true, proto3(color), proto3("")],
  ["ENUM_CONST_ADDED", true, proto3("enum E { RED = 0; }"), proto3(color)],
  ["ENUM_CONST_CHANGED", true, proto3(color), proto3(color.replace("BLUE", "CYAN"))],
  ["ENUM_CONST_REMOVED", true, proto3(color), proto3("enum E { RED = 0; }"), unreserved],
  ["PACKAGE_CHANGED", false, proto3(""), proto3("").replace("package p;", "package p.v2;")],
];

function retyped(
  rule: string,
  isCompatible: boolean,
  types: string,
  ...difference: [string?]
): RuleCase<string> {
  const [before = "", after = ""] = types
    .split(" ")
    .map((type) => proto3(`${type} a = 1;`, color + two));
  return [rule, isCompatible, before, after, ...difference];
}

const string = { type: "string" };
const number = { type: "number" };
const integer = { type: "integer" };
const object = (properties: object, rest = {}) => ({ type: "object", properties, ...rest });
const tuple = (items: unknown, rest = {}) => ({ type: "array", items, ...rest });
const closed = { additionalProperties: false };
const needs = (a: unknown) => object({}, { dependencies: { a } });
const byPattern = object({}, { ...closed, patternProperties: { "^a": number } });
const equivalent = "jsonsubschema misses that both schemas accept the same documents";
const usesDefault = "Confluent assumes that the reader fills in the default";
const noDependencies = "jsonsubschema ignores dependencies";

/** A compatible change, and its incompatible reverse. */
function widening(
  rule: string,
  reverse: string,
  narrow: unknown,
  wide: unknown,
  ...difference: [string?]
): RuleCase<unknown>[] {
  return [
    [rule, true, narrow, wide],
    [reverse, false, wide, narrow, ...difference],
  ];
}

function bounds(type: string, keywords: Record<string, string>): RuleCase<unknown>[] {
  return Object.entries(keywords).flatMap(([keyword, name]) => {
    const [looser, tighter, wide] = name.includes("MAX")
      ? ["INCREASED", "DECREASED", 4]
      : ["DECREASED", "INCREASED", 2];
    return [
      ...widening(`${name}_REMOVED`, `${name}_ADDED`, { type, [keyword]: 3 }, { type }),
      ...widening(
        `${name}_${looser}`,
        `${name}_${tighter}`,
        { type, [keyword]: 3 },
        { type, [keyword]: wide },
      ),
    ];
  });
}

export const jsonCases: readonly RuleCase<unknown>[] = [
  [
    "annotations changed",
    true,
    { ...string, title: "a", default: "a" },
    { ...string, title: "b", description: "b", default: "b" },
  ],
  ["TYPE_CHANGED", false, string, number],
  ["TYPE_CHANGED", false, tuple(string), tuple(number)],
  [
    "TYPE_CHANGED",
    false,
    object({ a: { $ref: "#/definitions/x" } }, { definitions: { x: string } }),
    object({ a: number }),
  ],
  ...widening("TYPE_EXTENDED", "TYPE_NARROWED", integer, number),
  ...bounds("string", { maxLength: "MAX_LENGTH", minLength: "MIN_LENGTH" }),
  ...bounds("number", {
    maximum: "MAXIMUM",
    minimum: "MINIMUM",
    exclusiveMaximum: "EXCLUSIVE_MAXIMUM",
    exclusiveMinimum: "EXCLUSIVE_MINIMUM",
  }),
  ...bounds("array", { maxItems: "MAX_ITEMS", minItems: "MIN_ITEMS" }),
  ...bounds("object", { maxProperties: "MAX_PROPERTIES", minProperties: "MIN_PROPERTIES" }),
  ...widening("PATTERN_REMOVED", "PATTERN_ADDED", { ...string, pattern: "^a$" }, string),
  [
    "PATTERN_CHANGED",
    false,
    { ...string, pattern: "^a$" },
    { ...string, pattern: "^a+$" },
    "Confluent compares patterns as text",
  ],
  ...widening("MULTIPLE_OF_REMOVED", "MULTIPLE_OF_ADDED", { ...integer, multipleOf: 2 }, integer),
  ...widening(
    "MULTIPLE_OF_REDUCED",
    "MULTIPLE_OF_EXPANDED",
    { ...integer, multipleOf: 4 },
    { ...integer, multipleOf: 2 },
  ),
  ["MULTIPLE_OF_CHANGED", false, { ...integer, multipleOf: 2 }, { ...integer, multipleOf: 3 }],
  ...widening("ENUM_ARRAY_EXTENDED", "ENUM_ARRAY_NARROWED", { enum: ["a"] }, { enum: ["a", "b"] }),
  ["ENUM_ARRAY_CHANGED", false, { enum: ["a"] }, { enum: ["b"] }],
  ...widening(
    "REQUIRED_ATTRIBUTE_REMOVED",
    "REQUIRED_ATTRIBUTE_ADDED",
    object({ a: string }, { required: ["a"] }),
    object({ a: string }),
  ),
  [
    "REQUIRED_ATTRIBUTE_WITH_DEFAULT_ADDED",
    true,
    object({ a: string }),
    object({ a: { ...string, default: "" } }, { required: ["a"] }),
    usesDefault,
  ],
  ...widening(
    "ADDITIONAL_PROPERTIES_ADDED",
    "ADDITIONAL_PROPERTIES_REMOVED",
    object({}, closed),
    object({}),
  ),
  ...widening(
    "ADDITIONAL_PROPERTIES_EXTENDED",
    "ADDITIONAL_PROPERTIES_NARROWED",
    object({}, { additionalProperties: string }),
    object({}),
  ),
  ...widening(
    "PROPERTY_REMOVED_FROM_OPEN_CONTENT_MODEL",
    "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    object({ a: string }),
    object({}),
  ),
  ...widening(
    "OPTIONAL_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    object({}, closed),
    object({ a: string }, closed),
  ),
  ["PROPERTY_WITH_EMPTY_SCHEMA_ADDED_TO_OPEN_CONTENT_MODEL", true, object({}), object({ a: {} })],
  [
    "PROPERTY_WITH_FALSE_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    true,
    object({ a: false }, closed),
    object({}, closed),
    equivalent,
  ],
  [
    "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
    false,
    object({}, closed),
    object({ a: string }, { ...closed, required: ["a"] }),
  ],
  [
    "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_UNOPEN_CONTENT_MODEL",
    true,
    object({}, closed),
    object({ a: { ...string, default: "" } }, { ...closed, required: ["a"] }),
    usesDefault,
  ],
  ...widening(
    "PROPERTY_ADDED_IS_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    object({}, { additionalProperties: integer }),
    object({ a: number }, { additionalProperties: integer }),
  ),
  [
    "PROPERTY_REMOVED_IS_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    true,
    object({ a: integer }, closed),
    byPattern,
    "jsonsubschema misses that the pattern accepts the property",
  ],
  [
    "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    false,
    byPattern,
    object({ a: integer }, closed),
  ],
  ...widening(
    "DEPENDENCY_ARRAY_REMOVED",
    "DEPENDENCY_ARRAY_ADDED",
    needs(["b"]),
    object({}),
    noDependencies,
  ),
  ...widening(
    "DEPENDENCY_ARRAY_NARROWED",
    "DEPENDENCY_ARRAY_EXTENDED",
    needs(["b", "c"]),
    needs(["b"]),
    noDependencies,
  ),
  ["DEPENDENCY_ARRAY_CHANGED", false, needs(["b"]), needs(["c"]), noDependencies],
  ...widening(
    "DEPENDENCY_SCHEMA_REMOVED",
    "DEPENDENCY_SCHEMA_ADDED",
    needs(object({ b: string })),
    object({}),
    noDependencies,
  ),
  ...widening(
    "UNIQUE_ITEMS_REMOVED",
    "UNIQUE_ITEMS_ADDED",
    tuple(string, { uniqueItems: true }),
    tuple(string),
  ),
  ...widening(
    "ADDITIONAL_ITEMS_ADDED",
    "ADDITIONAL_ITEMS_REMOVED",
    tuple([string], { additionalItems: false }),
    tuple([string]),
  ),
  ...widening(
    "ADDITIONAL_ITEMS_EXTENDED",
    "ADDITIONAL_ITEMS_NARROWED",
    tuple([string], { additionalItems: string }),
    tuple([string]),
    "jsonsubschema raises an AttributeError",
  ),
  ...widening(
    "ITEM_REMOVED_FROM_OPEN_CONTENT_MODEL",
    "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
    tuple([string, number]),
    tuple([string]),
  ),
  ...widening(
    "ITEM_ADDED_TO_CLOSED_CONTENT_MODEL",
    "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    tuple([string], { additionalItems: false }),
    tuple([string, number], { additionalItems: false }),
  ),
  [
    "ITEM_WITH_EMPTY_SCHEMA_ADDED_TO_OPEN_CONTENT_MODEL",
    true,
    tuple([string]),
    tuple([string, {}]),
    equivalent,
  ],
  [
    "ITEM_WITH_FALSE_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    true,
    tuple([string, false], { additionalItems: false }),
    tuple([string], { additionalItems: false }),
    equivalent,
  ],
  ...widening(
    "ITEM_ADDED_IS_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    tuple([string], { additionalItems: integer }),
    tuple([string, number], { additionalItems: integer }),
  ),
  ...widening(
    "ITEM_REMOVED_IS_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    tuple([string, integer], { additionalItems: number }),
    tuple([string], { additionalItems: number }),
  ),
  ...widening("SUM_TYPE_EXTENDED", "SUM_TYPE_NARROWED", string, { type: ["string", "null"] }),
  ...widening(
    "SUM_TYPE_EXTENDED",
    "SUM_TYPE_NARROWED",
    { anyOf: [string, number] },
    { anyOf: [{ type: "null" }, number, string] },
  ),
  ...widening(
    "PRODUCT_TYPE_NARROWED",
    "PRODUCT_TYPE_EXTENDED",
    { allOf: [number, { ...number, minimum: 1 }] },
    { allOf: [number] },
  ),
  ...widening(
    "COMBINED_TYPE_EXTENDED",
    "COMBINED_TYPE_CHANGED",
    {
      oneOf: [
        { ...string, maxLength: 2 },
        { ...string, minLength: 3 },
      ],
    },
    {
      anyOf: [
        { ...string, maxLength: 2 },
        { ...string, minLength: 3 },
      ],
    },
    "alternatives of the same type count as overlapping",
  ),
  [
    "alternatives of different types",
    true,
    { anyOf: [string, number] },
    { oneOf: [string, number] },
  ],
  [
    "alternatives as a list of types",
    true,
    { anyOf: [string, number] },
    { type: ["string", "number"] },
  ],
  [
    "unchanged nested alternatives",
    true,
    { oneOf: [{ anyOf: [integer, { ...number, minimum: 1 }] }, { ...number, maximum: 0 }] },
    {
      oneOf: [{ anyOf: [integer, { ...number, minimum: 1 }] }, { ...number, maximum: 0 }],
      title: "a",
    },
  ],
  ["PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", false, byPattern, object({}, closed)],
  [
    "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    false,
    object({}),
    object({}, { patternProperties: { "^a": number } }),
  ],
  [
    "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
    false,
    { anyOf: [string, number] },
    { anyOf: [string, { type: "null" }] },
  ],
  ...widening(
    "NOT_TYPE_NARROWED",
    "NOT_TYPE_EXTENDED",
    { not: { type: ["string", "null"] } },
    { not: string },
  ),
];
