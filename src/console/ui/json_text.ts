// Formats JSON without parsing it, which preserves 64-bit numbers, key order and duplicate keys.

/** Strings (possibly cut off), punctuation, and other literals. */
export const jsonToken = /"[^"\\]*(?:\\.[^"\\]*)*"?|\{\}|\[\]|[{}[\],:]|[^\s"{}[\],:]+/g;

export function indentJson(text: string): string {
  let result = "";
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.max(0, depth))}`;
  for (const [token] of text.matchAll(jsonToken)) {
    if (token === "{" || token === "[") {
      depth += 1;
      result += token + newline();
    } else if (token === "}" || token === "]") {
      depth -= 1;
      result += newline() + token;
    } else if (token === ",") result += token + newline();
    else result += token === ":" ? ": " : token;
  }
  return result;
}
