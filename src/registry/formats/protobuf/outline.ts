// The parts of a .proto file that protobufjs parses but does not report.

import { tokenize } from "protobufjs";
import { checkFieldName } from "../format.ts";

export interface Outline {
  /** "proto2", "proto3" or an edition. */
  syntax: string;
  readonly imports: { readonly path: string; readonly modifier: string }[];
  /**
   * The position of each message, group and map field, by its name within the package. Records refer
   * to a nested message by its index, which counts map entries in the order of declaration.
   */
  readonly positions: Map<string, number>;
  /** The digits of each integer that the parser rounds. */
  readonly longs: Map<number, string>;
}

/** `text` is syntactically valid. */
export function outlineOf(text: string): Outline {
  const tokenizer = tokenize(text, false);
  const tokens: string[] = [];
  for (let token = tokenizer.next(); token !== null; token = tokenizer.next()) {
    // protobufjs silently drops a declaration with this name.
    checkFieldName(token);
    const isString = token === '"' || token === "'";
    tokens.push(isString ? `"${tokenizer.next()}` : token);
    if (isString) tokenizer.next();
  }
  const outline: Outline = {
    syntax: "proto2",
    imports: [],
    positions: new Map(),
    longs: new Map(),
  };
  /** One entry per open brace: "Name." for a message, and empty otherwise. */
  const scopes: string[] = [];
  let opening = "";
  for (const [i, token] of tokens.entries()) {
    const [first = "", second = "", , , , mapName = ""] = tokens.slice(i + 1, i + 7);
    if (token === "{") {
      scopes.push(opening);
      opening = "";
    } else if (token === "}") scopes.pop();
    else if ((token === "message" && second === "{") || (token === "group" && second === "=")) {
      outline.positions.set(scopes.join("") + first, i);
      opening = `${first}.`;
    } else if (token === "map" && first === "<")
      outline.positions.set(scopes.join("") + mapName, i);
    else if (/^(-?[1-9]\d{15,19}|0x[\da-fA-F]{14,16})$/.test(token))
      outline.longs.set(Number(token), `${BigInt(token)}`);
    else if (scopes.length > 0) continue;
    else if ((token === "syntax" || token === "edition") && first === "=")
      outline.syntax = second.slice(1);
    else if (token === "import" && first.startsWith('"'))
      outline.imports.push({ path: first.slice(1), modifier: "" });
    else if (token === "import" && second.startsWith('"'))
      outline.imports.push({ path: second.slice(1), modifier: first });
  }
  return outline;
}
