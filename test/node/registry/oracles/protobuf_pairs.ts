// Generates pairs of related .proto files in every syntax, with options from rules.proto.

import { decisions, pairs } from "./generated.ts";

const texts =
  String.raw`"" "a" 'it\'s' "\303\251" "\u00e9\U0001F600" "\a\b\f\n\r\t\v\\\?" "a""b" "//;}" "\0001"`.split(
    " ",
  );
texts.push('"é😀"');
const bytes = [...texts, ...String.raw`"\x89PNG" "\0" "\377\xFe" "\xc3"`.split(" ")];
const signed = ["0", "-1", "017", "0x1F", "-2147483648"];
const unsigned = ["0", "1", "0xFFFFFFFF"];
const floats =
  "0 -0.0 1 .5 1e10 1.5E-7 0.1 0.30000000000000004 123456789 3.4e38 inf -inf nan".split(" ");
const literals: Record<string, readonly string[]> = {
  int32: signed,
  sint32: signed,
  sfixed32: signed,
  uint32: unsigned,
  fixed32: unsigned,
  int64: [...signed, "9007199254740993", "-9223372036854775808"],
  uint64: [...unsigned, "18446744073709551615"],
  double: floats,
  float: floats,
  bool: ["true", "false"],
  string: texts,
  bytes,
};
const ruleFields: Record<string, readonly string[]> = {
  in: [...signed, "[0, 1, 2]", "[]"],
  texts: [...texts, '["", "a"]'],
  prefix: bytes,
  max: literals["uint64"] ?? [],
  min: literals["int64"] ?? [],
  ratio: floats,
  weight: floats,
  flag: ["true", "false"],
  levels: ["LOW", "[HIGH, LOW]"],
  not: ["{}", "< in: 0; in: 1 >", "{ not { flag: t } }"],
  all: ["[{}, { in: 0 }]", "{}"],
  limits: ['{ key: "" value: 0 }', '[{ key: "b" value: 1 }, { key: "a" value: 2 }]'],
  any: ["{ [type.googleapis.com/rules.Rule] { in: 0 } }"],
  Extra: ["{ n: 0 }"],
  "[rules.note]": texts,
};
const fieldOptions: Record<string, readonly string[]> = {
  "(rules.numbers)": ["0", "0, (rules.numbers) = -9223372036854775808"],
  "(.rules.raw)": bytes,
  "(rules.real)": floats,
  "(rules.level)": ["LOW", "HIGH"],
  "(rules.wrapped)": ["{}", '{ value: "a" }'],
  deprecated: ["true", "false"],
};
const syntaxes = ['syntax = "proto2"', 'syntax = "proto3"', 'edition = "2023"', 'edition = "2024"'];

function generate(seed: number, side: string): string {
  const roll = decisions(seed, side, 20);
  const pick = <T>(key: string, choices: readonly T[]) => choices[roll(key, choices.length)] as T;
  const maybe = (key: string, oneIn: number, text: string) =>
    roll(`${key}?`, oneIn) === 0 ? text : "";
  const isProto2 = seed % 4 === 0;
  const isProto3 = seed % 4 === 1;
  const isEdition = seed % 4 > 1;
  const importsOnlyOptions = seed % 8 === 3;
  const { any: _, ...withoutAny } = ruleFields;
  const fields = importsOnlyOptions ? withoutAny : ruleFields;
  const optional = isProto2 ? "optional " : "";
  const some = (at: string, choices: Record<string, readonly string[]>, operator: string) =>
    Object.entries(choices).flatMap(
      ([key, values]) => maybe(at + key, 8, key + operator + pick(at + key, values)) || [],
    );
  const rule = (at: string, target: string) =>
    pick(`${at}form`, [
      `(rules.${target}) = { ${some(at, fields, ": ").join(pick(`${at}separator`, [" ", ", ", "; "]))} }`,
      `(rules.${target}).not.prefix = ${pick(`${at}prefix`, bytes)}`,
      `(rules.${target}).(rules.note) = ${pick(`${at}note`, texts)}`,
    ]);
  const statement = (at: string, target: string) =>
    maybe(at + target, 3, `option ${rule(at + target, target)};`);

  function field(number: number, isInOneof: boolean): string {
    const at = `field${number}`;
    const type = pick(`${at}type`, [
      ...Object.keys(literals),
      "M",
      "N",
      "M.N",
      "E",
      ".pkg.E",
      "Top",
    ]);
    const labels = isEdition ? ["", "repeated "] : [optional, "optional ", "repeated "];
    const isRequired = isProto2 && !type.endsWith("M") && roll(`${at}required`, 12) === 0;
    const label = isInOneof ? "" : isRequired ? "required " : pick(`${at}label`, labels);
    const form = isInOneof
      ? "plain"
      : pick(`${at}form`, ["plain", "plain", "plain", "plain", "map", "group"]);
    const fallback = pick(`${at}default`, literals[type] ?? [type.endsWith("E") ? "ONE" : ""]);
    const hasDefault = !isProto3 && label !== "repeated " && form === "plain" && fallback !== "";
    const options = [
      maybe(`${at}default`, 2, hasDefault ? `default = ${fallback}` : ""),
      maybe(`${at}json`, 8, `json_name = "j\\"${number}"`),
      maybe(`${at}rule`, 3, rule(at, "field")),
      ...some(at, fieldOptions, " = "),
    ].filter(Boolean);
    const name = pick(`${at}name`, ["f_", "some_long_name_", "message_"]) + "abcdef"[number - 1];
    const tail = `= ${number}${options.length > 0 ? ` [${options.join(", ")}]` : ""}`;
    if (form === "map")
      return `map<${pick(`${at}key`, ["string", "int32", "bool"])}, ${type}> ${name} ${tail};`;
    if (form === "group" && isProto2)
      return `${label}group G${number} ${tail} { optional int32 g = 1; }`;
    return `${label}${type} ${name} ${tail}; // ${at}`;
  }

  const numbers = [2, 1, 3, 6, 5, 4].filter((number) => roll(`present${number}`, 6) > 0);
  const places = Map.groupBy(
    numbers,
    (number) => pick(`place${number}`, ["", "", "x", "y"]) || number,
  );
  const members = [...places].map(([place, list]) =>
    typeof place === "number"
      ? field(place, false)
      : `oneof ${place} { ${statement(place, "oneof")}\n${list.map((each) => field(each, true)).join("\n")}\n}`,
  );
  members.splice(
    roll("nested", members.length + 1),
    0,
    `message N { ${optional}${pick("n", ["int32", "int64", "string"])} n = 1; }`,
  );
  const extension = isProto2
    ? "repeated group Ext = 100 { optional int32 e = 1; }"
    : "int32 ext = 100;";
  return `${syntaxes[seed % 4]}; package pkg; /* A comment. */
import ${importsOnlyOptions ? "option " : ""}"rules.proto";
${statement("", "file")} ${maybe("go", 2, `option go_package = ${pick("go", texts)};`)}
${seed % 4 === 3 ? "export " : ""}message M {
${statement("", "message")}
${members.join("\n")}
${maybe("reserved", 3, `reserved 10, 20 to 0x20; reserved ${isEdition ? "old" : '"old"'};`)}
${isProto3 ? "" : `extensions 100 to max ${maybe("range", 3, `[${rule("range", "range")}]`)};`}
};
${isProto3 ? "" : `extend M { ${extension} }`}
message Top { ${optional}string top = 1; }
enum E {
${statement("", "enum")} ZERO = 0 ${maybe("value", 3, `[${rule("value", "value")}]`)}; ONE = 1;
${maybe("negative", 2, "reserved -9 to -5, 100 to max;")}
}
${maybe("service", 3, `service S { rpc Call(stream M) returns (.pkg.Top) { ${statement("", "method")} } }`)}
`;
}

/** Each pair has its own package, so that one protoc process can compile all of them. */
export function protobufPairs(count: number) {
  return pairs(count, generate).map((pair, i) =>
    pair.map((text) => text.replaceAll("pkg", `p${i}`)),
  );
}
