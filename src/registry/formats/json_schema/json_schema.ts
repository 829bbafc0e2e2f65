// The JSON Schema format, drafts 4, 6, 7 (the default), 2019-09 and 2020-12. Ajv checks a schema
// against its metaschema, and compiles it only to validate a record.

import { Ajv, type CodeOptions, type Options, type ValidateFunction } from "ajv";
import { Ajv2019 } from "ajv/dist/2019.js";
import { Ajv2020 } from "ajv/dist/2020.js";
import Ajv04 from "ajv-draft-04";
import { checkRepeatedChars, type Format } from "../format.ts";
import { isObject, parseJson, parseVerbatim, sortKeys } from "../json.ts";
import { threadLimits } from "../thread_limits.ts";
import { checkReferenceCycles, compareJsonSchema } from "./compatibility.ts";
import { type Documents, linkDocuments, mapSubschemas } from "./documents.ts";
import { compilePattern } from "./patterns.ts";

const options: Options = {
  // Schemas carry unknown keywords such as connect.index.
  strict: false,
  logger: false,
  validateFormats: false,
  ownProperties: true,
  inlineRefs: false,
  // Without this, the generated code nests one level deeper for each property.
  allErrors: true,
  code: {
    optimize: false,
    regExp: Object.assign((pattern: string) => compilePattern(pattern), { code: "re2" }),
  },
};

function draftOf(schema: unknown) {
  const uri = isObject(schema) && typeof schema["$schema"] === "string" ? schema["$schema"] : "";
  if (uri.includes("draft-04")) return Ajv04;
  if (uri.includes("2019-09")) return Ajv2019;
  return uri.includes("2020-12") ? Ajv2020 : Ajv;
}

/** Each error repeats the path to its value. */
const errorsMax = 3;
/** What each level adds to a path in Ajv's code, besides the name. */
const pathLevelChars = 64;

const metaValidators = new Map<unknown, Ajv>();
const validators = new WeakMap<Documents, ValidateFunction>();

function findMetaschemaError(schema: unknown): string | null {
  if (!isObject(schema)) return null;
  const Draft = draftOf(schema);
  const ajv = metaValidators.get(Draft) ?? new Draft({ ...options, allErrors: false });
  metaValidators.set(Draft, ajv);
  const { $schema: _, ...keywords } = schema;
  return ajv.validateSchema(keywords) === true
    ? null
    : ajv.errorsText(ajv.errors?.slice(0, errorsMax), { dataVar: "#" });
}

/** Gives Ajv one self-contained document, so that it resolves references exactly as we did. */
function compile({ root, targets }: Documents): ValidateFunction {
  const indexes = new Map(
    [...new Set([root, ...targets.values()])].map((target, i) => [target, i]),
  );
  let repeatedChars = 0;
  const relink = (schema: unknown, pathChars = 0): unknown => {
    if (!isObject(schema)) return schema;
    repeatedChars += pathChars;
    checkRepeatedChars(repeatedChars);
    const dropped = [
      "$id",
      "id",
      "$schema",
      "$anchor",
      "$async",
      "$defs",
      "definitions",
      "nullable",
    ];
    const kept = Object.fromEntries(
      Object.entries(schema).filter(([key]) => !dropped.includes(key)),
    );
    const link = targets.has(schema) && { $ref: `#/$defs/${indexes.get(targets.get(schema))}` };
    // A JSON Pointer escapes some characters as two.
    const relinkChild = (child: unknown, name = "") =>
      relink(child, pathChars + pathLevelChars + 2 * JSON.stringify(name).length);
    return { ...mapSubschemas(kept, relinkChild), ...link };
  };
  const $defs = Object.fromEntries([...indexes].map(([target, i]) => [i, relink(target)]));
  const Draft = draftOf(root);
  const code = { ...options.code, process: codeChecker() };
  const ajv = new Draft({ ...options, code, validateSchema: false });
  return ajv.compile({ $defs, $ref: "#/$defs/0" });
}

/**
 * Ajv's code shares the memory of its repeated paths until `new Function` copies it, which the
 * worker's limits cannot interrupt. Ajv passes the code of each function to the result before that.
 */
function codeChecker(): NonNullable<CodeOptions["process"]> {
  let chars = 0;
  return (code, env) => {
    // With this hook, Ajv writes the ID into a comment, which the ID could close.
    if (isObject(env?.schema) && (env.schema["$id"] || env.schema["id"]))
      throw new Error("it has an ID in an unsupported place");
    chars += code.length;
    if (chars > threadLimits.codeCharsMax)
      throw new Error("it is too large to validate, or repeats long names too often; simplify it");
    return code;
  };
}

const decoder = new TextDecoder("utf-8", { fatal: true });

export const jsonSchema: Format<Documents> = {
  parse(source) {
    const documents = linkDocuments(source);
    checkReferenceCycles(documents);
    if (isObject(documents.root) || typeof documents.root === "boolean") return documents;
    throw new Error("a JSON Schema is an object or a boolean");
  },
  describe({ root }, text) {
    const json = parseVerbatim(text);
    const canonical = JSON.stringify(json);
    const normalized = JSON.stringify(sortKeys(json));
    return { text: canonical, canonical, normalized, defect: findMetaschemaError(root) };
  },
  compare: compareJsonSchema,
  decode: (_documents, payload) => JSON.stringify(parseVerbatim(decoder.decode(payload))),
  addedText: () => ({ names: [], patterns: [] }),
  encoderOf(documents) {
    const validate = validators.getOrInsertComputed(documents, compile);
    return (json, out) => {
      if (validate(parseJson(json))) return out.writeText(json);
      const errors = validate.errors?.slice(0, errorsMax) ?? [];
      throw new Error(
        errors.map(({ instancePath, message }) => `#${instancePath} ${message}`).join("; "),
      );
    };
  },
};
