// Keeps keys that clients choose out of plain Maps and Sets, in the folders that handle requests,
// and in generic code anywhere, whose callers decide what the keys are. See src/base/name_map.ts.

import { codeOf } from "./text.ts";

const folders = [
  ...["admin", "mirror", "registry", "core/broker/api", "core/coordinator", "core/metadata/plan"],
  ...["server/gateway", "server/listeners/http/routes", "server/registry"],
];
/** Captures the start of the key type, if one is given. */
const collection = /\b(?:new (?:Map|Set)\b|(?:Map|Object)\.groupBy\b)(?:<\s*(\w+))?/g;
/** Other named types are objects, or IDs that the cluster assigns. */
const clientKey = /^(string|number|bigint|unknown|TopicId|SchemaId)$/;
const constantTable = /^(export )?const .*new (Map|Set)(<.*>)?\((?!\))/;

function isTypeParameter(code: string, name: string): boolean {
  const declaration = `\\b(?:class|function\\*?) \\w+<(?:[^(){}]*,)?\\s*${name}\\s*(?:[,>=]|extends)`;
  return name.length === 1 || new RegExp(declaration).test(code);
}

export function checkHashing(path: string, text: string): readonly string[] {
  if (/(\.test|fixture)\.ts$/.test(path)) return [];
  const handlesRequests = folders.some((folder) => path.startsWith(`src/${folder}/`));
  const code = codeOf(text);
  const lines = text.split("\n");
  return [...code.matchAll(collection)].flatMap(({ 1: key, index }) => {
    const number = code.slice(0, index).split("\n").length;
    const [above = "", line = ""] = [lines[number - 2], lines[number - 1]];
    const isClientKey = handlesRequests && (key === undefined || clientKey.test(key));
    if (!isClientKey && (key === undefined || !isTypeParameter(code, key))) return [];
    if (constantTable.test(line) || `${above}${line}`.includes("// plain: ")) return [];
    return `${path}:${number}: use NameMap or NameSet, or say in a "// plain:" comment why clients cannot make the keys collide`;
  });
}
