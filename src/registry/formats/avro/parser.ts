// Parses an Avro schema by the rules of Apache Avro's Java parser, version 1.12. The parser throws only
// if it cannot tell how records are encoded. Any other violation is a defect, because registries hold
// schemas that older parsers accepted.

import type { Source } from "../../contract.ts";
import { checkFieldCount, checkFieldName, checkFullName } from "../format.ts";
import { isArray, isObject, type JsonObject, parseJson, stripComments } from "../json.ts";
import { signatureOf } from "./equality.ts";
import {
  type AvroField,
  type AvroSchema,
  type AvroType,
  type NamedType,
  nameOf,
  primitives,
} from "./schema.ts";

/** The attributes that are not custom properties. */
const typeAttributes = "type name namespace doc aliases fields symbols size items values".split(
  " ",
);
const fieldAttributes = "type name doc aliases default order".split(" ");
const orders = ["ascending", "descending", "ignore"];
/** Java validates UTF-16 code units, so it rejects letters above U+FFFF. */
const namePattern = /^(?!.*[\u{10000}-\u{10ffff}])[\p{L}_][\p{L}\p{Nd}_]*$/u;
const floatPattern = /^\s*[+-]?(NaN|Infinity|(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?)\s*$/;

export function parseAvro({ text, dependencies }: Source): AvroSchema {
  const parser = new Parser();
  for (const dependency of dependencies) parser.parse(dependency.text);
  const root = parser.parse(text);
  parser.checkNamesAreDefined();
  return { root, fields: parser.fields, defect: parser.defect };
}

function textOf(value: unknown): string | undefined {
  return typeof value === "string" ? value : undefined;
}

function propertiesOf(json: JsonObject, attributes: readonly string[]): JsonObject {
  return Object.fromEntries(Object.entries(json).filter(([key]) => !attributes.includes(key)));
}

/** A dot in `name` overrides `namespace`. */
function qualify(name: string, namespace: string): string {
  if (name.lastIndexOf(".") === 0) return checkFullName(name.slice(1));
  return checkFullName(name.includes(".") || namespace === "" ? name : `${namespace}.${name}`);
}

function namespaceOf(fullName: string): string {
  return fullName.slice(0, Math.max(0, fullName.lastIndexOf(".")));
}

function findDuplicate(names: readonly string[]): string | undefined {
  const seen = new Set<string>();
  return names.find((name) => seen.size === seen.add(name).size);
}

class Parser {
  /** These two describe the last text, so a defect in a reference does not reject the schema. */
  defect: string | null = null;
  fields: AvroField[] = [];
  readonly #types = new Map<string, NamedType>();
  /** Types that were used before their definition, which then fills in the same object. */
  readonly #undefined = new Map<string, NamedType>();
  readonly #roots = new Map<string, AvroType>();
  #fieldCount = 0;

  parse(text: string): AvroType {
    [this.defect, this.fields] = [null, []];
    // Java distinguishes 1 from 1.0.
    const toNumber = (digits: string) => (/^-?\d{1,100}$/.test(digits) ? BigInt : Number)(digits);
    const root = this.#roots.get(text) ?? this.#type(parseJson(stripComments(text), toNumber), "");
    this.#roots.set(text, root);
    return root;
  }

  checkNamesAreDefined(): void {
    for (const name of this.#undefined.keys())
      throw new Error(`undefined type ${name}; define it, or add a reference to its subject`);
  }

  #report(defect: string): void {
    this.defect ??= defect;
  }

  #checkName(name: string, what: string): void {
    if (!namePattern.test(name))
      this.#report(
        `invalid ${what} "${name}"; use letters, digits and _, and do not start with a digit`,
      );
  }

  #type(json: unknown, namespace: string): AvroType {
    if (typeof json === "string") return this.#find(json, namespace);
    if (isArray(json)) return this.#union(json, namespace);
    if (!isObject(json))
      throw new Error('a "type", "items" or "values" attribute is missing or is not a schema');
    const { type, items, values } = json;
    if (typeof type !== "string")
      throw new Error('the "type" of a type definition must be a string');
    if (["record", "error", "enum", "fixed"].includes(type)) return this.#define(json, namespace);
    const properties = propertiesOf(json, typeAttributes);
    if (type === "array")
      return { typeName: type, itemsType: this.#type(items, namespace), properties };
    if (type === "map")
      return { typeName: type, valuesType: this.#type(values, namespace), properties };
    const typeName = primitives.find((each) => each === type);
    if (typeName !== undefined) return { typeName, properties };
    this.#report(`write "${type}" instead of {"type": "${type}"}`);
    return this.#find(type, namespace);
  }

  #find(name: string, namespace: string): AvroType {
    const typeName = primitives.find((each) => each === name);
    if (typeName !== undefined) return { typeName, properties: {} };
    if (name.startsWith(".")) this.#report(`the type "${name}" starts with a dot`);
    const fullName = qualify(name, namespace);
    const known =
      this.#types.get(fullName) ?? this.#types.get(name) ?? this.#undefined.get(fullName);
    if (known !== undefined) return known;
    const declared = emptyRecord(fullName);
    this.#undefined.set(fullName, declared);
    return declared;
  }

  #union(branches: readonly unknown[], namespace: string): AvroType {
    checkFieldCount(branches.length);
    const types = branches.map((branch) => this.#type(branch, namespace));
    if (types.some(({ typeName }) => typeName === "union"))
      throw new Error("a union must not directly contain a union");
    const duplicate = findDuplicate(types.map(nameOf));
    if (duplicate !== undefined) this.#report(`a union contains ${duplicate} twice`);
    return { typeName: "union", types };
  }

  /** A name may be defined again if the definitions are equal. The first one is used. */
  #define(json: JsonObject, enclosing: string): NamedType {
    const declared = textOf(json["name"]);
    if (declared === undefined) throw new Error(`a ${String(json["type"])} needs a "name"`);
    const name = qualify(declared, textOf(json["namespace"]) ?? enclosing);
    for (const part of name.split(".")) this.#checkName(part, "name");
    if (primitives.some((each) => each === name))
      throw new Error(`a type must not be named ${name}`);
    const known = this.#types.get(name);
    if (known === undefined) {
      const type = this.#undefined.get(name) ?? emptyRecord(name);
      this.#undefined.delete(name);
      this.#types.set(name, type);
      return Object.assign(type, this.#definition(json, name));
    }
    if (signatureOf(this.#definition(json, name)) === signatureOf(known)) return known;
    throw new Error(`the type ${name} has two different definitions`);
  }

  #definition(json: JsonObject, name: string): NamedType {
    const aliases = this.#aliases(json).map((alias) => qualify(alias, namespaceOf(name)));
    for (const alias of aliases) this.#checkName(alias.slice(alias.lastIndexOf(".") + 1), "alias");
    const properties = propertiesOf(json, typeAttributes);
    const named = { name, aliases, doc: textOf(json["doc"]), properties };
    const { type, fields, size } = json;
    if (type === "enum")
      return {
        ...named,
        ...this.#symbols(json, name),
        typeName: type,
        properties: propertiesOf(properties, ["default"]),
      };
    if (type === "fixed") {
      const bytes = typeof size === "bigint" || typeof size === "number" ? Number(size) : -1;
      if (!Number.isInteger(bytes) || bytes < 0 || bytes >= 2 ** 31)
        throw new Error(`the fixed type ${name} needs a "size" in bytes`);
      if (typeof size === "number") this.#report(`the size of ${name} is not an integer`);
      return { ...named, typeName: type, size: bytes };
    }
    if (!isArray(fields) || !fields.every(isObject))
      throw new Error(`the record ${name} needs an array of "fields"`);
    this.#fieldCount += fields.length;
    checkFieldCount(this.#fieldCount);
    const parsed = fields.map((field) => this.#field(field, name));
    const duplicate = findDuplicate(parsed.map((field) => field.name));
    if (duplicate !== undefined) throw new Error(`${name} has two fields named ${duplicate}`);
    return { ...named, typeName: "record", fields: parsed };
  }

  #symbols(json: JsonObject, name: string) {
    const { symbols } = json;
    if (!isArray(symbols) || !symbols.every((symbol) => typeof symbol === "string"))
      throw new Error(`the enum ${name} needs an array of "symbols"`);
    for (const symbol of symbols) this.#checkName(symbol, "symbol");
    const duplicate = findDuplicate(symbols);
    const fallback = textOf(json["default"]);
    if (duplicate !== undefined) this.#report(`${name} has the symbol ${duplicate} twice`);
    if (fallback !== undefined && !symbols.includes(fallback))
      this.#report(`invalid default: ${fallback} is not a symbol of ${name}`);
    return { symbols, default: fallback };
  }

  #aliases({ name, aliases = [] }: JsonObject): readonly string[] {
    if (isArray(aliases) && aliases.every((alias) => typeof alias === "string")) return aliases;
    this.#report(`the aliases of ${String(name)} are not an array of strings`);
    return [];
  }

  #field(json: JsonObject, record: string): AvroField {
    const { name, doc, default: value, order: declared = "ascending" } = json;
    if (typeof name !== "string") throw new Error(`a field of ${record} has no "name"`);
    checkFieldName(name);
    this.#checkName(name, "field name");
    const order = textOf(declared)?.toLowerCase() ?? "";
    if (!orders.includes(order))
      this.#report(`the order of ${record}.${name} is not one of ${orders.join(", ")}`);
    const type = this.#type(json["type"], namespaceOf(record));
    const isFloat = type.typeName === "float" || type.typeName === "double";
    const field = {
      name,
      type,
      order,
      doc: textOf(doc),
      aliases: this.#aliases(json),
      default: isFloat && floatPattern.test(textOf(value) ?? "") ? Number(value) : value,
      properties: propertiesOf(json, fieldAttributes),
    };
    this.fields.push(field);
    return field;
  }
}

function emptyRecord(name: string): NamedType {
  return { typeName: "record", name, aliases: [], doc: undefined, properties: {}, fields: [] };
}
