// Rules for the text of a single file. Wording rules apply to all text. Code rules ignore comments
// and the contents of strings.

/** The middle dots keep these lists from violating their own rules. */
function alternatives(dotted: readonly string[]): string {
  return dotted.map((each) => each.replaceAll("·", "")).join("|");
}

const unfinished = alternatives([
  "TO·DO",
  "FIX·ME",
  "not imple·mented",
  // The HTML attribute of that name is allowed.
  "place·holder(?!=)",
  "for n·ow",
]);
const machine = alternatives(["/wo·rk/", "/ro·ot/", "/ho·me/", "/tm·p/", "\\.\\./sha·red/"]);
const registries = alternatives(["registry\\.npm·js", "python·hosted\\.org", "repo1\\.mav·en"]);
const tracker = alternatives(["iss·ue #?[0-9]+", "sess·ion [0-9]+"]);
const silenced = alternatives(["@ts-ig·nore", "@ts-no·check", "oxlint-dis·able", "biome-ig·nore"]);

interface WordingRule {
  readonly pattern: RegExp;
  readonly fix: string;
}

const wordingRules: readonly WordingRule[] = [
  { pattern: new RegExp(`\\b(${unfinished})\\b`, "i"), fix: "finish it or leave it out" },
  {
    pattern: new RegExp(`(^|[^\\w.])(${machine})`),
    fix: "this path is machine-specific; use a relative one",
  },
  { pattern: new RegExp(registries), fix: "use the package manager, not a registry URL" },
  { pattern: new RegExp(`\\b(${tracker})\\b`, "i"), fix: "state the reason instead" },
  { pattern: new RegExp(silenced), fix: "fix the finding instead of suppressing it" },
];

/** Rules for every text file in the repository. */
export function checkWording(path: string, text: string): readonly string[] {
  const errors: string[] = [];
  for (const [index, line] of text.split("\n").entries()) {
    for (const { pattern, fix } of wordingRules) {
      const found = pattern.exec(line);
      if (found !== null) errors.push(`${path}:${index + 1}: '${found[0].trim()}': ${fix}`);
    }
  }
  return errors;
}

const regexBefore = /(^|[(,=:[!&|?{};+\n]|\b(?:return|case|of|in))\s*$/;

/** Returns the end of the comment, string or regex starting at `at`, or `at` if there is none. */
function skip(text: string, at: number): number {
  const two = text.slice(at, at + 2);
  if (two === "//") return ending(text, at, "\n");
  if (two === "/*") return ending(text, at + 2, "*/") + 2;
  const quote = text[at];
  if (quote === '"' || quote === "'") return quoted(text, at, quote);
  const before = text.slice(Math.max(0, at - 12), at);
  if (quote === "/" && regexBefore.test(before)) return quoted(text, at, "/");
  return at;
}

function ending(text: string, from: number, mark: string): number {
  const at = text.indexOf(mark, from);
  return at < 0 ? text.length : at;
}

function quoted(text: string, start: number, quote: string): number {
  let inClass = false;
  for (let at = start + 1; at < text.length; at += 1) {
    const char = text[at];
    if (char === "\\") at += 1;
    else if (char === "\n") return at;
    else if (char === "[" && quote === "/") inClass = true;
    else if (char === "]") inClass = false;
    else if (char === quote && !inClass) return at + 1;
  }
  return text.length;
}

/**
 * Returns the source with comments, strings and regular expressions blanked and line numbers
 * preserved. Template literals keep only their backticks and substitutions.
 */
export function codeOf(text: string): string {
  let code = "";
  /** The brace depth of each open template substitution, innermost last. */
  const holes: number[] = [];
  let inTemplate = false;
  for (let at = 0; at < text.length;) {
    const char = text[at] ?? "";
    if (inTemplate) {
      const opens = char === "$" && text[at + 1] === "{";
      if (opens) holes.push(0);
      if (opens || char === "`") inTemplate = false;
      code += char === "\n" ? "\n" : char === "`" || opens ? char : " ";
      at += opens || char === "\\" ? 2 : 1;
      continue;
    }
    const end = skip(text, at);
    if (end > at) {
      const blank = text.slice(at, end).replace(/[^\n]/g, " ");
      code += char === "/" ? blank : char + blank.slice(1);
      at = end;
      continue;
    }
    const depth = holes.at(-1);
    if (char === "`") inTemplate = true;
    else if (depth !== undefined && char === "{") holes[holes.length - 1] = depth + 1;
    else if (depth !== undefined && char === "}") {
      if (depth === 0) inTemplate = holes.pop() !== undefined;
      else holes[holes.length - 1] = depth - 1;
    }
    code += char;
    at += 1;
  }
  return code;
}

/** Files that exist to cast: branded IDs, message schemas, codecs and the FFI boundary. */
const castFiles = /^(src\/base\/ids\.ts$|proto\/schema\.ts$|src\/(wire|storage)\/)/;
/** A wrong cast in a test only fails the test. In these folders it produces wrong results. */
const ships = /^(src|proto|release|bench)\//;
const cast = /(?<![.\w*])as\s+(?!const\b)[\w"'{[(]/g;

/** Removes `import { a as b }`, which is not a cast. */
function withoutRenames(code: string): string {
  return code.replace(/\b(import|export)\s+(type\s+)?(\{[^}]*\}|\*\s*as\s+\w+)/g, (statement) =>
    statement.replace(/[^\n]/g, " "),
  );
}

function checkCasts(path: string, text: string, code: string): readonly string[] {
  if (!ships.test(path) || path.endsWith(".test.ts") || castFiles.test(path)) return [];
  const lines = text.split("\n");
  return [...withoutRenames(code).matchAll(cast)].flatMap(({ index }) => {
    const line = code.slice(0, index).split("\n").length;
    const near = lines.slice(Math.max(0, line - 2), line + 1).join("\n");
    return near.includes("// proof:")
      ? []
      : [`${path}:${line}: a cast without '// proof:' beside it`];
  });
}

function checkAsserts(path: string, code: string): readonly string[] {
  // String contents are blanked, so a remaining backtick starts a template literal.
  return [...code.matchAll(/\bassert\(/g)].flatMap(({ index }) => {
    const line = code.slice(0, index).split("\n").length;
    let depth = 0;
    for (let at = index + "assert".length; at < code.length; at += 1) {
      const char = code[at];
      if (char === "(") depth += 1;
      if (char === ")") depth -= 1;
      if (char === "`")
        return [`${path}:${line}: a template in assert is built even when it holds`];
      if (depth === 0) break;
    }
    return [];
  });
}

const skips = alternatives(["skip", "only", "to·do", "if", "skipIf", "to·doIf", "failing"]);
const skippedTest = new RegExp(
  `\\b(test|it|describe)\\s*\\.\\s*(${skips})\\b|\\bx(it|test|describe)\\(`,
);

function checkSkippedTests(path: string, code: string): readonly string[] {
  const found = skippedTest.exec(code);
  if (found === null) return [];
  const line = code.slice(0, found.index).split("\n").length;
  return [`${path}:${line}: '${found[0]}': tests must not be skipped; fail with a reason instead`];
}

/** Returns the index after the bracket that closes the one at `start`. */
function afterBrackets(code: string, start: number): number {
  let depth = 0;
  for (let at = start; at < code.length; at += 1) {
    if ("([{".includes(code.charAt(at))) depth += 1;
    if (")]}".includes(code.charAt(at))) depth -= 1;
    if (depth === 0) return at + 1;
  }
  return code.length;
}

/** Forms that only save lines. Each `start` ends with the bracket of a literal, and `end` follows that literal. */
const packedForms = [
  {
    start: /\b(const|let)\s+\[[^=;()]*\]\s*=\s*\[(?!\s*\.\.\.)/g,
    end: /^( as const)?;/,
    fix: "declare one variable at a time",
  },
  { start: /\.\.\.\{/g, end: /^\s*[,}]/, fix: "write the fields without a spread" },
];

function checkPackedForms(path: string, code: string): readonly string[] {
  return packedForms.flatMap(({ start, end, fix }) =>
    [...code.matchAll(start)]
      .filter((found) =>
        end.test(code.slice(afterBrackets(code, found.index + found[0].length - 1))),
      )
      .map(({ index }) => `${path}:${code.slice(0, index).split("\n").length}: ${fix}`),
  );
}

/** Rules for TypeScript source. */
export function checkCode(path: string, text: string): readonly string[] {
  const code = codeOf(text);
  const headed = path.endsWith(".test.ts") || /^\/[/*]/.test(text);
  return [
    ...checkCasts(path, text, code),
    ...checkAsserts(path, code),
    ...checkPackedForms(path, code),
    ...checkSkippedTests(path, code),
    ...(headed ? [] : [`${path}:1: start the file with a comment that says what it is for`]),
  ];
}

const emptyNames = new Set([
  ...["info", "manager", "util", "utils", "helper", "helpers", "common", "misc"],
  ...["context", "item", "items", "handler", "handlers", "types"],
]);

/** Rules for file names. */
export function checkFileName(path: string): readonly string[] {
  if (!/^(src|proto|zig|test|bench|release)\//.test(path) || !/\.(ts|zig)$/.test(path)) return [];
  const name = path.slice(path.lastIndexOf("/") + 1).replace(/(\.(test|gen|d))?\.(ts|zig)$/, "");
  const errors: string[] = [];
  if (!/^[a-z0-9]+([_.][a-z0-9]+)*$/.test(name))
    errors.push(`${path}: name the file in snake_case`);
  if (emptyNames.has(name))
    errors.push(`${path}: '${name}' is too vague; name what the file is for`);
  return errors;
}
