// Elysia and node:http2 copy header and query names into plain objects, where 13 integer keys can take
// 1 MB (see `vector` in json_scanner.ts). No API has such a name, so the listeners reject them.

const integer = /^\d+$/;
/** A digit may be percent-encoded. */
const integerParameter = /(?:^|&)(?:\d|%3\d)+(?:[=&]|$)/;

export function hasIntegerName(names: Iterable<string>): boolean {
  for (const name of names) if (integer.test(name)) return true;
  return false;
}

export function hasIntegerParameter(url: string): boolean {
  const start = url.indexOf("?");
  return start >= 0 && integerParameter.test(url.slice(start + 1));
}
