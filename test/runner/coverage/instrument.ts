// Adds coverage probes to a TypeScript file. The probes add no line breaks, so stack traces keep
// their line numbers.

import { type Node, parseSync, type Span, Visitor } from "oxc-parser";

export interface Probe {
  /** Where the probed code starts, counting from 1. */
  readonly line: number;
  /** The code is an assertion, or can only end in a failed one. */
  readonly isAssertion: boolean;
}

export interface Instrumented {
  /** Sets `$hits[i]` when it reaches `probes[i]`. The caller declares `$hits`. */
  readonly code: string;
  readonly probes: readonly Probe[];
}

/** Declarations do nothing when reached. Counting them would credit a file for being imported. */
function isExecutable(node: Node): boolean {
  if (node.type === "ExportNamedDeclaration") {
    return node.declaration !== null && isExecutable(node.declaration);
  }
  if (node.type === "VariableDeclaration") return node.declare !== true;
  return !/Declaration$|^TS|^(Block|Empty)Statement$/.test(node.type);
}

const assertion = /^(return )?assert(Never)?\(|^throw new AssertionError\(/;

/**
 * Probes every statement, every arrow function without braces, and every arm of `? :` that has its
 * own line. `hitOf` returns the expression that a probe evaluates. Throws on a syntax error.
 */
export function instrument(
  path: string,
  source: string,
  hitOf = (index: number) => `$hits[${index}]||=1`,
): Instrumented {
  const { program, errors } = parseSync(path, source);
  if (errors[0] !== undefined) throw new Error(`${path}: ${errors[0].message}`);
  const lineStarts = [0, ...source.matchAll(/\n/g).map(({ index }) => index + 1)];
  const lineOf = (position: number) => lineStarts.findLastIndex((start) => start <= position) + 1;
  const probes: Probe[] = [];
  const insertions = new Map<number, string>();

  // Outer nodes are visited first, so they open first and close last.
  const probe = ({ start, end }: Span, open: string, separator: string, close: string) => {
    const hit = `${open}${hitOf(probes.length)}${separator}`;
    probes.push({ line: lineOf(start), isAssertion: assertion.test(source.slice(start, end)) });
    insertions.set(start, (insertions.get(start) ?? "") + hit);
    insertions.set(end, close + (insertions.get(end) ?? ""));
  };
  const probeExpression = (node: Node) => probe(node, "(", ",", ")");
  const probeList = ({ body }: { body: readonly Node[] }) => {
    for (const node of body) if (isExecutable(node)) probe(node, "", ";", "");
  };
  const probeBody = ({ body }: { body: Node | null }) => {
    if (body !== null && isExecutable(body)) probe(body, "{", ";", "}");
  };
  new Visitor({
    Program: probeList,
    BlockStatement: probeList,
    StaticBlock: probeList,
    SwitchCase: ({ consequent }) => probeList({ body: consequent }),
    ForStatement: probeBody,
    ForInStatement: probeBody,
    ForOfStatement: probeBody,
    WhileStatement: probeBody,
    DoWhileStatement: probeBody,
    IfStatement({ consequent, alternate }) {
      for (const body of [consequent, alternate]) probeBody({ body });
    },
    ArrowFunctionExpression({ body }) {
      if (body.type !== "BlockStatement") probeExpression(body);
    },
    ConditionalExpression({ test, consequent, alternate }) {
      for (const arm of [consequent, alternate]) {
        if (lineOf(arm.start) > lineOf(test.end)) probeExpression(arm);
      }
    },
  }).visit(program);

  let code = "";
  let copied = 0;
  for (const [position, text] of [...insertions].sort(([a], [b]) => a - b)) {
    code += source.slice(copied, position) + text;
    copied = position;
  }
  return { code: code + source.slice(copied), probes };
}
